/* SPDX-License-Identifier: Apache-2.0
 * Tests of the operations on a single log.
 */
#include "base/clock.h"
#include "base/err.h"
#include "process/bias.h"
#include "record/batch.h"
#include "record/builder.h"
#include "shm/append.h"
#include "shm/lock.h"
#include "shm/partition.h"
#include "shm/wait.h"
#include "storage/log/log_internal.h"
#include "storage/log/preallocate.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"
#include "unit/fixture/storage.h"
#include "unit/fixture/storage_client.h"
#include "unit/unit.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

static const char first_log[] = "00000000000000000000.log";

static int64_t
deadline(void)
{
    return clock_mono_ns() + 10 * INT64_C(1000000000);
}

static void
test_empty(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_FALSE(log_exists(fixture.manager, &fixture.options));

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT(log_exists(fixture.manager, &fixture.options));
    struct log_bounds bounds = fixture_bounds(&fixture);
    CU_ASSERT_EQUAL(bounds.start_offset, 0);
    CU_ASSERT_EQUAL(bounds.end_offset, 0);
    CU_ASSERT_EQUAL(bounds.visible_offset, 0);
    CU_ASSERT_EQUAL(bounds.durable_offset, 0);
    CU_ASSERT_EQUAL(bounds.state, SHM_STATE_OPEN);

    CU_ASSERT_EQUAL(fixture_read(&fixture, 0), 0);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 1), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL(fixture_read(&fixture, -1), -BUS_ERR_OFFSET_OUT_OF_RANGE);

    struct timestamp_offset found;
    CU_ASSERT_EQUAL(log_find_time(fixture.log, 0, &found), 0);
    CU_ASSERT_EQUAL(found.offset, -1);
    CU_ASSERT_EQUAL(log_find_max_time(fixture.log, &found), 0);
    CU_ASSERT_EQUAL(found.offset, -1);

    CU_ASSERT_EQUAL(log_flush(fixture.log, 5, deadline()), LOG_FLUSHED);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_count(&fixture, ".log"), 1);

    fixture_fini(&fixture);
}

static void
test_append_and_read(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    for (int i = 0; i < 100; i++)
        CU_ASSERT_EQUAL(fixture_append(&fixture, 3, 100, 1000 + i), 3 * i);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 300);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 300);
    for (int64_t offset = 0; offset < 300; offset++)
        CU_ASSERT(fixture_read(&fixture, offset) > offset);

    /* The same reads again, now with an index. */
    fixture_maintain(&fixture);
    CU_ASSERT(fixture_size(&fixture, "00000000000000000000.index") > 0);
    for (int64_t offset = 0; offset < 300; offset++)
        CU_ASSERT(fixture_read(&fixture, offset) > offset);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 300), 300);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 301), -BUS_ERR_OFFSET_OUT_OF_RANGE);

    fixture_fini(&fixture);
}

static void
test_read_limits(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    size_t bytes;
    free(fixture_batch(1, 500, 1, &bytes));
    for (int i = 0; i < 4; i++)
        fixture_append(&fixture, 1, 500, 1);

    struct log_read_options options = {.offset = 1};
    struct log_slice slice;
    static const struct {
        int add;
        bool at_least_one;
        int status;
        size_t batches;
    } cases[] = {{-1, false, LOG_READ_TOO_SMALL, 0}, {-1, true, LOG_READ_OK, 1},
        {0, false, LOG_READ_OK, 1}, {1, false, LOG_READ_OK, 1}};
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        options.max_bytes = bytes + (size_t)cases[i].add;
        options.at_least_one = cases[i].at_least_one;
        CU_ASSERT_EQUAL(log_read(fixture.log, &options, &slice), cases[i].status);
        CU_ASSERT_EQUAL(slice.bytes, cases[i].batches * bytes);
        log_slice_release(&slice);
    }

    options.max_bytes = 2 * bytes;
    CU_ASSERT_EQUAL(log_read(fixture.log, &options, &slice), LOG_READ_OK);
    CU_ASSERT_EQUAL(slice.bytes, 2 * bytes);
    CU_ASSERT_EQUAL(slice.first_offset, 1);
    CU_ASSERT_EQUAL(slice.next_offset, 3);

    log_slice_release(&slice);
    CU_ASSERT_PTR_NULL(slice.file);
    log_slice_release(&slice);

    fixture_fini(&fixture);
}

static void
test_sizes_rejected(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    size_t bytes;
    free(fixture_batch(1, 5000, 1, &bytes));
    fixture.options.max_message_bytes = (uint32_t)bytes;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 5000, 1), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 5001, 1), -BUS_ERR_MESSAGE_TOO_LARGE);

    fixture.options.max_message_bytes = 1 << 20;
    fixture.options.segment_bytes = (uint32_t)bytes;
    log_configure(fixture.log, &fixture.options);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 5001, 1), -BUS_ERR_RECORD_LIST_TOO_LARGE);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 5000, 1), 1);

    fixture_fini(&fixture);
}

