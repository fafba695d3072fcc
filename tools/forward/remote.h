/* SPDX-License-Identifier: Apache-2.0
 * The remote cluster: librdkafka's settings, clients and errors, and the administration of topics.
 *
 * Functions return 0 or a negative error. NETWORK_EXCEPTION means that the client has failed or got
 * no response, and INVALID_REQUEST that the cluster has rejected the request.
 *
 * Thread: the main thread. Blocks: calls that need a response, for up to CALL_TIMEOUT_MS.
 */
#ifndef FORWARD_REMOTE_H
#define FORWARD_REMOTE_H

#include "forward/link.h"

#include <librdkafka/rdkafka.h>

/** A client of the remote cluster. Closed when zeroed. */
struct remote {
    rd_kafka_t *client;
    int64_t opened_ms;    /* on the monotonic clock */
    char cluster_id[128]; /* "" until the cluster has responded */
};

/**
 * Reads the link's file of settings, and builds those of a client. The caller owns them. Fails with
 * INVALID_CONFIG, also if the file contradicts a setting on which the guarantees depend.
 */
int remote_configure(const struct link *link, rd_kafka_type_t type, rd_kafka_conf_t **conf);

/** Creates a client, which connects in the background. Always takes ownership of `conf`. */
int remote_open(struct remote *remote, rd_kafka_type_t type, rd_kafka_conf_t *conf);

/**
 * Waits briefly for the first response. Returns 1 once `cluster_id` is set, and otherwise 0. Fails
 * CALL_TIMEOUT_MS after remote_open(), or with INVALID_ARGUMENT if the cluster is the local one.
 */
int remote_await(struct remote *remote, const struct link *link);

/** Destroys the client, if any, without delivering or committing anything. */
void remote_close(struct remote *remote);

/** Converts a code of librdkafka, which may be 0, and adds a hint to the message. */
int remote_code(rd_kafka_resp_err_t code);

/** Converts and frees an error of librdkafka, which may be NULL. */
int remote_error(rd_kafka_error_t *error);

/** Returns the number of partitions of a topic, 0 if it does not exist, or an error. */
int remote_count_partitions(struct remote *remote, const char *topic);

/** Creates a topic with the default number of replicas, unless it exists. */
int remote_create_topic(struct remote *remote, const char *topic, int32_t partitions,
    const struct topic_settings *settings);

/** Passes each setting of a topic to topic_settings_inherit(). */
int remote_describe_topic(
    struct remote *remote, const char *topic, struct topic_settings *settings);

#endif
