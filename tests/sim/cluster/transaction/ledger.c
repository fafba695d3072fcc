/* SPDX-License-Identifier: Apache-2.0
 * The transactions and their records.
 */
#include "sim/cluster/transaction/ledger.h"

#include "base/array.h"
#include "base/check.h"
#include "record/transactions.h"
#include "sim/cluster/checks/history.h"

#include <inttypes.h>
#include <stdlib.h>

static struct sim_txn **txns;
static size_t txn_count, txn_capacity;

static struct record_array {
    struct sim_record **items;
    size_t count, capacity;
} records, by_offset[TOPICS]; /* the latter have NULL where nothing was acknowledged */

static int64_t group_offsets[STAGES] = {-1, -1, -1};

static void
put_record(struct record_array *array, size_t index, struct sim_record *record)
{
    MUST(ARRAY_RESERVE(array->items, array->capacity, index + 1));
    while (array->count <= index)
        array->items[array->count++] = NULL;
    array->items[index] = record;
}

static bool
is_committed(const struct sim_record *record)
{
    return record && record->txn->status == SIM_TXN_COMMITTED;
}

bool
ledger_is_strict(void)
{
    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++)
        if (sim_history_may_lose(topic) || sim_history_has_excused_commit(topic))
            return false;
    return true;
}

struct sim_txn *
ledger_add_txn(int64_t producer_id, int64_t timeout_ms)
{
    struct sim_txn *txn = malloc(sizeof *txn);
    MUST(txn && ARRAY_RESERVE(txns, txn_capacity, txn_count + 1));
    *txn = (struct sim_txn){.number = (int32_t)txn_count,
        .producer_id = producer_id,
        .began_ms = sim_now(),
        .timeout_ms = timeout_ms};
    return txns[txn_count++] = txn;
}

struct sim_record *
ledger_add_record(struct sim_txn *txn, int topic, int stage, int32_t key)
{
    struct sim_record *record = malloc(sizeof *record);
    MUST(record);
    *record = (struct sim_record){(int32_t)records.count, txn, topic, stage, key, -1, NULL, false};
    put_record(&records, records.count, record);
    return record;
}

void
ledger_acknowledge(struct sim_record *record, int64_t offset)
{
    MUST(offset >= 0);
    record->offset = offset;
    put_record(&by_offset[record->topic], (size_t)offset, record);
}

struct sim_txn *
ledger_txn(int32_t number)
{
    MUST((size_t)number < txn_count);
    return txns[number];
}

const struct sim_txn *
ledger_registered_txn(int64_t producer_id)
{
    for (size_t i = txn_count; i > 0; i--)
        if (txns[i - 1]->producer_id == producer_id && txns[i - 1]->is_registered)
            return txns[i - 1];
    return NULL;
}

struct sim_record *
ledger_record_in(const uint8_t *batch, const struct batch_header *header)
{
    if (!batch_has_txn_records(header))
        return NULL;
    size_t number = (size_t)sim_batch_value(batch, batch_bytes(header)).sequence;
    MUST(number < records.count);
    return records.items[number];
}

static void
consume_inputs(const struct sim_txn *txn)
{
    for (int i = 0; i < txn->input_count; i++) {
        struct sim_record *input = txn->inputs[i];
        SIM_MUST(!input->consumer,
            "exactly once: %s: transactions %d and %d have both processed offset %" PRId64,
            sim_topic_name(input->topic), input->consumer ? input->consumer->number : -1,
            txn->number, input->offset);

        input->consumer = txn;
        if (group_offsets[input->stage] <= input->offset)
            group_offsets[input->stage] = input->offset + 1;
    }
}

