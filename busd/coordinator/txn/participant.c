/* SPDX-License-Identifier: Apache-2.0
 * Admissions and markers. A marker is appended when its call arrives, or never. The calls of a
 * coordinator arrive in order, so a repeated marker cannot end the next transaction.
 *
 * The first batch of a transaction in a partition needs an admission from the coordinator, which
 * ensures that a marker will follow. V1 and V2 are the protocols of transaction.h.
 *
 * Invariants:
 * - An admission is void if a marker of its producer arrives before the append, or if the leader
 *   or the coordinator changes. So no batch follows the marker of its transaction.
 * - A batch of a later epoch waits while an earlier transaction of its producer is open.
 * - A transaction whose marker the log has lost never takes the decision of the next one.
 * - A marker is confirmed only when the log is committed up to it.
 *
 * See docs/design/transactions.md.
 */
#include "coordinator/txn/participant.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "controller/controller.h"
#include "coordinator/state_log/job.h"
#include "coordinator/txn/pending_offsets.h"
#include "partition/log_cache.h"
#include "partition/producer_tracker.h"
#include "replication/commit_wait.h"
#include "replication/replication.h"
#include "runtime/clock_source.h"
#include "shm/append.h"
#include "storage/log/log.h"
#include "storage/log/replica/replica.h"
#include "storage/log/transactions.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    LOCK_TIMEOUT_MS = 2,
    SEARCH_BYTES = 4 << 20, /* how far after its admission the leader looks for a batch */
    LAZY_MS = 10, /* the next batches of a chain would otherwise wait for the marker's own flush */
};

/* ---- questions ------------------------------------------------------------------------------- */

static void
begin_question(const struct txn_deps *deps, struct txn_question **list, struct txn_question *q)
{
    if (q->list)
        return;
    q->list = list;
    q->expires_ms = txn_now_ms(deps) + TXN_PARK_MS;
    DL_APPEND(*list, q);
}

void
txn_question_end(struct txn_question *q)
{
    if (q->list)
        DL_DELETE(*q->list, q);
    q->list = NULL;
    peer_call_end(&q->call);
}

/* Cancels a producer's calls about a partition, because their answers may now be outdated. */
static void
void_answers(struct txn_question *list, const struct txn_partition *partition, int64_t producer_id)
{
    for (struct txn_question *q = list; q; q = q->next) {
        if (q->producer.id != producer_id || memcmp(&q->partition, partition, sizeof *partition))
            continue;
        peer_call_end(&q->call);
        task_wake(q->task);
    }
}

static struct call_request
make_request(const struct txn_question *q, enum peer_call_type type)
{
    struct call_request request = {.type = type};
    if (type == TXN_CALL_ADMIT)
        request.as.txn_admit = (struct txn_admit_call){.topic_id = q->partition.topic_id,
            .partition = q->partition.index,
            .producer_id = q->producer.id,
            .producer_epoch = q->producer.epoch,
            .transactional_id = q->transactional_id,
            .user = q->account,
            .may_add = q->flags & TXN_FLAG_ADD,
            .is_open = q->flags & TXN_FLAG_OPEN,
            .admitted_end = q->admitted_end};
    else
        request.as.txn_query = (struct txn_query_call){.topic_id = q->partition.topic_id,
            .partition = q->partition.index,
            .producer_id = q->producer.id,
            .producer_epoch = q->producer.epoch,
            .aborts = q->flags & TXN_FLAG_ABORT};
    return request;
}

/** Starts or checks the call to the coordinator on `node`. Returns like peer_call_check(). */
static int
call_coordinator(
    const struct txn_deps *deps, struct txn_question *q, enum peer_call_type type, int32_t node)
{
    const struct partition_info *info = txn_partition_info(deps, &q->partition);
    if (!info || (q->call.calls && q->leader_epoch != info->leader_epoch))
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "the partition's leader has changed");

    int rc = 0;
    if (!q->call.calls) {
        const struct call_request request = make_request(q, type);
        q->leader_epoch = info->leader_epoch;
        rc = peer_call_start(deps->calls, &q->call, node, &request, q->task);
    }
    if (rc == 0)
        rc = peer_call_check(&q->call, node);
    if (rc != 0)
        return rc;

    const union call_response *response = &q->call.response;
    int32_t epoch = type == TXN_CALL_ADMIT ? response->txn_admit.coordinator_epoch
                                           : response->txn_query.coordinator_epoch;
    return txn_check_coordinator(deps, q->producer.id, epoch);
}

