/* SPDX-License-Identifier: Apache-2.0
 * Tests of log recovery after restarts, reboots, corruption and disk errors.
 */
#include "base/clock.h"
#include "base/err.h"
#include "record/batch.h"
#include "shm/flush.h"
#include "shm/partition.h"
#include "storage/log/generation_roll.h"
#include "storage/log/log_internal.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/manager/manager.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/storage.h"
#include "unit/fixture/storage_client.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

static const char first_log[] = "00000000000000000000.log";
static const char first_index[] = "00000000000000000000.index";

static int64_t
deadline(void)
{
    return clock_mono_ns() + 10 * INT64_C(1000000000);
}

static void
test_restart_adopts_generation(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    int writers;
    storage_client_start(&fixture, &mapping, &writers);
    uint32_t generation = fixture_bounds(&fixture).generation;
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

    /* Without busd, the client fills the segment and the spare. */
    log_close(&fixture.log);
    int appended = 1;
    while (storage_client_append(&mapping, 9000) == APPEND_DONE)
        appended++;
    CU_ASSERT_EQUAL(shm_flush(&mapping, appended, deadline()), FLUSH_DONE);

    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).generation, generation);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, appended);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).durable_offset, appended);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), appended);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), appended + 1);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_count(&fixture, ".log"), 3);

    shm_partition_fini(&mapping);
    close(writers);
    fixture_fini(&fixture);
}

static void
test_reboot_takes_the_activated_spare(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    int writers;
    storage_client_start(&fixture, &mapping, &writers);
    log_close(&fixture.log);
    int appended = 0;
    while (storage_client_append(&mapping, 9000) == APPEND_DONE)
        appended++;
    shm_partition_fini(&mapping);
    close(writers);
    CU_ASSERT_EQUAL(fixture_size(&fixture, "spare-1.log") > 0, 1);

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(fixture_size(&fixture, "spare-1.log"), -1);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, appended);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).durable_offset, appended);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), appended);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), appended);

    fixture_fini(&fixture);
}

/* Returns the size of a batch with one record. */
static size_t
batch_size(size_t value_bytes)
{
    size_t bytes;
    free(fixture_batch(1, value_bytes, 1, &bytes));
    return bytes;
}

static struct shm_control *flushed_control;

/* Keeps the count of the flush in progress for ever, as the death of its process would. */
static void
leave_flush_unfinished(void)
{
    flushed_control->unfinished_flushes += flushed_control->unfinished_flushes;
}

/* The segment is not watched, as when descriptors are scarce. */
static void
test_rewrites_for_next_writer(void)
{
    enum { NO_FLUSH, BUSD_FLUSH, CLIENT_DEAD, CLIENT_HOLDS_LOCK };
    for (int state = NO_FLUSH; state <= CLIENT_HOLDS_LOCK; state++) {
        struct storage_fixture fixture;
        struct shm_partition first, second;
        storage_client_start(&fixture, &first, NULL);
        CU_ASSERT_EQUAL(storage_client_append(&first, 9000), APPEND_DONE);

        first.control->unfinished_flushes = state == BUSD_FLUSH ? 1 << 20 : state != NO_FLUSH;
        first.control->flush_lock = state == BUSD_FLUSH || state == CLIENT_HOLDS_LOCK;
        fixture.log->segments[0]->watches_writeback = false;

        fixture_disk.written_max = 0;
        storage_client_open(&fixture, &second, NULL);
        CU_ASSERT_EQUAL(fixture_disk.written_max == batch_size(9000), state >= CLIENT_DEAD);

        shm_partition_fini(&first);
        shm_partition_fini(&second);
        fixture_fini(&fixture);
    }
}

