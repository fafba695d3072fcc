/* SPDX-License-Identifier: Apache-2.0
 * Tests of how much disk space is preallocated ahead of a log, with the default topic settings.
 */
#include "base/clock.h"
#include "base/err.h"
#include "shm/control.h"
#include "storage/log/log_internal.h"
#include "storage/log/preallocate.h"
#include "storage/log/preallocate_private.h"
#include "storage/log/segments.h"
#include "storage/manager/manager.h"
#include "storage/manager/reclaim.h"
#include "unit/fixture/storage_client.h"
#include "unit/unit.h"

#include <stdatomic.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    MIB = 1024 * 1024,
    CONFIGURED = 64 * MIB,
    RECORD_BYTES = 250000,
    MINUTE_MS = 60000,
};

static const char segment_name[] = "00000000000000000000.log";

static struct storage_fixture fixture;

static void
set_up_for(int32_t max_message_bytes)
{
    fixture_init(&fixture);
    fixture.options.segment_bytes = 1 << 30;
    fixture.options.preallocate_bytes = CONFIGURED;
    fixture.options.max_message_bytes = (uint32_t)max_message_bytes;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
}

static void
set_up(void)
{
    set_up_for(MIB / 2);
}

/* Returns the disk space allocated to a file. */
static int64_t
allocated_bytes(const char *name)
{
    struct stat status;
    return stat(fixture_path(&fixture, name), &status) < 0 ? -1 : (int64_t)status.st_blocks * 512;
}

static int64_t
bytes_ahead(void)
{
    return fixture_active_segment(&fixture)->allocated - fixture.log->end_position;
}

/* Pretends that the preallocation step was last adjusted `ms` ago. */
static void
backdate_step(int64_t ms)
{
    fixture.log->prealloc->step_ns = clock_mono_ns() - ms * 1000000;
}

/* Appends at what counts as the highest rate, however fast this machine is. */
static void
write_fast(int64_t bytes)
{
    for (int64_t written = 0; written < bytes; written += RECORD_BYTES) {
        backdate_step(-MINUTE_MS);
        CU_ASSERT_FATAL(fixture_append(&fixture, 1, RECORD_BYTES, 1) >= 0);
        fixture_maintain(&fixture);
    }
}

static void
test_step(void)
{
    static const struct {
        int64_t step, lasted_ms, configured, next;
    } cases[] = {
        {1, 0, 64, 4},
        {4, 9999, 64, 16},
        {32, 500, 64, 64},
        {64, 500, 64, 64},
        {64, 100, 64, 128},
        {512, 100, 64, 512},
        {16, 20000, 64, 16},
        {512, 20000, 64, 64},
        {64, MINUTE_MS + 1, 64, 16},
        {512, MINUTE_MS + 1, 64, 16},
        {2, MINUTE_MS + 1, 64, 1},
        {1, MINUTE_MS + 1, 64, 1},
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        CU_ASSERT_EQUAL(prealloc_next_step(cases[i].step * MIB, cases[i].lasted_ms, MIB,
                            cases[i].configured * MIB) /
                            MIB,
            cases[i].next);

    CU_ASSERT_EQUAL(prealloc_next_step(65536, 1000, 65536, 65536), 65536);
    CU_ASSERT_EQUAL(prealloc_next_step(65536, MINUTE_MS + 1, 65536, 65536), 65536);
}

static void
test_small_log(void)
{
    struct shm_partition mapping;
    set_up();
    int wakeups = fixture.wakeups;

    storage_client_open(&fixture, &mapping, NULL);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 3), APPEND_DONE);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 3, 1), 1);
    CU_ASSERT_EQUAL(fixture.wakeups, wakeups);
    CU_ASSERT_FALSE(log_needs_maintenance(fixture.log));

    fixture_maintain(&fixture);
    CU_ASSERT(allocated_bytes(segment_name) <= MIB + 65536);
    CU_ASSERT_EQUAL(fixture_count(&fixture, ".log"), 1);

    shm_partition_fini(&mapping);
    fixture_fini(&fixture);
}

