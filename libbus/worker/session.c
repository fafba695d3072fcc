/* SPDX-License-Identifier: Apache-2.0
 * A worker's share session with one leader; see session.h.
 *
 * The leader remembers the partitions of a session. A request therefore lists a partition only to
 * add it, or to carry its acknowledgements or claims. The partition's `request` goes from
 * NOT_LISTED to LISTED while the request is built, to LISTED_AND_SENT when it is on its way, and
 * back with the response. After a failure, that shows whether its answers may have arrived.
 *
 * See "workers" in docs/design/libbus.md, and docs/design/queues.md.
 */
#include "worker/session.h"

#include "base/array.h"
#include "base/backoff.h"
#include "base/check.h"
#include "base/err_class.h"
#include "base/lock_check.h"
#include "process/checkers.h"
#include "reader/partition_reader.h"
#include "worker/locks.h"
#include "worker/page.h"

#include <stdlib.h>

enum {
    LONG_WAIT_MS = 5000,
    SESSION_BACKOFF_MS_MAX = 100, /* the first is 1 ms, in which a new connection is established */
    PARTITION_BACKOFF_MS_MAX = 1000,
    REQUEST_BYTES_MAX = 256 << 20,
};

struct session_needs
session_get_needs(const struct session *session)
{
    MUST_HOLD(session->context->lock);

    const struct worker_context *context = session->context;
    struct session_needs needs = {.claim_ns = INT64_MAX, .ack_ns = INT64_MAX, .list_ns = INT64_MAX};
    for (size_t i = 0; i < context->count; i++) {
        const struct worker_partition *partition = context->partitions[i];
        const struct jobs *jobs = &partition->jobs;
        if (partition->leader != session->node)
            continue;

        needs.has_partitions = true;
        if (partition->must_claim) {
            needs.claim_ns = min_i64(
                needs.claim_ns, max_i64(partition->backoff.due_ns, session->backoff.due_ns));
            continue;
        }

        needs.has_renewal |= jobs->ack_count > 0 && jobs->may_have_renewal;
        needs.must_confirm |= partition->commit == COMMIT_REQUESTED;
        if (jobs->ack_count > 0)
            needs.ack_ns = min_i64(needs.ack_ns, jobs->first_ack_ns);
        if (!partition->is_listed)
            needs.list_ns = min_i64(needs.list_ns, partition->backoff.due_ns);
    }
    return needs;
}

/* ---- failures -------------------------------------------------------------------------------- */

/* Returns true if an error goes away by itself or with new metadata. */
static bool
is_transient(int rc)
{
    return err_is_in(rc, ERRS_TRANSIENT | ERRS_UNKNOWN_TOPIC | ERRS_OFFLINE) ||
           rc == -BUS_ERR_SHARE_SESSION_NOT_FOUND;
}

/* Saves an error for the next poll, unless it is transient. */
static void
report_error(const struct session *session, int rc)
{
    if (!is_transient(rc))
        saved_error_set(&session->context->poll_error, rc);
}

void
session_back_off(struct session *session, int64_t now_ns)
{
    MUST_HOLD(session->context->lock);

    int64_t retry_ns = settings_retry_ns(session->context->readers->settings);
    backoff_fail(&session->backoff, now_ns, NS_PER_MS,
        max_i64(retry_ns, SESSION_BACKOFF_MS_MAX * NS_PER_MS));
}

/* Ends the session, because a request has failed with `rc`. */
static void
fail_session(struct session *session, int rc, int64_t now_ns)
{
    struct worker_context *context = session->context;
    report_error(session, rc);
    for (size_t i = 0; i < context->count && is_transient(rc); i++)
        if (context->partitions[i]->leader == session->node)
            worker_partition_record_request(context, context->partitions[i], rc);

    /* After a transient error, the next session claims the jobs. After any other, they are lost. */
    for (size_t i = 0; i < context->count; i++)
        if (context->partitions[i]->leader == session->node)
            locks_suspend(context, context->partitions[i], rc, now_ns);
    for (size_t i = 0; i < context->count && !is_transient(rc); i++)
        if (context->partitions[i]->leader == session->node)
            locks_lose_all(context, context->partitions[i], bus_err_text(-rc));

    session->epoch = SHARE_EPOCH_OPEN;
    session->query = (struct backoff){0};
    session->failed_count = 0;
    session->has_records = session->has_backlog = false;
    session_back_off(session, now_ns);
}

