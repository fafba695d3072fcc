/* SPDX-License-Identifier: Apache-2.0
 * Searches the end of a log for a key; see key_scan.h. Direct writers can change the log's bytes,
 * so only private copies are parsed.
 */
#include "api/data/key_scan.h"

#include "base/err.h"
#include "protocol/conditional_append.h"
#include "record/batch_iter.h"
#include "record/codec.h"
#include "shm/append.h"
#include "storage/log/log.h"

#include <string.h>

enum {
    STEP_BYTES = 1 << 20,
    /* A batch that decompresses to more would hold up the event loop, so it counts as a conflict.
     * Each attempt of a request must stop at the same batch, on any broker. Changing this limit
     * therefore needs a new version of AppendIf. */
    DECOMPRESSED_BYTES_MAX = 4 << 20,
};

static bool
has_bytes(const uint8_t *field, int32_t field_size, const void *expected, size_t size)
{
    return field_size >= 0 && (size_t)field_size == size && memcmp(field, expected, size) == 0;
}

static bool
has_write_id(const struct record *record, const struct uuid *id)
{
    struct record_header_cursor cursor = {0};
    struct record_header header;
    return record_header_next(record, &cursor, &header) == 1 &&
           has_bytes(header.key, header.key_bytes, APPEND_IF_HEADER, strlen(APPEND_IF_HEADER)) &&
           has_bytes(header.value, header.value_bytes, id->b, sizeof id->b);
}

/* Returns MORE, OWN, CONFLICT or an error. Decompresses into `scratch`, which must be empty. */
static int
search_batch(struct key_scan *scan, const uint8_t *batch, const struct batch_header *header,
    struct buf *scratch)
{
    if (header->count == 0 || (header->attributes & BATCH_ATTR_CONTROL))
        return KEY_SCAN_MORE;

    const uint8_t *records = batch + BATCH_HEADER_BYTES;
    size_t size = batch_bytes(header) - BATCH_HEADER_BYTES;
    int rc;
    if (batch_codec(header) != CODEC_NONE) {
        rc = codec_decompress(batch_codec(header), records, size, DECOMPRESSED_BYTES_MAX, scratch);
        if (rc == -BUS_ERR_MESSAGE_TOO_LARGE) {
            scan->found_offset = batch_next_offset(header) - 1;
            return KEY_SCAN_CONFLICT;
        }
        if (rc < 0)
            return rc;
        records = scratch->data;
        size = scratch->length;
    }

    struct batch_iter iter;
    struct record record;
    batch_iter_over(&iter, header, records, size);
    while ((rc = batch_iter_next(&iter, &record)) == 1) {
        if (record.offset >= scan->offset &&
            has_bytes(record.key, record.key_bytes, scan->key.data, (size_t)scan->key.len)) {
            scan->found_offset = record.offset;
            return has_write_id(&record, &scan->write_id) ? KEY_SCAN_OWN : KEY_SCAN_CONFLICT;
        }
    }
    return rc < 0 ? rc : KEY_SCAN_MORE;
}

/* Advances the scan over `batches`, or as many as make a step. Returns like search_batch(). */
static int
search_batches(struct key_scan *scan, const struct buf *batches)
{
    struct buf scratch = {0};
    size_t at = 0, decompressed = 0;
    int rc = KEY_SCAN_MORE;

    while (rc == KEY_SCAN_MORE && at < batches->length && decompressed < STEP_BYTES) {
        struct batch_header header;
        if (batch_header_read(batches->data + at, batches->length - at, &header) != BATCH_OK ||
            batch_next_offset(&header) <= scan->offset) {
            rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "the batch at offset %lld is corrupt",
                (long long)scan->offset);
            break;
        }

        /* Compaction removes whole batches, and also records within one. */
        if (header.base_offset > scan->offset || header.count <= header.last_offset_delta)
            scan->has_gap = true;

        buf_clear(&scratch);
        rc = search_batch(scan, batches->data + at, &header, &scratch);
        scan->offset = batch_next_offset(&header);
        at += batch_bytes(&header);
        decompressed += scratch.length;
    }

    scan->position += at;
    buf_fini(&scratch);
    return rc;
}

int
key_scan_step(struct key_scan *scan, struct log *log)
{
    struct log_bounds bounds;
    int rc = log_bounds(log, &bounds);
    if (rc < 0)
        return rc;
    if (scan->offset == bounds.end_offset)
        return KEY_SCAN_AT_END;

    const struct log_read_options options = {.offset = scan->offset,
        .max_bytes = STEP_BYTES,
        .isolation = LOG_READ_END,
        .at_least_one = true};
    struct log_slice slice;
    rc = log_read(log, &options, &slice);
    if (rc < 0 && rc != -BUS_ERR_OFFSET_OUT_OF_RANGE)
        return rc;
    if (slice.bytes == 0) {
        scan->has_gap = true;
        return KEY_SCAN_AT_END;
    }

    struct buf batches = {0};
    scan->segment_offset = slice.segment_offset;
    scan->position = (size_t)slice.position;
    rc = log_slice_copy(&slice, &batches);
    if (rc == 0)
        rc = search_batches(scan, &batches);

    buf_fini(&batches);
    log_slice_release(&slice);
    return rc == KEY_SCAN_MORE && scan->offset >= bounds.end_offset ? KEY_SCAN_AT_END : rc;
}

int
key_scan_check_tail(void *context, const struct append_prefix *prefix)
{
    /* The owner's scan does not advance, so its next step finds whatever stops this one. */
    struct key_scan scan = *(const struct key_scan *)context;
    int rc = KEY_SCAN_MORE;

    bool is_in_segment = scan.position > 0 && scan.segment_offset == prefix->base_offset &&
                         scan.position < prefix->size_bytes;
    if (is_in_segment && prefix->size_bytes - scan.position <= STEP_BYTES) {
        struct buf batches = {0};
        buf_put(&batches, prefix->bytes + scan.position, prefix->size_bytes - scan.position);
        rc = search_batches(&scan, &batches);
        buf_fini(&batches);
    }

    if (rc == KEY_SCAN_MORE && !scan.has_gap && scan.offset == prefix->end_offset)
        return 0;
    return err_set(BUS_ERR_WOULD_BLOCK, "the log has grown since it was searched");
}
