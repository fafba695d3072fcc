/* SPDX-License-Identifier: Apache-2.0
 * Beginning, committing and aborting transactions, with the protocol of KIP-890: a partition joins
 * with its first batch, and EndTxn returns the producer id and the epoch of the next transaction.
 *
 * A commit has two steps, each of which takes one flush. First the batches, the offsets and the
 * records that were read reach stable storage, in parallel. Then the coordinator stores the
 * decision. A call that times out leaves its phase set, and the next one continues there.
 *
 *     NEW        -> READY       InitProducerId has succeeded
 *     READY      -> OPEN        bus_transaction_begin()
 *     OPEN       -> PREPARING   a commit begins; the writers start no more batches
 *     PREPARING  -> COMMITTING  the first step has succeeded
 *     COMMITTING -> READY       the coordinator has stored the commit
 *     COMMITTING -> PREPARING   the coordinator has rejected it, and an abort must follow
 *     OPEN, PREPARING -> ABORTING -> READY
 *
 * Any other permanent error of InitProducerId or EndTxn leads to FATAL. A failed batch leaves the
 * phase unchanged and sets txn.error, which rules out a commit.
 *
 * Only the thread inside one of these calls changes the phase, the id and the epoch, so it reads
 * them without producer->lock.
 *
 * The design is in docs/design/libbus.md, and the coordinator's in docs/design/transactions.md.
 */
#include "base/math.h"
#include "consumer/commit.h"
#include "process/fork.h"
#include "producer/producer.h"
#include "transaction/input.h"

#include <stdlib.h>

static _Atomic uint64_t last_serial; /* relaxed: it publishes nothing */

struct transaction {
    uint64_t serial; /* identifies the producer, also after it is closed */
    bool is_busy;    /* a call is running; under producer->lock */
    struct coordinator_link link;
    struct used_name name;
    struct txn_input input;
    uintptr_t consumer; /* of the unfinished commit; only for comparison */
    uint64_t batches;   /* that the producer had written when the transaction began */
};

/* Changes the phase, and replaces the failure with `error` and this thread's error text. */
static void
set_state(struct bus_producer *producer, enum txn_phase phase, int error)
{
    pthread_mutex_lock(&producer->lock);
    producer->txn.phase = phase;
    producer->txn.error = error;
    if (error < 0)
        err_save(producer->txn.error_text, sizeof producer->txn.error_text);
    pthread_mutex_unlock(&producer->lock);
}

static int
get_failure(struct bus_producer *producer)
{
    pthread_mutex_lock(&producer->lock);
    int rc = producer->txn.error;
    pthread_mutex_unlock(&producer->lock);
    return rc;
}

static int
reject_call(struct bus_producer *producer)
{
    pthread_mutex_lock(&producer->lock);
    int rc = producer_txn_reject(&producer->txn);
    pthread_mutex_unlock(&producer->lock);
    return rc;
}

/* Returns the error for a call that has run out of time or, for any other `rc`, is fatal. */
static int
fail_call(struct bus_producer *producer, int rc)
{
    static const char *const hints[TXN_PHASE_FATAL] = {
        [TXN_PHASE_NEW] = "retry the call",
        [TXN_PHASE_PREPARING] = "retry the commit, or abort the transaction",
        [TXN_PHASE_COMMITTING] =
            "the commit may have taken effect, so retry it or close the producer",
        [TXN_PHASE_ABORTING] = "retry the abort, or close the producer",
    };

    if (rc == -BUS_ERR_TIMED_OUT) {
        rc = conn_explain_timeout(producer->bus->conn, rc);
        return err_set((enum bus_err)(-rc), "transactional id %.100s: %.320s: %s", producer->txn.id,
            err_text(), hints[producer->txn.phase]);
    }

    set_state(producer, TXN_PHASE_FATAL, rc);
    return reject_call(producer);
}

