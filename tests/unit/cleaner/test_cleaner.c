/* SPDX-License-Identifier: Apache-2.0
 * Tests of compaction against a model. For failing swaps, see test_segment_swap.c and
 * test_cleaner_crashes.c.
 */
#include "base/clock.h"
#include "base/err.h"
#include "record/batch_iter.h"
#include "record/codec.h"
#include "storage/cleaner/job.h"
#include "storage/log/compaction_private.h"
#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "storage/manager/shortage.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

static const char first_log[] = "00000000000000000000.log";

static void
test_last_value(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 1);
    cleaner_fixture_open(&fixture);
    for (int i = 0; i < 200; i++)
        cleaner_fixture_append_key(&fixture, i % 10, 300);
    cleaner_fixture_roll(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, true), fixture.count);
    int files = fixture_count(&fixture.storage, ".log");

    cleaner_fixture_run(&fixture);

    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT(status.clean_offset > 190);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT(status.bytes_after < status.bytes_before / 4);
    CU_ASSERT(status.records_dropped > 150);
    CU_ASSERT_STRING_EQUAL(status.failure, "");
    CU_ASSERT_EQUAL(status.state, LOG_COMPACTION_IDLE);
    CU_ASSERT(cleaner_fixture_check(&fixture, true) < 60);
    CU_ASSERT(fixture_count(&fixture.storage, ".log") < files);
    CU_ASSERT_EQUAL(fixture_count(&fixture.storage, ".clean"), 0);

    /* Nothing is dirty, so there is no second run. */
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);

    cleaner_fixture_fini(&fixture);
}

/* Appends `kib` KiB of updates of one key. Returns true if maintenance then rolls the log. */
static bool
rolls_after(struct cleaner_fixture *fixture, int kib)
{
    int64_t base_offset = fixture_active_segment(&fixture->storage)->base_offset;
    for (int i = 0; i < kib / 4; i++)
        cleaner_fixture_append_key(fixture, 1, 4000);
    cleaner_fixture_maintain(fixture);
    return fixture_active_segment(&fixture->storage)->base_offset != base_offset;
}

static void
test_rolls_for_compaction(void)
{
    enum { COMPACTED, NOT_COMPACTED, STATE_LOG };
    for (int kind = COMPACTED; kind <= STATE_LOG; kind++) {
        struct cleaner_fixture fixture;
        cleaner_fixture_init(&fixture, 1);
        fixture.storage.options.segment_bytes = 64 << 20;
        fixture.storage.options.is_state_log = kind == STATE_LOG;
        fixture.cleanup.compact = kind != NOT_COMPACTED;
        cleaner_fixture_open(&fixture);

        CU_ASSERT_FALSE(rolls_after(&fixture, 900));
        CU_ASSERT_EQUAL(rolls_after(&fixture, 1100), kind == COMPACTED);

        /* The closed segments count, also after a restart, until compaction has shrunk them. */
        if (kind == COMPACTED) {
            cleaner_fixture_restart(&fixture);
            CU_ASSERT_FALSE(rolls_after(&fixture, 1500));
            cleaner_fixture_run(&fixture);
            CU_ASSERT(cleaner_fixture_check(&fixture, true) <= 2);
        }
        cleaner_fixture_fini(&fixture);
    }
}

/* Returns the base offset of the first batch that a read at `offset` finds, or an error. */
static int64_t
first_offset_from(struct log *log, int64_t offset)
{
    const struct log_read_options options = {
        .offset = offset, .max_bytes = 1, .isolation = LOG_READ_END, .at_least_one = true};
    struct log_slice slice;
    int rc = log_read(log, &options, &slice);
    int64_t first_offset = rc < 0 ? rc : slice.first_offset;
    log_slice_release(&slice);
    return first_offset;
}

static void
test_offset_corrupt_within_gap(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 1);
    cleaner_fixture_open(&fixture);
    /* Of these records, only those at offsets 5 and 16 survive. */
    for (int i = 0; i <= 16; i++)
        cleaner_fixture_append_key(&fixture, i == 5 ? 1 : 2, 10);
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);

    int fd = open(fixture_path(&fixture.storage, first_log), O_RDONLY | O_CLOEXEC);
    for (int bit = 56; bit < 60; bit++) { /* offset 5 becomes 4, 7, 1 and 13 */
        for (int is_corrupt = 1; is_corrupt >= 0; is_corrupt--) {
            uint8_t bytes[512];
            struct batch_iter it;
            fixture_flip_bit(&fixture.storage, first_log, bit);
            int64_t expected = is_corrupt ? -BUS_ERR_CORRUPT_MESSAGE : 5;
            CU_ASSERT_EQUAL(first_offset_from(fixture.storage.log, 5), expected);
            CU_ASSERT_EQUAL(first_offset_from(fixture.storage.log, 16), 16);

            ssize_t n = pread(fd, bytes, sizeof bytes, 0);
            CU_ASSERT_FATAL(n > 0);
            CU_ASSERT_EQUAL(batch_iter_init_plain(&it, bytes, (size_t)n), !is_corrupt);
        }
    }

    close(fd);
    cleaner_fixture_fini(&fixture);
}

