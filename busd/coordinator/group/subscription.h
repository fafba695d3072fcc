/* SPDX-License-Identifier: Apache-2.0
 * Extracts the subscribed topics from the consumer-protocol metadata of members. The rest of the
 * metadata is opaque to busd. The input is untrusted.
 */
#ifndef COORDINATOR_GROUP_SUBSCRIPTION_H
#define COORDINATOR_GROUP_SUBSCRIPTION_H

#include <stdbool.h>
#include <stddef.h>

struct bytes;
struct group;

/** The only protocol type whose metadata can be parsed. */
#define SUBSCRIPTION_CONSUMER "consumer"

/** The result of iterating over subscribed topics. */
enum subscription_status {
    SUBSCRIPTION_ALL = 0,        /* `each` was called for all topics */
    SUBSCRIPTION_FOUND = 1,      /* `each` returned true */
    SUBSCRIPTION_UNREADABLE = 2, /* the metadata of a member cannot be parsed */
};

/**
 * Calls `each` with every topic (`n` bytes, not NUL-terminated) that a member subscribes to, until
 * it returns true. Borrows all arguments. Thread: any. Does not block.
 */
enum subscription_status subscription_each_topic(const struct group *group,
    bool (*each)(void *context, const char *topic, size_t n), void *context);

/** Like subscription_each_topic(), for the metadata of a single member or join. */
enum subscription_status subscription_each_topic_in(
    struct bytes metadata, bool (*each)(void *context, const char *topic, size_t n), void *context);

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
