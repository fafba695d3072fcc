/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/cleaner/throttler.h"

#include "unit/unit.h"

enum { RATE = 1000000, PER_MS = RATE / 1000, PIECE = 100, BEGIN_MS = 5000 };

/* A cleaner that takes no time but for its rests, and producers. */
struct scene {
    struct clean_pace pace;
    struct clean_traffic traffic;
    int64_t rate, now_ms;
    int64_t stream_ends_ms;
    int64_t compacted_per_ms;
    int64_t rest_ms; /* what a rest of 1 ms takes */
};

/* A stream has just begun, on a bus that was quiet. */
static struct scene
begin(int64_t rate, int64_t compacted_per_ms)
{
    struct scene scene = {.traffic.compacted_bytes = INT64_C(1) << 40, /* which earns nothing */
        .rate = rate,
        .now_ms = BEGIN_MS,
        .stream_ends_ms = INT64_MAX,
        .compacted_per_ms = compacted_per_ms,
        .rest_ms = 1};
    clean_pace_add(&scene.pace, 100 * RATE);
    CU_ASSERT_EQUAL(clean_pace_ahead_ms(&scene.pace, rate, &scene.traffic, BEGIN_MS), 0);
    scene.traffic.appended_ms = BEGIN_MS;
    return scene;
}

static void
pass(struct scene *scene, int64_t ms)
{
    scene->now_ms += ms;
    scene->traffic.compacted_bytes += ms * scene->compacted_per_ms;
    if (scene->now_ms <= scene->stream_ends_ms)
        scene->traffic.appended_ms = scene->now_ms;
}

static int64_t
takes_ms(struct scene *scene, int64_t bytes)
{
    int64_t began_ms = scene->now_ms;
    for (int64_t done = 0; done <= bytes; done += PIECE) {
        while (clean_pace_ahead_ms(&scene->pace, scene->rate, &scene->traffic, scene->now_ms) > 0)
            pass(scene, scene->rest_ms);
        clean_pace_add(&scene->pace, done < bytes ? PIECE : 0);
    }
    return scene->now_ms - began_ms;
}

static void
test_alone(void)
{
    struct scene quiet = begin(RATE, 0), free = begin(0, 0), fast = begin(INT64_MAX, 0);
    quiet.traffic.appended_ms = 0;
    CU_ASSERT_EQUAL(takes_ms(&quiet, 10 * RATE), 0);
    CU_ASSERT_EQUAL(takes_ms(&free, 10 * RATE), 0);
    CU_ASSERT_EQUAL(takes_ms(&fast, 10 * RATE), 0);
}

static void
test_beside_a_stream(void)
{
    struct scene other = begin(RATE, 0), slow = begin(RATE, PER_MS / CLEAN_PACE_FACTOR);
    CU_ASSERT_EQUAL(takes_ms(&other, 10 * RATE), 10000);
    CU_ASSERT_EQUAL(takes_ms(&slow, 10 * RATE), 10000);
}

/* Each run has for its dirty part what came during the run before. Also where runs are short, and
 * where rests take twice as long as they should. */
static void
test_keeps_up(void)
{
    for (int turn = 0; turn < 4; turn++) {
        struct scene scene = begin(RATE, PER_MS);
        int64_t clean = turn % 2 ? 10 * RATE : RATE / 10, dirty = clean;
        scene.rest_ms = 1 + turn / 2;
        while (scene.now_ms < 200000)
            dirty = PER_MS * takes_ms(&scene, 2 * dirty + 2 * clean);
        CU_ASSERT(dirty > clean * 9 / 10 && dirty < clean * 11 / 10);
    }
}

static void
test_makes_up_evenly(void)
{
    struct scene scene = begin(RATE, 0);
    pass(&scene, 60000);
    CU_ASSERT_EQUAL(takes_ms(&scene, RATE / 10), 100 / CLEAN_PACE_PEAK);
    CU_ASSERT_EQUAL(takes_ms(&scene, 10 * RATE - RATE / 10),
        10000 - CLEAN_PACE_CREDIT_MS - 100 / CLEAN_PACE_PEAK);
}

static void
test_stream_ends(void)
{
    struct scene scene = begin(RATE, 0);
    scene.stream_ends_ms = BEGIN_MS + 1000;
    CU_ASSERT_EQUAL(takes_ms(&scene, 10 * RATE), 1000 + CLEAN_PACE_QUIET_MS);
}

void
register_throttler(void)
{
    static const struct unit_case cases[] = {
        {"alone, or without a rate, the cleaner does not rest", test_alone},
        {"beside a stream it keeps to its rate", test_beside_a_stream},
        {"but does not fall behind the producers", test_keeps_up},
        {"it makes up for a second, at twice its rate", test_makes_up_evenly},
        {"and goes on at once when the stream has ended", test_stream_ends},
        {NULL, NULL},
    };
    unit_register("throttler", cases);
}