/* ---- requests -------------------------------------------------------------------------------- */

/* Runs on the connection's thread, or in conn_receive(). */
static void
on_response(void *context, int rc, struct conn_response *response)
{
    struct session *session = context;
    (void)rc; /* a NULL response is all we need to know */
    session->response = response;
    tsan_release(&session->is_complete);
    /* Release: pairs with the load in session_receive(). */
    atomic_store_explicit(&session->is_complete, true, memory_order_release);
    wait_word_wake(session->context->poll_word);
    worker_wake_thread(session->context);
}

static bool
is_fetch(enum session_request request)
{
    return request == SESSION_LONG_POLL || request == SESSION_PROBE;
}

/* Returns true if a request of this kind must have an entry for the partition. */
static bool
must_list(const struct worker_partition *partition, enum session_request kind, int64_t now_ns)
{
    /* Claims have a request of their own, and must succeed before anything else is sent. */
    if (kind == SESSION_CLAIM || partition->must_claim)
        return kind == SESSION_CLAIM && partition->must_claim &&
               now_ns >= partition->backoff.due_ns;

    if (partition->jobs.ack_count > 0 || (partition->page && is_fetch(kind)))
        return true;
    if (kind == SESSION_CONFIRM && partition->commit == COMMIT_REQUESTED)
        return true;
    return is_fetch(kind) && !partition->is_listed && now_ns >= partition->backoff.due_ns;
}

static int
fill_partitions(const struct session *session, enum session_request kind, int64_t now_ns,
    struct arena *arena, struct share_fetch_request *request)
{
    const struct worker_context *context = session->context;
    size_t count = 0;
    for (size_t i = 0; i < context->count; i++)
        count += must_list(context->partitions[i], kind, now_ns);
    struct share_fetch_request_topic *topic = NULL;
    struct share_fetch_request_topic_partition *entry = arena_array(arena, count, sizeof *entry);
    if (!entry || !(request->topics = arena_array(arena, count, sizeof *topic)))
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < context->count; i++) {
        struct worker_partition *partition = context->partitions[i];
        if (partition->leader != session->node || !must_list(partition, kind, now_ns))
            continue;

        /* The request groups partitions by topic, so consecutive ones of a topic share an entry. */
        if (!topic || !uuid_equal(&topic->topic_id, &partition->topic_id)) {
            topic = &request->topics[request->topics_count++];
            *topic = (struct share_fetch_request_topic){partition->topic_id, entry, 0};
        }

        /* The leader removes the failed partitions after it has added the listed ones. If the
         * request has both kinds, this partition may be removed again, and must be listed once
         * more. */
        partition->is_listed |= session->failed_count == 0;
        partition->request = LISTED;
        /* The leader rejects a renewal unless the request has this flag, but a request with it
         * cannot fetch. So set it only if acknowledgements are sent, which a claim never does, and
         * one of them may be a renewal. */
        request->is_renew_ack |= kind != SESSION_CLAIM && partition->jobs.ack_count > 0 &&
                                 partition->jobs.may_have_renewal;

        entry->partition_index = partition->index;
        entry->has_page = partition->page != NULL;
        topic->partitions_count++;
        int rc = kind == SESSION_CLAIM ? locks_fill_claims(partition, arena, entry++)
                                       : jobs_take_acks(&partition->jobs, now_ns, arena, entry++);
        if (rc < 0)
            return rc;
    }
    return 0;
}

/*
 * Removes the failed partitions from the session. Their errors would end every long poll at once.
 */
static int
forget_failed(
    const struct session *session, struct arena *arena, struct share_fetch_request *request)
{
    struct share_fetch_request_forgotten_topic *topics =
        arena_array(arena, session->failed_count, sizeof *topics);
    if (!topics)
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < session->failed_count; i++)
        topics[i] = (struct share_fetch_request_forgotten_topic){
            session->failed[i].topic_id, &session->failed[i].index, 1};
    request->forgotten_topics_data = topics;
    request->forgotten_topics_data_count = (int32_t)session->failed_count;
    return 0;
}

/* Returns how long busd may delay its response to a request of this kind. */
static int32_t
max_wait_ms(enum session_request kind)
{
    if (kind == SESSION_LONG_POLL)
        return LONG_WAIT_MS;
    return kind == SESSION_CLAIM ? SHARE_RENEW_MS : 0;
}

