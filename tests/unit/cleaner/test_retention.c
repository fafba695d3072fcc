/* SPDX-License-Identifier: Apache-2.0
 * Tests of retention on a real log: the start offset and the deletion of files.
 */
#include "base/buf.h"
#include "base/clock.h"
#include "base/err.h"
#include "storage/log/log_internal.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

/* Sets up a log with cleanup.policy=delete and `segments` closed segments. */
static void
set_up(struct cleaner_fixture *fixture, int segments)
{
    cleaner_fixture_init(fixture, 1);
    fixture->cleanup.compact = false;
    fixture->cleanup.delete_enabled = true;
    fixture->storage.options.flags &= ~(uint32_t)SHM_FLAG_COMPACTED;
    cleaner_fixture_open(fixture);
    for (int i = 0; i < segments; i++) {
        cleaner_fixture_roll(fixture);
        fixture->now_ms += 1000;
    }
}

static void
configure(struct cleaner_fixture *fixture)
{
    fixture->storage.options.cleanup = fixture->cleanup;
    log_configure(fixture->storage.log, &fixture->storage.options);
    /* Make the next retention check due. */
    fixture->storage.log->maintenance.retention_checked_ms = -1;
}

static int64_t
start_of(struct cleaner_fixture *fixture)
{
    return fixture_bounds(&fixture->storage).start_offset;
}

static void
test_by_size(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 5);
    CU_ASSERT_EQUAL(start_of(&fixture), 0);
    int files = fixture_count(&fixture.storage, ".log");

    fixture.cleanup.retention_bytes = 30000;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);

    int64_t start = start_of(&fixture);
    CU_ASSERT(start > 0);
    CU_ASSERT(fixture_count(&fixture.storage, ".log") < files);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, false), fixture.count - start);
    CU_ASSERT_EQUAL(fixture_read(&fixture.storage, start - 1), -BUS_ERR_OFFSET_OUT_OF_RANGE);

    struct shm_control *control = fixture_control(&fixture.storage);
    CU_ASSERT_EQUAL(control->log_start_offset, start);
    munmap(control, SHM_PAGE_BYTES);

    cleaner_fixture_restart(&fixture);
    CU_ASSERT_EQUAL(start_of(&fixture), start);
    cleaner_fixture_reboot(&fixture);
    CU_ASSERT_EQUAL(start_of(&fixture), start);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, false), fixture.count - start);

    cleaner_fixture_fini(&fixture);
}

/** An unreadable segment does not stop retention, and is deleted in its turn. */
static void
test_unreadable(void)
{
    struct cleaner_fixture fixture;
    struct stat status;
    set_up(&fixture, 5);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT_EQUAL_FATAL(
        stat(fixture_path(&fixture.storage, "00000000000000000000.log"), &status), 0);

    cleaner_fixture_restart(&fixture);
    fixture_disk.bad_inode = status.st_ino;
    cleaner_fixture_maintain(&fixture);

    fixture.cleanup.retention_bytes = 30000;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    fixture_disk.bad_inode = 0;
    CU_ASSERT(start_of(&fixture) > 0);

    cleaner_fixture_fini(&fixture);
}

/** An idle topic is emptied too: its active segment is rolled once all its records have expired. */
static void
test_idle(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 0);
    cleaner_fixture_append_random(&fixture);

    fixture.cleanup.retention_ms = INT64_MAX / 2;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture.storage.log->count, 1);

    fixture.cleanup.retention_ms = 1000;
    fixture.now_ms += 2000;
    for (int checks = 0; checks < 2; checks++) { /* one check rolls it, the next deletes it */
        configure(&fixture);
        cleaner_fixture_maintain(&fixture);
    }
    CU_ASSERT_EQUAL(start_of(&fixture), fixture.count);

    cleaner_fixture_fini(&fixture);
}

static void
roll_unflushed(struct cleaner_fixture *fixture)
{
    struct batch_spec filler = {
        .records = 1, .first_key = MODEL_KEYS - 1, .value_size = 3000, .producer_id = -1};
    int64_t base = fixture_active_segment(&fixture->storage)->base_offset;
    while (fixture_active_segment(&fixture->storage)->base_offset == base) {
        cleaner_fixture_append(fixture, &filler);
        fixture_maintain(&fixture->storage);
    }
}

