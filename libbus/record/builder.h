/* SPDX-License-Identifier: Apache-2.0
 * Building of RecordBatch v2. Records are encoded after space reserved for the header, so that
 * finishing an uncompressed batch needs no copy.
 */
#ifndef RECORD_BUILDER_H
#define RECORD_BUILDER_H

#include "base/buf.h"
#include "record/batch_header.h"
#include "record/gap.h"
#include "record/varint.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

enum {
    /* The maximum size of a record without headers, excluding key and value: length 5, attributes
     * 1, timestamp delta 10, offset delta 5, key length 5, value length 5, header count 1. */
    BUILDER_RECORD_OVERHEAD_MAX = 32,
};

/** Statuses of builder_append(). */
enum {
    BUILDER_OK = 0,
    BUILDER_FULL = 1, /* not added: the batch is not empty and would exceed its capacity */
};

struct builder_header {
    const void *key; /* borrowed */
    int32_t key_bytes;
    const void *value;   /* borrowed */
    int32_t value_bytes; /* -1: null */
};

struct builder_record {
    int64_t ts;        /* ms since the Unix epoch */
    const void *key;   /* borrowed, like the other pointers */
    int32_t key_bytes; /* -1: null */
    const void *value;
    int32_t value_bytes; /* -1: null */
    const struct builder_header *headers;
    int32_t header_count;
};

struct builder_options {
    int codec;              /* enum codec */
    int level;              /* 0: the codec's default */
    int16_t attributes;     /* BATCH_ATTR_LOG_APPEND, BATCH_ATTR_TRANSACTIONAL */
    int64_t producer_id;    /* -1: none */
    int16_t producer_epoch; /* -1: none */
    int32_t base_sequence;  /* -1: none */
};

/** Default options: no compression, CreateTime, no producer id. */
#define BUILDER_OPTIONS_PLAIN                                                                      \
    (struct builder_options)                                                                       \
    {                                                                                              \
        .producer_id = -1, .producer_epoch = -1, .base_sequence = -1                               \
    }

struct batch_builder {
    uint8_t *data;         /* owned; begins with space for the header */
    uint8_t *at;           /* where the next record goes */
    uint8_t *limit;        /* data + capacity, or more after builder_grow() */
    size_t capacity_bytes; /* target size, including the header */
    size_t max_bytes;      /* maximum size of a single-record batch */
    int32_t count;
    int64_t base_timestamp;
    int64_t max_timestamp;
    struct builder_options options;
    struct buf compressed;  /* the finished batch when it is compressed */
    size_t allocated_bytes; /* of `data` */
    struct batch_gap gap;   /* see builder_append_borrowed() */
};

/**
 * Initializes an empty builder with BUILDER_OPTIONS_PLAIN. A batch is limited to `capacity_bytes`,
 * including the header, or to `max_bytes` (at most INT32_MAX) if it has only one record. Returns 0,
 * -BUS_ERR_INVALID_ARGUMENT or -BUS_ERR_NO_MEMORY; a failure leaves nothing to free. Thread: one at
 * a time per builder, for all builder functions. Blocks: no.
 */
int builder_init(struct batch_builder *b, size_t capacity_bytes, size_t max_bytes);

/** Frees the builder's memory. Safe after a failed builder_init(), and safe to call twice. */
void builder_fini(struct batch_builder *b);

/**
 * Starts a new, empty batch. Invalidates the result of builder_finish(). Keeps the memory of a
 * large batch, since the next one would otherwise fault on each of its pages.
 */
void builder_reset(struct batch_builder *b, const struct builder_options *options);

/** Frees the memory that an empty builder has kept from a batch above its capacity. */
void builder_shrink(struct batch_builder *b);

/** Sets the producer id, epoch and base sequence. Call it any time before builder_finish(). */
void builder_set_producer(
    struct batch_builder *b, int64_t producer_id, int16_t producer_epoch, int32_t base_sequence);

/** Returns the number of records in the batch. */
static inline int32_t
builder_count(const struct batch_builder *b)
{
    return b->count;
}

/** Returns the current uncompressed size of the batch, including the header. */
static inline size_t
builder_bytes(const struct batch_builder *b)
{
    return (size_t)(b->at - b->data);
}

/** Returns the size that the current batch may reach, including the header. */
static inline size_t
builder_capacity(const struct batch_builder *b)
{
    return (size_t)(b->limit - b->data);
}

/**
 * Raises the capacity of the current batch to `bytes`, which must not exceed max_bytes. Returns 0
 * or -BUS_ERR_NO_MEMORY.
 */
int builder_grow(struct batch_builder *b, size_t bytes);

/** The slow path of builder_append(): the first record, headers, or a nearly full batch. */
int builder_append_slow(struct batch_builder *b, const struct builder_record *r);

/**
 * Like builder_append(), for a record whose headers are followed by `count` more, which are encoded
 * in the `bytes` at `headers`. The caller has validated those.
 */
