/* SPDX-License-Identifier: Apache-2.0
 * Tests of control pages and segments that a client has corrupted, and of interrupted changes of
 * shm generation.
 */
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "record/batch_header.h"
#include "shm/flush.h"
#include "shm/partition.h"
#include "storage/log/log_internal.h"
#include "storage/log/preallocate.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"
#include "unit/fixture/follower.h"
#include "unit/fixture/storage.h"
#include "unit/fixture/storage_client.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static const char first_log[] = "00000000000000000000.log";
static const char second_log[] = "00000000000000000003.log";

static int64_t
deadline(void)
{
    return clock_mono_ns() + 10 * INT64_C(1000000000);
}

/* One way to corrupt a control page. */
struct corruption {
    const char *name;
    void (*apply)(struct shm_control *control);
};

static void
corrupt_active(struct shm_control *control)
{
    atomic_store(&control->active_seq, 5);
}

static void
corrupt_state(struct shm_control *control)
{
    atomic_store(&control->state, 99);
}

static void
corrupt_fence(struct shm_control *control)
{
    atomic_store(&control->state, SHM_STATE_FENCED);
}

static void
corrupt_published(struct shm_control *control)
{
    atomic_store(&control->slots[0].published, SHM_PUBLISHED(90000, 500));
}

static void
corrupt_backwards(struct shm_control *control)
{
    atomic_store(&control->slots[0].published, SHM_PUBLISHED(0, 0));
}

static void
corrupt_limit(struct shm_control *control)
{
    atomic_store(&control->slots[0].limit, 0x7ffffff0);
}

static void
corrupt_roll(struct shm_control *control)
{
    atomic_store(&control->slots[1].base_offset, 1000);
    atomic_store(&control->active_seq, 1);
}

static void
corrupt_base(struct shm_control *control)
{
    atomic_store(&control->slots[0].base_offset, -7);
}

static void
corrupt_durable(struct shm_control *control)
{
    atomic_store(&control->durable_offset, 1000);
}

static void
corrupt_all(struct shm_control *control)
{
    memset(control, 0xff, sizeof *control);
}

static const struct corruption corruptions[] = {{"active", corrupt_active},
    {"state", corrupt_state}, {"fence", corrupt_fence}, {"published", corrupt_published},
    {"backwards", corrupt_backwards}, {"limit", corrupt_limit}, {"roll", corrupt_roll},
    {"base", corrupt_base}, {"durable", corrupt_durable}, {"all", corrupt_all}};

static void
test_corrupt_page_while_running(void)
{
    for (size_t i = 0; i < sizeof corruptions / sizeof corruptions[0]; i++) {
        struct storage_fixture fixture;
        struct shm_partition mapping;
        int writers;
        storage_client_start(&fixture, &mapping, &writers);
        for (int n = 0; n < 10; n++)
            CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
        CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 10);

        struct shm_control *control = fixture_control(&fixture);
        corruptions[i].apply(control);
        fixture_maintain(&fixture);
        fixture_maintain(&fixture);

        CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 10);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 10);
        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 10);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 11);
        CU_ASSERT_NOT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

        struct log_usage usage;
        log_usage(fixture.log, &usage);
        CU_ASSERT_EQUAL(usage.rebuilds, 1);
        CU_ASSERT_EQUAL(fixture_shm_objects(&fixture), 1);

        munmap(control, SHM_PAGE_BYTES);
        shm_partition_fini(&mapping);
        close(writers);
        fixture_fini(&fixture);
    }
}

static void
test_corrupt_page_at_start(void)
{
    for (size_t i = 0; i < sizeof corruptions / sizeof corruptions[0]; i++) {
        if (corruptions[i].apply == corrupt_published)
            continue; /* plausible, so detected only when the batches are read */

        struct storage_fixture fixture;
        struct shm_partition mapping;
        int writers;
        storage_client_start(&fixture, &mapping, &writers);
        for (int n = 0; n < 10; n++)
            CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
        CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 10);
        fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);

        struct shm_control *control = fixture_control(&fixture);
        log_close(&fixture.log);
        corruptions[i].apply(control);
        fixture_restart(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        fixture_maintain(&fixture);

        CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 10);
        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 10);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 11);
        /* Do not wait for a lock that will never be released. */
        CU_ASSERT_NOT_EQUAL(storage_client_append_until(&mapping, 10, 0), APPEND_DONE);

        munmap(control, SHM_PAGE_BYTES);
        shm_partition_fini(&mapping);
        close(writers);
        fixture_fini(&fixture);
    }
}

