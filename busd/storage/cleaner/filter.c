/* SPDX-License-Identifier: Apache-2.0
 * Selects the records of a batch that survive compaction, and rebuilds the batch from them.
 */
#include "storage/cleaner/filter.h"

#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "record/codec.h"
#include "storage/cleaner/key_prefetch.h"

#include <string.h>

/* Buffers larger than this are freed between segments. */
enum { KEPT_BUFFER_BYTES = 4 * 1024 * 1024 };

void
cleaner_filter_init(struct cleaner_filter *filter)
{
    *filter = (struct cleaner_filter){.next_horizon_ms = INT64_MAX};
    buf_init(&filter->out);
    buf_init(&filter->records);
    buf_init(&filter->scratch);
    buf_init(&filter->keep_flags);
}

void
cleaner_filter_fini(struct cleaner_filter *filter)
{
    buf_fini(&filter->out);
    buf_fini(&filter->records);
    buf_fini(&filter->scratch);
    buf_fini(&filter->keep_flags);
    txn_filter_fini(&filter->txns);
}

void
cleaner_filter_shrink(struct cleaner_filter *filter)
{
    struct buf *buffers[] = {&filter->out, &filter->records, &filter->scratch, &filter->keep_flags};
    for (size_t i = 0; i < sizeof buffers / sizeof buffers[0]; i++)
        if (buffers[i]->capacity > KEPT_BUFFER_BYTES)
            buf_fini(buffers[i]);
}

/* ---- selecting records ----------------------------------------------------------------------- */

/* State for filtering one batch. */
struct batch_filter {
    struct cleaner_filter *filter;
    const struct cleaner_batch *batch;
    struct batch_iter first;    /* at the first record; copied to decompress only once */
    bool horizon_passed;        /* the batch's delete horizon has passed */
    bool may_set_horizon;       /* the offset map covers the whole batch */
    int32_t kept;               /* number of records kept */
    bool dropped;               /* at least one record is removed */
    bool has_tombstones;        /* at least one tombstone is kept */
    bool set_horizon;           /* this run sets the delete horizon */
    int64_t max_timestamp;      /* of the kept records */
    int64_t old_base_timestamp; /* base of the timestamp deltas in the input */
    int64_t new_base_timestamp; /* base of the timestamp deltas in the output */
};

static void
record_purge(struct cleaner_filter *filter, int64_t offset)
{
    filter->purged_offset = max_i64(filter->purged_offset, offset + 1);
}

static bool
should_keep(const struct batch_filter *state, const struct hashed_record *entry)
{
    const struct record *record = &entry->record;
    const struct cleaner_filter *filter = state->filter;

    /* The map says nothing about the records after its end. */
    if (record->offset >= filter->end_offset)
        return true;

    if (record->key_bytes < 0)
        return false;

    if (offset_map_get(filter->map, entry->hash) > record->offset)
        return false;

    /* This is the latest record of its key, so it stays unless it is an expired tombstone. */
    return record->value_bytes >= 0 || !state->horizon_passed || filter->keep_tombstones;
}

static void
count_record(struct batch_filter *state, const struct record *record, bool keep)
{
    state->dropped |= !keep;
    if (!keep)
        return;

    state->max_timestamp = state->kept == 0 || record->timestamp > state->max_timestamp
                               ? record->timestamp
                               : state->max_timestamp;
    state->kept++;
    state->has_tombstones |= record->value_bytes < 0;
}

static int
select_records(struct batch_filter *state)
{
    struct buf *keep_flags = &state->filter->keep_flags;
    struct key_prefetcher keys;
    const struct hashed_record *entry;
    int rc;

    buf_clear(keep_flags);
    key_prefetcher_init(&keys, &state->first, state->filter->map);
    while ((rc = key_prefetcher_next(&keys, &entry)) == 1) {
        uint8_t keep = should_keep(state, entry);
        if (!keep && state->horizon_passed && entry->record.value_bytes < 0)
            record_purge(state->filter, entry->record.offset);
        count_record(state, &entry->record, keep);
        buf_put(keep_flags, &keep, sizeof keep);
    }
    return buf_failed(keep_flags) ? err_no_memory() : rc;
}

/* ---- copying the kept records ---------------------------------------------------------------- */

/* With an unchanged base timestamp, a record is copied verbatim. */
static void
copy_record(struct batch_filter *state, const uint8_t *from, const uint8_t *to)
{
    buf_put(&state->filter->records, from, (size_t)(to - from));
}

