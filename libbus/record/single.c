/* SPDX-License-Identifier: Apache-2.0
 * Single-record batches that are built in place.
 */
#include "record/single.h"

#include "base/check.h"

enum { VARINT_BYTES_MAX = 5, VARLONG_BYTES_MAX = 10 };

/* The encoded sizes of a record's varints. */
struct layout {
    size_t length, timestamp_delta, offset_delta, key_length, value_length, header_count;
    size_t record_bytes; /* including the length */
};

static size_t
key_size(int32_t key_bytes)
{
    return key_bytes > 0 ? (size_t)key_bytes : 0;
}

static size_t
length_size(size_t length)
{
    return varint_size_u64((uint64_t)length << 1);
}

/* Returns the size of the fields between the length and the value, without padding. */
static size_t
fields_bytes(int32_t key_bytes, size_t value_bytes)
{
    /* The attributes, the timestamp delta and the offset delta are 0, in one byte each. */
    return 3 + varint_size_i32(key_bytes) + key_size(key_bytes) + length_size(value_bytes);
}

/* Returns the largest value of the record's length field. See plan_layout() for the extra byte. */
static size_t
length_max(const struct builder_record *r)
{
    MUST(r->value_bytes >= 0 && r->key_bytes >= -1);
    return fields_bytes(r->key_bytes, (size_t)r->value_bytes) + (BATCH_SINGLE_ALIGNMENT - 1) +
           (size_t)r->value_bytes + varint_size_i32(r->header_count) + 1 + builder_headers_bytes(r);
}

size_t
batch_single_bytes_max(const struct builder_record *record)
{
    size_t length = length_max(record);
    return BATCH_HEADER_BYTES + length_size(length) + length;
}

uint8_t *
batch_single_begin(struct batch_single *single, uint8_t *space, const struct builder_record *record)
{
    size_t capacity = (size_t)record->value_bytes, key = key_size(record->key_bytes);
    uint8_t *value = space + BATCH_HEADER_BYTES + length_size(length_max(record)) +
                     fields_bytes(record->key_bytes, capacity);
    value += -(uintptr_t)value % BATCH_SINGLE_ALIGNMENT;

    /* The key and the headers are parked next to the value. batch_single_end() moves them into
     * place once the sizes of the varints are known. */
    if (key > 0)
        memcpy(value - key, record->key, key);
    uint8_t *end = builder_put_headers(value + capacity, record);

    *single = (struct batch_single){.batch = space,
        .value = value,
        .capacity = capacity,
        .headers_bytes = (size_t)(end - (value + capacity)),
        .header_count = record->header_count,
        .key_bytes = record->key_bytes,
        .ts = record->ts};
    return value;
}

/* Moves as much of `*padding` into a varint as fits in `bytes_max`. */
static void
stretch(size_t *bytes, size_t bytes_max, size_t *padding)
{
    size_t added = bytes_max - *bytes < *padding ? bytes_max - *bytes : *padding;
    *bytes += added;
    *padding -= added;
}

/* Plans a record whose value starts at byte `value_at`. Returns false if that is too far. */
static bool
plan_layout(
    const struct batch_single *single, size_t value_at, size_t value_bytes, struct layout *layout)
{
    *layout = (struct layout){.length = 1,
        .timestamp_delta = 1,
        .offset_delta = 1,
        .key_length = varint_size_i32(single->key_bytes),
        .value_length = length_size(value_bytes),
        .header_count = varint_size_i32(single->header_count)};

    /* The total includes the length field, whose size in turn depends on the remaining bytes. */
    size_t total = value_at + value_bytes + layout->header_count + single->headers_bytes;
    while (length_size(total - layout->length) > layout->length)
        layout->length++;
    /* Some totals are impossible with a minimal length. With 65, a length of one byte would leave
     * 64, which needs two bytes, and one of two bytes would leave 63, which needs one. The next
     * total is always possible, so stretch the header count by a byte. */
    if (length_size(total - layout->length) < layout->length) {
        layout->header_count++;
        total++;
    }
    layout->record_bytes = total;

    /* Fill the space before the value by stretching the varints that precede it. */
    size_t needed = layout->length + fields_bytes(single->key_bytes, value_bytes);
    MUST(needed <= value_at);
    size_t padding = value_at - needed;
    stretch(&layout->offset_delta, VARINT_BYTES_MAX, &padding);
    stretch(&layout->key_length, VARINT_BYTES_MAX, &padding);
    stretch(&layout->value_length, VARINT_BYTES_MAX, &padding);
    stretch(&layout->timestamp_delta, VARLONG_BYTES_MAX, &padding);
    return padding == 0;
}