static void
test_published_garbage(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 10; n++)
        fixture_append(&fixture, 1, 10, 1);

    struct shm_control *control = fixture_control(&fixture);
    uint64_t published = atomic_load(&control->slots[0].published);
    atomic_store(
        &control->slots[0].published, SHM_PUBLISHED(SHM_PUBLISHED_POSITION(published) + 500, 12));
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 12);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 10), -BUS_ERR_CORRUPT_MESSAGE);

    fixture_maintain(&fixture);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 10);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 10);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 11);

    munmap(control, SHM_PAGE_BYTES);
    fixture_fini(&fixture);
}

/* The indexer finds an invalid header, and only recovery an invalid CRC. */
static void
test_invalid_batch_costs_no_other(void)
{
    static const int fields[] = {BATCH_AT_BASE_OFFSET + 7, BATCH_AT_LENGTH + 3, BATCH_AT_MAGIC,
        BATCH_AT_CRC, BATCH_AT_LAST_OFFSET_DELTA + 3};
    for (size_t i = 0; i < 2 * sizeof fields / sizeof fields[0]; i++) {
        struct storage_fixture fixture;
        size_t bytes;
        free(fixture_batch(1, 100, 1, &bytes));
        fixture_init(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        for (int n = 0; n < 10; n++)
            fixture_append(&fixture, 1, 100, 1);
        CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 10);

        fixture_corrupt(&fixture, first_log, 4 * (int64_t)bytes + fields[i / 2], 1);
        fixture.log->segments[0]->verified = (struct range_set){0}; /* as for a direct append */
        if (i % 2)
            atomic_store(&fixture.log->generation->mapping.control->durable_offset, -1);
        fixture_maintain(&fixture);
        fixture_maintain(&fixture);

        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 10);
        CU_ASSERT_EQUAL(fixture_read(&fixture, 0), 4);
        CU_ASSERT_EQUAL(fixture_read(&fixture, 4), -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 6), 11);
        CU_ASSERT(fixture_read(&fixture, 5) > 5);

        fixture_fini(&fixture);
    }
}

static void
test_crash_during_eviction(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    int writers;
    storage_client_start(&fixture, &mapping, &writers);
    for (int n = 0; n < 3; n++)
        CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
    uint32_t generation = fixture_bounds(&fixture).generation;
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    log_close(&fixture.log);

    /* The new number is saved and the old page fenced, but no new page exists. */
    fixture.checkpoints[0].generation = generation + 1;
    shm_fence(&mapping, SHM_STATE_FENCED);
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT(fixture_bounds(&fixture).generation > generation);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 3);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 3);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 4);
    CU_ASSERT_EQUAL(fixture_shm_objects(&fixture), 1);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_FENCED);

    shm_partition_fini(&mapping);
    close(writers);
    fixture_fini(&fixture);
}

static void
test_number_saved_only(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    log_close(&fixture.log);

    fixture.checkpoints[0].generation++;
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 1);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);

    fixture_fini(&fixture);
}

