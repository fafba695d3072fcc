/* SPDX-License-Identifier: Apache-2.0
 * The lease of a lock; see lease.h. group/member.h decides when to send heartbeats. Unlike the
 * session of a consumer, a lease needs no polls, counts the time of a suspend, and is extended only
 * by a response.
 */
#include "lock/lease.h"

#include "base/clock.h"
#include "base/cond.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/programs.h"
#include "client/router.h"
#include "group/member.h"
#include "process/thread.h"
#include "text/lock_names.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

enum {
    RETRY_MS = 100,  /* short, because a restart of busd has already used a part of the lease */
    LOOKUP_MS = 500, /* for finding the coordinator, and for connecting to it */
    HEARTBEAT_BYTES_MAX = 1 << 20,
};

struct lease {
    struct bus *bus;
    struct settings settings; /* with the lock's group.id */
    char member_id[33];       /* 128 random bits in hexadecimal */
    pthread_t thread;

    /* Owned by the thread. */
    struct conn *conn;
    int32_t coordinator; /* the broker that `conn` leads to */

    pthread_mutex_t mutex; /* for the following fields; never use `conn` with it */
    pthread_cond_t changed;
    struct member member;
    struct saved_error failure;    /* why the coordinator has rejected the member for good */
    struct saved_error last_error; /* of the last heartbeat; none if that has succeeded */
    bool is_waiting;               /* the last heartbeat has succeeded, but without the partition */
    bool is_stopping;
    uint64_t tenure;      /* the number of the current or last one */
    int64_t end_ms;       /* of the tenure, by boot_ms(); 0: there is none */
    struct uuid topic_id; /* of the tenure's partition */
    bool is_claimed;
    const char *loss; /* why the claimed tenure has ended, or NULL */
};

/* CLOCK_MONOTONIC stands still while this host is suspended, but the coordinator goes on. */
static int64_t
boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / NS_PER_MS;
}

/* Waits for a change. Returns false once `until_ms`, a time of CLOCK_MONOTONIC, has passed. */
static bool
await_change(struct lease *lease, int64_t until_ms)
{
    struct timespec until = {.tv_sec = until_ms / 1000, .tv_nsec = until_ms % 1000 * NS_PER_MS};
    return pthread_cond_timedwait(&lease->changed, &lease->mutex, &until) == 0;
}

/* ---- tenures --------------------------------------------------------------------------------- */

static void
end_tenure(struct lease *lease, const char *reason)
{
    if (lease->is_claimed && !lease->loss)
        lease->loss = reason;
    lease->end_ms = 0;
}

/* Returns the time left in the tenure. Ends one that has run out, so no response can revive it. */
static int64_t
check_tenure(struct lease *lease)
{
    MUST_HOLD(&lease->mutex);

    int64_t left_ms = lease->end_ms - boot_ms();
    if (left_ms <= 0)
        end_tenure(lease, "no renewal was confirmed within its ttl, because busd was unreachable "
                          "or did not respond, or this process was suspended");
    return max_i64(left_ms, 0);
}

/* A grant may arrive late. Work that began with what is left of it could lose the lock at once. */
static bool
is_granted(struct lease *lease)
{
    return check_tenure(lease) > lease->settings.session_timeout_ms / 2;
}

/* Only partition 0 is the lock, so partitions that were added to the table make no more holders. */
static const struct member_partition *
find_lock_partition(const struct member *member)
{
    for (size_t i = 0; i < member->partition_count; i++)
        if (member->partitions[i].is_assigned && member->partitions[i].partition == 0)
            return &member->partitions[i];
    return NULL;
}

/* Begins, extends or ends the tenure after a response. */
static void
update_tenure(struct lease *lease)
{
    const struct member_partition *owned = find_lock_partition(&lease->member);
    check_tenure(lease);
    if (lease->member.epoch == 0)
        end_tenure(lease, "busd has removed this holder from the lock's group");
    else if (!owned || !uuid_equal(&owned->topic_id, &lease->topic_id))
        end_tenure(lease, "the table " LOCK_TABLE " was deleted or changed");
    if (!owned || lease->loss)
        return;

    if (lease->end_ms == 0)
        lease->tenure++;
    lease->topic_id = owned->topic_id;
    lease->end_ms = member_lease_ms(&lease->member);
}

/* ---- heartbeats ------------------------------------------------------------------------------ */

static void
set_last_error(struct lease *lease, int rc)
{
    lease->last_error.rc = 0;
    saved_error_set(&lease->last_error, rc);
}

static int
no_response_error(void)
{
    return err_set(BUS_ERR_REQUEST_TIMED_OUT, "it has not responded in time, as on a slow disk");
}

