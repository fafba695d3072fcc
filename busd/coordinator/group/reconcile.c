/* SPDX-License-Identifier: Apache-2.0
 * Moves the members of a consumer group towards their targets, and runs the group's timers.
 * See consumer.h and docs/design/metadata.md.
 *
 * A partition moves from member A to member B in these steps, each in a heartbeat of that member:
 *
 *     owner  flag            reached when
 *     A      is_revoking     its target is no longer A; the response omits it
 *     none                   A sends a report without it
 *     B      is_unconfirmed  B has nothing to revoke; the response includes it
 *     B                      B sends a report with it
 *
 * A heartbeat is ARRIVED until the group has a target. If there is then something to send, it is
 * STORING until that is stored. Otherwise it is IDLE: it is answered at once or, if it may wait,
 * is reconciled again after each change.
 *
 * Invariants:
 * - A partition is granted only while it has no owner, so no two members read it.
 * - No response has an epoch or an assignment that is not stored, except to a lock's waiter.
 * - A member's epoch is never above the group's.
 */
#include "base/list.h"
#include "base/math.h"
#include "coordinator/group/consumer_internal.h"
#include "coordinator/group/lock_member.h"

#include <stdlib.h>
#include <string.h>

enum { ASSIGN_RETRY_MS = 1000 }; /* after memory has run out */

/* ---- reports --------------------------------------------------------------------------------- */

static int
compare_items(const void *a, const void *b)
{
    const struct consumer_report_item *x = a, *y = b;
    int order =
        x->name && y->name ? strcmp(x->name, y->name) : memcmp(&x->id, &y->id, sizeof x->id);
    return order != 0 ? order : (x->index > y->index) - (x->index < y->index);
}

void
consumer_sort_report(struct consumer_report *report)
{
    size_t kept = 0;
    if (report->count > 1)
        qsort(report->items, report->count, sizeof *report->items, compare_items);
    for (size_t i = 0; i < report->count; i++)
        if (kept == 0 || compare_items(&report->items[kept - 1], &report->items[i]) != 0)
            report->items[kept++] = report->items[i];
    report->count = kept;
}

static bool
is_reported(const struct consumer_report *report, const struct consumer_partition *p)
{
    const struct consumer_report_item key = {p->topic->name, p->topic->id, p->index};
    return report->count > 0 &&
           bsearch(&key, report->items, report->count, sizeof key, compare_items);
}

bool
consumer_owns_all(const struct consumer_member *member, const struct consumer_report *report)
{
    size_t count = 0;
    for (const struct consumer_partition *p = member->owned; p; p = p->next_owned)
        count += is_reported(report, p);
    return count >= report->count;
}

/** Returns true if a report lists exactly the member's assignment. */
static bool
reports_assignment(const struct consumer_member *member, const struct consumer_report *report)
{
    size_t count = 0;
    for (const struct consumer_partition *p = member->owned; p; p = p->next_owned) {
        if (!p->is_revoking && !is_reported(report, p))
            return false;
        count += !p->is_revoking;
    }
    return count == report->count;
}

static bool
reports_revoking(const struct consumer_member *member, const struct consumer_report *report)
{
    for (const struct consumer_partition *p = member->owned; p; p = p->next_owned)
        if (p->is_revoking && is_reported(report, p))
            return true;
    return false;
}

/* ---- one member ------------------------------------------------------------------------------ */

void
consumer_mark_changed(struct consumer_member *member)
{
    member->changed_in = ++member->group->version;
}

/**
 * Returns true if the member has a partition to give up, even if its revocation has not begun.
 */
static bool
must_revoke(const struct consumer_member *member)
{
    for (const struct consumer_partition *p = member->owned; p; p = p->next_owned)
        if (p->is_revoking || p->target != member)
            return true;
    return false;
}

bool
consumer_awaits_partition(const struct consumer_member *member)
{
    for (const struct consumer_partition *p = member->target; p; p = p->next_target)
        if (p->owner != member)
            return true;
    return false;
}

bool
consumer_has_work(const struct consumer_member *member)
{
    for (const struct consumer_partition *p = member->target; p; p = p->next_target)
        if (!p->owner)
            return true;
    return must_revoke(member);
}

static bool
is_revoking(const struct consumer_member *member)
{
    for (const struct consumer_partition *p = member->owned; p; p = p->next_owned)
        if (p->is_revoking)
            return true;
    return false;
}

