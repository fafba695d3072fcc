/* SPDX-License-Identifier: Apache-2.0
 * Tests of the compaction policy.
 */
#include "storage/cleaner/compaction_policy.h"

#include "storage/cleaner/policy.h"
#include "unit/unit.h"

enum { COUNT = 4 };

/* Creates segments of 10 offsets and 100 bytes each, which arrived at 1000, 2000, and so on. */
static void
fill(struct compaction_policy *policy, struct segment_stats segments[COUNT])
{
    *policy = (struct compaction_policy){.compact = true,
        .dirty_ratio = 0.5,
        .min_lag_cutoff_ms = INT64_MAX,
        .max_lag_cutoff_ms = INT64_MIN,
        .limit_offset = INT64_MAX};
    for (int i = 0; i < COUNT; i++)
        segments[i] = (struct segment_stats){.base_offset = 10 * i,
            .next_offset = 10 * (i + 1),
            .bytes = 100,
            .first_arrival_ms = 1000 * (i + 1) - 500,
            .last_arrival_ms = 1000 * (i + 1)};
}

static struct cleanable_range
evaluate(const struct compaction_policy *policy, const struct segment_stats segments[COUNT])
{
    struct cleanable_range decision;
    compaction_evaluate(policy, segments, COUNT, &decision);
    return decision;
}

static void
test_policy(void)
{
    struct compaction_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    struct cleanable_range decision = evaluate(&policy, segments);
    CU_ASSERT_TRUE(decision.due);
    CU_ASSERT_EQUAL(decision.end_offset, 40);
    CU_ASSERT_EQUAL(decision.dirty_bytes, 400);
    CU_ASSERT_EQUAL(decision.clean_bytes, 0);

    policy.compact = false;
    policy.requested = true;
    CU_ASSERT_FALSE(evaluate(&policy, segments).due);
}

static void
test_ratio(void)
{
    struct compaction_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    /* Exactly half of the log is dirty, which does not exceed the ratio of 0.5. */
    policy.clean_offset = 20;
    CU_ASSERT_FALSE(evaluate(&policy, segments).due);

    policy.dirty_ratio = 0.499;
    struct cleanable_range decision = evaluate(&policy, segments);
    CU_ASSERT_TRUE(decision.due);
    CU_ASSERT_EQUAL(decision.clean_bytes, 200);
    CU_ASSERT_EQUAL(decision.dirty_bytes, 200);
    CU_ASSERT_DOUBLE_EQUAL(decision.priority, 0.5, 1e-9);

    policy.clean_offset = 40;
    policy.dirty_ratio = 0;
    decision = evaluate(&policy, segments);
    CU_ASSERT_FALSE(decision.due);
    CU_ASSERT_EQUAL(decision.end_offset, 40);
}

/* A pass with a full map ends inside a segment, which then counts as dirty. */
static void
test_inside_a_segment(void)
{
    struct compaction_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);
    policy.clean_offset = 25;

    struct cleanable_range decision = evaluate(&policy, segments);
    CU_ASSERT_EQUAL(decision.clean_bytes, 200);
    CU_ASSERT_EQUAL(decision.end_offset, 40);
}

static void
test_young(void)
{
    struct compaction_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    policy.min_lag_cutoff_ms = 2000;
    CU_ASSERT_EQUAL(evaluate(&policy, segments).end_offset, 10);
    policy.min_lag_cutoff_ms = 2001;
    CU_ASSERT_EQUAL(evaluate(&policy, segments).end_offset, 20);

    /* Segments after a young one must wait too. */
    segments[0].last_arrival_ms = 5000;
    CU_ASSERT_EQUAL(evaluate(&policy, segments).end_offset, 0);
    CU_ASSERT_FALSE(evaluate(&policy, segments).due);

    /* A request does not override the minimum lag. */
    policy.requested = true;
    CU_ASSERT_FALSE(evaluate(&policy, segments).due);
}

static void
test_limit(void)
{
    struct compaction_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    policy.limit_offset = 30;
    CU_ASSERT_EQUAL(evaluate(&policy, segments).end_offset, 30);

    policy.limit_offset = 29;
    CU_ASSERT_EQUAL(evaluate(&policy, segments).end_offset, 20);
}

static void
test_overdue(void)
{
    struct compaction_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);
    policy.clean_offset = 30;

    /* The first dirty record arrived at 3500. */
    policy.max_lag_cutoff_ms = 3500;
    CU_ASSERT_FALSE(evaluate(&policy, segments).due);

    policy.max_lag_cutoff_ms = 3501;
    struct cleanable_range decision = evaluate(&policy, segments);
    CU_ASSERT_TRUE(decision.due);
    CU_ASSERT_TRUE(decision.priority > 1);
}

static void
test_requested(void)
{
    struct compaction_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);
    policy.clean_offset = 40;
    policy.requested = true;

    struct cleanable_range decision = evaluate(&policy, segments);
    CU_ASSERT_TRUE(decision.due);
    CU_ASSERT_TRUE(decision.priority > 2);

    compaction_evaluate(&policy, segments, 0, &decision);
    CU_ASSERT_FALSE(decision.due);
}

static void
test_horizon(void)
{
    CU_ASSERT_EQUAL(compaction_delete_horizon_ms(1000, 86400000), 86401000);
    CU_ASSERT_EQUAL(compaction_delete_horizon_ms(1000, 0), 1000);
    CU_ASSERT_EQUAL(compaction_delete_horizon_ms(1000, INT64_MAX), INT64_MAX);
}

void
register_compaction_policy(void)
{
    static const struct unit_case cases[] = {
        {"compaction requires cleanup.policy compact", test_policy},
        {"compaction is due above min.cleanable.dirty.ratio", test_ratio},
        {"the dirty range can start inside a segment", test_inside_a_segment},
        {"min.compaction.lag.ms limits the cleanable range", test_young},
        {"unflushed segments are not cleanable", test_limit},
        {"compaction is due after max.compaction.lag.ms", test_overdue},
        {"a request makes compaction due", test_requested},
        {"the delete horizon does not overflow", test_horizon},
        {NULL, NULL},
    };
    unit_register("compaction_policy", cases);
}