static int
start_request(struct session *session, enum session_request kind, int max_records, int64_t now_ns)
{
    /* This connection can reach a restarted busd before the primary one, and only that one marks
     * the mappings as stale. If /dev/shm was emptied, the old log has other jobs at the same
     * offsets. */
    struct bus *bus = session->context->readers->bus;
    bool in_place = conn_is_connected(bus->conn) && !attachment_layout_differs(bus);

    const struct settings *settings = session->context->readers->settings;
    struct share_fetch_request request = {.group_id = settings->group_id,
        .member_id = session->context->member_id,
        .share_session_epoch = session->epoch,
        .max_wait_ms = max_wait_ms(kind),
        .max_bytes = is_fetch(kind) ? (int32_t)settings->fetch_max_bytes : 0,
        .max_records = is_fetch(kind) ? max_records : 0,
        .share_acquire_mode = SHARE_RECORD_LIMIT,
        .no_wait = kind != SESSION_CONFIRM,
        .start_at = settings->auto_offset_reset == SETTING_RESET_EARLIEST ? SHARE_START_EARLIEST
                                                                          : SHARE_START_LATEST,
        .in_place = in_place,
        .may_claim = true,
        .is_server = session->context->is_server,
        .may_take = worker_pages_are_wanted(session->context, now_ns)};
    if (request.may_take)
        conn_expect_fds(session->conn);

    struct arena arena;
    arena_init(&arena, REQUEST_BYTES_MAX);
    /* Relaxed: the connection's lock orders it before the callback. */
    atomic_store_explicit(&session->is_complete, false, memory_order_relaxed);

    /* Only a poll calls conn_receive(), and only polls fetch. The response to any other request is
     * left to the connection's thread. */
    session->has_backlog &= is_fetch(kind);
    conn_set_reader(session->conn, session->has_backlog ? CONN_READER_CALLER : CONN_READER_THREAD);

    int rc = fill_partitions(session, kind, now_ns, &arena, &request);
    if (rc == 0)
        rc = forget_failed(session, &arena, &request);
    if (rc == 0)
        rc = conn_start(session->conn, API_SHARE_FETCH, &request, on_response, session, NULL);
    arena_fini(&arena);
    return rc;
}

void
session_schedule_query(struct session *session, int64_t now_ns)
{
    MUST_HOLD(session->context->lock);
    backoff_fail(&session->query, now_ns, SHARE_QUERY_MS * NS_PER_MS, LONG_WAIT_MS * NS_PER_MS);
}

void
session_send(struct session *session, enum session_request request, int max_records, int64_t now_ns)
{
    MUST_HOLD(session->context->lock);

    struct worker_context *context = session->context;
    MUST(session->request == SESSION_IDLE && request != SESSION_IDLE);

    const struct bus *bus = context->readers->bus;
    int rc = 0;
    if (!session->conn) {
        session->opened_ns = now_ns;
        rc = conn_open_routed(bus->conn, &bus->settings, session->node, &session->conn);
    }
    if (rc == 0)
        rc = start_request(session, request, max_records, now_ns);
    if (rc < 0) {
        fail_session(session, rc, now_ns);
        return;
    }

    session->request = request;
    session->sent_ns = now_ns;
    session->epoch = session->epoch % INT32_MAX + 1; /* wraps to 1, since 0 opens a session */
    session->failed_count = 0;
    if (is_fetch(request))
        session->fetched_ns = now_ns;
    /* A long poll may take seconds, so no poll must wait for it as for an imminent response. */
    if (request == SESSION_LONG_POLL)
        session->has_records = false;

    for (size_t i = 0; i < context->count; i++) {
        struct worker_partition *partition = context->partitions[i];
        if (partition->request != LISTED)
            continue;

        partition->request = LISTED_AND_SENT;
        partition->was_fetched = true;
        /* The response may come before the leader has stored these answers. A later query must
         * confirm that, and new answers restart its backoff. */
        if (jobs_have_answer(&partition->jobs)) {
            session->query.delay_ns = 0;
            session_schedule_query(session, now_ns);
        }
        /* Only the response to a SESSION_CONFIRM waits for the storing, and so can end a commit. */
        if (request == SESSION_CONFIRM && partition->commit == COMMIT_REQUESTED)
            partition->commit = COMMIT_SENT;
    }
}

