/* SPDX-License-Identifier: Apache-2.0
 * Answers of the coordinator to parked JoinGroup and SyncGroup requests; see struct group_ops.
 */
#ifndef API_GROUP_MEMBERSHIP_H
#define API_GROUP_MEMBERSHIP_H

#include "coordinator/group/group.h"

/** group_ops.joined: fills the response and, if the request was parked, sends it. */
void membership_on_joined(
    void *context, struct group_waiter *waiter, const struct group_join_result *result);

/** group_ops.synced: the same for a SyncGroup. */
void membership_on_synced(
    void *context, struct group_waiter *waiter, const struct group_sync_result *result);

#endif