static void
test_rewrites_after_unfinished_flush(void)
{
    enum { FINISHED, RESTART, EVICTION, REBUILD, VALUE_BYTES = 9000 };
    for (int event = FINISHED; event <= REBUILD; event++) {
        struct storage_fixture fixture;
        struct shm_partition mapping;
        int writers;
        storage_client_start(&fixture, &mapping, &writers);
        CU_ASSERT_EQUAL(storage_client_append(&mapping, VALUE_BYTES), APPEND_DONE);

        flushed_control = mapping.control;
        fixture_disk.on_flush = event == FINISHED ? NULL : leave_flush_unfinished;
        CU_ASSERT_EQUAL(shm_flush_nowait(&mapping, 1), FLUSH_DONE);
        mapping.control->durable_offset = 0;

        if (event == EVICTION) {
            pthread_mutex_lock(&fixture.log->maintenance_lock);
            pthread_mutex_lock(&fixture.log->mutex);
            CU_ASSERT_EQUAL(log_evict(fixture.log), 0);
            pthread_mutex_unlock(&fixture.log->mutex);
            pthread_mutex_unlock(&fixture.log->maintenance_lock);
        }
        if (event == REBUILD)
            memset(mapping.control, 0, sizeof *mapping.control);
        else
            fixture_restart(&fixture);

        fixture_disk.written_max = 0;
        if (event == REBUILD)
            fixture_maintain(&fixture);
        else
            CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

        CU_ASSERT_EQUAL(fixture_disk.written_max == batch_size(VALUE_BYTES), event != FINISHED);
        CU_ASSERT(event == REBUILD || fixture.log->segments[0]->watches_writeback);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 1);

        shm_partition_fini(&mapping);
        close(writers);
        fixture_fini(&fixture);
    }
}

static void
test_truncates_torn_tail(void)
{
    int64_t bytes = (int64_t)batch_size(500);
    /* Batch 7 lacks its first or its second sector. */
    const int64_t positions[] = {7 * bytes, 4096};
    for (size_t i = 0; i < sizeof positions / sizeof positions[0]; i++) {
        struct storage_fixture fixture;
        fixture_init(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        for (int n = 0; n < 10; n++)
            fixture_append(&fixture, 1, 500, 1);

        fixture_tear(&fixture, first_log, positions[i]);
        fixture_reboot(&fixture);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

        CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 7);
        CU_ASSERT_EQUAL(fixture_first_nonzero(&fixture, first_log, 7 * bytes), -1);
        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 500, 1), 7);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 8);
        fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 8);

        fixture_fini(&fixture);
    }
}

/* Recovers a log that ends at `end_offset`, and checks which offsets are reported as lost. */
static void
check_kept(struct storage_fixture *fixture, int64_t lost_offset, int64_t lost_end_offset,
    int64_t end_offset)
{
    struct log_faults faults;
    fixture_reboot(fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(fixture), 0);

    log_faults(fixture->log, &faults);
    CU_ASSERT_EQUAL(faults.lost_offset, lost_offset);
    CU_ASSERT_EQUAL(faults.lost_end_offset, lost_end_offset);
    if (lost_end_offset > 0)
        CU_ASSERT_EQUAL(fixture_read(fixture, lost_offset), -BUS_ERR_CORRUPT_MESSAGE);

    fixture_maintain(fixture);
    CU_ASSERT_EQUAL(fixture_append(fixture, 1, 500, 1), end_offset);
    fixture_maintain(fixture);
    CU_ASSERT_EQUAL(fixture_read_all(fixture, lost_end_offset), end_offset + 1);

    fixture_fini(fixture);
}

static void
open_with_batches(struct storage_fixture *fixture, int count, size_t value_bytes)
{
    fixture_init(fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(fixture), 0);
    for (int n = 0; n < count; n++)
        fixture_append(fixture, 1, value_bytes, 1);
}

static void
test_one_wrong_bit_truncates_nothing(void)
{
    struct storage_fixture fixture;
    int64_t bytes = (int64_t)batch_size(500);
    for (int64_t at = 0; at <= BATCH_HEADER_BYTES; at++) {
        int64_t offset = 1 + at % 2; /* the middle batch or the last */
        bool is_lost = at >= BATCH_AT_CRC;
        open_with_batches(&fixture, 3, 500);
        fixture_flip_bit(&fixture, first_log, (offset * bytes + at) * 8 + at % 7);
        check_kept(&fixture, is_lost ? offset : 0, is_lost ? offset + 1 : 0, 3);
    }
}

