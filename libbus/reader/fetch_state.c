/* SPDX-License-Identifier: Apache-2.0
 * One partition's part of Fetch requests and responses; see fetch_state.h.
 */
#include "reader/fetch_state.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "client/list_offsets.h"
#include "reader/context.h"
#include "reader/held_buffer.h"
#include "record/batch.h"
#include "record/transactions.h"

#include <stdlib.h>
#include <string.h>

enum { SHORT_WAIT_MS = 20, LONG_WAIT_MS = 5000 };

bool
fetch_state_next(struct fetch_state *fetch, const uint8_t **bytes, struct batch_header *header)
{
    if (fetch->at == fetch->size)
        return false;

    *bytes = fetch->batches + fetch->at;
    int rc = batch_header_read(*bytes, fetch->size - fetch->at, header);
    MUST(rc == BATCH_OK); /* fetch_state_store() has checked it */
    fetch->at += batch_bytes(header);
    return true;
}

void
fetch_state_drop_batches(struct fetch_state *fetch)
{
    if (!held_buffer_give_up(&fetch->held))
        free(fetch->batches);
    fetch->batches = NULL;
    fetch->size = fetch->at = 0;
}

void
fetch_state_reset(struct fetch_state *fetch)
{
    fetch_state_drop_batches(fetch);
    *fetch = (struct fetch_state){0};
}

void
fetch_state_fail(struct fetch_state *fetch, int rc)
{
    fetch->status = FETCH_FAILED;
    fetch->error = rc;
}

/* ---- requests -------------------------------------------------------------------------------- */

struct fetch_request
fetch_request_new(const struct reader_context *context, bool is_long_poll)
{
    int64_t max_bytes = context->settings->fetch_max_bytes;
    return (struct fetch_request){.replica_id = -1,
        .max_wait_ms = is_long_poll ? LONG_WAIT_MS : SHORT_WAIT_MS,
        .min_bytes = 1,
        .max_bytes = max_bytes > 0 ? (int32_t)max_bytes : 1, /* with 0, busd would not wait */
        .isolation_level = (int8_t)reader_isolation_level(context),
        .session_epoch = -1,
        .rack_id = "",
        .skips_gap = context->settings->auto_offset_reset == SETTING_RESET_EARLIEST};
}

void
fetch_request_add(struct fetch_request *request, struct fetch_request_topic_partition *entry,
    const struct fetch_source *source, int32_t max_bytes, struct fetch_state *fetch)
{
    int32_t last = request->topics_count - 1;
    if (last < 0 || !uuid_equal(&request->topics[last].topic_id, &source->topic_id))
        request->topics[request->topics_count++] = (struct fetch_request_topic){
            .topic = source->topic, .topic_id = source->topic_id, .partitions = entry};

    /* A tunneled request waits until the leader's metadata is as recent as the local broker's,
     * so it needs no current epoch to be safe from a stale leader. */
    *entry = (struct fetch_request_topic_partition){.partition = source->partition,
        .current_leader_epoch = -1,
        .fetch_offset = fetch->offset,
        .last_fetched_epoch = fetch->epoch,
        .log_start_offset = -1,
        .partition_max_bytes = max_bytes};

    fetch->topic_index = request->topics_count - 1;
    fetch->partition_index = request->topics[fetch->topic_index].partitions_count++;
}

/* ---- responses ------------------------------------------------------------------------------- */

/* An aborted transaction that a response lists. It has ended once its marker has been passed. */
struct listed_abort {
    int64_t producer_id, first_offset;
    bool has_ended;
};

static int
compare_aborts(const void *a, const void *b)
{
    const struct listed_abort *left = a, *right = b;
    if (left->producer_id != right->producer_id)
        return left->producer_id < right->producer_id ? -1 : 1;
    return (left->first_offset > right->first_offset) - (left->first_offset < right->first_offset);
}

/* Returns a sorted copy of the response's aborted transactions, or NULL if out of memory. */
static struct listed_abort *
sort_aborts(const struct fetch_response_topic_partition *entry)
{
    size_t count = (size_t)entry->aborted_transactions_count;
    struct listed_abort *aborts = calloc(count, sizeof *aborts);
    if (!aborts)
        return NULL;
    for (size_t i = 0; i < count; i++) {
        aborts[i].producer_id = entry->aborted_transactions[i].producer_id;
        aborts[i].first_offset = entry->aborted_transactions[i].first_offset;
    }
    qsort(aborts, count, sizeof *aborts, compare_aborts);
    return aborts;
}

/*
 * Empties the batch if it is aborted. Returns false if it is corrupt, and is one that the reader
 * would skip without verifying it.
 */