/* ---- lost markers ---------------------------------------------------------------------------- */

static int write_marker(struct txn_participant *p, struct peer_caller caller,
    const struct txn_partition *partition, struct txn_producer producer, int flags,
    struct bytes history);

/**
 * Fails while a corrupt batch that the log has never read awaits its repair. That batch may have
 * opened the next transaction of a chain, which a repeated marker would end too early.
 */
static int
check_txns_known(const struct cached_log *log)
{
    int64_t offset = log_repairable_txn_offset(log->log);
    if (offset < 0 || !replica_expects_repair(log, offset))
        return 0;
    return err_set(
        BUS_ERR_KAFKA_STORAGE_ERROR, "the batch at offset %" PRId64 " is being repaired", offset);
}

static struct txn_position
position_of(const struct cached_log *log, const struct open_txn *open)
{
    int64_t end_offset;
    return (struct txn_position){
        log_epoch_of(log->log, open->first_offset, &end_offset), open->first_offset};
}

/**
 * Returns true if the log has lost the marker of `open` in a truncation: the transaction began in
 * an earlier leader epoch, and before the last marker that the coordinator remembers.
 */
static bool
has_ended(
    const struct cached_log *log, const struct open_txn *open, const struct txn_history *history)
{
    struct txn_position start = position_of(log, open);
    /* Across a corrupt marker, `open` also has the batches of the next transaction, which has not
     * ended. So nothing is concluded while the log has an unreadable batch of that kind. */
    return start.leader_epoch >= 0 && start.leader_epoch < log_options(log->log)->leader_epoch &&
           start.offset < history->end.offset && txn_position_is_before(start, history->end) &&
           log_unknown_txn_offset(log->log) < 0;
}

/** Returns the last admission, whose epochs are -1 if it is not known. */
static struct txn_admission *
get_admission(struct txn_participant *p, const struct txn_partition *partition, int64_t producer_id)
{
    size_t hash = hash_bytes(partition, sizeof *partition) + txn_bucket_of(producer_id);
    struct txn_admission *last = &p->admitted[hash % TXN_ADMISSIONS_KEPT];
    if (last->producer_id != producer_id || memcmp(&last->partition, partition, sizeof *partition))
        *last = (struct txn_admission){*partition, producer_id, -1, -1, {0}};
    return last;
}

/* ---- admissions ------------------------------------------------------------------------------ */

/** Returns TXN_WAIT for a while, and then an error with the text of the last one. */
static int
wait_or_fail(const struct txn_deps *deps, const struct txn_question *q)
{
    if (txn_now_ms(deps) < q->expires_ms)
        return TXN_WAIT;
    err_prefix(-BUS_ERR_COORDINATOR_NOT_AVAILABLE, "the transaction coordinator is not ready");
    return err_hint(-BUS_ERR_COORDINATOR_NOT_AVAILABLE, "retry");
}

static int
request_admission(const struct txn_deps *deps, struct txn_question *q)
{
    if (txn_now_ms(deps) < q->retry_ms)
        return TXN_WAIT;

    int32_t node = state_log_find_coordinator(deps->state_log, q->transactional_id);
    int rc = node < 0 ? node : call_coordinator(deps, q, TXN_CALL_ADMIT, node);
    switch (rc) {
    case PEER_CALL_PENDING:
        return TXN_WAIT;
    case -BUS_ERR_PRODUCER_FENCED: /* as in Kafka, only the coordinator's responses have it */
        return -BUS_ERR_INVALID_PRODUCER_EPOCH;
    case 0:
    case -BUS_ERR_INVALID_PRODUCER_ID_MAPPING:
    case -BUS_ERR_TRANSACTION_ABORTABLE:
    case -BUS_ERR_POLICY_VIOLATION:
        return rc;
    default:
        peer_call_end(&q->call);
        q->retry_ms = txn_now_ms(deps) + TXN_RETRY_MS;
        return wait_or_fail(deps, q);
    }
}