static void
test_keeps_batches_after_corruption(void)
{
    static const int64_t fields[] = {7, 8, 10, 11, 16, 17, 26, 60, 100};
    struct storage_fixture fixture;
    int64_t bytes = (int64_t)batch_size(500);
    for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++) {
        open_with_batches(&fixture, 4, 500);
        fixture_corrupt(&fixture, first_log, bytes + fields[i], 1);
        check_kept(&fixture, 1, 2, 4);

        open_with_batches(&fixture, 4, 500);
        fixture_corrupt(&fixture, first_log, bytes + fields[i], (size_t)bytes + 20);
        check_kept(&fixture, 1, 3, 4);
    }
}

static void
test_scans_from_the_checkpoint_only(void)
{
    struct storage_fixture fixture;
    int64_t bytes = (int64_t)batch_size(500);
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 20; n++)
        fixture_append(&fixture, 1, 500, 1);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    CU_ASSERT_EQUAL(fixture.checkpoints[0].position, 20 * bytes);
    for (int n = 0; n < 5; n++)
        fixture_append(&fixture, 1, 500, 1);

    /* Corrupt one body and one header before the checkpoint, where recovery never truncates. */
    fixture_corrupt(&fixture, first_log, 5 * bytes + 100, 1);
    fixture_corrupt(&fixture, first_log, 10 * bytes + 16, 1);
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 25);
    for (int round = 0; round < 2; round++) {
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_EQUAL(fixture_read(&fixture, 5), -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "t-3: offsets 5 to 5"));
        CU_ASSERT_EQUAL(fixture_read(&fixture, 6), 10);
        CU_ASSERT_EQUAL(fixture_read(&fixture, 10), -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_EQUAL(fixture_read_all(&fixture, 12), 25);

        struct timestamp_offset found;
        CU_ASSERT_EQUAL(log_find_time(fixture.log, 1, &found), 0);
        CU_ASSERT_EQUAL(found.offset, 0);
        fixture_maintain(&fixture);
    }

    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 25);
    fixture_fini(&fixture);
}

static void
test_segments_that_do_not_continue(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 34; n++)
        fixture_append(&fixture, 1, 20000, 1);
    fixture_maintain(&fixture);
    int files = fixture_count(&fixture, ".log");

    fixture.checkpoints[0] =
        (struct log_checkpoint){.topic_id = {7, 7, 7}, .partition = 3, .generation = 5};
    fixture.checkpoint_count = 1;
    fixture_tear(&fixture, first_log, 170 * 512); /* in batch 4 */
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 4);
    /* The later segments and the rest of the first one are quarantined; the spare is not. */
    CU_ASSERT_EQUAL(fixture_count(&fixture, ".cut"), files - 1);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 20000, 1), 4);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 5);

    fixture_fini(&fixture);
}

static void
test_missing_files(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 5; n++)
        fixture_append(&fixture, 1, 20000, 1);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);

    unlink(fixture_path(&fixture, first_log));
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    /* Offsets are never reused. */
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 5);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 5);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 5), 6);

    fixture_fini(&fixture);
}

static void
test_deleted_while_open(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 3, 10, 1), 0);

    CU_ASSERT_EQUAL(files_remove_dir(fixture.log->dir), 0);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).start_offset, 3);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 3);

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 3), 4);

    fixture_fini(&fixture);
}

static void
test_lost_end_of_segment(void)
{
    for (int is_compacted = 0; is_compacted <= 1; is_compacted++) {
        struct storage_fixture fixture;
        fixture_init(&fixture);
        fixture.options.flags |= is_compacted ? SHM_FLAG_COMPACTED : 0;
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        while (fixture.log->count < 2) {
            fixture_append(&fixture, 1, 20000, 1);
            fixture_maintain(&fixture);
        }
        CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);

        fixture_reboot(&fixture);
        CU_ASSERT_EQUAL(truncate(fixture_path(&fixture, first_log), 0), 0);
        CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
        CU_ASSERT_EQUAL(fixture_read(&fixture, 0), -BUS_ERR_LEADER_NOT_AVAILABLE);

        fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(fixture_read(&fixture, 0), -BUS_ERR_OFFSET_OUT_OF_RANGE);
        CU_ASSERT_EQUAL(
            fixture_bounds(&fixture).start_offset, fixture.log->segments[1]->base_offset);

        fixture_fini(&fixture);
    }
}

