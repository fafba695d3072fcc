/* SPDX-License-Identifier: Apache-2.0
 * A client of librdkafka: its settings, its errors, and the traffic of its sockets.
 *
 * Functions return 0 or a negative error. NETWORK_EXCEPTION means that the client has failed or got
 * no response, and INVALID_REQUEST that the cluster has rejected the request.
 */
#ifndef FORWARD_KAFKA_H
#define FORWARD_KAFKA_H

#include "forward/link.h"

#include <librdkafka/rdkafka.h>

/** Fixed settings for a consumer that needs no coordinator. */
#define KAFKA_NO_GROUP ((const char *const[]){"group.id", NULL, NULL})

/** Closed when zeroed. It must not move while it is open. */
struct kafka {
    rd_kafka_t *client;
    struct kafka_topic *topics;
    int64_t rate;                   /* the link's */
    int64_t closed_bytes;           /* of its closed sockets; see kafka_bytes() */
    int64_t transfer_bytes;         /* see kafka_transfer_bytes() */
    char error[ERR_TEXT_BYTES_MAX]; /* the last failure of a connection, or "" */
    bool is_rejected;               /* that was a failed login or a certificate that is not valid */
    bool is_closing;
};

/**
 * Builds a client's settings from `defaults`, the link's file and `fixed`, in this order. Both have
 * pairs of a name and a value, and end with NULL. The caller owns the result. Fails with
 * INVALID_CONFIG, also if the file contradicts a setting on which the guarantees depend.
 */
int kafka_configure(const struct link *link, const char *const *defaults, const char *const *fixed,
    rd_kafka_conf_t **conf);

/** Sets a setting to a value that is known to be valid. */
void kafka_set(rd_kafka_conf_t *conf, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/** Returns the value of a numeric setting. */
int64_t kafka_get(const rd_kafka_conf_t *conf, const char *name);

/** Writes the default group id and transactional id at the remote cluster; `id` has NAME_BYTES. */
const char *kafka_default_id(const struct link *link, char *id);

/** Creates a client, which connects in the background. Always takes ownership of `conf`. */
int kafka_open(
    struct kafka *k, const struct link *link, rd_kafka_type_t type, rd_kafka_conf_t *conf);

/** Destroys the client, if any, without delivering or committing anything. */
void kafka_close(struct kafka *k);

/** Makes new events in a queue end link_wait(). */
void kafka_watch_queue(rd_kafka_queue_t *queue);

/** Returns the handle of a topic, which is valid until kafka_release_topics() or kafka_close(). */
rd_kafka_topic_t *kafka_topic(struct kafka *k, const char *name);

/** Releases the handles, so that the client stops requesting their metadata. */
void kafka_release_topics(struct kafka *k);

/**
 * Returns the bytes that a client has received, and those that the other host has acknowledged. For
 * NULL, returns those of all clients so far, with the headers of TCP and IP.
 */
int64_t kafka_bytes(const struct kafka *k);

/**
 * Returns a count of bytes that grows only while a long request or response is in transit, which
 * means that a connection has moved bytes in only one direction since an earlier call. It thus
 * omits the requests that a client repeats while it waits for a leader or a coordinator.
 */
int64_t kafka_transfer_bytes(struct kafka *k);

/** Returns a number that changes whenever a client opens or closes a socket. */
uint32_t kafka_socket_changes(void);

/**
 * Returns a number that changes whenever a client loses a connection on which it has requested
 * records or offsets. kafka_close() does not count.
 */
uint32_t kafka_lost_leaders(void);

/** Returns true, and copies the id of the cluster, once it has responded. */
bool kafka_find_cluster(struct kafka *k, char *id, size_t size);

/** Fills `list` with the commits of the client's group. Blocks: at a stop, for at most a second. */
int kafka_read_commits(rd_kafka_t *client, rd_kafka_topic_partition_list_t *list, int timeout_ms);

/** Commits to the client's group. A failure is only logged. Blocks: at a stop, like the above. */
void kafka_commit(rd_kafka_t *client, const rd_kafka_topic_partition_list_t *list);

/** Converts a code, which may be 0, and adds a hint. `text` replaces its message unless NULL. */
int kafka_code(rd_kafka_resp_err_t code, const char *text);

/** Converts and frees an error, which may be NULL. */
int kafka_error(rd_kafka_error_t *error);

/**
 * Describes a consumed message, which must outlive the results. The caller frees `*headers`, also
 * after an error.
 */
int kafka_parse(
    const rd_kafka_message_t *m, struct bus_record *record, struct bus_record_header **headers);

#endif
