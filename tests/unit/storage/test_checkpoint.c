/* SPDX-License-Identifier: Apache-2.0
 * Tests of when and where checkpoints are saved.
 */
#include "runtime/save_schedule.h"
#include "storage/log/checkpoint.h"
#include "storage/manager/manager.h"
#include "unit/fixture/storage.h"
#include "unit/unit.h"

#include <string.h>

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

static const struct unit_case cases[] = {
    {"a save is due by bytes appended, or by time and the size of the state", test_schedule},
    {"every pass flushes, but few save the checkpoint", test_follows_bytes},
    {"a memory topic keeps its checkpoint in memory until busd stops", test_memory_topic},
    {NULL, NULL},
};

void
register_checkpoint(void)
{
    unit_register("checkpoint", cases);
}