static void
test_tombstones_take_two_passes(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 2);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 1, 100);
    cleaner_fixture_append_key(&fixture, 1, -1);
    cleaner_fixture_roll(&fixture);

    cleaner_fixture_run(&fixture);
    cleaner_fixture_check(&fixture, true);
    CU_ASSERT_FALSE(fixture.records[0].present);
    CU_ASSERT_TRUE(fixture.records[1].present);

    /* The tombstone is kept just before its horizon and removed at it. */
    fixture.now_ms += 999;
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);
    cleaner_fixture_check(&fixture, true);
    CU_ASSERT_TRUE(fixture.records[1].present);

    fixture.now_ms += 1;
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);
    cleaner_fixture_check(&fixture, true);
    CU_ASSERT_FALSE(fixture.records[1].present);

    cleaner_fixture_fini(&fixture);
}

static void
test_keyless_records_are_removed(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 3);
    cleaner_fixture_open(&fixture);
    struct batch_spec batch = {
        .records = 3, .first_key = 1, .value_size = 10, .producer_id = -1, .no_keys = true};
    cleaner_fixture_append(&fixture, &batch);
    cleaner_fixture_roll(&fixture);

    cleaner_fixture_run(&fixture);
    cleaner_fixture_check(&fixture, true);
    CU_ASSERT_FALSE(fixture.records[0].present);

    cleaner_fixture_fini(&fixture);
}

static void
test_last_producer_batch_is_kept(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 4);
    cleaner_fixture_open(&fixture);

    for (int i = 0; i < 20; i++) {
        struct batch_spec batch = {
            .records = 2, .first_key = 5, .value_size = 50, .producer_id = i % 2 ? 700 : 800};
        cleaner_fixture_append(&fixture, &batch);
    }
    for (int i = 0; i < 3; i++)
        cleaner_fixture_append_key(&fixture, 5 + i, 10);
    cleaner_fixture_roll(&fixture);

    cleaner_fixture_run(&fixture);
    cleaner_fixture_check(&fixture, true);

    /* One for each producer, and perhaps one at the end of the segment. */
    int empty = cleaner_fixture_empty_batches(&fixture);
    CU_ASSERT(empty == 2 || empty == 3);

    /* After a restart no batch is verified, and the budget allows verifying only one. */
    cleaner_fixture_restart(&fixture);
    size_t check_bytes;
    struct log_read_options options = {
        .max_bytes = 1, .at_least_one = true, .verify_budget = &check_bytes};
    struct log_slice slice;
    for (int skip = 0; skip < 2; skip++) {
        options.skip_empty = skip;
        check_bytes = 1;
        CU_ASSERT_EQUAL_FATAL(log_read(fixture.storage.log, &options, &slice), LOG_READ_OK);
        CU_ASSERT_EQUAL(slice.has_records, options.skip_empty);
        log_slice_release(&slice);
    }

    /* Producer expiration goes by the time of arrival. */
    fixture.config.producer_expiration_ms = 86400000;
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);
    CU_ASSERT(cleaner_fixture_empty_batches(&fixture) >= 2);

    /* Producers that are inactive for too long expire. */
    fixture.config.producer_expiration_ms = 0;
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);
    cleaner_fixture_check(&fixture, true);
    CU_ASSERT(cleaner_fixture_empty_batches(&fixture) <= 1);

    cleaner_fixture_fini(&fixture);
}

static void
test_slice_ends_before_empty_batch(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 4);
    cleaner_fixture_open(&fixture);
    /* The batches at offsets 1 and 2 will be empty: their records are superseded, but each is the
     * last batch of its producer. */
    cleaner_fixture_append_key(&fixture, 4, 10);
    for (int id = 700; id < 703; id++) {
        struct batch_spec batch = {
            .records = 1, .first_key = 5, .value_size = 50, .producer_id = id};
        cleaner_fixture_append(&fixture, &batch);
    }
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_empty_batches(&fixture), 2);

    /* In the second round, the batches are verified, so a read may skip their headers. */
    for (int round = 0; round < 2; round++) {
        struct log_read_options options = {.max_bytes = 1 << 20, .skip_empty = true};
        for (int64_t kept = 0; kept <= 3; kept += 3) {
            struct log_slice slice;
            CU_ASSERT_EQUAL_FATAL(log_read(fixture.storage.log, &options, &slice), LOG_READ_OK);
            CU_ASSERT_EQUAL(slice.first_offset, kept);
            CU_ASSERT(kept > 0 || slice.next_offset == 1);
            options.offset = slice.next_offset;
            log_slice_release(&slice);
        }
    }

    cleaner_fixture_fini(&fixture);
}

