/* SPDX-License-Identifier: Apache-2.0
 * The entries of transactional ids: their operations, timers and storage.
 *
 * transaction.c has the states of an id. An operation first waits until it can be applied, which
 * may need the markers of the previous transaction. It then changes the state in memory, and waits
 * until the state log has stored that version. Both waits have a time-out.
 *
 * Invariants:
 * - A partition is stored in the entry before a batch for it is admitted.
 * - A decision is stored before its first marker is sent.
 * - Every result of the state machine follows a write, which a deposed coordinator cannot make.
 *   Only a successful admission is exempt.
 *
 * See docs/design/transactions.md.
 */
#include "coordinator/txn/coordinator.h"

#include "base/check.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "coordinator/state_log/job.h"
#include "coordinator/state_log/unusable.h"
#include "coordinator/txn/history.h"
#include "metadata/boot.h"
#include "metrics/metrics.h"
#include "partition/producer_state.h"
#include "protocol/arena.h"
#include "runtime/clock_source.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    COMPLETE_DELAY_MS = 1000, /* the next transaction usually makes that write unnecessary */
    RECONNECT_MS = 10000,     /* for an idle producer to report its id after a restart of busd */
    VALUE_BASE_BYTES = 82,    /* of a TransactionValue, without its strings */
    VALUE_PARTITION_BYTES = 21,
};

static int64_t
setting(const struct txn_deps *deps, enum broker_setting id)
{
    return settings_int(&deps->controller->image.settings, id);
}

static struct txn_entry *
find_entry(const struct txn_coordinator *c, const char *id)
{
    struct txn_entry *e;
    HASH_FIND(hh, c->entries, id, strlen(id), e);
    return e;
}

const struct txn_entry *
txn_coordinator_find(const struct txn_coordinator *c, const char *id)
{
    const struct txn_entry *e = find_entry(c, id);
    return e && e->txn.state != TXN_DEAD ? e : NULL;
}

/** Links or unlinks an entry. An active one moves to the bucket of its current producer id. */
static void
set_active(struct txn_entry *e, bool is_active)
{
    struct txn_coordinator *c = e->coordinator;
    struct txn_entry **bucket = is_active ? &c->buckets[txn_bucket_of(e->txn.producer.id)] : NULL;
    if (bucket == e->bucket)
        return;

    if (e->bucket) {
        DL_DELETE(c->active, e);
        DL_DELETE2(*e->bucket, e, bucket_prev, bucket_next);
    }

    e->bucket = bucket;
    if (bucket) {
        DL_APPEND(c->active, e);
        DL_APPEND2(*bucket, e, bucket_prev, bucket_next);
    }
}

/** Returns the active entry that has this producer id, or NULL. */
static struct txn_entry *
find_active(const struct txn_coordinator *c, int64_t id)
{
    struct txn_entry *e = c->buckets[txn_bucket_of(id)];
    while (e && e->txn.producer.id != id)
        e = e->bucket_next;
    return e;
}

/** Follows a call of the state machine: schedules the write of a change. */
static void
record_changes(struct txn_entry *e)
{
    struct txn_coordinator *c = e->coordinator;
    if (e->txn.decision_version > e->touched_version) {
        e->decided_ms = txn_now_ms(c->deps);
        metrics_add(e->txn.state == TXN_PREPARE_COMMIT ? METRIC_TXN_COMMITS : METRIC_TXN_ABORTS, 1);
    }

    if (e->txn.version > e->touched_version)
        state_log_touch(e->object);
    e->touched_version = e->txn.version;
    set_active(e, e->txn.partitions != NULL);
}

/**
 * Returns true until the last txn_abandon() is stored. The entry must stay active and report no
 * orphan meanwhile, or a leader could abort a transaction that a new coordinator would commit.
 */
static bool
is_abandoning(const struct txn_entry *e)
{
    return state_log_stored_version(e->object) < e->abandon_version;
}

/**
 * Fences the producers after a forced recovery, when the entry may be older than the responses that
 * they have got. A producer could otherwise commit records that it has aborted, or the remainder of
 * a transaction whose start is lost.
 */
