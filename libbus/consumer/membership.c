/* SPDX-License-Identifier: Apache-2.0
 * The membership thread: drives struct member by sending JoinGroup, SyncGroup, Heartbeat and
 * LeaveGroup requests, and notifies the application when it has work to do.
 */
#include "consumer/membership.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "client/bus.h"
#include "client/router.h"
#include "consumer/consumer.h"
#include "consumer/membership_leader.h"
#include "consumer/membership_patterns.h"
#include "process/thread.h"
#include "reader/context.h"
#include "reader/partition_reader.h"
#include "shm/wait.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    RETRY_MS_MIN = 10,               /* avoids a busy loop when busd rejects at once */
    TIMEOUT_MS_MIN = 100,            /* for a response, even if the lease has expired */
    LEAVE_TIMEOUT_MS = 2000,         /* for the LeaveGroup response */
    RESPONSE_TIMEOUT_MS = 10000,     /* in addition to the time that busd may park a request */
    ASSIGNMENT_BYTES_MAX = 64 << 20, /* memory limit for one member's assignment */
};

/* Wakes the application, in a sleeping bus_poll() or through the consumer's fd. */
static void
notify_application(struct membership *membership)
{
    wait_word_wake(&membership->consumer->group_word);
}

/* Returns true if the application has something to handle in its next poll. Lock held. */
static bool
needs_application(const struct membership *membership)
{
    const struct member *member = &membership->member;
    return member->pending_action != MEMBER_ACTION_NONE || member->state == MEMBER_FAILED ||
           member->state == MEMBER_IDLE;
}

/*
 * Called after the application changed the state itself, so that its next poll sees the effect
 * however late the membership thread wakes up. Lock held.
 */
static void
notify_if_needed(struct membership *membership)
{
    if (needs_application(membership) && !membership->notified) {
        membership->notified = true;
        notify_application(membership);
    }
    pthread_cond_signal(&membership->changed);
}

static void
on_response(void *context, int rc, struct conn_response *response)
{
    struct membership *membership = context;
    (void)rc; /* a NULL response is all we need to know */
    pthread_mutex_lock(&membership->lock);
    membership->has_response = true;
    membership->response = response;
    pthread_cond_signal(&membership->changed);
    pthread_mutex_unlock(&membership->lock);
}

static void
wait_until_ns(struct membership *membership, int64_t until_ns)
{
    struct timespec until = {.tv_sec = until_ns / 1000000000, .tv_nsec = until_ns % 1000000000};
    pthread_cond_timedwait(&membership->changed, &membership->lock, &until);
}

/* Records that a request was not sent, and when no coordinator ran (0: not known). Returns NULL. */
static struct conn_response *
record_unsent(struct membership *membership, int64_t absent_ms)
{
    membership->is_coordinator_known = false;
    pthread_mutex_lock(&membership->lock);
    member_on_coordinator_down(&membership->member, absent_ms);
    pthread_mutex_unlock(&membership->lock);
    return NULL;
}

/*
 * Publishes until when the application is certain to own its partitions. busd keeps the session
 * alive while it has a request parked, so then the thread only has to prove that it is running: a
 * suspended process cannot know what busd did meanwhile. Lock held.
 */
static void
publish_lease(struct membership *membership, int64_t now_ms)
{
    const struct member *member = &membership->member;
    int64_t lease_ms = member_lease_ms(member);
    if (member->pending_action == MEMBER_ACTION_LOST)
        lease_ms = 0;
    else if (lease_ms == INT64_MAX && member->owns_partitions && member->generation >= 0)
        lease_ms = now_ms + member->config.session_ms;
    atomic_store_explicit(&membership->lease_ms, lease_ms, memory_order_relaxed);
}

/* Waits for the response, extending the lease meanwhile. Lock held. */
static void
await_response(struct membership *membership, int64_t until_ns)
{
    const struct settings *settings = &membership->settings;
    int64_t before_ms = membership->awake_ms;
    while (!membership->has_response && !membership->stopping && clock_mono_ns() < until_ns) {
        int64_t now_ms = clock_mono_ms(), pause_ms = settings->heartbeat_interval_ms;
        if (now_ms - before_ms < settings->session_timeout_ms) {
            membership->awake_ms = now_ms;
            publish_lease(membership, now_ms);
        } else {
            /* We were suspended. If the response has arrived, it will be read shortly. If not, busd
             * still has the request parked and the session is alive. */
            pause_ms = TIMEOUT_MS_MIN;
        }
        before_ms = now_ms;
        int64_t next_ns = clock_mono_ns() + pause_ms * NS_PER_MS;
        wait_until_ns(membership, min_i64(next_ns, until_ns));
    }
}

