/* SPDX-License-Identifier: Apache-2.0
 * Tests of the batch builder and of single-record batches.
 */
#include "base/err.h"
#include "record/batch.h"
#include "record/batch_iter.h"
#include "record/builder.h"
#include "record/codec.h"
#include "record/single.h"
#include "unit/unit.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { CAPACITY = 1000, BYTES_MAX = 4000, LIMIT_BYTES = 1 << 20 };

/* The encoded records of the golden batch in test_batch.c. */
static const char golden_records[] = "\x18\0\0\0\2k\x0ahello\0"
                                     "\x14\0\x0a\2\1\1\2\2h\2v"
                                     "\x1a\0\1\4\0\2x\4\2a\1\2b\0";

static const struct builder_record plain = {.ts = 5, .key_bytes = -1, .value_bytes = -1};

static struct builder_record
value_of(const void *value, size_t n)
{
    return (struct builder_record){
        .ts = 5, .key_bytes = -1, .value = value, .value_bytes = (int32_t)n};
}

/* Finishes and verifies the batch, and stores its header in *h. */
static int
finish(struct batch_builder *b, struct batch_header *h)
{
    const void *batch;
    size_t bytes;
    int rc = builder_finish(b, &batch, &bytes);
    if (rc < 0)
        return rc;
    if (batch_header_read(batch, bytes, h) != BATCH_OK || batch_bytes(h) != bytes)
        return -1;

    struct buf scratch;
    buf_init(&scratch);
    rc = batch_verify(batch, bytes, h, &scratch, LIMIT_BYTES, BATCH_VERIFY_PRODUCE);
    buf_fini(&scratch);
    return rc;
}

static void
test_golden(void)
{
    static const struct builder_header one[] = {{"h", 1, "v", 1}};
    static const struct builder_header two[] = {{"a", 1, NULL, -1}, {"b", 1, "", 0}};
    static const struct builder_record records[] = {
        {1700000000000, "k", 1, "hello", 5, NULL, 0},
        {1700000000005, NULL, -1, NULL, -1, one, 1},
        {1699999999999, "", 0, "x", 1, two, 2},
    };
    struct batch_builder b;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, CAPACITY, BYTES_MAX), 0);

    for (size_t i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(builder_append(&b, &records[i]), BUILDER_OK);
    CU_ASSERT_EQUAL(builder_count(&b), 3);
    CU_ASSERT_EQUAL(builder_bytes(&b), 99);

    const void *batch;
    size_t bytes;
    CU_ASSERT_EQUAL(builder_finish(&b, &batch, &bytes), 0);
    CU_ASSERT_EQUAL_FATAL(bytes, 99);

    struct batch_header h;
    CU_ASSERT_EQUAL(batch_header_read(batch, bytes, &h), BATCH_OK);
    CU_ASSERT_EQUAL(h.crc, 0xb7e125a2);
    CU_ASSERT_EQUAL(h.base_offset, 0);
    CU_ASSERT_EQUAL(h.leader_epoch, -1);
    CU_ASSERT_EQUAL(h.base_timestamp, 1700000000000);
    CU_ASSERT_EQUAL(h.max_timestamp, 1700000000005);
    CU_ASSERT_EQUAL(memcmp((const char *)batch + BATCH_HEADER_BYTES, golden_records, 38), 0);
    builder_fini(&b);
}

static void
test_init_limits(void)
{
    struct batch_builder b;
    const size_t min_capacity = BATCH_HEADER_BYTES + BUILDER_RECORD_OVERHEAD_MAX;
    const int invalid = -BUS_ERR_INVALID_ARGUMENT;

    CU_ASSERT_EQUAL(builder_init(&b, min_capacity - 1, BYTES_MAX), invalid);
    CU_ASSERT_EQUAL(builder_init(&b, 101, 100), invalid);
    CU_ASSERT_EQUAL(builder_init(&b, 100, (size_t)INT32_MAX + 1), invalid);
    builder_fini(&b);

    CU_ASSERT_EQUAL(builder_init(&b, min_capacity, min_capacity), 0);
    builder_fini(&b);
    CU_ASSERT_EQUAL(builder_init(&b, min_capacity, INT32_MAX), 0);
    CU_ASSERT_EQUAL(builder_count(&b), 0);
    CU_ASSERT_EQUAL(builder_bytes(&b), BATCH_HEADER_BYTES);
    builder_fini(&b);
    builder_fini(&b);
}

