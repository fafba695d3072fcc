/* SPDX-License-Identifier: Apache-2.0
 * Tests of the retention policy.
 */
#include "storage/cleaner/retention_policy.h"

#include "storage/cleaner/policy.h"
#include "unit/unit.h"

enum { COUNT = 5, BYTES = 100 };
#define ALL (COUNT * BYTES + 30) /* including the active segment */

/* Creates segments of 10 offsets and 100 bytes each, which arrived at 1000, 2000, and so on. */
static void
fill(struct retention_policy *policy, struct segment_stats segments[COUNT])
{
    *policy = (struct retention_policy){.delete_enabled = true,
        .cutoff_ms = INT64_MIN,
        .retention_bytes = -1,
        .limit_offset = INT64_MAX};
    for (int i = 0; i < COUNT; i++)
        segments[i] = (struct segment_stats){
            .next_offset = 10 * (i + 1), .bytes = BYTES, .last_arrival_ms = 1000 * (i + 1)};
}

static void
test_nothing(void)
{
    struct retention_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 0);
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, 0, 30), 0);
}

static void
test_age(void)
{
    struct retention_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    policy.cutoff_ms = 3000;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 2);
    policy.cutoff_ms = 3001;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 3);
    policy.cutoff_ms = INT64_MAX;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), COUNT);

    policy.delete_enabled = false;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 0);
}

static void
test_oldest_first(void)
{
    struct retention_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    segments[1].last_arrival_ms = 9000;
    policy.cutoff_ms = 5000;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 1);
}

static void
test_size(void)
{
    struct retention_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    policy.retention_bytes = ALL;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 0);

    /* A segment is deleted only if at least retention.bytes remain. */
    policy.retention_bytes = ALL - BYTES + 1;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 0);
    policy.retention_bytes = ALL - BYTES;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 1);

    policy.retention_bytes = 0;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), COUNT);
}

static void
test_both(void)
{
    struct retention_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);

    policy.cutoff_ms = 2500;
    policy.retention_bytes = ALL - BYTES;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 2);

    policy.retention_bytes = ALL - 4 * BYTES;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 4);
}

static void
test_bounds(void)
{
    struct retention_policy policy;
    struct segment_stats segments[COUNT];
    fill(&policy, segments);
    policy.delete_enabled = false;

    policy.log_start_offset = 29;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 2);
    policy.log_start_offset = 30;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 3);

    policy.limit_offset = 20;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 2);
    policy.limit_offset = 19;
    CU_ASSERT_EQUAL(retention_count_deletable(&policy, segments, COUNT, ALL), 1);
}

void
register_retention_policy(void)
{
    static const struct unit_case cases[] = {
        {"without limits nothing is deleted", test_nothing},
        {"segments are deleted by age", test_age},
        {"deletion stops at the first segment that is kept", test_oldest_first},
        {"segments are deleted by size", test_size},
        {"the age and size limits apply independently", test_both},
        {"the start offset and the high watermark override the limits", test_bounds},
        {NULL, NULL},
    };
    unit_register("retention_policy", cases);
}