/*
 * Has the coordinator remove member `id` when the connection closes, or no member if `id` is "".
 * Does not wait for the response: if the request fails, a dead member's session expires as usual.
 */
static void
leave_on_disconnect(struct membership *membership, const char *id)
{
    uint32_t epoch = conn_epoch(membership->conn);
    struct leave_on_disconnect_request request = {
        .group_id = membership->settings.group_id, .member_id = id};
    if (conn_start(membership->conn, API_LEAVE_ON_DISCONNECT, &request, NULL, NULL, NULL) < 0)
        return;
    membership->leave_epoch = epoch;
    snprintf(membership->leave_id, sizeof membership->leave_id, "%s", id);
}

/* Repeats LeaveOnDisconnect after a change of the member id or of the connection. */
static void
update_leave_on_disconnect(struct membership *membership)
{
    char id[MEMBER_ID_BYTES_MAX];
    int32_t generation;
    membership_identity(membership, id, &generation);
    bool is_current = membership->leave_epoch == conn_epoch(membership->conn) &&
                      strcmp(membership->leave_id, id) == 0;
    if (!is_current && *id && !*membership->settings.group_instance_id)
        leave_on_disconnect(membership, id);
}

/* Closes the connection in a way that the coordinator does not take for the end of the process. */
static void
close_connection(struct membership *membership)
{
    if (membership->leave_epoch != 0)
        leave_on_disconnect(membership, "");
    membership->leave_epoch = 0;
    conn_close(&membership->conn);
}

/* Makes `conn` lead to the coordinator, which in a cluster may have moved. */
static int
connect_to_coordinator(struct membership *membership)
{
    struct bus *bus = membership->consumer->bus;
    if (!router_is_cluster(bus))
        return membership->conn ? 0 : conn_open(&membership->settings, &membership->conn);
    if (membership->conn && membership->is_coordinator_known)
        return 0;
    int32_t node;
    int rc =
        router_find_coordinator(bus, membership->settings.group_id, reader_deadline_ns(), &node);
    /* The lookup shares the application's connection, where it may wait for a slow request. */
    if (reader_is_transient(rc))
        return membership->conn ? 0 : rc;
    if (rc < 0) /* any broker rejects the request itself for the same reason, such as the ACLs */
        node = router_local_node(bus);
    if (node != membership->coordinator)
        close_connection(membership);
    membership->coordinator = node;
    rc = membership->conn ? 0 : conn_open_routed(&membership->settings, node, &membership->conn);
    return rc < 0 ? rc : conn_await_attempt(membership->conn, reader_deadline_ns());
}

/* Records whether a response has come from the coordinator. Returns its error code. */
static int16_t
check_coordinator(struct membership *membership, int16_t error)
{
    membership->is_coordinator_known =
        error != BUS_ERR_NOT_COORDINATOR && error != BUS_ERR_COORDINATOR_NOT_AVAILABLE;
    return error;
}

struct conn_response *
membership_request(struct membership *membership, int16_t api_key, const void *request,
    int64_t timeout_ms, bool *was_sent)
{
    uint64_t call;
    int64_t until_ns = clock_mono_ns() + timeout_ms * NS_PER_MS;
    *was_sent = false;
    int rc = connect_to_coordinator(membership);
    /* In a cluster, the other brokers may reassign the partitions while the local one is down. */
    bool is_absent =
        rc == -BUS_ERR_DAEMON_UNAVAILABLE && !router_is_cluster(membership->consumer->bus);
    if (rc < 0)
        return record_unsent(membership, is_absent ? clock_mono_ms() : 0);
    update_leave_on_disconnect(membership);
    membership->has_response = false;
    membership->response = NULL;
    if (conn_start(membership->conn, api_key, request, on_response, membership, &call) < 0)
        return record_unsent(membership, conn_absent_ms(membership->conn));
    *was_sent = true;
    pthread_mutex_lock(&membership->lock);
    membership->awake_ms = clock_mono_ms();
    await_response(membership, until_ns);
    pthread_mutex_unlock(&membership->lock);
    /* Once this returns, the connection's thread no longer touches the response. */
    conn_cancel(membership->conn, call);
    if (!membership->has_response)
        close_connection(membership); /* busd may still have the request parked */
    struct conn_response *response = membership->response;
    membership->response = NULL;
    membership->is_coordinator_known &= response != NULL;
    return response;
}