/** Returns true if a member that sends heartbeats has yet to report one of its partitions. */
static bool
must_confirm(const struct consumer_member *member)
{
    for (const struct consumer_partition *p = member->owned; p; p = p->next_owned)
        if (p->is_unconfirmed)
            return !member->identity.classic_protocol && !member->has_left;
    return false;
}

/**
 * Returns true if a revocation must wait for the member's next report, because it would restore
 * exactly the last one. If the member has missed the assignment in between, it would see no change,
 * and librdkafka reports only changes. A client may never report a topic that was deleted or that
 * it no longer subscribes to, so those do not wait.
 */
static bool
must_defer_revocation(const struct consumer_member *member)
{
    /* The last report is restored if the partitions that move are exactly the unconfirmed ones. */
    for (const struct consumer_partition *p = member->owned; p; p = p->next_owned) {
        bool moves = p->target != member;
        if (p->is_revoking || moves != p->is_unconfirmed || !p->target)
            return false;
        if (moves && !consumer_interest_has(&member->subscription->interest, p->topic->name))
            return false;
    }
    return must_confirm(member);
}

/** Ends the time of the rebalance, which health watches, once all is reconciled and stored. */
static void
check_stable(struct consumer_group *group)
{
    if (group->version == group->stored_version && group->assign_ms == INT64_MAX &&
        !consumer_find_blocker(group))
        group->base->unstable_since_ms = INT64_MAX;
}

static void
record_report(struct consumer_member *member, const struct consumer_report *report)
{
    bool was_awaited = must_confirm(member);
    for (struct consumer_partition *p = member->owned; p; p = p->next_owned)
        p->is_unconfirmed = !is_reported(report, p);
    member->has_confirmed = reports_assignment(member, report);
    if (was_awaited && !must_confirm(member))
        check_stable(member->group);
}

/** Takes what is not in a member's target out of its assignment, and starts the time-out. */
static void
start_revoking(struct consumer_member *member, int64_t time_ms)
{
    for (struct consumer_partition *p = member->owned; p; p = p->next_owned)
        if (p->target != member && !p->is_revoking) {
            p->is_revoking = true;
            member->has_confirmed = false;
            member->revoke_by_ms = time_ms + member->rebalance_timeout_ms;
            consumer_mark_changed(member);
        }
}

bool
consumer_release_revoked(struct consumer_member *member, const struct consumer_report *kept)
{
    bool released = false;
    for (struct consumer_partition **link = &member->owned, *p; (p = *link);) {
        if (!p->is_revoking || is_reported(kept, p)) {
            link = &p->next_owned;
            continue;
        }
        *link = p->next_owned;
        p->owner = NULL;
        p->is_revoking = false;
        released = true;
    }

    if (!is_revoking(member))
        member->revoke_by_ms = INT64_MAX;
    if (released)
        consumer_mark_changed(member);
    return released;
}

static void
set_epoch(struct consumer_waiter *waiter, int32_t epoch)
{
    struct consumer_member *member = waiter->member;
    if (member->epoch == epoch)
        return;
    member->previous_epoch = waiter->request.epoch;
    member->epoch = epoch;
    consumer_mark_changed(member);
}

static void
grant_free_partitions(struct consumer_member *member)
{
    for (struct consumer_partition *p = member->target; p; p = p->next_target) {
        if (p->owner)
            continue;
        p->owner = member;
        p->epoch = member->epoch;
        p->is_unconfirmed = true;
        member->has_confirmed = false;
        LL_PREPEND2(member->owned, p, next_owned);
        consumer_mark_changed(member);
    }
}

/** Applies what the member reports to own. Returns true if that has freed a partition. */
static bool
apply_report(struct consumer_waiter *waiter, int64_t time_ms)
{
    struct consumer_member *member = waiter->member;
    const struct consumer_report *owned = waiter->request.owned;

    /* A report counts only for revocations that were requested before it was sent. It may have
     * crossed the response that granted a partition, and would omit that partition although the
     * member is about to read it. That cannot happen to a join, so its revocations start first, and
     * its report can complete them at once. */
    bool joins = waiter->request.epoch == CONSUMER_EPOCH_JOIN;
    if (joins)
        start_revoking(member, time_ms);

    /* For the same reason, a parked heartbeat's report is used only once. A join releases whatever
     * it omits; any other heartbeat only when the member has finished its whole revocation. */
    if (waiter->stage != CONSUMER_ARRIVED || !owned)
        return false;
    bool released =
        (joins || !reports_revoking(member, owned)) && consumer_release_revoked(member, owned);
    record_report(member, owned);
    return released;
}

