/* SPDX-License-Identifier: Apache-2.0
 * Reads a partition of __consumer_offsets, and applies its records to the caches.
 */
#include "coordinator/state_log/replay.h"

#include "base/err.h"
#include "base/trace.h"
#include "coordinator/state_log/entry.h"
#include "coordinator/state_log/snapshot.h"
#include "partition/data_loss.h"
#include "partition/log_cache.h"
#include "record/batch_header.h"
#include "record/batch_iter.h"
#include "replication/replica.h"
#include "storage/log/log.h"

#include <inttypes.h>

enum {
    READ_BYTES = 1 << 20,
    SKIP_OFFSETS_MAX = 1 << 20, /* offsets probed after a corrupt batch */
};

int
state_log_apply(struct state_log *log, const struct state_log_record *record, const char *user)
{
    snapshot_schedule(log, BATCH_HEADER_BYTES + (int64_t)record->key.len + record->value.len);
    return state_log_version_of(record->key) >= STATE_LOG_TYPE_FIRST
               ? state_log_entry_apply(log, record, user)
               : log->cache->apply(log->cache_context, record, user);
}

void
state_log_partition_discard(struct state_log_partition *partition)
{
    struct state_log *log = partition->state_log;
    /* The position in the snapshot may no longer be one of this log. */
    if (partition->applied >= 0)
        snapshot_discard_position(log, partition->index);
    log->cache->discard_partition(log->cache_context, partition->index);
    state_log_entries_discard(partition);
}

static int
apply_batch(struct state_log *log, const uint8_t *batch, const struct batch_header *header,
    int64_t from_offset)
{
    struct batch_iter it;
    struct record record;
    if (header->attributes & BATCH_ATTR_CONTROL)
        return 0;
    int rc = batch_iter_init(&it, batch, batch_bytes(header), header, &log->scratch, INT32_MAX);
    while (rc == 0 && (rc = batch_iter_next(&it, &record)) > 0) {
        struct state_log_record raw = {
            {record.key, record.key_bytes}, {record.value, record.value_bytes}};
        rc = record.offset >= from_offset ? state_log_apply(log, &raw, NULL) : 0;
    }
    return rc;
}

static void
report_lost_batch(const struct state_log_partition *partition, int64_t offset)
{
    trace(TRACE_ERROR, OFFSETS_TOPIC "-%" PRId32 ": the commits at offset %" PRId64 " are lost: %s",
        partition->index, offset, err_text());
    data_loss_report(
        partition->handle->cache, partition->handle->topic_id, partition->index, DATA_LOSS_COMMITS);
}

/** Applies the batches in `bytes` that precede `end_offset`, and advances partition->applied. */
static int
apply_bytes(struct state_log_partition *partition, const struct buf *bytes, int64_t end_offset)
{
    struct batch_header header;
    for (size_t at = 0; at < bytes->length; at += batch_bytes(&header)) {
        const uint8_t *batch = bytes->data + at;
        int rc = batch_header_read(batch, bytes->length - at, &header);
        if (rc != BATCH_OK)
            return rc < 0 ? rc : err_set(BUS_ERR_CORRUPT_MESSAGE, "truncated batch");
        if (header.base_offset >= end_offset) {
            partition->applied = end_offset;
            break;
        }

        rc = apply_batch(partition->state_log, batch, &header, partition->applied);
        if (rc == -BUS_ERR_CORRUPT_MESSAGE)
            report_lost_batch(partition, header.base_offset);
        else if (rc < 0)
            return rc;
        partition->applied = batch_next_offset(&header);
    }
    return 0;
}

static int
replay_chunk(struct state_log_partition *partition, int64_t end_offset)
{
    struct log_read_options options = {.offset = partition->applied,
        .max_bytes = READ_BYTES,
        .isolation = LOG_READ_END,
        .at_least_one = true};
    struct log_slice slice;
    struct buf bytes;
    int rc = log_read(partition->log, &options, &slice);
    if (rc < 0)
        return rc;

    buf_init(&bytes);
    rc = log_slice_copy(&slice, &bytes);
    if (rc == 0)
        rc = apply_bytes(partition, &bytes, end_offset);
    if (rc == 0 && slice.bytes == 0)
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "no data at offset %" PRId64, partition->applied);

    buf_fini(&bytes);
    log_slice_release(&slice);
    return rc;
}

/** Skips a corrupt batch by probing the following offsets for a readable one. */
static int
skip_corrupt_batch(struct state_log_partition *partition, int64_t end_offset)
{
    int64_t from = partition->applied;
    report_lost_batch(partition, from);
    int rc = -BUS_ERR_CORRUPT_MESSAGE;
    while (rc == -BUS_ERR_CORRUPT_MESSAGE && partition->applied < end_offset) {
        if (++partition->applied - from > SKIP_OFFSETS_MAX)
            partition->applied = end_offset;
        if (partition->applied < end_offset)
            rc = replay_chunk(partition, end_offset);
    }
    return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;
}

int
state_log_partition_replay(struct state_log_partition *partition, int64_t end_offset)
{
    struct log_bounds bounds;
    int rc = log_bounds(partition->log, &bounds);
    if (rc < 0)
        return rc;

    /* After a truncation, the cache may have records that the log has lost, and must be rebuilt.
     * The log's end alone does not show that, because a follower may have fetched other records
     * since. */
    int64_t valid_offset = partition->handle->truncated_to < bounds.end_offset
                               ? partition->handle->truncated_to
                               : bounds.end_offset;
    partition->handle->truncated_to = INT64_MAX;
    if (partition->applied > valid_offset) {
        trace(TRACE_WARNING,
            OFFSETS_TOPIC "-%" PRId32 " ends at offset %" PRId64
                          ", but the snapshot covers it up to %" PRId64
                          ": replaying it from the start",
            partition->index, valid_offset, partition->applied);
        state_log_partition_discard(partition);
        partition->applied = partition->round_applied = -1;
    }

    if (partition->applied < bounds.start_offset)
        partition->applied = bounds.start_offset;
    /* A replica that lost committed records will fetch them again, so they must not be skipped. */
    if (end_offset > bounds.end_offset)
        end_offset = bounds.end_offset;

    /* A corrupt batch is skipped, and reported as lost, only if no replica can repair it. */
    while (rc == 0 && partition->applied < end_offset) {
        rc = replay_chunk(partition, end_offset);
        if (rc == -BUS_ERR_CORRUPT_MESSAGE &&
            replica_expects_repair(partition->handle, partition->applied))
            return STATE_LOG_AWAITS_REPAIR;
        if (rc == -BUS_ERR_CORRUPT_MESSAGE)
            rc = skip_corrupt_batch(partition, end_offset);
    }
    return rc;
}
