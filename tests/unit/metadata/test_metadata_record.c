/* SPDX-License-Identifier: Apache-2.0
 * Tests of the encoding of metadata records.
 */
#include "metadata/record.h"

#include "base/buf.h"
#include "base/err.h"
#include "protocol/arena.h"
#include "unit/unit.h"

#include <string.h>

static const struct setting_change three_settings[] = {
    {"retention.ms", "5s", SETTING_OP_SET},
    {"cleanup.policy", NULL, SETTING_OP_DELETE},
    {"access.read", "user:anna", SETTING_OP_APPEND},
};

static struct metadata_record
full_record(void)
{
    static const struct replica_assignment assignments[] = {{{1, 2}, 2}, {{3}, 1}};
    static const struct partition_change change = {{{9}}, 1, 2, 3, {{3, 4}, 2}, {5, 6}};
    static const struct node_addresses addresses = {
        {8}, "host", 9192, "SSL://host:9093", NODE_ROLE_VOTER, "rack"};
    struct metadata_record record = {
        .type = METADATA_NODE_JOIN,
        .limit = 11,
        .factor = 3,
        .assignments = assignments,
        .assignment_count = 2,
        .partitions = &change,
        .partition_count = 1,
        .addresses = &addresses,
        .invitation = {7},
        .time_ms = 1234,
        .name = "orders",
        .node = -1,
        .argument = 12,
        .replicas = {{1, 2, 3, 4, 5, 6, 7}, 7},
        .settings = three_settings,
        .setting_count = 3,
    };
    memset(record.id.b, 0xab, sizeof record.id.b);
    return record;
}

static void
check_same(const struct metadata_record *a, const struct metadata_record *b)
{
    CU_ASSERT_EQUAL(a->type, b->type);
    CU_ASSERT_STRING_EQUAL(a->name, b->name);
    CU_ASSERT_EQUAL(memcmp(&a->id, &b->id, sizeof a->id), 0);
    CU_ASSERT_EQUAL(a->node, b->node);
    CU_ASSERT_EQUAL(a->argument, b->argument);
    CU_ASSERT_EQUAL(a->replicas.count, b->replicas.count);
    CU_ASSERT_EQUAL(memcmp(a->replicas.nodes, b->replicas.nodes, sizeof a->replicas.nodes), 0);
    CU_ASSERT(a->limit == b->limit && a->factor == b->factor && a->time_ms == b->time_ms);

    CU_ASSERT_FATAL(b->assignment_count == 2 && b->partition_count == 1 && b->addresses);
    CU_ASSERT_EQUAL(memcmp(a->assignments, b->assignments, 2 * sizeof *a->assignments), 0);
    CU_ASSERT_EQUAL(memcmp(a->partitions, b->partitions, sizeof *a->partitions), 0);
    CU_ASSERT_EQUAL(memcmp(a->addresses, b->addresses, sizeof *a->addresses), 0);
    CU_ASSERT_EQUAL(memcmp(a->invitation, b->invitation, sizeof a->invitation), 0);

    CU_ASSERT_EQUAL_FATAL(a->setting_count, b->setting_count);
    for (size_t i = 0; i < a->setting_count; i++) {
        CU_ASSERT_EQUAL(a->settings[i].op, b->settings[i].op);
        CU_ASSERT_STRING_EQUAL(a->settings[i].name, b->settings[i].name);
        if (a->settings[i].value)
            CU_ASSERT_STRING_EQUAL(a->settings[i].value, b->settings[i].value);
    }
}

static void
test_round_trip(void)
{
    struct metadata_record record = full_record(), decoded;
    struct arena arena;
    struct buf bytes;
    buf_init(&bytes);
    arena_init(&arena, 1 << 20);

    CU_ASSERT_EQUAL_FATAL(metadata_record_encode(&record, &bytes), 0);
    CU_ASSERT_EQUAL_FATAL(metadata_record_decode(bytes.data, bytes.length, &decoded, &arena), 0);
    check_same(&record, &decoded);
    CU_ASSERT_PTR_NULL(decoded.settings[1].value);

    buf_clear(&bytes);
    struct metadata_record bare = {.type = METADATA_NODE_FENCE, .node = 5};
    CU_ASSERT_EQUAL_FATAL(metadata_record_encode(&bare, &bytes), 0);
    CU_ASSERT_EQUAL_FATAL(metadata_record_decode(bytes.data, bytes.length, &decoded, &arena), 0);
    CU_ASSERT_PTR_NULL(decoded.name);
    CU_ASSERT_EQUAL(decoded.setting_count, 0);

    arena_fini(&arena);
    buf_fini(&bytes);
}