/* The epoch file has been renamed into place, but a power loss could still undo the rename. */
static void
test_unflushed_epochs(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);

    fixture.options.leader_epoch++;
    log_configure(fixture.log, &fixture.options);
    fixture_append(&fixture, 1, 10, 1);
    fixture_disk.dir_sync_fails = true;
    (void)log_manager_maintain(fixture.manager, true);
    fixture_disk.dir_sync_fails = false;

    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    WITH_LOCK(&fixture.log->mutex, CU_ASSERT_FALSE(epochs_allow_checkpoint(fixture.log)));

    fixture_maintain(&fixture);
    WITH_LOCK(&fixture.log->mutex, CU_ASSERT(epochs_allow_checkpoint(fixture.log)));

    fixture_fini(&fixture);
}

static void
test_writers_of_a_lost_page(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    int writers;
    storage_client_start(&fixture, &mapping, &writers);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
    void *word = mmap(NULL, SHM_PAGE_BYTES, PROT_READ, MAP_SHARED, writers, 0);
    CU_ASSERT_FATAL(word != MAP_FAILED);
    mapping.ended_generation = word;

    /* The control page is deleted, but the writer still has it mapped. */
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 2);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_IN_DOUBT);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_FENCED);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 2);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 3);

    shm_partition_fini(&mapping);
    munmap(word, SHM_PAGE_BYTES);
    close(writers);
    fixture_fini(&fixture);
}

static struct log *evicted;

static void
evict(void)
{
    CU_ASSERT_EQUAL(log_revoke(evicted), LOG_REVOKED);
}

static void
check_offline(struct storage_fixture *fixture)
{
    fixture_disk.flush_fails = false;
    CU_ASSERT_EQUAL(fixture_bounds(fixture).state, SHM_STATE_OFFLINE);
    CU_ASSERT_EQUAL(log_flush(fixture->log, 1, deadline()), -BUS_ERR_KAFKA_STORAGE_ERROR);
}

/* The kernel reports the error only once, so a flush of the next shm generation would succeed. */
static void
test_failed_flush_of_previous_generation(void)
{
    for (int by_client = 0; by_client < 2; by_client++) {
        struct storage_fixture fixture;
        struct shm_partition mapping;
        int writers;
        storage_client_start(&fixture, &mapping, &writers);
        CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

        evicted = fixture.log;
        fixture_disk.on_flush = evict;
        fixture_disk.flush_fails = true;
        int rc =
            by_client ? shm_flush(&mapping, 1, deadline()) : log_flush(fixture.log, 1, deadline());
        CU_ASSERT_EQUAL(rc, -BUS_ERR_KAFKA_STORAGE_ERROR);
        CU_ASSERT_EQUAL(
            mapping.late_flush_failure, by_client); /* libbus reports it to the next generation */
        if (!by_client)
            check_offline(&fixture);

        fixture_disk.flush_fails = false;
        shm_partition_fini(&mapping);
        close(writers);
        fixture_fini(&fixture);
    }
}

/* The log must stay offline even if its control page is also corrupt. */
static void
test_failed_flush_and_corruption(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    int writers;
    storage_client_start(&fixture, &mapping, &writers);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

    fixture_disk.flush_fails = true;
    CU_ASSERT_EQUAL(shm_flush(&mapping, 1, deadline()), -BUS_ERR_KAFKA_STORAGE_ERROR);
    CU_ASSERT_FALSE(mapping.late_flush_failure);
    fixture_disk.flush_fails = false;

    fixture.log->corrupt = true;
    /* A flushing thread does not wait for the rebuild. */
    CU_ASSERT_EQUAL(log_flush(fixture.log, 1, INT64_MAX), LOG_FLUSH_TIMED_OUT);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture.log->rebuilds, 1);
    CU_ASSERT(fixture.log->maintenance.logged_offline);
    check_offline(&fixture);

    shm_partition_fini(&mapping);
    close(writers);
    fixture_fini(&fixture);
}

