/* SPDX-License-Identifier: Apache-2.0
 * Tests of the cleaner's I/O throttler.
 */
#include "storage/cleaner/throttler.h"

#include "unit/unit.h"

enum { RATE = 1000000, PER_MS = RATE / 1000, CHUNK = 100, BEGIN_MS = 5000 };

/* Simulates producers and a cleaner that takes no time except when it sleeps. */
struct simulation {
    struct throttler throttler;
    struct append_traffic traffic;
    int64_t rate, now_ms;
    int64_t stream_ends_ms;
    int64_t compacted_per_ms;
    int64_t sleep_ms; /* actual duration of a 1 ms sleep */
};

/* Starts a simulation in which producers have just become active after an idle period. */
static struct simulation
simulation_start(int64_t rate, int64_t compacted_per_ms)
{
    struct simulation sim = {.traffic.compacted_bytes = INT64_C(1) << 40, /* earns no credit */
        .rate = rate,
        .now_ms = BEGIN_MS,
        .stream_ends_ms = INT64_MAX,
        .compacted_per_ms = compacted_per_ms,
        .sleep_ms = 1};

    throttler_add(&sim.throttler, 100 * RATE);
    CU_ASSERT_EQUAL(throttler_delay_ms(&sim.throttler, rate, &sim.traffic, BEGIN_MS), 0);
    sim.traffic.appended_ms = BEGIN_MS;
    return sim;
}

static void
advance(struct simulation *sim, int64_t ms)
{
    sim->now_ms += ms;
    sim->traffic.compacted_bytes += ms * sim->compacted_per_ms;
    if (sim->now_ms <= sim->stream_ends_ms)
        sim->traffic.appended_ms = sim->now_ms;
}

/* Returns the simulated time that the cleaner needs for `bytes` of I/O. */
static int64_t
takes_ms(struct simulation *sim, int64_t bytes)
{
    int64_t start_ms = sim->now_ms;
    for (int64_t done = 0; done <= bytes; done += CHUNK) {
        while (throttler_delay_ms(&sim->throttler, sim->rate, &sim->traffic, sim->now_ms) > 0)
            advance(sim, sim->sleep_ms);
        throttler_add(&sim->throttler, done < bytes ? CHUNK : 0);
    }
    return sim->now_ms - start_ms;
}

static void
test_idle(void)
{
    struct simulation quiet = simulation_start(RATE, 0), free = simulation_start(0, 0),
                      fast = simulation_start(INT64_MAX, 0);
    quiet.traffic.appended_ms = 0;

    CU_ASSERT_EQUAL(takes_ms(&quiet, 10 * RATE), 0);
    CU_ASSERT_EQUAL(takes_ms(&free, 10 * RATE), 0);
    CU_ASSERT_EQUAL(takes_ms(&fast, 10 * RATE), 0);
}

static void
test_under_load(void)
{
    struct simulation other = simulation_start(RATE, 0),
                      slow = simulation_start(RATE, PER_MS / THROTTLER_APPEND_FACTOR);

    CU_ASSERT_EQUAL(takes_ms(&other, 10 * RATE), 10000);
    CU_ASSERT_EQUAL(takes_ms(&slow, 10 * RATE), 10000);
}

/*
 * Each run must clean what was appended during the previous one. This must also hold for short
 * runs, and if sleeps take twice as long as requested.
 */
static void
test_keeps_up(void)
{
    for (int round = 0; round < 4; round++) {
        struct simulation sim = simulation_start(RATE, PER_MS);
        int64_t clean = round % 2 ? 10 * RATE : RATE / 10, dirty = clean;
        sim.sleep_ms = 1 + round / 2;

        while (sim.now_ms < 200000)
            dirty = PER_MS * takes_ms(&sim, 2 * dirty + 2 * clean);
        CU_ASSERT(dirty > clean * 9 / 10 && dirty < clean * 11 / 10);
    }
}

static void
test_makes_up_evenly(void)
{
    struct simulation sim = simulation_start(RATE, 0);
    advance(&sim, 60000);

    CU_ASSERT_EQUAL(takes_ms(&sim, RATE / 10), 100 / THROTTLER_PEAK_FACTOR);
    CU_ASSERT_EQUAL(takes_ms(&sim, 10 * RATE - RATE / 10),
        10000 - THROTTLER_CREDIT_MS - 100 / THROTTLER_PEAK_FACTOR);
}

static void
test_stream_ends(void)
{
    struct simulation sim = simulation_start(RATE, 0);
    sim.stream_ends_ms = BEGIN_MS + 1000;
    CU_ASSERT_EQUAL(takes_ms(&sim, 10 * RATE), 1000 + THROTTLER_IDLE_MS);
}

void
register_throttler(void)
{
    static const struct unit_case cases[] = {
        {"the cleaner is not throttled when idle or without a rate", test_idle},
        {"the cleaner keeps to its rate under load", test_under_load},
        {"the cleaner does not fall behind the producers", test_keeps_up},
        {"up to a second is made up at twice the rate", test_makes_up_evenly},
        {"throttling ends when producers stop", test_stream_ends},
        {NULL, NULL},
    };
    unit_register("throttler", cases);
}
