/* SPDX-License-Identifier: Apache-2.0
 * Tests of compaction that crashes at any point, against a model.
 */
#include "storage/log/log_internal.h"
#include "storage/log/segments.h"
#include "storage/manager/manager.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

/*
 * Compacts in a child process that exits at file operation number `after`. Returns true if it did.
 */
static bool
crash_in_child(struct cleaner_fixture *fixture, int after)
{
    fflush(stdout);
    pid_t child = fork();
    if (child == 0) {
        struct log_manager *manager = fixture->storage.manager;
        cleaner_fixture_enable(fixture, true);
        fixture_crash_after = after;
        for (int idle = 0; idle < 3;) {
            log_manager_maintain(manager, true);
            idle = log_manager_compact(manager) ? 0 : idle + 1;
        }
        _exit(0);
    }

    int status = -1;
    CU_ASSERT_EQUAL(waitpid(child, &status, 0), child);
    CU_ASSERT(WIFEXITED(status));
    CU_ASSERT(WEXITSTATUS(status) == 77 || WEXITSTATUS(status) == 0);
    return WEXITSTATUS(status) == 77;
}

/* The model checks only up to the reported clean offset, so require that it covers everything. */
static void
compact_all(struct cleaner_fixture *fixture)
{
    cleaner_fixture_run(fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(fixture).clean_offset,
        fixture_active_segment(&fixture->storage)->base_offset);
    cleaner_fixture_check(fixture, true);
}

/* One run sets the horizon of the tombstones, and the first run after the horizon removes them. */
static void
check_tombstones_expire(struct cleaner_fixture *fixture)
{
    int64_t count = fixture->count;
    for (int run = 0; run < 2; run++) {
        cleaner_fixture_roll(fixture);
        compact_all(fixture);
        fixture->now_ms += fixture->cleanup.delete_retention_ms;
    }

    for (int64_t i = 0; i < count; i++)
        CU_ASSERT(fixture->records[i].value_size >= 0 || !fixture->records[i].present);
}

/* Crashes at each file operation of a compaction in turn. */
static void
test_crash_at_every_point(void)
{
    for (int reboot = 0; reboot < 2; reboot++) {
        struct cleaner_fixture fixture;
        cleaner_fixture_init(&fixture, 13);
        cleaner_fixture_open(&fixture);

        bool crashed = true;
        int after = 1;
        for (; crashed && after < 200; after++) {
            for (int i = 0; i < 60; i++)
                cleaner_fixture_append_key(&fixture, (after + i) % 20, 900);
            cleaner_fixture_roll(&fixture);

            crashed = crash_in_child(&fixture, after);
            if (reboot)
                cleaner_fixture_reboot(&fixture);
            else
                cleaner_fixture_restart(&fixture);

            cleaner_fixture_check(&fixture, false);
            CU_ASSERT_EQUAL(fixture_count(&fixture.storage, ".clean"), 0);

            cleaner_fixture_maintain(&fixture);
            if (after % 3 == 0)
                compact_all(&fixture);
        }

        CU_ASSERT_FALSE(crashed);
        CU_ASSERT(after > 10);

        cleaner_fixture_fini(&fixture);
    }
}

/* Runs one random history of appends, crashes, restarts and time steps. Returns the crash count. */
static int
run_history(uint64_t seed)
{
    struct cleaner_fixture fixture;
    int crashes = 0;
    cleaner_fixture_init(&fixture, seed);
    if (cleaner_fixture_random(&fixture, 3) == 0)
        fixture.config.dedupe_bytes = 24 * (64 + cleaner_fixture_random(&fixture, 100));
    log_manager_configure(fixture.storage.manager, &fixture.config);
    cleaner_fixture_open(&fixture);

    for (int round = 0; round < 8; round++) {
        uint32_t batches = cleaner_fixture_random(&fixture, 120);
        for (uint32_t i = 0; i < batches; i++) {
            cleaner_fixture_append_random(&fixture);
            if (i % 16 == 0)
                cleaner_fixture_maintain(&fixture);
        }
        cleaner_fixture_roll(&fixture);
        fixture.now_ms += cleaner_fixture_random(&fixture, 800);

        /* 0: no crash. 1: a crash and a restart. 2 and 3: a crash and a reboot. */
        uint32_t what = cleaner_fixture_random(&fixture, 4);
        if (what > 0)
            crashes += crash_in_child(&fixture, 1 + (int)cleaner_fixture_random(&fixture, 60));
        if (what == 1)
            cleaner_fixture_restart(&fixture);
        else if (what >= 2)
            cleaner_fixture_reboot(&fixture);

        if (what > 0)
            cleaner_fixture_check(&fixture, false);
        compact_all(&fixture);
    }

    check_tombstones_expire(&fixture);
    cleaner_fixture_fini(&fixture);
    return crashes;
}