/* The new active segment still has its spare name, and busd may not even have seen the roll. */
static void
test_truncation_after_roll(void)
{
    for (int has_seen_roll = 0; has_seen_roll < 2; has_seen_roll++) {
        struct storage_fixture fixture;
        struct shm_partition mapping;
        int writers;
        storage_client_start(&fixture, &mapping, &writers);
        for (int n = 0; n < 3; n++)
            CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

        WITH_LOCK(&fixture.log->maintenance_lock,
            CU_ASSERT_EQUAL(prealloc_ensure_spare(fixture.log, SPARE_NOW), 0));
        struct shm_segment *spare; /* a later request for it would show the roll to busd */
        CU_ASSERT_EQUAL(shm_partition_segment(&mapping, 1, &spare), 0);
        CU_ASSERT_EQUAL_FATAL(shm_roll(&mapping, INT64_MAX), APPEND_DONE);
        CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
        CU_ASSERT_EQUAL(fixture.log->count, 1);
        if (has_seen_roll)
            CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 4);

        CU_ASSERT_EQUAL(truncate(fixture_path(&fixture, first_log), 10), 0);
        fixture.log->corrupt = true;
        for (int round = 0; round < 3; round++)
            fixture_maintain(&fixture);

        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 4);
        CU_ASSERT(fixture_size(&fixture, second_log) > BATCH_HEADER_BYTES);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 3), 5);

        shm_partition_fini(&mapping);
        close(writers);
        fixture_fini(&fixture);
    }
}

/*
 * Writes offsets 0 to 2 to the first segment and 3 to 5 to the spare, and loses the control page.
 */
static void
roll_without_busd(struct storage_fixture *fixture, bool is_new_boot)
{
    struct shm_partition mapping;
    int writers;
    storage_client_start(fixture, &mapping, &writers);
    log_close(&fixture->log);

    for (int n = 0; n < 6; n++) {
        if (n == 3)
            CU_ASSERT_EQUAL_FATAL(shm_roll(&mapping, INT64_MAX), APPEND_DONE);
        CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
    }

    shm_partition_fini(&mapping);
    close(writers);
    fixture_reboot(fixture);
    fixture->checkpoints[0].boot_id[0] ^= is_new_boot;
}

/*
 * Opens the log of roll_without_busd(), and expects that it has kept its end and the records from
 * `offset` on. Frees the fixture, and returns the faults of the log.
 */
static struct log_faults
expect_spare_kept(struct storage_fixture *fixture, int64_t offset)
{
    struct log_faults faults;
    CU_ASSERT_EQUAL_FATAL(fixture_open(fixture), 0);
    for (int round = 0; round < 3; round++)
        fixture_maintain(fixture);

    CU_ASSERT_EQUAL(fixture_append(fixture, 1, 10, 1), 6);
    CU_ASSERT_EQUAL(fixture_read_all(fixture, offset), 7);
    log_faults(fixture->log, &faults);

    fixture_fini(fixture);
    return faults;
}

static void
test_loss_before_spare(void)
{
    size_t batch_bytes;
    free(fixture_batch(1, 10, 1, &batch_bytes));
    const off_t one = (off_t)batch_bytes, sizes[] = {-1, 10, one, 2 * one - 1};
    for (size_t i = 0; i < 2 * sizeof sizes / sizeof *sizes; i++) {
        struct storage_fixture fixture;
        off_t size = sizes[i / 2];
        roll_without_busd(&fixture, i % 2);
        const char *path = fixture_path(&fixture, first_log);
        CU_ASSERT_EQUAL(size < 0 ? unlink(path) : truncate(path, size), 0);

        struct log_faults faults = expect_spare_kept(&fixture, 3);
        CU_ASSERT_EQUAL(faults.missing_offset, size / one);
        CU_ASSERT_EQUAL(faults.missing_end_offset, 3);
    }
}

/* The second read finds the batches verified, and so does not look at each of them. */
static void
test_read_before_missing_batch(void)
{
    struct storage_fixture fixture;
    size_t batch_bytes;
    free(fixture_batch(1, 10, 1, &batch_bytes));
    roll_without_busd(&fixture, true);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_restart(&fixture);

    CU_ASSERT_EQUAL(truncate(fixture_path(&fixture, first_log), 2 * (off_t)batch_bytes), 0);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 0), 2);
    CU_ASSERT_EQUAL(fixture_read(&fixture, 0), 2);
    CU_ASSERT(fixture_read(&fixture, 2) < 0);

    fixture_fini(&fixture);
}

/*
 * Zeros or an empty file may come from a power loss, but also from a faulty disk. The quarantine is
 * therefore reported for as long as its file exists.
 */
