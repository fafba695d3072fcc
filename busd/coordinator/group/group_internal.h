/* SPDX-License-Identifier: Apache-2.0
 * Declarations shared by the files of the group state machine; see group.h.
 */
#ifndef COORDINATOR_GROUP_GROUP_INTERNAL_H
#define COORDINATOR_GROUP_GROUP_INTERNAL_H

#include "coordinator/group/group.h"

/* ---- group_table.c --------------------------------------------------------------------------- */

/** Adds an empty group, charged to `user`, and returns it, or NULL if out of memory. */
struct group *groups_add(struct groups *groups, const char *id, const char *user);

/** Removes and frees a group, which must have no members. */
void groups_remove(struct groups *groups, struct group *group);

/** Removes the classic members, none of which has a parked request, and saves nothing. */
void group_clear(struct groups *groups, struct group *group);

/** Replaces a string of the group with `value`, which may be NULL. Takes ownership of it. */
void groups_set_string(struct groups *groups, struct group *group, char **text, char *value);

/** Returns the group clock: `now_ms` minus the time for which busd was stalled. */
int64_t groups_time(const struct groups *groups, int64_t now_ms);

/** Updates the group's position in the timer heap. */
void groups_arm(struct groups *groups, struct group *group);

/* ---- group.c: members ----------------------------------------------------------------------- */

/** Returns the memory charged for a list of protocols. */
size_t group_protocols_bytes(const struct group_protocol *protocols, int32_t count);

/** Returns the rebalance timeout of a join. It is at least 1 ms, so that a timer can be set. */
int32_t group_rebalance_timeout_ms(const struct group_join *join);

/** Returns the memory charged for a member with this id that is created from `join`. */
size_t member_bytes(const struct group_join *join, const char *id);

/** Allocates a member from a join, without adding it to a group. Returns NULL if out of memory. */
struct group_member *member_new(const struct group_join *join, const char *id);

/** Frees a member that is not in a group. */
void member_free(struct group_member *member);

/**
 * Adds an indexed member to the group and charges `bytes` to `user`. The first member becomes the
 * leader.
 */
void member_add(struct groups *groups, struct group *group, struct group_member *member,
    const char *user, size_t bytes);

/**
 * Removes and frees a member. Its parked requests fail with UNKNOWN_MEMBER_ID. If it was the
 * leader, the oldest remaining member becomes the leader.
 */
void member_remove(struct groups *groups, struct group_member *member);

/**
 * Updates a member from a new join, and charges it to the user of that join. Returns false,
 * changing nothing, if out of memory.
 */
bool member_update(
    struct groups *groups, struct group_member *member, const struct group_join *join);

/** Returns true if the join has the same protocols and metadata as the member. */
bool member_matches(const struct group_member *member, const struct group_join *join);

/**
 * Sets a member's assignment to a copy. Returns false if out of memory; an empty assignment never
 * fails.
 */
bool member_assign(struct groups *groups, struct group_member *member, struct bytes assignment);

/** Records that the saved state has the current members, which ends the charge for former ones. */
void group_mark_saved(struct groups *groups, struct group *group);

/** Parks a join. A join that was already parked fails with REBALANCE_IN_PROGRESS. */
void member_park_join(
    struct groups *groups, struct group_member *member, struct group_waiter *waiter);

/** Parks a sync. A sync that was already parked fails with REBALANCE_IN_PROGRESS. */
void member_park_sync(
    struct groups *groups, struct group_member *member, struct group_waiter *waiter);

/** Completes the member's parked join, if any. */
void member_respond_join(
    struct groups *groups, struct group_member *member, const struct group_join_result *response);

/** Completes the member's parked sync, if any, with its assignment or with `error`. */
void member_respond_sync(struct groups *groups, struct group_member *member, enum bus_err error);

/** Restarts the member's session timeout. */
void member_touch(struct group_member *member, int64_t time_ms);

/** Returns the time of the member's next expiry check, or INT64_MAX while it awaits a response. */
int64_t member_deadline_ms(const struct group_member *member);