static void
test_codecs(void)
{
    for (int codec = 0; codec < CODEC_COUNT; codec++) {
        struct cleaner_fixture fixture;
        if (!unit_require_codec(codec))
            continue;

        cleaner_fixture_init(&fixture, 5);
        cleaner_fixture_open(&fixture);
        for (int i = 0; i < 60; i++) {
            struct batch_spec batch = {.records = 7,
                .codec = codec,
                .first_key = i % 9,
                .value_size = 500,
                .producer_id = -1};
            cleaner_fixture_append(&fixture, &batch);
        }
        cleaner_fixture_roll(&fixture);

        cleaner_fixture_run(&fixture);
        cleaner_fixture_check(&fixture, true);
        CU_ASSERT(cleaner_fixture_status(&fixture).records_dropped > 300);
        /* The last batch is unchanged; the earlier ones were rewritten with fewer records. */
        CU_ASSERT(cleaner_fixture_codec_batches(&fixture, codec) > 1);

        cleaner_fixture_fini(&fixture);
    }
}

/* With more keys than the map holds, several passes reach the same result. */
static void
test_several_passes(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 6);
    fixture.config.dedupe_bytes = 1; /* the minimum size, which holds 57 keys */
    log_manager_configure(fixture.storage.manager, &fixture.config);
    cleaner_fixture_open(&fixture);

    for (int i = 0; i < 400; i++) {
        struct batch_spec batch = {
            .records = 3, .first_key = i % MODEL_KEYS, .value_size = 60, .producer_id = i + 1};
        cleaner_fixture_append(&fixture, &batch);
    }
    cleaner_fixture_roll(&fixture);

    cleaner_fixture_run(&fixture);
    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT(status.runs > 1);
    CU_ASSERT(status.clean_offset > 1100);
    /* The totals cover all passes. */
    CU_ASSERT_EQUAL(status.records_dropped, fixture.count - cleaner_fixture_check(&fixture, true));
    CU_ASSERT(status.bytes_before > 1200 * 60);

    cleaner_fixture_fini(&fixture);
}

/* With no duplicate keys and no segments to merge, nothing is written and no space is needed. */
static void
test_nothing_changes(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 22);
    cleaner_fixture_open(&fixture);
    /* Four records fit in a segment, so nine segments are closed. */
    for (int i = 0; i < 4 * 9 + 1; i++)
        cleaner_fixture_append_key(&fixture, i, 4000);
    cleaner_fixture_maintain(&fixture);

    fixture_disk.full_dir_inode = fixture_inode(fixture.storage.log, ".");
    cleaner_fixture_run(&fixture);
    fixture_disk.full_dir_inode = 0;

    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT_STRING_EQUAL(status.failure, "");
    CU_ASSERT_EQUAL(status.clean_offset, 4 * 9);

    /* Supersede the last record of the first segment. */
    cleaner_fixture_append_key(&fixture, 3, 4000);
    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).records_dropped, 1);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, true), fixture.count - 1);

    cleaner_fixture_fini(&fixture);
}

static void
test_lag(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 7);
    fixture.cleanup.min_lag_ms = 500;
    cleaner_fixture_open(&fixture);
    for (int i = 0; i < 200; i++)
        cleaner_fixture_append_key(&fixture, i % 3, 300);
    cleaner_fixture_roll(&fixture);

    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 0);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, true), fixture.count);

    fixture.now_ms += 600;
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);
    cleaner_fixture_check(&fixture, true);

    cleaner_fixture_fini(&fixture);
}

static void
test_requested(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 8);
    fixture.cleanup.dirty_ratio = 1;
    cleaner_fixture_open(&fixture);
    for (int i = 0; i < 20; i++)
        cleaner_fixture_append_key(&fixture, 3, 100);

    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 0);

    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).state, LOG_COMPACTION_REQUESTED);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).state, LOG_COMPACTION_IDLE);
    /* The request rolled the active segment. */
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, true), 1);

    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).state, LOG_COMPACTION_IDLE);

    fixture.cleanup.compact = false;
    fixture.storage.options.cleanup = fixture.cleanup;
    log_configure(fixture.storage.log, &fixture.storage.options);
    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), -BUS_ERR_POLICY_VIOLATION);

    cleaner_fixture_fini(&fixture);
}