static void
fence_if_recovered(struct txn_entry *e)
{
    int32_t epoch = e->coordinator->deps->controller->image.admission.recovery_epoch;
    if (e->recovery_epoch >= epoch)
        return;

    e->recovery_epoch = epoch;
    if (e->txn.state == TXN_DEAD)
        return;

    if (e->txn.admitted_count > 0)
        trace_failure("",
            "transactional id %.100s: aborting the transaction, because the cluster was recovered",
            e->id);
    txn_fence_all(&e->txn);
    record_changes(e);
}

/* ---- operations ------------------------------------------------------------------------------ */

static int
reserve_space(struct txn_entry *e, const char *account, const char *owner, size_t partitions)
{
    size_t bytes =
        VALUE_BASE_BYTES + strlen(owner) + strlen(account) + partitions * VALUE_PARTITION_BYTES;
    size_t rows = e->txn.history.length / TXN_HISTORY_ROW_BYTES + partitions;
    bytes += (rows < TXN_HISTORY_ROWS_MAX ? rows : TXN_HISTORY_ROWS_MAX) * TXN_HISTORY_ROW_BYTES;
    return state_log_reserve_partitions(e->object, account, bytes, partitions) < 0
               ? -BUS_ERR_POLICY_VIOLATION
               : 0;
}

/** Adjusts a random producer id for txn_route_of(), and leaves room for its successors. */
static int64_t
adjust_producer_id(const struct txn_entry *e, int64_t id)
{
    int32_t step = e->txn.id_step;
    id &= ~(INT64_C(1) << (PRODUCER_ID_BITS - 1));
    return id - id % step + step + state_log_partition_for(e->coordinator->deps->state_log, e->id);
}

static int
apply_init(struct txn_entry *e, const struct txn_op *op)
{
    bool is_new = e->txn.state == TXN_DEAD;
    int rc = is_new ? reserve_space(e, op->account, op->principal, 0) : 0;
    if (rc < 0)
        return rc;
    if (is_new && !(e->owner = strdup(op->principal)))
        return err_no_memory();

    /* Leaders accept a producer id only from the user that it was issued to. */
    bool needs_id = is_new || (e->txn.producer.id ^ op->new_id) >> PRODUCER_ID_BITS != 0;
    rc =
        txn_init_producer(&e->txn, op->producer, needs_id ? adjust_producer_id(e, op->new_id) : -1);

    /* A repeated request must not change the settings of a transaction that has begun since. */
    if (rc == 0 && e->txn.admitted_count == 0) {
        e->timeout_ms = op->timeout_ms;
        e->start_time_ms = clock_source_wall_ms(e->coordinator->deps->clock);
        e->connection = e->min_connection = op->connection;
    }
    return rc;
}

static int
apply_add(struct txn_entry *e, const struct txn_op *op)
{
    const struct txn_deps *deps = e->coordinator->deps;
    size_t new_count = 0;
    for (size_t i = 0; op->may_add && i < op->partition_count; i++)
        new_count += !txn_find(&e->txn, &op->partitions[i]);
    int rc = txn_check_producer(&e->txn, op->producer);
    if (rc == 0 && new_count > 0)
        rc = reserve_space(e, op->account, e->owner, HASH_COUNT(e->txn.partitions) + new_count);

    bool was_open = e->txn.admitted_count > 0;
    for (size_t i = 0; rc == 0 && i < op->partition_count; i++)
        rc = txn_admit(&e->txn, &op->partitions[i], op->may_add);
    if (!was_open && e->txn.admitted_count > 0) {
        e->opened_ms = txn_now_ms(deps);
        e->start_time_ms = clock_source_wall_ms(deps->clock);
    }
    return rc;
}

