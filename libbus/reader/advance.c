/* SPDX-License-Identifier: Apache-2.0
 * Moves a reader to its next batch, and handles what it meets on the way; see advance.h.
 */
#include "reader/advance.h"

#include "base/clock.h"
#include "base/err.h"
#include "reader/context.h"
#include "reader/fetcher.h"
#include "reader/held_buffer.h"
#include "reader/partition_reader.h"
#include "reader/reader_report.h"
#include "reader/reader_source.h"

#include <string.h>

enum { PAUSED_RETRY_MS = 1000 }; /* backoff for a paused reader */

/*
 * Reattaches after the shm generation ended (`fenced`) or busd restarted. Returns 1 to continue, 0
 * to back off, or a negative error.
 */
static int
reattach(struct partition_reader *reader, const struct reader_context *context, bool fenced)
{
    int rc = reader_attach(reader, context);
    if (rc == -BUS_ERR_PARTITION_OFFLINE) {
        /* busd is probably replacing the control page. Report it only if it lasts. */
        reader_back_off(reader);
        return reader_has_waited(reader) ? rc : 0;
    }
    reader->waiting_since_ns = 0;
    if (rc == ATTACH_CHANGED || (rc == ATTACH_DONE && !fenced))
        return 1;
    reader_back_off(reader);
    return rc < 0 && !reader_is_transient(rc) ? rc : 0;
}

/*
 * Handles a position outside the mapped log. Returns 1 if auto.offset.reset was applied, the log
 * continues in a new control page, or the leader will decide; 0 if a writer overwrote the log's
 * bounds, which busd will repair; or a negative error.
 */
static int
reset_position(struct partition_reader *reader, const struct reader_context *context)
{
    if (reader->source != SOURCE_LOCAL) {
        reader_start_fetching(reader);
        return 1;
    }
    struct shm_tail tail = {0};
    int64_t start = reader_page_start(reader);
    bool known = shm_partition_tail(&reader->attachment.view, &tail) == 0;
    bool past_fenced_end = reader->position > tail.end_offset && tail.state == SHM_STATE_FENCED;
    if (known && (start > tail.end_offset || past_fenced_end))
        return reattach(reader, context, true);
    if (known && reader->position >= start && reader->position <= tail.end_offset)
        return 1;
    if (context->settings->auto_offset_reset == SETTING_RESET_NONE)
        return reader_return_error(reader, -BUS_ERR_OFFSET_OUT_OF_RANGE);
    bool earliest = context->settings->auto_offset_reset == SETTING_RESET_EARLIEST;
    int64_t from = reader->position;
    int rc = reader_seek(reader, context, earliest ? BUS_OFFSET_BEGINNING : BUS_OFFSET_END);
    if (rc < 0)
        return reader_return_error(reader, rc);
    reader_record_reset(reader, from);
    return 1;
}

int
reader_reject_batch(struct partition_reader *reader, int64_t next_offset, int rc)
{
    int64_t position = reader->position;
    if (rc != -BUS_ERR_NO_MEMORY)
        err_prefix(rc, "corrupt batch at offset %lld (seek to %lld to skip it)",
            (long long)position, (long long)next_offset);
    reader_set_position(reader, position);
    return reader_return_error(reader, rc);
}

/* Starts reading a batch, or skips one without records. Returns like reader_advance(). */
static int
begin_batch(struct partition_reader *reader, const struct reader_context *context,
    const uint8_t *bytes, const struct batch_header *header)
{
    size_t size = batch_bytes(header);
    int64_t next = batch_next_offset(header);
    int rc = 0;
    reader->batch_next = next;
    if (header->leader_epoch > reader->epoch)
        reader->epoch = header->leader_epoch;
    if ((header->attributes & BATCH_ATTR_CONTROL) || header->count == 0) {
        reader_move(reader, next);
        return 1;
    }
    held_buffer_reclaim(&reader->held_decompressed, &reader->decompressed);
    if (batch_codec(header) != 0 && reader->source != SOURCE_LEADER) {
        /* Copy the batch, so that a writer cannot modify it during decompression. */
        buf_clear(&reader->compressed);
        buf_put(&reader->compressed, bytes, size);
        if (buf_failed(&reader->compressed))
            return reader_reject_batch(reader, next, err_no_memory());
        bytes = reader->compressed.data;
    }
    if (header->base_offset < reader_verify_below(reader, context) && !batch_crc_ok(bytes, size)) {
        /* A leader trusts a batch for up to a second. Then it notices this too, and repairs it. */
        if (reader->source == SOURCE_LEADER && reader->route.is_replicated &&
            !reader_has_waited(reader)) {
            reader_set_position(reader, reader->position);
            return reader_back_off(reader);
        }
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "CRC mismatch");
    }
    if (rc == 0)
        rc = batch_iter_init(&reader->iter, bytes, size, header, &reader->decompressed,
            (size_t)context->settings->max_unpacked_batch_bytes);
    if (rc < 0)
        return reader_reject_batch(reader, next, rc);
    reader->iter_state = ITER_IN_BATCH;
    return 1;
}

/*
 * Corrupt data may belong to an ended shm generation that an evicted writer is still writing to.
 * Returns true if there is a newer one to read from; otherwise preserves the error text.
 */
static bool
try_next_generation(struct partition_reader *reader, const struct reader_context *context)
{
    char text[ERR_TEXT_BYTES_MAX];
    memcpy(text, err_text(), sizeof text);
    if (reader_attach(reader, context) == ATTACH_CHANGED)
        return true;
    err_set(BUS_ERR_CORRUPT_MESSAGE, "%s", text);
    return false;
}

