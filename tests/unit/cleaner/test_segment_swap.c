/* SPDX-License-Identifier: Apache-2.0
 * Tests of segment swaps that fail. For crashes at every step, see test_cleaner_crashes.c.
 */
#include "storage/cleaner/job.h"
#include "storage/log/compaction_private.h"
#include "storage/log/log_internal.h"
#include "storage/log/segment_swap.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

static const char first_log[] = "00000000000000000000.log";

/*
 * Rewrites the first segments and stops before the swap. Returns the base offset of the second
 * segment, which the swap will delete.
 */
static int64_t
prepare_swap(struct cleaner_fixture *fixture)
{
    cleaner_fixture_open(fixture);
    for (int i = 0; i < 200; i++)
        cleaner_fixture_append_key(fixture, i % 10, 300);
    cleaner_fixture_roll(fixture);

    cleaner_fixture_enable(fixture, true);
    cleaner_fixture_maintain(fixture);
    CU_ASSERT_TRUE(log_manager_compact(fixture->storage.manager));
    CU_ASSERT_TRUE_FATAL(compaction_needs_maintenance(fixture->storage.log));
    cleaner_fixture_enable(fixture, false);
    return fixture->storage.log->segments[1]->base_offset;
}

/* One cleaner serves all partitions, so the job of a corrupt log must be dropped. */
static void
test_corrupt_page_during_run(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 14);
    prepare_swap(&fixture);
    struct log_manager *manager = fixture.storage.manager;

    struct shm_control *control = fixture_control(&fixture.storage);
    atomic_store(&control->state, SHM_STATE_FENCED);
    munmap(control, SHM_PAGE_BYTES);
    fixture_disk.fallocate_fails = true;
    fixture_maintain(&fixture.storage);
    CU_ASSERT_TRUE(fixture.storage.log->corrupt);
    log_manager_compact(manager);
    CU_ASSERT_PTR_NULL(manager->job);

    fixture_disk.fallocate_fails = false;
    cleaner_fixture_maintain(&fixture);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);
    cleaner_fixture_check(&fixture, true);

    cleaner_fixture_fini(&fixture);
}

/* The old segments temporarily cannot be deleted. */
static void
test_swap_ends_later(void)
{
    struct cleaner_fixture fixture;
    char name[FILES_NAME_BYTES_MAX];
    cleaner_fixture_init(&fixture, 15);
    files_name(name, prepare_swap(&fixture), ".log");

    unlink(fixture_path(&fixture.storage, name));
    CU_ASSERT_EQUAL_FATAL(mkdir(fixture_path(&fixture.storage, name), 0700), 0);
    fixture_maintain(&fixture.storage);
    CU_ASSERT_STRING_NOT_EQUAL(cleaner_fixture_status(&fixture).failure, "");
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 0);

    rmdir(fixture_path(&fixture.storage, name));
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);
    cleaner_fixture_check(&fixture, true);

    cleaner_fixture_reboot(&fixture);
    cleaner_fixture_check(&fixture, true);

    cleaner_fixture_fini(&fixture);
}

/* The directory sync fails after the commit record has been renamed into place. */
static void
test_commit_fails_half_way(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 17);
    prepare_swap(&fixture);

    fixture_disk.dir_sync_fails = true;
    fixture_maintain(&fixture.storage);
    fixture_disk.dir_sync_fails = false;
    CU_ASSERT_STRING_NOT_EQUAL(cleaner_fixture_status(&fixture).failure, "");

    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, false), fixture.count);

    cleaner_fixture_restart(&fixture);
    CU_ASSERT(cleaner_fixture_check(&fixture, false) < fixture.count);

    cleaner_fixture_fini(&fixture);
}

/* The only step left is to record that the swap is finished. */
static void
test_disk_full_at_the_start(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 23);
    prepare_swap(&fixture);
    fixture_disk.dir_sync_fails = true;
    fixture_maintain(&fixture.storage);
    fixture_disk.dir_sync_fails = false;

    const char *tmp_name = "cleaner-checkpoint.new";
    CU_ASSERT_EQUAL_FATAL(symlink("/dev/full", fixture_path(&fixture.storage, tmp_name)), 0);
    cleaner_fixture_restart(&fixture);
    CU_ASSERT(cleaner_fixture_check(&fixture, false) < fixture.count);

    /* Each failed attempt removes its temporary file. */
    CU_ASSERT_EQUAL_FATAL(symlink("/dev/full", fixture_path(&fixture.storage, tmp_name)), 0);
    cleaner_fixture_reboot(&fixture);
    CU_ASSERT_NOT_EQUAL(access(fixture_path(&fixture.storage, tmp_name), F_OK), 0);

    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);
    cleaner_fixture_check(&fixture, true);

    cleaner_fixture_fini(&fixture);
}

/* Recovery installs a segment whose records, and later ones, have been deleted in the meantime. */
static void
test_deleted_before_it_is_finished(void)
{
    struct cleaner_fixture fixture;
    int64_t start;
    cleaner_fixture_init(&fixture, 21);
    prepare_swap(&fixture);
    fixture_disk.dir_sync_fails = true;
    fixture_maintain(&fixture.storage);
    fixture_disk.dir_sync_fails = false;

    cleaner_fixture_roll(&fixture);
    cleaner_fixture_roll(&fixture);
    CU_ASSERT_EQUAL(log_delete_records(fixture.storage.log, fixture.count - 1, &start), 0);
    cleaner_fixture_maintain(&fixture);

    for (int round = 0; round < 2; round++) {
        (round == 0 ? cleaner_fixture_restart : cleaner_fixture_reboot)(&fixture);
        CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, false), 1);
        cleaner_fixture_maintain(&fixture);
    }
    CU_ASSERT_EQUAL(fixture_size(&fixture.storage, first_log), -1);

    cleaner_fixture_fini(&fixture);
}

/* With the same keys and fixed-size values, successive compacted segments have the same size. */
static void
test_old_segment_of_the_new_size(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 18);
    prepare_swap(&fixture);
    struct log *log = fixture.storage.log;
    const struct cleaner_job *job = fixture.storage.manager->job;
    CU_ASSERT_FATAL(job->group.end > 1);

    /* Save a swap whose new segment has the size of the old one, and discard the new file. */
    log->cleaner->swap =
        (struct segment_swap){.end_offset = job->sources[job->group.end - 1].next_offset,
            .bytes = fixture_size(&fixture.storage, first_log)};
    WITH_LOCK(&log->maintenance_lock, CU_ASSERT_EQUAL(cleaner_state_save(log), 0));
    WITH_LOCK(&log->maintenance_lock, segment_swap_discard(log));

    /* Recovery must not need disk space to see that the segment is still the old one. */
    CU_ASSERT_EQUAL(
        symlink("/dev/full", fixture_path(&fixture.storage, "cleaner-checkpoint.new")), 0);
    cleaner_fixture_restart(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, false), fixture.count);

    cleaner_fixture_fini(&fixture);
}

void
register_segment_swap(void)
{
    static const struct unit_case cases[] = {
        {"a corrupt control page cancels the job", test_corrupt_page_during_run},
        {"a swap finishes once the old segments can be deleted", test_swap_ends_later},
        {"recovery finishes a partly committed swap", test_commit_fails_half_way},
        {"recovery finishes a swap on a full disk", test_disk_full_at_the_start},
        {"recovery finishes a swap whose records were deleted", test_deleted_before_it_is_finished},
        {"an old segment of the same size is not mistaken for the new one",
            test_old_segment_of_the_new_size},
        {NULL, NULL},
    };
    unit_register("segment_swap", cases);
}
