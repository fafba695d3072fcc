/* SPDX-License-Identifier: Apache-2.0
 * acks=all for direct appends to a replicated partition.
 *
 * An appended batch stays queued, with its bytes, until the control page shows that it is flushed
 * here and on the followers. If the page can no longer show that, usually because its shm
 * generation ended with the leader epoch, the batches are in doubt. The writer then sends nothing
 * until the leader has said where their epoch ends (ResolveAppends), and sends the lost ones again.
 * Sequence numbers cannot decide this, since a broker remembers only five batches of a producer.
 *
 * All uncommitted batches of a writer are from one epoch, and precede its unsent batches.
 */
#include "producer/direct/replicated_ack.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/err_class.h"
#include "base/programs.h"
#include "client/local_broker.h"
#include "producer/direct/append_outcome.h"
#include "producer/partition_writer.h"
#include "producer/producer.h"
#include "producer/producer_batch.h"
#include "producer/route.h"
#include "producer/sender_wake.h"
#include "shm/flush.h"

enum {
    COMMIT_POLL_MS = 20, /* for deadlines, a restarted busd, and pages that do not fit the wait */
    DOUBT_POLL_MS = 5,   /* between checks of the metadata index */
};

/* Returns true if the mapped page is still the leader's in the epoch of the uncommitted batches. */
static bool
is_same_epoch(const struct partition_writer *writer)
{
    const struct shm_control *control = writer->attachment.mapping.control;
    /* Relaxed: busd ends the shm generation of a direct writer instead of changing these. */
    return !(writer_control_flags(writer) & SHM_FLAG_FOLLOWER) &&
           atomic_load_explicit(&control->leader_epoch, memory_order_relaxed) ==
               writer->ack.leader_epoch;
}

static int
too_few_replicas_error(enum bus_err code)
{
    return err_set(code, "fewer replicas are in sync than min.insync.replicas: start the brokers "
                         "that are down (see " BUSCTL " cluster status), or lower that setting");
}

bool
replicated_ack_is_in_doubt(const struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);
    return writer->uncommitted > 0 && writer->ack.is_in_doubt;
}

int
replicated_ack_check_append(struct partition_writer *writer, int64_t now_ns)
{
    MUST_HOLD_BIASED(&writer->lock);

    const struct bus_producer *producer = writer->topic->producer;

    /* Batches in doubt may have to be sent again, and a new batch must not overtake them. */
    if (writer->uncommitted > 0 && !replicated_ack_is_in_doubt(writer) && !is_same_epoch(writer))
        replicated_ack_doubt(writer);
    if (replicated_ack_is_in_doubt(writer))
        return err_set(
            BUS_ERR_LEADER_NOT_AVAILABLE, "the leader has not confirmed earlier records yet");

    if (attachment_is_fenced(&writer->attachment))
        return APPEND_FENCED;
    /* busd no longer updates the flags of such a page. shm_append() reports the deletion. */
    if (attachment_is_deleted(&writer->attachment))
        return 0;

    /* Without the lease, another broker may be the leader already, and the record would be lost. */
    if (now_ns / NS_PER_MS >= local_broker_lease_ms(producer->bus))
        return err_set(BUS_ERR_LEADER_NOT_AVAILABLE,
            "the local broker's lease has ended, because busd is not running or cannot reach the "
            "controller");

    if (producer->settings.acks == SETTING_ACKS_ALL &&
        (writer_control_flags(writer) & SHM_FLAG_BELOW_MIN_ISR))
        return too_few_replicas_error(BUS_ERR_NOT_ENOUGH_REPLICAS);
    return 0;
}

void
replicated_ack_add(struct producer_batch *batch, const struct append_result *result)
{
    MUST_HOLD_BIASED(&batch->writer->lock);

    struct partition_writer *writer = batch->writer;
    struct replicated_ack *ack = &writer->ack;
    MUST(batch->bytes && !replicated_ack_is_in_doubt(writer));
    if (writer->uncommitted == 0) {
        ack->is_in_doubt = false;
        ack->topic_id = writer->attachment.mapped_topic_id;
        ack->leader_epoch = result->leader_epoch;
    }

    ack->end_offset = result->base_offset + batch->records;
    batch->base_offset = result->base_offset;
    batch->log_append_time_ms = result->log_append_time_ms;
    producer_batch_set_state(batch, BATCH_UNCOMMITTED);
}

void
replicated_ack_doubt(struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct replicated_ack *ack = &writer->ack;
    if (writer->uncommitted == 0 || replicated_ack_is_in_doubt(writer))
        return;
    replicated_ack_cancel(writer); /* a request about earlier batches, which have expired */
    ack->is_in_doubt = true;
    ack->retry_ns = 0;
    sender_wake(writer, 0);
}

int64_t
replicated_ack_flush_target(const struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    const struct replicated_ack *ack = &writer->ack;
    if (writer->uncommitted == 0 || replicated_ack_is_in_doubt(writer) ||
        !writer_must_flush(writer))
        return 0;
    return shm_durable_offset(&writer->attachment.mapping) < ack->end_offset ? ack->end_offset : 0;
}