/* Continues at the leader, while busd repairs the local replica. Returns 1. */
static int
leave_corrupt_replica(struct partition_reader *reader)
{
    const struct shm_source *source = &reader->attachment.view.source;
    struct shm_segment *segment;
    uint32_t position;
    /* busd verifies the batch that it looks up, and so learns of the corruption. */
    if (source->open(source->context, -1, reader->position, &segment, &position) == 0)
        shm_segment_unref(&segment);
    reader_start_fetching(reader);
    reader->next_attach_ns = clock_mono_ns() + REPLACE_WAIT_MS * NS_PER_MS;
    return 1;
}

/* Continues in the mapped log. Returns like reader_advance(). */
static int
advance_in_place(struct partition_reader *reader, const struct reader_context *context)
{
    if (__builtin_expect(attachment_is_stale(&reader->attachment), 0)) {
        int rc = reattach(reader, context, false);
        if (rc != 0)
            return rc;
    }
    const uint8_t *bytes;
    struct batch_header header;
    int rc = cursor_next(&reader->cursor, &bytes, &header);
    /* What is below the local high watermark is valid even if the replica has left the ISR. */
    if (rc == CURSOR_EMPTY)
        return reader->source != SOURCE_LOCAL && reader_route_is_stale(reader)
                   ? reader_check_replica(reader)
                   : 0;
    if (rc == CURSOR_BATCH)
        rc = begin_batch(reader, context, bytes, &header);
    else if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE)
        rc = reset_position(reader, context);
    else if (rc == CURSOR_FENCED || rc == -BUS_ERR_NOT_LEADER_OR_FOLLOWER ||
             rc == -BUS_ERR_UNKNOWN_TOPIC_ID)
        rc = reattach(reader, context, true);
    else if (rc != -BUS_ERR_CORRUPT_MESSAGE)
        return reader_fail(reader, rc);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && reader->source != SOURCE_LOCAL)
        return leave_corrupt_replica(reader);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        rc = try_next_generation(reader, context) ? 1 : reader_return_error(reader, rc);
    return rc;
}

/* Returns true if the reader cannot continue until the application seeks. */
static bool
needs_seek(const struct partition_reader *reader)
{
    return reader->lacks_position || reader->truncated_at >= 0;
}

static int
report_needs_seek(struct partition_reader *reader)
{
    if (reader->lacks_position)
        err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "the group has no committed offset and auto.offset.reset=none: seek to an offset");
    else
        err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "the log was truncated at offset %lld, before the position %lld, and may have other "
            "records there now: seek to %lld to read them",
            (long long)reader->truncated_at, (long long)reader->position,
            (long long)reader->truncated_at);
    return reader_return_error(reader, -BUS_ERR_OFFSET_OUT_OF_RANGE);
}

int
reader_advance(struct partition_reader *reader, struct reader_context *context)
{
    if (__builtin_expect(reader->reset_from >= 0, 0))
        reader_report_reset(context, reader);
    if (__builtin_expect((reader->source == SOURCE_LEADER) != reader->reported_fetching, 0))
        reader_report_path(context, reader);
    if (__builtin_expect(reader->retry_ns != 0, 0)) {
        if (clock_mono_ns() < reader->retry_ns)
            return 0;
        reader->retry_ns = 0;
    }
    if (__builtin_expect(needs_seek(reader), 0))
        return report_needs_seek(reader);
    if (__builtin_expect(reader->source != SOURCE_LEADER, 1))
        return advance_in_place(reader, context);
    const uint8_t *bytes;
    struct batch_header header;
    if (fetch_state_next(&reader->fetch, &bytes, &header))
        return begin_batch(reader, context, bytes, &header);
    return reader_refill(reader, context);
}

/* Returns true if the reader must query busd before it knows that the topic is still the same. */
static bool
is_stale(const struct partition_reader *reader)
{
    if (reader->source == SOURCE_LEADER)
        return reader_route_is_stale(reader);
    return reader_is_fenced(reader) || attachment_is_stale(&reader->attachment);
}

bool
reader_is_current(const struct partition_reader *reader)
{
    return conn_is_connected(reader->attachment.bus->conn) && !is_stale(reader);
}

int
reader_refresh(struct partition_reader *reader, const struct reader_context *context)
{
    if (!is_stale(reader) || reader->deleted || reader->lacks_position ||
        clock_mono_ns() < reader->next_refresh_ns)
        return 0;
    int rc = reader->source == SOURCE_LEADER ? reader_update_route(reader, reader_deadline_ns())
                                             : reattach(reader, context, reader_is_fenced(reader));
    bool is_done = reader->source == SOURCE_LEADER ? rc >= 0 : rc > 0;
    reader->deleted = rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
    reader->next_refresh_ns = is_done ? 0 : clock_mono_ns() + PAUSED_RETRY_MS * NS_PER_MS;
    return 0;
}

bool
reader_ready(const struct partition_reader *reader, int64_t now_ns)
{
    if (reader->paused || reader->deletion_reported)
        return false;
    if (reader->retry_ns != 0)
        return reader->retry_ns <= now_ns;
    if (reader->iter_state != ITER_BETWEEN_BATCHES || needs_seek(reader))
        return true;
    if (reader->source == SOURCE_LEADER)
        return reader_fetch_ready(reader, now_ns);
    return cursor_ready(&reader->cursor) || attachment_is_stale(&reader->attachment) ||
           (reader->source != SOURCE_LOCAL && reader_route_is_stale(reader));
}
