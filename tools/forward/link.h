/* SPDX-License-Identifier: Apache-2.0
 * A link between the local cluster and a remote one: its options, and what both directions share.
 * docs/design/forwarding.md explains the design.
 *
 * Thread: the main thread, unless a function says otherwise.
 */
#ifndef FORWARD_LINK_H
#define FORWARD_LINK_H

#include "base/trace.h"

#include <bus/bus.h>

/** A forwarded record gains this header, with the id of the cluster that it has left. */
#define ORIGIN_HEADER "shmbus.origin"

enum {
    NAME_BYTES = 512,        /* for a topic, a group or a transactional id, with the prefix */
    ROUND_MS = 500,          /* how long a round takes records before it commits them */
    CALL_TIMEOUT_MS = 60000, /* for a call to either cluster */
    RETRY_MS_MIN = 250,
    RETRY_MS_MAX = 30000,
};

struct link {
    const char *address;    /* the remote cluster's bootstrap.servers */
    const char *properties; /* the path of librdkafka's settings, or NULL */
    const char *prefix;     /* of the target topics; may be "" */
    const char *const *topics;
    size_t topic_count;
    int64_t rate; /* bytes of records per second; INT64_MAX: no limit */
    bool is_exactly_once;
    char name[250]; /* "shmbus-forward.NAME" */
    struct bus *bus;
    char cluster_id[64]; /* of the local cluster */
};

/** The settings with which a target topic is created. Do not copy it: `items` points into it. */
struct topic_settings {
    struct bus_setting items[8];
    char values[8][64];
    size_t count;
};

/** Adds a setting of a source topic, in the form that its target needs, or ignores it. */
void topic_settings_inherit(struct topic_settings *settings, const char *name, const char *value);

/** Returns true if a header says that its record has been in the cluster `cluster_id`. */
bool header_names_origin(const struct bus_record_header *header, const char *cluster_id);

/**
 * Builds settings for libbus from pairs of a name and a value, which end at a NULL name. The caller
 * frees them, also after an error.
 */
int link_config(const char *const *pairs, struct bus_config **config);

/** Makes SIGTERM and SIGINT request a stop, and end the process if that takes five seconds. */
void link_catch_signals(void);

/** Returns true once a stop is requested. */
bool link_is_stopping(void);

/** Sleeps until `time_ms` on the monotonic clock, or until a stop is requested. */
void link_sleep_until(int64_t time_ms);

/** Returns the time that --rate allots to `bytes`, in milliseconds. */
int64_t link_transfer_ms(const struct link *link, int64_t bytes);

/** Logs a problem, unless the same line was logged in the last ten minutes. Thread: any. */
void link_report(enum trace_level level, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/** Logs that the source has deleted the offsets in [from, to) before they were forwarded. */
void link_report_skipped(const char *topic, int32_t partition, int64_t from, int64_t to);

/** Returns the memory that a backlog has needed to the system. */
void link_release_memory(void);

#endif