/**
 * Admits a batch of V1. Its epoch does not show whether it belongs to `open`, which may be NULL, so
 * after a change of the leader or the coordinator, the coordinator must confirm that.
 */
static int
admit_v1(struct txn_participant *p, struct txn_question *q, struct cached_log *log,
    const struct open_txn *open)
{
    struct txn_admission *last = get_admission(p, &q->partition, q->producer.id);
    int32_t leader_epoch = log_options(log->log)->leader_epoch;
    int32_t coordinator_epoch = txn_route_of(p->deps, q->producer.id).epoch;

    /* A corrupt batch may be the marker of `open`, so this may be a first batch after all. */
    if (log_unknown_txn_offset(log->log) >= 0)
        open = NULL;
    if (open && last->leader_epoch == leader_epoch && last->coordinator_epoch == coordinator_epoch)
        return 0;

    /* The coordinator stores the log's end with its decision, so that a leader can recognize a
     * marker that is repeated after a later transaction has begun. One is added because 0 means
     * unknown. */
    struct log_bounds bounds;
    if (log_bounds(log->log, &bounds) < 0)
        return wait_or_fail(p->deps, q);
    q->admitted_end = bounds.end_offset + 1;
    q->flags = open ? TXN_FLAG_OPEN : 0;
    int rc = request_admission(p->deps, q);
    if (rc != 0)
        return rc;

    struct txn_history history = txn_history_decode(q->call.response.txn_admit.history);
    if (open && (q->call.response.txn_admit.is_orphan || has_ended(log, open, &history))) {
        /* The open transaction is an earlier one, which this batch must not join, so end it. The
         * marker voids this admission, and the next one is that of a first batch. */
        rc = write_marker(p, (struct peer_caller){0}, &q->partition, q->producer, 0,
            q->call.response.txn_admit.history);
        return rc < 0 ? wait_or_fail(p->deps, q) : TXN_WAIT;
    }

    /* Further batches need no call while both epochs last. is_outdated() needs the history from
     * before the transaction began, so only a first batch records it. */
    last->leader_epoch = leader_epoch;
    last->coordinator_epoch = coordinator_epoch;
    if (!open)
        last->history_end = history.end;
    return 0;
}

/** Admits offsets, after ending those of an earlier transaction of the same epoch. */
static int
admit_offsets(struct txn_participant *p, struct txn_question *q)
{
    int64_t pending = pending_offsets_find_number(p->offsets, q->partition.index, q->producer);
    if (!(q->flags & TXN_FLAG_ADD))
        q->flags = pending >= 0 ? TXN_FLAG_OPEN : 0;
    int rc = request_admission(p->deps, q);
    if (rc != 0)
        return rc;

    const struct txn_admit_result *response = &q->call.response.txn_admit;
    q->number = txn_history_decode(response->history).end.offset;
    bool has_earlier = response->is_orphan || (pending >= 0 && pending < q->number);
    if (!has_earlier) {
        if ((q->flags & TXN_FLAG_ADD) ||
            !pending_offsets_find_decided(p->offsets, q->partition.index, q->producer.id, true))
            return 0;
        /* With V1, the previous offsets have the same epoch, and must be written first. Wait here,
         * because these clients do not expect this error from pending_offsets_put(). */
        err_set(BUS_ERR_CONCURRENT_TRANSACTIONS, "the previous offsets are still being written");
        return wait_or_fail(p->deps, q);
    }

    /* The marker of the pending offsets was lost. End them, which voids this admission. */
    rc = write_marker(p, (struct peer_caller){0}, &q->partition, q->producer, 0, response->history);
    return rc < 0 ? wait_or_fail(p->deps, q) : TXN_WAIT;
}