static void
test_grows_with_need(void)
{
    set_up();
    write_fast(MIB / 4);
    CU_ASSERT(bytes_ahead() <= MIB);

    write_fast(MIB);
    CU_ASSERT(bytes_ahead() > MIB && bytes_ahead() <= 16 * MIB);

    write_fast(16 * MIB);
    CU_ASSERT(bytes_ahead() >= CONFIGURED / 2);

    fixture_fini(&fixture);
}

/* Writers request space once, when half the step is used, before they would have to wait. */
static void
test_writers_request_space(void)
{
    set_up();
    int wakeups = fixture.wakeups;

    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, RECORD_BYTES, 1), 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, RECORD_BYTES, 1), 1);
    CU_ASSERT_EQUAL(fixture.wakeups, wakeups);

    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, RECORD_BYTES, 1), 2);
    CU_ASSERT_EQUAL(fixture.wakeups, wakeups + 1);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 3, 1), 3);
    CU_ASSERT_EQUAL(fixture.wakeups, wakeups + 1);
    CU_ASSERT(log_needs_maintenance(fixture.log));

    fixture_maintain(&fixture);
    CU_ASSERT_FALSE(log_needs_maintenance(fixture.log));
    CU_ASSERT(bytes_ahead() > MIB);

    fixture_fini(&fixture);
}

/* An early request, as on a page that busd has not updated yet, blocks later ones until handled. */
static void
test_early_request(void)
{
    set_up();
    _Atomic uint32_t *request_word = &fixture.log->generation->mapping.control->prealloc_trigger;
    WITH_LOCK(&fixture.log->mutex, prealloc_add_writer(fixture.log));

    atomic_store(request_word, 0);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 3, 1), 0);
    CU_ASSERT_EQUAL(atomic_load(request_word), SHM_PREALLOC_REQUESTED);
    CU_ASSERT(log_needs_maintenance(fixture.log));

    fixture_maintain(&fixture);
    CU_ASSERT(atomic_load(request_word) < MIB);

    fixture_fini(&fixture);
}

/* With a large step, writers would otherwise call for maintenance only after several bursts. */
static void
test_burst_request(void)
{
    set_up();
    struct log *log = fixture.log;
    pthread_mutex_lock(&log->mutex);
    int64_t allocated = segments_active(log)->allocated;

    segments_active(log)->allocated = 8 * BURST_BYTES;
    prealloc_publish_threshold(log);
    CU_ASSERT_EQUAL(atomic_load(&log->generation->mapping.control->prealloc_trigger), BURST_BYTES);

    segments_active(log)->allocated = allocated;
    pthread_mutex_unlock(&log->mutex);
    fixture_fini(&fixture);
}

/* After a full disk the step is small. A writer whose batch does not fit reports its size. */
static void
test_large_batch(void)
{
    struct shm_partition mapping;
    set_up();
    storage_client_open(&fixture, &mapping, NULL);
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(storage_client_append(&mapping, RECORD_BYTES), APPEND_DONE);

    fixture_disk.full = true;
    fixture_maintain(&fixture);
    fixture_disk.full = false;
    CU_ASSERT_FALSE(log_needs_maintenance(fixture.log));

    CU_ASSERT_EQUAL(storage_client_append(&mapping, MIB / 2 - 1000), APPEND_NO_SPACE);
    CU_ASSERT(log_needs_maintenance(fixture.log));
    fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, MIB / 2 - 1000), APPEND_DONE);

    shm_partition_fini(&mapping);
    fixture_fini(&fixture);
}

/* busd may stop after any maintenance pass, and the next batch may be of the maximum size. */
static void
test_largest_batch(void)
{
    set_up_for(3 * MIB);

    for (int i = 0; i < 60; i++) {
        CU_ASSERT_FATAL(fixture_append(&fixture, 1, 90000, 1) >= 0);
        backdate_step(20000);
        fixture_maintain(&fixture);
        CU_ASSERT(bytes_ahead() >= 3 * MIB);
    }

    fixture_fini(&fixture);
}

/* Opens the log as one of 256, and attaches a writer. */
static void
set_up_among_many(struct shm_partition *mapping)
{
    set_up();
    struct space *space = fixture.log->space;
    log_close(&fixture.log);
    space->open_logs += 255;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    storage_client_open(&fixture, mapping, NULL);
}