static void
test_growth_during_maintenance(void)
{
    enum { SMALL_BYTES = 64 << 10, LARGE_BYTES = 1 << 20, VALUE_BYTES = 500000 };
    struct storage_fixture fixture;
    fixture_init(&fixture);
    fixture.options.flags = SHM_FLAG_MEMORY;
    fixture.options.segment_bytes = fixture.options.max_message_bytes = SMALL_BYTES;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 0);

    /* The new limits apply at once, but the segments cannot be replaced while this lock is held. */
    pthread_mutex_lock(&fixture.log->maintenance_lock);
    fixture.options.segment_bytes = fixture.options.max_message_bytes = LARGE_BYTES;
    log_configure(fixture.log, &fixture.options);

    struct append_batch batch = {.offset_count = 1};
    struct append_result result;
    void *bytes = fixture_batch(1, VALUE_BYTES, 1, &batch.size_bytes);
    batch.bytes = bytes;
    struct shm_partition *mapping = &fixture.log->generation->mapping;
    CU_ASSERT_EQUAL(shm_append(mapping, &batch, deadline(), &result), APPEND_BUSY);
    free(bytes);
    pthread_mutex_unlock(&fixture.log->maintenance_lock);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, VALUE_BYTES, 1), 1);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);

    fixture_fini(&fixture);
}

static void
test_rolls(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    for (int i = 0; i < 106; i++) {
        CU_ASSERT_EQUAL(fixture_append(&fixture, 2, 10000, 1000 + i), 2 * i);
        if (i % 7 == 0)
            fixture_maintain(&fixture);
    }
    fixture_maintain(&fixture);

    struct log_usage usage;
    log_usage(fixture.log, &usage);
    CU_ASSERT(usage.segments >= 10);
    CU_ASSERT_EQUAL(fixture_count(&fixture, ".index"), fixture_count(&fixture, ".timeindex"));
    CU_ASSERT_EQUAL(fixture_count(&fixture, ".log"), usage.segments + 1);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 212);

    struct stat status;
    CU_ASSERT_EQUAL(stat(fixture_path(&fixture, first_log), &status), 0);
    CU_ASSERT(status.st_blocks * 512 < 200000 + 4096 + getpagesize());

    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 212);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 212);

    fixture_fini(&fixture);
}

static void
test_roll_by_age(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);
    fixture_maintain(&fixture);
    struct log_usage usage;
    log_usage(fixture.log, &usage);
    CU_ASSERT_EQUAL(usage.segments, 1);

    fixture.options.segment_ms = 1;
    log_configure(fixture.log, &fixture.options);
    for (int64_t until_ns = deadline(); usage.segments == 1 && clock_mono_ns() < until_ns;) {
        fixture_maintain(&fixture);
        log_usage(fixture.log, &usage);
    }
    CU_ASSERT_EQUAL(usage.segments, 2);

    /* The new segment is empty, so it is not rolled. */
    fixture_maintain(&fixture);
    log_usage(fixture.log, &usage);
    CU_ASSERT_EQUAL(usage.segments, 2);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 1);

    fixture_fini(&fixture);
}

static void
test_find_by_time(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int i = 0; i < 200; i++) {
        fixture_append(&fixture, 2, 3000, 10000 + 10 * i);
        if (i == 150)
            fixture_maintain(&fixture);
    }

    for (int round = 0; round < 2; round++) {
        struct timestamp_offset found;
        for (int i = 0; i < 200; i++) {
            CU_ASSERT_EQUAL(log_find_time(fixture.log, 10000 + 10 * i - 5, &found), 0);
            CU_ASSERT_EQUAL(found.offset, 2 * i);
            CU_ASSERT_EQUAL(found.timestamp, 10000 + 10 * i);
            CU_ASSERT_EQUAL(log_find_time(fixture.log, 10000 + 10 * i, &found), 0);
            CU_ASSERT_EQUAL(found.offset, 2 * i);
        }

        CU_ASSERT_EQUAL(log_find_time(fixture.log, 10000 + 10 * 199 + 1, &found), 0);
        CU_ASSERT_EQUAL(found.offset, -1);
        CU_ASSERT_EQUAL(log_find_max_time(fixture.log, &found), 0);
        CU_ASSERT_EQUAL(found.offset, 398);
        CU_ASSERT_EQUAL(found.timestamp, 10000 + 10 * 199);

        fixture_maintain(&fixture);
    }

    fixture_fini(&fixture);
}

static void
test_find_time_after_late_records(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 2000, 5000);
    fixture_append(&fixture, 1, 2000, 9000);
    for (int i = 0; i < 50; i++)
        fixture_append(&fixture, 1, 2000, 100 + i);
    fixture_maintain(&fixture);

    struct timestamp_offset found;
    CU_ASSERT_EQUAL(log_find_time(fixture.log, 50, &found), 0);
    CU_ASSERT_EQUAL(found.offset, 0);
    CU_ASSERT_EQUAL(log_find_time(fixture.log, 5001, &found), 0);
    CU_ASSERT_EQUAL(found.offset, 1);
    CU_ASSERT_EQUAL(log_find_max_time(fixture.log, &found), 0);
    CU_ASSERT_EQUAL(found.offset, 1);

    int64_t start;
    CU_ASSERT_EQUAL(log_delete_records(fixture.log, 2, &start), 0);
    CU_ASSERT_EQUAL(log_find_time(fixture.log, 120, &found), 0);
    CU_ASSERT_EQUAL(found.offset, 22);
    CU_ASSERT_EQUAL(log_find_time(fixture.log, 5000, &found), 0);
    CU_ASSERT_EQUAL(found.offset, -1);

    fixture_fini(&fixture);
}