/* Returns the timeout for a heartbeat. There is no point in waiting beyond the lease. */
static int64_t
heartbeat_timeout_ms(struct membership *membership)
{
    int64_t left_ms = atomic_load_explicit(&membership->lease_ms, memory_order_relaxed);
    left_ms -= clock_mono_ms();
    if (left_ms > RESPONSE_TIMEOUT_MS)
        return RESPONSE_TIMEOUT_MS;
    return max_i64(left_ms, TIMEOUT_MS_MIN);
}

static const char *
instance_of(const struct membership *membership)
{
    const char *id = membership->settings.group_instance_id;
    return *id ? id : NULL;
}

/* Encodes this member's subscription, once per strategy. */
static int
put_protocols(struct membership *membership, struct buf bufs[ASSIGN_STRATEGIES],
    struct join_group_request_protocol *protocols)
{
    static const struct assign_list none = {0};
    int rc = 0;
    for (int i = 0; rc == 0 && i < membership->strategy_count; i++) {
        enum assign_strategy strategy = membership->strategies[i];
        bool sends_owned = strategy == ASSIGN_STICKY || membership->member.config.is_cooperative;
        rc = assign_encode_subscription(strategy, membership->subscribed.topics,
            membership->subscribed.topic_count, sends_owned ? &membership->owned : &none,
            sends_owned ? membership->assignment_generation : -1, &bufs[i]);
        protocols[i] = (struct join_group_request_protocol){
            .name = assign_name(strategy), .metadata = {bufs[i].data, (int32_t)bufs[i].length}};
    }
    return rc;
}

static int16_t
record_join(struct membership *membership, const struct join_group_response *response)
{
    int found = response->protocol_name
                    ? assign_find(response->protocol_name, strlen(response->protocol_name))
                    : -1;
    if (check_coordinator(membership, response->error_code) != 0)
        return response->error_code;
    if (found < 0)
        return BUS_ERR_INCONSISTENT_GROUP_PROTOCOL;
    membership->strategy = (enum assign_strategy)found;
    membership->skips_assignment = response->skip_assignment;
    arena_fini(&membership->plan_arena);
    membership->plan = NULL;
    membership->plan_count = 0;
    membership->group_topics = NULL;
    membership->group_topic_count = 0;
    return 0;
}

static void
send_join(struct membership *membership)
{
    const struct settings *settings = &membership->settings;
    struct buf bufs[ASSIGN_STRATEGIES];
    struct join_group_request_protocol protocols[ASSIGN_STRATEGIES];
    char id[MEMBER_ID_BYTES_MAX];
    for (int i = 0; i < ASSIGN_STRATEGIES; i++)
        buf_init(&bufs[i]);
    /* If this fails, the member joins with the last matches, and a later check corrects them. */
    (void)membership_expand_patterns(membership);
    pthread_mutex_lock(&membership->lock);
    int rc = put_protocols(membership, bufs, protocols);
    memcpy(id, membership->member.id, sizeof id);
    pthread_mutex_unlock(&membership->lock);
    struct join_group_request request = {.group_id = settings->group_id,
        .session_timeout_ms = (int32_t)settings->session_timeout_ms,
        .rebalance_timeout_ms = (int32_t)settings->max_poll_interval_ms,
        .member_id = id,
        .group_instance_id = instance_of(membership),
        .protocol_type = "consumer",
        .protocols = protocols,
        .protocols_count = membership->strategy_count};
    bool was_sent = false;
    struct conn_response *response = NULL;
    if (rc == 0)
        response = membership_request(membership, API_JOIN_GROUP, &request,
            2 * settings->max_poll_interval_ms + RESPONSE_TIMEOUT_MS, &was_sent);
    for (int i = 0; i < ASSIGN_STRATEGIES; i++)
        buf_fini(&bufs[i]);
    pthread_mutex_lock(&membership->lock);
    if (response) {
        const struct join_group_response *body = response->message;
        int16_t error = record_join(membership, body);
        bool leads = error == 0 && strcmp(body->leader, body->member_id) == 0;
        /* The session restarted when busd sent the response, which was no earlier than awake_ms. */
        member_on_join_response(&membership->member, membership->awake_ms, error, body->member_id,
            body->generation_id, leads);
        conn_response_free(&membership->join_response);
        if (leads)
            membership->join_response = response;
        else
            conn_response_free(&response);
    } else {
        member_on_disconnect(
            &membership->member, clock_mono_ms(), was_sent ? membership->awake_ms : -1);
    }
    pthread_mutex_unlock(&membership->lock);
}