void
ledger_decide(struct sim_txn *txn, bool commits, const char *witness)
{
    enum sim_txn_status status = commits ? SIM_TXN_COMMITTED : SIM_TXN_ABORTED;
    const char *verb = commits ? "committed" : "aborted";
    if (txn->status == status || !ledger_is_strict())
        return;

    SIM_TRACE("transaction %d has %s according to %s", txn->number, verb, witness);
    sim_digest(cluster.sim, (uint64_t)txn->number);

    SIM_MUST(txn->status == SIM_TXN_UNKNOWN,
        "atomicity: transaction %d has %s according to %s, but not according to %s", txn->number,
        verb, witness, txn->witness);
    SIM_MUST(!commits || txn->requests_commit,
        "atomicity: transaction %d has committed according to %s, although that was not requested",
        txn->number, witness);
    SIM_MUST(!commits || !txn->is_fenced,
        "ordering: transaction %d of a fenced producer has committed according to %s", txn->number,
        witness);

    txn->status = status;
    txn->witness = witness;
    if (commits)
        consume_inputs(txn);
}

void
ledger_deliver(struct sim_record *record, int32_t node, int64_t offset)
{
    const struct sim_txn *txn = record->txn;
    SIM_MUST((txn->requests_commit && txn->status != SIM_TXN_ABORTED && record->offset == offset) ||
                 !ledger_is_strict(),
        "isolation: %s: node %d delivers offset %" PRId64
        ", which transaction %d has not committed",
        sim_topic_name(record->topic), node, offset, txn->number);
    ledger_decide(record->txn, true, "a reader");
}

const struct sim_record *
ledger_committed_at(int topic, int64_t offset)
{
    const struct record_array *log = &by_offset[topic];
    return (size_t)offset < log->count && is_committed(log->items[offset]) ? log->items[offset]
                                                                           : NULL;
}

bool
ledger_is_replaced(const struct sim_record *record)
{
    const struct record_array *log = &by_offset[record->topic];
    if (!sim_is_compacted(record->topic) || record->key == KEY_UNIQUE)
        return false;

    for (size_t i = (size_t)record->offset + 1; i < log->count; i++)
        if (is_committed(log->items[i]) && log->items[i]->key == record->key)
            return true;
    return false;
}

bool
ledger_must_remain(int topic, int64_t offset)
{
    const struct sim_record *record = ledger_committed_at(topic, offset);
    return record && !record->is_tombstone && !ledger_is_replaced(record);
}

void
ledger_check_gap(int topic, int32_t node, int64_t offset, int64_t end_offset)
{
    const struct record_array *log = &by_offset[topic];
    for (; offset < end_offset && (size_t)offset < log->count; offset++) {
        const struct sim_record *record = log->items[offset];
        if (ledger_must_remain(topic, offset))
            SIM_MUST(!ledger_is_strict(),
                "isolation: %s: node %d omits offset %" PRId64 " of the committed transaction %d",
                sim_topic_name(topic), node, offset, record->txn->number);
    }
}

int64_t
ledger_committed_end(int topic)
{
    size_t end = by_offset[topic].count;
    while (end > 0 && !is_committed(by_offset[topic].items[end - 1]))
        end--;
    return (int64_t)end;
}

int64_t
ledger_group_offset(int stage)
{
    return group_offsets[stage];
}

bool
ledger_lacks_output(void)
{
    for (size_t i = records.count; i > 0; i--) {
        const struct sim_record *record = records.items[i - 1];
        if (is_committed(record) && record->stage != STAGE_NONE && !record->consumer)
            return ledger_is_strict() && !cluster.has_retention;
    }
    return false;
}

void
ledger_trace(void)
{
    int counts[SIM_TXN_ABORTED + 1] = {0}, with_offsets = 0;
    for (size_t i = 0; i < txn_count; i++) {
        counts[txns[i]->status]++;
        with_offsets += txns[i]->status == SIM_TXN_COMMITTED && txns[i]->input_count > 0;
    }

    SIM_TRACE("of %zu transactions, %d have aborted and %d have committed, %d with offsets%s",
        txn_count, counts[SIM_TXN_ABORTED], counts[SIM_TXN_COMMITTED], with_offsets,
        ledger_is_strict() ? "" : ", before records were lost");
}
