/* SPDX-License-Identifier: Apache-2.0
 * The transitions of a transactional id.
 *
 *     DEAD --init--> EMPTY --first partition--> ONGOING --end or abort--> PREPARE_*
 *                                                  ^                         | markers committed
 *                                                  +--first partition-- COMPLETE_*
 *
 * InitProducerId returns to EMPTY, after aborting an open transaction. In a chain, the partitions
 * stay registered, and the next transaction opens while the state is still PREPARE_*. That saves a
 * write. So admitted_count, and not the state, shows whether a transaction is open.
 *
 * The state holds one decision. No further decision is made, and no partition is added, until all
 * markers of that decision are committed. See docs/design/transactions.md.
 */
#include "coordinator/txn/transaction.h"

#include "base/check.h"
#include "base/err.h"
#include "coordinator/txn/history.h"

#include <inttypes.h>
#include <stdlib.h>

enum { CHAIN_PARTITIONS_MAX = 64 }; /* each decision stores them all, whether it uses them or not */
enum { EPOCH_ALL_FENCED = -2 };     /* in txn.previous; this value is stored */

static bool
is_same(struct txn_producer a, struct txn_producer b)
{
    return a.id == b.id && a.epoch == b.epoch && a.epoch >= 0;
}

bool
txn_is_prepared(const struct txn *txn)
{
    return txn->state == TXN_PREPARE_COMMIT || txn->state == TXN_PREPARE_ABORT;
}

static bool
is_chained(const struct txn *txn)
{
    return txn_is_prepared(txn) && txn->ending == TXN_ENDING_CHAINED;
}

bool
txn_is_unfinished(const struct txn *txn)
{
    return txn->admitted_count > 0 || txn->marker_count > 0;
}

enum txn_state
txn_visible_state(const struct txn *txn)
{
    if (!txn_is_prepared(txn) || txn->marker_count > 0)
        return txn->state;
    if (txn->admitted_count > 0)
        return TXN_ONGOING;
    return txn->state == TXN_PREPARE_COMMIT ? TXN_COMPLETE_COMMIT : TXN_COMPLETE_ABORT;
}

const char *
txn_state_name(enum txn_state state)
{
    static const char *const names[] = {"Empty", "Ongoing", "PrepareCommit", "PrepareAbort",
        "CompleteCommit", "CompleteAbort", "Dead"};
    return names[state];
}

/* ---- partitions ------------------------------------------------------------------------------ */

struct txn_registration *
txn_find(const struct txn *txn, const struct txn_partition *partition)
{
    struct txn_registration *found;
    HASH_FIND(hh, txn->partitions, partition, sizeof *partition, found);
    return found;
}

static struct txn_registration *
add_registration(struct txn *txn, const struct txn_partition *partition)
{
    struct txn_registration *added = calloc(1, sizeof *added);
    if (!added)
        return NULL;
    added->partition = *partition;
    HASH_ADD(hh, txn->partitions, partition, sizeof *partition, added);
    if (hash_added(&added->hh))
        return added;
    free(added);
    return NULL;
}

static void
set_admitted(struct txn *txn, struct txn_registration *partition)
{
    txn->admitted_count += !partition->is_admitted;
    partition->is_admitted = true;
}

/** Enters one of the states that have no partitions. */
static void
enter_idle_state(struct txn *txn, enum txn_state state)
{
    struct txn_registration *partition = txn->partitions, *next;
    HASH_CLEAR(hh, txn->partitions);
    for (; partition; partition = next) {
        next = partition->hh.next;
        free(partition);
    }

    txn->admitted_count = txn->marker_count = 0;
    txn->state = state;
    txn->version++;
}

void
txn_reset(struct txn *txn)
{
    enter_idle_state(txn, TXN_DEAD);
    buf_fini(&txn->history);
    txn->producer = txn->previous = txn->decided = (struct txn_producer){-1, -1};
}

int
txn_restore_partition(struct txn *txn, const struct txn_partition *partition)
{
    if (txn_find(txn, partition) || (txn->state != TXN_ONGOING && !txn_is_prepared(txn)))
        return 0;
    struct txn_registration *added = add_registration(txn, partition);
    if (!added)
        return err_no_memory();

    /* Admissions are not stored, so any registered partition may have batches. */
    if (txn->state == TXN_ONGOING) {
        set_admitted(txn, added);
    } else {
        added->marker = TXN_MARKER_DUE;
        txn->marker_count++;
    }
    return 0;
}

int
txn_admit(struct txn *txn, const struct txn_partition *partition, bool may_add)
{
    bool keeps_partitions = txn->state == TXN_ONGOING || is_chained(txn);
    struct txn_registration *found = keeps_partitions ? txn_find(txn, partition) : NULL;
    if (!found) {
        if (!may_add)
            return err_set(BUS_ERR_TRANSACTION_ABORTABLE,
                "the partition was not added to an open transaction: abort the transaction");
        if (txn->marker_count > 0)
            return TXN_WAIT;

        if (txn_is_prepared(txn) && !keeps_partitions)
            txn_complete(txn);
        if (!(found = add_registration(txn, partition)))
            return err_no_memory();
        txn->state = TXN_ONGOING;
        found->is_unwritten = true;
        found->version = ++txn->version;
    }

    set_admitted(txn, found);
    return 0;
}

