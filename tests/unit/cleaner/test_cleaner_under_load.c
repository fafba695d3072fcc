/* SPDX-License-Identifier: Apache-2.0
 * Tests of the cleaner while producers are active: small I/O steps and throttling.
 */
#include "base/clock.h"
#include "storage/cleaner/job.h"
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

enum { LARGE_BYTES = 150000 };

/* Appends two batches larger than LARGE_BYTES, one of which survives compaction. */
static void
set_up_large(struct cleaner_fixture *fixture, uint64_t seed)
{
    struct batch_spec batch = {.records = MODEL_KEYS - 1, .value_size = 4000, .producer_id = -1};
    cleaner_fixture_init(fixture, seed);
    fixture->storage.options.segment_bytes = fixture->storage.options.preallocate_bytes = 1 << 20;
    fixture->storage.options.max_message_bytes = 200000;
    cleaner_fixture_open(fixture);

    cleaner_fixture_append(fixture, &batch);
    cleaner_fixture_append(fixture, &batch);
    cleaner_fixture_roll(fixture);
}

/* On a non-preemptible kernel, a consumer that wakes up must wait for the running system call. */
static void
test_large_batches_in_short_steps(void)
{
    struct cleaner_fixture fixture;
    set_up_large(&fixture, 19);

    fixture_disk.written_max = 0;
    cleaner_fixture_run(&fixture);

    CU_ASSERT(cleaner_fixture_status(&fixture).bytes_after > LARGE_BYTES);
    CU_ASSERT(fixture_disk.written_max > 0 && fixture_disk.written_max <= 32 * 1024);
    cleaner_fixture_check(&fixture, true);

    cleaner_fixture_fini(&fixture);
}

/* Maintenance has seen the appends; from now on, pretend that they never stop. */
static void
set_up_under_load(struct cleaner_fixture *fixture, int64_t rate)
{
    set_up_large(fixture, 20);
    struct cleaner_signals *signals = &fixture->storage.manager->cleaner_signals;
    CU_ASSERT(signals->appended_ms > 0);
    CU_ASSERT(signals->compacted_bytes > 1000000 && signals->compacted_bytes < 1100000);

    signals->appended_ms = INT64_MAX;
    fixture->config.busy_bytes_per_second = rate;
}

/* Everything is read twice, which gives a lower bound on the duration. */
static void
test_throttled_under_load(void)
{
    struct cleaner_fixture fixture;
    set_up_under_load(&fixture, 4000000);

    int64_t start_ms = clock_mono_ms();
    cleaner_fixture_run(&fixture);

    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT(
        clock_mono_ms() - start_ms >= status.bytes_before * 1000 / 4000000 / THROTTLER_PEAK_FACTOR);
    CU_ASSERT_EQUAL(status.runs, 1);

    cleaner_fixture_fini(&fixture);
}

/* At one byte per second, a throttled run would take two days. */
static void
test_request_is_not_throttled(void)
{
    for (int running = 0; running < 2; running++) {
        struct cleaner_fixture fixture;
        set_up_under_load(&fixture, 1);
        cleaner_fixture_enable(&fixture, true);
        while (running && !fixture.storage.manager->job)
            cleaner_fixture_maintain(&fixture);

        CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
        cleaner_fixture_run(&fixture);

        CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).clean_offset, fixture.count);
        CU_ASSERT_FALSE(fixture.storage.manager->cleaner_signals.urgent);

        cleaner_fixture_fini(&fixture);
    }
}

/*
 * The map fills up during the first read, which lifts the throttle. At one byte per second, the
 * next read would otherwise wait for hours.
 */
static void
test_full_map_is_not_throttled(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 24);
    fixture.config.dedupe_bytes = 1;
    fixture.config.busy_bytes_per_second = 1;
    cleaner_fixture_open(&fixture);

    for (int i = 0; i < 100; i++) {
        struct batch_spec batch = {
            .records = 1, .first_key = i % 5, .value_size = 10, .producer_id = i + 1};
        cleaner_fixture_append(&fixture, &batch);
    }
    cleaner_fixture_roll(&fixture);

    fixture.storage.manager->cleaner_signals.appended_ms = INT64_MAX;
    cleaner_fixture_enable(&fixture, true);
    while (!fixture.storage.manager->job)
        cleaner_fixture_maintain(&fixture);

    CU_ASSERT_TRUE(log_manager_compact(fixture.storage.manager));
    CU_ASSERT_TRUE(fixture.storage.manager->job->map_full);
    CU_ASSERT_EQUAL(fixture.storage.manager->job->phase, CLEANER_INSTALLING);

    cleaner_fixture_fini(&fixture);
}

void
register_cleaner_under_load(void)
{
    static const struct unit_case cases[] = {
        {"large batches are written in small steps", test_large_batches_in_short_steps},
        {"the cleaner is throttled while producers are active", test_throttled_under_load},
        {"a requested compaction is not throttled", test_request_is_not_throttled},
        {"a compaction whose map is full is not throttled", test_full_map_is_not_throttled},
        {NULL, NULL},
    };
    unit_register("cleaner_under_load", cases);
}
