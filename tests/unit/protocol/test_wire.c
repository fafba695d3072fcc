/* SPDX-License-Identifier: Apache-2.0
 * Tests of the message codec: round trips of every message and version, and malformed input.
 */
#include "base/buf.h"
#include "base/err.h"
#include "protocol/apis.h"
#include "protocol/uvarint.h"
#include "protocol/wire.h"
#include "unit/fixture/message_filler.h"
#include "unit/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { ARENA_BYTES = 1 << 24 };

/* Calls `check` for the request and the response of every API at every version. */
static void
each_message(void (*check)(const struct schema *schema, int16_t version))
{
    for (size_t i = 0; i < api_table_count; i++) {
        for (int16_t v = api_table[i].min; v <= api_table[i].max; v++) {
            check(api_table[i].request, v);
            check(api_table[i].response, v);
        }
    }
}

/* Asserts `holds`, and names the message on failure. */
static void
holds_for(bool holds, const struct schema *schema, int16_t version, const char *what)
{
    if (!holds)
        fprintf(stderr, "%s v%d: %s\n", schema->name, version, what);
    CU_ASSERT(holds);
}

/* Decodes from an exactly sized copy, so that a sanitizer catches any overrun. */
static int
decode_copy(const struct schema *schema, int16_t version, const uint8_t *p, size_t n, void *out,
    struct arena *arena)
{
    uint8_t *copy = malloc(n > 0 ? n : 1);
    CU_ASSERT_PTR_NOT_NULL_FATAL(copy);
    if (n > 0)
        memcpy(copy, p, n);
    int rc = wire_decode(schema, version, copy, n, out, arena);
    free(copy);
    return rc;
}

static void
check_round_trip(const struct schema *schema, int16_t version, enum fill_mode how)
{
    struct arena arena;
    struct buf buf;
    arena_init(&arena, ARENA_BYTES);
    buf_init(&buf);
    const void *put = message_fill(schema, how, &arena);
    void *got = arena_alloc(&arena, schema->size);
    CU_ASSERT_FATAL(put && got);

    int rc = wire_encode(schema, version, put, &buf);
    holds_for(rc == 0, schema, version, "is encoded");
    rc = wire_decode(schema, version, buf.data, buf.length, got, &arena);
    holds_for(rc == 0, schema, version, rc < 0 ? err_text() : "is decoded");

    const char *wrong = NULL;
    holds_for(rc < 0 || message_matches(schema, version, put, got, &wrong), schema, version,
        wrong ? wrong : "");

    buf_fini(&buf);
    arena_fini(&arena);
}

static void
check_full(const struct schema *schema, int16_t version)
{
    check_round_trip(schema, version, FILL_FULL);
}

static void
check_empty(const struct schema *schema, int16_t version)
{
    check_round_trip(schema, version, FILL_EMPTY);
}

static void
check_null(const struct schema *schema, int16_t version)
{
    check_round_trip(schema, version, FILL_NULL);
}

static void
test_round_trips(void)
{
    each_message(check_full);
    each_message(check_empty);
    each_message(check_null);
}

static void
check_zeroed(const struct schema *schema, int16_t version)
{
    struct arena arena;
    struct buf buf;
    arena_init(&arena, ARENA_BYTES);
    buf_init(&buf);
    void *zeroed = arena_alloc(&arena, schema->size);
    void *initial = wire_array(schema, &arena, 1);
    void *got = arena_alloc(&arena, schema->size);
    CU_ASSERT_FATAL(zeroed && initial && got);

    const char *wrong = "cannot be encoded or decoded";
    bool good = wire_encode(schema, version, zeroed, &buf) == 0 &&
                wire_decode(schema, version, buf.data, buf.length, got, &arena) == 0 &&
                message_matches(schema, version, zeroed, got, &wrong);
    holds_for(good, schema, version, wrong);

    buf_clear(&buf);
    good = wire_encode(schema, version, initial, &buf) == 0 &&
           wire_decode(schema, version, buf.data, buf.length, got, &arena) == 0 &&
           message_matches(schema, version, initial, got, &wrong);
    holds_for(good, schema, version, wrong);

    buf_fini(&buf);
    arena_fini(&arena);
}

static void
test_zeroed_and_initial(void)
{
    each_message(check_zeroed);
}

