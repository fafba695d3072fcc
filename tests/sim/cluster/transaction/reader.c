/* SPDX-License-Identifier: Apache-2.0
 * Fetch with read_committed.
 */
#include "sim/cluster/transaction/reader.h"

#include "api/data/isolation.h"
#include "base/check.h"
#include "record/transactions.h"
#include "sim/cluster/checks/history.h"

#include <inttypes.h>

enum { BYTES_MAX = 8000, RANGES_MAX = 1024 };

/** The state of the ranges in one response. */
struct filter {
    const struct fetch_response_topic_partition *result;
    bool has_ended[RANGES_MAX];
};

/** Returns true if the batch is in an aborted range, which lasts until an abort marker. */
static bool
filter_batch(struct filter *f, const uint8_t *batch, const struct batch_header *header)
{
    struct txn_marker marker;
    bool ends = batch_read_marker(batch, header, &marker) == 1 && !marker.commits;
    bool is_aborted = false;
    MUST(f->result->aborted_transactions_count <= RANGES_MAX);
    for (int32_t i = 0; i < f->result->aborted_transactions_count; i++)
        if (f->result->aborted_transactions[i].producer_id == header->producer_id &&
            f->result->aborted_transactions[i].first_offset <= header->base_offset &&
            !f->has_ended[i]) {
            is_aborted = true;
            f->has_ended[i] = ends;
        }
    return is_aborted;
}

static void
deliver(struct sim_reader *r, struct sim_record *record, const struct batch_header *header)
{
    ledger_deliver(record, r->link.connection->node, header->base_offset);
    if (record->stage == STAGE_NONE || record->stage != r->stage)
        return;

    r->inputs[r->input_count++] = record;
    r->input_end = batch_next_offset(header);
    r->input_epoch = header->leader_epoch;
}

/** A real consumer detects a truncation. This one does not pass a batch that may yet be lost. */
static bool
may_be_truncated(int topic, const struct batch_header *header)
{
    int64_t offset = header->base_offset;
    if (header->count == 0 || !ledger_is_strict() ||
        sim_history_is_excused(topic, offset, offset + 1))
        return false;

    /* A follower may keep a batch that the leader's compaction has removed. */
    int32_t epoch = sim_history_epoch_at(topic, offset);
    if (epoch < 0 && sim_is_compacted(topic))
        epoch = sim_history_only_epoch_at(topic, offset);
    return !sim_history_is_committed(topic, offset) || epoch != header->leader_epoch;
}

static void
read_batches(struct sim_reader *r, const struct fetch_response_topic_partition *result)
{
    struct filter filter = {.result = result};
    struct batch_header header;
    int topic = r->link.topic;
    int32_t node = r->link.connection->node;
    for (int32_t at = 0; at < result->records.len && r->input_count < INPUTS_MAX;
        at += (int32_t)batch_bytes(&header)) {
        const uint8_t *batch = result->records.data + at;
        MUST(batch_header_read(batch, (size_t)(result->records.len - at), &header) == BATCH_OK);
        SIM_MUST(header.base_offset < result->last_stable_offset &&
                     result->last_stable_offset <= result->high_watermark,
            "ordering: %s: node %d returns offset %" PRId64 " with an LSO of %" PRId64,
            sim_topic_name(topic), node, header.base_offset, result->last_stable_offset);

        if (r->link.is_kafka_client && header.count > 0) {
            sim_history_add_read(topic, node, batch, batch_bytes(&header));
            sim_history_add_reference(topic, header.base_offset, header.leader_epoch);
        }

        struct sim_record *record = ledger_record_in(batch, &header);
        bool is_delivered = !filter_batch(&filter, batch, &header) && record;
        if (is_delivered)
            deliver(r, record, &header);
        else if (may_be_truncated(topic, &header))
            continue;

        ledger_check_gap(topic, node, r->position, batch_next_offset(&header) - is_delivered);
        r->position = batch_next_offset(&header);
    }
}

static void
on_response(struct sim_reader *r, const struct fetch_response_topic_partition *result)
{
    int topic = r->link.topic;
    int64_t start_offset = sim_history_start_offset(topic);
    if (result->error_code == 0) {
        read_batches(r, result);
        return;
    }

    if (result->error_code == BUS_ERR_OFFSET_OUT_OF_RANGE &&
        ((cluster.has_retention && r->position < start_offset) || !ledger_is_strict()))
        r->position = start_offset;
    if (result->error_code == BUS_ERR_CORRUPT_MESSAGE)
        r->position += sim_history_is_excused(topic, r->position, r->position + 1);
    link_close(&r->link);
}

void
sim_reader_step(struct sim_reader *r)
{
    const struct fetch_response *response = link_receive(&r->link);
    if (response)
        on_response(r, response->responses->partitions);

    if (!link_is_idle(&r->link) || r->input_count == INPUTS_MAX || !random_chance(20))
        return;

    struct fetch_request_topic_partition partition = {.current_leader_epoch = -1,
        .fetch_offset = r->position,
        .partition_max_bytes = (int32_t)random_between(1, random_chance(30) ? 400 : BYTES_MAX)};
    struct fetch_request_topic data = {
        .topic = sim_topic_name(r->link.topic), .partitions = &partition, .partitions_count = 1};
    struct fetch_request request = {.replica_id = -1,
        .max_wait_ms = (int32_t)random_between(0, 30 * link_tick_ms()),
        .min_bytes = 1,
        .max_bytes = INT32_MAX,
        .isolation_level = ISOLATION_READ_COMMITTED,
        .session_epoch = -1,
        .topics = &data,
        .topics_count = 1};
    link_send(&r->link, API_FETCH, 11, &request, DELAY_NONE);
}

void
sim_reader_seek(struct sim_reader *r, int64_t offset)
{
    link_close(&r->link);
    r->position = offset;
    r->input_count = 0;
}