/** Takes the member's next step. Returns true if that has freed a partition. */
static bool
reconcile(struct consumer_waiter *waiter, int64_t time_ms)
{
    struct consumer_member *member = waiter->member;
    bool released = apply_report(waiter, time_ms);
    if (!released && must_defer_revocation(member))
        return false;

    /* As in Kafka, a revocation starts after the last one, so that each has the whole time-out. */
    if (!is_revoking(member))
        start_revoking(member, time_ms);

    /* Only a member with nothing to revoke gets the group's epoch, and new partitions. */
    if (!must_revoke(member)) {
        if (!lock_member_keeps_epoch(member))
            set_epoch(waiter, member->group->epoch);
        grant_free_partitions(member);
        return released;
    }

    /* The member has released some partitions, but has more to revoke. Its old epoch must not
     * remain valid for commits to the released ones, so it gets the next epoch. If that is the
     * group's, raise the group's too, to leave room for the next release. */
    if (released && member->epoch < member->group->epoch)
        set_epoch(waiter, member->epoch + 1);
    if (released && member->epoch == member->group->epoch)
        consumer_mark_stale(member->group, time_ms);

    if (member->revoke_by_ms == INT64_MAX) /* it was restored or converted */
        member->revoke_by_ms = time_ms + member->rebalance_timeout_ms;
    return released;
}

/* ---- parked heartbeats ----------------------------------------------------------------------- */

/**
 * Returns true if the member may lack its current epoch or assignment, which is then sent again.
 */
static bool
is_behind(const struct consumer_waiter *waiter)
{
    const struct consumer_heartbeat *request = &waiter->request;
    if (request->epoch != waiter->member->epoch)
        return true;

    /* After a lost response, librdkafka just repeats its short heartbeat. So a Kafka client, whose
     * heartbeats never wait, gets its assignment until it has reported exactly that. */
    if (!request->may_wait && !waiter->member->has_confirmed)
        return true;

    /* A full heartbeat requests the assignment. One that may wait stays parked instead if its
     * report shows that it has the assignment, and the member has no unstored change. */
    return request->is_full &&
           (!request->may_wait || waiter->member->changed_in > waiter->group->stored_version ||
               !reports_assignment(waiter->member, request->owned));
}

/** Implements consumer_serve(). Returns true if a partition has become free. */
static bool
serve(struct consumer_waiter *waiter, int64_t time_ms)
{
    struct consumer_group *group = waiter->group;
    bool released = false;
    if (waiter->stage != CONSUMER_STORING) {
        /* While the target is stale, the heartbeat waits. assign() serves it again. */
        if (group->assign_ms != INT64_MAX)
            return false;

        uint64_t version = group->version;
        released = reconcile(waiter, time_ms);
        bool has_news = group->version != version || is_behind(waiter);
        waiter->stage = has_news ? CONSUMER_STORING : CONSUMER_IDLE;
        waiter->version = waiter->member->changed_in;
    }

    if (waiter->stage == CONSUMER_STORING ? waiter->version <= group->stored_version
                                          : !waiter->request.may_wait)
        consumer_answer(waiter, BUS_ERR_NONE);
    return released;
}

void
consumer_serve_all(struct consumer_group *group, int64_t time_ms)
{
    /* A partition that one heartbeat frees may be awaited by an earlier one in the list. */
    for (bool released = true; released;) {
        released = false;
        for (struct consumer_waiter *waiter = group->waiters, *next; waiter; waiter = next) {
            next = waiter->next;
            released |= serve(waiter, time_ms);
        }
    }
}

void
consumer_serve(struct consumer_waiter *waiter, int64_t time_ms)
{
    struct consumer_group *group = waiter->group;
    if (serve(waiter, time_ms))
        consumer_serve_all(group, time_ms);
}

/** Counts the group's changes as stored, and answers the heartbeats that have waited for that. */
static void
skip_write(struct consumer_group *group)
{
    group->stored_version = group->version;
    for (struct consumer_waiter *waiter = group->waiters, *next; waiter; waiter = next) {
        next = waiter->next;
        if (waiter->stage == CONSUMER_STORING)
            consumer_answer(waiter, BUS_ERR_NONE);
    }
    check_stable(group);
}

