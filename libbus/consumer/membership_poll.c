/* SPDX-License-Identifier: Apache-2.0
 * The group work done in bus_poll(): the application's part of a rebalance, and automatic commits.
 */
#include "consumer/membership_poll.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/programs.h"
#include "client/bus.h"
#include "consumer/autocommit.h"
#include "consumer/consumer.h"
#include "consumer/membership.h"
#include "consumer/rebalance.h"

#include <stdio.h>

enum { RETRY_MS = 1000 }; /* between attempts to open a partition */

/* Formats the subscribed topics, truncating the list to `size` bytes. */
static const char *
list_topics(const struct membership *membership, char *text, size_t size)
{
    size_t n = 0;
    text[0] = '\0';
    const struct subscribed_topics *subscribed = &membership->subscribed;
    for (size_t i = 0; i < subscribed->entry_count && n < size; i++)
        n +=
            (size_t)snprintf(text + n, size - n, "%s%s", i > 0 ? ", " : "", subscribed->entries[i]);
    return text;
}

static int
rejection_error(const struct membership *membership, int rc)
{
    char topics[200];
    const struct settings *settings = &membership->settings;
    const char *group = settings->group_id;
    switch (-rc) {
    case BUS_ERR_INCONSISTENT_GROUP_PROTOCOL:
        return err_set(BUS_ERR_INCONSISTENT_GROUP_PROTOCOL,
            "group %s: the other members support none of partition.assignment.strategy=%s: "
            "configure a strategy that all members have in common",
            group, settings->partition_assignment_strategy);
    case BUS_ERR_INVALID_SESSION_TIMEOUT:
        return err_set(BUS_ERR_INVALID_SESSION_TIMEOUT,
            "group %s: session.timeout.ms=%lld must be between busd's group.min.session.timeout.ms "
            "and group.max.session.timeout.ms: see " BUSCTL " config list --busd",
            group, (long long)settings->session_timeout_ms);
    case BUS_ERR_FENCED_INSTANCE_ID:
        return err_set(BUS_ERR_FENCED_INSTANCE_ID,
            "group %s: another member with group.instance.id=%s has replaced this one: give each "
            "member a unique id",
            group, settings->group_instance_id);
    case BUS_ERR_GROUP_MAX_SIZE_REACHED:
        return err_set(BUS_ERR_GROUP_MAX_SIZE_REACHED,
            "group %s is full, or busd has reached its group limits: stop a member, or raise "
            "busd's group.max.size, groups.max or groups.max.bytes",
            group);
    case BUS_ERR_GROUP_AUTHORIZATION_FAILED:
        return err_set(BUS_ERR_GROUP_AUTHORIZATION_FAILED,
            "group %s rejected this member: not authorized to read the group, or one of the topics "
            "that it consumes, such as %s",
            group, list_topics(membership, topics, sizeof topics));
    default:
        return err_set(
            (enum bus_err) - rc, "group %s rejected this member: %s", group, bus_err_text(rc));
    }
}

/* If `rejoin`, rejoins after revoking partitions, since another member may be waiting for them. */
static int
apply_assignment(struct membership *membership, bool rejoin)
{
    bool revoked, missing;
    int rc = membership_apply_assignment(membership, &revoked, &missing);
    membership_retry_at(membership, missing ? clock_mono_ms() + RETRY_MS : INT64_MAX);
    pthread_mutex_lock(&membership->lock);
    member_on_assigned(&membership->member, clock_mono_ms(), revoked && rejoin);
    pthread_cond_signal(&membership->changed);
    pthread_mutex_unlock(&membership->lock);
    return rc;
}

/* Retries the partitions that could not be opened, without reporting the error again. */
static void
retry_missing(struct membership *membership, int64_t now_ms)
{
    if (now_ms < membership_retry_ms(membership))
        return;
    membership_retry_at(membership, now_ms + RETRY_MS);
    pthread_mutex_lock(&membership->lock);
    bool again = member_retry_assign(&membership->member);
    pthread_mutex_unlock(&membership->lock);
    if (again)
        apply_assignment(membership, false);
}

/* Updates the member for this poll and returns the action that the application must perform. */
static enum member_action
get_pending_action(struct membership *membership, int64_t now_ms)
{
    struct member *member = &membership->member;
    pthread_mutex_lock(&membership->lock);
    enum member_state before = member->state;
    member_on_poll(member, now_ms, INT64_MAX);
    if (member->state != before)
        pthread_cond_signal(&membership->changed);
    /* Lost partitions need no lease, and the membership thread may be busy for a long time. */
    if (member->generation < 0)
        atomic_store_explicit(&membership->lease_ms, INT64_MAX, memory_order_relaxed);
    membership->notified = false;
    membership->failure = member->state == MEMBER_FAILED ? member->failure : 0;
    enum member_action action = member->pending_action;
    pthread_mutex_unlock(&membership->lock);
    return action;
}

/*
 * If the lost partitions cannot be released for lack of memory, they must still not be read.
 * Expiring the lease makes the next poll try again first.
 */
static int
drop_lost_partitions(struct membership *membership)
{
    int rc = membership_revoke_all(membership, BUS_LOST);
    if (rc < 0)
        atomic_store_explicit(&membership->lease_ms, 0, memory_order_relaxed);
    return rc;
}

static int
run_pending_action(struct membership *membership, int64_t now_ms)
{
    enum member_action action = get_pending_action(membership, now_ms);
    int rc = 0;
    if (action == MEMBER_ACTION_ASSIGN) {
        counter_add(&membership->consumer->counters.rebalances, 1);
        rc = apply_assignment(membership, true);
        action =
            get_pending_action(membership, now_ms); /* an outdated assignment is revoked at once */
    }
    if (rc == 0 && action == MEMBER_ACTION_REVOKE)
        rc = membership_revoke_all(membership, BUS_REVOKED);
    else if (rc == 0 && action == MEMBER_ACTION_LOST)
        rc = drop_lost_partitions(membership);
    return rc;
}

static void
lower_ms(int64_t *until_ns, int64_t to_ms)
{
    if (to_ms < *until_ns / NS_PER_MS)
        *until_ns = to_ms * NS_PER_MS;
}

int
membership_poll(struct membership *membership, int64_t *until_ns)
{
    struct bus_consumer *consumer = membership->consumer;
    int64_t now_ms = clock_mono_ms();
    bool expired = now_ms >= atomic_load_explicit(&membership->lease_ms, memory_order_relaxed);
    int rc = 0;
    if (expired || consumer_is_notified(consumer)) {
        consumer_ack_notification(consumer);
        rc = run_pending_action(membership, now_ms);
        now_ms = clock_mono_ms(); /* callbacks may have taken a while */
    }
    if (rc == 0 && membership->failure < 0)
        rc = rejection_error(membership, membership->failure);
    if (rc < 0)
        return rc;
    retry_missing(membership, now_ms);
    autocommit_poll(consumer, now_ms, until_ns);
    int64_t lease_ms = atomic_load_explicit(&membership->lease_ms, memory_order_relaxed);
    lower_ms(until_ns, lease_ms);
    lower_ms(until_ns, membership_retry_ms(membership));
    return now_ms >= lease_ms;
}

void
membership_on_topic_deleted(struct membership *membership)
{
    int64_t now_ms = clock_mono_ms();
    membership_retry_at(membership, now_ms + RETRY_MS);
    pthread_mutex_lock(&membership->lock);
    member_check_topics_now(&membership->member, now_ms);
    pthread_cond_signal(&membership->changed);
    pthread_mutex_unlock(&membership->lock);
}