/** Deleting segments that were never flushed does not block the flush of later ones. */
static void
test_faster_than_flush(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 0);
    for (int i = 0; i < 4; i++)
        roll_unflushed(&fixture);

    fixture.cleanup.retention_bytes = 0;
    configure(&fixture);
    fixture_maintain(&fixture.storage);
    CU_ASSERT(start_of(&fixture) > 0);
    CU_ASSERT(start_of(&fixture) > fixture_bounds(&fixture.storage).durable_offset);

    CU_ASSERT_EQUAL(
        log_flush(fixture.storage.log, fixture.count, clock_mono_ns() + INT64_C(60000000000)),
        LOG_FLUSHED);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture.storage).durable_offset, fixture.count);

    cleaner_fixture_fini(&fixture);
}

/** A deleted segment is not flushed. If a power loss leaves a part of it, later records survive. */
static void
test_deleted_segment_is_torn(void)
{
    struct cleaner_fixture fixture;
    int64_t start;
    set_up(&fixture, 0);
    for (int i = 0; i < 3; i++)
        roll_unflushed(&fixture);
    int64_t offset = fixture.storage.log->segments[1]->base_offset;
    CU_ASSERT_EQUAL(log_delete_records(fixture.storage.log, offset, &start), 0);

    fixture_reboot(&fixture.storage);
    CU_ASSERT_EQUAL(truncate(fixture_path(&fixture.storage, "00000000000000000000.log"), 5000), 0);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture.storage), 0);

    CU_ASSERT_EQUAL(fixture_read_all(&fixture.storage, offset), fixture.count);

    cleaner_fixture_fini(&fixture);
}

/**
 * A delayed flush may request a segment far before the tail. It must find that segment as long as
 * it exists, or it would skip it.
 */
static void
test_flush_finds_old_segments(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 0);
    for (int i = 0; i < SHM_SLOTS + 2; i++)
        roll_unflushed(&fixture);

    struct shm_source source = log_source_unlocked(fixture.storage.log);
    struct shm_segment *segment = NULL;
    uint32_t position;
    CU_ASSERT_EQUAL_FATAL(source.open(source.context, 0, -1, &segment, &position), 0);
    CU_ASSERT_EQUAL(segment->base_offset, 0);

    shm_segment_unref(&segment);
    cleaner_fixture_fini(&fixture);
}

static void
test_by_age(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 5);

    fixture.cleanup.retention_ms = 100000;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(start_of(&fixture), 0);

    fixture.now_ms += 98000;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    int64_t start = start_of(&fixture);
    CU_ASSERT(start > 0 && start < fixture.count);

    /* One pass rolls the expired active segment, and the next deletes it. */
    fixture.now_ms += 10000000;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT(start_of(&fixture) > start);
    CU_ASSERT_EQUAL(start_of(&fixture), fixture_active_segment(&fixture.storage)->base_offset);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, false), fixture.count - start_of(&fixture));

    cleaner_fixture_fini(&fixture);
}

/* No file is deleted unless the new start offset has been saved. */
static void
test_checkpoint_fails(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 5);
    int files = fixture_count(&fixture.storage, ".log");

    fixture.storage.save_fails = true;
    fixture.cleanup.retention_bytes = 0;
    configure(&fixture);
    fixture_maintain(&fixture.storage);
    CU_ASSERT_EQUAL(start_of(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_count(&fixture.storage, ".log"), files);

    fixture.storage.save_fails = false;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT(start_of(&fixture) > 0);

    cleaner_fixture_fini(&fixture);
}

/* On a full disk no index can be written, but retention must still run to free space. */
static void
test_without_indexes(void)
{
    struct cleaner_fixture fixture;
    char name[FILES_NAME_BYTES_MAX];
    set_up(&fixture, 5);

    /* A directory in the place of the index file makes every write to the index fail. */
    files_name(name, fixture_active_segment(&fixture.storage)->base_offset, ".index");
    unlink(fixture_path(&fixture.storage, name));
    CU_ASSERT_EQUAL_FATAL(mkdir(fixture_path(&fixture.storage, name), 0700), 0);
    struct batch_spec batch = {.records = 1, .first_key = 1, .value_size = 3000, .producer_id = -1};
    for (int i = 0; i < 3; i++)
        cleaner_fixture_append(&fixture, &batch);

    fixture.cleanup.retention_bytes = 0;
    configure(&fixture);
    bool more;
    CU_ASSERT(log_maintain(fixture.storage.log, &more) < 0);
    CU_ASSERT_EQUAL(start_of(&fixture), fixture_active_segment(&fixture.storage)->base_offset);

    rmdir(fixture_path(&fixture.storage, name));
    cleaner_fixture_maintain(&fixture);
    cleaner_fixture_fini(&fixture);
}

