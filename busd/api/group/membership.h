/* SPDX-License-Identifier: Apache-2.0
 * The coordinator's callbacks that complete JoinGroup and SyncGroup requests (see struct
 * group_ops), and the end of a member's session.
 */
#ifndef API_GROUP_MEMBERSHIP_H
#define API_GROUP_MEMBERSHIP_H

struct api;
struct session;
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

/**
 * Removes the member that LeaveOnDisconnect has named from its group, if the client has closed the
 * connection, and frees the session's record of it.
 */
void membership_end_session(struct api *api, struct session *session);

#endif
