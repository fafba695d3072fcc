/* SPDX-License-Identifier: Apache-2.0
 * SyncGroup, Heartbeat, LeaveGroup and the validation of OffsetCommit: the requests that members
 * send between rebalances.
 */
#include "coordinator/group/consumer_internal.h"

#include <string.h>

/* ---- identifying the member ------------------------------------------------------------------ */

enum bus_err
group_check_member(const struct group *group, const char *member_id, const char *instance_id)
{
    if (!instance_id)
        return group_member_find(group, member_id) ? BUS_ERR_NONE : BUS_ERR_UNKNOWN_MEMBER_ID;
    const struct group_member *member = group_instance_find(group, instance_id);
    if (!member)
        return BUS_ERR_UNKNOWN_MEMBER_ID;
    return strcmp(member->id, member_id) == 0 ? BUS_ERR_NONE : BUS_ERR_FENCED_INSTANCE_ID;
}

static enum bus_err
check_member_ref(const struct group *group, const struct group_member_ref *ref)
{
    enum bus_err error = group_check_member(group, ref->member_id, ref->instance_id);
    if (error)
        return error;
    return ref->generation == group->generation ? BUS_ERR_NONE : BUS_ERR_ILLEGAL_GENERATION;
}

/* ---- SyncGroup ------------------------------------------------------------------------------ */

static bool
differs(const char *requested, const char *actual)
{
    return requested && (!actual || strcmp(requested, actual) != 0);
}

static enum bus_err
check_sync(const struct group *group, const struct group_sync *sync)
{
    if (!group)
        return BUS_ERR_UNKNOWN_MEMBER_ID;
    enum bus_err error = check_member_ref(group, &sync->ref);
    if (error)
        return error;
    if (differs(sync->protocol_type, group->protocol_type) ||
        differs(sync->protocol, group->protocol))
        return BUS_ERR_INCONSISTENT_GROUP_PROTOCOL;
    return group->state == GROUP_PREPARING ? BUS_ERR_REBALANCE_IN_PROGRESS : BUS_ERR_NONE;
}

static void
mark_synced(struct group_member *member)
{
    struct group *group = member->group;
    member->is_unsynced = false;
    for (const struct group_member *m = group->first; m; m = m->next)
        if (m->is_unsynced)
            return;
    group->sync_ms = INT64_MAX;
}

/** Stores the leader's assignments. A member that is not listed gets an empty one. */
static enum bus_err
apply_assignments(struct groups *groups, struct group *group, const struct group_sync *sync)
{
    for (struct group_member *m = group->first; m; m = m->next)
        member_assign(groups, m, (struct bytes){NULL, 0});

    int64_t bytes = -group->released_memory.amount; /* which is charged already */
    for (int32_t i = 0; i < sync->assignment_count; i++)
        bytes += sync->assignments[i].assignment.len;
    const char *user = fair_quota_user(&group->leader->memory);
    if (bytes > 0 && !fair_quota_allows(&groups->memory, user, bytes, groups->config.bytes_max))
        return group_limit_error("groups.max.bytes");

    for (int32_t i = 0; i < sync->assignment_count; i++) {
        struct group_member *m = group_member_find(group, sync->assignments[i].member_id);
        if (m && !member_assign(groups, m, sync->assignments[i].assignment))
            return BUS_ERR_COORDINATOR_NOT_AVAILABLE;
    }
    return BUS_ERR_NONE;
}

void
group_assignment_saved(
    struct groups *groups, struct group *group, int64_t time_ms, enum bus_err error)
{
    group->assignment_save = 0;
    if (!error) {
        group->state = GROUP_STABLE;
        group->unstable_since_ms = INT64_MAX;
    }

    for (struct group_member *m = group->first; m; m = m->next) {
        if (error)
            member_assign(groups, m, (struct bytes){NULL, 0});
        if (m->sync) {
            member_respond_sync(groups, m, error);
            member_touch(m, time_ms);
        }
    }

    if (error)
        group_prepare_rebalance(groups, group, time_ms);
}

/** Stores the leader's assignments and starts saving them. They take effect once durable. */
static void
accept_assignment(
    struct groups *groups, struct group *group, const struct group_sync *sync, int64_t time_ms)
{
    int status = 0;

    /* A leader that repeats its request must not change the assignment that is being saved. */
    if (group->assignment_save != 0)
        return;

    enum bus_err error = apply_assignments(groups, group, sync);
    if (error) {
        group_assignment_saved(groups, group, time_ms, error);
        return;
    }

    group->assignment_save = group_save(groups, group, &status);
    if (status != 0)
        group_assignment_saved(
            groups, group, time_ms, status < 0 ? BUS_ERR_COORDINATOR_NOT_AVAILABLE : BUS_ERR_NONE);
}

