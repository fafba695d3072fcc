/* SPDX-License-Identifier: Apache-2.0
 * Tests of the compaction policy when the wall clock jumps (fault F11).
 */
#include "storage/manager/clock_monitor.h"

#include "base/clock.h"
#include "storage/manager/manager_internal.h"
#include "unit/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { MINUTE = 60000, HOUR = 60 * MINUTE, DAY = 24 * HOUR };

/** Evaluates one segment with the given largest timestamp and modification time. */
static struct cleanable_range
assess_file(struct clock_monitor *monitor, const struct cleanup_config *limits, int64_t newest_ms,
    int64_t closed_ms)
{
    const struct age_clock clock = clock_monitor_age_clock(monitor);
    const struct segment_stats segment = {.next_offset = 10,
        .bytes = 1000,
        .max_timestamp = newest_ms,
        .first_timestamp = newest_ms,
        .closed_ms = closed_ms};
    const struct log_stats log = {
        .segments = &segment, .count = 1, .total_bytes = 1000, .limit_offset = INT64_MAX};
    return compaction_find_range(&clock, limits, &log);
}

static struct cleanable_range
assess(struct clock_monitor *monitor, const struct cleanup_config *limits, int64_t newest_ms)
{
    return assess_file(monitor, limits, newest_ms, newest_ms);
}

/* A record written ten minutes ago must not look older after the clock jumps forward by a day. */
static void
test_compaction(void)
{
    char dir[] = "/tmp/shmbus-clock-XXXXXX";
    struct clock_monitor monitor;
    const struct cleanup_config lazy = {.compact = true,
        .retention_ms = -1,
        .retention_bytes = -1,
        .delete_retention_ms = HOUR,
        .min_lag_ms = HOUR,
        .max_lag_ms = INT64_MAX,
        .dirty_ratio = 0.5};
    struct cleanup_config urgent = lazy;
    urgent.min_lag_ms = 0;
    urgent.max_lag_ms = HOUR;
    urgent.dirty_ratio = 2; /* never due by ratio */
    CU_ASSERT_PTR_NOT_NULL_FATAL(mkdtemp(dir));
    CU_ASSERT_EQUAL_FATAL(clock_monitor_init(&monitor, dir), 0);
    int64_t now_ms = clock_wall_ms();
    clock_monitor_poll(&monitor);
    CU_ASSERT_FALSE(assess(&monitor, &lazy, now_ms - 10 * MINUTE).due);
    CU_ASSERT_TRUE(assess(&monitor, &lazy, now_ms - 2 * HOUR).due);
    CU_ASSERT_TRUE(assess(&monitor, &urgent, now_ms - 2 * HOUR).due);
    CU_ASSERT_TRUE(assess(&monitor, &lazy, now_ms).horizon_cutoff_ms > now_ms - HOUR);
    /* A future timestamp is replaced by the file's time, or it would block all later segments. */
    CU_ASSERT_TRUE(assess_file(&monitor, &lazy, now_ms + DAY, now_ms - 2 * HOUR).due);
    CU_ASSERT_FALSE(assess_file(&monitor, &lazy, now_ms + DAY, now_ms - 10 * MINUTE).due);
    CU_ASSERT_TRUE(assess_file(&monitor, &urgent, now_ms + DAY, now_ms - 2 * HOUR).due);
    CU_ASSERT_FALSE(assess_file(&monitor, &urgent, now_ms + DAY, now_ms - 10 * MINUTE).due);
    /* The same applies to a record without a timestamp. */
    CU_ASSERT_TRUE(assess_file(&monitor, &urgent, -1, now_ms - 2 * HOUR).due);
    CU_ASSERT_FALSE(assess_file(&monitor, &urgent, -1, now_ms - 10 * MINUTE).due);
    /* Simulate a forward jump of one day since the last sample. */
    monitor.history.wall_ms -= DAY;
    CU_ASSERT_FALSE(assess(&monitor, &lazy, now_ms - DAY - 10 * MINUTE).due);
    CU_ASSERT_TRUE(assess(&monitor, &lazy, now_ms - DAY - 2 * HOUR).due);
    CU_ASSERT_FALSE(assess(&monitor, &urgent, now_ms - DAY - 10 * MINUTE).due);
    /* The horizon of a tombstone seen before the jump has not passed. */
    CU_ASSERT_TRUE(assess(&monitor, &lazy, now_ms).horizon_cutoff_ms < now_ms - DAY + HOUR);
    /* A new horizon follows the wall clock, even if that is now before the recorded jump. */
    monitor.history.jumps[0].after_ms = now_ms + DAY;
    CU_ASSERT_TRUE(assess(&monitor, &lazy, now_ms).horizon_ms >= now_ms + HOUR);
    unlink(monitor.path);
    clock_monitor_fini(&monitor);
    rmdir(dir);
}

static const struct unit_case cases[] = {
    {"a clock jump does not age records for compaction", test_compaction},
    {NULL, NULL},
};

void
register_clock_monitor(void)
{
    unit_register("clock_monitor", cases);
}