int
txn_participant_admit(struct txn_participant *p, struct txn_question *q, struct cached_log *log)
{
    struct open_txn open;
    int rc = 0;
    begin_question(p->deps, &p->admissions, q);

    /* A first batch needs an admission. With V2, a further batch needs none: its epoch shows that
     * it belongs to the open transaction. */
    bool is_v1_batch = !(q->flags & TXN_FLAG_ADD);
    if (!log) {
        rc = admit_offsets(p, q);
    } else if (check_txns_known(log) < 0) {
        rc = wait_or_fail(p->deps, q);
    } else if (!log_find_open_txn(log->log, q->producer.id, &open)) {
        rc = is_v1_batch ? admit_v1(p, q, log, NULL) : request_admission(p->deps, q);
    } else if (q->producer.epoch < open.producer_epoch) {
        rc = err_set(BUS_ERR_INVALID_PRODUCER_EPOCH,
            "producer %" PRId64 " is at epoch %d, but the batch has the older epoch %d: abort the "
            "transaction",
            q->producer.id, open.producer_epoch, q->producer.epoch);
    } else if (q->producer.epoch > open.producer_epoch) {
        err_set(BUS_ERR_CONCURRENT_TRANSACTIONS, "the previous transaction has no marker yet");
        rc = wait_or_fail(p->deps, q);
    } else if (is_v1_batch) {
        rc = admit_v1(p, q, log, &open);
    }

    /* With V1, a query in flight cannot distinguish this transaction from an orphan of the same
     * epoch, and its answer could abort the write that follows. */
    if (rc == 0)
        void_answers(p->queries, &q->partition, q->producer.id);
    return rc;
}

/* ---- markers --------------------------------------------------------------------------------- */

/** A marker from its append until its commit. */
struct marker_write {
    struct txn_participant *participant;
    struct marker_write *prev, *next;
    struct peer_caller caller; /* its id is 0 for an orphan */
    struct txn_partition partition;
    struct txn_marker marker;
    struct txn_history ended; /* for the response; zeroed unless a marker was appended */
    bool has_next;            /* a later transaction of the producer is open */
    int64_t flush_ms;         /* no flush is requested before this time */
    struct task task;
    struct commit_wait commit; /* does not begin for offsets, which have the members below */

    struct waiter waiter;
    struct state_log_barrier barrier; /* takes the place of offsets that are not there */
    uint64_t unload_count;            /* of the pending offsets, at the start */
};

static void
free_write(struct marker_write *w)
{
    DL_DELETE(w->participant->writes, w);
    wait_list_remove(&w->waiter);
    state_log_barrier_cancel(&w->barrier);
    commit_wait_end(&w->commit);
    task_fini(&w->task);
    free(w);
}

/*
 * Returns true if a marker could belong to an earlier transaction of the same epoch, and the
 * history can show that. Only a V1 decision that a coordinator has loaded can be that old.
 */
static bool
may_be_outdated(int flags, struct bytes history)
{
    return (flags & TXN_FLAG_LOADED) && !(flags & TXN_FLAG_RAISE) && history.len > 0;
}

struct batch_search {
    int64_t producer_id;
    bool is_found;
};

static bool
match_batch(void *context, const struct batch_header *header)
{
    struct batch_search *search = context;
    search->is_found = header->producer_id == search->producer_id && batch_has_txn_records(header);
    return !search->is_found;
}

/**
 * Returns true if the producer of `open` has a transactional batch soon after `offset` and before
 * `open`.
 */
static bool
has_earlier_batch(struct log *log, const struct open_txn *open, int64_t offset)
{
    struct batch_search search = {open->producer_id, false};
    for (size_t bytes = 0;
         !search.is_found && offset < open->first_offset && bytes < SEARCH_BYTES;) {
        struct log_slice slice;
        const struct log_read_options options = {.offset = offset,
            .end_offset = &open->first_offset,
            .max_bytes = SEARCH_BYTES - bytes,
            .isolation = LOG_READ_END,
            .at_least_one = true,
            .on_batch = match_batch,
            .context = &search};
        (void)log_read(log, &options, &slice); /* what cannot be read is no evidence */
        bytes += slice.bytes;
        offset = slice.next_offset > offset ? slice.next_offset : INT64_MAX;
        log_slice_release(&slice);
    }
    return search.is_found;
}

/**
 * Returns true if a coordinator that has lost state repeats the marker of a transaction before
 * `open`. There are two signs. Its history is older than when this leader admitted `open`; or, as a
 * new leader can see too, the producer has a batch between the decision's last admission and
 * `open`.
 */