/* Encodes a fully populated message. The caller frees the buffer and the arena. */
static void
encode_full(const struct schema *schema, int16_t version, struct buf *buf, struct arena *arena)
{
    arena_init(arena, ARENA_BYTES);
    buf_init(buf);
    const void *put = message_fill(schema, FILL_FULL, arena);
    CU_ASSERT_FATAL(put && wire_encode(schema, version, put, buf) == 0);
}

static void
check_truncated(const struct schema *schema, int16_t version)
{
    struct arena arena;
    struct buf buf;
    encode_full(schema, version, &buf, &arena);
    void *got = arena_alloc(&arena, schema->size);
    CU_ASSERT_PTR_NOT_NULL_FATAL(got);
    struct arena scratch;
    arena_init(&scratch, ARENA_BYTES);

    for (size_t n = 0; n < buf.length; n++) {
        int rc = decode_copy(schema, version, buf.data, n, got, &scratch);
        holds_for(rc == -BUS_ERR_INVALID_REQUEST, schema, version, "is rejected when truncated");
        arena_reset(&scratch);
    }

    buf_put(&buf, "", 1);
    int rc = decode_copy(schema, version, buf.data, buf.length, got, &scratch);
    holds_for(rc == -BUS_ERR_INVALID_REQUEST, schema, version, "is rejected with a trailing byte");

    arena_fini(&scratch);
    buf_fini(&buf);
    arena_fini(&arena);
}

static void
test_truncated_anywhere(void)
{
    each_message(check_truncated);
}

/* A corrupted message is either rejected or is another valid message, which must round-trip. */
static void
check_corrupt(const struct schema *schema, int16_t version)
{
    struct arena arena, scratch;
    struct buf buf, again;
    encode_full(schema, version, &buf, &arena);
    buf_init(&again);
    arena_init(&scratch, ARENA_BYTES);
    void *got = arena_alloc(&arena, schema->size);
    CU_ASSERT_PTR_NOT_NULL_FATAL(got);

    for (size_t i = 0; i < buf.length; i++) {
        buf.data[i] ^= 0xff;
        int rc = wire_decode(schema, version, buf.data, buf.length, got, &scratch);
        if (rc == 0) {
            buf_clear(&again);
            bool good = wire_encode(schema, version, got, &again) == 0 &&
                        wire_decode(schema, version, again.data, again.length, got, &scratch) == 0;
            holds_for(good, schema, version, "survives");
        } else {
            holds_for(rc == -BUS_ERR_INVALID_REQUEST, schema, version, "is rejected when corrupt");
        }
        arena_reset(&scratch);
        buf.data[i] ^= 0xff;
    }

    arena_fini(&scratch);
    buf_fini(&again);
    buf_fini(&buf);
    arena_fini(&arena);
}

static void
test_corrupt_anywhere(void)
{
    each_message(check_corrupt);
}

/* Decodes the bytes of a string literal, excluding its final NUL. */
#define DECODE(schema, version, literal, out, arena)                                               \
    decode_copy(&(schema), (version), (const uint8_t *)(literal), sizeof(literal) - 1, (out), arena)