void
consumer_finish(struct consumer_group *group)
{
    /* Waiting for the target lets one write carry a join and the revocations that follow. */
    if (group->assign_ms == INT64_MAX && group->touched_version != group->version) {
        group->touched_version = group->version;
        if (lock_group_needs_no_write(group))
            skip_write(group);
        else
            group->groups->ops.touch_entry(group->entry);
        group->has_removed_from_entry = false;
    }
    groups_arm(group->groups, group->base);
}

void
consumer_stored(struct consumer_group *group, int64_t now_ms, uint64_t version)
{
    if (version > group->stored_version) /* skip_write() may have overtaken this write */
        group->stored_version = version;
    consumer_serve_all(group, groups_time(group->groups, now_ms));
    check_stable(group);
    consumer_finish(group);
}

/* ---- the target ------------------------------------------------------------------------------ */

void
consumer_mark_stale(struct consumer_group *group, int64_t time_ms)
{
    group->version++;
    if (group->assign_ms == INT64_MAX)
        group->assign_ms = time_ms;
    group->base->unstable_since_ms = min_i64(group->base->unstable_since_ms, time_ms);
}

void
consumer_check_topics(struct consumer_group *group, int64_t time_ms)
{
    const struct group_ops *ops = &group->groups->ops;
    uint64_t version = ops->metadata_version(ops->context);
    /* Hashing looks up every subscribed topic, so it is done only if the metadata has changed. */
    if (version != group->topics_version && assignor_hash_topics(group) != group->topics_hash)
        consumer_mark_stale(group, time_ms);
    group->topics_version = version;
}

void
consumer_remove(struct consumer_member *member, int64_t time_ms)
{
    struct consumer_group *group = member->group;
    group->has_removed_from_entry |= member->is_in_entry;
    consumer_drop(member, BUS_ERR_UNKNOWN_MEMBER_ID);
    consumer_mark_stale(group, time_ms);
}

/** Computes the target, begins a new epoch, and serves the heartbeats that have waited for it. */
static void
assign(struct consumer_group *group, int64_t time_ms)
{
    if (group->epoch == INT32_MAX) { /* the members join again, and the epochs start again */
        while (group->first)
            consumer_remove(group->first, time_ms);
        group->epoch = 0;
    }

    if (!assignor_run(group)) {
        group->assign_ms = time_ms + ASSIGN_RETRY_MS;
        return;
    }

    group->assign_ms = INT64_MAX;
    group->epoch++;
    group->version++;
    consumer_serve_all(group, time_ms);
}

static bool
awaits_epoch(const struct consumer_member *member)
{
    /* A classic member joins only if its own partitions move, so it may keep an old epoch. */
    return member->epoch != member->group->epoch && !member->identity.classic_protocol &&
           !lock_member_keeps_epoch(member);
}

const struct consumer_member *
consumer_find_blocker(const struct consumer_group *group)
{
    const struct consumer_member *unfinished = NULL;
    for (const struct consumer_member *m = group->first; m; m = m->next) {
        if (must_revoke(m))
            return m;
        if (consumer_awaits_partition(m) || must_confirm(m) || awaits_epoch(m))
            unfinished = m;
    }
    return unfinished;
}

const char *
consumer_state_name(const struct consumer_group *group)
{
    if (!group->first)
        return "Empty";
    if (group->assign_ms != INT64_MAX)
        return "Assigning";
    return consumer_find_blocker(group) ? "Reconciling" : "Stable";
}

/* ---- timers ---------------------------------------------------------------------------------- */

int64_t
consumer_deadline_ms(const struct consumer_group *group)
{
    int64_t ms = group->assign_ms;
    for (const struct consumer_member *m = group->first; m; m = m->next)
        ms = min_i64(ms, min_i64(m->revoke_by_ms, session_timer_next_ms(&m->session)));
    return ms;
}

void
consumer_expire(struct consumer_group *group, int64_t time_ms)
{
    for (struct consumer_member *m = group->first, *next; m; m = next) {
        next = m->next;
        if (m->revoke_by_ms <= time_ms || session_timer_check(&m->session, time_ms))
            consumer_remove(m, time_ms);
    }

    if (group->assign_ms <= time_ms)
        assign(group, time_ms);
    consumer_finish(group);
}