static bool
is_outdated(const struct marker_write *w, struct log *log, const struct open_txn *open, int flags,
    struct bytes encoded)
{
    if (!may_be_outdated(flags, encoded))
        return false;
    const struct txn_history history = txn_history_decode(encoded);
    const struct txn_admission *last =
        get_admission(w->participant, &w->partition, open->producer_id);
    return txn_position_is_before(history.end, last->history_end) ||
           (history.admitted_end > 0 && has_earlier_batch(log, open, history.admitted_end - 1));
}

/** Sets `*log` to the log that gets the marker. Fails if it cannot take one now. */
static int
get_marker_log(const struct marker_write *w, struct cached_log **log)
{
    const struct txn_deps *deps = w->participant->deps;
    const struct topic_image *topic =
        image_find_topic_by_id(&deps->controller->image, &w->partition.topic_id);
    int rc = replication_get_leader_log(deps->replication, topic, w->partition.index, log);
    if (rc < 0)
        return rc;

    rc = replica_check_append(*log, true);
    if (rc < 0)
        return rc;
    return check_txns_known(*log);
}

static int
append_marker(struct marker_write *w, struct txn_producer producer, int flags, struct bytes encoded)
{
    const struct txn_deps *deps = w->participant->deps;
    struct cached_log *log;
    int rc = get_marker_log(w, &log);
    if (rc < 0)
        return rc;

    /* The marker is a repetition if a later transaction is open, and would end that one. Omit it,
     * but wait until the log, with the original marker, is committed. */
    struct open_txn open;
    bool is_open = log_find_open_txn(log->log, producer.id, &open);
    w->has_next = is_open && (open.producer_epoch > producer.epoch ||
                                 is_outdated(w, log->log, &open, flags, encoded));
    if (w->has_next) {
        struct log_bounds bounds = {0};
        rc = log_bounds(log->log, &bounds);
        commit_wait_begin(&w->commit, log, bounds.end_offset);
        return rc;
    }

    /* An earlier transaction may still be open because its marker was lost. It has kept the decided
     * one out of this log, and must get its own status: a commit if the history has one, and
     * otherwise an abort. */
    const struct txn_history history = txn_history_decode(encoded);
    bool is_ended = is_open && has_ended(log, &open, &history);
    bool is_earlier = is_ended || (is_open && open.producer_epoch < producer.epoch);
    if (is_earlier)
        w->marker.commits = is_ended && txn_history_has_commit(&history, position_of(log, &open));

    /* Append even if nothing is open. This broker may be a deposed leader that lacks the records,
     * and then the marker is not committed. */
    uint8_t bytes[BATCH_MARKER_BYTES];
    struct append_result result;
    batch_write_marker(bytes, &w->marker, clock_source_wall_ms(deps->clock));
    const struct append_batch batch = {
        .bytes = bytes, .size_bytes = sizeof bytes, .offset_count = 1, .flush = w->flush_ms == 0};
    w->commit.space_use = SPACE_DERIVED;
    rc = commit_wait_append(&w->commit, log, &batch, LOCK_TIMEOUT_MS, &result);
    if (rc != LOG_APPENDED)
        return rc < 0 ? rc : err_set(BUS_ERR_REQUEST_TIMED_OUT, "the append lock is busy");

    /* Report the transaction's position for the coordinator's history. Its range is empty if the
     * decided transaction has no batch here, or if the log does not know the leader epoch of its
     * first batch. */
    const struct txn_position end = {result.leader_epoch, result.base_offset + 1};
    struct txn_position start = is_open && !is_earlier ? position_of(log, &open) : end;
    w->ended = (struct txn_history){end, start.leader_epoch >= 0 ? start : end, end, 0};
    trackers_record_marker(deps->trackers, log, result.base_offset);
    return 0;
}

/** Returns like commit_wait_check(). */
static int
check_marker(struct marker_write *w, bool flushes)
{
    w->commit.is_lazy = !flushes;
    /* Also without flush.on.ack: if a power loss took this marker, the next transaction of a V1
     * producer would commit the aborted records. */
    w->commit.must_flush = !w->marker.commits;
    return commit_wait_check(&w->commit);
}