/* With a new base timestamp, the length and the timestamp delta are re-encoded. */
static void
rebase_record(struct batch_filter *state, const uint8_t *from, const uint8_t *to)
{
    uint8_t head[VARINT_32_BYTES_MAX + 1 + VARINT_64_BYTES_MAX];
    int32_t length;
    int64_t delta;
    const uint8_t *p = from;
    if (!varint_get_i32(&p, to, &length))
        return;
    uint8_t attributes = *p++;
    if (!varint_get_i64(&p, to, &delta))
        return;

    /* Overflow wraps around, as it does in decoders. */
    delta = (int64_t)((uint64_t)delta + (uint64_t)state->old_base_timestamp -
                      (uint64_t)state->new_base_timestamp);

    size_t remaining = (size_t)(to - p);
    uint8_t *end =
        varint_put_i32(head, (int32_t)(1 + varint_size_u64(varint_zigzag_64(delta)) + remaining));
    *end++ = attributes;
    end = varint_put_i64(end, delta);

    buf_put(&state->filter->records, head, (size_t)(end - head));
    buf_put(&state->filter->records, p, remaining);
}

static int
copy_kept_records(struct batch_filter *state)
{
    struct batch_iter iter = state->first;
    struct record record;
    for (size_t i = 0;; i++) {
        const uint8_t *from = iter.at;
        int rc = batch_iter_next(&iter, &record);
        if (rc <= 0)
            return rc;

        if (!state->filter->keep_flags.data[i])
            continue;
        if (state->old_base_timestamp == state->new_base_timestamp)
            copy_record(state, from, iter.at);
        else
            rebase_record(state, from, iter.at);
    }
}

/* ---- rebuilding the batch -------------------------------------------------------------------- */

/* Keeps only the header, which preserves the producer's sequence numbers. */
static int
build_empty_batch(struct batch_filter *state)
{
    MUST(state->kept == 0);
    struct buf *out = &state->filter->out;
    struct batch_header header = state->batch->header;
    header.length = BATCH_HEADER_BYTES - BATCH_OVERHEAD_BYTES;
    header.attributes &= (int16_t) ~(BATCH_ATTR_CODEC | BATCH_ATTR_DELETE_HORIZON);
    header.base_timestamp = -1;
    header.count = 0;

    uint8_t *p = buf_extend(out, BATCH_HEADER_BYTES);
    if (!p)
        return err_no_memory();
    batch_header_write(p, &header);
    batch_seal(p, BATCH_HEADER_BYTES);
    return FILTER_REWRITTEN;
}