static void
append_times(struct storage_fixture *fixture, const int64_t *times, uint32_t count)
{
    struct batch_builder builder;
    struct append_batch batch = {.offset_count = count};
    struct append_result result;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 4096, 4096), 0);
    for (uint32_t i = 0; i < count; i++) {
        struct builder_record record = {.ts = times[i], .key_bytes = -1, .value_bytes = -1};
        CU_ASSERT_EQUAL(builder_append(&builder, &record), BUILDER_OK);
    }

    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &batch.bytes, &batch.size_bytes), 0);
    CU_ASSERT_EQUAL(log_append(fixture->log, &batch, 1000, &result), LOG_APPENDED);
    builder_fini(&builder);
}

/* A batch header's maximum timestamp may belong to a deleted record. */
static void
test_max_time_ignores_deleted_records(void)
{
    static const int64_t times[] = {300, 100, 200, 200, 120}, later[] = {150};
    static const int64_t newest[] = {0, 2, 2, 3, 5, 5, -1}; /* indexed by log start offset */
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    append_times(&fixture, times, 5);
    append_times(&fixture, later, 1);

    for (int64_t offset = 0, start; offset <= 6; offset++) {
        struct timestamp_offset found;
        CU_ASSERT_EQUAL(log_delete_records(fixture.log, offset, &start), 0);
        CU_ASSERT_EQUAL(log_find_max_time(fixture.log, &found), 0);
        CU_ASSERT_EQUAL(found.offset, newest[offset]);
    }

    fixture_fini(&fixture);
}

/*
 * Recovery must find an epoch that was not saved. Otherwise the replicas that the log gets later
 * would have its records in the earlier epoch.
 */
static void
test_unsaved_epoch(void)
{
    for (int reboots = 0; reboots <= 2; reboots++) {
        struct storage_fixture fixture;
        struct log_epoch_end end;
        fixture_init(&fixture);
        fixture.options.leader_epoch = 2;
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        fixture_append(&fixture, 5, 10, 1);
        fixture_maintain(&fixture);

        log_set_leader_epoch(fixture.log, 4);
        fixture_append(&fixture, 5, 10, 1);
        CU_ASSERT_EQUAL(log_manager_final_flush(fixture.manager, 10000), 0);

        fixture.options.leader_epoch = 4;
        for (int i = 0; i == 0 || i < reboots; i++) {
            (reboots > 0 ? fixture_reboot : fixture_restart)(&fixture);
            CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        }

        CU_ASSERT_EQUAL(log_find_epoch_end(fixture.log, 2, &end), 0);
        CU_ASSERT_EQUAL(end.end_offset, 5);

        fixture_fini(&fixture);
    }
}

/*
 * The epoch file cannot be replaced. The first reboot advances the checkpoint past the start of the
 * new epoch, and the stale file must not hide that epoch from the second.
 */
static void
test_unsavable_epoch(void)
{
    struct storage_fixture fixture;
    struct log_epoch_end end;
    fixture_init(&fixture);
    fixture.options.leader_epoch = 2;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 5, 10, 1);
    fixture_maintain(&fixture);

    CU_ASSERT_EQUAL_FATAL(mkdir(fixture_path(&fixture, "leader-epoch-checkpoint.new"), 0700), 0);
    log_set_leader_epoch(fixture.log, 4);
    fixture_append(&fixture, 5, 10, 1);
    fixture.options.leader_epoch = 4;
    CU_ASSERT_EQUAL(log_manager_final_flush(fixture.manager, 10000), 0);

    for (int i = 0; i < 2; i++) {
        fixture_reboot(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    }

    CU_ASSERT_EQUAL(log_find_epoch_end(fixture.log, 2, &end), 0);
    CU_ASSERT_EQUAL(end.end_offset, 5);

    fixture_fini(&fixture);
}

/* The saved epoch has lost its only records, so its successor starts at the same offset. */
static void
test_replaced_epoch(void)
{
    struct storage_fixture fixture;
    struct log_epoch_end end;
    fixture_init(&fixture);
    fixture.options.leader_epoch = 3;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 5, 10, 1);

    FILE *file = fopen(fixture_path(&fixture, "leader-epoch-checkpoint"), "we");
    CU_ASSERT_FATAL(file && fputs("0\n1\n2 0\n", file) >= 0 && fclose(file) == 0);
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(log_find_epoch_end(fixture.log, 2, &end), 0);
    CU_ASSERT_EQUAL(end.end_offset, 0);

    fixture_fini(&fixture);
}