/* A run that is already in progress does not satisfy a new request. */
static void
test_requested_meanwhile(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 8);
    fixture.cleanup.dirty_ratio = 1;
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 3, 100);
    cleaner_fixture_append_key(&fixture, 3, 100);

    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    cleaner_fixture_enable(&fixture, true);
    while (!fixture.storage.manager->job)
        cleaner_fixture_maintain(&fixture);

    cleaner_fixture_append_key(&fixture, 3, 100);
    int64_t end_offset = fixture.count;
    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    cleaner_fixture_run(&fixture);

    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).state, LOG_COMPACTION_IDLE);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).clean_offset, end_offset);

    cleaner_fixture_fini(&fixture);
}

/* A request that cannot be started fails with a reason, so that the client stops waiting. */
static void
test_impossible_request(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 8);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 3, 100);

    fixture_disk.full = true; /* no obstacle, because the log rolls into an empty file */
    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    cleaner_fixture_run(&fixture);
    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT_EQUAL(status.state, LOG_COMPACTION_IDLE);
    CU_ASSERT(status.ended_ms > 0);
    fixture_disk.full = false;
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);
    CU_ASSERT_STRING_EQUAL(cleaner_fixture_status(&fixture).failure, "");

    /* An offline partition cannot be rolled. */
    fixture_disk.flush_fails = true;
    cleaner_fixture_append_key(&fixture, 3, 100);
    (void)log_manager_flush(fixture.storage.manager); /* its result is that of the checkpoints */
    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    cleaner_fixture_run(&fixture);
    status = cleaner_fixture_status(&fixture);
    CU_ASSERT_EQUAL(status.state, LOG_COMPACTION_IDLE);
    CU_ASSERT_PTR_NOT_NULL(strstr(status.failure, "offline"));

    fixture_disk.flush_fails = false;
    cleaner_fixture_fini(&fixture);
}

static void
test_request_after_policy_change(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 8);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 3, 100);
    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);

    fixture.storage.options.cleanup.compact = false;
    log_configure(fixture.storage.log, &fixture.storage.options);
    cleaner_fixture_run(&fixture);

    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT_EQUAL(status.state, LOG_COMPACTION_IDLE);
    CU_ASSERT_PTR_NOT_NULL(strstr(status.failure, "cleanup.policy"));
    CU_ASSERT_FALSE(fixture.storage.manager->cleaner_signals.urgent);

    cleaner_fixture_fini(&fixture);
}

/* A request wakes the flusher once, and the flush wakes maintenance. */
static void
test_request_wakes_flusher(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 8);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 3, 100);
    cleaner_fixture_maintain(&fixture);
    cleaner_fixture_enable(&fixture, true);
    CU_ASSERT_EQUAL(fixture.storage.flush_requests, 0);

    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    fixture_maintain(&fixture.storage);
    fixture_maintain(&fixture.storage);
    CU_ASSERT_EQUAL(fixture.storage.flush_requests, 1);

    int wakeups = fixture.storage.wakeups;
    CU_ASSERT_EQUAL(log_manager_flush(fixture.storage.manager), 0);
    CU_ASSERT(fixture.storage.wakeups > wakeups);

    fixture_maintain(&fixture.storage);
    CU_ASSERT_TRUE(log_manager_compact(fixture.storage.manager));
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);

    cleaner_fixture_fini(&fixture);
}

/* The backoff between compactions applies only when there is nothing to do. */
static void
test_requests_for_several_logs(void)
{
    struct cleaner_fixture fixture;
    struct log_compaction_status status;
    cleaner_fixture_init(&fixture, 8);
    fixture.config.backoff_ms = 3600000;
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 3, 100);

    struct log *first = fixture.storage.log;
    fixture.storage.options.partition = 1;
    fixture.count = 0;
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 3, 100);

    CU_ASSERT_EQUAL(log_request_compaction(first), 0);
    CU_ASSERT_EQUAL(log_request_compaction(fixture.storage.log), 0);
    cleaner_fixture_run(&fixture);

    log_compaction_status(first, &status);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);

    log_close(&first);
    cleaner_fixture_fini(&fixture);
}