/* Appends two records, sized so that the second ends `off` bytes before the capacity. */
static int
second_append(struct batch_builder *b, size_t first, size_t off, size_t *bytes)
{
    static const uint8_t value[CAPACITY];
    const struct builder_options options = BUILDER_OPTIONS_PLAIN;
    builder_reset(b, &options);
    struct builder_record r = value_of(value, first);
    CU_ASSERT_EQUAL(builder_append(b, &r), BUILDER_OK);

    /* length 2, attributes, two deltas, key length, value length 2, header count: 9 */
    r = value_of(value, CAPACITY - builder_bytes(b) - 9 - off);
    int rc = builder_append(b, &r);
    *bytes = builder_bytes(b);
    return rc;
}

static void
test_capacity(void)
{
    struct batch_builder b;
    struct batch_header h;
    size_t bytes;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, CAPACITY, BYTES_MAX), 0);

    CU_ASSERT_EQUAL(second_append(&b, 300, 1, &bytes), BUILDER_OK);
    CU_ASSERT_EQUAL(bytes, CAPACITY - 1);

    CU_ASSERT_EQUAL(second_append(&b, 300, 0, &bytes), BUILDER_OK);
    CU_ASSERT_EQUAL(bytes, CAPACITY);
    CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_FULL);
    CU_ASSERT_EQUAL(builder_count(&b), 2);
    CU_ASSERT_EQUAL(finish(&b, &h), 0);
    CU_ASSERT_EQUAL(h.count, 2);

    /* The second record is one byte too large. */
    CU_ASSERT_EQUAL(second_append(&b, 300, (size_t)-1, &bytes), BUILDER_FULL);
    CU_ASSERT_EQUAL(builder_count(&b), 1);
    CU_ASSERT_EQUAL(finish(&b, &h), 0);
    CU_ASSERT_EQUAL(h.count, 1);
    builder_fini(&b);
}

static void
test_single_large(void)
{
    static const uint8_t value[BYTES_MAX];
    struct batch_builder b;
    struct batch_header h;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, CAPACITY, BYTES_MAX), 0);

    /* The overhead of a record of this size is 9. */
    const size_t max_value_bytes = BYTES_MAX - BATCH_HEADER_BYTES - 9;
    struct builder_record r = value_of(value, max_value_bytes);
    CU_ASSERT_EQUAL(builder_append(&b, &r), BUILDER_OK);
    CU_ASSERT_EQUAL(builder_bytes(&b), BYTES_MAX);
    CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_FULL);
    CU_ASSERT_EQUAL(finish(&b, &h), 0);

    const struct builder_options options = BUILDER_OPTIONS_PLAIN;
    builder_reset(&b, &options);
    r.value_bytes++;
    CU_ASSERT_EQUAL(builder_append(&b, &r), -BUS_ERR_MESSAGE_TOO_LARGE);
    CU_ASSERT_EQUAL(builder_count(&b), 0);

    CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_OK);
    CU_ASSERT_EQUAL(builder_append(&b, &r), -BUS_ERR_MESSAGE_TOO_LARGE);
    r.value_bytes--;
    CU_ASSERT_EQUAL(builder_append(&b, &r), BUILDER_FULL);

    r.value_bytes = INT32_MAX;
    CU_ASSERT_EQUAL(builder_append(&b, &r), -BUS_ERR_MESSAGE_TOO_LARGE);
    r.key_bytes = INT32_MAX;
    CU_ASSERT_EQUAL(builder_append(&b, &r), -BUS_ERR_MESSAGE_TOO_LARGE);

    CU_ASSERT_EQUAL(finish(&b, &h), 0);
    CU_ASSERT_EQUAL(h.count, 1);
    builder_fini(&b);
}

/* Returns the encoded size of a key or value with its length. -1 stands for null. */
static size_t
field_bytes(int32_t bytes)
{
    return varint_size_i32(bytes) + (size_t)(bytes > 0 ? bytes : 0);
}