static void
test_random_histories(void)
{
    unsigned failures = CU_get_number_of_failures();
    int crashes = 0;
    for (uint64_t seed = 1; seed <= 15; seed++) {
        crashes += run_history(seed);
        if (CU_get_number_of_failures() > failures) {
            printf("# seed %" PRIu64 "\n", seed);
            return;
        }
    }
    CU_ASSERT(crashes >= 15);
}

/* Checks that no deleted key has a value again. */
static void
check_deleted(struct cleaner_fixture *fixture)
{
    int64_t last[MODEL_KEYS];
    memset(last, 0xff, sizeof last);
    for (int64_t i = 0; i < fixture->count; i++) {
        if (fixture->records[i].key >= 0)
            last[fixture->records[i].key] = i;
        if (fixture->records[i].value_size < 0)
            fixture->records[i].seen_ms = 0; /* allow it to have been removed */
    }

    cleaner_fixture_check(fixture, false);
    for (int64_t i = 0; i < fixture->count; i++) {
        const struct model_record *record = &fixture->records[i];
        int64_t newest = record->key >= 0 ? last[record->key] : i;
        if (newest > i && fixture->records[newest].value_size < 0)
            CU_ASSERT(!record->present || fixture->records[newest].present);
    }
}

/* Makes random segments temporarily unreadable, and crashes random runs. */
static void
run_on_bad_disk(uint64_t seed)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, seed);
    cleaner_fixture_open(&fixture);

    for (int round = 0; round < 20; round++) {
        for (uint32_t i = cleaner_fixture_random(&fixture, 60); i > 0; i--)
            cleaner_fixture_append_random(&fixture);
        cleaner_fixture_roll(&fixture);
        fixture.now_ms += cleaner_fixture_random(&fixture, 3000);

        const struct log *log = fixture.storage.log;
        int64_t base =
            log->segments[cleaner_fixture_random(&fixture, (uint32_t)log->count)]->base_offset;
        char name[64];
        snprintf(name, sizeof name, "%020" PRId64 ".log", base);
        if (cleaner_fixture_random(&fixture, 2))
            fixture_disk.bad_inode = fixture_inode(log, name);

        if (cleaner_fixture_random(&fixture, 2)) {
            crash_in_child(&fixture, 1 + (int)cleaner_fixture_random(&fixture, 40));
            fixture_disk.bad_inode = 0;
            cleaner_fixture_restart(&fixture);
        } else {
            cleaner_fixture_run(&fixture);
            fixture_disk.bad_inode = 0;
        }
        check_deleted(&fixture);
    }

    /* With a healthy disk, compaction must catch up with everything that it skipped. */
    for (int i = 0; i < 3; i++) {
        fixture.now_ms += 3000;
        cleaner_fixture_roll(&fixture);
        cleaner_fixture_run(&fixture);
    }
    check_deleted(&fixture);
    cleaner_fixture_check(&fixture, true);

    cleaner_fixture_fini(&fixture);
}

static void
test_bad_disk(void)
{
    unsigned failures = CU_get_number_of_failures();
    run_on_bad_disk(95); /* merges a skipped segment with another and then crashes */
    for (uint64_t seed = 1; seed <= 15; seed++) {
        run_on_bad_disk(seed);
        if (CU_get_number_of_failures() > failures) {
            printf("# seed %" PRIu64 "\n", seed);
            return;
        }
    }
}

void
register_cleaner_crashes(void)
{
    static const struct unit_case cases[] = {
        {"compaction survives a crash at every point", test_crash_at_every_point},
        {"random histories with crashes match the model", test_random_histories},
        {"random histories with read errors match the model", test_bad_disk},
        {NULL, NULL},
    };
    unit_register("cleaner_crashes", cases);
}
