/* SPDX-License-Identifier: Apache-2.0
 * The writers' part of a transaction; see txn_state.h.
 */
#include "producer/txn_state.h"

#include "base/err_class.h"
#include "base/lock_check.h"
#include "producer/idempotence.h"
#include "producer/partition_writer.h"
#include "producer/producer.h"

/*
 * A transactional producer always lingers. Only five batches may be in flight, so a batch for each
 * record would cost a flush for every five records. Lingering delays no reader of committed
 * records, because the commit sends the open batches.
 */
enum { LINGER_MS_DEFAULT = 10 };

int
producer_txn_init(struct bus_producer *producer)
{
    struct settings *settings = &producer->settings;
    if (!*settings->transactional_id)
        return 0;

    if (settings->direct == SETTING_DIRECT_REQUIRE)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "transactional.id conflicts with direct=require: only busd appends to a transaction");
    if (settings->enable_idempotence == SETTING_IDEMPOTENCE_FALSE)
        return err_set(
            BUS_ERR_INVALID_CONFIG, "transactional.id conflicts with enable.idempotence=false");

    settings->enable_idempotence = SETTING_IDEMPOTENCE_TRUE;
    settings->direct = SETTING_DIRECT_NEVER;
    if (settings->linger_ms <= 0)
        settings->linger_ms = LINGER_MS_DEFAULT;
    producer->txn.id = settings->transactional_id;
    return 0;
}

bool
producer_txn_has_writer(const struct partition_writer *writer)
{
    MUST_HOLD(&writer->topic->producer->lock);

    const struct bus_producer *producer = writer->topic->producer;
    return producer->txn.id && writer->idempotence.sequence > 0 &&
           writer->idempotence.producer_id == producer->idempotence.producer_id &&
           writer->idempotence.epoch == producer->idempotence.first_epoch;
}

int
producer_txn_join(struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct bus_producer *producer = writer->topic->producer;
    const struct producer_txn *txn = &producer->txn;

    pthread_mutex_lock(&producer->lock);
    int rc = txn->phase == TXN_PHASE_OPEN && txn->error == 0 ? 0 : producer_txn_reject(txn);

    /* The writer's first batch in a transaction starts that epoch's sequence numbers. */
    if (rc == 0 && !producer_txn_has_writer(writer))
        idempotence_join_epoch(writer);
    pthread_mutex_unlock(&producer->lock);
    return rc;
}

bool
producer_txn_is_fatal(int rc)
{
    return rc == -BUS_ERR_PRODUCER_FENCED || rc == -BUS_ERR_INVALID_PRODUCER_ID_MAPPING ||
           rc == -BUS_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
}

bool
producer_txn_fail(struct bus_producer *producer, int rc)
{
    struct producer_txn *txn = &producer->txn;

    /* The leader cannot distinguish the two causes. The coordinator's response to an abort does. */
    if (rc == -BUS_ERR_INVALID_PRODUCER_EPOCH)
        err_set(BUS_ERR_INVALID_PRODUCER_EPOCH,
            "a newer producer has fenced this one, or busd has ended the transaction");

    pthread_mutex_lock(&producer->lock);
    bool is_aborting = txn->phase == TXN_PHASE_ABORTING;
    if (txn->error == 0 && !is_aborting) {
        txn->error = rc;
        err_save(txn->error_text, sizeof txn->error_text);
    }
    pthread_mutex_unlock(&producer->lock);

    if (!is_aborting)
        err_hint(rc, producer_txn_is_fatal(rc) ? "close the producer" : "abort the transaction");
    return !is_aborting;
}

/* Returns true if the same transaction may succeed after an abort. */
static bool
is_repeatable(int rc)
{
    switch (-rc) {
    case BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION:
        return false;
    case BUS_ERR_TRANSACTION_ABORTABLE:
    case BUS_ERR_INVALID_TXN_STATE:
    case BUS_ERR_INVALID_PRODUCER_EPOCH:
    case BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER:
    case BUS_ERR_UNKNOWN_PRODUCER_ID:
    case BUS_ERR_ILLEGAL_GENERATION:
    case BUS_ERR_UNKNOWN_MEMBER_ID:
    case BUS_ERR_STALE_MEMBER_EPOCH:
    case BUS_ERR_FENCED_MEMBER_EPOCH:
    case BUS_ERR_GROUP_ID_NOT_FOUND:
    case BUS_ERR_REBALANCE_IN_PROGRESS:
        return true;
    default:
        return err_is_retriable(rc);
    }
}

int
producer_txn_reject(const struct producer_txn *txn)
{
    static const char *const texts[] = {
        [TXN_PHASE_NEW] = "no transaction is open: begin one, and retry",
        [TXN_PHASE_READY] = "no transaction is open: begin one, and retry",
        [TXN_PHASE_OPEN] = "a transaction is already open: commit or abort it first",
        [TXN_PHASE_PREPARING] = "a commit has not finished: retry it, or abort the transaction",
        [TXN_PHASE_COMMITTING] = "a commit may have taken effect: retry it, or close the producer",
        [TXN_PHASE_ABORTING] = "an abort has not finished: retry it, or close the producer",
    };

    if (txn->error == 0)
        return err_set(
            BUS_ERR_INVALID_TXN_STATE, "transactional id %s: %s", txn->id, texts[txn->phase]);

    /* Shorten the cause and the id, so that the hint fits. busd's text may have the hint
     * already. */
    enum bus_err code = (enum bus_err)(-txn->error);
    int rc =
        err_prefix(err_set(code, "%.320s", txn->error_text), "transactional id %.100s", txn->id);

    if (txn->phase == TXN_PHASE_FATAL || producer_txn_is_fatal(rc))
        return err_hint(rc, "close the producer");
    err_hint(rc, "abort the transaction");
    /* Applications repeat a transaction after TRANSACTION_ABORTABLE. A lasting cause, such as a
     * missing right, keeps its own code, or they would repeat it for ever. */
    return is_repeatable(rc)
               ? err_set(BUS_ERR_TRANSACTION_ABORTABLE, "%s, and repeat it", err_text())
               : err_set(code, "%s, and correct the cause before repeating it", err_text());
}