void
session_end_wait(struct session *session)
{
    MUST_HOLD(session->context->lock);

    if (session->request != SESSION_LONG_POLL)
        return;
    /* Any request ends it. If this fails, the connection is lost, which ends it too. */
    (void)conn_start(session->conn, API_METADATA, &(struct metadata_request){0}, NULL, NULL, NULL);
    session->request = SESSION_PROBE;
}

/* ---- responses ------------------------------------------------------------------------------- */

/*
 * Has the next request remove a partition from the session, and delays its return. `partition` is
 * NULL if the worker no longer expects it at this leader. Returns 0 or NO_MEMORY.
 */
static int
fail_partition(struct session *session, struct worker_partition *partition,
    struct failed_partition failed, int64_t now_ns)
{
    if (!ARRAY_RESERVE(session->failed, session->failed_capacity, session->failed_count + 1))
        return -BUS_ERR_NO_MEMORY;
    session->failed[session->failed_count++] = failed;
    if (partition) {
        worker_page_drop(session->context, partition);
        partition->is_listed = false;
        /* Jobs are lost unless they are claimed within SHARE_CLAIM_MS, so retry sooner for them. */
        int64_t max_ms = partition->must_claim && partition->jobs.count > 0
                             ? SESSION_BACKOFF_MS_MAX
                             : PARTITION_BACKOFF_MS_MAX;
        settings_back_off(session->context->readers->settings, &partition->backoff, now_ns, max_ms);
    }
    return 0;
}

/* Applies the result of the partition's claims or acknowledgements. */
static void
end_request(const struct session *session, struct worker_partition *partition,
    const struct share_fetch_response_topic_partition *entry, int64_t now_ns)
{
    struct worker_context *context = session->context;
    /* After a transient error, `must_claim` stays set, and the claims are sent again. */
    if (session->request == SESSION_CLAIM) {
        partition->request = NOT_LISTED;
        if (entry->error_code == 0 || !is_transient(conn_server_error(entry->error_code, NULL)))
            locks_end_claims(context, partition, entry, session->sent_ns);
        return;
    }

    int rc = conn_server_error(entry->acknowledge_error_code, entry->acknowledge_error_message);
    /* If one lock has ended, the leader applies none of the acknowledgements, so they count as not
     * sent. The claims then show which locks remain. A broker that is no longer the leader needs
     * claims too, but may have applied the answers before, so those still count as sent. */
    bool lacks_lock = rc == -BUS_ERR_INVALID_RECORD_STATE || rc == -BUS_ERR_INVALID_REQUEST;
    if (lacks_lock)
        partition->request = NOT_LISTED;
    if (lacks_lock || rc == -BUS_ERR_NOT_LEADER_OR_FOLLOWER) {
        locks_suspend(context, partition, rc, now_ns);
        return;
    }

    if (rc < 0)
        worker_partition_fail_acks(context, partition, rc);

    /* The leader has applied the answers, but only a SESSION_CONFIRM has waited for their storing.
     * A renewal extends its lock only if it has succeeded. */
    partition->is_unconfirmed |= jobs_end_request(&partition->jobs, rc == 0 ? context->lock_ns : 0);
    partition->is_unconfirmed &= session->request != SESSION_CONFIRM;
    partition->request = NOT_LISTED;
    if (partition->commit == COMMIT_SENT)
        partition->commit = COMMIT_DONE;
}

static void
handle_partition_error(const struct session *session, struct worker_partition *partition,
    const struct share_fetch_response_topic_partition *entry, int64_t now_ns)
{
    int rc = conn_partition_error(
        entry->error_code, entry->error_message, partition->topic, partition->index);
    report_error(session, rc);
    if (is_transient(rc))
        worker_partition_record_request(session->context, partition, rc);

    /* The same broker may lead again in a new epoch, as after the move of a follower. Like any new
     * leader, it then delivers nothing until it has the claims of this worker. */
    if (err_is_in(rc, ERRS_LEADER) && !partition->must_claim)
        locks_suspend(session->context, partition, rc, now_ns);
}

