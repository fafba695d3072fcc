/* SPDX-License-Identifier: Apache-2.0
 * Tests of clock jump detection and cutoff timestamps.
 */
#include "storage/cleaner/clock_jump.h"

#include "unit/unit.h"

#include <stdbool.h>

enum { MINUTE = 60000, HOUR = 60 * MINUTE, DAY = 24 * HOUR };
#define NOW INT64_C(1700000000000)

/* A simulated wall clock and boot clock. */
struct clocks {
    struct clock_history history;
    int64_t wall_ms, boot_ms;
};

static enum clock_change
advance(struct clocks *clocks, int64_t ms, int64_t jump_ms)
{
    int64_t detected_ms;
    clocks->boot_ms += ms;
    clocks->wall_ms += ms + jump_ms;
    return clock_history_update(&clocks->history, clocks->wall_ms, clocks->boot_ms, &detected_ms);
}

static void
start(struct clocks *clocks)
{
    *clocks = (struct clocks){.wall_ms = NOW, .boot_ms = 5000};
    clock_history_init(&clocks->history);
    CU_ASSERT_EQUAL(advance(clocks, 0, 0), CLOCK_JUMP_NONE);
}

/* Returns true if a record with `timestamp` counts as at least `age_ms` old. */
static bool
is_old(const struct clocks *clocks, int64_t timestamp, int64_t age_ms)
{
    return timestamp < clock_history_cutoff(&clocks->history, clocks->wall_ms, age_ms);
}

static void
test_steady(void)
{
    struct clocks clocks;
    start(&clocks);
    for (int i = 0; i < 100; i++)
        CU_ASSERT_EQUAL(advance(&clocks, 1000, 0), CLOCK_JUMP_NONE);
    CU_ASSERT_EQUAL(
        clock_history_cutoff(&clocks.history, clocks.wall_ms, HOUR), clocks.wall_ms - HOUR);
    CU_ASSERT_EQUAL(clock_history_cutoff(&clocks.history, clocks.wall_ms, INT64_MAX),
        INT64_MIN + 1 + clocks.wall_ms);
    CU_ASSERT_EQUAL(clock_history_cutoff(&clocks.history, clocks.wall_ms, -1), INT64_MIN);
    CU_ASSERT_EQUAL(clock_history_cutoff(&clocks.history, INT64_MIN, 1), INT64_MIN);
}

static void
test_corrections_are_no_jumps(void)
{
    struct clocks clocks;
    start(&clocks);
    CU_ASSERT_EQUAL(advance(&clocks, 1000, MINUTE), CLOCK_JUMP_NONE);
    CU_ASSERT_EQUAL(advance(&clocks, 1000, -2 * MINUTE), CLOCK_JUMP_NONE);
    CU_ASSERT_EQUAL(clocks.history.count, 0);
    /* Small corrections add up to a jump. */
    CU_ASSERT_EQUAL(advance(&clocks, 1000, 2 * MINUTE), CLOCK_JUMP_NONE);
    CU_ASSERT_EQUAL(advance(&clocks, 1000, 1), CLOCK_JUMP_FORWARD);
}

static void
test_a_day_forward(void)
{
    struct clocks clocks;
    start(&clocks);
    int64_t before = clocks.wall_ms;
    advance(&clocks, HOUR, 0);
    CU_ASSERT_EQUAL(advance(&clocks, 1000, DAY), CLOCK_JUMP_FORWARD);
    int64_t after = clocks.wall_ms;
    /* Written an hour before the jump; the wall clock now makes it look a day old. */
    CU_ASSERT_FALSE(is_old(&clocks, before, 2 * HOUR));
    advance(&clocks, HOUR, 0);
    CU_ASSERT_TRUE(is_old(&clocks, before, 2 * HOUR));
    CU_ASSERT_FALSE(is_old(&clocks, before, 2 * HOUR + 2 * MINUTE));
    /* Written after the jump. */
    CU_ASSERT_FALSE(is_old(&clocks, after, HOUR));
    advance(&clocks, 1, 0);
    CU_ASSERT_TRUE(is_old(&clocks, after, HOUR));
    /* The computed age never exceeds the elapsed time. */
    for (int hour = 2; hour < 60; hour++) {
        int64_t elapsed_ms = clocks.boot_ms - 5000;
        CU_ASSERT_FALSE(is_old(&clocks, before, elapsed_ms + 1000));
        CU_ASSERT_TRUE(is_old(&clocks, before, elapsed_ms - 1000));
        advance(&clocks, HOUR, 0);
    }
}

