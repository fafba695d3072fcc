/* SPDX-License-Identifier: Apache-2.0
 * Tests of the table of arrival times.
 */
#include "storage/cleaner/arrivals.h"

#include "unit/unit.h"

enum { HOUR_MS = 3600000, WEEK_HOURS = 168 };

static void
add(struct arrivals *arrivals, int64_t end_offset, int64_t time_ms, int64_t active_offset)
{
    arrivals_add(arrivals, (struct arrival){end_offset, time_ms}, active_offset, 1);
}

static void
test_segments(void)
{
    struct arrivals arrivals = {0};
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 0), INT64_MAX);

    for (int64_t end = 1; end <= 200; end++)
        add(&arrivals, end, 10 * end, end <= 100 ? 0 : 100);
    add(&arrivals, 200, 5000, 100); /* nothing is new */

    CU_ASSERT_EQUAL(arrivals.count, 4);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 0), 10);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 99), 1000);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 100), 1010);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 199), 2000);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 200), INT64_MAX);
    CU_ASSERT_EQUAL(arrivals_offset(&arrivals, 9), 0);
    CU_ASSERT_EQUAL(arrivals_offset(&arrivals, 1000), 100);
}

/* A follower learns that its records are older, or the clock resumes at its last save. */
static void
test_earlier_time(void)
{
    struct arrivals arrivals = {0};
    for (int64_t i = 1; i <= 3; i++)
        add(&arrivals, 10 * i, 100 * i, 10 * i);

    add(&arrivals, 30, 150, 30);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 9), 100);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 10), 150);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 29), 150);
}

static void
test_trim(void)
{
    struct arrivals arrivals = {0};
    for (int64_t i = 1; i <= 4; i++)
        add(&arrivals, 10 * i, 100 * i, 10 * i);

    arrivals_trim(&arrivals, 10, 25);
    CU_ASSERT_EQUAL(arrivals.count, 2);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 24), 300);
    CU_ASSERT_EQUAL(arrivals_time_ms(&arrivals, 25), INT64_MAX);

    arrivals_trim(&arrivals, 15, 15);
    CU_ASSERT_EQUAL(arrivals.count, 0);
}

/* One segment with one record arrives every hour, for ten times the retention of a week. */
static void
test_many_segments(void)
{
    struct arrivals arrivals = {0};
    const int64_t retention_ms = (int64_t)WEEK_HOURS * HOUR_MS;
    for (int64_t hour = 0; hour < 10 * WEEK_HOURS; hour++) {
        arrivals_add(&arrivals, (struct arrival){hour + 1, hour * HOUR_MS}, hour, retention_ms);
        int64_t start = arrivals_offset(&arrivals, hour * HOUR_MS - retention_ms);
        CU_ASSERT_FATAL(start == 0 || hour - (start - 1) >= WEEK_HOURS);

        arrivals_trim(&arrivals, start, hour + 1);
        if (start > 0) /* the records of this entry are the latest to be deleted */
            CU_ASSERT_FATAL(arrivals.entries[0].end_offset - start <= WEEK_HOURS / 8);
        CU_ASSERT_FATAL(hour - arrivals.entries[0].end_offset < WEEK_HOURS);
    }
}

void
register_arrivals(void)
{
    static const struct unit_case cases[] = {
        {"a segment keeps the times of its first and last records", test_segments},
        {"an earlier time applies to all earlier records", test_earlier_time},
        {"truncated and deleted records are forgotten", test_trim},
        {"a full table delays retention by at most an eighth", test_many_segments},
        {NULL, NULL},
    };
    unit_register("arrivals", cases);
}