/* A file that cannot be deleted does not prevent the deletion of others. */
static void
test_undeletable_file(void)
{
    struct cleaner_fixture fixture;
    char name[FILES_NAME_BYTES_MAX];
    set_up(&fixture, 5);

    files_name(name, fixture.storage.log->segments[1]->base_offset, ".log");
    unlink(fixture_path(&fixture.storage, name));
    CU_ASSERT_EQUAL_FATAL(mkdir(fixture_path(&fixture.storage, name), 0700), 0);

    fixture.cleanup.retention_bytes = 0;
    configure(&fixture);
    fixture_maintain(&fixture.storage);

    /* What remains is the undeletable file, the active segment, and possibly a spare. */
    CU_ASSERT_EQUAL(fixture_count(&fixture.storage, ".log"), fixture.storage.log->spare ? 3 : 2);

    rmdir(fixture_path(&fixture.storage, name));
    cleaner_fixture_fini(&fixture);
}

/* A reader can keep using a deleted segment that it has open. */
static void
test_reader_keeps_its_file(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 3);
    struct log_read_options options = {.offset = 0, .max_bytes = 10000, .at_least_one = true};
    struct log_slice slice;
    CU_ASSERT_EQUAL_FATAL(log_read(fixture.storage.log, &options, &slice), LOG_READ_OK);

    fixture.cleanup.retention_bytes = 0;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT(start_of(&fixture) > 0);

    struct buf bytes;
    buf_init(&bytes);
    CU_ASSERT_EQUAL(log_slice_copy(&slice, &bytes), 0);
    CU_ASSERT_EQUAL(bytes.length, slice.bytes);

    buf_fini(&bytes);
    log_slice_release(&slice);
    cleaner_fixture_fini(&fixture);
}

/* With cleanup.policy=compact,delete, both policies apply to the same log. */
static void
test_both_policies(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 2);
    fixture.cleanup.delete_enabled = true;
    cleaner_fixture_open(&fixture);
    for (int i = 0; i < 6; i++) {
        struct batch_spec batch = {
            .records = 8, .first_key = i, .value_size = 200, .producer_id = -1};
        for (int n = 0; n < 12; n++)
            cleaner_fixture_append(&fixture, &batch);
        cleaner_fixture_roll(&fixture);
        fixture.now_ms += 1000;
    }

    cleaner_fixture_run(&fixture);
    cleaner_fixture_check(&fixture, true);

    fixture.cleanup.retention_bytes = 0;
    configure(&fixture);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(start_of(&fixture), fixture_active_segment(&fixture.storage)->base_offset);

    cleaner_fixture_reboot(&fixture);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(fixture_count(&fixture.storage, ".clean"), 0);
    CU_ASSERT(fixture_read_all(&fixture.storage, start_of(&fixture)) == fixture.count);

    cleaner_fixture_fini(&fixture);
}

static void
test_closed_segments(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 0);
    CU_ASSERT_FALSE(log_cleanup_is_due(fixture.storage.manager, &fixture.storage.options));

    cleaner_fixture_roll(&fixture);
    CU_ASSERT_TRUE(log_cleanup_is_due(fixture.storage.manager, &fixture.storage.options));

    cleaner_fixture_fini(&fixture);
}