static void
lead_rebalance(struct membership *membership)
{
    int rc = membership_compute_assignment(membership);
    pthread_mutex_lock(&membership->lock);
    member_on_metadata(&membership->member, clock_mono_ms(), rc == 0);
    pthread_mutex_unlock(&membership->lock);
}

static void
check_topics(struct membership *membership)
{
    bool changed = membership_topics_changed(membership);
    pthread_mutex_lock(&membership->lock);
    member_on_topic_check(&membership->member, clock_mono_ms(), changed);
    pthread_mutex_unlock(&membership->lock);
}

/* Lock held. */
static int16_t
record_assignment(struct membership *membership, const struct sync_group_response *response)
{
    if (check_coordinator(membership, response->error_code) != 0)
        return response->error_code;
    struct arena arena;
    struct assign_list list;
    arena_init(&arena, ASSIGNMENT_BYTES_MAX);
    if (assign_decode_assignment(response->assignment, &arena, &list) < 0) {
        arena_fini(&arena);
        return BUS_ERR_INCONSISTENT_GROUP_PROTOCOL;
    }
    arena_fini(&membership->assignment_arena);
    membership->assignment_arena = arena;
    membership->assignment = list;
    membership->owned = (struct assign_list){0};
    membership->assignment_generation = membership->member.generation;
    return 0;
}

static void
send_sync(struct membership *membership)
{
    const struct settings *settings = &membership->settings;
    char id[MEMBER_ID_BYTES_MAX];
    int32_t generation;
    membership_identity(membership, id, &generation);
    struct sync_group_request request = {.group_id = settings->group_id,
        .generation_id = generation,
        .member_id = id,
        .group_instance_id = instance_of(membership),
        .protocol_type = "consumer",
        .protocol_name = assign_name(membership->strategy),
        .assignments = membership->plan,
        .assignments_count = membership->plan_count};
    bool was_sent;
    struct conn_response *response = membership_request(membership, API_SYNC_GROUP, &request,
        settings->max_poll_interval_ms + RESPONSE_TIMEOUT_MS, &was_sent);
    pthread_mutex_lock(&membership->lock);
    if (response)
        member_on_sync_response(&membership->member, membership->awake_ms,
            record_assignment(membership, response->message));
    else
        member_on_disconnect(
            &membership->member, clock_mono_ms(), was_sent ? membership->awake_ms : -1);
    pthread_mutex_unlock(&membership->lock);
    conn_response_free(&response);
}

static void
send_heartbeat(struct membership *membership)
{
    char id[MEMBER_ID_BYTES_MAX];
    int32_t generation;
    membership_identity(membership, id, &generation);
    struct heartbeat_request request = {.group_id = membership->settings.group_id,
        .generation_id = generation,
        .member_id = id,
        .group_instance_id = instance_of(membership)};
    bool was_sent;
    struct conn_response *response = membership_request(
        membership, API_HEARTBEAT, &request, heartbeat_timeout_ms(membership), &was_sent);
    pthread_mutex_lock(&membership->lock);
    if (response) {
        const struct heartbeat_response *body = response->message;
        member_on_heartbeat_response(
            &membership->member, clock_mono_ms(), check_coordinator(membership, body->error_code));
    } else {
        member_on_disconnect(
            &membership->member, clock_mono_ms(), was_sent ? membership->awake_ms : -1);
    }
    pthread_mutex_unlock(&membership->lock);
    conn_response_free(&response);
}