static int
apply_request(struct txn_entry *e, const struct txn_op *op)
{
    /* With V1, the epoch does not separate two transactions, so a delayed EndTxn could end the next
     * one (KAFKA-17754). A request may be delayed if the producer has since used a later
     * connection, or may have used another coordinator. The error closes the connection, because
     * more delayed requests may follow on it. A fenced producer gets its usual error. */
    bool is_v1 = op->type == TXN_OP_ADD || (op->type == TXN_OP_END && op->ending == TXN_ENDING_V1);
    bool may_be_late = op->connection < e->connection || op->connection < e->min_connection;
    if (is_v1 && may_be_late && txn_check_producer(&e->txn, op->producer) == 0)
        return err_set(BUS_ERR_NETWORK_EXCEPTION,
            "since this connection was opened, the producer has used a later one or its "
            "coordinator has changed, so the request may belong to an earlier transaction: "
            "connect again and retry");

    if (op->type == TXN_OP_INIT)
        return apply_init(e, op);
    if (op->type == TXN_OP_END)
        return txn_end(&e->txn, op->producer, op->commits, op->ending);
    return apply_add(e, op);
}

/** Tries to apply an operation, and sets the version for which its response has to wait. */
static void
apply_op(struct txn_entry *e, struct txn_op *op)
{
    const struct txn_deps *deps = e->coordinator->deps;
    fence_if_recovered(e);
    op->rc = is_abandoning(e) ? TXN_WAIT : apply_request(e, op);
    if (op->rc == TXN_WAIT) {
        marker_senders_request_flush(&e->markers);
        return;
    }

    if (op->rc == 0 && op->type == TXN_OP_ADMIT) {
        /* An admission needs no write of its own, because the leader recognizes a deposed
         * coordinator by its epoch. Only the registration and the last decision must be stored. */
        uint64_t added = txn_find(&e->txn, op->partitions)->version;
        op->version = added > e->txn.decision_version ? added : e->txn.decision_version;
    } else {
        /* Write even after an error or a repeated request. This broker may have been deposed, and
         * have an outdated state; then the write fails. */
        op->version = ++e->txn.version;
    }

    op->expires_ms = txn_now_ms(deps) + setting(deps, BROKER_OFFSETS_COMMIT_TIMEOUT_MS);
    if (op->rc < 0) {
        err_save(op->error, sizeof op->error);
        return;
    }

    op->producer = e->txn.producer;
    /* Track the producer's latest connection. An admission comes from a leader instead. */
    if (op->type != TXN_OP_ADMIT && op->connection >= e->connection) {
        e->connection = op->connection;
        e->has_disconnected = false;
        e->boot = op->boot;
    }
}

void
txn_op_cancel(struct txn_op *op)
{
    if (op->entry)
        DL_DELETE(op->entry->ops, op);
    op->entry = NULL;
}

static void
finish_op(struct txn_op *op, int rc)
{
    err_prefix(rc, "transactional id %.100s", op->entry->id);
    txn_op_cancel(op);
    op->done(op, rc);
}

/* Applies an operation if it still waits, and finishes it once it is stored or has timed out. */
static void
advance_op(struct txn_entry *e, struct txn_op *op)
{
    const struct txn_deps *deps = e->coordinator->deps;
    int rc = state_log_ready(deps->state_log, e->id);
    if (rc == 0 && op->rc == TXN_WAIT) {
        apply_op(e, op);
        record_changes(e);
    }

    if (rc < 0)
        finish_op(op, rc);
    else if (op->rc != TXN_WAIT && state_log_stored_version(e->object) >= op->version)
        finish_op(op, err_restore(op->rc, op->error));
    else if (txn_now_ms(deps) < op->expires_ms)
        return;
    else if (op->rc == TXN_WAIT)
        finish_op(op, err_set(BUS_ERR_CONCURRENT_TRANSACTIONS,
                          "the markers of the previous transaction are not committed yet: retry"));
    else
        finish_op(op, err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
                          "the write to " OFFSETS_TOPIC " has timed out: retry"));
}

/* ---- entries --------------------------------------------------------------------------------- */