/* ---- decisions ------------------------------------------------------------------------------- */

static void
raise_epoch(struct txn *txn)
{
    txn->previous = txn->producer;
    if (txn->producer.epoch < TXN_EPOCH_MAX)
        txn->producer.epoch++;
    else
        txn->producer = (struct txn_producer){txn->producer.id + txn->id_step, 0};
}

static void
decide(struct txn *txn, bool commits, enum txn_ending ending)
{
    MUST(txn->marker_count == 0);
    /* A chain ends when the producer id changes, or when it has collected too many partitions. */
    if (ending == TXN_ENDING_CHAINED && (txn->producer.epoch == TXN_EPOCH_MAX ||
                                            HASH_COUNT(txn->partitions) > CHAIN_PARTITIONS_MAX))
        ending = TXN_ENDING_V2;

    txn->state = commits ? TXN_PREPARE_COMMIT : TXN_PREPARE_ABORT;
    txn->ending = ending;
    txn->decided = txn->producer;
    if (ending != TXN_ENDING_V1)
        raise_epoch(txn);

    /* Only the partitions that this transaction has used need a marker. */
    for (struct txn_registration *p = txn->partitions; p; p = p->hh.next) {
        p->marker = p->is_admitted ? TXN_MARKER_DUE : TXN_MARKER_NONE;
        p->is_admitted = false;
        if (ending == TXN_ENDING_V1)
            txn_history_set_admitted(&txn->history, p);
        p->admitted_end = 0;
    }

    txn->marker_count = txn->admitted_count;
    txn->admitted_count = 0;
    txn->decision_version = ++txn->version;
}

void
txn_abort(struct txn *txn)
{
    decide(txn, false, TXN_ENDING_FORCED);
}

void
txn_abandon(struct txn *txn)
{
    MUST(is_chained(txn));
    /* Clear the range of commits too, or a later commit would extend it over this transaction. */
    for (struct txn_registration *p = txn->partitions; p; p = p->hh.next) {
        p->is_admitted = false;
        txn_history_add(&txn->history, &p->partition, &(struct txn_history){0});
    }

    txn->admitted_count = 0;
    txn->ending = TXN_ENDING_FORCED;
    raise_epoch(txn);
    txn->version++;
}

/** Returns true from txn_fence_all() until the next producer starts. */
static bool
is_fenced_for_all(const struct txn *txn)
{
    return txn->previous.epoch == EPOCH_ALL_FENCED;
}

void
txn_fence_all(struct txn *txn)
{
    MUST(txn->state != TXN_DEAD);
    if (is_fenced_for_all(txn))
        return;

    if (txn->admitted_count > 0 && txn->marker_count == 0)
        txn_abort(txn);
    else if (is_chained(txn))
        txn_abandon(txn);
    else
        raise_epoch(txn);

    /* The lost state may have given out the next epochs, so one step is not enough. Skip them all;
     * the next producer then gets a new producer id. */
    txn->producer.epoch = TXN_EPOCH_MAX;
    txn->previous = (struct txn_producer){-1, EPOCH_ALL_FENCED};
    txn->version++;
}

void
txn_on_marker_committed(struct txn *txn, struct txn_registration *partition, bool has_next)
{
    MUST(partition->marker == TXN_MARKER_SENDING && txn->marker_count > 0);
    partition->marker = TXN_MARKER_NONE;
    txn->marker_count--;
    if (has_next && is_chained(txn))
        set_admitted(txn, partition);
}

void
txn_complete(struct txn *txn)
{
    MUST(txn_is_prepared(txn) && txn->marker_count == 0 && txn->admitted_count == 0);
    enter_idle_state(txn, txn_visible_state(txn));
}

/* ---- requests -------------------------------------------------------------------------------- */

static int
fail_fenced(struct txn_producer producer)
{
    return err_set(BUS_ERR_PRODUCER_FENCED,
        "a newer producer with this transactional id has fenced producer %" PRId64
        " in epoch %d: close the producer",
        producer.id, producer.epoch);
}

static int
fail_recovered(void)
{
    return err_set(BUS_ERR_PRODUCER_FENCED,
        "the producer is fenced, because the cluster was recovered without some brokers, and may "
        "have lost its latest transactions: close the producer, and open a new one");
}

static int
fail_aborted(enum bus_err code)
{
    return err_set(code,
        "busd has aborted the transaction, because it exceeded transaction.timeout.ms, its "
        "producer disconnected, or an administrator requested that: abort the transaction");
}

/** Returns true if the coordinator has ended this producer's transaction, and it may continue. */
static bool
was_aborted(const struct txn *txn, struct txn_producer producer)
{
    return txn->ending == TXN_ENDING_FORCED && txn->state != TXN_EMPTY &&
           txn->state != TXN_ONGOING && is_same(producer, txn->previous);
}

