/* SPDX-License-Identifier: Apache-2.0
 * Removes the members that own given partitions, from a group of either type. A member fetches the
 * committed offset of a partition only when it receives that partition, so this is the only way to
 * make an unmodified client continue at another offset.
 *
 * A part of the state machine of group.h. Thread: event loop. No function blocks.
 */
#ifndef COORDINATOR_GROUP_OWNERS_H
#define COORDINATOR_GROUP_OWNERS_H

#include "coordinator/group/group.h"

struct owned_partition {
    const char *topic; /* borrowed; `n` bytes */
    size_t n;
    int32_t index;
    bool has_owner; /* starts as false; used by group_remove_owners() */
};

/**
 * Removes the owners of the partitions, and returns their number. If the assignments of a classic
 * group do not show an owner, removes each member that could be it. Reorders `partitions`, which
 * must not be empty. May free the group.
 */
int32_t group_remove_owners(struct groups *groups, int64_t now_ms, struct group *group,
    struct owned_partition *partitions, size_t count);

#endif
