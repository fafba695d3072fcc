/* SPDX-License-Identifier: Apache-2.0
 * Tests of when and where checkpoints are saved.
 */
#include "runtime/save_schedule.h"
#include "storage/log/checkpoint.h"
#include "storage/manager/manager.h"
#include "unit/fixture/storage.h"
#include "unit/unit.h"

#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static struct storage_fixture f;

static void
test_schedule(void)
{
    struct save_schedule schedule = {0};
    CU_ASSERT_EQUAL(save_schedule_due_ms(&schedule, 100, 0), INT64_MAX);

    save_schedule_change(&schedule, 110, 1);
    CU_ASSERT_EQUAL(save_schedule_due_ms(&schedule, 100, 0), 110);
    save_schedule_reset(&schedule);
    CU_ASSERT_EQUAL(save_schedule_due_ms(&schedule, 100, 0), INT64_MAX);

    save_schedule_change(&schedule, 120, 1);
    save_schedule_change(&schedule, 250, 1);
    CU_ASSERT_EQUAL(save_schedule_due_ms(&schedule, 100, 0), 200);
    CU_ASSERT_EQUAL(save_schedule_due_ms(&schedule, 100, 3 * 4096), 500);

    save_schedule_change(&schedule, 250, 1 << 20);
    CU_ASSERT_EQUAL(save_schedule_due_ms(&schedule, 100, 3 * 4096), 120);
    CU_ASSERT_EQUAL(save_schedule_due_ms(&schedule, 100, 100 * 4096), 10200);
}

static void
set_interval(int64_t ms)
{
    log_manager_configure(f.manager, &(struct maintenance_config){.checkpoint_interval_ms = ms});
}

/** Appends a record, and returns the offset of the checkpoint on disk after a background flush. */
static int64_t
append_and_flush(size_t bytes)
{
    int64_t offset = fixture_append(&f, 1, bytes, 1);
    fixture_maintain(&f);
    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&f).durable_offset, offset + 1);
    return f.checkpoints[0].durable_offset;
}

static void
test_follows_bytes(void)
{
    fixture_init(&f);
    f.options.segment_bytes = 8 << 20;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f), 0);
    set_interval(INT64_MAX / 2);

    /* The first pass saves the checkpoint. The next save is due after 1 MiB. */
    CU_ASSERT_EQUAL(append_and_flush(100), 1);
    for (int i = 0; i < 31; i++)
        CU_ASSERT_EQUAL(append_and_flush(32 << 10), 1);
    CU_ASSERT_EQUAL(append_and_flush(32 << 10), 33);

    CU_ASSERT_EQUAL(append_and_flush(100), 33);
    CU_ASSERT_EQUAL(log_manager_final_flush(f.manager, 1000), 0);
    CU_ASSERT_EQUAL(append_and_flush(100), 34);

    set_interval(0); /* the interval ends while the log is idle */
    CU_ASSERT_EQUAL(log_manager_flush(f.manager), 0);
    CU_ASSERT_EQUAL(f.checkpoints[0].durable_offset, 35);

    fixture_fini(&f);
}

static void
test_memory_topic(void)
{
    int64_t start_offset;
    fixture_init(&f);
    f.options.flags = SHM_FLAG_MEMORY;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f), 0);
    (void)append_and_flush(100);

    f.save_fails = true;
    for (int i = 0; i < 3; i++)
        (void)append_and_flush(100);
    CU_ASSERT_EQUAL(log_delete_records(f.log, 2, &start_offset), 0);

    const struct log_checkpoint before = log_get_checkpoint(f.log);
    fixture_restart(&f);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&f).start_offset, 2);
    CU_ASSERT_EQUAL(memcmp(&f.log->arrivals, &before.arrivals, sizeof before.arrivals), 0);

    f.save_fails = false;
    CU_ASSERT_EQUAL(log_manager_final_flush(f.manager, 1000), 0);
    fixture_reboot(&f);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&f).end_offset, 4);

    fixture_fini(&f);
}

/** Opens a log with the offsets 0 to 9 in one segment, and deletes those below 5. */
static void
open_trimmed_log(uint32_t flags)
{
    fixture_init(&f);
    f.options.flags |= flags;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f), 0);
    CU_ASSERT_EQUAL(fixture_append(&f, 10, 10, 1), 0);

    int64_t start_offset;
    CU_ASSERT_EQUAL(log_delete_records(f.log, 5, &start_offset), 0);
}

/** Opens that log again without its checkpoint, and returns its start offset. */
static int64_t
start_without_checkpoint(void (*restart)(struct storage_fixture *))
{
    restart(&f);
    f.checkpoint_count = 0;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f), 0);

    int64_t start_offset = fixture_bounds(&f).start_offset;
    CU_ASSERT_EQUAL(fixture_read_all(&f, start_offset), 10);
    return start_offset;
}

static void
test_start_copy(void)
{
    open_trimmed_log(0);
    CU_ASSERT_EQUAL(start_without_checkpoint(fixture_restart), 5);
    CU_ASSERT_EQUAL(start_without_checkpoint(fixture_reboot), 5);
    fixture_fini(&f);

    open_trimmed_log(SHM_FLAG_MEMORY);
    CU_ASSERT_EQUAL(start_without_checkpoint(fixture_restart), 5);
    fixture_fini(&f);
}

static void
test_start_copy_faults(void)
{
    int64_t start_offset;
    open_trimmed_log(0);

    /* A directory in the place of the temporary file makes the write fail. */
    CU_ASSERT_EQUAL(mkdir(fixture_path(&f, "start-offset.new"), 0700), 0);
    CU_ASSERT_EQUAL(log_delete_records(f.log, 7, &start_offset), 0);
    CU_ASSERT_EQUAL(start_offset, 7);
    CU_ASSERT_EQUAL(rmdir(fixture_path(&f, "start-offset.new")), 0);
    CU_ASSERT_EQUAL(start_without_checkpoint(fixture_reboot), 5);

    fixture_flip_bit(&f, "start-offset", 8);
    CU_ASSERT_EQUAL(start_without_checkpoint(fixture_reboot), 0);

    fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"a save is due by bytes appended, or by time and the size of the state", test_schedule},
    {"every pass flushes, but few save the checkpoint", test_follows_bytes},
    {"a memory topic keeps its checkpoint in memory until busd stops", test_memory_topic},
    {"deleted records do not return if the checkpoint is lost", test_start_copy},
    {"an unwritable or corrupt copy of the start offset stops nothing", test_start_copy_faults},
    {NULL, NULL},
};

void
register_checkpoint(void)
{
    unit_register("checkpoint", cases);
}