/* Tests key and value sizes around the points where a length needs another byte. */
static void
test_sizes(void)
{
    static const int32_t sizes[] = {-1, 0, 1, 56, 57, 58, 63, 64, 65, 8180, 8191, 8192, 8193};
    enum { SIZES = sizeof sizes / sizeof sizes[0] };
    static uint8_t bytes[8193];
    memset(bytes, 'y', sizeof bytes);
    struct batch_builder b;
    struct batch_header h;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, 100000, 100000), 0);

    for (int i = 0; i < SIZES * SIZES; i++) {
        const struct builder_record r = {.ts = i,
            .key = bytes,
            .key_bytes = sizes[i % SIZES],
            .value = bytes,
            .value_bytes = sizes[i / SIZES]};

        const struct builder_options options = BUILDER_OPTIONS_PLAIN;
        builder_reset(&b, &options);
        for (int n = 0; n < 3; n++)
            CU_ASSERT_EQUAL(builder_append(&b, &r), BUILDER_OK);
        CU_ASSERT_EQUAL(finish(&b, &h), 0);
        CU_ASSERT_EQUAL(h.count, 3);

        /* The attributes, the two deltas and the header count take one byte each. */
        size_t length = 4 + field_bytes(r.key_bytes) + field_bytes(r.value_bytes);
        CU_ASSERT_EQUAL((builder_bytes(&b) - BATCH_HEADER_BYTES),
            3 * (varint_size_i32((int32_t)length) + length));
    }
    builder_fini(&b);
}

static void
test_many_offsets(void)
{
    struct batch_builder b;
    struct batch_header h;
    enum { RECORDS = 20000 };
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, LIMIT_BYTES, LIMIT_BYTES), 0);

    for (int i = 0; i < RECORDS; i++)
        CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_OK);

    CU_ASSERT_EQUAL(finish(&b, &h), 0);
    CU_ASSERT_EQUAL(h.count, RECORDS);
    CU_ASSERT_EQUAL(h.last_offset_delta, RECORDS - 1);
    builder_fini(&b);
}

static void
test_timestamps(void)
{
    static const int64_t times[] = {0, 63, -64, 64, -65, INT64_MAX, INT64_MIN, -1, 1};
    enum { TIMES = sizeof times / sizeof times[0] };
    struct batch_builder b;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, CAPACITY, BYTES_MAX), 0);

    struct builder_record r = plain;
    for (size_t i = 0; i < TIMES; i++) {
        r.ts = times[i];
        CU_ASSERT_EQUAL(builder_append(&b, &r), BUILDER_OK);
    }

    const void *batch;
    size_t bytes;
    struct batch_header h;
    struct batch_iter it;
    struct record record;
    CU_ASSERT_EQUAL(builder_finish(&b, &batch, &bytes), 0);
    CU_ASSERT_EQUAL(batch_header_read(batch, bytes, &h), BATCH_OK);
    CU_ASSERT_EQUAL(h.base_timestamp, 0);
    CU_ASSERT_EQUAL(h.max_timestamp, INT64_MAX);

    CU_ASSERT_EQUAL(batch_iter_init(&it, batch, bytes, &h, NULL, 0), 0);
    for (size_t i = 0; i < TIMES; i++) {
        CU_ASSERT_EQUAL_FATAL(batch_iter_next(&it, &record), 1);
        CU_ASSERT_EQUAL(record.timestamp, times[i]);
    }
    builder_fini(&b);
}

static void
test_headers(void)
{
    struct batch_builder b;
    struct builder_header headers[70];
    for (size_t i = 0; i < 70; i++)
        headers[i] = (struct builder_header){"name", 4, "value", (int32_t)(i % 6)};
    struct builder_record r = {.ts = 5, .key_bytes = -1, .value_bytes = 0, .headers = headers};
    struct batch_header h;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, 100, BYTES_MAX), 0);

    for (r.header_count = 1; r.header_count <= 70; r.header_count++) {
        const struct builder_options options = BUILDER_OPTIONS_PLAIN;
        builder_reset(&b, &options);
        CU_ASSERT_EQUAL(builder_append(&b, &r), BUILDER_OK);
        CU_ASSERT_EQUAL(finish(&b, &h), 0);
    }

    r.header_count = -1;
    CU_ASSERT_EQUAL(builder_append(&b, &r), -BUS_ERR_INVALID_ARGUMENT);

    r.header_count = 2;
    headers[1].key_bytes = -1;
    CU_ASSERT_EQUAL(builder_append(&b, &r), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_STRING_EQUAL(err_text(), "record: header 1 has no key");
    CU_ASSERT_EQUAL(builder_count(&b), 1);
    builder_fini(&b);
}