static void
leave_request(const struct membership *membership, const char *id,
    struct leave_group_request_member *member, struct leave_group_request *request)
{
    *member = (struct leave_group_request_member){
        .member_id = id, .group_instance_id = instance_of(membership)};
    *request = (struct leave_group_request){.group_id = membership->settings.group_id,
        .member_id = id,
        .members = member,
        .members_count = 1};
}

static void
send_leave(struct membership *membership)
{
    struct leave_group_request_member member;
    struct leave_group_request request;
    char id[MEMBER_ID_BYTES_MAX];
    int32_t generation;
    membership_identity(membership, id, &generation);
    leave_request(membership, id, &member, &request);
    client_log(membership->consumer->bus, BUS_LOG_WARNING,
        "group %s: leaving until the next poll, because bus_poll() was not called for "
        "max.poll.interval.ms=%lld: poll more often, or raise that setting",
        request.group_id, (long long)membership->settings.max_poll_interval_ms);
    bool was_sent;
    struct conn_response *response =
        membership_request(membership, API_LEAVE_GROUP, &request, RESPONSE_TIMEOUT_MS, &was_sent);
    conn_response_free(&response);
    pthread_mutex_lock(&membership->lock);
    member_on_leave_response(&membership->member);
    pthread_mutex_unlock(&membership->lock);
}

static void
send_request(struct membership *membership, enum member_request kind)
{
    switch (kind) {
    case MEMBER_SEND_JOIN:
        send_join(membership);
        break;
    case MEMBER_SEND_METADATA:
        lead_rebalance(membership);
        break;
    case MEMBER_SEND_SYNC:
        send_sync(membership);
        break;
    case MEMBER_SEND_HEARTBEAT:
        send_heartbeat(membership);
        break;
    case MEMBER_SEND_TOPIC_CHECK:
        check_topics(membership);
        break;
    case MEMBER_SEND_LEAVE:
        send_leave(membership);
        break;
    default:
        break;
    }
}

/* Waits until `until_ms` (INT64_MAX: no limit) or a signal. Lock held. */
static void
wait_until_ms(struct membership *membership, int64_t until_ms)
{
    if (until_ms == INT64_MAX)
        pthread_cond_wait(&membership->changed, &membership->lock);
    else
        wait_until_ns(membership, until_ms * NS_PER_MS);
}

/*
 * An application that polls only when the consumer's fd is readable must also be woken when there
 * are no records: to commit, to retry partitions that could not be opened, and to stay in the
 * group. Sends that reminder if it is due. Returns when to check again.
 */
static int64_t
remind_to_poll(struct membership *membership, int64_t polled_ms)
{
    const struct settings *settings = &membership->settings;
    int64_t wait_ms = settings->max_poll_interval_ms / 2;
    if (settings->enable_auto_commit && settings->auto_commit_interval_ms > 0 &&
        settings->auto_commit_interval_ms < wait_ms)
        wait_ms = settings->auto_commit_interval_ms;
    if (polled_ms == membership->reminded_ms)
        return INT64_MAX;
    int64_t now_ms = clock_mono_ms(), retry_ms = membership_retry_ms(membership);
    if (polled_ms == INT64_MAX) /* the poll retries by itself, but may return first */
        return retry_ms > now_ms && retry_ms < now_ms + wait_ms ? retry_ms : now_ms + wait_ms;
    int64_t due_ms = min_i64(retry_ms, polled_ms + wait_ms);
    if (now_ms < due_ms)
        return due_ms;
    membership->reminded_ms = polled_ms;
    notify_application(membership);
    return INT64_MAX;
}

/* Sends the request that is due, or waits for one. Lock held. */
static void
run_once(struct membership *membership)
{
    int64_t until_ms;
    int64_t polled_ms = atomic_load_explicit(&membership->polled_ms, memory_order_relaxed);
    int64_t remind_ms = remind_to_poll(membership, polled_ms);
    membership->member.polled_ms = polled_ms;
    int64_t now_ms = clock_mono_ms();
    enum member_request kind = member_next(&membership->member, now_ms, &until_ms);
    int64_t check_ms = membership_pattern_check_ms(membership);
    publish_lease(membership, now_ms);
    if (kind != MEMBER_SEND_NOTHING) {
        pthread_mutex_unlock(&membership->lock);
        send_request(membership, kind);
        pthread_mutex_lock(&membership->lock);
    } else if (needs_application(membership) != membership->notified) {
        membership->notified = !membership->notified;
        if (membership->notified)
            notify_application(membership);
    } else if (now_ms >= check_ms) {
        membership_check_patterns(membership);
    } else {
        until_ms = min_i64(check_ms, until_ms);
        wait_until_ms(membership, min_i64(remind_ms, until_ms));
    }
}

