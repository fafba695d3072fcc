/* SPDX-License-Identifier: Apache-2.0
 * Batches of one record that are built in place: around its value for a loan, and in one pass for
 * the short path.
 *
 * A loan's value is aligned in memory, and its size may shrink after it has been written. Both are
 * possible because a varint may be encoded in more bytes than it needs: the varints before the
 * value are stretched to fill the space. Only the record's length is always minimal, because sarama
 * checks that.
 */
#ifndef RECORD_SINGLE_H
#define RECORD_SINGLE_H

#include "base/bytes.h"
#include "record/builder.h"
#include "record/crc32c.h"

enum { BATCH_SINGLE_ALIGNMENT = 16 };

/** A batch between batch_single_begin() and batch_single_end(). All fields are private. */
struct batch_single {
    uint8_t *batch; /* borrowed */
    uint8_t *value; /* preceded by the key, and followed by the headers after `capacity` bytes */
    size_t capacity;
    size_t headers_bytes;
    int32_t header_count;
    int32_t key_bytes;
    int64_t ts;
};

/**
 * Returns the space that a batch with this record needs at any address. record->value_bytes is the
 * capacity for the value, and must not be negative.
 */
size_t batch_single_bytes_max(const struct builder_record *record);

/**
 * Copies the record's key and headers to `space`, which holds batch_single_bytes_max() bytes (at
 * most INT32_MAX). Returns the aligned address at which the caller writes the value.
 */
uint8_t *batch_single_begin(
    struct batch_single *single, uint8_t *space, const struct builder_record *record);

/**
 * Completes the batch with a value of `value_bytes`, at most the capacity, and returns its size.
 * It has base offset 0, leader epoch -1, no producer id and no CRC; see batch_seal(). The value
 * stays in place, unless a capacity of about 128 MiB or more has shrunk to almost nothing.
 */
size_t batch_single_end(struct batch_single *single, size_t value_bytes);

/* ---- in one pass ----------------------------------------------------------------------------- */

/** The part of the header that successive batches of a producer share, with its part of the CRC. */
struct batch_template {
    int64_t ts;
    uint8_t bytes[BATCH_AT_BASE_SEQUENCE - BATCH_AT_ATTRIBUTES];
    uint32_t sum;         /* the complement of their CRC */
    uint32_t no_sequence; /* all ones without a producer id, else 0 */
};

/** Fills in a template. A `producer_id` of -1 means none. */
void batch_template_init(
    struct batch_template *header, int64_t ts, int64_t producer_id, int16_t producer_epoch);

/** A record that forms a batch of its own. */
struct batch_plain {
    const void *key, *value;              /* borrowed; may be NULL */
    uint32_t key_bytes, value_bytes;      /* 0 for NULL */
    const struct builder_header *headers; /* borrowed; only a null value is NULL */
    uint32_t header_count;                /* at most BATCH_PLAIN_HEADERS_MAX */
    uint32_t length;                      /* the record's length field */
    uint32_t size;                        /* of the batch */
};

enum { BATCH_PLAIN_HEADERS_MAX = 63 };      /* their count takes one byte */
enum { BATCH_PLAIN_WORDS_BYTES_MAX = 256 }; /* longer fields use memcpy() and crc32c_extend() */

/** Returns the encoded size of a length, or of -1 for `n` = 0. */
static inline uint32_t
plain_length_bytes(uint32_t n)
{
    if (n < 64)
        return 1;
    return __builtin_expect(n < 8192, 1) ? 2 : (uint32_t)varint_size_u32(2 * n);
}

/** Sets `length` and `size` from the other fields. The record must be smaller than 1 GiB. */
static inline __attribute__((always_inline)) void
batch_plain_measure(struct batch_plain *plain)
{
    /* The attributes, the two deltas and the header count take one byte each. */
    uint32_t length = 4 + plain->key_bytes + plain->value_bytes;
    for (uint32_t i = 0; i < plain->header_count; i++) {
        const struct builder_header *header = &plain->headers[i];
        uint32_t key = (uint32_t)header->key_bytes;
        uint32_t value = header->value ? (uint32_t)header->value_bytes : 0;
        length += plain_length_bytes(key) + key + plain_length_bytes(value) + value;
    }

    /* In so short a record, each of the three lengths takes one byte. */
    if (length + 2 < 64) {
        length += 2;
        plain->size = BATCH_HEADER_BYTES + 1 + length;
    } else {
        length += plain_length_bytes(plain->key_bytes) + plain_length_bytes(plain->value_bytes);
        plain->size = BATCH_HEADER_BYTES + plain_length_bytes(length) + length;
    }
    plain->length = length;
}

/**
 * The output of batch_plain_write(). On x86, the CRC is computed from the values that are stored,
 * because loading them again would wait for stores into a cache line that is usually not present.
 * The intrinsics for that cannot be inlined into code that is compiled for every x86-64.
 */
struct plain_output {
    uint8_t *at;
    uint64_t sum; /* the 32-bit complement of the CRC so far */
};

