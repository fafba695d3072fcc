/* SPDX-License-Identifier: Apache-2.0
 * Swaps of segments that do not go as planned. Crashes at every step: test_clean_crashes.c.
 */
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

static const char first_log[] = "00000000000000000000.log";

/* A world whose first segments were written anew and wait for the keeper; the first of those that
 * go with them. */
static int64_t
prepare_swap(struct clean_world *world)
{
    clean_world_open(world);
    for (int i = 0; i < 200; i++)
        clean_world_append_key(world, i % 10, 300);
    clean_world_roll(world);
    clean_world_allow(world, true);
    clean_world_serve(world);
    CU_ASSERT_TRUE(store_clean(world->fixture.store));
    CU_ASSERT_TRUE_FATAL(clean_waits(world->fixture.log));
    clean_world_allow(world, false);
    return world->fixture.log->segments[1]->base_offset;
}

/* There is one cleaner for all partitions. */
static void
test_ruined_while_it_runs(void)
{
    struct clean_world world;
    clean_world_init(&world, 14);
    prepare_swap(&world);
    struct store *store = world.fixture.store;
    struct shm_control *control = fixture_control(&world.fixture);
    atomic_store(&control->state, SHM_STATE_FENCED);
    munmap(control, SHM_PAGE_BYTES);
    fixture_disk.reserve_fails = true;
    fixture_serve(&world.fixture);
    CU_ASSERT_TRUE(world.fixture.log->damaged);
    store_clean(store);
    CU_ASSERT_PTR_NULL(store->job);
    fixture_disk.reserve_fails = false;
    clean_world_serve(&world);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    clean_world_check(&world, true);
    clean_world_fini(&world);
}

/* The old segments cannot be removed for a while. */
static void
test_swap_ends_later(void)
{
    struct clean_world world;
    char name[FILES_NAME_BYTES_MAX];
    clean_world_init(&world, 15);
    files_name(name, prepare_swap(&world), ".log");
    unlink(fixture_path(&world.fixture, name));
    CU_ASSERT_EQUAL_FATAL(mkdir(fixture_path(&world.fixture, name), 0700), 0);
    fixture_serve(&world.fixture);
    CU_ASSERT_STRING_NOT_EQUAL(clean_world_status(&world).failure, "");
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 0);
    rmdir(fixture_path(&world.fixture, name));
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    clean_world_check(&world, true);
    clean_world_reboot(&world);
    clean_world_check(&world, true);
    clean_world_fini(&world);
}

/* The file that commits the swap has its name when the flush of the folder fails. */
static void
test_commit_fails_half_way(void)
{
    struct clean_world world;
    clean_world_init(&world, 17);
    prepare_swap(&world);
    fixture_disk.folder_flush_fails = true;
    fixture_serve(&world.fixture);
    fixture_disk.folder_flush_fails = false;
    CU_ASSERT_STRING_NOT_EQUAL(clean_world_status(&world).failure, "");
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_check(&world, false), world.count);
    clean_world_restart(&world);
    CU_ASSERT(clean_world_check(&world, false) < world.count);
    clean_world_fini(&world);
}

/* All that is left of the swap is to note that it is over. */
static void
test_disk_full_at_the_start(void)
{
    struct clean_world world;
    clean_world_init(&world, 23);
    prepare_swap(&world);
    fixture_disk.folder_flush_fails = true;
    fixture_serve(&world.fixture);
    fixture_disk.folder_flush_fails = false;
    const char *note = "cleaner-checkpoint.new";
    CU_ASSERT_EQUAL_FATAL(symlink("/dev/full", fixture_path(&world.fixture, note)), 0);
    clean_world_restart(&world);
    CU_ASSERT(clean_world_check(&world, false) < world.count);
    /* Each failed attempt removes its temporary file. */
    CU_ASSERT_EQUAL_FATAL(symlink("/dev/full", fixture_path(&world.fixture, note)), 0);
    clean_world_reboot(&world);
    CU_ASSERT_NOT_EQUAL(access(fixture_path(&world.fixture, note), F_OK), 0);
    clean_world_run(&world);
    CU_ASSERT_EQUAL(clean_world_status(&world).runs, 1);
    clean_world_check(&world, true);
    clean_world_fini(&world);
}

/* The next start brings back a segment whose records have been deleted since, and those behind it.
 */
static void
test_deleted_before_it_is_finished(void)
{
    struct clean_world world;
    int64_t start;
    clean_world_init(&world, 21);
    prepare_swap(&world);
    fixture_disk.folder_flush_fails = true;
    fixture_serve(&world.fixture);
    fixture_disk.folder_flush_fails = false;
    clean_world_roll(&world);
    clean_world_roll(&world);
    CU_ASSERT_EQUAL(log_set_start(world.fixture.log, world.count - 1, &start), 0);
    clean_world_serve(&world);
    for (int turn = 0; turn < 2; turn++) {
        (turn == 0 ? clean_world_restart : clean_world_reboot)(&world);
        CU_ASSERT_EQUAL(clean_world_check(&world, false), 1);
        clean_world_serve(&world);
    }
    CU_ASSERT_EQUAL(fixture_size(&world.fixture, first_log), -1);
    clean_world_fini(&world);
}

/* With the same keys and values of one size, a compacted log is as large as the one before. */
static void
test_old_segment_of_the_new_size(void)
{
    struct clean_world world;
    clean_world_init(&world, 18);
    prepare_swap(&world);
    struct log *log = world.fixture.log;
    const struct clean_job *job = world.fixture.store->job;
    CU_ASSERT_FATAL(job->group.end > 1);
    log->cleaning.swap =
        (struct clean_swap){.end_offset = job->sources[job->group.end - 1].next_offset,
            .bytes = fixture_size(&world.fixture, first_log)};
    CU_ASSERT_EQUAL(clean_save(log), 0);
    clean_drop(log);
    /* Nor does it take space to find that out. */
    CU_ASSERT_EQUAL(
        symlink("/dev/full", fixture_path(&world.fixture, "cleaner-checkpoint.new")), 0);
    clean_world_restart(&world);
    CU_ASSERT_EQUAL(clean_world_check(&world, false), world.count);
    clean_world_fini(&world);
}

void
register_segment_swap(void)
{
    static const struct unit_case cases[] = {
        {"ruined while it runs", test_ruined_while_it_runs},
        {"old segments that cannot be removed yet", test_swap_ends_later},
        {"a commit that fails half-way is left to the next start", test_commit_fails_half_way},
        {"which may find the disk full", test_disk_full_at_the_start},
        {"also when its records are deleted before that", test_deleted_before_it_is_finished},
        {"an old segment does not pass for the new one", test_old_segment_of_the_new_size},
        {NULL, NULL},
    };
    unit_register("segment_swap", cases);
}
