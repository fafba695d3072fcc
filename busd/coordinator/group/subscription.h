/* SPDX-License-Identifier: Apache-2.0
 * What a consumer tells its group: the topics that it reads. The rest of a member's metadata is for
 * the members alone; the bytes may come from anyone.
 */
#ifndef COORDINATOR_GROUP_SUBSCRIPTION_H
#define COORDINATOR_GROUP_SUBSCRIPTION_H

#include "coordinator/group/group.h"

/** The protocol type of groups whose metadata can be read. */
#define SUBSCRIPTION_CONSUMER "consumer"

/** What a walk over the topics of a group ended with. */
enum subscription_status {
    SUBSCRIPTION_ALL = 0,        /* each() has seen all */
    SUBSCRIPTION_FOUND = 1,      /* each() returned true */
    SUBSCRIPTION_UNREADABLE = 2, /* some member's metadata cannot be read */
};

/**
 * Calls `each` with every topic (`n` bytes, no NUL) that a member of the group reads, until it
 * returns true. Borrows all. Thread: any. Blocks: no.
 */
enum subscription_status subscription_each_topic(const struct group *group,
    bool (*each)(void *context, const char *topic, size_t n), void *context);

/** The same for the metadata that a member joins with. */
enum subscription_status subscription_each_topic_in(
    struct bytes metadata, bool (*each)(void *context, const char *topic, size_t n), void *context);

/** A topic that is asked about. */
struct subscription_query {
    const char *topic; /* borrowed; `n` bytes */
    size_t n;
    bool *is_subscribed; /* gets the answer */
};

/** Whether members of the group read these topics, in one walk; also true where that cannot be
 * told. It changes the order of the questions. */
void subscription_resolve(
    const struct group *group, struct subscription_query *queries, size_t count);

#endif
