/* SPDX-License-Identifier: Apache-2.0
 * Tests of segment ages for retention and compaction, and of when retention first runs.
 */
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>

/* A record with an implausible timestamp takes the modification time of its segment. */
static void
test_age_outlives_a_restart(void)
{
    struct cleaner_fixture fixture;
    struct cleanup_snapshot snapshot;
    struct timespec long_ago[2] = {{.tv_sec = 1000000}, {.tv_sec = 1000000}};
    cleaner_fixture_init(&fixture, 16);
    cleaner_fixture_open(&fixture);
    for (int i = 0; i < 200; i++)
        cleaner_fixture_append_key(&fixture, i % 10, 300);
    cleaner_fixture_roll(&fixture);
    for (size_t i = 0; i + 1 < fixture.storage.log->count; i++) {
        char name[FILES_NAME_BYTES_MAX];
        files_name(name, fixture.storage.log->segments[i]->base_offset, ".log");
        CU_ASSERT_EQUAL(utimensat(AT_FDCWD, fixture_path(&fixture.storage, name), long_ago, 0), 0);
    }
    cleaner_fixture_restart(&fixture);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);
    cleaner_fixture_restart(&fixture);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT_EQUAL_FATAL(log_cleanup_snapshot(fixture.storage.log, &snapshot), 0);
    CU_ASSERT_FATAL(snapshot.log.count > 0);
    CU_ASSERT_EQUAL(snapshot.segments[0].closed_ms, INT64_C(1000000000));
    free(snapshot.segments);
    cleaner_fixture_fini(&fixture);
}

/*
 * Opening a log must not update modification times. Otherwise a segment with future timestamps
 * would never expire.
 */
static void
test_open_keeps_age(void)
{
    struct cleaner_fixture fixture;
    struct cleanup_snapshot snapshot;
    struct timespec long_ago[2] = {{.tv_sec = 1000000}, {.tv_sec = 1000000}};
    char name[FILES_NAME_BYTES_MAX];
    cleaner_fixture_init(&fixture, 17);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 1, 300);
    /* Roll by age: a full segment would have no preallocated space to release. */
    fixture.storage.options.segment_ms = 1;
    fixture.storage.manager->options.clock.cutoff = NULL; /* the wall clock, until the restart */
    log_configure(fixture.storage.log, &fixture.storage.options);
    while (fixture.storage.log->count < 2)
        cleaner_fixture_maintain(&fixture);
    cleaner_fixture_maintain(&fixture);
    files_name(name, 0, ".log");
    CU_ASSERT_EQUAL(utimensat(AT_FDCWD, fixture_path(&fixture.storage, name), long_ago, 0), 0);
    for (int i = 0; i < 2; i++) {
        if (i == 0)
            cleaner_fixture_restart(&fixture);
        else
            cleaner_fixture_reboot(&fixture);
        cleaner_fixture_maintain(&fixture);
        CU_ASSERT_EQUAL_FATAL(log_cleanup_snapshot(fixture.storage.log, &snapshot), 0);
        CU_ASSERT_FATAL(snapshot.log.count > 0);
        CU_ASSERT_EQUAL(snapshot.segments[0].closed_ms, INT64_C(1000000000));
        free(snapshot.segments);
    }
    cleaner_fixture_fini(&fixture);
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
        {"opening a log preserves the age of its segments", test_open_keeps_age},
        {"the first retention check is delayed", test_first_retention_check},
        {NULL, NULL},
    };
    unit_register("segment_age", cases);
}
