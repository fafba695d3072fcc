/* SPDX-License-Identifier: Apache-2.0
 * Tests of a single server of Raft, with a simulated disk.
 */
#include "base/check.h"
#include "base/err.h"
#include "raft/quorum_internal.h"
#include "unit/unit.h"

enum { KEYS = 16, FIRST_KEY = -4 };

static struct buf disk[KEYS];
static int64_t writes;

static int
read_disk(void *, int64_t key, struct buf *value)
{
    const struct buf *stored = &disk[key - FIRST_KEY];
    if (stored->length == 0)
        return LOG_STORE_NONE;
    buf_put(value, stored->data, stored->length);
    return 0;
}

static int
write_disk(void *, const struct log_store_change *changes, size_t count)
{
    writes++;
    for (size_t i = 0; i < count; i++) {
        MUST(changes[i].key - FIRST_KEY < KEYS);
        struct buf *stored = &disk[changes[i].key - FIRST_KEY];
        buf_fini(stored);
        if (changes[i].value.len > 0)
            buf_put(stored, changes[i].value.data, (size_t)changes[i].value.len);
    }
    return 0;
}

/** Prepares the only voter of a new cluster, without starting it. */
static void
lone_init(struct raft_node *n)
{
    const struct raft_member self = {.raft_id = 1, .is_voter = true};
    const struct bytes state = {(const uint8_t *)"state", 5};
    *n = (struct raft_node){.log.store = {read_disk, write_disk, NULL}, .raft_id = 1};
    raft_node_set_timeouts(n, 1000, 100);
    CU_ASSERT_EQUAL_FATAL(metadata_log_load(&n->log), 0);
    CU_ASSERT_EQUAL_FATAL(metadata_log_bootstrap(&n->log, &self, 1, state), 0);
}

static void
lone_fini(struct raft_node *n)
{
    raft_node_stop(n);
    metadata_log_fini(&n->log);
    for (int i = 0; i < KEYS; i++)
        buf_fini(&disk[i]);
}

/* A valid message with such a high term would depose the leader. */
static void
test_invalid_messages(void)
{
    static const struct peer_raft messages[] = {
        {.type = RAFT_APPEND_ENTRIES, .raft_id = 2, .term = INT64_MAX, .index = 1, .log_term = 1},
        {.type = RAFT_APPEND_ENTRIES, .raft_id = 1, .term = 9, .index = 1, .log_term = 1},
        {.type = RAFT_APPEND_ENTRIES, .raft_id = 2, .term = 9, .index = 1, .log_term = 0},
        {.type = RAFT_INSTALL_SNAPSHOT,
            .raft_id = 2,
            .term = 9,
            .snapshot = {(const uint8_t *)"x", 1}},
        {.type = 0, .raft_id = 2, .term = 9},
    };
    struct raft_node n;
    lone_init(&n);
    CU_ASSERT_EQUAL_FATAL(raft_node_start(&n), 0);
    int64_t before = writes;

    for (size_t i = 0; i < sizeof messages / sizeof messages[0]; i++) {
        CU_ASSERT_EQUAL(raft_node_receive(&n, 1, &messages[i], false), 0);
        CU_ASSERT(raft_node_is_leader(&n));
        CU_ASSERT_EQUAL(writes, before);
    }
    lone_fini(&n);
}

static void
test_truncated_values(void)
{
    struct raft_node n;
    int count = 0;
    lone_init(&n);

    for (struct buf *value = disk; value < disk + KEYS; value++) {
        size_t length = value->length;
        if (length == 0)
            continue;

        value->length = 1;
        CU_ASSERT_EQUAL(raft_node_start(&n), -BUS_ERR_CORRUPT_MESSAGE);
        raft_node_stop(&n);
        value->length = length;
        count++;
    }

    CU_ASSERT_EQUAL(count, 2); /* the state and the snapshot */
    CU_ASSERT_EQUAL(raft_node_start(&n), 0);
    lone_fini(&n);
}

static void *
fail_malloc(void *context, size_t bytes)
{
    (void)context;
    (void)bytes;
    return NULL;
}

static void
test_library_without_memory(void)
{
    struct raft_node n;
    struct raft_heap heap = *raft_heap_get();
    heap.malloc = fail_malloc;
    lone_init(&n);

    raft_heap_set(&heap);
    CU_ASSERT_EQUAL(raft_node_start(&n), -BUS_ERR_NO_MEMORY);
    raft_node_stop(&n);
    raft_heap_set_default();

    CU_ASSERT_EQUAL(raft_node_start(&n), 0);
    CU_ASSERT(raft_node_is_leader(&n));
    lone_fini(&n);
}

static const struct unit_case cases[] = {
    {"invalid Raft messages change nothing", test_invalid_messages},
    {"a truncated value in the metadata log prevents the start", test_truncated_values},
    {"a start can be repeated after the library has run out of memory",
        test_library_without_memory},
    {NULL, NULL},
};

void
register_raft_node(void)
{
    unit_register("raft_node", cases);
}