static void
test_epochs(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    fixture.options.leader_epoch = 2;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 5, 10, 1);
    log_set_leader_epoch(fixture.log, 4);
    log_set_leader_epoch(fixture.log, 3);
    fixture_append(&fixture, 5, 10, 1);
    log_set_leader_epoch(fixture.log, 7);

    /* The epochs come first from memory, then from the file, and then from the batches. */
    for (int round = 0; round < 3; round++) {
        static const struct log_epoch_end ends[] = {
            {1, 0}, {2, 5}, {2, 5}, {4, 10}, {4, 10}, {4, 10}, {7, 10}, {-1, -1}};
        for (int epoch = 1; epoch <= 8; epoch++) {
            struct log_epoch_end end;
            CU_ASSERT_EQUAL(log_find_epoch_end(fixture.log, epoch, &end), 0);
            CU_ASSERT_EQUAL(end.leader_epoch, ends[epoch - 1].leader_epoch);
            CU_ASSERT_EQUAL(end.end_offset, ends[epoch - 1].end_offset);
        }

        int32_t epoch;
        CU_ASSERT_EQUAL(log_find_epoch(fixture.log, 4, &epoch), 0);
        CU_ASSERT_EQUAL(epoch, 2);
        CU_ASSERT_EQUAL(log_find_epoch(fixture.log, 5, &epoch), 0);
        CU_ASSERT_EQUAL(epoch, 4);
        CU_ASSERT_EQUAL(log_find_epoch(fixture.log, 10, &epoch), 0);
        CU_ASSERT_EQUAL(epoch, 7);
        CU_ASSERT_EQUAL(log_find_epoch(fixture.log, 11, &epoch), -BUS_ERR_OFFSET_OUT_OF_RANGE);

        fixture_maintain(&fixture);
        fixture_restart(&fixture);
        if (round == 1)
            CU_ASSERT_EQUAL(unlink(fixture_path(&fixture, "leader-epoch-checkpoint")), 0);
        fixture.options.leader_epoch = 7;
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    }

    fixture_fini(&fixture);
}

static void
test_delete_records(void)
{
    struct storage_fixture fixture;
    int64_t start;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int i = 0; i < 60; i++)
        fixture_append(&fixture, 1, 20000, 1);
    fixture_maintain(&fixture);
    int files = fixture_count(&fixture, ".log");

    CU_ASSERT_EQUAL(log_delete_records(fixture.log, 61, &start), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL(log_delete_records(fixture.log, -2, &start), -BUS_ERR_OFFSET_OUT_OF_RANGE);

    CU_ASSERT_EQUAL(log_delete_records(fixture.log, 25, &start), 0);
    CU_ASSERT_EQUAL(start, 25);
    CU_ASSERT_EQUAL(log_delete_records(fixture.log, 20, &start), 0);
    CU_ASSERT_EQUAL(start, 25);

    fixture_maintain(&fixture);
    CU_ASSERT(fixture_count(&fixture, ".log") < files);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 24), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 25), 60);

    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).start_offset, 25);

    CU_ASSERT_EQUAL(log_delete_records(fixture.log, -1, &start), 0);
    CU_ASSERT_EQUAL(start, 60);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 60), 60);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 60);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 60), 61);

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).start_offset, 60);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 61);

    fixture_fini(&fixture);
}

static void
test_durable_and_isolation(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 4, 10, 1);
    CU_ASSERT_EQUAL(log_flush(fixture.log, 4, deadline()), LOG_FLUSHED);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).durable_offset, 4);
    fixture_append(&fixture, 4, 10, 1);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).durable_offset, 4);

    struct log_read_options options = {.max_bytes = 1 << 20, .isolation = LOG_READ_DURABLE};
    struct log_slice slice;
    CU_ASSERT_EQUAL(log_read(fixture.log, &options, &slice), LOG_READ_OK);
    CU_ASSERT_EQUAL(slice.next_offset, 4);
    log_slice_release(&slice);

    options.offset = 4;
    CU_ASSERT_EQUAL(log_read(fixture.log, &options, &slice), LOG_READ_OK);
    CU_ASSERT_EQUAL(slice.bytes, 0);
    log_slice_release(&slice);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).durable_offset, 8);
    CU_ASSERT_EQUAL(fixture.checkpoints[0].durable_offset, 8);
    CU_ASSERT_EQUAL(log_read(fixture.log, &options, &slice), LOG_READ_OK);
    CU_ASSERT_EQUAL(slice.next_offset, 8);
    log_slice_release(&slice);

    fixture_fini(&fixture);
}

static void
test_high_watermark(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    fixture.options.role = LOG_ROLE_LEADER;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 4, 10, 1);
    fixture_append(&fixture, 4, 10, 1);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).visible_offset, 0);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 0), 0);

    log_set_watermarks(fixture.log, 4, 0);
    log_set_watermarks(fixture.log, 3, 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).visible_offset, 4);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 4);

    struct log_read_options options = {.max_bytes = 1 << 20, .isolation = LOG_READ_END};
    struct log_slice slice;
    CU_ASSERT_EQUAL(log_read(fixture.log, &options, &slice), LOG_READ_OK);
    CU_ASSERT_EQUAL(slice.next_offset, 8);
    log_slice_release(&slice);

    fixture_fini(&fixture);
}

