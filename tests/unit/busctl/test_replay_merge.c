/* SPDX-License-Identifier: Apache-2.0
 * Tests the merge heap of `replay` against a linear scan.
 */
#include "busctl/records/replay_merge.h"

#include "unit/unit.h"

#include <stdlib.h>

enum { SEQUENCES = 5, LENGTH = 40 };

/** The reference: scans all heads for the lowest timestamp, then the lowest sequence. */
static size_t
linear_first(int64_t table[SEQUENCES][LENGTH], const int at[SEQUENCES])
{
    size_t first = SEQUENCES;
    for (size_t i = 0; i < SEQUENCES; i++)
        if (at[i] < LENGTH && (first == SEQUENCES || table[i][at[i]] < table[first][at[first]]))
            first = i;
    return first;
}

static void
merge_all(int64_t table[SEQUENCES][LENGTH])
{
    struct merge merge;
    int at[SEQUENCES] = {0};
    CU_ASSERT_TRUE_FATAL(merge_init(&merge, SEQUENCES));
    for (size_t i = 0; i < SEQUENCES; i++)
        merge_add(&merge, i, table[i][0]);
    for (int taken = 0; taken < SEQUENCES * LENGTH; taken++) {
        size_t expected = linear_first(table, at);
        const struct merge_head *head = merge_first(&merge);
        CU_ASSERT_PTR_NOT_NULL_FATAL(head);
        CU_ASSERT_EQUAL(head->sequence, expected);
        CU_ASSERT_EQUAL(head->timestamp_ms, table[expected][at[expected]]);
        if (++at[expected] < LENGTH)
            merge_next(&merge, table[expected][at[expected]]);
        else
            merge_end(&merge);
    }
    CU_ASSERT_PTR_NULL(merge_first(&merge));
    merge_fini(&merge);
}

static void
test_matches_linear_scan(void)
{
    int64_t table[SEQUENCES][LENGTH];
    srand(1);
    for (int round = 0; round < 50; round++) {
        for (size_t i = 0; i < SEQUENCES; i++)
            for (int j = 0; j < LENGTH; j++)
                table[i][j] = rand() % 50 - 1; /* includes equal and decreasing timestamps */
        merge_all(table);
    }
}

static void
test_nothing(void)
{
    struct merge merge;
    CU_ASSERT_TRUE_FATAL(merge_init(&merge, 0));
    CU_ASSERT_PTR_NULL(merge_first(&merge));
    merge_fini(&merge);
    merge_fini(&merge);
}

static const struct unit_case cases[] = {
    {"yields the same order as a linear scan", test_matches_linear_scan},
    {"handles zero sequences", test_nothing},
    {NULL, NULL},
};

void
register_replay_merge(void)
{
    unit_register("replay_merge", cases);
}