static uint64_t
count_batches(struct bus_producer *producer)
{
    struct bus_producer_counters counters;
    bus_producer_get_counters(producer, &counters);
    return counters.batches;
}

/* Returns 0 or TIMED_OUT. The writers record any other failure in the transaction. */
static int
await_batches(struct bus_producer *producer, int64_t deadline_ns)
{
    int64_t left_ms = (deadline_ns - clock_mono_ns()) / NS_PER_MS;
    int rc = bus_flush(producer, left_ms > INT32_MAX ? -1 : (int)max_i64(left_ms, 0));

    /* This code may be the timeout of the flush, or the failure of a batch. */
    if (rc == -BUS_ERR_INCONSISTENT_CLUSTER_ID)
        rc = bus_flush_step(producer, &(uint64_t){0}, 0);
    return rc == -BUS_ERR_TIMED_OUT ? rc : 0;
}

/* ---- requests -------------------------------------------------------------------------------- */

static int
set_epoch(struct bus_producer *producer, int64_t id, int16_t epoch)
{
    if (id < 0 || epoch < 0)
        return err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "the response from busd has no producer id");
    pthread_mutex_lock(&producer->lock);
    producer->idempotence.producer_id = id;
    producer->idempotence.first_epoch = epoch;
    pthread_mutex_unlock(&producer->lock);
    return 0;
}

static int16_t
init_error(const void *response)
{
    return ((const struct init_producer_id_response *)response)->error_code;
}

/* Keeps the id from expiring while the producer is idle. */
static void
report_id(struct bus_producer *producer)
{
    struct positions *positions = &producer->bus->positions;
    producer->txn.calls->name.text = producer->txn.id;
    positions_add_name(positions, &producer->txn.calls->name);
    positions_start(positions);
    positions_report_now(positions);
}

static int
init_producer_id(struct bus_producer *producer, int64_t deadline_ns)
{
    if (producer->txn.phase != TXN_PHASE_NEW)
        return producer->txn.phase == TXN_PHASE_FATAL ? reject_call(producer) : 0;

    const struct init_producer_id_request request = {.transactional_id = producer->txn.id,
        .transaction_timeout_ms = (int32_t)producer->settings.transaction_timeout_ms,
        .producer_id = -1,
        .producer_epoch = -1,
        .abort_on_disconnect = true};
    const struct routed_call call = {API_INIT_PRODUCER_ID, &request, 0, init_error};

    struct conn_response *response = NULL;
    int rc = link_call(&producer->txn.calls->link, producer->txn.id, &call, deadline_ns, &response);
    if (rc == 0) {
        const struct init_producer_id_response *body = response->message;
        rc = body->error_code ? conn_server_error(body->error_code, body->error_message)
                              : set_epoch(producer, body->producer_id, body->producer_epoch);
    }
    conn_response_free(&response);
    if (rc < 0)
        return fail_call(producer, rc);

    report_id(producer);
    set_state(producer, TXN_PHASE_READY, 0);
    return 0;
}

static int16_t
end_error(const void *response)
{
    return ((const struct end_txn_response *)response)->error_code;
}

static int
end_txn(struct bus_producer *producer, bool commits, int64_t deadline_ns)
{
    const struct end_txn_request request = {.transactional_id = producer->txn.id,
        .producer_id = producer->idempotence.producer_id,
        .producer_epoch = producer->idempotence.first_epoch,
        .committed = commits,
        .abort_on_disconnect = true,
        .chain = commits};
    const struct routed_call call = {API_END_TXN, &request, 0, end_error};

    struct conn_response *response = NULL;
    int rc = link_call(&producer->txn.calls->link, producer->txn.id, &call, deadline_ns, &response);
    if (rc == 0) {
        const struct end_txn_response *body = response->message;
        rc = body->error_code ? conn_server_error(body->error_code, body->error_message)
                              : set_epoch(producer, body->producer_id, body->producer_epoch);
    }
    conn_response_free(&response);
    return rc;
}