static void *
membership_main(void *arg)
{
    struct membership *membership = arg;
    pthread_mutex_lock(&membership->lock);
    while (!membership->stopping)
        run_once(membership);
    pthread_mutex_unlock(&membership->lock);
    return NULL;
}

void
membership_poll_begin(struct membership *membership)
{
    atomic_store_explicit(&membership->polled_ms, INT64_MAX, memory_order_relaxed);
}

void
membership_poll_end(struct membership *membership)
{
    atomic_store_explicit(&membership->polled_ms, clock_mono_ms(), memory_order_relaxed);
}

bool
membership_poll_suspend(struct membership *membership)
{
    if (!membership ||
        atomic_load_explicit(&membership->polled_ms, memory_order_relaxed) != INT64_MAX)
        return false;
    membership_poll_end(membership);
    return true;
}

void
membership_identity(
    struct membership *membership, char id[MEMBER_ID_BYTES_MAX], int32_t *generation)
{
    pthread_mutex_lock(&membership->lock);
    memcpy(id, membership->member.id, MEMBER_ID_BYTES_MAX);
    *generation = membership->member.generation;
    pthread_mutex_unlock(&membership->lock);
}

bool
membership_is_lost(struct membership *membership)
{
    pthread_mutex_lock(&membership->lock);
    const struct member *member = &membership->member;
    bool is_lost =
        member->pending_action == MEMBER_ACTION_LOST || clock_mono_ms() >= member_lease_ms(member);
    pthread_mutex_unlock(&membership->lock);
    return is_lost;
}

int16_t
membership_on_commit_response(struct membership *membership, int32_t generation, int16_t error)
{
    pthread_mutex_lock(&membership->lock);
    member_on_commit_response(&membership->member, clock_mono_ms(), generation, error);
    bool is_lost = membership->member.generation < 0;
    notify_if_needed(membership);
    pthread_mutex_unlock(&membership->lock);
    return error == BUS_ERR_ILLEGAL_GENERATION && !is_lost ? BUS_ERR_REBALANCE_IN_PROGRESS : error;
}

int
membership_subscribe(struct membership *membership, const char *const *topics, size_t count)
{
    struct subscribed_topics subscribed;
    int rc = subscribed_topics_init(&subscribed, topics, count);
    if (rc < 0)
        return rc;
    pthread_mutex_lock(&membership->lock);
    subscribed_topics_fini(&membership->subscribed);
    membership->subscribed = subscribed;
    membership->expanded_version = (struct metadata_version){0};
    membership->failure = 0;
    member_subscribe(&membership->member, clock_mono_ms());
    notify_if_needed(membership);
    pthread_mutex_unlock(&membership->lock);
    return 0;
}

static void
membership_free(struct membership *membership)
{
    conn_close(&membership->conn);
    conn_response_free(&membership->join_response);
    conn_response_free(&membership->response);
    arena_fini(&membership->plan_arena);
    arena_fini(&membership->assignment_arena);
    subscribed_topics_fini(&membership->subscribed);
    pthread_cond_destroy(&membership->changed);
    pthread_mutex_destroy(&membership->lock);
    free(membership);
}