/* Applies a marker to the pending offsets in a partition of the state log. */
static int
decide_offsets(
    struct marker_write *w, struct txn_producer producer, int flags, struct bytes encoded)
{
    struct pending_offsets *offsets = w->participant->offsets;
    struct state_log *log = w->participant->deps->state_log;
    int32_t index = w->partition.index;
    int rc = state_log_partition_ready(log, index);
    if (rc < 0)
        return rc;

    w->unload_count = offsets->unload_count;
    const struct txn_history history = txn_history_decode(encoded);
    int64_t number = history.end.offset;
    /* Offsets with a higher number than the coordinator knows belong to a later transaction. */
    bool has_later = may_be_outdated(flags, encoded) &&
                     pending_offsets_find_number(offsets, index, producer) > number;
    w->has_next =
        has_later || pending_offsets_decide(offsets, index, producer, w->marker.commits, &history);

    /* A marker of V1 leaves the epoch as it is, so it advances the transaction number instead. */
    if (!w->has_next && !(flags & TXN_FLAG_RAISE) && number < INT64_MAX) {
        const struct txn_position end = {producer.epoch, number + 1};
        w->ended = (struct txn_history){end, {producer.epoch, number}, end, 0};
    }

    /* With nothing to write, a write must still show that this broker has not been deposed. */
    if (!pending_offsets_find_decided(offsets, index, producer.id, false))
        state_log_barrier_start(log, index, &w->barrier, &w->task);
    return 0;
}

/** Returns like check_marker(). */
static int
check_offsets(struct marker_write *w, bool flushes)
{
    struct pending_offsets *offsets = w->participant->offsets;
    struct wait_list *list =
        pending_offsets_find_decided(offsets, w->partition.index, w->marker.producer_id, flushes);
    /* Entries that were unloaded have disappeared without their decision being stored. */
    if (w->unload_count != offsets->unload_count || w->barrier.rc < 0)
        return err_set(BUS_ERR_NOT_COORDINATOR, "cannot write to " OFFSETS_TOPIC "-%" PRId32,
            w->partition.index);

    if (list)
        wait_list_add(list, &w->waiter, &w->task);
    return list || w->barrier.job ? REPLICA_PENDING : 0;
}

static void
await_commit(void *context)
{
    struct marker_write *w = context;
    const struct txn_deps *deps = w->participant->deps;
    int64_t now_ms = txn_now_ms(deps);
    bool flushes = now_ms >= w->flush_ms;
    int rc = w->commit.log ? check_marker(w, flushes) : check_offsets(w, flushes);
    if (rc == REPLICA_PENDING) {
        task_set_deadline(&w->task, flushes ? now_ms + PEER_CALL_POLL_MS : w->flush_ms);
        return;
    }

    uint8_t ended[TXN_HISTORY_BYTES];
    if (w->caller.id != 0)
        peer_call_respond(deps->calls, w->caller, rc,
            &(struct txn_mark_result){
                .has_next = w->has_next, .history = txn_history_encode(&w->ended, ended)});
    free_write(w);
}

/** Appends the marker for a partition that exists. After 0, the caller gets a response later. */
static int
write_marker(struct txn_participant *p, struct peer_caller caller,
    const struct txn_partition *partition, struct txn_producer producer, int flags,
    struct bytes history)
{
    struct marker_write *w = calloc(1, sizeof *w);
    if (!w)
        return err_no_memory();

    DL_APPEND(p->writes, w);
    w->participant = p;
    w->caller = caller;
    w->commit.task = &w->task;
    w->partition = *partition;
    w->marker = (struct txn_marker){.producer_id = producer.id,
        .producer_epoch = (int16_t)(producer.epoch + (flags & TXN_FLAG_RAISE ? 1 : 0)),
        .coordinator_epoch = txn_route_of(p->deps, producer.id).epoch,
        .commits = flags & TXN_FLAG_COMMIT};
    w->flush_ms = flags & TXN_FLAG_LAZY ? txn_now_ms(p->deps) + LAZY_MS : 0;

    int rc = task_init(&w->task, p->deps->tasks, TASK_REQUEST, await_commit, w);
    if (rc == 0)
        rc = txn_partition_has_offsets(p->deps, partition)
                 ? decide_offsets(w, producer, flags, history)
                 : append_marker(w, producer, flags, history);
    if (rc < 0) {
        free_write(w);
        return rc;
    }