static void
test_torn_write_before_spare(void)
{
    for (int is_empty = 0; is_empty < 2; is_empty++) {
        struct storage_fixture fixture;
        struct log_faults faults;
        roll_without_busd(&fixture, true);
        fixture_tear(&fixture, first_log, 0);
        if (is_empty)
            CU_ASSERT_EQUAL(truncate(fixture_path(&fixture, first_log), 0), 0);

        for (int start = 0; start < 3; start++) {
            if (start == 2)
                CU_ASSERT_EQUAL(unlink(fixture_path(&fixture, "00000000000000000003.log.cut")), 0);
            CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
            CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 0);
            fixture_maintain(&fixture);
            log_faults(fixture.log, &faults);
            CU_ASSERT_EQUAL(faults.quarantined_ms != 0, start < 2);
            fixture_restart(&fixture);
        }

        fixture_fini(&fixture);
    }
}

static void
test_corrupt_start_of_spare(void)
{
    const int bytes[] = {0, BATCH_AT_LENGTH - 1, BATCH_AT_LENGTH, BATCH_AT_MAGIC, BATCH_AT_CRC};
    for (size_t i = 0; i < sizeof bytes / sizeof *bytes; i++) {
        struct storage_fixture fixture;
        bool is_corrected = bytes[i] < BATCH_AT_CRC;
        roll_without_busd(&fixture, true);
        fixture_flip_bit(&fixture, "spare-1.log", bytes[i] * 8);

        struct log_faults faults = expect_spare_kept(&fixture, is_corrected ? 0 : 4);
        CU_ASSERT_EQUAL(faults.lost_end_offset, is_corrected ? 0 : 4);
    }
}

/* A writer can extend the file to any size. */
static void
test_extended_file(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    struct log_usage usage;
    int writers;
    storage_client_start(&fixture, &mapping, &writers);
    for (int n = 0; n < 3; n++)
        CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

    CU_ASSERT_EQUAL(ftruncate(mapping.segments[0]->fd, INT64_C(1) << 40), 0);
    struct shm_control *control = fixture_control(&fixture);
    corrupt_all(control);
    munmap(control, SHM_PAGE_BYTES);
    fixture_disk.fallocate_max = 0;
    for (int round = 0; round < 3; round++)
        fixture_maintain(&fixture);

    log_usage(fixture.log, &usage);
    CU_ASSERT_EQUAL(usage.rebuilds, 1);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 3);
    shm_partition_fini(&mapping);
    close(writers);

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL(truncate(fixture_path(&fixture, second_log), INT64_C(1) << 40), 0);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT(fixture_disk.fallocate_max - getpagesize() < fixture.options.segment_bytes);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 4);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 5);
    fixture_maintain(&fixture);
    log_usage(fixture.log, &usage);
    CU_ASSERT_EQUAL(usage.rebuilds, 0);

    fixture_fini(&fixture);
}

/* The rebuild of a corrupt page fails for a while, during which the settings change. */
static void
test_failed_rebuild(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    struct shm_control *control = fixture_control(&fixture);
    corrupt_all(control);
    munmap(control, SHM_PAGE_BYTES);
    unlink(fixture_path(&fixture, first_log));
    fixture_disk.fallocate_fails = true;
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), -BUS_ERR_PARTITION_OFFLINE);

    fixture_maintain(&fixture);
    log_configure(fixture.log, &fixture.options);
    log_set_watermarks(fixture.log, 1, 1);
    struct log_usage usage;
    log_usage(fixture.log, &usage);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), -BUS_ERR_PARTITION_OFFLINE);

    fixture_disk.fallocate_fails = false;
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 0);

    fixture_fini(&fixture);
}