/* busd is killed right after the first store of an eviction. */
static void
test_interrupted_eviction(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    int writers;
    storage_client_start(&fixture, &mapping, &writers);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);

    atomic_store_explicit(&mapping.control->state, SHM_STATE_FENCED, memory_order_relaxed);
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 1);
    for (int i = 0; i < SHM_SLOTS; i++)
        CU_ASSERT((atomic_load(&mapping.control->slots[i].published) & SHM_SEALED) != 0);

    shm_partition_fini(&mapping);
    close(writers);
    fixture_fini(&fixture);
}

/* Without a checkpoint, recovery would take the closed segment for flushed. */
static void
test_eviction_without_checkpoint(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);
    CU_ASSERT_EQUAL_FATAL(fixture.checkpoint_count, 0);

    fixture.save_fails = true;
    pthread_mutex_lock(&fixture.log->maintenance_lock);
    pthread_mutex_lock(&fixture.log->mutex);
    CU_ASSERT_EQUAL(log_evict(fixture.log), -BUS_ERR_DISK_FULL);
    pthread_mutex_unlock(&fixture.log->mutex);
    pthread_mutex_unlock(&fixture.log->maintenance_lock);
    fixture.save_fails = false;

    fixture_corrupt(&fixture, first_log, 70, 4);
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).end_offset, 0);

    fixture_fini(&fixture);
}

static void
test_failed_flush(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);
    CU_ASSERT_EQUAL(log_flush(fixture.log, 1, deadline()), LOG_FLUSHED);
    fixture_append(&fixture, 1, 10, 1);

    fixture_disk.flush_fails = true;
    CU_ASSERT_EQUAL(log_flush(fixture.log, 2, deadline()), -BUS_ERR_KAFKA_STORAGE_ERROR);
    fixture_disk.flush_fails = false;

    /* A retry must never succeed. */
    CU_ASSERT_EQUAL(log_flush(fixture.log, 2, deadline()), -BUS_ERR_KAFKA_STORAGE_ERROR);
    CU_ASSERT_EQUAL(log_flush(fixture.log, 1, deadline()), LOG_FLUSHED);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).state, SHM_STATE_OFFLINE);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), -BUS_ERR_PARTITION_OFFLINE);
    CU_ASSERT_EQUAL(log_preallocate(fixture.log), -BUS_ERR_PARTITION_OFFLINE);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);

    /* A restart helps only once the disk works again. */
    fixture_disk.flush_fails = true;
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).state, SHM_STATE_OFFLINE);
    CU_ASSERT(fixture_bounds(&fixture).durable_offset < 2);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 2);

    fixture_disk.flush_fails = false;
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).state, SHM_STATE_OPEN);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).durable_offset, 2);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 2);

    fixture_fini(&fixture);
}

static void
test_full_disk(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    fixture.options.segment_bytes = 3 << 20;
    fixture.options.preallocate_bytes = 1 << 20;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 10, 1);

    fixture_disk.full = true;
    int64_t appended = 1, rc;
    while ((rc = fixture_append(&fixture, 1, 50000, 1)) >= 0)
        appended++;
    CU_ASSERT_EQUAL(rc, -BUS_ERR_DISK_FULL);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), fixture.data_dir));
    CU_ASSERT(appended > 10);
    CU_ASSERT_EQUAL(log_preallocate(fixture.log), -BUS_ERR_DISK_FULL);

    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), appended);
    CU_ASSERT_EQUAL(log_flush(fixture.log, appended, deadline()), LOG_FLUSHED);

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), appended);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 50000, 1), -BUS_ERR_DISK_FULL);

    fixture_disk.full = false;
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 50000, 1), appended);
    fixture_maintain(&fixture);
    for (int n = 0; n < 100; n++)
        CU_ASSERT(fixture_append(&fixture, 1, 50000, 1) > 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), appended + 101);

    fixture_fini(&fixture);
}

