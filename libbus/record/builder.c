/* SPDX-License-Identifier: Apache-2.0
 * The batch builder: memory management, the slow append path, and compression.
 */
#include "record/builder.h"

#include "base/check.h"
#include "base/err.h"
#include "record/codec.h"
#include "record/size_error.h"

#include <stdlib.h>

enum { PAGE_BYTES_MIN = 4096 };

static void
builder_clear(struct batch_builder *b)
{
    b->at = b->data + BATCH_HEADER_BYTES;
    b->limit = b->data + b->capacity_bytes;
    b->gap = (struct batch_gap){0};
    b->count = 0;
    b->base_timestamp = 0;
    b->max_timestamp = 0;
}

int
builder_grow(struct batch_builder *b, size_t bytes)
{
    MUST(bytes > builder_capacity(b) && bytes <= b->max_bytes);
    if (bytes > b->allocated_bytes) {
        size_t used = builder_bytes(b);
        uint8_t *data = realloc(b->data, bytes);
        if (!data)
            return err_no_memory();
        b->data = data;
        b->at = data + used;
        b->allocated_bytes = bytes;
    }

    b->limit = b->data + bytes;
    return 0;
}

int
builder_init(struct batch_builder *b, size_t capacity_bytes, size_t max_bytes)
{
    *b = (struct batch_builder){0};
    if (capacity_bytes < BATCH_HEADER_BYTES + BUILDER_RECORD_OVERHEAD_MAX ||
        capacity_bytes > max_bytes || max_bytes > INT32_MAX)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "batch size %zu must be between %d and the maximum message size %zu, which must be "
            "below 2 GiB",
            capacity_bytes, BATCH_HEADER_BYTES + BUILDER_RECORD_OVERHEAD_MAX, max_bytes);

    b->data = malloc(capacity_bytes);
    if (!b->data)
        return err_no_memory();

    b->capacity_bytes = b->allocated_bytes = capacity_bytes;
    b->max_bytes = max_bytes;
    b->options = BUILDER_OPTIONS_PLAIN;
    buf_init(&b->compressed);
    builder_clear(b);
    return 0;
}

void
builder_fini(struct batch_builder *b)
{
    free(b->data);
    buf_fini(&b->compressed);
    *b = (struct batch_builder){0};
}

void
builder_reset(struct batch_builder *b, const struct builder_options *options)
{
    b->options = *options;
    builder_clear(b);
}

void
builder_shrink(struct batch_builder *b)
{
    if (b->count > 0 || b->allocated_bytes <= b->capacity_bytes)
        return;

    buf_fini(&b->compressed);
    buf_init(&b->compressed);

    uint8_t *data = realloc(b->data, b->capacity_bytes);
    if (!data)
        return; /* the larger buffer still works */
    b->data = data;
    b->allocated_bytes = b->capacity_bytes;
    builder_clear(b);
}

void
builder_set_producer(
    struct batch_builder *b, int64_t producer_id, int16_t producer_epoch, int32_t base_sequence)
{
    b->options.producer_id = producer_id;
    b->options.producer_epoch = producer_epoch;
    b->options.base_sequence = base_sequence;
}

static size_t
clamp_null(int32_t bytes)
{
    return bytes > 0 ? (size_t)bytes : 0;
}

/* Returns the encoded size of a key or value, including its length. */
static size_t
field_bytes(int32_t bytes)
{
    return varint_size_i32(bytes < 0 ? -1 : bytes) + clamp_null(bytes);
}

size_t
builder_headers_bytes(const struct builder_record *r)
{
    size_t bytes = 0;
    for (int32_t i = 0; i < r->header_count; i++)
        bytes += field_bytes(r->headers[i].key_bytes) + field_bytes(r->headers[i].value_bytes);
    return bytes;
}

/* Computes the encoded size of the headers, including their count. */
static int
headers_measure(const struct builder_record *r, size_t *bytes)
{
    if (r->header_count < 0)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "record: invalid header count %d", r->header_count);
    for (int32_t i = 0; i < r->header_count; i++)
        if (r->headers[i].key_bytes < 0)
            return err_set(BUS_ERR_INVALID_ARGUMENT, "record: header %d has no key", i);
    *bytes = varint_size_i32(r->header_count) + builder_headers_bytes(r);
    return 0;
}