int
txn_check_producer(const struct txn *txn, struct txn_producer producer)
{
    if (is_fenced_for_all(txn))
        return fail_recovered();
    if (is_same(producer, txn->producer))
        return 0;
    if (producer.id < 0 || (producer.id != txn->producer.id && producer.id != txn->previous.id))
        return err_set(BUS_ERR_INVALID_PRODUCER_ID_MAPPING,
            "producer %" PRId64 " does not have this transactional id, which may have expired "
            "(transactional.id.expiration.ms): close the producer",
            producer.id);
    return was_aborted(txn, producer) ? fail_aborted(BUS_ERR_PRODUCER_FENCED)
                                      : fail_fenced(producer);
}

int
txn_init_producer(struct txn *txn, struct txn_producer claimed, int64_t new_id)
{
    MUST(new_id >= 0 || txn->state != TXN_DEAD);

    /* A producer that names its id wants to go on after an error. It must be the current one, or
     * would fence the producer that has replaced it. `previous` is that same producer before its
     * epoch was raised, of which it may not have heard. A dead state has no producer to compare. */
    bool recovers = claimed.id >= 0 && txn->state != TXN_DEAD;
    if (recovers && is_fenced_for_all(txn))
        return fail_recovered();
    if (recovers && !is_same(claimed, txn->producer) && !is_same(claimed, txn->previous))
        return fail_fenced(claimed);

    /* The markers of the last decision are still being written. */
    if (txn->marker_count > 0)
        return TXN_WAIT;

    if (recovers && is_same(claimed, txn->previous))
        return 0; /* the epoch was raised already, by an abort or by this request */

    /* Abort the open transaction, if there is one. The epoch rises in either case. */
    if (txn->admitted_count > 0) {
        txn_abort(txn);
    } else {
        raise_epoch(txn);
        if (new_id >= 0)
            txn->producer = (struct txn_producer){new_id, 0};
        enter_idle_state(txn, TXN_EMPTY);
    }

    /* A new producer fences its predecessor, which must not recover. After an abort, the caller
     * repeats this call when the markers are committed. */
    if (!recovers)
        txn->previous.epoch = -1;
    return txn->marker_count > 0 ? TXN_WAIT : 0;
}

/* Answers an EndTxn for the transaction that is already decided. */
static int
repeat_decision(const struct txn *txn, bool commits)
{
    if (commits == (txn->state == TXN_PREPARE_COMMIT || txn->state == TXN_COMPLETE_COMMIT))
        return 0;

    /* With V1, this abort may refer to a next transaction that has not arrived, or to the committed
     * one, whose response was lost. If it succeeded in the second case, the application would send
     * the committed records again. */
    if (!commits && txn->ending == TXN_ENDING_V1)
        return err_set(BUS_ERR_INVALID_TXN_STATE,
            "cannot abort: the last transaction is committed, and no later one has reached the "
            "coordinator: create a new producer; for librdkafka, see socket.timeout.ms in "
            "shmbus-kafka(7)");
    return err_set(BUS_ERR_INVALID_TXN_STATE, "the transaction is already %s: close the producer",
        commits ? "aborted" : "committed");
}

/** Returns true if an earlier request of this producer has already ended the transaction. */
static bool
is_repeated_end(const struct txn *txn, struct txn_producer producer, enum txn_ending ending)
{
    if (txn->state == TXN_EMPTY || txn->state == TXN_ONGOING)
        return false;

    /* With V2, the decision has raised the epoch, so the request has the previous one. */
    struct txn_producer expected = ending == TXN_ENDING_V1 ? txn->producer : txn->previous;
    return is_same(producer, txn->decided) && is_same(producer, expected);
}

int
txn_end(struct txn *txn, struct txn_producer producer, bool commits, enum txn_ending ending)
{
    bool is_v1 = ending == TXN_ENDING_V1;

    /* The coordinator has already aborted the transaction. The producer's abort succeeds, and a
     * commit of V2 fails with an error that permits one. A commit of V1 is fenced below. */
    if (was_aborted(txn, producer) && !(is_v1 && commits))
        return commits ? fail_aborted(BUS_ERR_TRANSACTION_ABORTABLE) : 0;

    if (is_repeated_end(txn, producer, ending))
        return repeat_decision(txn, commits);

    int rc = txn_check_producer(txn, producer);
    if (rc < 0)
        return rc;

    /* The markers of the last decision are still being written. */
    if (txn->marker_count > 0)
        return TXN_WAIT;

    /* A producer cannot know whether a request that failed has opened the transaction, so it may
     * abort when none is open. With V2, that is a decision like any other, and raises the epoch. */
    if (txn->admitted_count == 0 && is_v1 && !commits)
        return 0;

    /* A commit needs an open transaction, except in a chain, whose admissions are not stored. A
     * request of V1 that gets here without one is a commit, and V1 has no chains. */
    if (txn->admitted_count == 0 && (is_v1 || (commits && !is_chained(txn))))
        return err_set(BUS_ERR_INVALID_TXN_STATE, "no transaction is open: close the producer");

    decide(txn, commits, ending);
    return 0;
}