/* A log on a full disk must not keep another from being compacted, whichever is evaluated first. */
static void
test_one_cannot_be_compacted(void)
{
    for (int full = 0; full < 2; full++) {
        struct cleaner_fixture fixture;
        struct log *logs[2];
        struct log_compaction_status status = {0};
        cleaner_fixture_init(&fixture, 8);
        for (int32_t i = 0; i < 2; i++) {
            fixture.storage.options.partition = i;
            fixture.count = 0;
            cleaner_fixture_open(&fixture);
            for (int k = 0; k < 100; k++)
                cleaner_fixture_append_key(&fixture, k % 5, 300);
            cleaner_fixture_roll(&fixture);
            logs[i] = fixture.storage.log;
        }

        fixture_disk.full_dir_inode = fixture_inode(logs[full], ".");
        cleaner_fixture_enable(&fixture, true);
        for (int step = 0; step < 100 && status.runs == 0; step++) {
            cleaner_fixture_maintain(&fixture);
            log_manager_compact(fixture.storage.manager);
            log_compaction_status(logs[!full], &status);
        }
        CU_ASSERT_EQUAL(status.runs, 1);

        fixture_disk.full_dir_inode = 0;
        cleaner_fixture_run(&fixture);
        log_compaction_status(logs[full], &status);
        CU_ASSERT_EQUAL(status.runs, 1);

        log_close(&logs[0]);
        cleaner_fixture_fini(&fixture);
    }
}

/* Offset gaps remain when a topic is no longer compacted, and the control page says so. */
static void
test_policy_changes(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 9);
    cleaner_fixture_open(&fixture);
    for (int i = 0; i < 200; i++)
        cleaner_fixture_append_key(&fixture, i % 5, 300);
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);
    int64_t records = cleaner_fixture_check(&fixture, true);

    fixture.storage.options.flags &= ~(uint32_t)SHM_FLAG_COMPACTED;
    fixture.cleanup.compact = false;
    fixture.storage.options.cleanup = fixture.cleanup;
    log_configure(fixture.storage.log, &fixture.storage.options);

    for (int round = 0; round < 3; round++) {
        CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, true), records);
        struct shm_control *control = fixture_control(&fixture.storage);
        CU_ASSERT(control->flags & SHM_FLAG_OFFSET_GAPS);
        CU_ASSERT_FALSE(control->flags & SHM_FLAG_COMPACTED);
        munmap(control, SHM_PAGE_BYTES);

        if (round == 0)
            cleaner_fixture_restart(&fixture);
        else
            cleaner_fixture_reboot(&fixture);
        cleaner_fixture_maintain(&fixture);
    }

    cleaner_fixture_fini(&fixture);
}

/* Sets up a log in which most records are superseded. */
static void
set_up_superseded(struct cleaner_fixture *fixture, uint64_t seed)
{
    cleaner_fixture_init(fixture, seed);
    cleaner_fixture_open(fixture);
    for (int i = 0; i < 300; i++)
        cleaner_fixture_append_key(fixture, i % 5, 300);
}

/* Sets up a job that has written its first segment. */
static void
set_up_running_job(struct cleaner_fixture *fixture, uint64_t seed)
{
    set_up_superseded(fixture, seed);
    cleaner_fixture_roll(fixture);

    cleaner_fixture_enable(fixture, true);
    while (!fixture->storage.manager->job)
        cleaner_fixture_maintain(fixture);
    CU_ASSERT(log_manager_compact(fixture->storage.manager));
    CU_ASSERT_EQUAL(fixture->storage.manager->job->phase, CLEANER_INSTALLING);
}

/* An operator sets cleanup.policy by mistake and then reverts it. */
static void
test_policy_change_during_run(void)
{
    struct cleaner_fixture fixture;
    set_up_running_job(&fixture, 18);

    fixture.cleanup.compact = false;
    fixture.storage.options.cleanup = fixture.cleanup;
    log_configure(fixture.storage.log, &fixture.storage.options);
    cleaner_fixture_run(&fixture);

    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 0);
    CU_ASSERT_EQUAL(cleaner_fixture_check(&fixture, false), fixture.count);

    cleaner_fixture_fini(&fixture);
}

/* Segments deleted during a run are skipped, and the others are compacted. */
static void
test_removed_meanwhile(void)
{
    for (int late = 0; late < 2; late++) {
        struct cleaner_fixture fixture;
        int64_t start;
        set_up_running_job(&fixture, 19);
        if (late)
            cleaner_fixture_maintain(&fixture);

        int64_t offset = fixture.storage.log->segments[late ? 1 : 3]->base_offset;
        CU_ASSERT_EQUAL(log_delete_records(fixture.storage.log, offset, &start), 0);
        for (bool more = true; more;) /* before maintenance handles the job */
            WITH_LOCK(&fixture.storage.log->maintenance_lock,
                CU_ASSERT_EQUAL(log_apply_retention(fixture.storage.log, &more), 0));
        log_manager_maintain(fixture.storage.manager, true);

        CU_ASSERT_PTR_NOT_NULL_FATAL(fixture.storage.manager->job);
        /* The job continues. */
        CU_ASSERT_EQUAL(fixture.storage.manager->job->phase, CLEANER_REWRITING);

        cleaner_fixture_run(&fixture);
        CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);
        CU_ASSERT_STRING_EQUAL(cleaner_fixture_status(&fixture).failure, "");
        CU_ASSERT_EQUAL(fixture_bounds(&fixture.storage).start_offset, offset);
        cleaner_fixture_check(&fixture, true);

        cleaner_fixture_fini(&fixture);
    }
}