static void
test_attach_to_short_control_page(void)
{
    struct storage_fixture fixture;
    struct log_attachment writer;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL_FATAL(log_attach(fixture.log, LOG_ACCESS_WRITE, &writer), 0);

    CU_ASSERT_EQUAL(ftruncate(writer.control, SHM_PAGE_BYTES - 1), 0);
    log_attachment_close(&writer);

    CU_ASSERT(log_attach(fixture.log, LOG_ACCESS_WRITE, &writer) < 0);
    CU_ASSERT(fixture.log->corrupt);
    fixture_fini(&fixture);
}

static void
test_attach(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    struct log_attachment reader, writer;
    CU_ASSERT_EQUAL_FATAL(log_attach(fixture.log, LOG_ACCESS_READ, &reader), 0);
    CU_ASSERT_EQUAL(reader.writers, -1);
    CU_ASSERT_EQUAL(reader.segment_count, 1);
    CU_ASSERT_EQUAL(reader.segments[0].seq, 0);
    CU_ASSERT_PTR_EQUAL(
        mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, reader.control, 0), MAP_FAILED);
    CU_ASSERT_EQUAL(errno, EACCES);
    CU_ASSERT_PTR_EQUAL(
        mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, reader.segments[0].fd, 0), MAP_FAILED);

    CU_ASSERT_EQUAL_FATAL(log_attach(fixture.log, LOG_ACCESS_WRITE, &writer), 0);
    CU_ASSERT(writer.writers >= 0);
    CU_ASSERT(writer.segments[0].writable);
    int probe = open(fixture_path(&fixture, "writers.lock"), O_RDWR);
    CU_ASSERT_EQUAL(flock(probe, LOCK_EX | LOCK_NB), -1);
    log_attachment_close(&writer);
    CU_ASSERT_EQUAL(flock(probe, LOCK_EX | LOCK_NB), 0);
    close(probe);

    WITH_LOCK(&fixture.log->maintenance_lock,
        CU_ASSERT_EQUAL(prealloc_ensure_spare(fixture.log, SPARE_NOW), 0));
    CU_ASSERT_EQUAL_FATAL(log_attach(fixture.log, LOG_ACCESS_WRITE, &writer), 0);
    CU_ASSERT_EQUAL(writer.segment_count, 2);
    CU_ASSERT_EQUAL(writer.segments[1].seq, 1);
    CU_ASSERT_EQUAL(writer.segments[1].base_offset, -1);
    log_attachment_close(&writer);

    log_attachment_close(&reader);
    fixture_fini(&fixture);
}

static void
test_direct_writer(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    fixture_init(&fixture);
    fixture.options.preallocate_bytes = fixture.options.segment_bytes;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    WITH_LOCK(&fixture.log->maintenance_lock,
        CU_ASSERT_EQUAL(prealloc_ensure_spare(fixture.log, SPARE_NOW), 0));
    storage_client_open(&fixture, &mapping, NULL);

    int appended = 0;
    while (storage_client_append(&mapping, 9000) == APPEND_DONE)
        appended++;
    CU_ASSERT(appended > 20);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, appended);

    CU_ASSERT_EQUAL(log_preallocate(fixture.log), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), appended);
    CU_ASSERT_EQUAL(log_flush(fixture.log, appended, deadline()), LOG_FLUSHED);
    shm_partition_fini(&mapping);

    fixture_maintain(&fixture);
    storage_client_open(&fixture, &mapping, NULL);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 9000), APPEND_DONE);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), appended + 1);

    shm_partition_fini(&mapping);
    fixture_fini(&fixture);
}

static void
test_segment_by_offset_and_number(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int i = 0; i < 30; i++) {
        fixture_append(&fixture, 1, 20000, 1);
        fixture_maintain(&fixture);
    }

    struct log_segment_query query = {.seq = -1, .offset = 15};
    struct log_segment segment;
    CU_ASSERT_EQUAL_FATAL(log_open_segment(fixture.log, &query, &segment), 0);
    CU_ASSERT(segment.base_offset <= 15 && segment.next_offset > 15);
    CU_ASSERT(segment.end > 0 && segment.end <= segment.capacity);
    uint8_t head[61];
    CU_ASSERT_EQUAL(pread(segment.fd, head, sizeof head, segment.position), 61);
    struct batch_header header;
    batch_header_read(head, (size_t)segment.end, &header);
    CU_ASSERT(header.base_offset <= 15);
    close(segment.fd);

    query.offset = 31;
    CU_ASSERT_EQUAL(log_open_segment(fixture.log, &query, &segment), -BUS_ERR_OFFSET_OUT_OF_RANGE);

    query = (struct log_segment_query){.seq = 0, .generation = 2};
    query.generation = fixture_bounds(&fixture).generation + 1;
    CU_ASSERT_EQUAL(
        log_open_segment(fixture.log, &query, &segment), -BUS_ERR_NOT_LEADER_OR_FOLLOWER);

    query.generation--;
    CU_ASSERT_EQUAL_FATAL(log_open_segment(fixture.log, &query, &segment), 0);
    CU_ASSERT_EQUAL(segment.seq, 0);
    CU_ASSERT_EQUAL(segment.base_offset, 0);
    CU_ASSERT_FALSE(segment.writable);
    close(segment.fd);

    query.access = LOG_ACCESS_WRITE;
    CU_ASSERT_EQUAL_FATAL(log_open_segment(fixture.log, &query, &segment), 0);
    CU_ASSERT(segment.writable);
    close(segment.fd);

    query.seq = 1000;
    CU_ASSERT_EQUAL(log_open_segment(fixture.log, &query, &segment), -BUS_ERR_RESOURCE_NOT_FOUND);

    fixture_fini(&fixture);
}