static void
on_response(void *context, int rc, struct conn_response *response)
{
    struct lease *lease = context;
    const struct consumer_group_heartbeat_response *body = rc == 0 ? response->message : NULL;

    pthread_mutex_lock(&lease->mutex);
    if (body)
        rc = conn_server_error(body->error_code, body->error_message);
    /* A join fails like this if its session has expired before the coordinator could store it. */
    if (rc == -BUS_ERR_UNKNOWN_MEMBER_ID && lease->member.epoch == 0)
        rc = no_response_error();
    set_last_error(lease, rc);

    if (body) {
        member_on_response(&lease->member, boot_ms(), body);
        if (lease->member.failure < 0)
            saved_error_set(&lease->failure,
                conn_server_error((int16_t)-lease->member.failure, body->error_message));
        update_tenure(lease);
    } else {
        member_on_disconnect(&lease->member, boot_ms());
    }
    lease->is_waiting = rc == 0 && lease->member.epoch > 0 && !find_lock_partition(&lease->member);
    pthread_cond_broadcast(&lease->changed);
    pthread_mutex_unlock(&lease->mutex);

    conn_response_free(&response);
}

/*
 * Closes the connection, which ends the heartbeat in flight. The coordinator would take that for
 * the death of this process, unless the last heartbeat was one that it has rejected.
 */
static void
disconnect(struct lease *lease)
{
    struct consumer_group_heartbeat_request invalid = {.group_id = "", .member_id = ""};
    if (lease->conn)
        (void)conn_start(lease->conn, API_CONSUMER_GROUP_HEARTBEAT, &invalid, NULL, NULL, NULL);
    conn_close(&lease->conn);
}

static int64_t
lookup_deadline_ns(const struct lease *lease)
{
    return clock_mono_ns() + router_local_wait_ns(lease->bus, LOOKUP_MS);
}

static int
connect_to_coordinator(struct lease *lease)
{
    /* The lookup shares the application's connection, where a slow request may delay it. If it
     * fails, try the last broker, which also reports a lasting cause such as a missing right. */
    int32_t node;
    const char *group = lease->settings.group_id;
    if (router_find_coordinator(lease->bus, group, lookup_deadline_ns(lease), &node) == 0 &&
        node != lease->coordinator) {
        disconnect(lease);
        lease->coordinator = node;
    }

    int rc = lease->conn ? 0
                         : conn_open_routed(lease->bus->conn, &lease->settings, lease->coordinator,
                               &lease->conn);
    return rc < 0 ? rc : conn_await_attempt(lease->conn, lookup_deadline_ns(lease));
}

/* Sends a heartbeat, which ends in on_response(). Releases the mutex meanwhile. */
static void
send_heartbeat(struct lease *lease)
{
    struct consumer_group_heartbeat_request request;
    struct arena arena;
    arena_init(&arena, HEARTBEAT_BYTES_MAX);
    int rc = member_build_heartbeat(&lease->member, &arena, &request);
    bool must_connect = lease->last_error.rc < 0 || !lease->conn;
    pthread_mutex_unlock(&lease->mutex);

    /* With this tag, a restarted busd would shorten the session to less than the lease. A busd that
     * knows locks watches the connection without it, and an older one waits for the ttl. */
    request.leave_on_disconnect = false;

    if (rc == 0 && must_connect)
        rc = connect_to_coordinator(lease);
    if (rc == 0)
        rc = conn_start(
            lease->conn, API_CONSUMER_GROUP_HEARTBEAT, &request, on_response, lease, NULL);
    if (rc < 0)
        on_response(lease, rc, NULL);

    arena_fini(&arena);
    pthread_mutex_lock(&lease->mutex);
}

static void *
run_heartbeats(void *argument)
{
    struct lease *lease = argument;
    pthread_mutex_lock(&lease->mutex);
    for (;;) {
        /* The member's time is read first, so it cannot join again while a tenure seems to last. */
        int64_t now_ms = boot_ms(), until_ms;
        check_tenure(lease);
        if (lease->is_stopping || lease->loss || lease->failure.rc < 0)
            break;

        /* MEMBER_END_WAIT needs no action, because this member has nothing urgent to report. */
        enum member_step step = member_next(&lease->member, now_ms, &until_ms);
        if (step == MEMBER_SEND_HEARTBEAT) {
            send_heartbeat(lease);
        } else if (step == MEMBER_DISCONNECT) {
            pthread_mutex_unlock(&lease->mutex);
            disconnect(lease);
            pthread_mutex_lock(&lease->mutex);
            set_last_error(lease, no_response_error());
            lease->is_waiting = false;
        } else if (step == MEMBER_WAIT) {
            await_change(lease, clock_mono_ms() + min_i64(until_ms - now_ms, INT32_MAX));
        }
    }
    pthread_mutex_unlock(&lease->mutex);
    return NULL;
}

/* ---- the application's side ------------------------------------------------------------------ */

