/* SPDX-License-Identifier: Apache-2.0
 * A link between the local cluster and a remote one: its options, its parts, and the services of
 * the process. docs/design/forwarding.md explains the design.
 *
 * Thread, in all headers of this directory: the main thread, unless a function says otherwise.
 */
#ifndef FORWARD_LINK_H
#define FORWARD_LINK_H

#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "text/topic_pattern.h"

#include <bus/bus.h>

#define TOPIC_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

enum {
    PROBLEM_BYTES = 400,
    NAME_BYTES = 512,         /* for a topic, a group or a transactional id, with the prefix */
    LOCAL_TIMEOUT_MS = 30000, /* for a call to busd without which no partition can continue */
    RETRY_MS_MIN = 250,
    RETRY_MS_MAX = 30000,
};

/** A failure, and the time of the next attempt. There is none when it is zeroed. */
struct failure {
    int count; /* in a row */
    int64_t retry_ms, backoff_ms;
    char problem[PROBLEM_BYTES];
};

struct link {
    /* The options. */
    const char *address;          /* the remote cluster's bootstrap.servers */
    const char *properties;       /* the path of librdkafka's settings, or NULL */
    const char *prefix;           /* of the target topics; may be "" */
    const char *dead_letters;     /* a local topic, or NULL */
    const char *const *selectors; /* the names and patterns of the source topics */
    struct topic_pattern *patterns; /* for each selector that is one */
    size_t selector_count;
    int64_t rate;          /* bytes per second; 0: no limit */
    int64_t max_outage_ms; /* a longer outage is a problem */
    bool is_inbound;       /* --from */
    bool is_exactly_once;  /* always with --from */
    bool from_beginning;   /* a new link ignores the commits of other links */
    char name[250];        /* "shmbus-forward.NAME" */

    /* The direction. */
    const struct cluster_ops *source_cluster, *target_cluster;
    const struct source_ops *source;
    const struct sink_ops *sink;

    struct bus *bus;
    char local_id[64], remote_id[64]; /* of the clusters; the latter is "" until it responds */
    char client_id[32];               /* equal for forwarders that can replace each other */
    struct store *store;
    struct topic *topics;         /* by name */
    struct topic *former_topics;  /* see partitions_retire() */
    struct partition *partitions; /* of all topics; the one that has sent last is last */
    bool is_new;                  /* it has no positions, and has not listed its topics yet */
    bool has_lost_positions; /* until it has listed its topics; see is_outdated in partition.h */
    bool had_positions;      /* in an earlier session of this process */
    int64_t audit_ms, audit_bytes; /* the last audit, and the traffic after which one may follow */

    /* The parts that last for one session. */
    struct remote *remote;
    struct channels *channels;
    struct verifier *verifier;
    struct bookmarks *bookmarks;
    void *reader; /* the state of `source` */

    struct failure failure;            /* a failure of the whole link, other than an outage */
    char brokers[1024];                /* the remote cluster's, each after a comma */
    int64_t allowed_bytes, allowed_ms; /* the traffic that --rate allows until that time */
    int64_t contact_ms; /* the last response of the remote cluster, on the monotonic clock; or 0 */
    char outage[ERR_TEXT_BYTES_MAX]; /* why the link is down, or "" */
    bool needs_operator;             /* waiting will not end that outage */
};

/** Returns zeroed memory. Ends the process if there is none, which loses no record. */
void *link_alloc(size_t count, size_t size);

/** Ends the process, unless an allocation has succeeded. */
void link_check_memory(bool has_succeeded);

/** Opens a local consumer. `settings` has pairs of a name and a value, and ends with NULL. */
int link_open_consumer(
    const struct link *link, const char *const *settings, struct bus_consumer **consumer);

/**
 * Opens a local producer. If the link is exactly once, its transactional id is the link's name and
 * `suffix`, and the call fences its predecessor. Leaves NULL after an error. Blocks: for busd.
 */
int link_open_producer(
    const struct link *link, const char *suffix, int timeout_ms, struct bus_producer **producer);

/** Sets `bus`, `local_id` and `client_id`. Blocks: while busd is down, until a stop. */
int link_connect(struct link *link, const char *socket);

/** Returns a checksum of the local cluster's id, the name and the direction. It is never 0. */
uint32_t link_identity(const struct link *link);

/**
 * Prepares link_wait(). Makes SIGTERM and SIGINT request a stop, and end the process if that takes
 * five seconds.
 */
int link_init_process(void);

/** Returns true once a stop is requested. */
bool link_is_stopping(void);

/** Returns the eventfd that ends link_wait(). Thread: any. */
int link_wake_fd(void);

/** Ends the current or the next link_wait(). Thread: any. */
void link_wake(void);

/** Waits for link_wake(), for a signal, or until `fd` is readable unless it is negative. */
void link_wait(int fd, int timeout_ms);

/** Returns the memory that a backlog has needed to the system. */
void link_release_memory(void);

#endif
