/* SPDX-License-Identifier: Apache-2.0
 * Validation of record batches.
 */
#include "record/batch.h"

#include "base/err.h"
#include "record/codec.h"

#include <string.h>

static int
reject_record(int32_t index, const char *reason)
{
    return err_set(BUS_ERR_INVALID_RECORD, "record %d: %s", index, reason);
}

/* Checks the BATCH_VERIFY_PRODUCE rules that depend only on the header. */
static int
check_produce(const struct batch_header *h)
{
    if (h->base_offset != 0)
        return err_set(BUS_ERR_INVALID_RECORD,
            "batch: base offset is %lld, but a producer must send 0", (long long)h->base_offset);
    if (h->attributes & BATCH_ATTR_CONTROL)
        return err_set(BUS_ERR_INVALID_RECORD, "batch: a client may not write control batches");
    if (h->attributes & BATCH_ATTR_OFFSET_CHECK)
        return err_set(BUS_ERR_INVALID_RECORD, "batch: bits 9 to 15 of the attributes must be 0");
    if (h->count == 0 || h->count != (int64_t)h->last_offset_delta + 1)
        return err_set(BUS_ERR_INVALID_RECORD,
            "batch: record count %d does not match offset count %lld", h->count,
            (long long)h->last_offset_delta + 1);
    if (h->producer_id >= 0 && h->base_sequence < 0)
        return err_set(BUS_ERR_INVALID_RECORD, "batch: producer id %lld has no sequence number",
            (long long)h->producer_id);
    return 0;
}

static int
check_headers(const struct record *record, int32_t index, struct batch_summary *summary)
{
    struct record_header_cursor cursor = {0};
    struct record_header header;
    int rc;
    while ((rc = record_header_next(record, &cursor, &header)) > 0)
        if (summary && header.key_bytes >= summary->prefix_bytes &&
            memcmp(header.key, summary->prefix, (size_t)summary->prefix_bytes) == 0)
            summary->has_prefix = true;
    return err_prefix(rc, "record %d", index);
}

/* If `max_seen` is NULL, checks the timestamp against the header. Otherwise tracks the maximum. */
static int
check_timestamp(const struct record *record, int32_t index, const struct batch_header *h,
    unsigned flags, int64_t *max_seen)
{
    if (max_seen && record->timestamp > *max_seen)
        *max_seen = record->timestamp;
    if (max_seen || record->timestamp <= h->max_timestamp)
        return 0;
    return err_set(
        flags & BATCH_VERIFY_PRODUCE ? BUS_ERR_INVALID_TIMESTAMP : BUS_ERR_CORRUPT_MESSAGE,
        "record %d: timestamp %lld exceeds the batch's maximum timestamp %lld", index,
        (long long)record->timestamp, (long long)h->max_timestamp);
}

static int
check_record(const struct record *record, int32_t index, const struct batch_header *h,
    unsigned flags, struct batch_summary *summary)
{
    /* Contiguity needs no check: a producer's batch has as many records as offsets, and the
     * iterator requires increasing deltas that do not exceed the last one. */
    if ((flags & BATCH_VERIFY_KEYS) && record->key_bytes < 0)
        return reject_record(index, "has no key, but a compacted topic requires one");
    int rc = check_timestamp(record, index, h, flags, summary ? &summary->max_timestamp : NULL);
    return rc < 0 || record->header_count == 0 ? rc : check_headers(record, index, summary);
}

static int
check_records(struct batch_iter *it, const struct batch_header *h, unsigned flags,
    struct batch_summary *summary)
{
    struct record record;
    int64_t header_count = 0;
    int rc;
    for (int32_t index = 0; (rc = batch_iter_next(it, &record)) > 0; index++) {
        header_count += record.header_count;
        if (header_count > BATCH_HEADERS_MAX && (flags & BATCH_VERIFY_PRODUCE))
            return err_set(BUS_ERR_MESSAGE_TOO_LARGE,
                "the records have more than %d headers: send smaller batches", BATCH_HEADERS_MAX);
        rc = check_record(&record, index, h, flags, summary);
        if (rc < 0)
            return rc;
    }
    return rc;
}

/* The bytes cannot change here, so unlike batch_iter_init() this decompresses without a copy. */
static int
start_iteration(struct batch_iter *it, const uint8_t *p, size_t bytes, const struct batch_header *h,
    struct buf *scratch, size_t decompressed_max)
{
    int codec = batch_codec(h);
    if (codec == CODEC_NONE || h->count == 0 || bytes < BATCH_HEADER_BYTES)
        return batch_iter_init(it, p, bytes, h, scratch, decompressed_max);

    buf_clear(scratch);
    int rc = codec_decompress(
        codec, p + BATCH_HEADER_BYTES, bytes - BATCH_HEADER_BYTES, decompressed_max, scratch);
    if (rc < 0)
        return err_prefix(rc, "batch");
    batch_iter_over(it, h, scratch->data, scratch->length);
    return 0;
}

static int
verify_whole_batch(const void *p, size_t bytes, const struct batch_header *h, struct buf *scratch,
    size_t decompressed_max, unsigned flags, struct batch_summary *summary)
{
    if (!(flags & BATCH_VERIFY_SKIP_CRC) && !batch_crc_ok(p, bytes))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "batch at offset %lld: the checksum does not match",
            (long long)h->base_offset);
    int rc = flags & BATCH_VERIFY_PRODUCE ? check_produce(h) : 0;
    if (rc < 0)
        return rc;

    struct batch_iter it;
    rc = start_iteration(&it, p, bytes, h, scratch, decompressed_max);
    return rc < 0 ? rc : check_records(&it, h, flags, summary);
}

int
batch_verify(const void *p, size_t bytes, const struct batch_header *h, struct buf *scratch,
    size_t decompressed_max, unsigned flags)
{
    return verify_whole_batch(p, bytes, h, scratch, decompressed_max, flags, NULL);
}

int
batch_verify_produced(const void *p, size_t bytes, const struct batch_header *h,
    struct buf *scratch, size_t decompressed_max, unsigned flags, struct batch_summary *summary)
{
    summary->max_timestamp = INT64_MIN;
    summary->has_prefix = false;
    return verify_whole_batch(
        p, bytes, h, scratch, decompressed_max, BATCH_VERIFY_PRODUCE | flags, summary);
}