/* ---- committing ------------------------------------------------------------------------------ */

/*
 * Records that the consumer's positions depend on this producer's transaction. Returns false if
 * another producer has left them in doubt: its commit or its successor may have moved the offsets,
 * so a commit could skip records, and a rewind could repeat some.
 */
static bool
claim_consumer(const struct bus_producer *producer, struct bus_consumer *consumer)
{
    if (consumer->rewind.producer == 0)
        consumer->rewind.producer = producer->txn.calls->serial;
    return consumer->rewind.producer == producer->txn.calls->serial;
}

static int
check_consumer(const struct bus_producer *producer, struct bus_consumer *consumer)
{
    if (!claim_consumer(producer, consumer))
        return err_set(BUS_ERR_WRONG_STATE, "its consumer must be closed, because another producer "
                                            "has neither committed nor rewound it");
    int rc = commit_check_group(consumer);
    if (rc < 0)
        return rc;

    /* Turn automatic commits off before the check. Otherwise closing a rejected consumer would
     * commit records whose output is aborted. */
    consumer->autocommit.mode = AUTOCOMMIT_OFF;
    if (consumer->settings.isolation_level != SETTING_READ_COMMITTED ||
        consumer->settings.enable_auto_commit)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "its consumer needs isolation.level=read_committed and enable.auto.commit=false");
    return 0;
}

/* Ends the sending of records, and starts to store the offsets. */
static void
start_commit(struct bus_producer *producer, struct bus_consumer *consumer,
    const struct bus_assignment *offsets, size_t count)
{
    struct transaction *calls = producer->txn.calls;
    /* Unlike set_state(), keep the failure that a writer may have recorded. */
    pthread_mutex_lock(&producer->lock);
    producer->txn.phase = TXN_PHASE_PREPARING;
    pthread_mutex_unlock(&producer->lock);

    calls->consumer = (uintptr_t)consumer;
    calls->link.attempts = 0;
    if (!consumer)
        return;

    calls->input.request.transactional_id = producer->txn.id;
    calls->input.request.producer_id = producer->idempotence.producer_id;
    calls->input.request.producer_epoch = producer->idempotence.first_epoch;

    int rc = check_consumer(producer, consumer);
    if (rc == 0 && get_failure(producer) == 0)
        rc = txn_input_start(&calls->input, consumer, offsets, count);
    if (rc < 0)
        producer_txn_fail(producer, rc);
}

/*
 * Returns the error for a transaction that has failed. A leader cannot know whether a stale epoch
 * was fenced or has timed out. The coordinator's response to an abort shows that.
 */
static int
explain_failure(struct bus_producer *producer, int64_t deadline_ns)
{
    int rc = get_failure(producer);
    if (rc != -BUS_ERR_INVALID_PRODUCER_EPOCH && !producer_txn_is_fatal(rc))
        return reject_call(producer);

    rc = end_txn(producer, false, deadline_ns);
    if (rc < 0)
        return fail_call(producer, rc);

    /* The abort has succeeded, so the producer is not fenced. The application must still call
     * bus_transaction_abort(), which discards the records and rewinds the consumer. */
    set_state(producer, TXN_PHASE_PREPARING,
        err_set(BUS_ERR_TRANSACTION_ABORTABLE,
            "busd has ended the transaction, as it does after transaction.timeout.ms, when the "
            "connection is lost, or for an administrator"));
    return reject_call(producer);
}

/*
 * The first step of a commit: waits for the batches, the offsets and the records that were read. A
 * writer may record a failure at any time, so that is checked around each wait.
 */