/* The checkpoint has the age of a closed log's only segment. */
static void
test_closed_log_and_the_clock(void)
{
    struct cleaner_fixture fixture;
    set_up(&fixture, 0);
    cleaner_fixture_append_key(&fixture, 1, 100);
    struct log_manager *manager = fixture.storage.manager;
    struct log_options *options = &fixture.storage.options;

    CU_ASSERT_TRUE(log_cleanup_is_due(manager, options)); /* to be dated */
    CU_ASSERT_EQUAL(log_manager_flush(manager), 0);

    /* Either retention.ms or segment.ms makes cleanup due, once the age exceeds it. */
    options->segment_ms = options->cleanup.retention_ms = 1000;
    fixture.now_ms += 1000;
    CU_ASSERT_FALSE(log_cleanup_is_due(manager, options));

    fixture.now_ms += 1;
    options->segment_ms = 2000;
    CU_ASSERT_TRUE(log_cleanup_is_due(manager, options));

    options->cleanup.retention_ms = -1;
    CU_ASSERT_FALSE(log_cleanup_is_due(manager, options));
    options->segment_ms = 1000;
    CU_ASSERT_TRUE(log_cleanup_is_due(manager, options));

    cleaner_fixture_fini(&fixture);
}

enum { DAY_MS = 86400000, SLACK_MS = 600000 };

/* The partitions of a topic get their first records together, but should not roll together. */
static void
test_jitter(void)
{
    struct log_options options = {.segment_ms = 9 * DAY_MS, .topic_id = "of the test"};
    CU_ASSERT_EQUAL(log_segment_ms(&options, 0), 9 * DAY_MS);

    options.segment_jitter_ms = 2 * DAY_MS;
    int64_t min_ms = INT64_MAX, max_ms = 0;
    for (; options.partition < 100; options.partition++) {
        int64_t ms = log_segment_ms(&options, 0);
        min_ms = ms < min_ms ? ms : min_ms;
        max_ms = ms > max_ms ? ms : max_ms;
    }
    CU_ASSERT(min_ms > 7 * DAY_MS && min_ms < 8 * DAY_MS);
    CU_ASSERT(max_ms <= 9 * DAY_MS && max_ms > 8 * DAY_MS);

    /* The jitter is capped at segment.ms. */
    options.segment_jitter_ms = INT64_MAX;
    CU_ASSERT(log_segment_ms(&options, 0) > 0);
}

static void
test_jitter_closes(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    fixture.options.segment_ms = 9 * DAY_MS;
    fixture.options.segment_jitter_ms = 2 * DAY_MS;
    /* Choose a partition whose jitter is at least a day. */
    while (log_segment_ms(&fixture.options, 0) > 8 * DAY_MS && fixture.options.partition < 100)
        fixture.options.partition++;
    int64_t own_ms = log_segment_ms(&fixture.options, 0);
    CU_ASSERT_FATAL(own_ms <= 8 * DAY_MS);

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);
    fixture_maintain(&fixture);

    for (int old = 0; old < 2; old++) {
        struct log_usage usage;
        fixture.log->arrivals.entries[0].time_ms =
            clock_wall_ms() - own_ms + (old ? -SLACK_MS : SLACK_MS);
        fixture_maintain(&fixture);
        log_usage(fixture.log, &usage);
        CU_ASSERT_EQUAL(usage.segments, 1 + old);
    }

    fixture_fini(&fixture);
}

void
register_retention(void)
{
    static const struct unit_case cases[] = {
        {"retention by size persists across restarts", test_by_size},
        {"unreadable segments are deleted too", test_unreadable},
        {"the last segment of an idle topic is deleted", test_idle},
        {"retention may overtake the flush", test_faster_than_flush},
        {"a torn deleted segment does not end the log", test_deleted_segment_is_torn},
        {"a delayed flush finds old segments", test_flush_finds_old_segments},
        {"retention by age never deletes the active segment", test_by_age},
        {"nothing is deleted before the start offset is saved", test_checkpoint_fails},
        {"retention runs even if indexes cannot be written", test_without_indexes},
        {"an undeletable file does not block the others", test_undeletable_file},
        {"a reader keeps its file", test_reader_keeps_its_file},
        {"compaction and retention work together", test_both_policies},
        {"a log with a closed segment is due for cleanup", test_closed_segments},
        {"the age of a closed log is corrected for clock jumps", test_closed_log_and_the_clock},
        {"segment.jitter.ms spreads the roll times", test_jitter},
        {"a segment rolls at its jittered age", test_jitter_closes},
        {NULL, NULL},
    };
    unit_register("retention", cases);
}