/* A failed flush must be remembered even if the page that records it is corrupted. */
static void
test_failed_flush_and_corrupt_page(void)
{
    for (int round = 0; round < 2; round++) {
        struct storage_fixture fixture;
        struct shm_partition mapping;
        int writers;
        storage_client_start(&fixture, &mapping, &writers);
        CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

        fixture_disk.flush_fails = true;
        int rc =
            round == 0 ? log_flush(fixture.log, 1, deadline()) : shm_flush(&mapping, 1, deadline());
        CU_ASSERT_EQUAL(rc, -BUS_ERR_KAFKA_STORAGE_ERROR);
        fixture_disk.flush_fails = false;
        CU_ASSERT_EQUAL(fixture_bounds(&fixture).state, SHM_STATE_OFFLINE);

        corrupt_all(mapping.control);
        fixture_maintain(&fixture);
        fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(fixture_bounds(&fixture).state, SHM_STATE_OFFLINE);
        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), -BUS_ERR_PARTITION_OFFLINE);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 1);

        shm_partition_fini(&mapping);
        close(writers);

        fixture_restart(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        CU_ASSERT_EQUAL(fixture_bounds(&fixture).state, SHM_STATE_OPEN);
        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 1);

        fixture_fini(&fixture);
    }
}

static int64_t
rebuilds_of(struct storage_fixture *fixture)
{
    struct log_usage usage;
    log_usage(fixture->log, &usage);
    return usage.rebuilds;
}

/* Runs enough periodic passes to show a recovery that repeats. */
static void
maintain_repeatedly(struct storage_fixture *fixture)
{
    for (int round = 0; round < 10; round++)
        fixture_maintain(fixture);
}

/* Makes the control page invalid, so that maintenance rebuilds it. */
static void
force_rebuild(struct storage_fixture *fixture)
{
    atomic_store(&fixture->log->generation->mapping.control->durable_offset, -1);
    maintain_repeatedly(fixture);
}

static void
write_to_first_log(struct storage_fixture *fixture, const void *bytes, size_t n, size_t position)
{
    int fd = open(fixture_path(fixture, first_log), O_WRONLY);
    CU_ASSERT_EQUAL(pwrite(fd, bytes, n, (off_t)position), (ssize_t)n);
    close(fd);
}

/* A direct writer has published one offset, in a batch with a valid CRC that claims more. */
static void
test_overlapping_batch(void)
{
    static const int32_t deltas[] = {3, 1024};
    for (size_t i = 0; i < sizeof deltas / sizeof *deltas; i++) {
        struct storage_fixture fixture;
        fixture_init(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        for (int n = 0; n < 10; n++)
            fixture_append(&fixture, 1, 100, 1);

        size_t bytes;
        uint8_t *batch = fixture_batch(1, 100, 1, &bytes);
        bytes_put_i32(batch + BATCH_AT_LAST_OFFSET_DELTA, deltas[i]);
        batch_patch(batch, 4, 0);
        batch_seal(batch, bytes);
        write_to_first_log(&fixture, batch, bytes, 4 * bytes);
        free(batch);

        for (int64_t offset = 9; offset > 4; offset--) {
            const struct log_segment_query query = {.seq = -1, .offset = offset};
            struct log_segment segment;
            CU_ASSERT_EQUAL_FATAL(log_open_segment(fixture.log, &query, &segment), 0);
            CU_ASSERT_EQUAL(segment.position, offset * (int64_t)bytes);
            close(segment.fd);
        }
        fixture_fini(&fixture);
    }
}

static void
test_huge_offset_spans(void)
{
    const int64_t span = INT64_C(1) << 31;
    for (int count = 1; count <= 4; count++) {
        struct storage_fixture fixture;
        struct timestamp_offset found;
        size_t bytes;
        fixture_init(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 0);

        for (int i = 0; i < count; i++) {
            uint8_t *batch = fixture_batch(1, 5000, 10 + i, &bytes);
            bytes_put_i32(batch + BATCH_AT_LAST_OFFSET_DELTA, INT32_MAX);
            batch_patch(batch, i * span, 0);
            batch_seal(batch, bytes);
            write_to_first_log(&fixture, batch, bytes, (size_t)i * bytes);
            free(batch);
        }

        force_rebuild(&fixture);
        CU_ASSERT_EQUAL(rebuilds_of(&fixture), 1);
        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 100), count * span);
        CU_ASSERT_EQUAL(fixture_read(&fixture, (count - 1) * span), count * span);
        CU_ASSERT_EQUAL(log_find_time(fixture.log, 9 + count, &found), 0);
        CU_ASSERT_EQUAL(found.offset, (count - 1) * span);

        fixture_reboot(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        maintain_repeatedly(&fixture);
        CU_ASSERT_EQUAL(rebuilds_of(&fixture), 0);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, count * span), count * span + 1);

        fixture_fini(&fixture);
    }
}

