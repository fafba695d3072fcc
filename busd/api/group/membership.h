/* SPDX-License-Identifier: Apache-2.0
 * The coordinator's callbacks that complete JoinGroup and SyncGroup requests; see struct group_ops.
 */
#ifndef API_GROUP_MEMBERSHIP_H
#define API_GROUP_MEMBERSHIP_H

struct group_sync_result;
struct group_waiter;
struct group_join_result;

/**
 * Implements group_ops.joined: fills in the JoinGroup response and sends it if the request is
 * parked.
 */
void membership_on_joined(
    void *context, struct group_waiter *waiter, const struct group_join_result *result);

/**
 * Implements group_ops.synced: fills in the SyncGroup response and sends it if the request is
 * parked.
 */
void membership_on_synced(
    void *context, struct group_waiter *waiter, const struct group_sync_result *result);

#endif
