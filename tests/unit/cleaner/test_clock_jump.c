/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/cleaner/clock_jump.h"

#include "unit/unit.h"

#include <stdbool.h>

enum { MINUTE = 60000, HOUR = 60 * MINUTE, DAY = 24 * HOUR };
#define NOW INT64_C(1700000000000)

/* Two clocks that run side by side until one is set. */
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

/* Whether a record of this time counts as at least so old. */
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
    /* Many small ones add up to a jump. */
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
    /* Written an hour before the jump, by the clock of then; by that of now it is a day old. */
    CU_ASSERT_FALSE(is_old(&clocks, before, 2 * HOUR));
    advance(&clocks, HOUR, 0);
    CU_ASSERT_TRUE(is_old(&clocks, before, 2 * HOUR));
    CU_ASSERT_FALSE(is_old(&clocks, before, 2 * HOUR + 2 * MINUTE));
    /* Written after the jump. */
    CU_ASSERT_FALSE(is_old(&clocks, after, HOUR));
    advance(&clocks, 1, 0);
    CU_ASSERT_TRUE(is_old(&clocks, after, HOUR));
    /* At no time is anything older than the time that has passed. */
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
    /* What is left of the jump is no more than a correction. */
    advance(&clocks, HOUR, DAY);
    advance(&clocks, HOUR, MINUTE / 2 - DAY);
    CU_ASSERT_EQUAL(clocks.history.count, 0);
}

/* From a board without a battery: 1970 until somebody tells the time. */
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

/* More jumps than there is room for: never older than it is, whatever melts. */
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
        {"steady clocks", test_steady},
        {"small corrections are no jumps", test_corrections_are_no_jumps},
        {"a day forward makes nothing older", test_a_day_forward},
        {"a day back makes nothing older", test_back},
        {"a jump that is taken back is forgotten", test_there_and_back},
        {"from 1970 to now", test_from_1970},
        {"more jumps than there is room for", test_many_jumps},
        {NULL, NULL},
    };
    unit_register("clock_jump", cases);
}
