/* SPDX-License-Identifier: Apache-2.0
 * The cleaner beside a stream: short steps, and when it keeps its pace.
 */
#include "base/clock.h"
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

enum { LARGE_BYTES = 150000 };

/* One of two batches, each of LARGE_BYTES and more, will be left. */
static void
begin_large(struct clean_world *world, uint64_t seed)
{
    struct world_batch batch = {.records = WORLD_KEYS - 1, .value_size = 4000, .producer_id = -1};
    clean_world_init(world, seed);
    world->fixture.options.segment_bytes = world->fixture.options.preallocate_bytes = 1 << 20;
    world->fixture.options.max_message_bytes = 200000;
    clean_world_open(world);
    clean_world_append(world, &batch);
    clean_world_append(world, &batch);
    clean_world_roll(world);
}

/* A kernel without preemption keeps a reader that wakes up waiting for the call that is under way.
 */
static void
test_large_batches_in_short_steps(void)
{
    struct clean_world world;
    begin_large(&world, 19);
    fixture_disk.written_max = 0;
    clean_world_run(&world);
    CU_ASSERT(clean_world_status(&world).bytes_after > LARGE_BYTES);
    CU_ASSERT(fixture_disk.written_max > 0 && fixture_disk.written_max <= 32 * 1024);
    clean_world_check(&world, true);
    clean_world_fini(&world);
}

/* The keeper has seen the appends; from now on it is as if they never ended. */
static void
begin_beside_stream(struct clean_world *world, int64_t rate)
{
    begin_large(world, 20);
    struct clean_news *news = &world->fixture.store->news;
    CU_ASSERT(news->appended_ms > 0);
    CU_ASSERT(news->compacted_bytes > 1000000 && news->compacted_bytes < 1100000);
    news->appended_ms = INT64_MAX;
    world->upkeep.busy_bytes_per_second = rate;
}

/* All is read twice, and that counts. A slow machine takes longer still. */
static void
test_beside_a_stream(void)
{
    struct clean_world world;
    begin_beside_stream(&world, 4000000);
    int64_t began_ms = clock_mono_ms();
    clean_world_run(&world);
    struct log_cleaning_status status = clean_world_status(&world);
    CU_ASSERT(clock_mono_ms() - began_ms >= status.bytes_before * 1000 / 4000000 / CLEAN_PACE_PEAK);
    CU_ASSERT_EQUAL(status.runs, 1);
    clean_world_fini(&world);
}

/* At a byte a second it would take two days. */
static void
test_asked_beside_a_stream(void)
{
    for (int under_way = 0; under_way < 2; under_way++) {
        struct clean_world world;
        begin_beside_stream(&world, 1);
        clean_world_allow(&world, true);
        while (under_way && !world.fixture.store->job)
            clean_world_serve(&world);
        CU_ASSERT_EQUAL(log_compact(world.fixture.log), 0);
        clean_world_run(&world);
        CU_ASSERT_EQUAL(clean_world_status(&world).clean_offset, world.count);
        CU_ASSERT_FALSE(world.fixture.store->news.awaited);
        clean_world_fini(&world);
    }
}

/* The map is full within the first read, and nothing else is waited for: at a byte a second the
 * next one would be due in hours. */
static void
test_behind_beside_a_stream(void)
{
    struct clean_world world;
    clean_world_init(&world, 24);
    world.upkeep.dedupe_bytes = 1;
    world.upkeep.busy_bytes_per_second = 1;
    clean_world_open(&world);
    for (int i = 0; i < 100; i++) {
        struct world_batch batch = {
            .records = 1, .first_key = i % 5, .value_size = 10, .producer_id = i + 1};
        clean_world_append(&world, &batch);
    }
    clean_world_roll(&world);
    world.fixture.store->news.appended_ms = INT64_MAX;
    clean_world_allow(&world, true);
    while (!world.fixture.store->job)
        clean_world_serve(&world);
    CU_ASSERT_TRUE(store_clean(world.fixture.store));
    CU_ASSERT_TRUE(world.fixture.store->job->map_full);
    CU_ASSERT_EQUAL(world.fixture.store->job->state, CLEAN_INSTALL);
    clean_world_fini(&world);
}

void
register_cleaner_under_load(void)
{
    static const struct unit_case cases[] = {
        {"large batches are written in short steps", test_large_batches_in_short_steps},
        {"beside a stream it stands back", test_beside_a_stream},
        {"unless somebody asks for it", test_asked_beside_a_stream},
        {"or there are more keys than it can take at once", test_behind_beside_a_stream},
        {NULL, NULL},
    };
    unit_register("cleaner_under_load", cases);
}