    void_answers(p->admissions, partition, producer.id);
    void_answers(p->queries, partition, producer.id);
    await_commit(w);
    return 0;
}

static int
marker_flags(const struct txn_mark_call *request)
{
    return (request->commits ? TXN_FLAG_COMMIT : 0) | (request->raises_epoch ? TXN_FLAG_RAISE : 0) |
           (request->is_lazy ? TXN_FLAG_LAZY : 0) | (request->is_loaded ? TXN_FLAG_LOADED : 0);
}

void
txn_participant_serve_mark(
    struct txn_participant *p, struct peer_caller caller, const struct txn_mark_call *request)
{
    const struct txn_partition partition = {request->topic_id, request->partition};
    const struct txn_producer producer = {request->producer_id, request->producer_epoch};
    const struct partition_info *info = txn_partition_info(p->deps, &partition);
    int rc = txn_check_coordinator(p->deps, producer.id, request->coordinator_epoch);
    if (producer.id < 0 || producer.epoch < 0 || producer.epoch > TXN_EPOCH_MAX)
        rc = err_set(BUS_ERR_INVALID_REQUEST, "the marker has an invalid producer");
    else if (!info || info->leader_epoch != request->leader_epoch)
        rc = err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "the partition's leader is changing");

    if (rc == 0)
        rc = write_marker(p, caller, &partition, producer, marker_flags(request), request->history);
    if (rc < 0)
        peer_call_respond(p->deps->calls, caller, rc, NULL);
}

void
txn_participant_serve_flush(
    struct txn_participant *p, struct peer_caller caller, const struct txn_flush_call *request)
{
    for (struct marker_write *w = p->writes; w; w = w->next) {
        if (w->marker.producer_id != request->producer_id || w->flush_ms == 0)
            continue;
        w->flush_ms = 0;
        task_wake(&w->task);
    }
    peer_call_respond(p->deps->calls, caller, 0, NULL);
}

/** Acts on the coordinator's response to the query. */
static int
abort_if_orphan(struct txn_participant *p, struct txn_question *q)
{
    const char *owner = q->call.response.txn_query.owner;
    if (owner && q->owner)
        snprintf(q->owner, TXN_OWNER_BYTES, "%s", owner);

    if (!q->call.response.txn_query.is_orphan)
        return TXN_NOT_ORPHAN;
    return write_marker(p, (struct peer_caller){0}, &q->partition, q->producer, 0,
        q->call.response.txn_query.history);
}

int
txn_participant_abort_orphan(struct txn_participant *p, struct txn_question *q)
{
    if (txn_now_ms(p->deps) < q->retry_ms)
        return TXN_WAIT;

    /* A question that has begun but has no call was voided: the transaction has changed since.
     * There is nothing to abort either if the partition no longer exists. */
    bool is_void = q->list && !q->call.calls;
    if (is_void || !txn_partition_info(p->deps, &q->partition)) {
        txn_question_end(q);
        return TXN_NOT_ORPHAN;
    }

    /* If the state log does not exist, no coordinator can know the transaction. An image that is
     * out of date after a restart does not prove that, so txn_check_image() rejects it. */
    struct txn_route route = txn_route_of(p->deps, q->producer.id);
    bool has_coordinator = route.epoch >= 0;
    begin_question(p->deps, &p->queries, q);
    int rc = has_coordinator ? call_coordinator(p->deps, q, TXN_CALL_QUERY, route.node)
                             : txn_check_image(p->deps);
    if (rc == PEER_CALL_PENDING)
        return TXN_WAIT;

    if (rc == 0 && has_coordinator)
        rc = abort_if_orphan(p, q);
    else if (rc == 0)
        rc = write_marker(
            p, (struct peer_caller){0}, &q->partition, q->producer, 0, (struct bytes){0});

    txn_question_end(q);
    q->retry_ms = txn_now_ms(p->deps) + TXN_RETRY_MS;
    return rc;
}

void
txn_participant_fini(struct txn_participant *p)
{
    MUST(!p->admissions && !p->queries);
    for (struct marker_write *w = p->writes, *next; w; w = next) {
        next = w->next;
        free_write(w);
    }
}
