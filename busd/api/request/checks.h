/* SPDX-License-Identifier: Apache-2.0
 * What the one who asks may do, and how a failure is told to him.
 */
#ifndef API_REQUEST_CHECKS_H
#define API_REQUEST_CHECKS_H

#include "api/request/request.h"
#include "security/acl.h"

struct topic_access;
struct topic_image;
struct cached_log;

/** What the peer may do with a topic. */
struct topic_access request_access(const struct api_request *r, const struct topic_image *topic);

/** Whether the peer knows the topic at all: it may read or write. */
bool request_may_describe(const struct api_request *r, const struct topic_image *topic);

/** 0, or -BUS_ERR_TOPIC_AUTHORIZATION_FAILED that names topic, peer and setting. */
int check_topic_read(const struct api_request *r, const struct topic_image *topic);

/** The same for writing, through busd or in place. */
int check_topic_write(const struct api_request *r, const struct topic_image *topic);

/** Whether the peer may know where the topic's records begin and end: access.read and Describe. */
int check_topic_describe(const struct api_request *r, const struct topic_image *topic);

/**
 * Whether the access rules let the peer do this to a topic: 0, or -BUS_ERR_TOPIC_AUTHORIZATION_
 * FAILED; `what` as in "delete", `otherwise` counts where no rule is about the topic.
 */
int check_topic_acl(const struct api_request *r, enum acl_operation operation, const char *topic,
    const char *what, bool by_default);

/** Whether the peer may create a topic of this name. 0 or -BUS_ERR_TOPIC_AUTHORIZATION_FAILED. */
int check_topic_create(const struct api_request *r, const char *topic);

/** Whether the peer may do everything; see api/request/authorize.h. */
bool request_is_admin(const struct api_request *r);

/** As peer_check_topic() for the cluster: 0, or -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED. */
int check_cluster_acl(
    const struct api_request *r, enum acl_operation operation, const char *what, bool by_default);

/** Alter on the cluster, for administrators where no rule is about it; `what` as in "move logs". */
int check_cluster_admin(const struct api_request *r, const char *what);

/** The bits of AuthorizedOperations for a topic. */
int32_t authorized_topic_operations(const struct api_request *r, const struct topic_image *topic);

/** The same for the cluster. */
int32_t authorized_cluster_operations(const struct api_request *r);

/** The same for a group. */
int32_t authorized_group_operations(const struct api_request *r, const char *group);

/**
 * The error code for an answer. Clients on the Unix door know our own codes; others get the nearest
 * that Kafka has.
 */
int16_t request_error_code(const struct api_request *r, int rc);

/**
 * A line in the trace about bytes that no sound client sends; err_text() says what is wrong with
 * them. At most one a second of each client, and ten of all, so that nobody can flood the trace;
 * the others are counted.
 */
void request_log_bad_data(const struct api_request *r);

/** The topic of a name; NULL when there is none: peer_missing() is the failure. Borrowed. */
struct topic_image *request_find_topic(const struct api_request *r, const char *name);

/**
 * The failure for a name that no topic has: -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, and for who may
 * not see the name the same as if there were such a topic. The trace tells of it; see
 * api/request/missing_log.h.
 */
int request_missing_topic(const struct api_request *r, const char *name);

/** The topic of an id; NULL with the error text set when there is none. Borrowed. */
struct topic_image *request_find_topic_by_id(const struct api_request *r, const struct uuid *id);

/**
 * Finds the log of a partition, opens it if need be. 0, -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
 * -BUS_ERR_NOT_LEADER_OR_FOLLOWER, or as logs_get().
 */
int request_get_log(struct api_request *r, const struct topic_image *topic, int32_t partition,
    struct cached_log **log);

/**
 * Whether a request may name so many partitions: each is looked for, on disk at times, so one that
 * names more than there are is refused. 0 or INVALID_REQUEST.
 */
int check_partition_count(const struct api_request *r, size_t partitions);

/**
 * Compares the leader epoch that a client believes in (-1: it does not say) with the present one:
 * 0, -BUS_ERR_FENCED_LEADER_EPOCH or -BUS_ERR_UNKNOWN_LEADER_EPOCH.
 */
int check_leader_epoch(
    const struct api_request *r, const struct topic_image *topic, int32_t partition, int32_t epoch);

#endif
