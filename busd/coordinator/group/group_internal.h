/* SPDX-License-Identifier: Apache-2.0
 * What the files of the group coordinator share; see group.h.
 */
#ifndef COORDINATOR_GROUP_GROUP_INTERNAL_H
#define COORDINATOR_GROUP_GROUP_INTERNAL_H

#include "coordinator/group/group.h"

/* ---- groups.c ------------------------------------------------------------------------------- */

/** A new empty group; NULL without memory. */
struct group *groups_add(struct groups *groups, const char *id);

/** Takes a group without members out and frees it. */
void groups_remove(struct groups *groups, struct group *group);

/** Gives the group another text of its own (taken; NULL: none), which is charged to it. */
void groups_set_string(struct groups *groups, char **text, char *value);

/** The machine's time: without what busd itself had stopped. */
int64_t groups_time(const struct groups *groups, int64_t now_ms);

/** Puts the group at the right place in the queue of timers. */
void groups_arm(struct groups *groups, struct group *group);

/* ---- group.c: members ----------------------------------------------------------------------- */

/** What a member is charged for its protocols. */
size_t group_protocols_bytes(const struct group_protocol *protocols, int32_t count);

/** A member that is in no group yet, with a copy of what the join tells. NULL without memory. */
struct group_member *member_new(const struct group_join *join, const char *id);

/** Frees a member that is in no group. */
void member_free(struct group_member *member);

/** Puts the member into the group; the first one leads. Charges it. After group_index_add(). */
void member_add(struct groups *groups, struct group *group, struct group_member *member);

/**
 * Takes the member out and frees it. Parked requests of its are answered UNKNOWN_MEMBER_ID; when it
 * led, the oldest member leads.
 */
void member_remove(struct groups *groups, struct group_member *member);

/** Gives the member what a later join tells. False without memory: nothing has changed. */
bool member_update(
    struct groups *groups, struct group_member *member, const struct group_join *join);

/** Whether the join offers the same protocols with the same metadata as the member did. */
bool member_matches(const struct group_member *member, const struct group_join *join);

/** Copies an assignment; false without memory. An empty one never fails. */
bool member_assign(struct groups *groups, struct group_member *member, struct bytes assignment);

/** Parks a join; one that is parked already is told to come again. */
void member_park_join(
    struct groups *groups, struct group_member *member, struct group_waiter *waiter);

/** Parks a sync; one that is parked already is told to come again. */
void member_park_sync(
    struct groups *groups, struct group_member *member, struct group_waiter *waiter);

/** Answers the parked join, if there is one. */
void member_respond_join(
    struct groups *groups, struct group_member *member, const struct group_join_result *response);

/** Answers the parked sync, if there is one, with the member's assignment or with an error. */
void member_respond_sync(struct groups *groups, struct group_member *member, enum bus_err error);

/** The member has been heard of. */
void member_touch(struct group_member *member, int64_t time_ms);

/** The member's session ends after this span, unless it is heard of. */
void member_set_deadline(struct group_member *member, int64_t time_ms, int64_t span_ms);

/** When the member is to be looked at; INT64_MAX while an answer is owed to it. */
int64_t member_deadline_ms(const struct group_member *member);

/** A look at the member, when it is time for it. Whether its session is over. */
bool member_check_expired(struct group_member *member, int64_t time_ms);

/** The pending id; NULL when there is none. */
struct group_pending_id *group_pending_find(struct group *group, const char *id);

/** Forgets a pending id. */
void group_pending_drop(struct groups *groups, struct group_pending_id *pending);

/* ---- group_index.c -------------------------------------------------------------------------- */

/**
 * Indexes a member by its member id and instance id, and charges the growth of the hash tables to
 * groups->bytes. Returns false if memory runs out; the member is then in neither table.
 */
bool group_index_add(struct groups *groups, struct group *group, struct group_member *member);

/** Removes a member from the hash tables that contain it, if any. Call it before changing an id. */
void group_index_drop(struct groups *groups, struct group *group, struct group_member *member);

/** The static member of an instance id; NULL when there is none. */
struct group_member *group_instance_find(const struct group *group, const char *instance_id);

/* ---- group_vote.c --------------------------------------------------------------------------- */

/** Whether somebody with these protocols fits to the group's members. */
bool group_supports(const struct group *group, const struct group_join *join);

/** The protocol that the members choose; borrowed from one of them. The group has members. */
const char *group_vote(const struct group *group);

/* ---- group_rebalance.c ---------------------------------------------------------------------- */

/** Starts a rebalance, unless one has started. */
void group_prepare_rebalance(struct groups *groups, struct group *group, int64_t time_ms);

/**
 * Ends the joining when it is time to; puts the group's timer right. The last thing of every event:
 * a group that nobody needs is gone afterwards.
 */
void group_try_complete_join(struct groups *groups, struct group *group, int64_t time_ms);

/** Members have gone: those who stay share their partitions. */
void group_on_member_left(struct groups *groups, struct group *group, int64_t time_ms);

/** Does what the group's timers ask for. */
void group_expire(struct groups *groups, struct group *group, int64_t time_ms);

/** The earliest of the group's timers. */
int64_t group_deadline_ms(const struct group *group);

/** The save that says that nobody is left is over: `rc` 0, or a failure. */
void group_empty_saved(struct group *group, int64_t time_ms, int rc);

/** Begins a save; what waits for it has the number returned. Never 0. */
uint64_t group_save(struct groups *groups, const struct group *group, int *status);

/* ---- group_sync.c --------------------------------------------------------------------------- */

/** Whether the claim is a member's: NONE, UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID. */
enum bus_err group_check_member(
    const struct group *group, const char *member_id, const char *instance_id);

/** The save of the leader's assignment is over. */
void group_assignment_saved(
    struct groups *groups, struct group *group, int64_t time_ms, enum bus_err error);

/* ---- group_join.c --------------------------------------------------------------------------- */

/** The save of a replaced static member is over. */
void group_replacement_saved(
    struct groups *groups, struct group_member *member, int64_t time_ms, enum bus_err error);

#endif
