/* SPDX-License-Identifier: Apache-2.0
 * Tests of the shared containers: arrays, the heap and the hash function.
 */
#include "base/array.h"
#include "base/hash.h"
#include "base/heap.h"
#include "unit/unit.h"

#include <stdlib.h>

static void
test_array_growth(void)
{
    int *items = NULL, reallocations = 0;
    size_t capacity = 0;

    for (int i = 0; i < 1000; i++) {
        size_t before = capacity;
        CU_ASSERT_FATAL(ARRAY_RESERVE(items, capacity, (size_t)i + 1));
        reallocations += capacity != before;
        items[i] = i;
    }
    CU_ASSERT(reallocations <= 10);

    size_t before = capacity;
    CU_ASSERT_FALSE(ARRAY_RESERVE(items, capacity, SIZE_MAX / sizeof *items + 2));
    CU_ASSERT_EQUAL(capacity, before);
    for (int i = 0; i < 1000; i++)
        CU_ASSERT_EQUAL(items[i], i);
    free(items);
}

static int
compare_int(const void *key, const void *item)
{
    return *(const int *)key - *(const int *)item;
}

static void
test_lower_bound(void)
{
    const int items[] = {1, 3, 3, 3, 5};
    const size_t expected[] = {0, 0, 1, 1, 4, 4, 5};
    for (int key = 0; key <= 6; key++) {
        CU_ASSERT_EQUAL(
            array_lower_bound(&key, items, 5, sizeof *items, compare_int), expected[key]);
        CU_ASSERT_EQUAL(array_lower_bound(&key, NULL, 0, sizeof *items, compare_int), 0);
    }
}

static void
test_heap(void)
{
    enum { NODES = 50 };
    struct heap heap = {0};
    struct heap_node nodes[NODES] = {0};
    bool queued[NODES] = {0};
    CU_ASSERT_FATAL(heap_reserve(&heap, NODES));

    unsigned seed = 1;
    for (int step = 0; step < 20000; step++) {
        int chosen = rand_r(&seed) % NODES;
        nodes[chosen].order = (uint64_t)chosen;
        queued[chosen] = rand_r(&seed) % 3 != 0;
        if (queued[chosen])
            heap_set(&heap, &nodes[chosen], rand_r(&seed) % 20 - 10);
        else
            heap_remove(&heap, &nodes[chosen]);

        /* Ties go to the lower order, which is the index here. */
        const struct heap_node *lowest = NULL;
        for (int i = 0; i < NODES; i++)
            if (queued[i] && (!lowest || nodes[i].key < lowest->key))
                lowest = &nodes[i];
        CU_ASSERT_FATAL(heap_first(&heap) == lowest);
        CU_ASSERT_FATAL(heap_node_is_queued(&nodes[chosen]) == queued[chosen]);
    }
    heap_fini(&heap);
}

static void
test_hash_is_keyed(void)
{
    unsigned used_by_tables;
    HASH_VALUE("orders", 6, used_by_tables);
    CU_ASSERT_EQUAL(used_by_tables, (unsigned)hash_bytes("orders", 6));

    uint64_t unkeyed[2];
    siphash128((uint64_t[]){0, 0}, "orders", 6, unkeyed);
    CU_ASSERT_NOT_EQUAL(hash_bytes("orders", 6), unkeyed[0]);
}

static const struct unit_case cases[] = {
    {"an array grows geometrically and rejects a size that overflows", test_array_growth},
    {"the lower bound is the first item that is not less than the key", test_lower_bound},
    {"the heap agrees with a linear search, including ties", test_heap},
    {"hash tables use the keyed function", test_hash_is_keyed},
    {NULL, NULL},
};

void
register_containers(void)
{
    unit_register("containers", cases);
}