static int
seal_batch(struct batch_filter *state)
{
    struct buf *out = &state->filter->out;
    struct batch_header header = state->batch->header;
    if (buf_failed(out) || buf_failed(&state->filter->records))
        return err_no_memory();
    if (out->length > INT32_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the compacted batch would exceed 2 GiB");

    MUST(out->length >= BATCH_HEADER_BYTES);
    header.length = (int32_t)(out->length - BATCH_OVERHEAD_BYTES);
    header.count = state->kept;
    header.base_timestamp = state->new_base_timestamp;
    if (state->set_horizon)
        header.attributes |= BATCH_ATTR_DELETE_HORIZON;
    if (!(header.attributes & BATCH_ATTR_LOG_APPEND))
        header.max_timestamp = state->max_timestamp;

    batch_header_write(out->data, &header);
    batch_seal(out->data, out->length);
    return FILTER_REWRITTEN;
}

/* Builds a batch from the kept records, compressed with the original codec. */
static int
build_batch(struct batch_filter *state)
{
    MUST(state->kept > 0);
    struct cleaner_filter *filter = state->filter;
    int codec = batch_codec(&state->batch->header);

    buf_clear(&filter->records);
    int rc = copy_kept_records(state);
    if (rc < 0)
        return rc;

    if (!buf_extend(&filter->out, BATCH_HEADER_BYTES) || buf_failed(&filter->records))
        return err_no_memory();
    rc = codec_compress(codec, 0, filter->records.data, filter->records.length, &filter->out);
    return rc < 0 ? rc : seal_batch(state);
}

/* ---- the result for a batch ------------------------------------------------------------------ */

/* Returns true if this is the last batch of an unexpired producer, whose header must be kept. */
static bool
is_last_of_active_producer(const struct batch_filter *state)
{
    const struct cleaner_filter *filter = state->filter;
    const struct batch_header *header = &state->batch->header;
    if (header->producer_id < 0 || batch_next_offset(header) <= filter->producer_offset)
        return false;
    return offset_map_get(filter->map,
               offset_map_hash_producer(filter->map, header->producer_id)) <= header->base_offset;
}

/*
 * Returns true if this run must set the batch's delete horizon: the batch has none, or one that is
 * too far ahead, as from another broker's clock.
 */
static bool
needs_horizon(const struct batch_filter *state)
{
    const struct batch_header *header = &state->batch->header;
    return state->may_set_horizon && (!(header->attributes & BATCH_ATTR_DELETE_HORIZON) ||
                                         header->base_timestamp > state->filter->horizon_ms);
}

/*
 * Filters a marker whose transaction has neither records nor an index entry left. It expires like a
 * tombstone. If its header is still needed, it stays whole, so that no client meets an empty
 * control batch.
 */
static int
filter_unused_marker(struct batch_filter *state)
{
    struct cleaner_filter *filter = state->filter;
    struct batch_header header = state->batch->header;
    if (state->horizon_passed && !state->batch->last && !is_last_of_active_producer(state)) {
        filter->dropped += header.count;
        record_purge(filter, header.base_offset);
        return FILTER_DROPPED;
    }

    if (!needs_horizon(state))
        return FILTER_UNCHANGED;

    buf_put(&filter->out, state->batch->bytes, state->batch->size);
    if (buf_failed(&filter->out))
        return err_no_memory();

    /* The horizon takes the place of the base timestamp. With LogAppendTime, readers take the
     * record's time from the maximum timestamp, so the record need not be encoded again, and the
     * marker keeps its size. */
    header.attributes |= BATCH_ATTR_DELETE_HORIZON | BATCH_ATTR_LOG_APPEND;
    header.base_timestamp = filter->horizon_ms;
    batch_header_write(filter->out.data, &header);
    batch_seal(filter->out.data, filter->out.length);
    return FILTER_REWRITTEN;
}

/*
 * Returns the enum filter_result for the selected records, or an error. Builds the new batch if
 * needed.
 */
static int
finish_batch(struct batch_filter *state)
{
    struct cleaner_filter *filter = state->filter;
    const struct batch_header *header = &state->batch->header;
    state->set_horizon = state->has_tombstones && needs_horizon(state);
    filter->dropped += header->count - state->kept;

    if (state->set_horizon)
        filter->next_horizon_ms = min_i64(filter->next_horizon_ms, filter->horizon_ms);
    else if (state->has_tombstones && header->attributes & BATCH_ATTR_DELETE_HORIZON)
        filter->next_horizon_ms = min_i64(filter->next_horizon_ms, header->base_timestamp);

    /* A header without records stays if it marks the end of its segment, has the last sequence
     * number of an active producer, or is a loss batch that may stand for markers. */
    if (state->kept == 0) {
        if (!state->batch->last && !is_last_of_active_producer(state) &&
            !batch_may_lack_markers(header))
            return FILTER_DROPPED;
        return header->count == 0 ? FILTER_UNCHANGED : build_empty_batch(state);
    }

    if (!state->dropped && !state->set_horizon)
        return FILTER_UNCHANGED;
    /* The horizon is stored in place of the base timestamp. */
    if (state->set_horizon)
        state->new_base_timestamp = filter->horizon_ms;
    return build_batch(state);
}

int
cleaner_filter_batch(struct cleaner_filter *filter, const struct cleaner_batch *batch)
{
    const struct batch_header *header = &batch->header;

    /* A horizon is stored in place of the base timestamp. That it has passed is not enough: it may
     * come from another broker's clock, or a follower may still need the batch. tombstone_offset
     * rules out both. */
    bool has_horizon = header->attributes & BATCH_ATTR_DELETE_HORIZON;
    struct batch_filter state = {.filter = filter,
        .batch = batch,
        .horizon_passed = has_horizon && header->base_timestamp <= filter->now_ms &&
                          batch_next_offset(header) <= filter->tombstone_offset,
        .may_set_horizon = batch_next_offset(header) <= filter->end_offset,
        .old_base_timestamp = header->base_timestamp,
        .new_base_timestamp = header->base_timestamp};
    buf_clear(&filter->out);

    int rc = txn_filter_next(&filter->txns, batch->bytes, header);
    if (rc < 0)
        return rc;

    /* 1 means a marker that no record needs any more. That cannot be trusted after a skipped
     * segment, which may hold records of the marker's transaction. */
    if (rc == 1 && header->base_offset < filter->end_offset && !filter->keep_tombstones)
        return filter_unused_marker(&state);

    /* Keep the batches past the range of this pass, and the markers that are still needed. */
    if (header->base_offset >= filter->end_offset || header->attributes & BATCH_ATTR_CONTROL)
        return FILTER_UNCHANGED;

    /* No record of an aborted batch is selected. */
    if (txn_filter_is_aborted(&filter->txns, header))
        return finish_batch(&state);

    rc = batch_iter_init(
        &state.first, batch->bytes, batch->size, header, &filter->scratch, CLEANER_BATCH_BYTES_MAX);
    if (rc >= 0)
        rc = select_records(&state);
    return rc < 0 ? rc : finish_batch(&state);
}
