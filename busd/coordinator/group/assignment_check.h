/* SPDX-License-Identifier: Apache-2.0
 * Checks that the assignment of a group matches its subscriptions: all subscribed partitions are
 * assigned, and no others. A returning static member normally keeps its assignment without a
 * rebalance, but that assignment may be stale: its subscription may have changed, a topic may have
 * gained partitions, or it may have left while it was revoking a partition.
 */
#ifndef COORDINATOR_GROUP_ASSIGNMENT_CHECK_H
#define COORDINATOR_GROUP_ASSIGNMENT_CHECK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct group;

/**
 * Returns true if the assignment is complete, or if that cannot be determined, as for a group that
 * does not use the consumer protocol. Returns false for a group that is too large to check.
 * `partitions` returns the partition count of a topic (`n` bytes, not NUL-terminated), or 0 if it
 * does not exist. Thread: any. Does not block.
 */
bool assignment_is_complete(const struct group *group,
    int32_t (*partitions)(void *context, const char *topic, size_t n), void *context);

#endif