/* A writer thread that holds the append lock until the test releases it. */
struct holder {
    struct shm_partition *mapping;
    pthread_barrier_t barrier;
    int status;
};

static void *
hold_lock(void *context)
{
    struct holder *holder = context;
    struct append_loan loan;
    holder->status = shm_loan_begin(holder->mapping, 200, deadline(), &loan);
    pthread_barrier_wait(&holder->barrier);
    pthread_barrier_wait(&holder->barrier);
    if (holder->status == APPEND_DONE) {
        memset(loan.bytes, 0x5a, 200);
        holder->status = shm_loan_commit(holder->mapping, &loan, 1);
    }
    return NULL;
}

/* A writer without membarrier() takes the bias for a holder, and reports a stall. */
static void
test_stall_ends_a_bias(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    storage_client_open(&fixture, &mapping, NULL);
    uint32_t generation = fixture_bounds(&fixture).generation;
    CU_ASSERT_EQUAL(!!(mapping.control->flags & SHM_FLAG_BIAS), bias_is_supported());

    if (unit_require(bias_register(), "the kernel does not provide membarrier()")) {
        CU_ASSERT_EQUAL(shm_partition_bias(&mapping), 0);
        CU_ASSERT_EQUAL(shm_lock(&mapping.control->append_lock, 0), SHM_LOCK_TIMED_OUT);
        CU_ASSERT_EQUAL(log_check_stall(fixture.log, generation), LOG_STALL_CLEARED);
        CU_ASSERT_EQUAL(mapping.control->append_lock, 0);
        CU_ASSERT_PTR_NULL(shm_bias_enter(mapping.control, mapping.bias));
        CU_ASSERT_EQUAL(fixture_bounds(&fixture).generation, generation);
    }

    shm_partition_fini(&mapping);
    fixture_fini(&fixture);
}

static void
test_evicts_a_stuck_writer(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    pthread_t thread;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    storage_client_open(&fixture, &mapping, NULL);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 100), APPEND_DONE);
    uint32_t generation = fixture_bounds(&fixture).generation;

    CU_ASSERT_EQUAL(log_check_stall(fixture.log, generation), LOG_STALL_CLEARED);
    CU_ASSERT_EQUAL(log_check_stall(fixture.log, generation - 1), LOG_STALL_CLEARED);

    struct holder holder = {.mapping = &mapping};
    pthread_barrier_init(&holder.barrier, NULL, 2);
    pthread_create(&thread, NULL, hold_lock, &holder);
    pthread_barrier_wait(&holder.barrier);

    CU_ASSERT_EQUAL(log_check_stall(fixture.log, generation), LOG_STALL_WAIT);
    int rc = LOG_STALL_WAIT;
    for (int64_t until_ns = deadline(); rc == LOG_STALL_WAIT && clock_mono_ns() < until_ns;)
        rc = log_check_stall(fixture.log, generation);
    CU_ASSERT_EQUAL(rc, LOG_STALL_EVICTED);
    CU_ASSERT_EQUAL(log_check_stall(fixture.log, generation), LOG_STALL_CLEARED);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).generation, generation + 1);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 1);

    /* The evicted writer continues, and tries to commit its loan. */
    pthread_barrier_wait(&holder.barrier);
    pthread_join(thread, NULL);
    pthread_barrier_destroy(&holder.barrier);
    CU_ASSERT_EQUAL(holder.status, -BUS_ERR_EVICTED);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_FENCED);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 2);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);
    CU_ASSERT_EQUAL(fixture_shm_objects(&fixture), 1);
    CU_ASSERT_EQUAL(log_flush(fixture.log, 2, deadline()), LOG_FLUSHED);
    shm_partition_fini(&mapping);

    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);

    fixture_fini(&fixture);
}

/* The deadline has already passed, so any wait for the lock would time out. */
static void
test_flush_never_waits_for_a_client(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    storage_client_open(&fixture, &mapping, NULL);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 100), APPEND_DONE);

    atomic_store(&mapping.control->flush_lock, 1);
    CU_ASSERT_EQUAL(log_flush(fixture.log, 1, 0), LOG_FLUSHED);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).durable_offset, 1);
    CU_ASSERT_EQUAL(atomic_load(&mapping.control->flush_lock), 0);
    CU_ASSERT_EQUAL(fixture.log->evictions, 0);

    shm_partition_fini(&mapping);
    fixture_fini(&fixture);
}