#ifdef __x86_64__
#define PLAIN_SUMS_STORES true
#define PLAIN_SUM(instruction, out, value) __asm__(instruction : "+r"((out)->sum) : "r"(value))
#else
#define PLAIN_SUMS_STORES false
#define PLAIN_SUM(instruction, out, value) ((void)0)
#endif

/** Returns true if this processor can run batch_plain_write(). */
static inline bool
batch_plain_is_supported(void)
{
#ifdef __x86_64__
    return __builtin_cpu_supports("sse4.2");
#else
    return true;
#endif
}

/** Writes one byte. */
static inline void
plain_put_byte(struct plain_output *out, uint8_t byte)
{
    *out->at++ = byte;
    PLAIN_SUM("crc32b %1, %k0", out, byte);
}

/** Writes eight bytes in the order that they have in `word`. */
static inline void
plain_put_word(struct plain_output *out, uint64_t word)
{
    memcpy(out->at, &word, sizeof word);
    out->at += sizeof word;
    PLAIN_SUM("crc32q %1, %0", out, word);
}

/** Copies eight bytes and advances *from. */
static inline void
plain_copy_word(struct plain_output *out, const uint8_t **from)
{
    uint64_t word;
    memcpy(&word, *from, sizeof word);
    *from += sizeof word;
    plain_put_word(out, word);
}

/** Writes four bytes in the order that they have in `half`. */
static inline void
plain_put_half(struct plain_output *out, uint32_t half)
{
    memcpy(out->at, &half, sizeof half);
    out->at += sizeof half;
    PLAIN_SUM("crc32l %1, %k0", out, half);
}

/** Writes a length as a zigzag varint, except for its last byte, which it returns. */
static inline uint8_t
plain_begin_length(struct plain_output *out, uint32_t n)
{
    for (n *= 2; __builtin_expect(n >= 0x80, 0); n >>= 7)
        plain_put_byte(out, (uint8_t)(n | 0x80));
    return (uint8_t)n;
}

/** Writes a key or a value with its length. */
static inline __attribute__((always_inline)) void
plain_put_field(struct plain_output *out, const uint8_t *from, size_t n)
{
    if (!from) {
        plain_put_byte(out, 1); /* -1 */
        return;
    }
    plain_put_byte(out, plain_begin_length(out, (uint32_t)n));

    if (__builtin_expect(n > BATCH_PLAIN_WORDS_BYTES_MAX, 0)) {
        memcpy(out->at, from, n);

        /* The source may be a buffer that a camera is still filling. Sum the copy, or the log
         * would get a batch with a wrong CRC. */
        if (PLAIN_SUMS_STORES)
            out->sum = ~crc32c_extend(~(uint32_t)out->sum, out->at, n);
        out->at += n;
        return;
    }

    /* Copy 32 bytes at a time, and the remainder in steps of 8, 4 and 1. */
    for (const uint8_t *end = from + (n & ~(size_t)31); from != end;) {
        plain_copy_word(out, &from);
        plain_copy_word(out, &from);
        plain_copy_word(out, &from);
        plain_copy_word(out, &from);
    }

    if ((n &= 31) == 0)
        return;
    for (; n >= 8; n -= 8)
        plain_copy_word(out, &from);
    if (n >= 4) {
        uint32_t half;
        memcpy(&half, from, sizeof half);
        plain_put_half(out, half);
        from += sizeof half;
    }
    for (n &= 3; n > 0; n--)
        plain_put_byte(out, *from++);
}

/**
 * Writes the plain->size bytes of the batch at `p`, as the builder would, except for the fields of
 * batch_patch(). Requires batch_plain_is_supported(). Thread: any.
 */
static inline __attribute__((always_inline)) void
batch_plain_write(uint8_t *p, const struct batch_template *header, int32_t sequence,
    const struct batch_plain *plain)
{
    struct plain_output out = {.at = p + BATCH_AT_BASE_SEQUENCE, .sum = header->sum};
    uint64_t sequence_and_count = (uint64_t)((uint32_t)sequence | header->no_sequence) << 32 | 1;

    bytes_put_u32(p + BATCH_AT_LENGTH, plain->size - BATCH_OVERHEAD_BYTES);
    p[BATCH_AT_MAGIC] = BATCH_MAGIC;
    memcpy(p + BATCH_AT_ATTRIBUTES, header->bytes, sizeof header->bytes);
    plain_put_word(&out, htobe64(sequence_and_count));

    /* The attributes, the timestamp delta and the offset delta follow the length, and are 0. */
    plain_put_half(&out, htole32(plain_begin_length(&out, plain->length)));
    plain_put_field(&out, plain->key, plain->key_bytes);
    plain_put_field(&out, plain->value, plain->value_bytes);
    plain_put_byte(&out, (uint8_t)(2 * plain->header_count));
    for (uint32_t i = 0; i < plain->header_count; i++) {
        plain_put_field(&out, plain->headers[i].key, (size_t)plain->headers[i].key_bytes);
        plain_put_field(&out, plain->headers[i].value, (size_t)plain->headers[i].value_bytes);
    }

    if (PLAIN_SUMS_STORES)
        bytes_put_u32(p + BATCH_AT_CRC, ~(uint32_t)out.sum);
    else
        batch_seal(p, plain->size);
}

#endif
