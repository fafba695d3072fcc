/* SPDX-License-Identifier: Apache-2.0
 * How a lock's holder differs from other members; see lock_member.h.
 */
#include "coordinator/group/lock_member.h"

#include "coordinator/group/consumer_internal.h"
#include "text/lock_names.h"

#include <string.h>

/* When `busctl lock` is killed, its connection closes before its supervisor has killed the command.
 * The successor waits this long for that. */
enum { CLEANUP_MS = 1000 };

static bool
is_lock_group(const char *id)
{
    return strncmp(id, LOCK_GROUP_PREFIX, strlen(LOCK_GROUP_PREFIX)) == 0;
}

static bool
is_lock_member(const struct consumer_member *member)
{
    if (member->identity.instance_id || member->identity.classic_protocol)
        return false;
    return is_lock_group(member->group->base->id) &&
           consumer_interest_has(&member->subscription->interest, LOCK_TABLE);
}

bool
lock_is_subscription(const char *group, const char *topic)
{
    return is_lock_group(group) && strcmp(topic, LOCK_TABLE) == 0;
}

bool
lock_member_keeps_epoch(const struct consumer_member *member)
{
    return member->owned && is_lock_member(member) && !consumer_awaits_partition(member);
}

bool
lock_group_needs_no_write(const struct consumer_group *group)
{
    /* After a restart, a waiter that has left could be granted the lock, and delay the others. */
    if (!is_lock_group(group->base->id) || group->has_removed_from_entry)
        return false;

    bool has_holder = false;
    for (const struct consumer_member *m = group->first; m; m = m->next) {
        if (!is_lock_member(m) || (m->owned && m->changed_in > group->stored_version))
            return false;
        has_holder |= m->owned != NULL;
    }
    return has_holder;
}

struct consumer_member *
lock_member_find(struct groups *groups, const struct group_member_ref *ref)
{
    if (!is_lock_group(ref->group_id))
        return NULL;

    const struct group *group = groups_find(groups, ref->group_id);
    struct consumer_member *member =
        group && group->consumer ? consumer_find(group->consumer, ref->member_id) : NULL;
    return member && is_lock_member(member) ? member : NULL;
}

void
lock_member_expire(struct consumer_member *holder, int64_t now_ms, enum removal_cause cause)
{
    /* Like a static member that has left, the holder stays until its session ends, and its
     * heartbeats are rejected. That state is stored, so it outlasts a restart. */
    holder->has_left = true;
    consumer_mark_changed(holder);
    if (holder->waiter)
        consumer_answer(holder->waiter, BUS_ERR_FENCED_MEMBER_EPOCH);

    if (cause == REMOVAL_DISCONNECTED)
        consumer_shorten_session(holder, now_ms, CLEANUP_MS);
    consumer_finish(holder->group);
}