/* The bytes read give a lower bound on the duration; a slow machine takes longer. */
static void
test_rate(void)
{
    struct cleaner_fixture fixture;
    set_up_superseded(&fixture, 12);
    cleaner_fixture_roll(&fixture);

    fixture.config.bytes_per_second_max = 500000;
    int64_t start_ns = clock_mono_ns();
    cleaner_fixture_run(&fixture);
    int64_t took_ns = clock_mono_ns() - start_ns;

    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT(status.bytes_before > 50000);
    CU_ASSERT(took_ns >= status.bytes_before * INT64_C(1000000000) / 500000);

    cleaner_fixture_fini(&fixture);
}

static void
test_corrupt_segment_is_skipped(void)
{
    struct cleaner_fixture fixture;
    set_up_superseded(&fixture, 10);
    cleaner_fixture_append_key(&fixture, 7, -1);
    cleaner_fixture_roll(&fixture);
    int64_t size = fixture_size(&fixture.storage, first_log);

    /* Corrupt one byte of a value in the first segment. */
    fixture_corrupt(&fixture.storage, first_log, 5000, 1);
    cleaner_fixture_run(&fixture);

    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT_EQUAL(fixture_size(&fixture.storage, first_log), size);
    CU_ASSERT(status.records_dropped > 100);

    /* The data before the corruption is readable, and the corruption is reported. */
    CU_ASSERT(fixture_read(&fixture.storage, 0) > 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture.storage, 0), -BUS_ERR_CORRUPT_MESSAGE);

    /* The tombstone never expires, since the corrupt segment may hold the record it deletes. */
    fixture.now_ms += 100000;
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 2);

    struct log_read_options options = {.offset = 300, .max_bytes = 1, .at_least_one = true};
    struct log_slice slice;
    CU_ASSERT_EQUAL(log_read(fixture.storage.log, &options, &slice), LOG_READ_OK);
    CU_ASSERT_EQUAL(slice.first_offset, 300);
    log_slice_release(&slice);

    cleaner_fixture_fini(&fixture);
}

static void
test_unreadable_segment_is_skipped(void)
{
    struct cleaner_fixture fixture;
    set_up_superseded(&fixture, 10);
    cleaner_fixture_roll(&fixture);
    int64_t size = fixture_size(&fixture.storage, first_log);

    fixture_disk.bad_inode = fixture_inode(fixture.storage.log, first_log);
    cleaner_fixture_run(&fixture);
    fixture_disk.bad_inode = 0;

    struct log_compaction_status status = cleaner_fixture_status(&fixture);
    CU_ASSERT_EQUAL(status.runs, 1);
    CU_ASSERT_PTR_NOT_NULL(strstr(status.failure, first_log));
    CU_ASSERT_EQUAL(fixture_size(&fixture.storage, first_log), size);
    CU_ASSERT(status.records_dropped > 100);

    cleaner_fixture_fini(&fixture);
}

/* Returns true if a deleted key has its old value again. */
static bool
is_resurrected(struct cleaner_fixture *fixture, int64_t value, int64_t tombstone)
{
    cleaner_fixture_check(fixture, false);
    return fixture->records[value].present && !fixture->records[tombstone].present;
}

/*
 * An unreadable segment may become readable again. Deletions and updates made in the meantime must
 * still apply to it.
 */
static void
test_readable_again(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 1);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 1, 100);
    cleaner_fixture_append_key(&fixture, 2, 100);
    cleaner_fixture_roll(&fixture);

    int64_t tombstone = fixture.count;
    cleaner_fixture_append_key(&fixture, 1, -1);
    cleaner_fixture_append_key(&fixture, 2, 50);
    cleaner_fixture_roll(&fixture);

    fixture_disk.bad_inode = fixture_inode(fixture.storage.log, first_log);
    cleaner_fixture_run(&fixture);
    fixture_disk.bad_inode = 0;
    CU_ASSERT_PTR_NOT_NULL(strstr(cleaner_fixture_status(&fixture).failure, first_log));
    CU_ASSERT_FALSE(is_resurrected(&fixture, 0, tombstone));

    fixture.records[tombstone].seen_ms = fixture.now_ms;
    cleaner_fixture_restart(&fixture);
    for (int i = 0; i < 3; i++) {
        fixture.now_ms += 100000;
        cleaner_fixture_roll(&fixture);
        cleaner_fixture_run(&fixture);
        CU_ASSERT_FALSE(is_resurrected(&fixture, 0, tombstone));
    }

    CU_ASSERT_FALSE(fixture.records[0].present);
    CU_ASSERT_FALSE(fixture.records[1].present);
    CU_ASSERT_FALSE(fixture.records[tombstone].present);

    cleaner_fixture_fini(&fixture);
}

