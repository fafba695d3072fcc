/* SPDX-License-Identifier: Apache-2.0
 * Searches for the newest record, in place and with Fetch; see latest.h.
 */
#include "reader/latest.h"

#include "base/err.h"
#include "base/math.h"
#include "reader/fetch_once.h"
#include "reader/mapping_fault.h"

enum { RANGE_GROWTH = 4 };

/* Returns the start of the range to search next, if [from, end) has no record. */
static int64_t
widen(int64_t start, int64_t from, int64_t end)
{
    return end - from > (end - start) / RANGE_GROWTH ? start : end - (end - from) * RANGE_GROWTH;
}

/* ---- in place -------------------------------------------------------------------------------- */

/*
 * Reads the headers in [from, to), but not past an open transaction. If a batch has records for the
 * reader, replaces `last` with a cursor after the last such batch. Returns like
 * reader_skip_mapped().
 */
static int
scan_mapped(struct partition_reader *reader, const struct reader_context *context, int64_t from,
    int64_t to, struct cursor *last)
{
    /* Search with copies, so that the reader stays where it is if nothing is found. */
    struct lookahead lookahead = {0};
    struct cursor cursor;
    cursor_copy(&cursor, &reader->cursor);
    if (from < cursor.offset)
        cursor_seek(&cursor, from);
    cursor_skip_to(&cursor, from);

    int rc = 0;
    while (rc == 0 && cursor.offset < to) {
        const uint8_t *bytes;
        struct batch_header header;
        if ((rc = cursor_next(&cursor, &bytes, &header)) != CURSOR_BATCH)
            break;

        rc = reader_decide(reader, context, &lookahead, &cursor, &header);
        /* The lower values are errors, the end of the shm generation, and an open transaction. */
        if (rc < LOOKAHEAD_DELIVER)
            break;
        if (rc == LOOKAHEAD_REOPEN) {
            cursor_seek(&cursor, max_i64(from, header.base_offset));
        } else if (rc == LOOKAHEAD_DELIVER) {
            cursor_fini(last);
            cursor_copy(last, &cursor);
        }
        rc = 0;
    }

    lookahead_reset(&lookahead);
    cursor_fini(&cursor);
    return rc;
}

/*
 * Searches [start, end). `last` gets a segment only if a record was found, and is then after that
 * record's batch. Returns like reader_skip_mapped().
 */
static int
search_mapped(struct partition_reader *reader, const struct reader_context *context, int64_t start,
    int64_t end, struct cursor *last)
{
    int rc = 0;
    *last = (struct cursor){0};
    start = max_i64(max_i64(start, reader_page_start(reader)), 0);

    for (int64_t from = end - 1, to = end; rc == 0 && !last->segment && to > start;
         to = from, from = widen(start, from, end))
        rc = scan_mapped(reader, context, from, to, last);
    if (rc != 0)
        cursor_fini(last);
    return rc;
}

/* Moves to `offset`, and counts the offsets that are skipped. */
static void
supersede(struct partition_reader *reader, struct reader_context *context, int64_t offset)
{
    int64_t from = reader->position;
    reader_move(reader, offset);
    if (offset > from)
        counter_add(&context->counters.superseded_records, (uint64_t)(offset - from));
}

/* Moves to `end - 1` if only plain batches of the current segment lead there, as is usual. */
static bool
skip_plain(struct cursor *cursor, int64_t end)
{
    struct batch_range range;
    struct batch_iter it;
    if (!cursor_peek(cursor, &range))
        return false;

    while (batch_iter_init_plain(&it, range.at, (size_t)(range.end - range.at)) &&
           it.base_offset == range.offset) {
        range.offset += it.last_delta;
        if (range.offset == end - 1)
            return end <= range.end_offset && cursor_advance(cursor, &range, cursor->last_bytes);
        range.offset++;
        range.at = it.end;
    }
    return false;
}