/* Writes `v`, zigzag encoded, in exactly `bytes` bytes. Returns the end. */
static uint8_t *
put_stretched(uint8_t *p, int32_t v, size_t bytes)
{
    uint32_t code = varint_zigzag_32(v);
    for (; bytes > 1; bytes--, code >>= 7)
        *p++ = (uint8_t)(code | 0x80);
    *p++ = (uint8_t)code;
    return p;
}

size_t
batch_single_end(struct batch_single *single, size_t value_bytes)
{
    MUST(value_bytes <= single->capacity);
    uint8_t *record = single->batch + BATCH_HEADER_BYTES, *value = single->value;
    struct layout layout;
    /* If the varints cannot absorb all the padding, the value must move towards the start. */
    while (!plan_layout(single, (size_t)(value - record), value_bytes, &layout))
        value--;

    /* In this order, no move overwrites the source of a later one. */
    size_t key = key_size(single->key_bytes);
    memmove(value - layout.value_length - key, single->value - key, key);
    if (value != single->value)
        memmove(value, single->value, value_bytes);
    memmove(value + value_bytes + layout.header_count, single->value + single->capacity,
        single->headers_bytes);

    uint8_t *p = varint_put_i32(record, (int32_t)(layout.record_bytes - layout.length));
    *p++ = 0; /* attributes */
    p = put_stretched(p, 0, layout.timestamp_delta);
    p = put_stretched(p, 0, layout.offset_delta);
    p = put_stretched(p, single->key_bytes, layout.key_length);
    p = put_stretched(p + key, (int32_t)value_bytes, layout.value_length);
    MUST(p == value);
    put_stretched(value + value_bytes, single->header_count, layout.header_count);

    size_t bytes = BATCH_HEADER_BYTES + layout.record_bytes;
    const struct batch_header header = {.length = (int32_t)(bytes - BATCH_OVERHEAD_BYTES),
        .leader_epoch = -1,
        .magic = BATCH_MAGIC,
        .base_timestamp = single->ts,
        .max_timestamp = single->ts,
        .producer_id = -1,
        .producer_epoch = -1,
        .base_sequence = -1,
        .count = 1};
    batch_header_write(single->batch, &header);
    return bytes;
}

void
batch_template_init(
    struct batch_template *header, int64_t ts, int64_t producer_id, int16_t producer_epoch)
{
    /* Six zero bytes (the attributes and the last offset delta), the timestamp twice, the id and
     * the epoch. They are stored as whole words, so that the CRC can load them at once. */
    uint64_t time = (uint64_t)ts, id = (uint64_t)producer_id;
    bytes_put_u64(header->bytes, time >> 48);
    bytes_put_u64(header->bytes + 8, time << 16 | time >> 48);
    bytes_put_u64(header->bytes + 16, time << 16 | id >> 48);
    bytes_put_u64(header->bytes + 24, id << 16 | (uint16_t)(producer_id < 0 ? -1 : producer_epoch));
    header->ts = ts;
    header->sum = ~crc32c(header->bytes, sizeof header->bytes);
    header->no_sequence = producer_id < 0 ? UINT32_MAX : 0;
}