/* Returns the encoded size of the record, or 0 if it overflows the length field. */
static size_t
record_measure(const struct batch_builder *b, const struct builder_record *r, size_t headers_bytes)
{
    uint64_t timestamp_delta = (uint64_t)r->ts - (uint64_t)b->base_timestamp;
    size_t length = 1 + varint_size_i64((int64_t)timestamp_delta) + varint_size_i32(b->count) +
                    field_bytes(r->key_bytes) + field_bytes(r->value_bytes) + headers_bytes;
    return length > INT32_MAX ? 0 : varint_size_i32((int32_t)length) + length;
}

static uint8_t *
put_field(uint8_t *p, const void *bytes, int32_t n)
{
    p = varint_put_i32(p, n < 0 ? -1 : n);
    if (n > 0)
        memcpy(p, bytes, (size_t)n);
    return p + clamp_null(n);
}

uint8_t *
builder_put_headers(uint8_t *p, const struct builder_record *r)
{
    for (int32_t i = 0; i < r->header_count; i++) {
        p = put_field(p, r->headers[i].key, r->headers[i].key_bytes);
        p = put_field(p, r->headers[i].value, r->headers[i].value_bytes);
    }
    return p;
}

static int
check_record_size(const struct batch_builder *b, size_t bytes)
{
    if (bytes == 0)
        return err_set(BUS_ERR_MESSAGE_TOO_LARGE, "the record is larger than 2 GiB");
    if (bytes > b->max_bytes - BATCH_HEADER_BYTES)
        return batch_size_error(
            BUS_ERR_MESSAGE_TOO_LARGE, BATCH_HEADER_BYTES + bytes, b->max_bytes);
    return 0;
}

/* Ensures space for a record of `bytes`. Only the first record may exceed the capacity. */
static int
builder_reserve(struct batch_builder *b, size_t bytes)
{
    int rc = check_record_size(b, bytes);
    if (rc < 0)
        return rc;
    if (bytes <= (size_t)(b->limit - b->at))
        return BUILDER_OK;
    return b->count > 0 ? BUILDER_FULL : builder_grow(b, BATCH_HEADER_BYTES + bytes);
}

int
builder_append_slow(struct batch_builder *b, const struct builder_record *r)
{
    size_t headers_bytes = 0;
    int rc = headers_measure(r, &headers_bytes);
    if (rc < 0)
        return rc;

    if (b->count == 0)
        b->base_timestamp = b->max_timestamp = r->ts;
    rc = builder_reserve(b, record_measure(b, r, headers_bytes));
    if (rc != BUILDER_OK)
        return rc;

    uint8_t *p = varint_put_i32(builder_encode(b, r, headers_bytes), r->header_count);
    builder_advance(b, builder_put_headers(p, r), r->ts);
    return BUILDER_OK;
}

int
builder_append_with_headers(struct batch_builder *b, const struct builder_record *r,
    const void *headers, size_t bytes, int32_t count)
{
    MUST(r->header_count >= 0 && count >= 0 && count <= INT32_MAX - r->header_count);
    int32_t total = r->header_count + count;
    size_t headers_bytes = varint_size_i32(total) + builder_headers_bytes(r) + bytes;

    if (b->count == 0)
        b->base_timestamp = b->max_timestamp = r->ts;
    int rc = builder_reserve(b, record_measure(b, r, headers_bytes));
    if (rc != BUILDER_OK)
        return rc;

    uint8_t *p = builder_put_headers(varint_put_i32(builder_encode(b, r, headers_bytes), total), r);
    memcpy(p, headers, bytes);
    builder_advance(b, p + bytes, r->ts);
    return BUILDER_OK;
}

/*
 * A borrowed value is copied while the append lock is held. If it is in a mapped file or swapped
 * out, the other writers would wait for that disk, so its pages are read once before.
 */