static int
receive_partition(struct session *session, const struct uuid *topic_id,
    const struct share_fetch_response_topic_partition *entry, int64_t now_ns)
{
    struct worker_context *context = session->context;
    struct worker_partition *partition =
        worker_partition_find(context, topic_id, entry->partition_index);
    /* If the partition has moved since the request, the locks of its former leader are void. */
    if (partition && partition->leader != session->node)
        partition = NULL;

    /* A response also has partitions of the session that this request did not list. Those have no
     * acknowledgements or claims to end. */
    if (partition && partition->request == LISTED_AND_SENT)
        end_request(session, partition, entry, now_ns);

    if (partition && entry->error_code != 0)
        handle_partition_error(session, partition, entry, now_ns);
    /* The next request removes the partition from the session. Otherwise the leader would go on
     * returning the error, or acquiring records that this worker does not read. */
    if (!partition || entry->error_code != 0)
        return fail_partition(session, partition,
            (struct failed_partition){*topic_id, entry->partition_index}, now_ns);

    if (entry->take_row != 0)
        worker_page_receive(context, partition, entry,
            session->response->fd_count > 0 ? session->response->fds[0] : -1);

    /* The ranges in the response to a claim are the granted claims, and not new records. */
    if (entry->acquired_records_count <= 0 || session->request == SESSION_CLAIM)
        return 0;
    session->has_records = true;
    partition->backoff.delay_ns = 0;
    return worker_partition_add_unread(context, partition, entry, now_ns);
}

/* Records that the leader has stored every answer that the session has sent. */
static void
confirm_answers(struct session *session)
{
    const struct worker_context *context = session->context;
    for (size_t i = 0; i < context->count; i++)
        if (context->partitions[i]->leader == session->node)
            context->partitions[i]->is_unconfirmed = false;
    session->query = (struct backoff){0};
}

/* Returns how long the worker may rely on a lock that it has acquired or renewed. */
static int64_t
lock_duration_ms(const struct session *session, const struct share_fetch_response *response)
{
    if (conn_has_slow_link(session->context->readers->bus->conn))
        return min_i64(response->acquisition_lock_timeout_ms, SHARE_FORWARDED_LOCK_MS);
    return response->acquisition_lock_timeout_ms;
}

/* Ends the stalls of the partitions that are still in the session, which a response may omit. */
static void
end_stalls(const struct session *session)
{
    const struct worker_context *context = session->context;
    for (size_t i = 0; i < context->count; i++) {
        struct worker_partition *partition = context->partitions[i];
        if (stall_is_active(&partition->request_stall) && partition->leader == session->node &&
            partition->is_listed)
            worker_partition_record_request(context, partition, 0);
    }
}

static int
receive_response(struct session *session, int64_t now_ns)
{
    if (!session->response)
        return err_set(
            BUS_ERR_NETWORK_EXCEPTION, "lost the connection to broker %d", session->node);

    const struct share_fetch_response *response = session->response->message;
    int rc = conn_server_error(response->error_code, response->error_message);
    if (is_fetch(session->request))
        session->has_records = false;
    if (rc == 0)
        session->context->lock_ns = lock_duration_ms(session, response) * NS_PER_MS;

    for (int32_t i = 0; i < response->responses_count; i++) {
        const struct share_fetch_response_topic *topic = &response->responses[i];
        for (int32_t j = 0; rc == 0 && j < topic->partitions_count; j++)
            rc = receive_partition(session, &topic->topic_id, &topic->partitions[j], now_ns);
    }

    if (rc == 0 && session->request != SESSION_CLAIM)
        end_stalls(session);
    if (rc == 0 && response->acks_stored)
        confirm_answers(session);
    return rc;
}

void
session_receive(struct session *session, int64_t now_ns)
{
    MUST_HOLD(session->context->lock);

    /* Acquire: pairs with on_response(). */
    if (session->request == SESSION_IDLE ||
        !atomic_load_explicit(&session->is_complete, memory_order_acquire))
        return;
    tsan_acquire(&session->is_complete);

    /* A fetch with records does not reset the backoff: they may be unreadable, and would then be
     * fetched and released in a tight loop. The poll that reads them resets it. */
    int rc = receive_response(session, now_ns);
    if (rc < 0)
        fail_session(session, rc, now_ns);
    else if (is_fetch(session->request) && !session->has_records)
        session->backoff.delay_ns = 0;

    session->has_backlog = is_fetch(session->request) && session->has_records &&
                           now_ns - session->sent_ns < SESSION_RECEIVE_MS * NS_PER_MS;

    conn_response_free(&session->response);
    session->request = SESSION_IDLE;
}

void
session_free(struct session *session)
{
    MUST_HOLD(session->context->lock);

    conn_close(&session->conn);
    session_receive(session, clock_mono_ns());
    free(session->failed);
    free(session);
}