static bool
apply_aborts(
    struct listed_abort *aborts, size_t count, uint8_t *bytes, const struct batch_header *header)
{
    /* Find the producer's last aborted transaction that begins at or before this batch. */
    const struct listed_abort key = {header->producer_id, batch_next_offset(header), false};
    size_t after = array_lower_bound(&key, aborts, count, sizeof key, compare_aborts);
    struct listed_abort *txn = after > 0 ? &aborts[after - 1] : NULL;
    bool is_aborted = txn && txn->producer_id == header->producer_id && !txn->has_ended &&
                      (header->attributes & BATCH_ATTR_TRANSACTIONAL);
    if (!is_aborted && batch_has_data(header))
        return true;

    /* The reader cannot verify a batch after its count has been overwritten, so do that now. */
    struct txn_marker marker;
    int rc = batch_read_marker(bytes, header, &marker);
    if (rc < 0 || !batch_crc_ok(bytes, batch_bytes(header)))
        return false;

    if (is_aborted) {
        txn->has_ended = rc > 0;
        bytes_put_i32(bytes + BATCH_AT_COUNT, 0);
    }
    return true;
}

/* The batches are copied, so that a paused partition does not hold the whole response. */
int
fetch_state_store(struct fetch_state *fetch, const struct fetch_response_topic_partition *entry)
{
    if (entry->records.len <= 0)
        return 0;

    size_t available = (size_t)entry->records.len, size = 0;
    struct listed_abort *aborts = NULL;
    uint8_t *batches = malloc(available);
    if (!batches || (entry->aborted_transactions_count > 0 && !(aborts = sort_aborts(entry)))) {
        free(batches);
        return err_no_memory();
    }
    memcpy(batches, entry->records.data, available);

    while (size < available) {
        struct batch_header header;
        if (batch_header_read(batches + size, available - size, &header) != BATCH_OK)
            break;

        /* The CRC does not cover the base offset, so check that the offsets are plausible. A leader
         * sends no batch that ends before the requested offset, or past its high watermark. */
        int64_t next = batch_next_offset(&header);
        if (next <= fetch->offset || next > entry->high_watermark)
            break;
        if (aborts && !apply_aborts(aborts, (size_t)entry->aborted_transactions_count,
                          batches + size, &header))
            break;

        fetch->offset = next;
        fetch->epoch = header.leader_epoch > fetch->epoch ? header.leader_epoch : fetch->epoch;
        size += batch_bytes(&header);
    }
    free(aborts);

    /* Valid batches before a corrupt one are delivered. The next request then starts at the corrupt
     * one, and fails here. */
    if (size == 0) {
        free(batches);
        return err_set(
            BUS_ERR_CORRUPT_MESSAGE, "corrupt data at offset %lld", (long long)fetch->offset);
    }

    fetch->batches = batches;
    fetch->size = size;
    return 0;
}

/* Reads the partition's part of a response, which is in the order of the request. */
static int
read_entry(struct fetch_state *fetch, int32_t partition, const struct reader_context *context,
    const struct fetch_response *response, int64_t *known_end)
{
    if (response->error_code != 0)
        return err_from_wire(response->error_code);

    if (fetch->topic_index >= response->responses_count ||
        fetch->partition_index >= response->responses[fetch->topic_index].partitions_count)
        return -BUS_ERR_UNKNOWN_SERVER_ERROR;
    const struct fetch_response_topic_partition *entry =
        &response->responses[fetch->topic_index].partitions[fetch->partition_index];
    if (entry->partition_index != partition)
        return -BUS_ERR_UNKNOWN_SERVER_ERROR;
    if (entry->error_code != 0)
        return err_from_wire(entry->error_code);

    /* With read_durable, busd reports the durable end as the last stable offset. */
    *known_end = reader_isolation_level(context) == ISOLATION_LEVEL_UNCOMMITTED
                     ? entry->high_watermark
                     : entry->last_stable_offset;
    fetch->high_watermark = entry->high_watermark;

    /* The old epoch may have ended within the gap, which the leader would take for a truncation. */
    if (entry->gap_end_offset > fetch->offset) {
        fetch->offset = fetch->gap_end = entry->gap_end_offset;
        fetch->epoch = -1;
    }

    if (!entry->diverging_epoch || entry->diverging_epoch->end_offset < 0)
        return fetch_state_store(fetch, entry);
    fetch->status = FETCH_DIVERGED;
    fetch->divergence =
        (struct epoch_end){entry->diverging_epoch->epoch, entry->diverging_epoch->end_offset};
    return 0;
}

void
fetch_state_receive(struct fetch_state *fetch, int32_t partition,
    const struct reader_context *context, const struct fetch_response *response, int64_t *known_end)
{
    int rc = read_entry(fetch, partition, context, response, known_end);
    if (rc < 0)
        fetch_state_fail(fetch, rc);
}