static void
test_full_table_of_checkpoints(void)
{
    struct storage_fixture fixture;
    int64_t start;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 4, 10, 1);
    fixture_maintain(&fixture);

    fixture.save_fails = true;
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), -BUS_ERR_DISK_FULL);
    CU_ASSERT_EQUAL(log_delete_records(fixture.log, 2, &start), -BUS_ERR_DISK_FULL);
    CU_ASSERT_EQUAL(start, 0);
    CU_ASSERT_EQUAL(fixture_bounds(&fixture).start_offset, 0);

    fixture.save_fails = false;
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    CU_ASSERT_EQUAL(log_delete_records(fixture.log, 2, &start), 0);
    CU_ASSERT_EQUAL(start, 2);

    fixture_fini(&fixture);
}

static void
test_log_without_checkpoint(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 30; n++)
        fixture_append(&fixture, 1, 20000, 1);
    fixture_maintain(&fixture);
    log_close(&fixture.log);

    fixture.checkpoint_count = 0;
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 30);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 30);

    fixture_fini(&fixture);
}

/* An unreadable closed segment blocks neither the indexes nor the checkpoints of later ones. */
static void
test_unreadable_segment(void)
{
    struct storage_fixture fixture;
    struct stat status;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_append(&fixture, 1, 20000, 1);
    fixture_maintain(&fixture);
    for (int n = 1; n < 15; n++)
        fixture_append(&fixture, 1, 20000, 1);

    CU_ASSERT_EQUAL(stat(fixture_path(&fixture, first_log), &status), 0);
    fixture_disk.bad_inode = status.st_ino;
    for (int round = 0; round < 5; round++)
        fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    CU_ASSERT_EQUAL(fixture.checkpoints[0].durable_offset, 15);

    fixture_disk.bad_inode = 0;
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), 15);
    CU_ASSERT_EQUAL(fixture_size(&fixture, first_index), 8 * INDEX_ENTRY_BYTES);

    fixture_fini(&fixture);
}

/*
 * The log rolls between every maintenance pass and the next flush. The checkpoint must still
 * advance, because compaction waits for it and recovery reads everything after it.
 */
static void
test_checkpoint_after_roll(void)
{
    struct storage_fixture fixture;
    int64_t end = 0;
    fixture_init(&fixture);
    fixture.options.max_message_bytes = fixture.options.segment_bytes;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    size_t large_bytes = fixture.options.segment_bytes * 2 / 3;
    for (; end < 5; end++) {
        fixture_maintain(&fixture);
        CU_ASSERT_EQUAL(fixture_append(&fixture, 1, large_bytes, 1), end);
        CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
        CU_ASSERT_EQUAL(fixture.checkpoints[0].durable_offset, end);
    }

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), end);

    fixture_fini(&fixture);
}

/*
 * The indexer has skipped the corrupt end of a closed segment, but has not reached the next one.
 * That segment still continues the log.
 */
static void
test_checkpoint_after_corruption(void)
{
    struct storage_fixture fixture;
    bool more;
    fixture_init(&fixture);
    fixture.options.max_message_bytes = fixture.options.segment_bytes;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    size_t two_fit = fixture.options.segment_bytes * 2 / 5;
    fixture_append(&fixture, 1, two_fit, 1);
    fixture_maintain(&fixture);
    fixture_append(&fixture, 1, two_fit, 1);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, two_fit, 1), 2);

    fixture_corrupt(&fixture, first_log, (int64_t)batch_size(two_fit), BATCH_HEADER_BYTES);
    pthread_mutex_lock(&fixture.log->maintenance_lock);
    CU_ASSERT_EQUAL(log_index_tail(fixture.log, &more), 0);
    pthread_mutex_unlock(&fixture.log->maintenance_lock);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    CU_ASSERT_EQUAL(fixture.checkpoints[0].segment_base, 0);
    CU_ASSERT_EQUAL(fixture.checkpoints[0].durable_offset, 2);

    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 2), 3);

    fixture_fini(&fixture);
}