static int
prepare(struct bus_producer *producer, struct bus_consumer *consumer, int64_t deadline_ns)
{
    int rc = get_failure(producer) == 0 ? await_batches(producer, deadline_ns) : 0;
    if (rc == 0 && consumer && get_failure(producer) == 0)
        rc = txn_input_await(&producer->txn.calls->input, consumer, deadline_ns);

    if (rc == -BUS_ERR_TIMED_OUT)
        return fail_call(producer, rc);
    if (rc < 0)
        producer_txn_fail(producer, rc);

    if (get_failure(producer) < 0)
        return explain_failure(producer, deadline_ns);
    set_state(producer, TXN_PHASE_COMMITTING, 0);
    return 0;
}

static int
commit(struct bus_producer *producer, struct bus_consumer *consumer, int64_t deadline_ns)
{
    struct transaction *calls = producer->txn.calls;
    enum txn_phase phase = producer->txn.phase;
    if (phase != TXN_PHASE_PREPARING && phase != TXN_PHASE_COMMITTING)
        return reject_call(producer);
    /* A retry continues with the offsets of the first attempt, which belong to that consumer. */
    if (calls->consumer != (uintptr_t)consumer)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "a commit has not finished: retry it with the consumer that it began with");

    int rc = phase == TXN_PHASE_PREPARING ? prepare(producer, consumer, deadline_ns) : 0;
    if (rc < 0)
        return rc;

    /* The coordinator learns of a transaction from its first batch or offset, so an empty one needs
     * no EndTxn. */
    if (calls->input.is_stored || count_batches(producer) != calls->batches)
        rc = end_txn(producer, true, deadline_ns);

    if (rc == -BUS_ERR_TRANSACTION_ABORTABLE) {
        set_state(producer, TXN_PHASE_PREPARING, rc);
        return reject_call(producer);
    }

    /* If EndTxn was sent more than once, an attempt whose response was lost may have succeeded. For
     * a timeout, fail_call() says so itself. */
    if (rc != -BUS_ERR_TIMED_OUT && calls->link.attempts > 1)
        err_prefix(rc, "the commit may have taken effect");
    if (rc < 0)
        return fail_call(producer, rc);

    if (consumer) {
        txn_input_committed(&calls->input, consumer);
        consumer->rewind.producer = 0;
    }
    set_state(producer, TXN_PHASE_READY, 0);
    return 0;
}

/* ---- aborting -------------------------------------------------------------------------------- */

/* The abort raises the epoch, so it need not wait for the batches and offsets in flight. */
static int
abort_open(struct bus_producer *producer, int64_t deadline_ns)
{
    enum txn_phase phase = producer->txn.phase;
    if (phase == TXN_PHASE_NEW || phase == TXN_PHASE_READY)
        return 0;
    if (phase == TXN_PHASE_COMMITTING || phase == TXN_PHASE_FATAL)
        return reject_call(producer);

    set_state(producer, TXN_PHASE_ABORTING, 0);
    producer_discard_records(producer);
    int rc = await_batches(producer, deadline_ns);

    if (rc == 0)
        rc = end_txn(producer, false, deadline_ns);
    if (rc < 0)
        return fail_call(producer, rc);
    set_state(producer, TXN_PHASE_READY, 0);
    return 0;
}

/* If the abort fails, the disconnect or transaction.timeout.ms has the same effect. */
static void
close_calls(struct bus_producer *producer, int timeout_ms)
{
    struct transaction *calls = producer->txn.calls;
    (void)abort_open(producer, poll_deadline_ns(timeout_ms));
    producer_discard_records(producer);

    txn_input_fini(&calls->input);
    link_close(&calls->link);
    positions_remove_name(&producer->bus->positions, &calls->name);
    free(calls);
}

/* ---- the public calls ------------------------------------------------------------------------ */