static void
free_entry(struct txn_entry *e)
{
    struct txn_coordinator *c = e->coordinator;
    while (e->ops)
        finish_op(e->ops, err_set(BUS_ERR_NOT_COORDINATOR,
                              "this broker has ceased to be its coordinator: retry"));

    set_active(e, false);
    HASH_DEL(c->entries, e);
    marker_senders_fini(&e->markers);
    state_log_close(&e->object);
    task_fini(&e->task);
    txn_reset(&e->txn);
    free(e->owner);
    free(e);
}

static bool
has_producer_ended(const struct txn_entry *e)
{
    return e->has_disconnected ||
           boot_has_ended(&e->coordinator->deps->controller->image, &e->boot);
}

/** Returns when the entry changes without a request, or INT64_MAX. */
static int64_t
timer_ms(const struct txn_entry *e)
{
    /* An open transaction is aborted at its time-out, or at once if its producer has ended. In the
     * second case, first wait for the previous markers: an abort before them would leave the
     * transaction to the search for orphans, which usually takes longer. */
    bool has_markers = e->txn.marker_count > 0;
    if (e->txn.admitted_count > 0)
        return e->opened_ms + (has_producer_ended(e) && !has_markers ? 0 : e->timeout_ms);

    if (has_markers || is_abandoning(e) || e->txn.state == TXN_DEAD)
        return INT64_MAX;
    if (txn_is_prepared(&e->txn))
        return e->decided_ms + COMPLETE_DELAY_MS;

    /* An idle id expires. After a load, its producer first gets time to report that it is alive. */
    int64_t lifetime_ms = setting(e->coordinator->deps, BROKER_TRANSACTIONAL_ID_EXPIRATION_MS);
    int64_t expires_ms =
        txn_now_ms(e->coordinator->deps) + lifetime_ms - state_log_idle_ms(e->object);
    if (e->connection == 0)
        expires_ms = max_i64(expires_ms, e->opened_ms + RECONNECT_MS);
    return e->ops ? INT64_MAX : expires_ms;
}

static void
abort_transaction(struct txn_entry *e, const char *reason)
{
    trace_failure(
        "", "transactional id %.100s: aborting the transaction, because %s", e->id, reason);
    if (e->txn.marker_count == 0) {
        txn_abort(&e->txn);
    } else {
        txn_abandon(&e->txn);
        e->abandon_version = e->txn.version;
        metrics_add(METRIC_TXN_ABORTS, 1);
    }
    record_changes(e);
}

static void
on_timer(struct txn_entry *e)
{
    if (e->txn.admitted_count > 0) {
        abort_transaction(e, has_producer_ended(e) ? "its producer has ended"
                                                   : "it has exceeded transaction.timeout.ms");
    } else if (txn_is_prepared(&e->txn)) {
        txn_complete(&e->txn);
        record_changes(e);
    } else {
        txn_reset(&e->txn);
    }
}

static void
run_entry(void *context)
{
    struct txn_entry *e = context;
    int64_t now_ms = txn_now_ms(e->coordinator->deps), deadline_ms = INT64_MAX;
    fence_if_recovered(e);

    /* Send markers only for a stored decision. The senders' tasks run before the response to
     * EndTxn, so the client finds the markers in the local partitions. */
    if (state_log_stored_version(e->object) >= e->txn.decision_version &&
        marker_senders_start(&e->markers) < 0)
        deadline_ms = now_ms + PEER_CALL_POLL_MS;

    for (struct txn_op *op = e->ops, *next; op; op = next) {
        next = op->next;
        advance_op(e, op);
    }

    if (now_ms >= timer_ms(e))
        on_timer(e);

    /* The id has expired, or has never existed. Only in the first case is there a stored entry. */
    if (e->txn.state == TXN_DEAD && !e->ops) {
        if (e->owner)
            state_log_delete(&e->object);
        free_entry(e);
        return;
    }

    deadline_ms = min_i64(deadline_ms, timer_ms(e));
    for (const struct txn_op *op = e->ops; op; op = op->next)
        deadline_ms = min_i64(deadline_ms, op->expires_ms);
    task_set_deadline(&e->task, deadline_ms == INT64_MAX ? -1 : deadline_ms);
}

