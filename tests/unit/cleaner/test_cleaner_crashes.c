/* SPDX-License-Identifier: Apache-2.0
 * Compaction that is cut off at any point, against a plain model.
 */
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

/* Cleans in a child that ends after so many changes of files; whether it did. */
static bool
crash_in_child(struct clean_world *world, int after)
{
    fflush(stdout);
    pid_t child = fork();
    if (child == 0) {
        struct store *store = world->fixture.store;
        clean_world_allow(world, true);
        world_crash_after = after;
        for (int idle = 0; idle < 3;) {
            store_service(store, true);
            idle = store_clean(store) ? 0 : idle + 1;
        }
        _exit(0);
    }
    int status = -1;
    CU_ASSERT_EQUAL(waitpid(child, &status, 0), child);
    CU_ASSERT(WIFEXITED(status));
    CU_ASSERT(WEXITSTATUS(status) == 77 || WEXITSTATUS(status) == 0);
    return WEXITSTATUS(status) == 77;
}

/* The model judges what the cleaner says that it has compacted: so that must be all. */
static void
compact_all(struct clean_world *world)
{
    clean_world_run(world);
    CU_ASSERT_EQUAL(
        clean_world_status(world).clean_offset, segments_active(world->fixture.log)->base_offset);
    clean_world_check(world, true);
}

/* Deletions get their horizon in one run, and go in the first one behind it. */
static void
check_deletions_go(struct clean_world *world)
{
    int64_t count = world->count;
    for (int run = 0; run < 2; run++) {
        clean_world_roll(world);
        compact_all(world);
        world->now_ms += world->rules.delete_retention_ms;
    }
    for (int64_t i = 0; i < count; i++)
        CU_ASSERT(world->records[i].value_size >= 0 || !world->records[i].last_seen);
}

/* A crash at each point of a compaction, one after the other. */
static void
test_crash_at_every_point(void)
{
    for (int reboot = 0; reboot < 2; reboot++) {
        struct clean_world world;
        clean_world_init(&world, 13);
        clean_world_open(&world);
        bool crashed = true;
        int after = 1;
        for (; crashed && after < 200; after++) {
            for (int i = 0; i < 60; i++)
                clean_world_append_key(&world, (after + i) % 20, 900);
            clean_world_roll(&world);
            crashed = crash_in_child(&world, after);
            if (reboot)
                clean_world_reboot(&world);
            else
                clean_world_restart(&world);
            clean_world_check(&world, false);
            CU_ASSERT_EQUAL(fixture_count(&world.fixture, ".clean"), 0);
            clean_world_serve(&world);
            if (after % 3 == 0)
                compact_all(&world);
        }
        CU_ASSERT_FALSE(crashed);
        CU_ASSERT(after > 10);
        clean_world_fini(&world);
    }
}

/* One random history with random crashes, restarts and passes of time; how many crashes. */
static int
run_history(uint64_t seed)
{
    struct clean_world world;
    int crashes = 0;
    clean_world_init(&world, seed);
    if (clean_world_random(&world, 3) == 0)
        world.upkeep.dedupe_bytes = 24 * (64 + clean_world_random(&world, 100));
    store_configure(world.fixture.store, &world.upkeep);
    clean_world_open(&world);
    for (int turn = 0; turn < 8; turn++) {
        uint32_t batches = clean_world_random(&world, 120);
        for (uint32_t i = 0; i < batches; i++) {
            clean_world_append_random(&world);
            if (i % 16 == 0)
                clean_world_serve(&world);
        }
        clean_world_roll(&world);
        world.now_ms += clean_world_random(&world, 800);
        uint32_t what = clean_world_random(&world, 4);
        if (what > 0)
            crashes += crash_in_child(&world, 1 + (int)clean_world_random(&world, 60));
        if (what == 1)
            clean_world_restart(&world);
        else if (what >= 2)
            clean_world_reboot(&world);
        if (what > 0)
            clean_world_check(&world, false);
        compact_all(&world);
    }
    check_deletions_go(&world);
    clean_world_fini(&world);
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

/* Whoever reads the log now has no value of a key that was deleted. */
static void
check_deleted(struct clean_world *world)
{
    int64_t last[WORLD_KEYS];
    memset(last, 0xff, sizeof last);
    for (int64_t i = 0; i < world->count; i++) {
        if (world->records[i].key >= 0)
            last[world->records[i].key] = i;
        if (world->records[i].value_size < 0)
            world->records[i].seen_ms = 0; /* it may be gone */
    }
    clean_world_check(world, false);
    for (int64_t i = 0; i < world->count; i++) {
        const struct world_record *record = &world->records[i];
        int64_t newest = record->key >= 0 ? last[record->key] : i;
        if (newest > i && world->records[newest].value_size < 0)
            CU_ASSERT(!record->last_seen || world->records[newest].last_seen);
    }
}

/* Now and then the disk cannot read some segment, and the run in which it can is cut off. */
static void
run_on_bad_disk(uint64_t seed)
{
    struct clean_world world;
    clean_world_init(&world, seed);
    clean_world_open(&world);
    for (int turn = 0; turn < 20; turn++) {
        for (uint32_t i = clean_world_random(&world, 60); i > 0; i--)
            clean_world_append_random(&world);
        clean_world_roll(&world);
        world.now_ms += clean_world_random(&world, 3000);
        const struct log *log = world.fixture.log;
        int64_t base = log->segments[clean_world_random(&world, (uint32_t)log->count)]->base_offset;
        char name[64];
        snprintf(name, sizeof name, "%020" PRId64 ".log", base);
        if (clean_world_random(&world, 2))
            fixture_disk.bad_inode = fixture_inode(log, name);
        if (clean_world_random(&world, 2)) {
            crash_in_child(&world, 1 + (int)clean_world_random(&world, 40));
            fixture_disk.bad_inode = 0;
            clean_world_restart(&world);
        } else {
            clean_world_run(&world);
            fixture_disk.bad_inode = 0;
        }
        check_deleted(&world);
    }
    for (int i = 0; i < 3; i++) {
        world.now_ms += 3000;
        clean_world_roll(&world);
        clean_world_run(&world);
    }
    check_deleted(&world);
    clean_world_check(&world, true);
    clean_world_fini(&world);
}

static void
test_bad_disk(void)
{
    unsigned failures = CU_get_number_of_failures();
    run_on_bad_disk(95); /* such a segment is joined with another, and the run is cut off then */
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
        {"a crash at every point", test_crash_at_every_point},
        {"random histories, with crashes", test_random_histories},
        {"and with a disk that cannot always read", test_bad_disk},
        {NULL, NULL},
    };
    unit_register("cleaner_crashes", cases);
}