static void
touch_pages(const volatile uint8_t *bytes, size_t size)
{
    for (size_t i = 0; i < size; i += PAGE_BYTES_MIN)
        (void)bytes[i];
    (void)bytes[size - 1];
}

int
builder_append_borrowed(struct batch_builder *b, const struct builder_record *r)
{
    MUST(b->count == 0 && b->options.codec == CODEC_NONE && r->value_bytes > 0);
    size_t headers_bytes = 0, value_bytes = (size_t)r->value_bytes;
    int rc = headers_measure(r, &headers_bytes);
    if (rc < 0)
        return rc;

    b->base_timestamp = b->max_timestamp = r->ts;
    size_t bytes = record_measure(b, r, headers_bytes);
    /* The limit applies to the whole record, but the buffer needs no space for the value. */
    if ((rc = check_record_size(b, bytes)) < 0 ||
        (rc = builder_reserve(b, bytes - value_bytes)) < 0)
        return rc;

    static const uint8_t attributes_and_deltas[3] = {0};
    size_t length = sizeof attributes_and_deltas + field_bytes(r->key_bytes) +
                    field_bytes(r->value_bytes) + headers_bytes;
    uint8_t *p = varint_put_i32(b->at, (int32_t)length);
    memcpy(p, attributes_and_deltas, sizeof attributes_and_deltas);
    p = put_field(p + sizeof attributes_and_deltas, r->key, r->key_bytes);
    p = varint_put_i32(p, r->value_bytes);

    b->gap = (struct batch_gap){
        .value = r->value, .position = (size_t)(p - b->data), .bytes = value_bytes};
    touch_pages(b->gap.value, value_bytes);

    builder_advance(b, builder_put_headers(varint_put_i32(p, r->header_count), r), r->ts);
    return BUILDER_OK;
}

/* Writes the header and CRC of the batch at `p`, whose records are already in place. */
static void
builder_seal(const struct batch_builder *b, uint8_t *p, size_t bytes, int codec)
{
    MUST(b->count > 0 && bytes > BATCH_HEADER_BYTES && bytes <= b->max_bytes);
    const struct batch_header header = {
        .length = (int32_t)(bytes - BATCH_OVERHEAD_BYTES),
        .leader_epoch = -1,
        .magic = BATCH_MAGIC,
        .attributes = (int16_t)(codec | b->options.attributes),
        .last_offset_delta = b->count - 1,
        .base_timestamp = b->base_timestamp,
        .max_timestamp = b->max_timestamp,
        .producer_id = b->options.producer_id,
        .producer_epoch = b->options.producer_epoch,
        .base_sequence = b->options.base_sequence,
        .count = b->count,
    };
    batch_header_write(p, &header);
    /* The CRC of a batch with a gap is computed when the batch is copied; see gap.h. */
    if (!b->gap.value)
        batch_seal(p, bytes);
}

/* Fills `compressed` with space for the header, followed by the compressed records. */
static int
builder_compress(struct batch_builder *b)
{
    buf_clear(&b->compressed);
    if (!buf_extend(&b->compressed, BATCH_HEADER_BYTES))
        return err_no_memory();
    return codec_compress(b->options.codec, b->options.level, b->data + BATCH_HEADER_BYTES,
        builder_bytes(b) - BATCH_HEADER_BYTES, &b->compressed);
}

int
builder_finish(struct batch_builder *b, const void **batch, size_t *bytes)
{
    if (b->count == 0)
        return err_set(BUS_ERR_WRONG_STATE, "a batch needs at least one record");
    MUST(b->at <= b->limit);

    int codec = b->options.codec;
    uint8_t *p = b->data;
    size_t n = builder_bytes(b) + b->gap.bytes;
    if (codec != CODEC_NONE) {
        int rc = builder_compress(b);
        if (rc < 0)
            return rc;
        if (b->compressed.length < n) {
            p = b->compressed.data;
            n = b->compressed.length;
        } else {
            codec = CODEC_NONE;
        }
    }

    builder_seal(b, p, n, codec);
    *batch = p;
    *bytes = n;
    return 0;
}