static void
test_broker_append_evicts(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    pthread_t thread;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    storage_client_open(&fixture, &mapping, NULL);
    struct holder holder = {.mapping = &mapping};
    pthread_barrier_init(&holder.barrier, NULL, 2);
    pthread_create(&thread, NULL, hold_lock, &holder);
    pthread_barrier_wait(&holder.barrier);

    size_t bytes;
    void *batch = fixture_batch(1, 10, 1, &bytes);
    struct append_batch append = {.bytes = batch, .size_bytes = bytes, .offset_count = 1};
    struct append_result result;
    int rc = log_append(fixture.log, &append, 0, &result);
    CU_ASSERT_EQUAL(rc, LOG_APPEND_BUSY);
    for (int64_t until_ns = deadline(); rc == LOG_APPEND_BUSY && clock_mono_ns() < until_ns;)
        rc = log_append(fixture.log, &append, 0, &result);
    CU_ASSERT_EQUAL(rc, LOG_APPENDED);
    CU_ASSERT_EQUAL(result.base_offset, 0);
    free(batch);

    pthread_barrier_wait(&holder.barrier);
    pthread_join(thread, NULL);
    pthread_barrier_destroy(&holder.barrier);

    struct log_usage usage;
    log_usage(fixture.log, &usage);
    CU_ASSERT_EQUAL(usage.evictions, 1);

    shm_partition_fini(&mapping);
    fixture_fini(&fixture);
}

static void
test_delete(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    storage_client_open(&fixture, &mapping, NULL);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);

    CU_ASSERT_EQUAL(log_delete(&fixture.log), 0);
    CU_ASSERT_PTR_NULL(fixture.log);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_FALSE(log_exists(fixture.manager, &fixture.options));
    CU_ASSERT_EQUAL(fixture_shm_objects(&fixture), 0);
    CU_ASSERT_EQUAL(fixture.checkpoint_count, 0);
    CU_ASSERT_EQUAL(log_remove(fixture.manager, &fixture.options), 0);
    shm_partition_fini(&mapping);

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 0);

    fixture_fini(&fixture);
}

static void
test_memory_topic(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    fixture.options.flags = SHM_FLAG_MEMORY;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 3, 100, 1);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).durable_offset, 3);
    CU_ASSERT_EQUAL(fixture_size(&fixture, first_log), -1);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 3);

    CU_ASSERT_EQUAL(log_manager_final_flush(fixture.manager, 1000), 0);
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).start_offset, 3);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 3);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 3);

    CU_ASSERT_EQUAL(log_delete(&fixture.log), 0);
    fixture_fini(&fixture);
}

static void
test_open_is_quiet(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture.wakeups, 0);
    fixture_fini(&fixture);
}

static void
test_watch(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    struct wait_set set;
    struct log_watch *handle;
    wait_init(&set);
    CU_ASSERT_EQUAL_FATAL(log_watch(fixture.log, &set, &handle), 0);
    CU_ASSERT_EQUAL_FATAL(set.count, 1);

    /* A sleep would also end by its timeout, so check the futex word instead. */
    wait_begin(&set);
    fixture_append(&fixture, 1, 10, 1);
    CU_ASSERT_NOT_EQUAL(atomic_load(set.entries[0].word), set.entries[0].seen);

    log_unwatch(&handle);
    CU_ASSERT_PTR_NULL(handle);
    log_unwatch(&handle);

    set.count = WAIT_WORDS_MAX;
    CU_ASSERT_EQUAL(log_watch(fixture.log, &set, &handle), -BUS_ERR_LIMIT_REACHED);

    fixture_fini(&fixture);
}

static void
test_data_dir(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);

    struct log_manager *second = NULL;
    struct log_manager_options options = {.data_dir = fixture.data_dir};
    CU_ASSERT_EQUAL(log_manager_open(&options, &second), -BUS_ERR_DATA_LOCKED);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), fixture.data_dir));
    log_manager_close(&fixture.manager);

    static const struct {
        const char *text;
        int rc;
    } cases[] = {{"shmbus-data 4\ninstance ", -BUS_ERR_DATA_VERSION},
        {"shmbus-data 1\ninstance 12", -BUS_ERR_INVALID_FORMAT},
        {"shmbus-data 1\n", -BUS_ERR_INVALID_FORMAT}, {"", -BUS_ERR_INVALID_FORMAT},
        {"shmbus-data 0\ninstance 0123456789abcdef0123456789abcdef", -BUS_ERR_INVALID_FORMAT},
        {"shmbus-data 1\ninstance 0123456789abcdef0123456789abcdef\n", -BUS_ERR_DATA_VERSION},
        {"shmbus-data 3\ninstance 0123456789abcdef0123456789abcdef\n", 0}};
    char path[128];
    snprintf(path, sizeof path, "%s/format", fixture.data_dir);

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        FILE *file = fopen(path, "w");
        fputs(cases[i].text, file);
        fclose(file);
        CU_ASSERT_EQUAL(log_manager_open(&options, &second), cases[i].rc);
        if (cases[i].rc < 0)
            CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), fixture.data_dir));
        log_manager_close(&second);
    }

    fixture_fini(&fixture);
}

/* State shared by the threads that use a log concurrently until the appender is done. */
struct stress {
    struct storage_fixture *fixture;
    _Atomic bool done;
    _Atomic int errors;
};