/** Every truncation of a record is rejected, as is a record with a trailing byte. */
static void
test_wrong_length(void)
{
    struct metadata_record record = full_record(), decoded;
    struct arena arena;
    struct buf bytes;
    buf_init(&bytes);
    arena_init(&arena, 1 << 20);

    /* A record is complete without its tagged fields. */
    record.addresses = &(struct node_addresses){.host = "host", .listeners = "SSL://host:9093"};
    CU_ASSERT_EQUAL_FATAL(metadata_record_encode(&record, &bytes), 0);
    for (size_t n = 0; n < bytes.length; n++) {
        CU_ASSERT_EQUAL(
            metadata_record_decode(bytes.data, n, &decoded, &arena), -BUS_ERR_CORRUPT_MESSAGE);
        arena_reset(&arena);
    }

    buf_put(&bytes, "", 1);
    CU_ASSERT_EQUAL(metadata_record_decode(bytes.data, bytes.length, &decoded, &arena),
        -BUS_ERR_CORRUPT_MESSAGE);

    arena_fini(&arena);
    buf_fini(&bytes);
}

/** Sets each byte to several values. Decoding may succeed or fail, but must not crash. */
static void
test_hostile_bytes(void)
{
    static const uint8_t values[] = {0, 1, 7, 8, 0x7f, 0x80, 0xff};
    struct metadata_record record = full_record(), decoded;
    struct arena arena;
    struct buf bytes;
    unsigned rejected = 0;
    buf_init(&bytes);
    arena_init(&arena, 1 << 20);
    CU_ASSERT_EQUAL_FATAL(metadata_record_encode(&record, &bytes), 0);

    for (size_t i = 0; i < bytes.length; i++) {
        uint8_t original = bytes.data[i];
        for (size_t v = 0; v < sizeof values; v++) {
            bytes.data[i] = values[v];
            rejected += metadata_record_decode(bytes.data, bytes.length, &decoded, &arena) < 0;
            arena_reset(&arena);
        }
        bytes.data[i] = original;
    }
    CU_ASSERT(rejected > bytes.length);

    /* The first byte is the version of the format. */
    bytes.data[0] = 3;
    CU_ASSERT_EQUAL(
        metadata_record_decode(bytes.data, bytes.length, &decoded, &arena), -BUS_ERR_DATA_VERSION);

    arena_fini(&arena);
    buf_fini(&bytes);
}

static void
test_limits(void)
{
    static struct setting_change many[METADATA_SETTINGS_MAX + 1];
    struct metadata_record record = full_record();
    struct buf bytes;
    buf_init(&bytes);
    for (size_t i = 0; i <= METADATA_SETTINGS_MAX; i++)
        many[i] = three_settings[0];

    record.settings = many;
    record.setting_count = METADATA_SETTINGS_MAX;
    CU_ASSERT_EQUAL(metadata_record_encode(&record, &bytes), 0);

    size_t length = bytes.length;
    record.setting_count++;
    CU_ASSERT_EQUAL(metadata_record_encode(&record, &bytes), -BUS_ERR_INVALID_REQUEST);

    record.setting_count = 0;
    record.replicas.count = CLUSTER_REPLICAS_MAX + 1;
    CU_ASSERT_EQUAL(metadata_record_encode(&record, &bytes), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(bytes.length, length);
    buf_fini(&bytes);
}

static const struct unit_case cases[] = {
    {"a record survives a round trip", test_round_trip},
    {"a truncated or overlong record is rejected", test_wrong_length},
    {"corrupt bytes are handled safely", test_hostile_bytes},
    {"a record that exceeds the limits is rejected", test_limits},
    {NULL, NULL},
};

void
register_metadata_record(void)
{
    unit_register("metadata_record", cases);
}