/*
 * Checkpoints depend on the indexes, so indexing must keep up with writers. Maintenance continues
 * while there is work instead of waiting for its next tick.
 */
static void
test_maintenance_continues(void)
{
    struct storage_fixture fixture;
    fixture_init(&fixture);
    fixture.options.segment_bytes = fixture.options.preallocate_bytes = 16 << 20;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 3000; n++)
        fixture_append(&fixture, 1, 1100, 1);

    size_t waiting = log_manager_maintain(fixture.manager, true);
    for (int round = 0; waiting > 0 && round < 100; round++)
        waiting = log_manager_maintain(fixture.manager, false);
    CU_ASSERT_EQUAL(waiting, 0);

    CU_ASSERT_EQUAL(log_manager_flush(fixture.manager), 0);
    CU_ASSERT_EQUAL(fixture.checkpoints[0].durable_offset, 3000);

    fixture_fini(&fixture);
}

static void
test_many_segments(void)
{
    struct storage_fixture fixture;
    struct log_usage usage;
    struct timestamp_offset found;
    fixture_init(&fixture);
    fixture.options.segment_bytes = fixture.options.max_message_bytes = 11000;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 100; n++)
        fixture_append(&fixture, 1, 10000, 1);
    fixture_maintain(&fixture);

    log_close(&fixture.log);
    unlink(fixture_path(&fixture, "leader-epoch-checkpoint"));
    fixture_reboot(&fixture);
    int files = fixture_open_files();
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT(fixture_open_files() <= files + 4);

    log_usage(fixture.log, &usage);
    CU_ASSERT_EQUAL(usage.segments, 100);
    CU_ASSERT(fixture_open_files() <= files + 4);

    CU_ASSERT_EQUAL(log_find_max_time(fixture.log, &found), 0);
    CU_ASSERT_EQUAL(found.offset, 0);
    CU_ASSERT_EQUAL(log_find_time(fixture.log, 2, &found), 0);
    CU_ASSERT_EQUAL(found.offset, -1);
    CU_ASSERT(fixture_open_files() <= files + 4);

    fixture_fini(&fixture);
}

/* Timestamp lookups use the time indexes instead of scanning the segments. */
static void
test_time_after_a_start(void)
{
    struct storage_fixture fixture;
    struct timestamp_offset found;
    fixture_init(&fixture);
    fixture.options.segment_bytes = fixture.options.preallocate_bytes = 1 << 20;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    for (int n = 0; n < 1000; n++)
        fixture_append(&fixture, 1, 5000, 1000 + n);
    fixture_maintain(&fixture);
    fixture_restart(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    fixture_disk.bytes_read = 0;
    CU_ASSERT_EQUAL(log_find_max_time(fixture.log, &found), 0);
    CU_ASSERT_EQUAL(found.offset, 999);
    CU_ASSERT_EQUAL(found.timestamp, 1999);
    CU_ASSERT_EQUAL(log_find_time(fixture.log, 2000, &found), 0);
    CU_ASSERT_EQUAL(found.offset, -1);
    CU_ASSERT_EQUAL(log_find_time(fixture.log, 1500, &found), 0);
    CU_ASSERT_EQUAL(found.offset, 500);
    CU_ASSERT(fixture_disk.bytes_read < 2 << 20);

    fixture_fini(&fixture);
}

/* A direct writer can put any epoch in its batches. */
static void
test_forged_epochs(void)
{
    struct storage_fixture fixture;
    struct shm_partition mapping;
    struct log_epoch_end end;
    int writers;
    storage_client_start(&fixture, &mapping, &writers);

    for (int n = 0; n < 100; n++) {
        atomic_store(&mapping.control->leader_epoch, 1000 + n);
        CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
    }
    fixture_maintain(&fixture);
    CU_ASSERT(fixture_size(&fixture, "leader-epoch-checkpoint") < 30);

    fixture.options.leader_epoch = 1;
    log_configure(fixture.log, &fixture.options);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 10, 1), 100);
    CU_ASSERT_EQUAL(log_find_epoch_end(fixture.log, 0, &end), 0);
    CU_ASSERT_EQUAL(end.end_offset, 100);

    log_close(&fixture.log);
    unlink(fixture_path(&fixture, "leader-epoch-checkpoint"));
    shm_partition_fini(&mapping);
    close(writers);
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(log_find_epoch_end(fixture.log, 0, &end), 0);
    CU_ASSERT_EQUAL(end.end_offset, 100);

    fixture_fini(&fixture);
}

