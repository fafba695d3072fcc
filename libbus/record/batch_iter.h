/* SPDX-License-Identifier: Apache-2.0
 * Iteration over the records of a batch, in place if they are not compressed. A hostile process may
 * modify the bytes concurrently, so every length is read once and checked against the end of the
 * batch before use.
 */
#ifndef RECORD_BATCH_ITER_H
#define RECORD_BATCH_ITER_H

#include "base/buf.h"
#include "record/batch_header.h"
#include "record/varint.h"

#include <bus/errors.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** One record. The pointers refer to the batch or to the iterator's scratch buffer. */
struct record {
    int64_t offset;
    int64_t timestamp; /* ms since the Unix epoch */
    const uint8_t *key;
    int32_t key_bytes; /* -1: null */
    const uint8_t *value;
    int32_t value_bytes;    /* -1: null */
    const uint8_t *headers; /* encoded; see record_header_next() */
    size_t headers_bytes;
    int32_t header_count; /* at most headers_bytes / 2 */
};

struct batch_iter {
    const uint8_t *at;
    const uint8_t *end;
    int64_t base_offset;
    int64_t base_timestamp;
    int64_t append_timestamp; /* applies to every record if log_append is set */
    int32_t count;            /* records in the batch */
    int32_t remaining;        /* records not yet returned */
    int32_t previous_delta;   /* offset delta of the previous record; initially -1 */
    int32_t last_delta;
    bool log_append;
};

/**
 * Starts iterating over the batch of `bytes` bytes at `batch`. `h` is from batch_header_read().
 * Compressed records are decompressed into `scratch`, at most `decompressed_max` bytes. The caller
 * owns `scratch`, which is cleared first and must outlive the iteration. If it is NULL, compressed
 * batches are rejected.
 *
 * Returns 0, -BUS_ERR_CORRUPT_MESSAGE, -BUS_ERR_UNSUPPORTED_CODEC or -BUS_ERR_NO_MEMORY. Thread:
 * one at a time per iterator. Blocks: no.
 */
int batch_iter_init(struct batch_iter *it, const void *batch, size_t bytes,
    const struct batch_header *h, struct buf *scratch, size_t decompressed_max);

/**
 * Starts iterating over `bytes` bytes of records that are already decompressed. The records are
 * borrowed. Thread: any. Blocks: no.
 */
void batch_iter_over(
    struct batch_iter *it, const struct batch_header *h, const uint8_t *records, size_t bytes);

/**
 * Starts iterating over the batch at `batch`, where `avail` bytes are readable, if it is plain: it
 * is complete, has a header that batch_header_read() accepts, holds uncompressed data records, and
 * has at least one. Otherwise returns false and sets no error. Thread: any. Blocks: no.
 */
static inline bool
batch_iter_init_plain(struct batch_iter *it, const uint8_t *batch, size_t avail)
{
    if (avail < BATCH_HEADER_BYTES)
        return false;
    size_t bytes = (size_t)(uint32_t)once_i32(batch + BATCH_AT_LENGTH) + BATCH_OVERHEAD_BYTES;
    int16_t attributes = once_i16(batch + BATCH_AT_ATTRIBUTES);
    if (bytes < BATCH_HEADER_BYTES || bytes > avail ||
        once_u8(batch + BATCH_AT_MAGIC) != BATCH_MAGIC ||
        (attributes & (BATCH_ATTR_CODEC | BATCH_ATTR_CONTROL)))
        return false;
    it->at = batch + BATCH_HEADER_BYTES;
    it->end = batch + bytes;
    it->base_offset = once_i64(batch + BATCH_AT_BASE_OFFSET);
    it->count = it->remaining = once_i32(batch + BATCH_AT_COUNT);
    it->previous_delta = -1;
    it->last_delta = once_i32(batch + BATCH_AT_LAST_OFFSET_DELTA);
    it->log_append = (attributes & BATCH_ATTR_LOG_APPEND) != 0;
    it->base_timestamp = it->append_timestamp =
        once_i64(batch + (it->log_append ? BATCH_AT_MAX_TIMESTAMP : BATCH_AT_BASE_TIMESTAMP));
    return it->count > 0 && it->count - 1 <= it->last_delta &&
           (uint64_t)it->base_offset < INT64_MAX - INT32_MAX;
}

/** Ends the iteration and sets the error message for a malformed record or trailing bytes. */
void batch_iter_corrupt(struct batch_iter *it);

/** Reads a length-prefixed byte string at *p. A length of -1 means null. */
static inline bool
batch_iter_bytes(const uint8_t **p, const uint8_t *end, const uint8_t **out, int32_t *out_bytes)
{
    int32_t n;
    if (!varint_get_i32(p, end, &n))
        return false;
    if (n < 0) {
        *out = NULL;
        *out_bytes = -1;
        return n == -1;
    }
    if (n > end - *p)
        return false;
    *out = *p;
    *out_bytes = n;
    *p += n;
    return true;
}

/** Reads the header count of a record that ends at `end`, and locates the headers. */
static inline bool
batch_iter_headers(const uint8_t *p, const uint8_t *end, struct record *out)
{
    int32_t count;
    if (!varint_get_i32(&p, end, &count) || count < 0 || count > (end - p) / 2)
        return false;
    if (count == 0 && p != end)
        return false;
    out->headers = p;
    out->headers_bytes = (size_t)(end - p);
    out->header_count = count;
    return true;
}

