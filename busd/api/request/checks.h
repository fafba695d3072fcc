/* SPDX-License-Identifier: Apache-2.0
 * Checks shared by the request handlers: authorization, topic and partition lookup, and error
 * reporting. A check_*() function that fails for lack of a right logs that, so a listing filters
 * its entries with request_may_*().
 */
#ifndef API_REQUEST_CHECKS_H
#define API_REQUEST_CHECKS_H

#include "partition/producer_state.h"
#include "security/acl.h"

struct api_request;
struct append_batch;
struct arena;
struct node_info;
struct setting_change;
struct topic_access;
struct topic_image;
struct cached_log;

/** Returns the client's access to the records of a topic. */
struct topic_access request_access(const struct api_request *r, const struct topic_image *topic);

/** Returns true if the topic is visible to the client, which needs read or write access to it. */
bool request_may_describe(const struct api_request *r, const struct topic_image *topic);

/** Checks request_may_describe(). Returns like check_topic_read(). */
int check_topic_visible(const struct api_request *r, const struct topic_image *topic);

/** Like check_topic_visible(), but ignores the ACLs: for an operation that these have allowed. */
int check_topic_open(const struct api_request *r, const struct topic_image *topic);

/** Returns true for a super user, or if an ACL rather than a default allows this on the cluster. */
bool request_has_cluster_acl(const struct api_request *r, enum acl_operation operation);

/**
 * Returns true if a request that needs `operation` on the cluster may show the topic. As in Kafka,
 * an ACL for that is enough, but it does not override the access.* settings.
 */
bool request_may_list(
    const struct api_request *r, enum acl_operation operation, const struct topic_image *topic);

/** Returns true if check_topic_describe() would succeed. */
bool request_may_see_offsets(const struct api_request *r, const struct topic_image *topic);

/**
 * Returns true if the access.* settings hide any topic from the client. Scans the topics once for
 * each session and change of the metadata.
 */
bool request_has_closed_topic(const struct api_request *r);

/**
 * Checks that a topic that the request names by its id is visible. Call this before any check whose
 * message has the topic's name. Returns 0 or -BUS_ERR_TOPIC_AUTHORIZATION_FAILED.
 */
int check_topic_id(const struct api_request *r, const struct topic_image *topic);

/**
 * Permits one roll to a batch with `no_overwrite`. Fails with THROTTLING_QUOTA_EXCEEDED if that
 * would delete records that a subscriber has yet to read.
 */
[[nodiscard]] int check_roll(const struct api_request *r, const struct topic_image *topic,
    struct cached_log *log, struct append_batch *batch);

/**
 * Checks read access. Returns 0, or -BUS_ERR_TOPIC_AUTHORIZATION_FAILED with a message that names
 * the topic, the client and the setting.
 */
int check_topic_read(const struct api_request *r, const struct topic_image *topic);

/**
 * Rejects an internal topic for a share group. The group stores its state there, so each delivery
 * would produce another record to deliver. Returns 0 or -BUS_ERR_TOPIC_AUTHORIZATION_FAILED.
 */
int check_topic_shareable(const struct api_request *r, const char *topic);

/** Checks write access, direct or via the broker. Returns like check_topic_read(). */
int check_topic_write(const struct api_request *r, const struct topic_image *topic);

/**
 * Checks that the client may see the topic's offsets, which needs access.read and the Describe
 * operation. Returns like check_topic_read().
 */
int check_topic_describe(const struct api_request *r, const struct topic_image *topic);

/**
 * Checks the ACLs for an operation on a topic. `what` is the verb for the error message, such as
 * "delete"; `by_default` applies if no ACL covers the topic. Returns 0 or
 * -BUS_ERR_TOPIC_AUTHORIZATION_FAILED.
 */
int check_topic_acl(const struct api_request *r, enum acl_operation operation, const char *topic,
    const char *what, bool by_default);

/**
 * Checks that the client may create this topic. Returns 0 or -BUS_ERR_TOPIC_AUTHORIZATION_FAILED.
 */
int check_topic_create(const struct api_request *r, const char *topic);

/**
 * Returns the upper bits of the producer ids that this client is given: a hash of its principal,
 * which is never 0. Every broker can thus check an id without a record of its owner.
 */
int64_t request_producer_id_owner(const struct api_request *r);

/**
 * Checks that a producer id cannot have been issued to another principal. Accepts -1, and the ids
 * below 2^PRODUCER_ID_BITS, which no client is given. Returns 0 or
 * -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED.
 */
int check_producer_id(const struct api_request *r, int64_t id);

/**
 * Checks a transactional id, and its ACLs for an operation. Returns 0, INVALID_REQUEST or
 * TRANSACTIONAL_ID_AUTHORIZATION_FAILED. Marks the session as transactional.
 */
int check_transactional_id(
    const struct api_request *r, enum acl_operation operation, const char *id);

/** Returns true if the client is a super user; see api/request/authorize.h. */
bool request_is_admin(const struct api_request *r);