/* Uses the consumer's settings, except for the socket and connection timeouts of the bus. */
static int
membership_init(struct membership *membership, struct bus_consumer *consumer)
{
    pthread_condattr_t monotonic;
    membership->consumer = consumer;
    membership->settings = consumer->settings;
    const struct settings *bus = &consumer->bus->settings;
    memcpy(membership->settings.socket_path, bus->socket_path, sizeof bus->socket_path);
    memcpy(membership->settings.client_id, bus->client_id, sizeof bus->client_id);
    membership->settings.request_timeout_ms = bus->request_timeout_ms;
    membership->settings.connection_setup_timeout_ms = bus->connection_setup_timeout_ms;
    membership->settings.reconnect_backoff_ms = bus->reconnect_backoff_ms;
    /* The lease is extended only while we keep observing that busd is down, so retry often. */
    int64_t quarter_session_ms = membership->settings.session_timeout_ms / 4;
    membership->settings.reconnect_backoff_max_ms =
        min_i64(bus->reconnect_backoff_max_ms, quarter_session_ms);
    membership->assignment_generation = -1;
    atomic_init(&membership->retry_ms, INT64_MAX);
    membership->applied_generation = -1;
    atomic_init(&membership->polled_ms, clock_mono_ms());
    atomic_init(&membership->lease_ms, INT64_MAX);
    arena_init(&membership->plan_arena, PLAN_BYTES_MAX);
    arena_init(&membership->assignment_arena, ASSIGNMENT_BYTES_MAX);
    pthread_mutex_init(&membership->lock, NULL);
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&membership->changed, &monotonic);
    pthread_condattr_destroy(&monotonic);
    membership->strategy_count =
        assign_parse(membership->settings.partition_assignment_strategy, membership->strategies);
    if (membership->strategy_count < 0)
        return membership->strategy_count;
    if (membership->settings.heartbeat_interval_ms >= membership->settings.session_timeout_ms)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "heartbeat.interval.ms=%lld must be less than session.timeout.ms=%lld (typically a "
            "third of it), or the session would expire between heartbeats",
            (long long)membership->settings.heartbeat_interval_ms,
            (long long)membership->settings.session_timeout_ms);
    int64_t retry_ms = membership->settings.retry_backoff_ms;
    struct member_config config = {.session_ms = membership->settings.session_timeout_ms,
        .heartbeat_ms = membership->settings.heartbeat_interval_ms,
        .poll_ms = membership->settings.max_poll_interval_ms,
        .retry_ms = max_i64(retry_ms, RETRY_MS_MIN),
        .topic_check_ms =
            min_i64(membership->settings.metadata_max_age_ms, bus->metadata_max_age_ms),
        .is_static = instance_of(membership) != NULL,
        .is_cooperative =
            membership->strategy_count == 1 && membership->strategies[0] == ASSIGN_COOPERATIVE};
    member_init(&membership->member, &config);
    membership->coordinator = router_local_node(consumer->bus);
    return conn_open(&membership->settings, &membership->conn);
}

int
membership_start(struct bus_consumer *consumer, const char *const *topics, size_t count)
{
    struct membership *membership = calloc(1, sizeof *membership);
    if (!membership)
        return err_no_memory();
    int rc = membership_init(membership, consumer);
    if (rc == 0)
        rc = membership_subscribe(membership, topics, count);
    if (rc == 0) {
        int errnum =
            thread_start(&membership->thread, THREAD_STACK_SMALL, membership_main, membership);
        rc = errnum == 0 ? 0 : err_sys(errnum, "start the group membership thread");
    }
    if (rc < 0) {
        membership_free(membership);
        return rc;
    }
    consumer->membership = membership;
    return 0;
}

static int16_t
leave_error(const void *response)
{
    return ((const struct leave_group_response *)response)->error_code;
}

static void
send_final_leave(struct membership *membership)
{
    struct leave_group_request_member member;
    struct leave_group_request request;
    struct conn_response *response;
    leave_request(membership, membership->member.id, &member, &request);
    /* Follow a coordinator that is moving, or the group would wait for the session to expire. */
    struct bus *bus = membership->consumer->bus;
    bool follows = router_is_cluster(bus) && conn_is_connected(bus->conn);
    struct routed_call call = {
        API_LEAVE_GROUP, &request, follows ? CONN_WAIT | CONN_RETRY : 0, leave_error};
    if (router_call_coordinator(bus, request.group_id, &call,
            clock_mono_ns() + LEAVE_TIMEOUT_MS * NS_PER_MS, &response) == 0)
        conn_response_free(&response);
}

void
membership_stop(struct membership **membership)
{
    struct membership *old = *membership;
    *membership = NULL;
    if (!old)
        return;
    pthread_mutex_lock(&old->lock);
    old->stopping = true;
    pthread_cond_signal(&old->changed);
    pthread_mutex_unlock(&old->lock);
    pthread_join(old->thread, NULL);
    if (member_leave(&old->member))
        send_final_leave(old);
    membership_free(old);
}