static int
start_member(struct lease *lease)
{
    uint64_t id[2];
    if (getrandom(id, sizeof id, 0) != (ssize_t)sizeof id)
        return err_sys(errno, "choose a member id");
    snprintf(lease->member_id, sizeof lease->member_id, "%016" PRIx64 "%016" PRIx64, id[0], id[1]);

    /* The assignor "uniform" leaves a partition with its owner. `poll_ms` is also the time that
     * the coordinator allows for a revocation, which must not end before the lease. */
    const struct member_config config = {.group_id = lease->settings.group_id,
        .member_id = lease->member_id,
        .assignor = "uniform",
        .session_ms = (int32_t)lease->settings.session_timeout_ms,
        .poll_ms = INT32_MAX,
        .retry_ms = RETRY_MS};
    member_init(&lease->member, &config);
    int rc = member_subscribe(&lease->member, boot_ms(), (const char *[]){LOCK_TABLE}, 1);
    if (rc < 0)
        return rc;

    /* A poll that never ends keeps the member in the group. */
    member_on_poll(&lease->member, boot_ms(), INT64_MAX);
    int errnum = thread_start(&lease->thread, THREAD_STACK_SMALL, run_heartbeats, lease);
    return errnum == 0 ? 0 : err_sys(errnum, "start the thread of a lock");
}

static void
free_lease(struct lease *lease)
{
    conn_close(&lease->conn);
    member_fini(&lease->member);
    pthread_cond_destroy(&lease->changed);
    pthread_mutex_destroy(&lease->mutex);
    free(lease);
}

int
lease_open(struct bus *bus, const char *name, const struct settings *settings, struct lease **out)
{
    struct lease *lease = calloc(1, sizeof *lease);
    if (!lease)
        return err_no_memory();

    lease->bus = bus;
    lease->coordinator = router_local_node(bus);
    set_last_error(lease, no_response_error());
    lease->settings = *settings;
    lease->settings.reconnect_backoff_ms = lease->settings.reconnect_backoff_max_ms = RETRY_MS;
    snprintf(
        lease->settings.group_id, sizeof lease->settings.group_id, LOCK_GROUP_PREFIX "%s", name);

    cond_init_monotonic(&lease->changed);
    pthread_mutex_init(&lease->mutex, NULL);

    int rc = start_member(lease);
    if (rc < 0)
        free_lease(lease);
    else
        *out = lease;
    return rc;
}

/* Returns the error for a heartbeat that has failed, and that the thread will repeat. */
static int
coordinator_error(const struct saved_error *cause)
{
    /* A limit of this process says nothing about the coordinator, and health does not know it. */
    int rc = err_restore(cause->rc, cause->text);
    if (rc == -BUS_ERR_LIMIT_REACHED)
        return rc;

    return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
        "the coordinator of its group is not available: %s: see " BUSCTL " health", cause->text);
}

int
lease_await(struct lease *lease, int64_t wait_ms, uint64_t *tenure)
{
    int64_t until_ms = clock_mono_ms() + wait_ms;
    pthread_mutex_lock(&lease->mutex);
    while (!is_granted(lease) && lease->failure.rc == 0 && await_change(lease, until_ms))
        continue;

    int rc = LEASE_PENDING;
    if (lease->failure.rc < 0)
        rc = err_restore(lease->failure.rc, lease->failure.text);
    else if (is_granted(lease))
        rc = LEASE_GRANTED;
    else if (lease->is_waiting)
        rc = LEASE_WAITING;
    else if (lease->last_error.rc < 0)
        rc = coordinator_error(&lease->last_error);

    *tenure = lease->tenure;
    pthread_mutex_unlock(&lease->mutex);
    return rc;
}

bool
lease_claim(struct lease *lease, uint64_t tenure)
{
    pthread_mutex_lock(&lease->mutex);
    bool is_claimed = is_granted(lease) && lease->tenure == tenure;
    lease->is_claimed = is_claimed;
    pthread_mutex_unlock(&lease->mutex);
    return is_claimed;
}

int
lease_remaining_ms(struct lease *lease)
{
    pthread_mutex_lock(&lease->mutex);
    int64_t left_ms = lease->is_claimed ? check_tenure(lease) : 0;
    pthread_mutex_unlock(&lease->mutex);
    return (int)left_ms;
}

static int16_t
leave_error(const void *response)
{
    return ((const struct consumer_group_heartbeat_response *)response)->error_code;
}

int
lease_close(struct lease **lease, int64_t timeout_ms)
{
    struct lease *old = *lease;
    struct consumer_group_heartbeat_request request;
    *lease = NULL;

    pthread_mutex_lock(&old->mutex);
    check_tenure(old);
    const char *loss = old->loss;
    bool must_leave = member_build_leave(&old->member, &request);
    old->is_stopping = true;
    pthread_cond_broadcast(&old->changed);
    pthread_mutex_unlock(&old->mutex);
    pthread_join(old->thread, NULL);

    /* Wait for a restart or a fail-over, because the successor would otherwise wait for the ttl. */
    const struct routed_call call = {
        API_CONSUMER_GROUP_HEARTBEAT, &request, CONN_WAIT | CONN_RETRY, leave_error};
    struct conn_response *response;
    int64_t deadline_ns = clock_mono_ns() + timeout_ms * NS_PER_MS;
    if (must_leave &&
        router_call_coordinator(old->bus, request.group_id, &call, deadline_ns, &response) == 0)
        conn_response_free(&response);

    free_lease(old);
    return loss ? err_set(BUS_ERR_FENCED_MEMBER_EPOCH, "%s", loss) : 0;
}