static void
test_quiet_log_among_many(void)
{
    struct shm_partition mapping;
    set_up_among_many(&mapping);
    CU_ASSERT_EQUAL(bytes_ahead(), 32 * 1024);

    for (int i = 0; i < 40; i++) {
        CU_ASSERT_EQUAL(storage_client_append(&mapping, 1000), APPEND_DONE);
        backdate_step(20000);
        CU_ASSERT_EQUAL(log_preallocate(fixture.log), 0);
        CU_ASSERT(bytes_ahead() >= 16 * 1024 && bytes_ahead() <= 96 * 1024);
    }

    shm_partition_fini(&mapping);
    fixture_fini(&fixture);
}

static void
test_burst_among_many(void)
{
    enum { BYTES = 50000 };
    struct shm_partition mapping;
    set_up_among_many(&mapping);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 3), APPEND_DONE);
    fixture_maintain(&fixture);
    backdate_step(MINUTE_MS + 1000);

    CU_ASSERT_EQUAL(storage_client_append(&mapping, BYTES), APPEND_NO_SPACE);
    fixture_maintain(&fixture);
    CU_ASSERT(bytes_ahead() >= MIB);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, BYTES), APPEND_DONE);

    for (int minutes = 0; minutes < 5; minutes++) {
        backdate_step(MINUTE_MS + 1000);
        fixture_maintain(&fixture);
    }
    CU_ASSERT(bytes_ahead() < 3 * BYTES);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, BYTES), APPEND_DONE);

    shm_partition_fini(&mapping);
    fixture_fini(&fixture);
}

/* busd restarts while a client is writing fast, and may restart again. */
static void
test_restart(void)
{
    struct shm_partition mapping;
    int writers;
    set_up();
    write_fast(16 * MIB);
    storage_client_open(&fixture, &mapping, &writers);
    int64_t before = bytes_ahead();

    log_close(&fixture.log);
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    fixture_maintain(&fixture);

    CU_ASSERT(bytes_ahead() >= before);
    CU_ASSERT(fixture.log->prealloc->step > 16 * MIB);

    shm_partition_fini(&mapping);
    close(writers);
    fixture_fini(&fixture);
}

static void
test_idle_log(void)
{
    set_up();
    write_fast(16 * MIB);
    int64_t records = fixture_bounds(&fixture).end_offset;
    CU_ASSERT(allocated_bytes(segment_name) > 40 * MIB);

    for (int minutes = 0; minutes < 5; minutes++) {
        backdate_step(MINUTE_MS + 1000);
        fixture_maintain(&fixture);
    }
    CU_ASSERT(allocated_bytes(segment_name) <= 18 * MIB);

    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, RECORD_BYTES, 1), records);
    write_fast(4 * MIB);
    CU_ASSERT(bytes_ahead() > MIB);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), fixture_bounds(&fixture).end_offset);

    fixture_fini(&fixture);
}

/* A held append lock means that a writer is appending. */
static void
test_idle_log_with_a_writer(void)
{
    set_up();
    write_fast(16 * MIB);

    atomic_store(&fixture.log->generation->mapping.control->append_lock, 1);
    backdate_step(MINUTE_MS + 1000);
    fixture_maintain(&fixture);
    CU_ASSERT(allocated_bytes(segment_name) > 40 * MIB);

    atomic_store(&fixture.log->generation->mapping.control->append_lock, 0);
    fixture_fini(&fixture);
}

static void
test_closed_log(void)
{
    struct shm_partition mapping;
    int writers;
    set_up();
    write_fast(16 * MIB);
    storage_client_open(&fixture, &mapping, &writers);

    log_close(&fixture.log);
    CU_ASSERT(allocated_bytes(segment_name) > 40 * MIB);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, RECORD_BYTES), APPEND_DONE);

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    shm_partition_fini(&mapping);
    close(writers);
    log_close(&fixture.log);
    CU_ASSERT(allocated_bytes(segment_name) <= 18 * MIB);

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    write_fast(4 * MIB);
    CU_ASSERT_EQUAL(fixture_read_all(&fixture, 0), fixture_bounds(&fixture).end_offset);

    fixture_fini(&fixture);
}