static void
test_back(void)
{
    struct clocks clocks;
    start(&clocks);
    int64_t before = clocks.wall_ms;
    CU_ASSERT_EQUAL(advance(&clocks, HOUR, -DAY), CLOCK_JUMP_BACKWARD);
    CU_ASSERT_EQUAL(clocks.history.count, 0);
    CU_ASSERT_FALSE(is_old(&clocks, before, 0));
    advance(&clocks, DAY, 0);
    CU_ASSERT_FALSE(is_old(&clocks, before, 2 * HOUR));
    CU_ASSERT_TRUE(is_old(&clocks, before, 0));
}

static void
test_there_and_back(void)
{
    struct clocks clocks;
    start(&clocks);
    int64_t before = clocks.wall_ms;
    advance(&clocks, HOUR, DAY);
    CU_ASSERT_EQUAL(clocks.history.count, 1);
    CU_ASSERT_EQUAL(advance(&clocks, HOUR, -HOUR), CLOCK_JUMP_BACKWARD);
    CU_ASSERT_EQUAL(clocks.history.count, 1);
    CU_ASSERT_FALSE(is_old(&clocks, before, 2 * HOUR));
    CU_ASSERT_EQUAL(advance(&clocks, HOUR, HOUR - DAY), CLOCK_JUMP_BACKWARD);
    CU_ASSERT_EQUAL(clocks.history.count, 0);
    CU_ASSERT_TRUE(is_old(&clocks, before, 3 * HOUR - 1));
    CU_ASSERT_FALSE(is_old(&clocks, before, 3 * HOUR));
    /* The remainder of the jump is within the tolerance. */
    advance(&clocks, HOUR, DAY);
    advance(&clocks, HOUR, MINUTE / 2 - DAY);
    CU_ASSERT_EQUAL(clocks.history.count, 0);
}

/* A machine without a clock battery runs in 1970 until its time is set. */
static void
test_from_1970(void)
{
    struct clocks clocks = {.wall_ms = 1000, .boot_ms = 1000};
    clock_history_init(&clocks.history);
    advance(&clocks, 0, 0);
    advance(&clocks, HOUR, 0);
    CU_ASSERT_EQUAL(advance(&clocks, 0, NOW), CLOCK_JUMP_FORWARD);
    CU_ASSERT_FALSE(is_old(&clocks, 2000, 2 * HOUR));
    advance(&clocks, HOUR, 0);
    CU_ASSERT_TRUE(is_old(&clocks, 2000, 2 * HOUR - MINUTE));
}

/* When the history overflows and jumps are merged, ages are still never overestimated. */
static void
test_many_jumps(void)
{
    struct clocks clocks;
    start(&clocks);
    int64_t written[64];
    for (int i = 0; i < 64; i++) {
        written[i] = clocks.wall_ms;
        CU_ASSERT_EQUAL(advance(&clocks, HOUR, DAY), CLOCK_JUMP_FORWARD);
        for (int k = 0; k <= i; k++)
            CU_ASSERT_FALSE(is_old(&clocks, written[k], (int64_t)(i - k + 1) * HOUR + MINUTE));
    }
    CU_ASSERT_EQUAL(clocks.history.count, CLOCK_JUMPS_MAX);
    CU_ASSERT_TRUE(is_old(&clocks, written[60], 4 * HOUR - MINUTE));
}

void
register_clock_jump(void)
{
    static const struct unit_case cases[] = {
        {"steady clocks give the plain cutoff", test_steady},
        {"small corrections are not jumps", test_corrections_are_no_jumps},
        {"a forward jump does not age records", test_a_day_forward},
        {"a backward jump does not age records", test_back},
        {"a reverted jump is forgotten", test_there_and_back},
        {"a jump from 1970 does not age records", test_from_1970},
        {"merging jumps never overestimates an age", test_many_jumps},
        {NULL, NULL},
    };
    unit_register("clock_jump", cases);
}
