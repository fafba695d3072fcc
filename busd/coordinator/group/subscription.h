/* SPDX-License-Identifier: Apache-2.0
 * Extracts the subscribed topics from the consumer-protocol metadata of members. The rest of the
 * metadata is opaque to busd. The input is untrusted.
 */
#ifndef COORDINATOR_GROUP_SUBSCRIPTION_H
#define COORDINATOR_GROUP_SUBSCRIPTION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct bytes;
struct consumer_interest;
struct group;
struct group_join;

/** The only protocol type whose metadata can be parsed. */
#define SUBSCRIPTION_CONSUMER "consumer"

/** The result of iterating over subscribed topics. */
enum subscription_status {
    SUBSCRIPTION_ALL = 0,        /* `each` was called for all topics */
    SUBSCRIPTION_FOUND = 1,      /* `each` returned true */
    SUBSCRIPTION_UNREADABLE = 2, /* the metadata of a member cannot be parsed */
};

enum { SUBSCRIPTION_TOPICS_MAX = 100000 }; /* of one member; a longer list counts as unreadable */

/** Returns true if the metadata announces more than SUBSCRIPTION_TOPICS_MAX topics. */
bool subscription_is_too_long(struct bytes metadata);

/** Identifies a list of topics, whatever their order. Most members of a group have the same. */
struct subscription_digest {
    uint64_t hash;       /* keyed, so that clients cannot cause collisions; never 0 */
    int32_t topic_count; /* that can be read */
};

/** Returns the digest of the metadata of a member or join. Thread: any. Does not block. */
struct subscription_digest subscription_digest(struct bytes metadata);

/**
 * Returns the number of topics that subscription_each_topic() would visit after `join`, which has
 * at least one protocol. `group` is NULL for a new group.
 */
int64_t subscription_count_topics(const struct group *group, const struct group_join *join);

/**
 * Calls `each` with every topic (`n` bytes, not NUL-terminated) of each distinct subscription of
 * the members, until it returns true. Borrows all arguments. Thread: any. Does not block.
 */
enum subscription_status subscription_each_topic(const struct group *group,
    bool (*each)(void *context, const char *topic, size_t n), void *context);

/** Like subscription_each_topic(), for the metadata of a single member or join. */
enum subscription_status subscription_each_topic_in(
    struct bytes metadata, bool (*each)(void *context, const char *topic, size_t n), void *context);

/** Like subscription_each_topic(), for a single member of a consumer group. */
enum subscription_status subscription_each_topic_of(const struct consumer_interest *interest,
    bool (*each)(void *context, const char *topic, size_t n), void *context);

/** A query whether a group subscribes to a topic. */
struct subscription_query {
    const char *topic; /* borrowed; `n` bytes */
    size_t n;
    bool *is_subscribed; /* receives the result */
};

/**
 * Resolves all queries in one pass over the members. If the subscriptions cannot be parsed, every
 * result is true. Reorders `queries`.
 */
void subscription_resolve(
    const struct group *group, struct subscription_query *queries, size_t count);

#endif