/** Creates a dead entry. Returns NULL, and sets `*rc`, after a failure. */
static struct txn_entry *
add_entry(struct txn_coordinator *c, const char *id, int *rc)
{
    size_t length = strlen(id);
    struct txn_entry *e = calloc(1, sizeof *e + length + 1);
    if (e) {
        memcpy(e->id, id, length);
        HASH_ADD_KEYPTR(hh, c->entries, e->id, length, e);
    }
    if (!e || !hash_added(&e->hh)) {
        free(e);
        *rc = err_no_memory();
        return NULL;
    }

    e->coordinator = c;
    e->markers = (struct marker_senders){
        .deps = c->deps, .transactional_id = e->id, .txn = &e->txn, .owner = &e->task};
    txn_reset(&e->txn);
    e->touched_version = e->txn.version;

    const struct state_log_key key = {.type = STATE_LOG_TRANSACTION, .name = id};
    if ((*rc = task_init(&e->task, c->deps->tasks, TASK_SYSTEM, run_entry, e)) < 0 ||
        (*rc = state_log_open(c->deps->state_log, &key, e, &e->object)) < 0) {
        free_entry(e);
        return NULL;
    }

    state_log_track_version(e->object, &e->txn.version);
    e->txn.id_step = state_log_partition_count(c->deps->state_log);
    task_wake(&e->task);
    return e;
}

void
txn_coordinator_submit(struct txn_coordinator *c, const char *id, struct txn_op *op)
{
    int rc = 0;
    struct txn_entry *e = find_entry(c, id);
    if (!e &&
        ((rc = state_log_ready(c->deps->state_log, id)) < 0 || !(e = add_entry(c, id, &rc)))) {
        op->done(op, rc);
        return;
    }

    op->entry = e;
    op->rc = TXN_WAIT;
    op->expires_ms = txn_now_ms(c->deps) + TXN_PARK_MS;
    DL_APPEND(e->ops, op);
    task_wake(&e->task);

    /* A request must not overtake those that wait. The first batches of a chain need not wait. */
    if (op == e->ops || op->type == TXN_OP_ADMIT)
        advance_op(e, op);
}

uint64_t
txn_coordinator_on_connect(struct txn_coordinator *c)
{
    return ++c->last_connection;
}

void
txn_coordinator_on_disconnect(struct txn_coordinator *c, const char *id, uint64_t connection)
{
    struct txn_entry *e = find_entry(c, id);
    if (!e || e->connection != connection)
        return;
    /* This remains set, since a batch that is still in flight may open a transaction. */
    e->has_disconnected = true;
    task_wake(&e->task);
}

void
txn_coordinator_check_producers(struct txn_coordinator *c)
{
    for (struct txn_entry *e = c->active; e; e = e->next)
        task_wake(&e->task);
}

/* ---- calls ----------------------------------------------------------------------------------- */

struct admit_call {
    struct txn_op op; /* must be first: the callback casts it back */
    struct txn_coordinator *coordinator;
    struct peer_caller caller;
    struct txn_partition partition;
    bool is_open; /* the producer has an open transaction in the partition */
    int64_t admitted_end;
    char account[];
};

static void
on_admit_done(struct txn_op *op, int rc)
{
    struct admit_call *call = (struct admit_call *)op;
    const struct txn_deps *deps = call->coordinator->deps;
    struct txn_admit_result response = {
        .coordinator_epoch = txn_route_of(deps, op->producer.id).epoch};
    struct txn_entry *e = rc == 0 ? find_active(call->coordinator, op->producer.id) : NULL;
    struct txn_registration *p = e ? txn_find(&e->txn, &call->partition) : NULL;
    if (p) {
        e->offsets_admissions += txn_partition_has_offsets(deps, &call->partition);

        /* Only the coordinator that has added the partition sees all its admissions. */
        if (p->version > 0 && call->admitted_end > p->admitted_end)
            p->admitted_end = call->admitted_end;

        /* If a transaction is open in the partition although no first batch was admitted since the
         * registration, it is an earlier one. That answer is repeated until the leader has ended
         * it, and calls again for a first batch. */
        response.is_orphan = p->is_unwritten = p->is_unwritten && call->is_open;
        response.history = txn_history_find(&e->txn.history, &call->partition);
    }

    peer_call_respond(deps->calls, call->caller, rc, &response);
    free(call);
}

