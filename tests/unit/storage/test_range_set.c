/* SPDX-License-Identifier: Apache-2.0
 * Tests of the fixed-size set of byte ranges.
 */
#include "storage/segment/range_set.h"
#include "unit/unit.h"

static void
test_merge(void)
{
    struct range_set set = {0};
    CU_ASSERT_FALSE(range_set_contains(&set, 0, 10));

    range_set_add(&set, 0, 10);
    range_set_add(&set, 20, 30);
    CU_ASSERT_TRUE(range_set_contains(&set, 0, 10));
    CU_ASSERT_TRUE(range_set_contains(&set, 25, 30));
    CU_ASSERT_FALSE(range_set_contains(&set, 5, 25));

    range_set_add(&set, 10, 20);
    CU_ASSERT_TRUE(range_set_contains(&set, 0, 30));
    CU_ASSERT_FALSE(range_set_contains(&set, 0, 31));
    CU_ASSERT_FALSE(range_set_contains(&set, -1, 30));
}

/* One range keeps growing while the others stay the same. */
static void
test_drops_shortest(void)
{
    struct range_set set = {0};
    for (int i = 0; i < RANGE_SET_CAPACITY; i++)
        range_set_add(&set, i * 1000, i * 1000 + 100 - i);

    for (int i = 1; i <= 50; i++)
        range_set_add(&set, 100000 + i, 100000 + i + 1);

    CU_ASSERT_TRUE(range_set_contains(&set, 100001, 100051));
    for (int i = 0; i < RANGE_SET_CAPACITY - 1; i++)
        CU_ASSERT_TRUE(range_set_contains(&set, i * 1000, i * 1000 + 100 - i));
    CU_ASSERT_FALSE(range_set_contains(
        &set, (RANGE_SET_CAPACITY - 1) * 1000, (RANGE_SET_CAPACITY - 1) * 1000 + 1));
}

static const struct unit_case cases[] = {
    {"adjacent ranges are merged", test_merge},
    {"a full set drops its shortest range", test_drops_shortest},
    {NULL, NULL},
};

void
register_range_set(void)
{
    unit_register("range_set", cases);
}
