/* SPDX-License-Identifier: Apache-2.0
 * Groups of all types in one form, for lists, the console, the metrics and the health checks.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef COORDINATOR_GROUP_SUMMARY_H
#define COORDINATOR_GROUP_SUMMARY_H

#include <stdint.h>

struct group;
struct groups;

/** The names are Kafka's. They are valid until the group changes, and never NULL. */
struct group_summary {
    const char *type, *state;
    const char *protocol_type; /* "" if the group has only ever stored offsets */
    const char *assignor;      /* "" if it has none */
    int32_t epoch;             /* the generation of a classic group */
    int32_t member_count;
};

/** Describes a group. `group` is NULL for one that has only committed offsets. */
struct group_summary group_summarize(const struct group *group);

/** Returns for how long a group has been neither stable nor empty, or 0. */
int64_t group_rebalance_age_ms(
    const struct groups *groups, const struct group *group, int64_t now_ms);

/**
 * Returns the id (borrowed) of a member that a rebalance waits for, or NULL if it waits only for
 * busd. Requires a group that is rebalancing.
 */
const char *group_find_blocker(const struct group *group);

#endif