/* Makes the caller the only thread in these calls, until leave_call(). */
static int
enter_call(struct bus_producer *producer, const struct bus_consumer *consumer)
{
    struct producer_txn *txn = &producer->txn;
    if (fork_is_inherited(producer->fork_depth) ||
        (consumer && fork_is_inherited(consumer->fork_depth)))
        return fork_error();
    if (!txn->id)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "the producer is not transactional: close it, and open one with a transactional.id");

    int rc = 0;
    pthread_mutex_lock(&producer->lock);
    if (!txn->calls && (txn->calls = calloc(1, sizeof *txn->calls))) {
        txn->calls->serial = atomic_fetch_add_explicit(&last_serial, 1, memory_order_relaxed) + 1;
        txn->calls->link.bus = producer->bus;
        txn->calls->link.type = COORDINATOR_OF_TRANSACTION;
        txn_input_init(&txn->calls->input, producer->bus);
        txn->close = close_calls;
    }

    if (!txn->calls)
        rc = err_no_memory();
    else if (txn->calls->is_busy)
        rc = err_set(BUS_ERR_WRONG_STATE,
            "another call is beginning or ending a transaction: retry when it has returned");
    else
        txn->calls->is_busy = true;
    pthread_mutex_unlock(&producer->lock);
    return rc;
}

static int
leave_call(struct bus_producer *producer, int rc)
{
    pthread_mutex_lock(&producer->lock);
    producer->txn.calls->is_busy = false;
    pthread_mutex_unlock(&producer->lock);
    return rc;
}

/*
 * Prepares the producer for a new transaction. A destructor whose abort has timed out cannot repeat
 * it, and the producer would stay unusable after the return of busd. So this finishes that abort.
 */
static int
make_ready(struct bus_producer *producer, int64_t deadline_ns)
{
    int rc = producer->txn.phase == TXN_PHASE_ABORTING ? abort_open(producer, deadline_ns) : 0;
    return rc < 0 ? rc : init_producer_id(producer, deadline_ns);
}

int
bus_transaction_init(struct bus_producer *producer, int timeout_ms)
{
    int rc = enter_call(producer, NULL);
    if (rc < 0)
        return rc;
    return leave_call(producer, make_ready(producer, poll_deadline_ns(timeout_ms)));
}

int
bus_transaction_begin(struct bus_producer *producer)
{
    int rc = enter_call(producer, NULL);
    if (rc < 0)
        return rc;

    rc = make_ready(producer, poll_deadline_ns((int)producer->settings.max_block_ms));
    if (rc == 0 && producer->txn.phase != TXN_PHASE_READY)
        rc = reject_call(producer);

    if (rc == 0) {
        txn_input_clear(&producer->txn.calls->input);
        producer->txn.calls->batches = count_batches(producer);
        set_state(producer, TXN_PHASE_OPEN, 0);
    }
    return leave_call(producer, rc);
}

int
bus_transaction_commit_offsets(struct bus_producer *producer, struct bus_consumer *consumer,
    const struct bus_assignment *offsets, size_t count, int timeout_ms)
{
    int64_t deadline_ns = poll_deadline_ns(timeout_ms);
    if (offsets && !consumer)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "offsets need a consumer: retry with one");
    int rc = enter_call(producer, consumer);
    if (rc < 0)
        return rc;

    if (producer->txn.phase == TXN_PHASE_OPEN)
        start_commit(producer, consumer, offsets, count);
    return leave_call(producer, commit(producer, consumer, deadline_ns));
}

int
bus_transaction_commit(struct bus_producer *producer, struct bus_consumer *consumer, int timeout_ms)
{
    return bus_transaction_commit_offsets(producer, consumer, NULL, 0, timeout_ms);
}

int
bus_transaction_abort(struct bus_producer *producer, struct bus_consumer *consumer, int timeout_ms)
{
    int rc = enter_call(producer, consumer);
    if (rc < 0)
        return rc;

    rc = abort_open(producer, poll_deadline_ns(timeout_ms));

    /* An abort that has begun cannot turn into a commit, so rewind even if the call has timed
     * out. */
    if (consumer && claim_consumer(producer, consumer) &&
        (rc == 0 || producer->txn.phase == TXN_PHASE_ABORTING))
        rewind_readers(consumer);
    return leave_call(producer, rc);
}