void
txn_coordinator_serve_admit(
    struct txn_coordinator *c, struct peer_caller caller, const struct txn_admit_call *request)
{
    const struct txn_partition partition = {request->topic_id, request->partition};
    size_t length = strlen(request->user);
    struct admit_call *call = NULL;
    int rc = 0;

    /* This broker's metadata may lag behind the leader's. An unknown partition must not be
     * registered: it would be taken for deleted, and get no marker. */
    if (strlen(request->transactional_id) > TXN_ID_BYTES_MAX)
        rc = err_set(BUS_ERR_INVALID_REQUEST, "the transactional id is too long");
    else if (!txn_partition_info(c->deps, &partition))
        rc = err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS, "it does not know the partition yet");
    else if (!(call = calloc(1, sizeof *call + length + 1)))
        rc = err_no_memory();
    if (!call) {
        peer_call_respond(c->deps->calls, caller, rc, NULL);
        return;
    }

    call->op = (struct txn_op){.type = TXN_OP_ADMIT,
        .producer = {request->producer_id, request->producer_epoch},
        .account = memcpy(call->account, request->user, length),
        .partitions = &call->partition,
        .partition_count = 1,
        .may_add = request->may_add,
        .done = on_admit_done};
    call->coordinator = c;
    call->is_open = request->is_open;
    call->admitted_end = request->admitted_end;
    call->caller = caller;
    call->partition = partition;
    txn_coordinator_submit(c, request->transactional_id, &call->op);
}

/** Returns 1 if the transaction of a TXN_CALL_QUERY will get a marker, 0 if not, or an error. */
static int
query_entry(struct txn_entry *e, const struct txn_query_call *request)
{
    const struct txn *txn = &e->txn;
    const struct txn_registration *p =
        txn_find(txn, &(struct txn_partition){request->topic_id, request->partition});
    bool aborts = request->aborts;

    /* A marker is on its way. An administrator cannot turn a commit into an abort. */
    if (p && p->marker != TXN_MARKER_NONE && txn->decided.id == request->producer_id) {
        if (aborts && txn->state == TXN_PREPARE_COMMIT &&
            txn->decided.epoch == request->producer_epoch)
            return err_set(BUS_ERR_INVALID_TXN_STATE,
                "the transaction is committed, and its markers are being written");
        return 1;
    }

    /* Any transaction other than the open one is an orphan, once that fact is stored. */
    if (!p || !p->is_admitted || txn->producer.id != request->producer_id ||
        txn->producer.epoch != request->producer_epoch)
        return is_abandoning(e);

    /* The transaction is open. An abort first gives the previous markers of a chain some time,
     * since it would otherwise have to make an orphan. The leader repeats its query. */
    if (aborts &&
        (txn->marker_count == 0 || txn_now_ms(e->coordinator->deps) >= e->decided_ms + TXN_PARK_MS))
        abort_transaction(e, "an administrator has requested that");
    return 1;
}

/** Searches all entries, which only an orphan makes necessary. Returns like txn_history_find(). */
static struct bytes
find_history(const struct txn_coordinator *c, const struct txn_query_call *request)
{
    for (const struct txn_entry *e = c->entries; e; e = e->hh.next)
        if (e->txn.producer.id == request->producer_id ||
            e->txn.producer.id - e->txn.id_step == request->producer_id)
            return txn_history_find(
                &e->txn.history, &(struct txn_partition){request->topic_id, request->partition});
    return (struct bytes){0};
}