static void *
stress_maintenance(void *context)
{
    struct stress *stress = context;
    while (!atomic_load(&stress->done))
        log_manager_maintain(stress->fixture->manager, true);
    return NULL;
}

static void *
stress_flusher(void *context)
{
    struct stress *stress = context;
    while (!atomic_load(&stress->done))
        stress->errors += log_manager_flush(stress->fixture->manager) != 0;
    return NULL;
}

static void *
stress_waiter(void *context)
{
    struct stress *stress = context;
    while (!atomic_load(&stress->done)) {
        struct log_bounds bounds;
        struct log_attachment attachment;
        stress->errors += log_bounds(stress->fixture->log, &bounds) != 0;
        stress->errors +=
            log_flush(stress->fixture->log, bounds.end_offset, deadline()) != LOG_FLUSHED;
        stress->errors += log_attach(stress->fixture->log, LOG_ACCESS_WRITE, &attachment) != 0;
        log_attachment_close(&attachment);
    }
    return NULL;
}

/* Reads the whole log in order, repeatedly. */
static void *
stress_reader(void *context)
{
    struct stress *stress = context;
    struct log_read_options options = {.max_bytes = 50000, .at_least_one = true};
    while (!atomic_load(&stress->done)) {
        struct log_slice slice;
        stress->errors += log_read(stress->fixture->log, &options, &slice) != LOG_READ_OK;
        stress->errors += slice.bytes > 0 && slice.first_offset != options.offset;
        options.offset = slice.bytes > 0 ? slice.next_offset : 0;
        log_slice_release(&slice);
    }
    return NULL;
}

static void
test_stress(void)
{
    enum { BATCHES = 400 };
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    struct stress stress = {.fixture = &fixture};
    void *(*const workers[])(void *) = {
        stress_maintenance, stress_flusher, stress_waiter, stress_reader};
    pthread_t threads[4];
    for (int i = 0; i < 4; i++)
        pthread_create(&threads[i], NULL, workers[i], &stress);

    for (int i = 0; i < BATCHES; i++) {
        int64_t offset = -1; /* retry while maintenance is preallocating */
        for (int64_t until_ns = deadline(); offset == -1 && clock_mono_ns() < until_ns;)
            offset = fixture_append(&fixture, 1, 9000, 1000 + i);
        CU_ASSERT_EQUAL(offset, i);
    }

    atomic_store(&stress.done, true);
    for (int i = 0; i < 4; i++)
        pthread_join(threads[i], NULL);

    CU_ASSERT_EQUAL(stress.errors, 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), BATCHES);

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), BATCHES);

    fixture_fini(&fixture);
}

static void
test_append_to_deleted_segment(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 0);
    fixture_restart(&fixture); /* so that the segment is not mapped */
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(unlink(fixture_path(&fixture, "00000000000000000000.log")), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), -BUS_ERR_PARTITION_OFFLINE);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 1);

    fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"a new log is empty", test_empty},
    {"appended batches can be read", test_append_and_read},
    {"a read respects max_bytes", test_read_limits},
    {"oversized batches are rejected", test_sizes_rejected},
    {"a full segment is rolled, renamed, indexed and trimmed", test_rolls},
    {"a segment is rolled by age", test_roll_by_age},
    {"records are found by timestamp", test_find_by_time},
    {"timestamp lookups handle out-of-order records", test_find_time_after_late_records},
    {"the max-timestamp lookup ignores deleted records", test_max_time_ignores_deleted_records},
    {"leader epochs are tracked and persisted", test_epochs},
    {"an epoch that was not saved is found after a crash", test_unsaved_epoch},
    {"so is one that replaces the only saved epoch", test_replaced_epoch},
    {"so is one that cannot be saved", test_unsavable_epoch},
    {"a large batch waits while maintenance delays larger segments",
        test_growth_during_maintenance},
    {"DeleteRecords advances the log start offset", test_delete_records},
    {"a durable read stops at the durable offset", test_durable_and_isolation},
    {"reads stop at the high watermark", test_high_watermark},
    {"readers get read-only descriptors", test_attach},
    {"an attach notices a control page that is one byte short", test_attach_to_short_control_page},
    {"a direct writer appends and rolls", test_direct_writer},
    {"segments are opened by offset and by sequence number", test_segment_by_offset_and_number},
    {"a stalled writer is evicted and its late write is never visible", test_evicts_a_stuck_writer},
    {"a report of a stall ends an idle bias without an eviction", test_stall_ends_a_bias},
    {"an append via the broker evicts a stalled writer", test_broker_append_evicts},
    {"a flush never waits for a client's flush lock", test_flush_never_waits_for_a_client},
    {"clients see that a partition was deleted", test_delete},
    {"a memory topic survives a restart but not a reboot", test_memory_topic},
    {"opening an idle log starts no pass over all logs", test_open_is_quiet},
    {"an append that finds its segment deleted can be retried", test_append_to_deleted_segment},
    {"a watch sees an append", test_watch},
    {"maintenance, flushes, reads and appends run concurrently", test_stress},
    {"the data directory is locked and versioned", test_data_dir},
    {NULL, NULL},
};

void
register_log(void)
{
    unit_register("log", cases);
}