static void
test_options(void)
{
    struct batch_builder b;
    struct batch_header h;
    const struct builder_options options = {.attributes = BATCH_ATTR_LOG_APPEND,
        .producer_id = 9,
        .producer_epoch = 3,
        .base_sequence = 77};
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, CAPACITY, BYTES_MAX), 0);

    builder_reset(&b, &options);
    CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_OK);
    CU_ASSERT_EQUAL(finish(&b, &h), 0);
    CU_ASSERT_EQUAL(h.attributes, BATCH_ATTR_LOG_APPEND);
    CU_ASSERT_EQUAL(h.producer_id, 9);
    CU_ASSERT_EQUAL(h.producer_epoch, 3);
    CU_ASSERT_EQUAL(h.base_sequence, 77);

    builder_set_producer(&b, 10, 4, 78);
    CU_ASSERT_EQUAL(finish(&b, &h), 0);
    CU_ASSERT_EQUAL(h.producer_id, 10);
    CU_ASSERT_EQUAL(h.producer_epoch, 4);
    CU_ASSERT_EQUAL(h.base_sequence, 78);
    builder_fini(&b);
}

static void
test_finish(void)
{
    struct batch_builder b;
    struct batch_header h;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, CAPACITY, BYTES_MAX), 0);
    CU_ASSERT_EQUAL(finish(&b, &h), -BUS_ERR_WRONG_STATE);

    CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_OK);
    CU_ASSERT_EQUAL(finish(&b, &h), 0);

    uint32_t crc = h.crc;
    CU_ASSERT_EQUAL(finish(&b, &h), 0);
    CU_ASSERT_EQUAL(h.crc, crc);

    CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_OK);
    CU_ASSERT_EQUAL(finish(&b, &h), 0);
    CU_ASSERT_EQUAL(h.count, 2);
    builder_fini(&b);
}

static void
test_compression(void)
{
    static uint8_t value[500];
    struct batch_builder b;
    struct batch_header h;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, CAPACITY, BYTES_MAX), 0);
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    struct builder_record r = value_of(value, sizeof value);

    for (options.codec = CODEC_GZIP; options.codec < CODEC_COUNT; options.codec++) {
        if (!unit_require_codec(options.codec))
            continue;

        builder_reset(&b, &options);
        CU_ASSERT_EQUAL(builder_append(&b, &r), BUILDER_OK);
        CU_ASSERT_EQUAL(finish(&b, &h), 0);
        CU_ASSERT_EQUAL(batch_codec(&h), options.codec);
        CU_ASSERT(batch_bytes(&h) < builder_bytes(&b));

        /* Records that do not shrink are left uncompressed. */
        builder_reset(&b, &options);
        CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_OK);
        CU_ASSERT_EQUAL(finish(&b, &h), 0);
        CU_ASSERT_EQUAL(batch_codec(&h), CODEC_NONE);
        CU_ASSERT_EQUAL(batch_bytes(&h), builder_bytes(&b));
    }

    options.codec = CODEC_COUNT;
    builder_reset(&b, &options);
    CU_ASSERT_EQUAL(builder_append(&b, &plain), BUILDER_OK);
    CU_ASSERT_EQUAL(finish(&b, &h), -BUS_ERR_UNSUPPORTED_CODEC);
    builder_fini(&b);
}