static void
test_after_a_reboot(void)
{
    set_up();
    write_fast(16 * MIB);
    int64_t records = fixture_bounds(&fixture).end_offset;

    atomic_store(&fixture.log->generation->mapping.control->append_lock, 1); /* as in a crash */
    fixture_reboot(&fixture);
    CU_ASSERT(allocated_bytes(segment_name) > 40 * MIB);

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT(allocated_bytes(segment_name) <= 18 * MIB);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, RECORD_BYTES, 1), records);

    fixture_fini(&fixture);
}

static void
test_spare(void)
{
    fixture_init(&fixture);
    fixture.options.segment_bytes = fixture.options.preallocate_bytes = 8 * MIB;
    fixture.options.max_message_bytes = MIB;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);

    while (fixture.log->end_position + RECORD_BYTES < 3 * MIB) {
        CU_ASSERT_FATAL(fixture_append(&fixture, 1, RECORD_BYTES, 1) >= 0);
        backdate_step(20000);
        fixture_maintain(&fixture);
    }
    CU_ASSERT_PTR_NULL(fixture.log->spare);

    while (fixture.log->end_position < 4 * MIB)
        CU_ASSERT_FATAL(fixture_append(&fixture, 1, RECORD_BYTES, 1) >= 0);
    CU_ASSERT(log_needs_maintenance(fixture.log));
    fixture_maintain(&fixture);
    CU_ASSERT_PTR_NOT_NULL(fixture.log->spare);
    CU_ASSERT(fixture.log->spare->allocated < 4 * MIB);

    write_fast(MIB);
    CU_ASSERT_EQUAL(fixture.log->spare->allocated, fixture.log->prealloc->step);

    fixture_fini(&fixture);
}

static void
test_full_disk_uses_spare(void)
{
    fixture_init(&fixture);
    fixture.options.segment_bytes = 8 * MIB;
    fixture.options.preallocate_bytes = MIB;
    fixture.options.max_message_bytes = MIB / 2;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    while (!fixture.log->spare) {
        CU_ASSERT_FATAL(fixture_append(&fixture, 1, RECORD_BYTES, 1) >= 0);
        backdate_step(20000);
        fixture_maintain(&fixture);
    }

    fixture_disk.full = true;
    int64_t rc = 0;
    for (int i = 0; i < 100 && rc != -BUS_ERR_DISK_FULL; i++) {
        rc = fixture_append(&fixture, 1, RECORD_BYTES, 1);
        fixture_maintain(&fixture);
    }

    CU_ASSERT_EQUAL(rc, -BUS_ERR_DISK_FULL);
    CU_ASSERT_EQUAL(fixture.log->count, 2);
    CU_ASSERT(fixture.log->end_position > 0 && bytes_ahead() < RECORD_BYTES);

    fixture_disk.full = false;
    fixture_fini(&fixture);
}

/* busd has seen no write since it started, but a writer is waiting for space. */
static void
test_found_full(void)
{
    struct shm_partition mapping;
    int writers, appended = 0;
    storage_client_start(&fixture, &mapping, &writers);
    log_close(&fixture.log);
    while (storage_client_append(&mapping, 9000) == APPEND_DONE)
        appended++;

    CU_ASSERT_EQUAL_FATAL(fixture_open(&fixture), 0);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 9000), APPEND_NO_SPACE);
    CU_ASSERT(log_needs_maintenance(fixture.log));

    fixture_maintain(&fixture);
    /* The writer now finds a spare, but this test's client cannot request its file from busd. */
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 9000), -BUS_ERR_DAEMON_UNAVAILABLE);
    CU_ASSERT_EQUAL(fixture_append(&fixture, 1, 9000, 1), appended);

    shm_partition_fini(&mapping);
    close(writers);
    fixture_fini(&fixture);
}

/* The remaining space is used before the disk is reported as full. */
static void
test_nearly_full_disk(void)
{
    set_up();
    fixture_disk.fallocate_limit = 400 * 1024;
    write_fast(3 * MIB);
    CU_ASSERT_FALSE(fixture.log->prealloc->disk_full);

    fixture_disk.fallocate_limit = 0;
    write_fast(4 * MIB);
    CU_ASSERT(bytes_ahead() > MIB);

    fixture_fini(&fixture);
}