/* A new epoch starts with each boot. busd may be killed again before it saves anything else. */
static void
test_start_of_an_epoch(void)
{
    struct storage_fixture fixture;
    struct log_epoch_end end;
    fixture_init(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 5, 10, 1), 0);
    fixture_maintain(&fixture);

    fixture.options.leader_epoch = 1;
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 3, 10, 1), 5);

    fixture.options.leader_epoch = 2;
    fixture_reboot(&fixture);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    CU_ASSERT_EQUAL(log_find_epoch_end(fixture.log, 0, &end), 0);
    CU_ASSERT_EQUAL(end.end_offset, 5);
    CU_ASSERT_EQUAL(log_find_epoch_end(fixture.log, 1, &end), 0);
    CU_ASSERT_EQUAL(end.end_offset, 8);

    fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"the start of an epoch is saved before its first record", test_start_of_an_epoch},
    {"a restart adopts the control page of this boot", test_restart_adopts_generation},
    {"recovery activates a spare that was written to", test_reboot_takes_the_activated_spare},
    {"a torn tail is truncated and zeroed", test_truncates_torn_tail},
    {"one wrong bit in the tail truncates nothing", test_one_wrong_bit_truncates_nothing},
    {"corruption in the tail costs no later batch", test_keeps_batches_after_corruption},
    {"corruption before the checkpoint is reported but not truncated",
        test_scans_from_the_checkpoint_only},
    {"segments that do not continue the log are quarantined", test_segments_that_do_not_continue},
    {"offsets are not reused after data loss", test_missing_files},
    {"a log whose directory is deleted continues in new files", test_deleted_while_open},
    {"an unreplicated log does not skip the lost end of a segment", test_lost_end_of_segment},
    {"the checkpoint does not pass epochs that may not be durable", test_unflushed_epochs},
    {"writers of a lost control page are fenced", test_writers_of_a_lost_page},
    {"a failed flush is permanent until a restart rewrites the data", test_failed_flush},
    {"a failed flush carries over to the next shm generation",
        test_failed_flush_of_previous_generation},
    {"a failed flush survives a rebuild", test_failed_flush_and_corruption},
    {"recovery completes an interrupted eviction", test_interrupted_eviction},
    {"a torn segment is found after a failed first eviction", test_eviction_without_checkpoint},
    {"a full disk is a transient error", test_full_disk},
    {"the start offset does not move if its checkpoint cannot be saved",
        test_full_table_of_checkpoints},
    {"a log that has just rolled gets a checkpoint", test_checkpoint_after_roll},
    {"the checkpoint advances past the corrupt end of a segment", test_checkpoint_after_corruption},
    {"a log without a checkpoint is recovered", test_log_without_checkpoint},
    {"an unreadable segment does not block checkpoints", test_unreadable_segment},
    {"maintenance continues while there is work", test_maintenance_continues},
    {"many segments need few file descriptors", test_many_segments},
    {"timestamp lookups use the indexes after a restart", test_time_after_a_start},
    {"a forged leader epoch is ignored", test_forged_epochs},
    {"records are rewritten after an unfinished flush", test_rewrites_after_unfinished_flush},
    {"and during that of a client, for the next writer", test_rewrites_for_next_writer},
    {NULL, NULL},
};

void
register_recovery(void)
{
    unit_register("recovery", cases);
}