void
group_sync(struct groups *groups, int64_t now_ms, const struct group_sync *sync,
    struct group_waiter *waiter)
{
    int64_t time_ms = groups_time(groups, now_ms);
    struct group *group = groups_find(groups, sync->ref.group_id);
    struct group_sync_result rejected = {.error = check_sync(group, sync)};
    if (rejected.error) {
        groups->ops.synced(groups->ops.context, waiter, &rejected);
        return;
    }

    struct group_member *member = group_member_find(group, sync->ref.member_id);
    mark_synced(member);
    member_touch(member, time_ms);
    member_park_sync(groups, member, waiter);

    /* A member that comes after the assignment was saved gets it at once. Otherwise its request
     * stays parked until the leader has sent the assignment, and that is saved. */
    if (group->state == GROUP_STABLE) {
        member_respond_sync(groups, member, BUS_ERR_NONE);
    } else if (member == group->leader) {
        group->assigned_mono_ms = now_ms;
        accept_assignment(groups, group, sync, time_ms);
    }

    group_try_complete_join(groups, group, time_ms);
}

void
group_cancel(struct groups *groups, int64_t now_ms, struct group_waiter *waiter)
{
    struct group_member *member = waiter->member;
    if (!member)
        return;

    int64_t time_ms = groups_time(groups, now_ms);
    struct group *group = member->group;
    waiter->member = NULL;
    member_touch(member, time_ms);

    if (waiter->is_sync) {
        member->sync = NULL;
    } else {
        member->join = NULL;
        group->joined_count--;
        /* A client that has neither received its id nor has an instance id can only return as
         * another member. The rebalance would wait for this one in vain. */
        if (!member->knows_id && !member->instance_id)
            member_remove(groups, member);
    }

    group_try_complete_join(groups, group, time_ms);
}

/* ---- Heartbeat, OffsetCommit ---------------------------------------------------------------- */

enum bus_err
group_heartbeat(struct groups *groups, int64_t now_ms, const struct group_member_ref *ref)
{
    struct group *group = groups_find(groups, ref->group_id);
    if (group && group->consumer)
        return consumer_heartbeat_classic(group->consumer, groups_time(groups, now_ms), ref);

    enum bus_err error = group ? check_member_ref(group, ref) : BUS_ERR_UNKNOWN_MEMBER_ID;
    if (error)
        return error;

    /* No need to rearm the timer: when it fires, it finds the later deadline. */
    member_touch(group_member_find(group, ref->member_id), groups_time(groups, now_ms));
    return group->state == GROUP_PREPARING ? BUS_ERR_REBALANCE_IN_PROGRESS : BUS_ERR_NONE;
}

enum bus_err
group_check_commit(struct groups *groups, int64_t now_ms, const struct group_member_ref *ref)
{
    struct group *group = groups_find(groups, ref->group_id);

    /* A client that is no member may commit only while it cannot overwrite a member's offsets. */
    if (ref->generation < 0 &&
        (!group || (group->state == GROUP_EMPTY && group_member_count(group) == 0)))
        return BUS_ERR_NONE;
    if (!group)
        return BUS_ERR_GROUP_ID_NOT_FOUND;

    enum bus_err error = check_member_ref(group, ref);
    if (error)
        return error;

    /* While members are joining, they still commit what they have read. Once the new generation has
     * begun, they own nothing until they have its assignment. */
    if (group->state == GROUP_COMPLETING)
        return BUS_ERR_REBALANCE_IN_PROGRESS;
    member_touch(group_member_find(group, ref->member_id), groups_time(groups, now_ms));
    return BUS_ERR_NONE;
}

/* ---- LeaveGroup ----------------------------------------------------------------------------- */

enum bus_err
group_leave(struct groups *groups, int64_t now_ms, const struct group_member_ref *ref)
{
    int64_t time_ms = groups_time(groups, now_ms);
    struct group *group = groups_find(groups, ref->group_id);
    struct group_pending_id *pending;
    struct group_member *member = NULL;
    if (!group)
        return BUS_ERR_UNKNOWN_MEMBER_ID;

    /* A client may also leave with an id that it has been issued, but has not joined with yet. */
    if (ref->member_id[0] != '\0' && (pending = group_pending_find(group, ref->member_id))) {
        group_pending_drop(groups, pending);
    } else if (group->consumer) {
        return consumer_leave_classic(group->consumer, time_ms, ref);
    } else {
        /* An administrator can remove a static member by its instance id alone. */
        if (ref->member_id[0] == '\0' && ref->instance_id)
            member = group_instance_find(group, ref->instance_id);
        else if (ref->member_id[0] != '\0') {
            enum bus_err error = group_check_member(group, ref->member_id, ref->instance_id);
            if (error)
                return error;
            member = group_member_find(group, ref->member_id);
        }
        if (!member)
            return BUS_ERR_UNKNOWN_MEMBER_ID;

        member_remove(groups, member);
        group_on_member_left(groups, group, time_ms);
    }

    group_try_complete_join(groups, group, time_ms);
    return BUS_ERR_NONE;
}