int
replicated_ack_timeout_error(const struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    if (replicated_ack_is_in_doubt(writer))
        err_set(BUS_ERR_REQUEST_TIMED_OUT, "%s",
            writer->route.error_text ? writer->route.error_text : "the leader did not respond");
    else if (writer->mode == WRITE_DIRECT &&
             (writer_control_flags(writer) & SHM_FLAG_BELOW_MIN_ISR))
        too_few_replicas_error(BUS_ERR_REQUEST_TIMED_OUT);
    else
        err_set(BUS_ERR_REQUEST_TIMED_OUT,
            "the replicas did not confirm it: check that busd is running, and see " BUSCTL
            " cluster status");

    return err_prefix(-BUS_ERR_REQUEST_TIMED_OUT,
        "%s-%d: the record may be in the log, but was not acknowledged within delivery.timeout.ms",
        writer->topic->name, writer->partition);
}

/* ---- waiting in place ------------------------------------------------------------------------ */

/* Completes the batches that the control page shows as committed, and watches it for the others. */
static void
read_control_page(struct partition_writer *writer)
{
    const struct shm_partition *mapping = &writer->attachment.mapping;
    const struct shm_control *control = mapping->control;

    /* Acquire, all three: they pair with busd's stores of the offset and the state, each of which
     * precedes a change of the futex word. */
    uint32_t seen = atomic_load_explicit(&control->replicated_seq, memory_order_acquire);
    uint32_t state = atomic_load_explicit(&control->state, memory_order_acquire);
    int64_t committed = atomic_load_explicit(&control->replicated_offset, memory_order_acquire);

    /* replicated_offset covers only the followers. The local replica needs its own flush. */
    int64_t durable = writer_must_flush(writer) ? shm_durable_offset(mapping) : INT64_MAX;
    if (durable < committed)
        committed = durable;

    /* In another epoch, the same offsets may belong to other records. */
    bool is_valid = is_same_epoch(writer) && !mapping->corrupt;
    for (struct producer_batch *batch = writer->queue; is_valid && writer->uncommitted > 0;
         batch = batch->next) {
        if (batch->state != BATCH_UNCOMMITTED)
            continue;
        if (batch->base_offset + batch->records > committed)
            break;
        producer_batch_complete(batch, 0);
    }

    /* A page that is no longer open will never show the remaining batches as committed. */
    if (!is_valid || state != SHM_STATE_OPEN)
        replicated_ack_doubt(writer);
    else if (writer->uncommitted > 0)
        sender_watch(writer, &control->replicated_seq, seen);
}

/* ---- batches in doubt ------------------------------------------------------------------------ */

/* Hands the response to the sender. Runs on the connection's thread. */
static void
on_response(void *context, int rc, struct conn_response *response)
{
    struct partition_writer *writer = context;
    struct bus_producer *producer = writer->topic->producer;
    pthread_mutex_lock(&producer->lock);
    writer->ack.response_rc = rc;
    writer->ack.response = response;
    sender_wake_locked(writer, 0);
    pthread_mutex_unlock(&producer->lock);
}

/* Takes the result of the request. Returns 0 with *response NULL if there is none yet. */
static int
take_response(struct partition_writer *writer, struct conn_response **response)
{
    struct bus_producer *producer = writer->topic->producer;
    pthread_mutex_lock(&producer->lock);
    int rc = writer->ack.response_rc;
    *response = writer->ack.response;
    writer->ack.response_rc = 0;
    writer->ack.response = NULL;
    pthread_mutex_unlock(&producer->lock);
    if (rc < 0 || *response)
        writer->ack.conn = NULL;
    return rc;
}

void
replicated_ack_cancel(struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct conn_response *response;
    if (!writer->ack.conn)
        return;
    conn_cancel(writer->ack.conn, writer->ack.call);
    (void)take_response(writer, &response);
    conn_response_free(&response);
    writer->ack.conn = NULL;
}

/* Completes each batch in doubt, or makes it wait to be sent again. */
static void
apply_resolution(struct partition_writer *writer, const struct epoch_resolution *resolution)
{
    struct replicated_ack *ack = &writer->ack;
    route_clear_failure(writer);
    for (struct producer_batch *batch = writer->queue; writer->uncommitted > 0;
         batch = batch->next) {
        if (batch->state != BATCH_UNCOMMITTED)
            continue;
        switch (append_outcome(resolution, ack->leader_epoch, batch->base_offset,
            batch->base_offset + batch->records)) {
        case OUTCOME_COMMITTED:
            producer_batch_complete(batch, 0);
            break;
        case OUTCOME_LOST:
            batch->base_offset = batch->log_append_time_ms = -1;
            producer_batch_set_state(batch, BATCH_WAITING);
            break;
        case OUTCOME_UNKNOWN:
            producer_batch_complete(batch,
                err_set(BUS_ERR_REQUEST_TIMED_OUT,
                    "%s-%d: the record may or may not have survived a change of leader: retention "
                    "or compaction has already passed its offset",
                    writer->topic->name, writer->partition));
            break;
        case OUTCOME_CORRUPT:
            producer_batch_complete(batch,
                err_set(BUS_ERR_CORRUPT_MESSAGE,
                    "%s-%d: the record was corrupted in the leader's log before it was replicated, "
                    "and is lost: see the busd log",
                    writer->topic->name, writer->partition));
            break;
        case OUTCOME_UNCHECKED:
            return;
        }
    }
}

