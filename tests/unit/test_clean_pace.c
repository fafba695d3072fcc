/* SPDX-License-Identifier: Apache-2.0 */
#include "store/clean_pace.h"

#include "unit/unit.h"

enum { RATE = 1000000, PIECE = 1000, BEGIN_MS = 5000 };

/* How many ms it takes to move so many bytes, while each ms `compacted` ones are appended to
 * compacted logs, and any until `busy_ms` have passed. */
static int64_t
takes_ms(int64_t rate, int64_t bytes, int64_t compacted, int64_t busy_ms)
{
    struct clean_pace pace = {.rate = rate};
    struct clean_traffic traffic = {.appended_ms = busy_ms > 0 ? BEGIN_MS : 0,
        .compacted_bytes = INT64_C(1) << 40}; /* what came before earns nothing */
    int64_t now_ms = BEGIN_MS;
    for (int64_t done = 0; done <= bytes; done += PIECE, pace.ahead_bytes += PIECE)
        while (clean_pace_ahead_ms(&pace, &traffic, now_ms) > 0) {
            now_ms++;
            traffic.compacted_bytes += compacted;
            if (now_ms - BEGIN_MS <= busy_ms)
                traffic.appended_ms = now_ms;
        }
    return now_ms - BEGIN_MS;
}

static void
test_alone(void)
{
    CU_ASSERT_EQUAL(takes_ms(RATE, 10 * RATE, 0, 0), 0);
    CU_ASSERT_EQUAL(takes_ms(0, 10 * RATE, 0, INT64_MAX), 0);
    CU_ASSERT_EQUAL(takes_ms(INT64_MAX, 10 * RATE, 0, INT64_MAX), 0);
}

static void
test_beside_a_stream(void)
{
    CU_ASSERT_EQUAL(takes_ms(RATE, 10 * RATE, 0, INT64_MAX), 10000);
    CU_ASSERT_EQUAL(takes_ms(RATE, 10 * RATE, RATE / 1000 / CLEAN_PACE_FACTOR, INT64_MAX), 10000);
}

/* A log of which so much stays, and to which ten times the rate is appended: each run has for its
 * dirty part what came during the run before. */
static void
test_keeps_up(void)
{
    const int64_t clean = 100 * RATE, per_ms = 10 * RATE / 1000;
    int64_t dirty = 5 * clean;
    for (int run = 0; run < 8; run++)
        dirty = per_ms * takes_ms(RATE, 2 * dirty + 2 * clean, per_ms, INT64_MAX);
    CU_ASSERT(dirty > clean * 9 / 10 && dirty < clean * 12 / 10);
}

/* The keeper sees the appends of a second at once, and the cleaner has waited for the disk. */
static void
test_never_catches_up(void)
{
    struct clean_pace pace = {.rate = RATE};
    struct clean_traffic traffic = {.appended_ms = BEGIN_MS};
    CU_ASSERT_EQUAL(clean_pace_ahead_ms(&pace, &traffic, BEGIN_MS), 0);
    traffic.compacted_bytes = 2 * RATE;
    CU_ASSERT_EQUAL(clean_pace_ahead_ms(&pace, &traffic, BEGIN_MS + 2000), 0);
    pace.ahead_bytes += RATE;
    CU_ASSERT_EQUAL(
        clean_pace_ahead_ms(&pace, &traffic, BEGIN_MS + 2000), 1000 / CLEAN_PACE_FACTOR);
}

static void
test_stream_ends(void)
{
    CU_ASSERT_EQUAL(takes_ms(RATE, 10 * RATE, 0, 1000), 1000 + CLEAN_PACE_QUIET_MS);
}

/* Neither what was moved nor the time that has passed without a stream counts afterwards. */
static void
test_stream_begins(void)
{
    struct clean_pace pace = {.rate = RATE};
    struct clean_traffic traffic = {.appended_ms = 1};
    CU_ASSERT_EQUAL(clean_pace_ahead_ms(&pace, &traffic, BEGIN_MS), 0);
    pace.ahead_bytes += 100 * RATE;
    CU_ASSERT_EQUAL(clean_pace_ahead_ms(&pace, &traffic, 2 * BEGIN_MS), 0);
    traffic.appended_ms = 2 * BEGIN_MS;
    pace.ahead_bytes += RATE;
    CU_ASSERT_EQUAL(clean_pace_ahead_ms(&pace, &traffic, 2 * BEGIN_MS), 1000);
}

void
register_clean_pace(void)
{
    static const struct unit_case cases[] = {
        {"alone, or without a rate, the cleaner does not rest", test_alone},
        {"beside a stream it keeps to its rate", test_beside_a_stream},
        {"but does not fall behind the producers", test_keeps_up},
        {"nor make up for time that it has not used", test_never_catches_up},
        {"it goes on at once when the stream has ended", test_stream_ends},
        {"and begins anew when one begins", test_stream_begins},
        {NULL, NULL},
    };
    unit_register("clean_pace", cases);
}