static void
test_huge_counts(void)
{
    struct arena arena;
    struct metadata_request request;
    arena_init(&arena, ARENA_BYTES);

    CU_ASSERT_EQUAL(DECODE(metadata_request_schema, 1, "\x7f\xff\xff\xff", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(DECODE(metadata_request_schema, 1, "\xff\xff\xff\xfe", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(
        DECODE(metadata_request_schema, 9, "\xff\xff\xff\xff\x0f\1\1\0", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(
        DECODE(metadata_request_schema, 9, "\xff\xff\xff\xff\xff\1\1\0", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(arena.used, 0);

    /* Two strings need at least four bytes. */
    CU_ASSERT_EQUAL(DECODE(metadata_request_schema, 1, "\0\0\0\2\0\1", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    arena_fini(&arena);
}

static void
test_arena_limit(void)
{
    static const uint8_t names[4 + 1000 * 2] = {0, 0, 1000 >> 8, 1000 & 0xff};
    struct metadata_request request;
    /* Each of the 1000 empty names takes one aligned allocation of 16 bytes. */
    size_t needed = 1000 * (sizeof *request.topics + 16);
    struct arena arena;

    arena_init(&arena, needed + 16 - 1);
    CU_ASSERT_EQUAL(
        wire_decode(&metadata_request_schema, 1, names, sizeof names, &request, &arena), 0);
    CU_ASSERT_EQUAL(request.topics_count, 1000);
    CU_ASSERT_EQUAL(arena.used, needed);
    arena_fini(&arena);

    arena_init(&arena, needed - 1);
    CU_ASSERT_EQUAL(wire_decode(&metadata_request_schema, 1, names, sizeof names, &request, &arena),
        -BUS_ERR_NO_MEMORY);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "memory limit"));
    arena_fini(&arena);
}

static void
test_unknown_tags(void)
{
    struct arena arena;
    struct heartbeat_response heartbeat;
    struct api_versions_response versions;
    arena_init(&arena, ARENA_BYTES);

    /* Two unknown tags, 5 with three bytes and 300 with none. */
    CU_ASSERT_EQUAL(
        DECODE(heartbeat_response_schema, 4, "\0\0\0\7\0\x1b\2\5\3abc\xac\2\0", &heartbeat, &arena),
        0);
    CU_ASSERT_EQUAL(heartbeat.throttle_time_ms, 7);
    CU_ASSERT_EQUAL(heartbeat.error_code, 27);

    /* A known tag (1, the epoch) followed by an unknown one. */
    CU_ASSERT_EQUAL(DECODE(api_versions_response_schema, 3,
                        "\0\0\1\0\0\0\0\2\1\10\0\0\0\0\0\0\0\x2a\x09\1x", &versions, &arena),
        0);
    CU_ASSERT_EQUAL(versions.finalized_features_epoch, 42);
    CU_ASSERT_EQUAL(versions.supported_features_count, 0);
    arena_fini(&arena);
}

static void
test_malformed_tags(void)
{
    struct arena arena;
    struct heartbeat_response heartbeat;
    struct api_versions_response versions;
    arena_init(&arena, ARENA_BYTES);

    CU_ASSERT_EQUAL(
        DECODE(heartbeat_response_schema, 4, "\0\0\0\7\0\x1b\2\5\0\5\0", &heartbeat, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "tag is not in ascending order"));

    /* A field's size, and then the count of fields, exceeds the message. */
    CU_ASSERT_EQUAL(
        DECODE(heartbeat_response_schema, 4, "\0\0\0\7\0\x1b\1\5\2x", &heartbeat, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(DECODE(heartbeat_response_schema, 4, "\0\0\0\7\0\x1b\xff\xff\xff\xff\x0f",
                        &heartbeat, &arena),
        -BUS_ERR_INVALID_REQUEST);

    /* The epoch has eight bytes, but its size is given as nine and then as seven. */
    CU_ASSERT_EQUAL(DECODE(api_versions_response_schema, 3,
                        "\0\0\1\0\0\0\0\1\1\11\0\0\0\0\0\0\0\x2a\0", &versions, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "is shorter than its tagged field"));
    CU_ASSERT_EQUAL(DECODE(api_versions_response_schema, 3,
                        "\0\0\1\0\0\0\0\1\1\7\0\0\0\0\0\0\0\x2a", &versions, &arena),
        -BUS_ERR_INVALID_REQUEST);
    arena_fini(&arena);
}

static void
test_rejected_strings(void)
{
    struct arena arena;
    struct find_coordinator_request request;
    arena_init(&arena, ARENA_BYTES);

    CU_ASSERT_EQUAL(DECODE(find_coordinator_request_schema, 0, "\0\3abc", &request, &arena), 0);
    CU_ASSERT_STRING_EQUAL(request.key, "abc");

    CU_ASSERT_EQUAL(DECODE(find_coordinator_request_schema, 0, "\0\3a\0c", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(
        strstr(err_text(), "FindCoordinatorRequest v0: key contains a NUL byte"));

    CU_ASSERT_EQUAL(DECODE(find_coordinator_request_schema, 0, "\xff\xff", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "key is null"));

    CU_ASSERT_EQUAL(DECODE(find_coordinator_request_schema, 0, "\xff\xfe", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(DECODE(find_coordinator_request_schema, 3, "\0\0\0", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    arena_fini(&arena);
}

static void
test_null_elements(void)
{
    struct arena arena;
    struct buf buf;
    struct describe_configs_request request;
    const struct schema *schema = &describe_configs_request_schema;
    arena_init(&arena, ARENA_BYTES);
    buf_init(&buf);

    CU_ASSERT_EQUAL_FATAL(
        DECODE(*schema, 0, "\0\0\0\1\2\0\1t\xff\xff\xff\xff", &request, &arena), 0);
    CU_ASSERT_EQUAL(request.resources[0].configuration_keys_count, -1);

    /* The encoder writes a null element as empty. */
    request.resources[0].configuration_keys = (const char *[]){NULL};
    request.resources[0].configuration_keys_count = 1;
    CU_ASSERT_EQUAL(wire_encode(schema, 0, &request, &buf), 0);
    CU_ASSERT_EQUAL_FATAL(decode_copy(schema, 0, buf.data, buf.length, &request, &arena), 0);
    const char *key = request.resources[0].configuration_keys[0];
    CU_ASSERT_TRUE(key && *key == '\0');

    CU_ASSERT_EQUAL(DECODE(*schema, 0, "\0\0\0\1\2\0\1t\0\0\0\1\xff\xff", &request, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(
        DECODE(*schema, 4, "\2\2\2t\2\0\0\0\0\0", &request, &arena), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "configuration_keys is null"));
    buf_fini(&buf);
    arena_fini(&arena);
}

static void
test_longest_string(void)
{
    struct arena arena;
    struct buf buf;
    arena_init(&arena, ARENA_BYTES);
    buf_init(&buf);
    char *key = arena_alloc(&arena, WIRE_STRING_BYTES_MAX + 2);
    CU_ASSERT_PTR_NOT_NULL_FATAL(key);
    memset(key, 'k', WIRE_STRING_BYTES_MAX);
    struct find_coordinator_request request = {.key = key}, got;

    for (int16_t v = 2; v <= 3; v++) {
        buf_clear(&buf);
        CU_ASSERT_EQUAL(wire_encode(&find_coordinator_request_schema, v, &request, &buf), 0);
        CU_ASSERT_EQUAL(
            wire_decode(&find_coordinator_request_schema, v, buf.data, buf.length, &got, &arena),
            0);
        CU_ASSERT_STRING_EQUAL(got.key, key);
    }

    /* Add one byte by hand. The string is preceded by a three-byte varint length. */
    uint8_t *longer = buf_extend(&buf, 1);
    CU_ASSERT_PTR_NOT_NULL_FATAL(longer);
    memmove(buf.data + 4, buf.data + 3, buf.length - 4);
    buf.data[uvarint_put(buf.data, WIRE_STRING_BYTES_MAX + 2)] = 'k';
    CU_ASSERT_EQUAL(
        wire_decode(&find_coordinator_request_schema, 3, buf.data, buf.length, &got, &arena),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "longer than 32767"));

    /* The encoder rejects such a string too, and leaves the buffer as it was. */
    key[WIRE_STRING_BYTES_MAX] = 'k';
    buf_clear(&buf);
    buf_put(&buf, "kept", 4);
    CU_ASSERT_EQUAL(
        wire_encode(&find_coordinator_request_schema, 3, &request, &buf), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(buf.length, 4);

    buf_fini(&buf);
    arena_fini(&arena);
}

static void
test_unknown_versions(void)
{
    struct arena arena;
    struct buf buf;
    struct produce_request request = {0};
    arena_init(&arena, ARENA_BYTES);
    buf_init(&buf);

    /* The versions just below and just above the supported range. */
    for (int16_t v = 2; v <= 14; v += 12) {
        CU_ASSERT_EQUAL(
            wire_encode(&produce_request_schema, v, &request, &buf), -BUS_ERR_UNSUPPORTED_VERSION);
        CU_ASSERT_EQUAL(DECODE(produce_request_schema, v, "\0", &request, &arena),
            -BUS_ERR_UNSUPPORTED_VERSION);
    }
    CU_ASSERT_EQUAL(buf.length, 0);

    buf_fini(&buf);
    arena_fini(&arena);
}

/* Filling in the gaps must give the same bytes as encoding without gaps. */
static void
check_gaps(const struct schema *schema, int16_t version)
{
    struct arena arena;
    struct buf whole, with_gaps, joined;
    encode_full(schema, version, &whole, &arena);
    buf_init(&with_gaps);
    buf_init(&joined);
    struct wire_gaps gaps = {0};
    const void *put = message_fill(schema, FILL_FULL, &arena);
    CU_ASSERT_PTR_NOT_NULL_FATAL(put);

    buf_put(&with_gaps, "before", 6);
    CU_ASSERT_EQUAL(wire_encode_gaps(schema, version, put, &with_gaps, &gaps), 0);

    size_t at = 6;
    for (size_t i = 0; i < gaps.count; i++) {
        buf_put(&joined, with_gaps.data + at, gaps.items[i].at - at);
        buf_put(&joined, gaps.items[i].data, gaps.items[i].bytes);
        at = gaps.items[i].at;
    }
    buf_put(&joined, with_gaps.data + at, with_gaps.length - at);

    bool same = joined.length == whole.length &&
                (whole.length == 0 || memcmp(joined.data, whole.data, whole.length) == 0);
    holds_for(same, schema, version, "is the same with gaps");
    CU_ASSERT_EQUAL(with_gaps.length - 6 + gaps.bytes, whole.length);
    bool has_records = schema == &produce_request_schema || schema == &fetch_response_schema ||
                       schema == &share_fetch_response_schema;
    holds_for(gaps.count == (has_records ? 4 : 0), schema, version, "has a gap for each RECORDS");

    wire_gaps_fini(&gaps);
    buf_fini(&joined);
    buf_fini(&with_gaps);
    buf_fini(&whole);
    arena_fini(&arena);
}

static void
test_gaps(void)
{
    each_message(check_gaps);
}

static void
test_gaps_after_failure(void)
{
    struct arena arena;
    struct buf buf;
    arena_init(&arena, ARENA_BYTES);
    buf_init(&buf);
    struct fetch_response_topic_partition partition = {.records = {(const uint8_t *)"abc", 3}};
    char *name = arena_alloc(&arena, WIRE_STRING_BYTES_MAX + 2);
    CU_ASSERT_PTR_NOT_NULL_FATAL(name);
    struct fetch_response_topic topics[2] = {
        {.topic = "a", .partitions = &partition, .partitions_count = 1},
        {.topic = name},
    };
    struct fetch_response response = {.responses = topics, .responses_count = 2};
    struct wire_gaps gaps = {0};

    CU_ASSERT_EQUAL(wire_encode_gaps(&fetch_response_schema, 11, &response, &buf, &gaps), 0);
    CU_ASSERT_EQUAL(gaps.count, 1);
    size_t length = buf.length;

    memset(name, 'x', WIRE_STRING_BYTES_MAX + 1);
    CU_ASSERT_EQUAL(wire_encode_gaps(&fetch_response_schema, 11, &response, &buf, &gaps),
        -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(buf.length, length);
    CU_ASSERT_EQUAL(gaps.count, 1);
    CU_ASSERT_EQUAL(gaps.bytes, 3);

    wire_gaps_fini(&gaps);
    buf_fini(&buf);
    arena_fini(&arena);
}

static void
test_uvarints(void)
{
    static const uint32_t values[] = {0, 1, 127, 128, 16383, 16384, 2097151, 2097152, 268435455,
        268435456, UINT32_MAX - 1, UINT32_MAX};
    uint8_t bytes[UVARINT_BYTES_MAX];
    uint32_t got;

    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++) {
        size_t n = uvarint_put(bytes, values[i]);
        CU_ASSERT_EQUAL(uvarint_get(bytes, n, &got), n);
        CU_ASSERT_EQUAL(got, values[i]);
        CU_ASSERT_EQUAL(uvarint_get(bytes, n - 1, &got), 0);
    }

    CU_ASSERT_EQUAL(uvarint_put(bytes, 300), 2);
    CU_ASSERT_EQUAL(memcmp(bytes, "\xac\x02", 2), 0);

    CU_ASSERT_EQUAL(uvarint_get((const uint8_t *)"\xff\xff\xff\xff\x10", 5, &got), 0);
    CU_ASSERT_EQUAL(uvarint_get((const uint8_t *)"\x80\x80\x80\x80\x80\0", 6, &got), 0);
}

static const struct unit_case cases[] = {
    {"every message of every version survives a round trip", test_round_trips},
    {"zeroed and initialized structs are valid messages", test_zeroed_and_initial},
    {"a message truncated at any byte is rejected", test_truncated_anywhere},
    {"a message corrupted at any byte is rejected or still valid", test_corrupt_anywhere},
    {"a count that exceeds the message allocates nothing", test_huge_counts},
    {"the arena limits a message's memory", test_arena_limit},
    {"unknown tags are skipped", test_unknown_tags},
    {"malformed tags are rejected", test_malformed_tags},
    {"NUL bytes, nulls and negative lengths are rejected", test_rejected_strings},
    {"the elements of a nullable array are not nullable", test_null_elements},
    {"the maximum string length is enforced", test_longest_string},
    {"unknown versions are rejected", test_unknown_versions},
    {"record payloads can be left out", test_gaps},
    {"a failed encode leaves the buffer and gaps unchanged", test_gaps_after_failure},
    {"varints are correct at their size boundaries", test_uvarints},
    {NULL, NULL},
};

void
register_wire(void)
{
    unit_register("wire", cases);
}
