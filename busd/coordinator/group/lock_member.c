/* SPDX-License-Identifier: Apache-2.0
 * The removal of a lock's holder; see lock_member.h.
 */
#include "coordinator/group/lock_member.h"

#include "coordinator/group/consumer_internal.h"
#include "text/lock_names.h"

#include <string.h>

/* When `busctl lock` is killed, its connection closes before its supervisor has killed the command.
 * The successor waits this long for that. */
enum { CLEANUP_MS = 1000 };

struct consumer_member *
lock_member_find(struct groups *groups, const struct group_member_ref *ref)
{
    if (strncmp(ref->group_id, LOCK_GROUP_PREFIX, strlen(LOCK_GROUP_PREFIX)) != 0)
        return NULL;

    const struct group *group = groups_find(groups, ref->group_id);
    struct consumer_member *member =
        group && group->consumer ? consumer_find(group->consumer, ref->member_id) : NULL;
    if (!member || member->identity.instance_id || member->identity.classic_protocol)
        return NULL;
    return consumer_interest_has(&member->subscription->interest, LOCK_TABLE) ? member : NULL;
}

enum bus_err
group_leave_or_expire(struct groups *groups, int64_t now_ms, const struct group_member_ref *ref,
    enum removal_cause cause)
{
    struct consumer_member *holder = lock_member_find(groups, ref);
    if (!holder || !holder->owned)
        return group_leave(groups, now_ms, ref);

    /* Like a static member that has left, the holder stays until its session ends, and its
     * heartbeats are rejected. That state is stored, so it outlasts a restart. */
    holder->has_left = true;
    consumer_mark_changed(holder);
    if (holder->waiter)
        consumer_answer(holder->waiter, BUS_ERR_FENCED_MEMBER_EPOCH);

    if (cause == REMOVAL_DISCONNECTED)
        consumer_shorten_session(holder, now_ms, CLEANUP_MS);
    consumer_finish(holder->group);
    return BUS_ERR_NONE;
}