/** Decodes the record at it->at. Returns false if it is malformed. */
static inline bool
batch_iter_decode(struct batch_iter *it, struct record *out)
{
    const uint8_t *p = it->at;
    int32_t length;
    if (!varint_get_i32(&p, it->end, &length) || length < 1 || length > it->end - p)
        return false;
    const uint8_t *end = p + length;
    p++; /* record attributes (unused) */
    int64_t timestamp_delta;
    int32_t offset_delta;
    if (!varint_get_i64(&p, end, &timestamp_delta) || !varint_get_i32(&p, end, &offset_delta) ||
        offset_delta <= it->previous_delta || offset_delta > it->last_delta ||
        !batch_iter_bytes(&p, end, &out->key, &out->key_bytes) ||
        !batch_iter_bytes(&p, end, &out->value, &out->value_bytes) ||
        !batch_iter_headers(p, end, out))
        return false;
    out->offset = it->base_offset + offset_delta;
    /* The delta is untrusted, so let the sum wrap, as it does in Java. */
    out->timestamp = it->log_append
                         ? it->append_timestamp
                         : (int64_t)((uint64_t)it->base_timestamp + (uint64_t)timestamp_delta);
    it->previous_delta = offset_delta;
    it->at = end;
    return true;
}

/**
 * Reads the next record into *out. Returns 1, 0 at the end, or -BUS_ERR_CORRUPT_MESSAGE. For any
 * input, offsets strictly increase and stay within the batch. Thread: one at a time per iterator.
 */
static inline int
batch_iter_next(struct batch_iter *it, struct record *out)
{
    if (__builtin_expect(it->remaining > 0, 1)) {
        if (__builtin_expect(batch_iter_decode(it, out), 1)) {
            it->remaining--;
            return 1;
        }
    } else if (it->at == it->end) {
        return 0;
    }
    batch_iter_corrupt(it);
    return -BUS_ERR_CORRUPT_MESSAGE;
}

/** Reads a length that is not negative and takes at most two bytes. Two must be readable. */
static inline bool
batch_short_length(const uint8_t **p, size_t *length)
{
    size_t zigzag = once_u8((*p)++);
    if (zigzag >= 0x80) {
        size_t second = once_u8((*p)++);
        if (second >= 0x80)
            return false;
        zigzag += (second - 1) << 7;
    }
    *length = zigzag >> 1;
    return !(zigzag & 1);
}

/**
 * Decodes a batch as a producer writes it that sends one small record at a time: no attributes, and
 * one record of less than 8 KiB, at `offset`, with a value and no headers. Nothing at or after
 * `limit` is read. Returns the end of the batch, or NULL for any other bytes, without setting an
 * error. Thread: any. Blocks: no.
 */
static inline const uint8_t *
batch_read_simple(const uint8_t *batch, const uint8_t *limit, int64_t offset, struct record *out)
{
    enum { BYTES_MIN = BATCH_HEADER_BYTES + 7, NULL_LENGTH = 1 };
    size_t avail = (size_t)(limit - batch), length;
    if (avail < BYTES_MIN)
        return NULL;
    size_t bytes = (size_t)(uint32_t)once_i32(batch + BATCH_AT_LENGTH) + BATCH_OVERHEAD_BYTES;
    /* The attributes and the last offset delta are six adjacent bytes. */
    if (bytes < BYTES_MIN || bytes > avail || once_i64(batch + BATCH_AT_BASE_OFFSET) != offset ||
        once_u8(batch + BATCH_AT_MAGIC) != BATCH_MAGIC ||
        (once_i64(batch + BATCH_AT_ATTRIBUTES) & ~INT64_C(0xffff)) != 0 ||
        once_i32(batch + BATCH_AT_COUNT) != 1)
        return NULL;
    const uint8_t *p = batch + BATCH_HEADER_BYTES, *last = batch + bytes - 1;
    if (!batch_short_length(&p, &length) || length != (size_t)(last + 1 - p))
        return NULL;
    /* The record's attributes, timestamp delta and offset delta, and a byte of the key's length. */
    uint32_t start = (uint32_t)once_i32(p);
    *out = (struct record){.offset = offset, .key_bytes = -1, .headers = last + 1};
    if (start == NULL_LENGTH) {
        p += 4;
    } else {
        p += 3;
        if (start > 0xff || !batch_short_length(&p, &length) || (ptrdiff_t)length > last - p)
            return NULL;
        out->key = p;
        out->key_bytes = (int32_t)length;
        p += length;
    }
    /* The value is followed by one byte, the header count. */
    if (p >= last || !batch_short_length(&p, &length) || (ptrdiff_t)length != last - p ||
        once_u8(last) != 0)
        return NULL;
    out->value = p;
    out->value_bytes = (int32_t)length;
    out->timestamp = once_i64(batch + BATCH_AT_BASE_TIMESTAMP);
    return last + 1;
}

/** One header of a record. The pointers are valid as long as the record's. */
struct record_header {
    const uint8_t *key;
    int32_t key_bytes;
    const uint8_t *value;
    int32_t value_bytes; /* -1: null */
};

/** The position of record_header_next(). Initialize it to zero. */
struct record_header_cursor {
    size_t at;     /* byte offset */
    int32_t index; /* headers returned so far */
};

/**
 * Reads the record's next header into *out. Returns 1, 0 at the end, or -BUS_ERR_CORRUPT_MESSAGE.
 * Thread: any. Blocks: no.
 */
int record_header_next(
    const struct record *record, struct record_header_cursor *cursor, struct record_header *out);

#endif