/* Returns true if a batch that was built in place has `r`, with the value at `value`. */
static bool
has_record(const uint8_t *batch, size_t bytes, const struct builder_record *r, const uint8_t *value)
{
    struct batch_header h;
    struct batch_iter it;
    struct record got;
    if (batch_header_read(batch, bytes, &h) != BATCH_OK || batch_bytes(&h) != bytes ||
        batch_verify(batch, bytes, &h, NULL, 0, BATCH_VERIFY_PRODUCE) != 0 ||
        batch_iter_init(&it, batch, bytes, &h, NULL, 0) != 0 || batch_iter_next(&it, &got) != 1)
        return false;

    const uint8_t *p = batch + BATCH_HEADER_BYTES;
    int32_t length;
    if (!varint_get_i32(&p, batch + bytes, &length) ||
        p != batch + BATCH_HEADER_BYTES + varint_size_i32(length))
        return false; /* sarama would reject it */

    return got.timestamp == r->ts && got.key_bytes == r->key_bytes &&
           (r->key_bytes <= 0 || memcmp(got.key, r->key, (size_t)r->key_bytes) == 0) &&
           (!value || got.value == value) && got.value_bytes == r->value_bytes &&
           memcmp(got.value, r->value, (size_t)r->value_bytes) == 0 &&
           got.header_count == r->header_count &&
           (r->header_count == 0 || memcmp(got.headers, "\2h\2v", 4) == 0);
}

/* Builds a batch at each of the 16 alignments, and returns true if all are correct. */
static bool
builds_in_place(int32_t key_bytes, int32_t capacity, int32_t value_bytes, bool may_move)
{
    static const struct builder_header header = {"h", 1, "v", 1};
    static uint8_t pattern[10000];
    for (size_t i = 0; !pattern[1] && i < sizeof pattern; i++)
        pattern[sizeof pattern - 1 - i] = (uint8_t)(i % 251 + 1);

    bool ok = true;
    for (size_t shift = 0; shift < 2 * BATCH_SINGLE_ALIGNMENT && ok; shift++) {
        struct builder_record r = {.ts = 123456,
            .key = pattern + 7,
            .key_bytes = key_bytes,
            .value = pattern,
            .value_bytes = capacity,
            .headers = &header,
            .header_count = shift >= BATCH_SINGLE_ALIGNMENT};
        size_t space = batch_single_bytes_max(&r);
        uint8_t *memory = malloc(shift + space);

        struct batch_single single;
        uint8_t *value = batch_single_begin(&single, memory + shift, &r);
        memcpy(value, pattern, (size_t)value_bytes);
        size_t bytes = batch_single_end(&single, (size_t)value_bytes);
        batch_seal(memory + shift, bytes);

        r.value_bytes = value_bytes;
        ok = (uintptr_t)value % BATCH_SINGLE_ALIGNMENT == 0 && bytes <= space &&
             has_record(memory + shift, bytes, &r, may_move ? NULL : value);
        free(memory);
    }
    return ok;
}

static void
test_single(void)
{
    static const int32_t keys[] = {-1, 0, 3, 63, 64, 8192};
    static const int32_t capacities[] = {63, 64, 8191, 8192, 1 << 20};
    for (size_t k = 0; k < sizeof keys / sizeof keys[0]; k++) {
        for (int32_t n = 0; n <= 70; n++) {
            CU_ASSERT(builds_in_place(keys[k], n, n, false));
            CU_ASSERT(builds_in_place(keys[k], 8130 + n, 8130 + n, false));
        }

        for (size_t c = 0; c < sizeof capacities / sizeof capacities[0]; c++)
            for (int32_t n = 0; n <= 63; n += 9)
                CU_ASSERT(builds_in_place(keys[k], capacities[c], n, false));
    }

    CU_ASSERT(builds_in_place(-1, 1 << 27, 5, true));
}

