/* SPDX-License-Identifier: Apache-2.0
 * Tests of segment ages for retention and compaction, and of when retention first runs.
 */
#include "storage/log/log_internal.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <stdlib.h>

/** Returns when the last record of the first segment had arrived. */
static int64_t
first_segment_arrival_ms(struct cleaner_fixture *fixture)
{
    struct cleanup_snapshot snapshot;
    cleaner_fixture_maintain(fixture);
    WITH_LOCK(&fixture->storage.log->maintenance_lock,
        CU_ASSERT_EQUAL_FATAL(log_cleanup_snapshot(fixture->storage.log, &snapshot), 0));
    CU_ASSERT_FATAL(snapshot.log.count > 0);
    int64_t time_ms = snapshot.segments[0].last_arrival_ms;
    free(snapshot.segments);
    return time_ms;
}

static void
test_age_outlives_a_restart(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 16);
    cleaner_fixture_open(&fixture);
    int64_t written_ms = fixture.now_ms;
    for (int i = 0; i < 200; i++)
        cleaner_fixture_append_key(&fixture, i % 10, 300);
    cleaner_fixture_roll(&fixture);

    fixture.now_ms += 5000;
    cleaner_fixture_restart(&fixture);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);

    cleaner_fixture_restart(&fixture);
    CU_ASSERT_EQUAL(first_segment_arrival_ms(&fixture), written_ms);
    cleaner_fixture_reboot(&fixture);
    CU_ASSERT_EQUAL(first_segment_arrival_ms(&fixture), written_ms);

    cleaner_fixture_fini(&fixture);
}

/* A checkpoint can hold the arrival times of records that are then lost in a power failure. */
static void
test_offsets_are_used_again(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);

    fixture_reboot(&fixture);
    fixture.checkpoints[0].arrivals.entries[0] = (struct arrival){.end_offset = 5, .time_ms = 1};
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT(log_min_age_ms(fixture.log, 0) > 0);
    CU_ASSERT_EQUAL(log_min_age_ms(fixture.log, 1), 0);
    CU_ASSERT_EQUAL(fixture.checkpoints[0].arrivals.entries[0].end_offset, 1);

    fixture_fini(&fixture);
}

/* The data directory has lost its clock, and the new one is far ahead. */
static void
test_times_of_another_clock(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 17);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_roll(&fixture);

    fixture.clock_id++;
    fixture.now_ms += 5000;
    cleaner_fixture_restart(&fixture);
    CU_ASSERT_EQUAL(first_segment_arrival_ms(&fixture), fixture.now_ms);

    cleaner_fixture_fini(&fixture);
}

/**
 * Gives a tombstone a delete horizon, and continues as a broker that has copied it and whose clock
 * is `ahead_ms` further on. The tombstone must last for delete.retention.ms from then.
 */
static void
check_foreign_horizon(int64_t ahead_ms)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 18);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 1, -1);
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);

    fixture.clock_id++;
    fixture.now_ms += ahead_ms;
    fixture.records[0].seen_ms = fixture.now_ms;
    cleaner_fixture_restart(&fixture);

    for (int round = 0; round < 3; round++) {
        cleaner_fixture_roll(&fixture);
        cleaner_fixture_run(&fixture);
        cleaner_fixture_check(&fixture, false);
        CU_ASSERT_EQUAL(fixture.records[0].present, round < 2);
        fixture.now_ms += round == 0 ? 999 : 1;
    }

    cleaner_fixture_fini(&fixture);
}

static void
test_foreign_horizon(void)
{
    check_foreign_horizon(500000);
    check_foreign_horizon(-500000);
}

/* Retention by age skips a log that was empty when opened, and waits for the initial delay. */
static void
test_first_retention_check(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 25);
    fixture.cleanup =
        (struct cleanup_config){.delete_enabled = true, .retention_ms = 1, .retention_bytes = -1};
    fixture.config.retention_check_ms = 3600000;
    cleaner_fixture_enable(&fixture, false);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_roll(&fixture);
    fixture.now_ms += 1000;

    for (int round = 0; round < 3; round++) {
        for (int pass = 0; pass < 3; pass++)
            cleaner_fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(fixture_bounds(&fixture.storage).start_offset > 0, round == 2);

        fixture.config.retention_delay_ms = round == 0 ? 3600000 : 0;
        cleaner_fixture_restart(&fixture);
    }

    cleaner_fixture_fini(&fixture);
}

void
register_segment_age(void)
{
    static const struct unit_case cases[] = {
        {"compaction and restarts preserve the age of a segment", test_age_outlives_a_restart},
        {"an offset that is used again has no age", test_offsets_are_used_again},
        {"the times of another clock are ignored", test_times_of_another_clock},
        {"a delete horizon from another clock does not change the life of a tombstone",
            test_foreign_horizon},
        {"the first retention check is delayed", test_first_retention_check},
        {NULL, NULL},
    };
    unit_register("segment_age", cases);
}
