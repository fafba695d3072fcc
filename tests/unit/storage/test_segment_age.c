/* SPDX-License-Identifier: Apache-2.0
 * How old segments are for retention and compaction, and when retention looks at them.
 */
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>

/* What is told of a record with an impossible time is when its segment was closed. */
static void
test_age_outlives_a_restart(void)
{
    struct clean_world world;
    struct log_facts facts;
    struct timespec long_ago[2] = {{.tv_sec = 1000000}, {.tv_sec = 1000000}};
    clean_world_init(&world, 16);
    clean_world_open(&world);
    for (int i = 0; i < 200; i++)
        clean_world_append_key(&world, i % 10, 300);
    clean_world_roll(&world);
    for (size_t i = 0; i + 1 < world.fixture.log->count; i++) {
        char name[FILES_NAME_BYTES_MAX];
        files_name(name, world.fixture.log->segments[i]->base_offset, ".log");
        CU_ASSERT_EQUAL(utimensat(AT_FDCWD, fixture_path(&world.fixture, name), long_ago, 0), 0);
    }
    clean_world_restart(&world);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    clean_world_restart(&world);
    clean_world_serve(&world);
    CU_ASSERT_EQUAL_FATAL(log_collect_facts(world.fixture.log, &facts), 0);
    CU_ASSERT_FATAL(facts.log.count > 0);
    CU_ASSERT_EQUAL(facts.segments[0].closed_ms, INT64_C(1000000000));
    free(facts.segments);
    clean_world_fini(&world);
}

/* Nor does it count as written when the log is opened: with records from the future, of which none
 * is as old as its time says, a partition would never get rid of it. */
static void
test_age_of_what_is_opened(void)
{
    struct clean_world world;
    struct log_facts facts;
    struct timespec long_ago[2] = {{.tv_sec = 1000000}, {.tv_sec = 1000000}};
    char name[FILES_NAME_BYTES_MAX];
    clean_world_init(&world, 17);
    clean_world_open(&world);
    clean_world_append_key(&world, 1, 300);
    /* A full one would have no space to give back, neither now nor later. */
    world.fixture.options.segment_ms = 1;
    world.fixture.store->options.clock.cutoff = NULL; /* the wall clock, until the restart */
    log_configure(world.fixture.log, &world.fixture.options);
    while (world.fixture.log->count < 2)
        clean_world_serve(&world);
    clean_world_serve(&world);
    files_name(name, 0, ".log");
    CU_ASSERT_EQUAL(utimensat(AT_FDCWD, fixture_path(&world.fixture, name), long_ago, 0), 0);
    for (int i = 0; i < 2; i++) {
        if (i == 0)
            clean_world_restart(&world);
        else
            clean_world_reboot(&world);
        clean_world_serve(&world);
        CU_ASSERT_EQUAL_FATAL(log_collect_facts(world.fixture.log, &facts), 0);
        CU_ASSERT_FATAL(facts.log.count > 0);
        CU_ASSERT_EQUAL(facts.segments[0].closed_ms, INT64_C(1000000000));
        free(facts.segments);
    }
    clean_world_fini(&world);
}

/* Not at a log that was empty when it was opened, and not before the delay. */
static void
test_first_look_of_retention(void)
{
    struct clean_world world;
    clean_world_init(&world, 25);
    world.rules = (struct log_rules){.remove = true, .retention_ms = -1, .retention_bytes = 1};
    world.upkeep.retention_check_ms = 3600000;
    clean_world_allow(&world, false);
    clean_world_open(&world);
    clean_world_roll(&world);
    for (int turn = 0; turn < 3; turn++) {
        for (int pass = 0; pass < 3; pass++)
            clean_world_serve(&world);
        CU_ASSERT_EQUAL(fixture_bounds(&world.fixture).start_offset > 0, turn == 2);
        world.upkeep.retention_delay_ms = turn == 0 ? 3600000 : 0;
        clean_world_restart(&world);
    }
    clean_world_fini(&world);
}

void
register_segment_age(void)
{
    static const struct unit_case cases[] = {
        {"the age of a segment outlives a restart", test_age_outlives_a_restart},
        {"a segment does not get younger when it is opened", test_age_of_what_is_opened},
        {"when retention looks for the first time", test_first_look_of_retention},
        {NULL, NULL},
    };
    unit_register("segment_age", cases);
}
