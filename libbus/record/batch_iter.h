/* SPDX-License-Identifier: Apache-2.0
 * Iteration over the records of a batch, in place if they are not compressed. A hostile process may
 * modify the bytes concurrently, so every length is read once and checked against the end of the
 * batch before use.
 */
#ifndef RECORD_BATCH_ITER_H
#define RECORD_BATCH_ITER_H

#include "base/buf.h"
#include "base/bytes.h"
#include "record/batch_header.h"
#include "record/varint.h"

#include <bus/errors.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { BATCH_NULL_CODE = 1 }; /* the length -1, zigzag encoded */

/* A header takes as little as two bytes, but dozens in a program that lists the headers. */
enum {
    BATCH_HEADERS_MAX = 1 << 19, /* from a producer; as many as fit in 1 MiB */
    /* A record with more is malformed. The margin is for the headers that busd adds. */
    RECORD_HEADERS_MAX = 2 * BATCH_HEADERS_MAX,
};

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
    int32_t header_count; /* at most headers_bytes / 2, and RECORD_HEADERS_MAX */
};

struct batch_iter {
    const uint8_t *at;
    const uint8_t *end;
    int64_t base_offset;
    int64_t base_timestamp; /* with LogAppendTime, the timestamp of every record */
    uint64_t delta_mask;    /* for the timestamp deltas: 0 with LogAppendTime, else all ones */
    int32_t count;          /* records in the batch */
    int32_t remaining;      /* records not yet returned */
    int64_t previous_delta; /* offset delta of the previous record; initially -1 */
    int64_t last_delta;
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
 * is complete, has a header that batch_header_read() accepts, is not transactional or compressed,
 * and has data records. Otherwise returns false and sets no error. Thread: any. Blocks: no.
 */
static inline bool
batch_iter_init_plain(struct batch_iter *it, const uint8_t *batch, size_t avail)
{
    if (avail < BATCH_HEADER_BYTES)
        return false;

    size_t bytes = (size_t)(uint32_t)once_i32(batch + BATCH_AT_LENGTH) + BATCH_OVERHEAD_BYTES;
    int16_t attributes = once_i16(batch + BATCH_AT_ATTRIBUTES);
    if (bytes < BATCH_HEADER_BYTES || bytes > avail || batch[BATCH_AT_MAGIC] != BATCH_MAGIC ||
        (attributes & (BATCH_ATTR_CODEC | BATCH_ATTR_CONTROL | BATCH_ATTR_TRANSACTIONAL)))
        return false;

    it->at = batch + BATCH_HEADER_BYTES;
    it->end = batch + bytes;
    it->base_offset = once_i64(batch + BATCH_AT_BASE_OFFSET);
    it->count = it->remaining = once_i32(batch + BATCH_AT_COUNT);
    it->previous_delta = -1;
    it->last_delta = once_i32(batch + BATCH_AT_LAST_OFFSET_DELTA);

    bool is_log_append = (attributes & BATCH_ATTR_LOG_APPEND) != 0;
    it->delta_mask = is_log_append ? 0 : UINT64_MAX;
    it->base_timestamp =
        once_i64(batch + (is_log_append ? BATCH_AT_MAX_TIMESTAMP : BATCH_AT_BASE_TIMESTAMP));

    /* The bound on the base offset rejects a negative one, and leaves space for any delta. Each
     * record needs an offset of its own, but compaction may leave fewer records than offsets. */
    return it->count > 0 && it->count - 1 <= it->last_delta &&
           (uint64_t)it->base_offset < INT64_MAX - INT32_MAX &&
           batch_offset_ok(it->base_offset, attributes);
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

/**
 * Reads a varint at *p, where two bytes must be readable, and advances *p. One of
 * more than two bytes must end by `end`, and be at most `long_max`. Returns false if it is
 * malformed.
 */
static inline __attribute__((always_inline)) bool
batch_iter_varint_below(const uint8_t **p, const uint8_t *end, uint64_t long_max, uint64_t *code)
{
    *code = once_u8((*p)++);
    if (*code < 0x80)
        return true;

    uint64_t second = once_u8((*p)++);
    *code += (second << 7) - 0x80;
    if (__builtin_expect(second < 0x80, 1))
        return true;

    struct varint_read read = varint_read_long(*p - 2, end);
    *code = read.value;
    *p = read.next;
    return read.next != NULL && read.value <= long_max;
}

/** Reads a varint of at most 32 bits, like batch_iter_varint_below(). */
static inline __attribute__((always_inline)) bool
batch_iter_varint(const uint8_t **p, const uint8_t *end, uint64_t *code)
{
    return batch_iter_varint_below(p, end, UINT32_MAX, code);
}

/** Decodes a zigzag code. A negative number becomes one that exceeds every size and offset. */
static inline uint64_t
batch_iter_unsigned(uint64_t code)
{
    return code >> 1 | code << 63;
}

/** Reads a key or a value like batch_iter_bytes(). Two bytes must be readable before `end`. */
static inline __attribute__((always_inline)) bool
batch_iter_field(const uint8_t **p, const uint8_t *end, const uint8_t **out, int32_t *out_bytes)
{
    uint64_t code;
    if (!batch_iter_varint(p, end, &code))
        return false;
    if (code == BATCH_NULL_CODE) {
        *out = NULL;
        *out_bytes = -1;
        return true;
    }

    uint64_t bytes = batch_iter_unsigned(code);
    if (__builtin_expect(bytes > (uint64_t)(end - *p), 0))
        return false;
    *out = *p;
    *out_bytes = (int32_t)bytes;
    *p += bytes;
    return true;
}

/** Reads the header count of a record that ends at `end`, and locates the headers. */
static inline __attribute__((always_inline)) bool
batch_iter_headers(const uint8_t *p, const uint8_t *end, struct record *out)
{
    uint64_t count = 0;
    /* Usually one byte is left, which must be a count of 0. Otherwise the count must be possible
     * for the remaining bytes, of which each header takes at least two. */
    if (__builtin_expect(p + 1 == end, 1)) {
        if (once_u8(p) != 0)
            return false;
        p = end;
    } else {
        if (p == end || !batch_iter_varint_below(&p, end, 2 * RECORD_HEADERS_MAX, &count))
            return false;
        count = batch_iter_unsigned(count);
        if (count > (uint64_t)(end - p) / 2 || (count == 0 && p != end))
            return false;
    }

    out->headers = p;
    out->headers_bytes = (size_t)(end - p);
    out->header_count = (int32_t)count;
    return true;
}

/**
 * Decodes the record at it->at. Returns false if it is malformed.
 *
 * Each of the six fields after the length takes at least a byte. So one check of the length covers
 * the varints before the key, unless they are long; those must leave space for the later fields.
 */
static inline __attribute__((always_inline)) bool
batch_iter_decode(struct batch_iter *it, struct record *out)
{
    enum { LENGTH_MIN = 6 };
    const uint8_t *p = it->at;
    uint64_t code;
    if (__builtin_expect(it->end - p <= LENGTH_MIN || !batch_iter_varint(&p, it->end, &code), 0))
        return false;
    uint64_t length = batch_iter_unsigned(code);
    if (__builtin_expect(length > (uint64_t)(it->end - p) || length < LENGTH_MIN, 0))
        return false;
    const uint8_t *end = p + length;

    code = once_u8(p + 1); /* after the record's attributes, which are unused */
    p += 2;
    if (__builtin_expect(code >= 0x80, 0)) {
        /* A long timestamp delta must leave a byte for each of the four later fields. */
        struct varint_read read = varint_read_long(p - 1, end - 4);
        if (!read.next)
            return false;
        p = read.next;
        code = read.value;
    }
    /* The delta is untrusted, so let the sum wrap, as it does in Java. */
    uint64_t timestamp_delta = (code >> 1) ^ (0 - (code & 1));
    out->timestamp = (int64_t)((uint64_t)it->base_timestamp + (timestamp_delta & it->delta_mask));

    /* The offset delta must leave a byte each for the key's length, the value's length and the
     * header count. Offsets must increase, and stay within the range that the header gives. */
    if (__builtin_expect(!batch_iter_varint(&p, end - 3, &code), 0))
        return false;
    int64_t offset_delta = (int64_t)batch_iter_unsigned(code);
    if (__builtin_expect(offset_delta <= it->previous_delta || offset_delta > it->last_delta, 0))
        return false;
    out->offset = it->base_offset + offset_delta;

    /* batch_iter_field() reads two bytes unchecked. After the key, a valid record has those: the
     * value's length and the header count. */
    if (__builtin_expect(!batch_iter_field(&p, end, &out->key, &out->key_bytes) || end - p < 2 ||
                             !batch_iter_field(&p, end, &out->value, &out->value_bytes) ||
                             !batch_iter_headers(p, end, out),
            0))
        return false;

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

/**
 * Reads a length that takes at most two bytes. Two must be readable. A negative length becomes at
 * least 2^31, which exceeds any batch.
 */
static inline bool
batch_short_length(const uint8_t **p, size_t *length)
{
    uint32_t zigzag = once_u8((*p)++);
    if (zigzag >= 0x80) {
        uint32_t second = once_u8((*p)++);
        if (second >= 0x80)
            return false;
        zigzag += (second - 1) << 7;
    }
    *length = zigzag >> 1 | zigzag << 31;
    return true;
}

/**
 * Returns the last byte of the batch that ends at `end`, apart from a header count of 0. Its last
 * record has `header_count` headers. A truncation that changes a batch makes this byte 0.
 */
static inline uint8_t
batch_last_byte(const uint8_t *end, int32_t header_count)
{
    return header_count > 0 ? end[-1] : end[-2];
}

/** Returns true if a batch header has the right magic, no attributes and exactly one record. */
static inline __attribute__((always_inline)) bool
batch_has_simple_header(const uint8_t *batch)
{
    if (batch[BATCH_AT_MAGIC] != BATCH_MAGIC)
        return false;

    /* The attributes and the last offset delta must be 0. They are six adjacent bytes, so one load
     * checks both. */
    if ((once_i64(batch + BATCH_AT_ATTRIBUTES) & ~INT64_C(0xffff)) != 0)
        return false;
    return bytes_get_i32(batch + BATCH_AT_COUNT) == 1;
}

/**
 * Decodes what follows a value of `length` bytes in a batch of one record, which ends at `end`.
 * Returns false if that is invalid. A `min_last_byte` of 1 also rejects a batch whose end a
 * truncation may have zeroed.
 */
static inline __attribute__((always_inline)) bool
batch_read_after_value(const uint8_t *value, size_t length, const uint8_t *end,
    uint8_t min_last_byte, struct record *out)
{
    /* If exactly one byte follows the value, it must be a header count of 0. */
    if (__builtin_expect((int64_t)length + 1 == end - value, 1))
        return end[-1] == 0 && batch_last_byte(end, 0) >= min_last_byte;

    return (int64_t)length < end - value && batch_iter_headers(value + length, end, out) &&
           batch_last_byte(end, 1) >= min_last_byte;
}

/**
 * Decodes a batch as a producer writes it that sends one small record at a time: no attributes, and
 * one record of less than 8 KiB, at `offset`, with a value, and with a batch_last_byte() of at
 * least `min_last_byte`. Nothing at or after `limit` is read. Returns the end of the batch, or NULL
 * for any other bytes, without setting an error. Thread: any. Blocks: no.
 */
static inline const uint8_t *
batch_read_simple(const uint8_t *batch, const uint8_t *limit, int64_t offset, uint8_t min_last_byte,
    struct record *out)
{
    /* A record has seven fields, including its length, and each takes at least a byte. */
    enum { BYTES_MIN = BATCH_HEADER_BYTES + 7 };
    size_t avail = (size_t)(limit - batch), length;
    if (avail < BYTES_MIN)
        return NULL;

    size_t bytes = (size_t)(uint32_t)once_i32(batch + BATCH_AT_LENGTH) + BATCH_OVERHEAD_BYTES;
    if (bytes < BYTES_MIN || bytes > avail || once_i64(batch + BATCH_AT_BASE_OFFSET) != offset ||
        !batch_has_simple_header(batch))
        return NULL;

    /* The one record must fill the batch. */
    const uint8_t *p = batch + BATCH_HEADER_BYTES, *end = batch + bytes;
    if (!batch_short_length(&p, &length) || length != (size_t)(end - p))
        return NULL;

    /* Load the record's attributes, timestamp delta and offset delta, which must be 0, together
     * with the first byte of the key's length. For a null key, one comparison checks all four. */
    uint32_t start = (uint32_t)once_i32(p);
    *out = (struct record){.offset = offset, .key_bytes = -1, .headers = end};
    if (start == BATCH_NULL_CODE) {
        p += 4;
    } else {
        p += 3;
        /* The load is big-endian, so a value above 0xff means that one of the three fields is not
         * 0. The key must not reach the end, since the value follows. */
        if (start > 0xff || !batch_short_length(&p, &length) || (int64_t)length >= end - p)
            return NULL;
        out->key = p;
        out->key_bytes = (int32_t)length;
        p += length;
    }

    /* The value is followed by at least one byte, the header count. With the value's length, that
     * makes the two bytes that batch_short_length() may read. */
    if (end - p < 2 || !batch_short_length(&p, &length))
        return NULL;
    if (!batch_read_after_value(p, length, end, min_last_byte, out))
        return NULL;

    out->value = p;
    out->value_bytes = (int32_t)length;
    out->timestamp = once_i64(batch + BATCH_AT_BASE_TIMESTAMP);
    return end;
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