/**
 * Checks the ACLs for an operation on the cluster, with arguments as for check_topic_acl(). Returns
 * 0 or -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED.
 */
int check_cluster_acl(
    const struct api_request *r, enum acl_operation operation, const char *what, bool by_default);

/**
 * Checks the Alter operation on the cluster, which without ACLs is for administrators.
 * `what` completes the error message, as in "elect leaders".
 */
int check_cluster_admin(const struct api_request *r, const char *what);

/**
 * Checks that only a super user sets or deletes super.users or an access.* setting; otherwise the
 * Create or AlterConfigs permission would grant everything. Returns 0 or
 * -BUS_ERR_CLUSTER_AUTHORIZATION_FAILED.
 */
int check_access_settings(
    const struct api_request *r, const struct setting_change *changes, size_t count);

/** Returns the AuthorizedOperations bit mask for a topic. */
int32_t authorized_topic_operations(const struct api_request *r, const struct topic_image *topic);

/** Returns the AuthorizedOperations bit mask for the cluster. */
int32_t authorized_cluster_operations(const struct api_request *r);

/** Returns the AuthorizedOperations bit mask for a group. */
int32_t authorized_group_operations(const struct api_request *r, const char *group);

/**
 * Converts a result to the error code for a response. Clients on the Unix socket understand
 * shmbus's own codes; others get the closest Kafka code.
 */
int16_t request_error_code(const struct api_request *r, int rc);

/**
 * Logs that the client sent malformed data or exceeded a limit, as described by err_text().
 */
void request_log_bad_data(const struct api_request *r);

/**
 * Returns the topic with this name (borrowed), or NULL; request_missing_topic() gives the error.
 */
struct topic_image *request_find_topic(const struct api_request *r, const char *name);

/**
 * Returns the error for a topic that does not exist, -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, and logs
 * it (see api/request/missing_log.h). A client that may not describe the name gets the same
 * authorization error as if the topic existed.
 */
int request_missing_topic(const struct api_request *r, const char *name);

/** Like request_missing_topic(), for a client that may know that the topic does not exist. */
int request_unknown_topic(const struct api_request *r, const char *name);

/** Returns the topic with this id (borrowed), or NULL with the error text set. */
struct topic_image *request_find_topic_by_id(const struct api_request *r, const struct uuid *id);

/**
 * Sets *name to the name of the topic with this id, or to "" if there is none. The name is in the
 * request's arena, so it outlives the topic. Returns 0 or NO_MEMORY.
 */
int request_copy_topic_name(struct api_request *r, const struct uuid *id, const char **name);

/**
 * Looks up the log of a partition that this broker leads, opening it if necessary. Returns 0,
 * -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, -BUS_ERR_NOT_LEADER_OR_FOLLOWER or an error of
 * log_cache_get().
 */
int request_get_log(struct api_request *r, const struct topic_image *topic, int32_t partition,
    struct cached_log **log);

/** Like request_get_log(), but also returns the log of a follower that is in sync. */
int request_get_readable_log(struct api_request *r, const struct topic_image *topic,
    int32_t partition, struct cached_log **log);

/**
 * Returns the leader of a partition (borrowed) and sets its epoch if that is another broker;
 * otherwise returns NULL. `topic` may be NULL.
 */
const struct node_info *request_other_leader(const struct api_request *r,
    const struct topic_image *topic, int32_t partition, int32_t *epoch);

/**
 * Checks the number of partitions in a request. Each costs a lookup and possibly disk I/O, so a
 * request that lists far more than exist is rejected. Returns 0 or INVALID_REQUEST.
 */
int check_partition_count(const struct api_request *r, size_t partitions);

/** Like check_partition_count(), for a request that describes topics without yielding. */
int check_topic_count(const struct api_request *r, int32_t topics);

/**
 * Compares the client's leader epoch (-1: not given) with the current one. Returns 0,
 * -BUS_ERR_FENCED_LEADER_EPOCH or -BUS_ERR_UNKNOWN_LEADER_EPOCH.
 */
int check_leader_epoch(
    const struct api_request *r, const struct topic_image *topic, int32_t partition, int32_t epoch);

/**
 * The names in a request, for finding those that occur more than once, which Kafka rejects. They
 * are sorted, because a request can be too long to compare all pairs.
 */
struct duplicates {
    const char **sorted; /* allocated from the arena */
    size_t count;
};

/** Allocates space for `max` names. Returns 0 or NO_MEMORY. */
int duplicates_init(struct duplicates *duplicates, struct arena *arena, size_t max);

/** Adds a name, which is borrowed. Ignores NULL. */
void duplicates_add(struct duplicates *duplicates, const char *name);

/** Sorts the names; call it after the last duplicates_add(). */
void duplicates_sort(struct duplicates *duplicates);

/** Returns true if `name` was added more than once. */
bool duplicates_contain(const struct duplicates *duplicates, const char *name);

#endif