/* Checks a batch with these sizes, where -1 is null, against the builder's. */
static void
expect_plain(struct batch_builder *b, int32_t key_bytes, int32_t value_bytes, uint32_t header_count)
{
    static uint8_t data[10000], written[2 * sizeof data];
    for (size_t i = 0; i < 300; i++)
        data[i] = (uint8_t)(i * 7 + 1);

    bool has_id = value_bytes % 2;
    struct batch_template header;
    int64_t id = has_id ? INT64_C(0x1112131415161718) : -1;
    batch_template_init(&header, INT64_C(0x0102030405060708), id, 0x2122);
    const struct builder_header headers[] = {
        {"id", 2, data, abs(value_bytes) % 300}, {"", 0, NULL, -1}, {data, 64, data, 0}};
    struct batch_plain one = {.key = key_bytes < 0 ? NULL : data + 1,
        .key_bytes = key_bytes < 0 ? 0 : (uint32_t)key_bytes,
        .value = value_bytes < 0 ? NULL : data,
        .value_bytes = value_bytes < 0 ? 0 : (uint32_t)value_bytes,
        .headers = headers,
        .header_count = header_count};
    batch_plain_measure(&one);

    const void *expected;
    size_t bytes;
    builder_reset(b, &BUILDER_OPTIONS_PLAIN);
    if (has_id)
        builder_set_producer(b, id, 0x2122, 0x31323334);
    CU_ASSERT_FATAL(builder_append(b, &(struct builder_record){.ts = header.ts,
                                          .key = one.key,
                                          .key_bytes = key_bytes,
                                          .value = one.value,
                                          .value_bytes = value_bytes,
                                          .headers = headers,
                                          .header_count = (int32_t)header_count}) == BUILDER_OK);
    CU_ASSERT_EQUAL_FATAL(builder_finish(b, &expected, &bytes), 0);
    CU_ASSERT_EQUAL_FATAL(one.size, bytes);

    memset(written, 0xee, bytes + 1);
    batch_plain_write(written, &header, 0x31323334, &one);
    batch_patch(written, 0, -1);
    CU_ASSERT(memcmp(written, expected, bytes) == 0 && written[bytes] == 0xee);
}

/* The value and the batch are in two mappings of one page, so the copy changes its own source. */
static void
test_plain_with_changing_value(void)
{
    enum { BYTES = 4096 };
    int fd = memfd_create("page", MFD_CLOEXEC);
    CU_ASSERT_EQUAL_FATAL(ftruncate(fd, BYTES), 0);
    uint8_t *batch = mmap(NULL, BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    uint8_t *value = mmap(NULL, BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    CU_ASSERT_FATAL(batch != MAP_FAILED && value != MAP_FAILED);
    close(fd);
    for (size_t i = 0; i < BYTES; i++)
        value[i] = (uint8_t)i;

    struct batch_template header;
    struct batch_plain one = {.value = value + 500, .value_bytes = 1000};
    batch_template_init(&header, 1, -1, -1);
    batch_plain_measure(&one);
    if (batch_plain_is_supported()) {
        batch_plain_write(batch, &header, -1, &one);
        CU_ASSERT(batch_crc_ok(batch, one.size));
    }

    munmap(value, BYTES);
    munmap(batch, BYTES);
}

static void
test_plain(void)
{
    static const int32_t keys[] = {-1, 0, 1, 23, 63, 64, 257, 8191, 8192};
    struct batch_builder b;
    CU_ASSERT_EQUAL_FATAL(builder_init(&b, CAPACITY, LIMIT_BYTES), 0);
    for (size_t k = 0; k < sizeof keys / sizeof keys[0] && batch_plain_is_supported(); k++)
        for (int32_t value = -1; value < 8200; value = value == 300 ? 8170 : value + 1)
            for (uint32_t headers = 0; headers <= 3; headers++)
                expect_plain(&b, keys[k], value, headers);
    builder_fini(&b);
}

static const struct unit_case cases[] = {
    {"the builder reproduces the hand-encoded batch", test_golden},
    {"sizes out of range are rejected", test_init_limits},
    {"a batch is full at its capacity", test_capacity},
    {"a single record may exceed the capacity up to a limit", test_single_large},
    {"keys and values round-trip at every varint length", test_sizes},
    {"offset deltas round-trip at every varint length", test_many_offsets},
    {"timestamps round-trip in any order", test_timestamps},
    {"valid headers are written and invalid ones rejected", test_headers},
    {"options are stored in the header", test_options},
    {"a batch may be finished again", test_finish},
    {"compression is used where it helps", test_compression},
    {"a value built in place is aligned, and may shrink", test_single},
    {"a batch written in one pass equals the builder's", test_plain},
    {"a plain batch is valid even if its value changes", test_plain_with_changing_value},
    {NULL, NULL},
};

void
register_builder(void)
{
    unit_register("builder", cases);
}