static bool
lacks_space(int64_t shortage_until_ms)
{
    struct log_faults faults;
    atomic_store(&fixture.log->manager->full_until_ms[fixture.log->in_memory], shortage_until_ms);
    log_faults(fixture.log, &faults);
    return faults.lacks_space;
}

/* After the last writer has left, the log may need no preallocation that could succeed. */
static void
test_shortage_ends_without_writers(void)
{
    set_up();
    CU_ASSERT_FALSE(lacks_space(INT64_MAX));

    fixture.log->prealloc->disk_full = true;
    CU_ASSERT(lacks_space(INT64_MAX));
    CU_ASSERT_FALSE(lacks_space(0));

    fixture_fini(&fixture);
}

/* Returns the MiB granted to a request for 8 MiB, on a disk with a reserve of 16 MiB. */
static int64_t
grant_mib(int64_t available_mib, enum space_use use, int64_t min_mib)
{
    struct space_status status = {
        .free = (16 + available_mib) * MIB, .reserve = 16 * MIB, .available = available_mib * MIB};
    struct prealloc_request request = {.target = 8 * MIB, .min = min_mib * MIB};
    return space_grant(&status, use, &request) / MIB;
}

static void
test_grants(void)
{
    CU_ASSERT_EQUAL(grant_mib(100, SPACE_RECORDS, 1), 8);
    CU_ASSERT_EQUAL(grant_mib(6, SPACE_RECORDS, 1), 3);
    CU_ASSERT_EQUAL(grant_mib(6, SPACE_RECORDS, 6), 6);
    CU_ASSERT_EQUAL(grant_mib(6, SPACE_RECORDS, 7), 0);

    CU_ASSERT_EQUAL(grant_mib(-3, SPACE_JOBS, 1), 1);
    CU_ASSERT_EQUAL(grant_mib(-4, SPACE_JOBS, 1), 0);
    CU_ASSERT_EQUAL(grant_mib(-4, SPACE_TOMBSTONES, 1), 1);
    CU_ASSERT_EQUAL(grant_mib(-5, SPACE_TOMBSTONES, 1), 0);
    CU_ASSERT_EQUAL(grant_mib(-6, SPACE_DERIVED, 1), 1);
    CU_ASSERT_EQUAL(grant_mib(-7, SPACE_DERIVED, 1), 0);
    CU_ASSERT_EQUAL(grant_mib(-7, SPACE_REPLICA_TOMBSTONES, 1), 1);
    CU_ASSERT_EQUAL(grant_mib(-8, SPACE_REPLICA_TOMBSTONES, 1), 0);

    CU_ASSERT_EQUAL(grant_mib(-14, SPACE_PROGRESS, 1), 1);
    CU_ASSERT_EQUAL(grant_mib(-15, SPACE_PROGRESS, 1), 0);
}

static int64_t
tombstone_grant_mib(int64_t free_mib, int64_t min_mib)
{
    int64_t deficit = (32 - free_mib) * MIB;
    struct space_status status = {
        .free = free_mib * MIB, .reserve = 32 * MIB, .available = -deficit, .overdraft = deficit};
    struct prealloc_request request = {.target = min_mib * MIB, .min = min_mib * MIB};
    return space_grant(&status, SPACE_TOMBSTONES, &request) / MIB;
}

/* Another program has taken a part of a reserve of 32 MiB, of which the cleaner needs 16. */
static void
test_grants_after_overdraft(void)
{
    CU_ASSERT_EQUAL(tombstone_grant_mib(18, 1), 1);
    CU_ASSERT_EQUAL(tombstone_grant_mib(18, 2), 0);

    CU_ASSERT_EQUAL(tombstone_grant_mib(8, 2), 2);
    CU_ASSERT_EQUAL(tombstone_grant_mib(8, 3), 0);
}