void
txn_coordinator_serve_query(
    struct txn_coordinator *c, struct peer_caller caller, const struct txn_query_call *request)
{
    int64_t id = request->producer_id;
    int32_t count = state_log_partition_count(c->deps->state_log);
    int32_t partition = count > 0 ? (int32_t)(id % count) : 0;
    int rc = state_log_partition_ready(c->deps->state_log, partition);

    struct txn_entry *e = find_active(c, id);
    if (!e && id < INT64_MAX - INT32_MAX) /* the decision may have used up the epochs of `id` */
        e = find_active(c, id + count);

    /* Without an active entry, the transaction is an orphan. But an id whose stored state is
     * unusable may have committed it, so while there is one, only an administrator may abort. */
    if (e && rc == 0)
        rc = query_entry(e, request);
    else if (rc == 0 && !request->aborts)
        rc = state_log_has_unusable(c->deps->state_log, STATE_LOG_TRANSACTIONAL_ID, partition);

    const struct txn_query_result response = {.coordinator_epoch = txn_route_of(c->deps, id).epoch,
        .is_orphan = rc == 0,
        .history = rc == 0 ? find_history(c, request) : (struct bytes){0},
        .owner = e && rc > 0 ? e->owner : NULL};
    peer_call_respond(c->deps->calls, caller, rc < 0 ? rc : 0, &response);
}

/* ---- the state log --------------------------------------------------------------------------- */

static bool
is_valid_producer(int64_t id, int16_t epoch)
{
    return id >= 0 && id < INT64_MAX - INT32_MAX && epoch >= 0 && epoch <= TXN_EPOCH_MAX;
}

static bool
is_valid_value(const struct transaction_value *value)
{
    /* A dead id is stored as a tombstone, and so never appears in a value. */
    if (value->state < TXN_EMPTY || value->state >= TXN_DEAD)
        return false;
    if (value->ending < TXN_ENDING_V1 || value->ending > TXN_ENDING_FORCED)
        return false;
    if (value->timeout_ms <= 0 || value->start_time_ms < 0)
        return false;
    if (value->history.len > 0 && value->history.len % TXN_HISTORY_ROW_BYTES != 0)
        return false;
    if (!is_valid_producer(value->producer_id, value->producer_epoch))
        return false;

    /* The states after ONGOING are PREPARE_* and COMPLETE_*. Only they must have the producer of a
     * decision. */
    bool is_decided = value->state > TXN_ONGOING;
    return !is_decided || is_valid_producer(value->decided_id, value->decided_epoch);
}

static int
check_value(const void *content)
{
    if (!is_valid_value(content))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "a field of the transaction is out of range");
    return 0;
}

static const struct state_log_format value_format = {&transaction_value_schema, check_value};

static int
encode_entry(void *context, void *state, struct buf *out, struct state_log_job *job)
{
    struct txn_entry *e = state;
    const struct txn *txn = &e->txn;
    (void)context;
    (void)job;
    if (txn->state == TXN_DEAD)
        return STATE_LOG_TOMBSTONE;

    struct transaction_value value = {.state = (int8_t)txn->state,
        .producer_id = txn->producer.id,
        .producer_epoch = txn->producer.epoch,
        .previous_id = txn->previous.id,
        .previous_epoch = txn->previous.epoch,
        .decided_id = txn->decided.id,
        .decided_epoch = txn->decided.epoch,
        .ending = (int8_t)txn->ending,
        .timeout_ms = e->timeout_ms,
        .start_time_ms = e->start_time_ms,
        .owner = e->owner,
        .boot = e->boot,
        .recovery_epoch = e->recovery_epoch,
        .history = {.data = txn->history.data, .len = (int32_t)txn->history.length},
        .user = state_log_user(e->object),
        .partitions = calloc(HASH_COUNT(txn->partitions) + 1, sizeof *value.partitions)};
    if (!value.partitions)
        return err_no_memory();
    for (const struct txn_registration *p = txn->partitions; p; p = p->hh.next)
        value.partitions[value.partitions_count++] =
            (struct transaction_value_partition){p->partition.topic_id, p->partition.index};

    int rc = state_log_encode(&(struct state_log_message){&value_format, 0, &value}, out);
    free(value.partitions);
    return rc;
}