/* The name of a segment gives it a base offset that no control page may have. */
static void
test_unrecoverable_log(void)
{
    struct storage_fixture fixture;
    struct log_faults faults;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_reboot(&fixture);

    char *path = strdup(fixture_path(&fixture, first_log));
    CU_ASSERT_EQUAL(rename(path, fixture_path(&fixture, "09223372036854775800.log")), 0);
    free(path);

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    maintain_repeatedly(&fixture);

    CU_ASSERT_EQUAL(rebuilds_of(&fixture), 3);
    CU_ASSERT_FALSE(log_needs_maintenance(fixture.log));
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), -BUS_ERR_PARTITION_OFFLINE);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "cannot be recovered"));
    log_faults(fixture.log, &faults);
    CU_ASSERT_TRUE(faults.is_offline);

    fixture_fini(&fixture);
}

/*
 * The last batch before the checkpoint of a replica claims too few offsets. To the indexer, the
 * next batch then does not continue the log; recovery starts after the checkpoint and accepts it.
 */
static void
test_indexer_disagrees_with_recovery(void)
{
    struct follower_fixture f;
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 1);
    follower_fixture_settle(&f);
    follower_fixture_fill(&f, 1);

    write_to_first_log(&f.storage, &(int32_t){0}, sizeof(int32_t), BATCH_AT_LAST_OFFSET_DELTA);
    write_to_first_log(&f.storage, &(int32_t){0}, sizeof(int32_t), BATCH_AT_COUNT);
    force_rebuild(&f.storage);

    CU_ASSERT_EQUAL(rebuilds_of(&f.storage), 1);
    CU_ASSERT_EQUAL(fixture_bounds(&f.storage).end_offset, f.end_offset);

    follower_fixture_fini(&f);
}

/* Each attempt scans the log, so the requests of other logs must not cause one. */
static void
test_failed_rebuild_waits(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture.save_fails = true;
    force_rebuild(&fixture);

    int64_t rebuilds = rebuilds_of(&fixture);
    log_manager_maintain(fixture.manager, false);
    CU_ASSERT_EQUAL(rebuilds_of(&fixture), rebuilds);

    fixture.save_fails = false;
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 0);

    fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"a corrupt control page is replaced at run time", test_corrupt_page_while_running},
    {"a corrupt control page is replaced at startup", test_corrupt_page_at_start},
    {"published garbage is truncated", test_published_garbage},
    {"an invalid batch costs no later one", test_invalid_batch_costs_no_other},
    {"a batch that claims the offsets of later ones does not hide them", test_overlapping_batch},
    {"recovery completes after a crash during an eviction", test_crash_during_eviction},
    {"recovery completes if only the generation number was saved", test_number_saved_only},
    {"a file extended by a writer does not enlarge the preallocation", test_extended_file},
    {"a truncation just after a roll costs no later segment", test_truncation_after_roll},
    {"a lost segment does not cost the spare after it", test_loss_before_spare},
    {"a read does not pass the missing end of a segment", test_read_before_missing_batch},
    {"a spare after a torn write is quarantined and reported", test_torn_write_before_spare},
    {"a corrupt first batch does not cost the spare", test_corrupt_start_of_spare},
    {"a failed rebuild is retried", test_failed_rebuild},
    {"only the periodic pass retries a failed rebuild", test_failed_rebuild_waits},
    {"batches that span 2^31 offsets each are recovered once", test_huge_offset_spans},
    {"a log that recovery cannot make valid goes offline", test_unrecoverable_log},
    {"the indexer requests no recovery of recovered batches", test_indexer_disagrees_with_recovery},
    {"a failed flush is remembered if the control page is corrupted",
        test_failed_flush_and_corrupt_page},
    {NULL, NULL},
};

void
register_corruption(void)
{
    unit_register("corruption", cases);
}