/* Runs one job, during which the cleaner does not find the file of the segment at `base_offset`. */
static void
run_without_segment(struct cleaner_fixture *fixture, int64_t base_offset)
{
    struct log_manager *manager = fixture->storage.manager;
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, ".log");

    cleaner_fixture_maintain(fixture);
    cleaner_fixture_enable(fixture, true);
    while (!manager->job)
        cleaner_fixture_maintain(fixture);

    while (manager->job && cleaner_fixture_status(fixture).runs == 0) {
        int dir_fd = manager->job->dir_fd;
        CU_ASSERT_EQUAL_FATAL(renameat(dir_fd, name, dir_fd, "moved"), 0);
        CU_ASSERT_FATAL(log_manager_compact(manager));
        CU_ASSERT_EQUAL_FATAL(renameat(dir_fd, "moved", dir_fd, name), 0);
        cleaner_fixture_maintain(fixture);
    }
    cleaner_fixture_enable(fixture, false);
}

/* Unlike retention, another program can remove a segment and leave the earlier ones. */
static void
test_middle_segment_is_missing(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 1);
    cleaner_fixture_open(&fixture);
    cleaner_fixture_append_key(&fixture, 1, 100);
    cleaner_fixture_roll(&fixture);
    int64_t middle = fixture.count;
    cleaner_fixture_append_key(&fixture, 2, 100);
    cleaner_fixture_roll(&fixture);
    int64_t tombstone = fixture.count;
    cleaner_fixture_append_key(&fixture, 1, -1);
    cleaner_fixture_append_key(&fixture, 2, -1);
    cleaner_fixture_roll(&fixture);

    run_without_segment(&fixture, fixture.storage.log->segments[1]->base_offset);
    fixture.records[tombstone].seen_ms = fixture.records[tombstone + 1].seen_ms = fixture.now_ms;

    for (int i = 0; i < 3; i++) {
        fixture.now_ms += 100000;
        cleaner_fixture_roll(&fixture);
        cleaner_fixture_run(&fixture);
        CU_ASSERT_FALSE(is_resurrected(&fixture, 0, tombstone));
        CU_ASSERT_FALSE(is_resurrected(&fixture, middle, tombstone + 1));
    }
    CU_ASSERT_FALSE(fixture.records[tombstone].present);

    cleaner_fixture_fini(&fixture);
}

/* A file that a reader has open or mapped does not change. */
static void
test_readers_keep_their_files(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 11);
    cleaner_fixture_open(&fixture);
    for (int i = 0; i < 200; i++)
        cleaner_fixture_append_key(&fixture, i % 5, 300);
    cleaner_fixture_roll(&fixture);

    struct log_read_options options = {.offset = 0, .max_bytes = 100000, .at_least_one = true};
    struct log_slice slice;
    CU_ASSERT_EQUAL_FATAL(log_read(fixture.storage.log, &options, &slice), LOG_READ_OK);
    struct buf before, after;
    buf_init(&before);
    buf_init(&after);
    CU_ASSERT_EQUAL(log_slice_copy(&slice, &before), 0);

    cleaner_fixture_run(&fixture);
    CU_ASSERT_EQUAL(cleaner_fixture_status(&fixture).runs, 1);

    CU_ASSERT_EQUAL(log_slice_copy(&slice, &after), 0);
    CU_ASSERT_EQUAL(before.length, after.length);
    CU_ASSERT_EQUAL(memcmp(before.data, after.data, before.length), 0);

    log_slice_release(&slice);
    buf_fini(&before);
    buf_fini(&after);
    cleaner_fixture_fini(&fixture);
}