int builder_append_with_headers(struct batch_builder *b, const struct builder_record *r,
    const void *headers, size_t bytes, int32_t count);

/**
 * Like builder_append(), for the only record of an uncompressed batch, but leaves a gap for its
 * value, which must not be empty. The value must stay readable until builder_reset(). Read the
 * result of builder_finish() only with batch_gather(); see gap.h.
 */
int builder_append_borrowed(struct batch_builder *b, const struct builder_record *r);

/** Returns the encoded size of a varint, without arithmetic if it is short. */
static inline size_t
builder_varint_size(uint64_t code)
{
    size_t size = 1;
    if (code >= 0x80)
        size = __builtin_expect(code < 0x4000, 1) ? 2 : varint_size_u64(code);
    return size;
}

/** Encodes a record up to its header count and returns the end. The caller checks the space. */
static inline __attribute__((always_inline)) uint8_t *
builder_encode(struct batch_builder *b, const struct builder_record *r, size_t headers_bytes)
{
    size_t key = r->key_bytes > 0 ? (size_t)r->key_bytes : 0;
    size_t value = r->value_bytes > 0 ? (size_t)r->value_bytes : 0;
    uint64_t timestamp = varint_zigzag_64((int64_t)((uint64_t)r->ts - (uint64_t)b->base_timestamp));
    /* The zigzag code of a number that is not negative is twice the number, and that of -1 is 1. */
    uint32_t offset = 2 * (uint32_t)b->count;
    uint32_t key_code = r->key_bytes < 0 ? 1 : 2 * (uint32_t)key;
    uint32_t value_code = r->value_bytes < 0 ? 1 : 2 * (uint32_t)value;
    size_t length = 1 + varint_size_u64(timestamp) + builder_varint_size(offset) +
                    builder_varint_size(key_code) + key + builder_varint_size(value_code) + value +
                    headers_bytes;

    uint8_t *p = varint_put_u32(b->at, 2 * (uint32_t)length);
    *p++ = 0; /* record attributes */
    p = varint_put_u64(p, timestamp);
    p = varint_put_u32(p, offset);
    p = varint_put_u32(p, key_code);
    if (key > 0)
        memcpy(p, r->key, key);
    p = varint_put_u32(p + key, value_code);
    if (value > 0)
        memcpy(p, r->value, value);
    return p + value;
}

/** Accounts for a record with timestamp `ts` that ends at `end`. */
static inline void
builder_advance(struct batch_builder *b, uint8_t *end, int64_t ts)
{
    b->at = end;
    b->count++;
    if (ts > b->max_timestamp)
        b->max_timestamp = ts;
}

/**
 * Copies a record into the batch if it has no headers, is not the first, and fits with room to
 * spare. Otherwise returns false.
 */
static inline __attribute__((always_inline)) bool
builder_try_append(struct batch_builder *b, const struct builder_record *r)
{
    size_t key = r->key_bytes > 0 ? (size_t)r->key_bytes : 0;
    size_t value = r->value_bytes > 0 ? (size_t)r->value_bytes : 0;
    size_t available = (size_t)(b->limit - b->at);
    if (__builtin_expect(r->header_count != 0 || b->count == 0 ||
                             available < BUILDER_RECORD_OVERHEAD_MAX + key + value,
            0))
        return false;

    uint8_t *end = builder_encode(b, r, 1);
    *end++ = 0; /* no headers */
    builder_advance(b, end, r->ts);
    return true;
}

/**
 * Copies a record into the batch. Returns BUILDER_OK, or leaves the batch unchanged and returns
 * BUILDER_FULL, -BUS_ERR_MESSAGE_TOO_LARGE (the record alone exceeds max_bytes),
 * -BUS_ERR_INVALID_ARGUMENT (a header has no key, or the header count is negative) or
 * -BUS_ERR_NO_MEMORY.
 */
static inline int
builder_append(struct batch_builder *b, const struct builder_record *r)
{
    return builder_try_append(b, r) ? BUILDER_OK : builder_append_slow(b, r);
}

/**
 * Compresses the records, if requested and if that makes them smaller, and writes the header and
 * CRC. Sets *batch and *bytes to the batch, which has base offset 0 and leader epoch -1 and is
 * valid until builder_reset(), builder_append() or builder_fini(). May be called repeatedly.
 * Returns 0, -BUS_ERR_WRONG_STATE if the batch is empty, -BUS_ERR_UNSUPPORTED_CODEC or
 * -BUS_ERR_NO_MEMORY.
 */
int builder_finish(struct batch_builder *b, const void **batch, size_t *bytes);

/** Returns the encoded size of a record's headers, excluding their count. */
size_t builder_headers_bytes(const struct builder_record *r);

/** Encodes a record's headers, excluding their count, and returns the end. */
uint8_t *builder_put_headers(uint8_t *p, const struct builder_record *r);

#endif