/** Performs the member's expiry check if it is due. Returns true if the session has expired. */
bool member_check_expired(struct group_member *member, int64_t time_ms);

/** Returns the pending member id, or NULL if there is none. */
struct group_pending_id *group_pending_find(struct group *group, const char *id);

/** Removes a pending id from its group and its connection, and frees it. */
void group_pending_drop(struct groups *groups, struct group_pending_id *pending);

/* ---- member_index.c -------------------------------------------------------------------------- */

/**
 * Indexes a member by its member id and instance id, and charges the growth of the hash tables to
 * the group. Returns false if memory runs out; the member is then in neither table.
 */
bool group_index_add(struct groups *groups, struct group *group, struct group_member *member);

/** Removes a member from the hash tables that contain it, if any. Call it before changing an id. */
void group_index_drop(struct groups *groups, struct group *group, struct group_member *member);

/** Returns the member that is rejoining or being replaced, or NULL for a new member. */
const struct group_member *group_existing_member(
    const struct group *group, const struct group_join *join);

/* ---- protocol_vote.c ------------------------------------------------------------------------- */

/**
 * Returns true if the join has the group's protocol type and a protocol that all members support.
 */
bool group_supports(const struct group *group, const struct group_join *join);

/**
 * Returns the protocol with the most votes, borrowed from a member. The group must not be empty.
 */
const char *group_vote(const struct group *group);

/* ---- rebalance.c ----------------------------------------------------------------------------- */

/** Starts a rebalance, unless one is already being prepared. */
void group_prepare_rebalance(struct groups *groups, struct group *group, int64_t time_ms);

/**
 * Completes the join phase if it is due, and updates the group's timer. This must be the last step
 * of every event, because it frees a group that is unused.
 */
void group_try_complete_join(struct groups *groups, struct group *group, int64_t time_ms);

/** Starts a rebalance to redistribute the partitions of members that have left. */
void group_on_member_left(struct groups *groups, struct group *group, int64_t time_ms);

/** Runs the group's expired timers. */
void group_expire(struct groups *groups, struct group *group, int64_t time_ms);

/** Returns the earliest deadline of the group, or INT64_MAX. */
int64_t group_deadline_ms(const struct group *group);

/** Handles the end of the save of the empty state. `rc` is 0 or an error. */
void group_empty_saved(struct group *group, int64_t time_ms, int rc);

/** Starts a save and returns its number, never 0. Stores the result of ops.save in `*status`. */
uint64_t group_save(struct groups *groups, struct group *group, int *status);

/* ---- sync.c ---------------------------------------------------------------------------------- */

/** Checks that the ids refer to a member. Returns NONE, UNKNOWN_MEMBER_ID or FENCED_INSTANCE_ID. */
enum bus_err group_check_member(
    const struct group *group, const char *member_id, const char *instance_id);

/** Handles the end of the save of the leader's assignment. */
void group_assignment_saved(
    struct groups *groups, struct group *group, int64_t time_ms, enum bus_err error);

/* ---- join.c ---------------------------------------------------------------------------------- */

/** Handles the end of the save that recorded the replacement of a static member. */
void group_replacement_saved(
    struct groups *groups, struct group_member *member, int64_t time_ms, enum bus_err error);

/**
 * Makes room for a pending id on the connection, which may free unused groups, and validates a
 * join. Returns the error code for the response.
 */
enum bus_err group_prepare_join(
    struct groups *groups, int64_t now_ms, const struct group_join *join);

/**
 * Issues join->new_id, with which the client must join again, so that retries do not create extra
 * members. Returns MEMBER_ID_REQUIRED, or COORDINATOR_NOT_AVAILABLE if out of memory.
 */
enum bus_err group_issue_id(
    struct groups *groups, struct group *group, int64_t time_ms, const struct group_join *join);

/** Returns GROUP_MAX_SIZE_REACHED, and sets err_text() to name the exceeded setting. */
enum bus_err group_limit_error(const char *setting);

#endif