static void
test_closed_while_it_runs(void)
{
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 12);
    cleaner_fixture_open(&fixture);
    for (int i = 0; i < 200; i++)
        cleaner_fixture_append_key(&fixture, i % 5, 300);
    cleaner_fixture_roll(&fixture);

    for (int steps = 0; steps < 4; steps++) {
        cleaner_fixture_enable(&fixture, true);
        for (int i = 0; i < steps; i++) {
            fixture_maintain(&fixture.storage);
            log_manager_compact(fixture.storage.manager);
        }

        log_close(&fixture.storage.log);
        log_manager_compact(fixture.storage.manager);
        CU_ASSERT_FALSE(log_manager_compact(fixture.storage.manager));

        cleaner_fixture_enable(&fixture, false);
        cleaner_fixture_open(&fixture);
        cleaner_fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(fixture_count(&fixture.storage, ".clean"), 0);
        cleaner_fixture_check(&fixture, false);
    }

    cleaner_fixture_run(&fixture);
    cleaner_fixture_check(&fixture, true);

    cleaner_fixture_fini(&fixture);
}

/* Deletes a key on a full disk, and returns true if that causes a compaction, which it runs. */
static bool
delete_on_full_disk(struct cleaner_fixture *fixture, int32_t key)
{
    int64_t runs = cleaner_fixture_status(fixture).runs;
    cleaner_fixture_append_key(fixture, key, -1);

    /* The search for tombstones has a time budget, so it may need several calls. */
    struct log *log = fixture->storage.log;
    cleaner_fixture_enable(fixture, true);
    for (int i = 0; i < 100; i++)
        shortage_compact(log, SHORTAGE_FULL);

    cleaner_fixture_run(fixture);
    return cleaner_fixture_status(fixture).runs > runs;
}

static void
test_pause_on_full_disk(void)
{
    enum { MINUTE_MS = 60 * 1000, MIB_BYTES = 1 << 20 };
    struct cleaner_fixture fixture;
    cleaner_fixture_init(&fixture, 1);
    fixture.cleanup.dirty_ratio = 1;
    cleaner_fixture_open(&fixture);
    struct log *log = fixture.storage.log;
    struct shortage_state *state = &log->cleaner->shortage;
    CU_ASSERT_TRUE(delete_on_full_disk(&fixture, 0));

    /* A trickle of tombstones has made the pause long, and the last one has freed nothing. */
    state->pause_ms = 10 * MINUTE_MS;
    CU_ASSERT_FALSE(delete_on_full_disk(&fixture, 1));

    /* After a compaction that has freed much, writers do not wait for the end of that pause. */
    state->freed_bytes = 1024 * MIB_BYTES;
    CU_ASSERT_TRUE(delete_on_full_disk(&fixture, 2));
    CU_ASSERT(state->pause_ms < MINUTE_MS);
    cleaner_fixture_fini(&fixture);
}

void
register_cleaner(void)
{
    static const struct unit_case cases[] = {
        {"the latest value of each key is kept", test_last_value},
        {"a large active segment with most of the log is rolled", test_rolls_for_compaction},
        {"tombstones are removed by a second run after their horizon",
            test_tombstones_take_two_passes},
        {"records without a key are removed", test_keyless_records_are_removed},
        {"the last batch of each producer is kept", test_last_producer_batch_is_kept},
        {"batches keep their codec", test_codecs},
        {"several passes handle more keys than the map holds", test_several_passes},
        {"unchanged segments are not rewritten", test_nothing_changes},
        {"records younger than min.compaction.lag.ms are not compacted", test_lag},
        {"a request compacts regardless of the dirty ratio", test_requested},
        {"a request does not wait for the flush interval", test_request_wakes_flusher},
        {"requests for several partitions run without a backoff", test_requests_for_several_logs},
        {"a request during a run causes another run", test_requested_meanwhile},
        {"an impossible request fails with a reason", test_impossible_request},
        {"a pending request fails if the topic is no longer compacted",
            test_request_after_policy_change},
        {"on a full disk, only a useless compaction delays the next", test_pause_on_full_disk},
        {"offset gaps remain readable after a policy change", test_policy_changes},
        {"a policy change cancels the running job", test_policy_change_during_run},
        {"a run continues when segments are deleted", test_removed_meanwhile},
        {"the cleaner respects its I/O rate limit", test_rate},
        {"a corrupt segment is skipped", test_corrupt_segment_is_skipped},
        {"an unreadable segment is skipped", test_unreadable_segment_is_skipped},
        {"a skipped segment is compacted once it is readable", test_readable_again},
        {"a missing segment brings no deleted key back", test_middle_segment_is_missing},
        {"a failing log does not starve the others", test_one_cannot_be_compacted},
        {"readers keep their files", test_readers_keep_their_files},
        {"a log can be closed during a run", test_closed_while_it_runs},
        {"a corrupt offset within a gap is detected", test_offset_corrupt_within_gap},
        {"a consumer gets no empty batch next to records", test_slice_ends_before_empty_batch},
        {NULL, NULL},
    };
    unit_register("cleaner", cases);
}