static void
on_stored(void *context, void *state)
{
    (void)context;
    run_entry(state);
}

/** Returns true if leaders would send their calls about this producer to the id's coordinator. */
static bool
routes_to(const struct txn_coordinator *c, const char *id, struct txn_producer producer)
{
    const struct state_log *log = c->deps->state_log;
    return producer.id % state_log_partition_count(log) == state_log_partition_for(log, id);
}

static int
restore_entry(struct txn_coordinator *c, const char *id, const struct transaction_value *value)
{
    const struct txn_producer producer = {value->producer_id, value->producer_epoch};
    const struct txn_producer decided = {value->decided_id, value->decided_epoch};

    /* Leaders find the coordinator of a transaction by its producer id, so that id must lead here.
     * The states after ONGOING have a decision, whose producer may be an earlier one. */
    if (!routes_to(c, id, producer) || (value->state > TXN_ONGOING && !routes_to(c, id, decided)))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "its producer id belongs to another coordinator");

    int rc = 0;
    struct txn_entry *e = add_entry(c, id, &rc);
    if (!e || !(e->owner = strdup(value->owner)))
        return e ? err_no_memory() : rc;

    e->txn.state = (enum txn_state)value->state;
    e->txn.ending = (enum txn_ending)value->ending;
    e->txn.producer = producer;
    e->txn.previous = (struct txn_producer){value->previous_id, value->previous_epoch};
    e->txn.decided = decided;
    if (value->history.len > 0)
        buf_put(&e->txn.history, value->history.data, (size_t)value->history.len);
    if (buf_failed(&e->txn.history))
        return err_no_memory();

    /* The producer may have left any existing connection, and been served elsewhere since; see
     * apply_request(). No connection outlasts a restart, so the first load of a single broker needs
     * no limit. */
    if (c->has_unloaded || controller_is_member(c->deps->controller))
        e->min_connection = c->last_connection + 1;

    e->boot = value->boot;
    e->recovery_epoch = value->recovery_epoch;
    e->timeout_ms = value->timeout_ms;
    e->start_time_ms = value->start_time_ms;
    e->opened_ms = e->decided_ms = txn_now_ms(c->deps);

    for (int32_t i = 0; rc == 0 && i < value->partitions_count; i++)
        rc = txn_restore_partition(&e->txn,
            &(struct txn_partition){value->partitions[i].topic_id, value->partitions[i].index});
    record_changes(e);
    return rc;
}

static int
load_entry(void *context, const struct state_log_key *key, struct bytes encoded)
{
    struct transaction_value value;
    struct arena arena;
    arena_init(&arena, STATE_LOG_ARENA_BYTES_MAX);
    int rc = key->suffix.len > 0 ? err_set(BUS_ERR_CORRUPT_MESSAGE, "its key is malformed")
                                 : state_log_decode(&value_format, encoded, &value, &arena);
    if (rc == 0)
        rc = restore_entry(context, key->name, &value);
    arena_fini(&arena);
    return rc;
}

static void
unload_partition(void *context, int32_t partition)
{
    struct txn_coordinator *c = context;
    for (struct txn_entry *e = c->entries, *next; e; e = next) {
        next = e->hh.next;
        if (state_log_partition_for(c->deps->state_log, e->id) != partition)
            continue;
        c->has_unloaded = true;
        free_entry(e);
    }
}

void
txn_coordinator_init(struct txn_coordinator *c, const struct txn_deps *deps)
{
    *c = (struct txn_coordinator){.deps = deps,
        .owner = {
            STATE_LOG_TRANSACTION, load_entry, unload_partition, encode_entry, on_stored, c, NULL}};
}

void
txn_coordinator_fini(struct txn_coordinator *c)
{
    while (c->entries)
        free_entry(c->entries); /* NOLINT(*.Malloc): unlinks the entry */
    MUST(!c->active);
}