static void
test_time_until_full(void)
{
    set_up();
    struct space *space = fixture.log->space;
    space_set_limit(space, 16 * MIB);
    struct space_status earlier = space_read(space);
    CU_ASSERT_EQUAL(earlier.full_in_ms, -1);

    /* A quarter of the space was used in 100 minutes, so the remainder lasts 300. */
    earlier.available += earlier.available / 3;
    space_add_sample(space, &earlier, clock_mono_ms() - 100 * MINUTE_MS);
    CU_ASSERT_EQUAL((space_read(space).full_in_ms / MINUTE_MS + 50) / 100, 3);

    fixture_fini(&fixture);
}

/* For a minute, other logs have taken all the space that was freed. */
static void
test_wait_for_early_deletion(void)
{
    set_up();
    struct log *log = fixture.log;
    log->prealloc->disk_full = true;
    log->prealloc->full_since_ms = clock_mono_ms() - MINUTE_MS;
    WITH_LOCK(&log->mutex, CU_ASSERT_FALSE(prealloc_awaits_space(log)));

    log->manager->reclaim.deleted_ms = clock_mono_ms();
    WITH_LOCK(&log->mutex, CU_ASSERT_TRUE(prealloc_awaits_space(log)));

    log->manager->reclaim.cannot_delete = true;
    WITH_LOCK(&log->mutex, CU_ASSERT_FALSE(prealloc_awaits_space(log)));

    fixture_fini(&fixture);
}

/* The disk had room at the start, and writers have filled it before the first reclaim pass. */
static void
test_wait_for_first_pass(void)
{
    set_up();
    struct log_manager *manager = fixture.log->manager;
    log_manager_set_all_logs_open(manager);
    log_manager_enable_reclaim(manager);
    CU_ASSERT_FATAL(fixture_append(&fixture, 1, RECORD_BYTES, 1) >= 0);

    fixture_disk.full = true;
    int64_t too_many_bytes = bytes_ahead() + 1;
    for (int attempt = 0; attempt < 2; attempt++) {
        CU_ASSERT_EQUAL(log_try_preallocate(fixture.log, too_many_bytes), LOG_PREALLOC_BUSY);
        fixture_maintain(&fixture);
    }
    CU_ASSERT_FALSE(fixture.log->prealloc->logged_full);

    (void)log_manager_reclaim(manager);
    CU_ASSERT_EQUAL(log_try_preallocate(fixture.log, too_many_bytes), -BUS_ERR_DISK_FULL);

    fixture_disk.full = false;
    fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"the next step depends on how long the last one lasted", test_step},
    {"a nearly empty log uses little space and requests no more", test_small_log},
    {"preallocation grows with the write rate", test_grows_with_need},
    {"writers request space once, when half is used", test_writers_request_space},
    {"writers call for maintenance after a burst, even within a step", test_burst_request},
    {"an early request for space is handled", test_early_request},
    {"a large batch gets the space it needs", test_large_batch},
    {"the largest batch always fits", test_largest_batch},
    {"a quiet log among many takes little space", test_quiet_log_among_many},
    {"a burst waits once, and leaves space for its repetition", test_burst_among_many},
    {"a restart keeps the existing preallocation", test_restart},
    {"an idle log releases its excess preallocation", test_idle_log},
    {"nothing is released during an append", test_idle_log_with_a_writer},
    {"closing a log releases the excess unless it has writers", test_closed_log},
    {"recovery releases the excess left by a crash", test_after_a_reboot},
    {"a spare is created when half of the segment is used", test_spare},
    {"the disk is full only after the spare has been used", test_full_disk_uses_spare},
    {"a log that is full at startup gets a spare", test_found_full},
    {"a nearly full disk is preallocated in smaller steps", test_nearly_full_disk},
    {"a lack of space is reported only while it lasts", test_shortage_ends_without_writers},
    {"only what is needed now comes from the reserve", test_grants},
    {"tombstones get a part of what another program has left", test_grants_after_overdraft},
    {"no writer is rejected before the first reclaim pass", test_wait_for_first_pass},
    {"the time until the disk is full follows its growth", test_time_until_full},
    {"a writer waits while old records are deleted", test_wait_for_early_deletion},
    {NULL, NULL},
};

void
register_preallocate(void)
{
    unit_register("preallocate", cases);
}
