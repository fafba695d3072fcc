/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/range_set.h"
#include "unit/unit.h"

static void
test_join(void)
{
    struct spans spans = {0};
    CU_ASSERT_FALSE(spans_have(&spans, 0, 10));
    spans_add(&spans, 0, 10);
    spans_add(&spans, 20, 30);
    CU_ASSERT_TRUE(spans_have(&spans, 0, 10));
    CU_ASSERT_TRUE(spans_have(&spans, 25, 30));
    CU_ASSERT_FALSE(spans_have(&spans, 5, 25));
    spans_add(&spans, 10, 20);
    CU_ASSERT_TRUE(spans_have(&spans, 0, 30));
    CU_ASSERT_FALSE(spans_have(&spans, 0, 31));
    CU_ASSERT_FALSE(spans_have(&spans, -1, 30));
}

/* One grows on while others stay where they are. */
static void
test_forgets_the_shortest(void)
{
    struct spans spans = {0};
    for (int i = 0; i < SPANS; i++)
        spans_add(&spans, i * 1000, i * 1000 + 100 - i);
    for (int i = 1; i <= 50; i++)
        spans_add(&spans, 100000 + i, 100000 + i + 1);
    CU_ASSERT_TRUE(spans_have(&spans, 100001, 100051));
    for (int i = 0; i < SPANS - 1; i++)
        CU_ASSERT_TRUE(spans_have(&spans, i * 1000, i * 1000 + 100 - i));
    CU_ASSERT_FALSE(spans_have(&spans, (SPANS - 1) * 1000, (SPANS - 1) * 1000 + 1));
}

static const struct unit_case cases[] = {
    {"what touches is joined", test_join},
    {"the shortest is forgotten", test_forgets_the_shortest},
    {NULL, NULL},
};

void
register_range_set(void)
{
    unit_register("range_set", cases);
}
