/* SPDX-License-Identifier: Apache-2.0
 * Tests of the clock functions.
 */
#include "base/backoff.h"
#include "base/clock.h"
#include "unit/unit.h"

static void
test_mono_never_goes_back(void)
{
    int64_t last = clock_mono_ns();
    unsigned back = 0;
    for (unsigned i = 0; i < 10000; i++) {
        int64_t now = clock_mono_ns();
        back += now < last;
        last = now;
    }
    CU_ASSERT_EQUAL(back, 0);
}

static void
test_units_agree(void)
{
    int64_t before = clock_mono_ns() / 1000000;
    int64_t between = clock_mono_ms();
    int64_t after = clock_mono_ns() / 1000000;
    CU_ASSERT(before <= between && between <= after);
}

static void
test_wall_is_time(void)
{
    int64_t before = (int64_t)time(NULL) * 1000;
    int64_t between = clock_wall_ms();
    int64_t after = ((int64_t)time(NULL) + 1) * 1000;

    /* time() reads the coarse clock, so it may lag by one tick. */
    CU_ASSERT(before <= between && between <= after + 1000);

    int64_t coarse = clock_wall_coarse_ms();
    CU_ASSERT(before <= coarse && coarse <= clock_wall_ms());
}

static void
test_backoff(void)
{
    static const int64_t due[] = {103, 106, 110, 110};
    struct backoff backoff = {0};
    for (size_t i = 0; i < sizeof due / sizeof *due; i++) {
        backoff_fail(&backoff, 100, 3, 10);
        CU_ASSERT_EQUAL(backoff.due_ns, due[i]);
    }

    CU_ASSERT_TRUE(backoff_wait(&backoff, 3, 10, INT64_MAX));
    CU_ASSERT_FALSE(backoff_sleep(INT64_MAX, clock_mono_ns() + NS_PER_MS));
    CU_ASSERT_FALSE(backoff_sleep(INT64_MAX, 0));
}

static const struct unit_case cases[] = {
    {"the monotonic clock never goes back", test_mono_never_goes_back},
    {"the millisecond and nanosecond clocks agree", test_units_agree},
    {"the wall clock agrees with time()", test_wall_is_time},
    {"a backoff doubles, and ends at the deadline", test_backoff},
    {NULL, NULL},
};

void
register_clock(void)
{
    unit_register("clock", cases);
}
