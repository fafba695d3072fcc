/* SPDX-License-Identifier: Apache-2.0
 * The partitions of a consumer group's member, in the forms that responses need. The results are
 * in the caller's arena, and borrow nothing from the group. Thread: event loop.
 */
#ifndef COORDINATOR_GROUP_CONSUMER_VIEW_H
#define COORDINATOR_GROUP_CONSUMER_VIEW_H

#include "protocol/schema.h"

struct arena;
struct consumer_member;

enum consumer_list {
    CONSUMER_ASSIGNMENT, /* what the member owns, without what it is revoking */
    CONSUMER_OWNED,      /* with what it is revoking, which it may still be reading */
    CONSUMER_TARGET,
};

/** Some partitions of a topic, in ascending order. */
struct consumer_topic_view {
    struct uuid id;
    const char *name;
    int32_t *partitions;
    int32_t partition_count;
};

/** Sets `*topics` to a list of a member, sorted by name. Returns their number, or NO_MEMORY. */
int32_t consumer_list_topics(const struct consumer_member *member, enum consumer_list list,
    struct arena *arena, struct consumer_topic_view **topics);

/** Encodes a member's assignment as a classic leader would. Returns 0 or NO_MEMORY. */
int consumer_classic_assignment(const struct consumer_member *member, enum consumer_list list,
    struct arena *arena, struct bytes *assignment);

/** Encodes a member's topics as a classic member would. Returns 0 or NO_MEMORY. */
int consumer_classic_subscription(
    const struct consumer_member *member, struct arena *arena, struct bytes *subscription);

#endif