int
reader_skip_mapped(struct partition_reader *reader, struct reader_context *context, int64_t end)
{
    if (skip_plain(&reader->cursor, end)) {
        reader->cursor.seek_offset = reader->cursor.offset;
        reader->iter_state = ITER_BETWEEN_BATCHES;
        supersede(reader, context, end - 1);
        return 0;
    }

    /* The search may replace the cursor, whose segment is the only evidence of a fault. */
    if (reader_has_fault(reader) && reader_find_fault(reader, RECORDS_FINISHED))
        return reader_fault_error(reader);

    struct cursor last;
    int rc = search_mapped(reader, context, reader->cursor.offset, end, &last);
    if (last.segment) {
        lookahead_reset(&reader->lookahead);
        cursor_fini(&reader->cursor);
        cursor_unread(&last, last.offset - 1);
        reader->cursor = last;
        reader->cursor.stops_after_zeros = true;
        reader->iter_state = ITER_BETWEEN_BATCHES;
        supersede(reader, context, last.offset);
    } else if (rc == 0 && reader->iter_state == ITER_IN_BATCH) {
        /* No later batch has a record, so the newest one is the last of the current batch. */
        supersede(reader, context, reader->batch_next - 1);
    }
    return rc;
}

/* ---- with Fetch ------------------------------------------------------------------------------ */

/* Moves to the last unread batch that has records, if any. Returns its last offset, or -1. */
static int64_t
skip_buffered(struct fetch_state *fetch)
{
    const uint8_t *bytes;
    struct batch_header header;
    size_t at = fetch->at;
    int64_t last = -1;
    while (fetch_state_next(fetch, &bytes, &header)) {
        if (batch_has_data(&header)) {
            at = (size_t)(bytes - fetch->batches);
            last = batch_next_offset(&header) - 1;
        }
    }
    fetch->at = at;
    return last;
}

void
reader_skip_fetched(struct partition_reader *reader, struct reader_context *context)
{
    /* Move to the newest record that is buffered or, failing that, in the current batch. */
    int64_t last = skip_buffered(&reader->fetch);
    if (last >= 0)
        reader->iter_state = ITER_BETWEEN_BATCHES;
    else if (reader->iter_state == ITER_IN_BATCH)
        last = reader->batch_next - 1;

    if (last >= 0)
        supersede(reader, context, last);
}

/* Fetches at least [from, to), and raises `*last` to the last offset that has a record. */
static int
scan_fetched(const struct partition_reader *reader, const struct reader_context *context,
    int64_t from, int64_t to, int64_t deadline_ns, int64_t *last)
{
    struct fetch_state fetch = {.offset = from};
    const struct fetch_source source = {reader->topic, reader->topic_id, reader->partition};
    while (fetch.offset < to) {
        int rc = fetch_once(&source, context, deadline_ns, &fetch);
        if (rc < 0 || !fetch.batches)
            return rc;
        *last = max_i64(*last, skip_buffered(&fetch));
        fetch_state_drop_batches(&fetch);
    }
    return 0;
}

int
reader_seek_last(struct partition_reader *reader, const struct reader_context *context,
    int64_t start, int64_t end, int64_t deadline_ns)
{
    struct cursor cursor;
    int64_t page_end, last = -1;

    /* Search in place if the local log reaches `end`. Otherwise, or if that fails, use Fetch. */
    if (reader_maps_whole_log(reader) && reader_page_end(reader, context, &page_end) == 0 &&
        page_end >= end && search_mapped(reader, context, start, end, &cursor) == 0) {
        /* The cursor has a segment only if it has found a record, and is then just past it. */
        int rc = reader_seek(reader, context, cursor.segment ? cursor.offset - 1 : end);
        /* Keep the cursor of the search, or the first read would have busd look the offset up
         * again. */
        if (cursor.segment) {
            cursor_unread(&cursor, reader->position);
            reader->cursor = cursor;
            reader->cursor.stops_after_zeros = true;
        }
        return rc;
    }

    int rc = 0;
    start = max_i64(start, 0);
    /* The last offsets may be markers or aborted records, so search ever further back. */
    for (int64_t from = end - 1, to = end; rc == 0 && last < 0 && to > start;
         to = from, from = widen(start, from, end))
        rc = scan_fetched(reader, context, from, to, deadline_ns, &last);

    /* Retention may have deleted the remaining offsets meanwhile. */
    if (rc == 0 || rc == -BUS_ERR_OFFSET_OUT_OF_RANGE)
        return reader_seek(reader, context, last >= 0 ? last : end);
    return err_prefix(rc, "cannot find the last record of %s-%d", reader->topic, reader->partition);
}