/* Handles the response if it has arrived. Returns 0 or a negative error. */
static int
handle_response(struct partition_writer *writer)
{
    struct conn_response *response;
    int rc = take_response(writer, &response);
    if (rc < 0) /* the connection has failed, so any error is transient */
        return err_set(BUS_ERR_DAEMON_UNAVAILABLE, "lost the connection to the leader");
    if (!response)
        return 0;

    const struct resolve_appends_response *body = response->message;
    rc = conn_server_error(body->error_code, body->error_message);
    if (rc == 0)
        apply_resolution(writer, &(struct epoch_resolution){.end_offset = body->end_offset,
                                     .last_epoch = body->last_epoch,
                                     .checked_offset = body->checked_offset,
                                     .lost_count = body->lost_count});
    conn_response_free(&response);
    return rc;
}

/* Sends ResolveAppends to the current leader, unless one is in flight. Returns 0 or an error. */
static int
request_resolution(struct partition_writer *writer, int64_t now_ns)
{
    struct replicated_ack *ack = &writer->ack;
    struct conn *conn;
    /* Look up the leader even during the backoff, because a change of leader ends it. */
    int rc = route_find(writer, &conn);
    if (writer->route.changed_ns != ack->failed_route_ns)
        ack->retry_ns = 0;

    if (now_ns < ack->retry_ns)
        return 0;
    if (rc < 0 || conn == ack->conn || writer->uncommitted == 0)
        return rc;

    /* A request that is still in flight went to a former leader. */
    replicated_ack_cancel(writer);
    const struct producer_batch *first = writer->queue;
    while (first->state != BATCH_UNCOMMITTED)
        first = first->next;

    struct resolve_appends_request request = {.topic_id = ack->topic_id,
        .partition = writer->partition,
        .leader_epoch = ack->leader_epoch,
        .end_offset = ack->end_offset,
        .base_offset = first->base_offset};
    rc = conn_start(conn, API_RESOLVE_APPENDS, &request, on_response, writer, &ack->call);
    if (rc == 0)
        ack->conn = conn;
    return rc;
}

/*
 * Fails the batches in doubt if `rc` is permanent. Otherwise, even after a storage error, this
 * leader or the next may still respond.
 */
static void
handle_error(struct partition_writer *writer, int rc, int64_t now_ns)
{
    struct replicated_ack *ack = &writer->ack;
    if (err_is_in(rc, ERRS_UNKNOWN_TOPIC)) {
        rc = err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "the topic was deleted");
    } else if (rc != -BUS_ERR_TOPIC_AUTHORIZATION_FAILED) {
        ack->retry_ns = now_ns + route_failed(writer, rc, now_ns) * NS_PER_MS;
        ack->failed_route_ns = writer->route.changed_ns;
        return;
    }

    err_prefix(rc, "%s-%d", writer->topic->name, writer->partition);
    for (struct producer_batch *batch = writer->queue; writer->uncommitted > 0; batch = batch->next)
        if (batch->state == BATCH_UNCOMMITTED)
            producer_batch_complete(batch, rc);
}

/* Completes the batches whose result the control page or the leader has provided. */
static void
collect_results(struct partition_writer *writer, int64_t now_ns)
{
    MUST_HOLD_BIASED(&writer->lock);

    /* First try the control page. Both steps may find that the batches are in doubt. */
    if (writer->mode != WRITE_DIRECT)
        replicated_ack_doubt(writer);
    if (!replicated_ack_is_in_doubt(writer))
        read_control_page(writer);

    /* Only the leader can resolve batches in doubt. Its response may cover only the first ones, and
     * another request then follows. */
    int rc = replicated_ack_is_in_doubt(writer) ? handle_response(writer) : 0;
    if (rc == 0 && replicated_ack_is_in_doubt(writer))
        rc = request_resolution(writer, now_ns);
    if (rc < 0)
        handle_error(writer, rc, now_ns);
}

int64_t
replicated_ack_advance(struct partition_writer *writer, int64_t now_ns)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct replicated_ack *ack = &writer->ack;
    int before = writer->uncommitted;
    if (before == 0) {
        replicated_ack_cancel(writer); /* a request about batches that have expired */
        return NEVER_NS;
    }

    collect_results(writer, now_ns);

    /* Unsent batches, or a delayed batch in the builder, may have waited for this progress. */
    if (writer->uncommitted < before && (writer->unsent > 0 || writer->linger_deadline_ns != 0))
        return now_ns;
    if (writer->uncommitted == 0)
        return NEVER_NS;

    int64_t poll_ns =
        now_ns + (replicated_ack_is_in_doubt(writer) ? DOUBT_POLL_MS : COMMIT_POLL_MS) * NS_PER_MS;
    return ack->retry_ns > now_ns && ack->retry_ns < poll_ns ? ack->retry_ns : poll_ns;
}
