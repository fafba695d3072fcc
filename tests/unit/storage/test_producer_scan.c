/* SPDX-License-Identifier: Apache-2.0
 * Tests that the producer state receives every batch header before the batch is deleted.
 */
#include "base/err.h"
#include "record/batch_header.h"
#include "storage/log/log_internal.h"
#include "storage/log/producer_scan_internal.h"
#include "storage/log/replica/replica.h"
#include "storage/manager/manager.h"
#include "storage/recovery/repair.h"
#include "unit/fixture/cleaner.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Records what was reported to the producer state, and how much of it was persisted. */
struct state_spy {
    int64_t scanned, persisted;
    int64_t reported[MODEL_RECORDS_MAX]; /* producer id + 1, indexed by the batch's base offset */
    int64_t expected[MODEL_RECORDS_MAX]; /* the same, as appended */
    int persist_calls, reported_losses;
    enum bus_err persist_error;
};

static struct cleaner_fixture fixture;
static struct state_spy spy;

static int64_t
scanned_offset(void *context, struct log *log)
{
    struct state_spy *state = context;
    CU_ASSERT_PTR_EQUAL(log, fixture.storage.log);
    return state->scanned;
}

static void
apply_range(void *context, struct log *log, const struct scanned_range *range)
{
    struct state_spy *state = context;
    CU_ASSERT_PTR_EQUAL(log, fixture.storage.log);
    CU_ASSERT(range->from < range->next_offset);
    if (range->from > state->scanned || range->next_offset <= state->scanned)
        return;

    state->scanned = range->next_offset;
    if (range->batch)
        state->reported[range->batch->base_offset] = range->batch->producer_id + 1;
}

static int
persist(void *context, struct log *log, int64_t offset)
{
    struct state_spy *state = context;
    CU_ASSERT_PTR_EQUAL(log, fixture.storage.log);
    CU_ASSERT(state->scanned >= offset);
    if (state->persist_error)
        return err_set(state->persist_error, "planted");

    state->persisted = state->scanned;
    state->persist_calls++;
    return 0;
}

static void
count_loss(void *context, const uint8_t *topic_id, int32_t partition, enum data_loss_cause cause)
{
    struct state_spy *state = context;
    CU_ASSERT_EQUAL(memcmp(topic_id, fixture.storage.options.topic_id, STORAGE_ID_BYTES), 0);
    CU_ASSERT_EQUAL(partition, fixture.storage.options.partition);
    CU_ASSERT_EQUAL(cause, DATA_LOSS_PRODUCER_STATE);
    state->reported_losses++;
}

static void
set_up(uint64_t seed, bool compacted)
{
    memset(&spy, 0, sizeof spy);
    cleaner_fixture_init(&fixture, seed);

    fixture.producer_ops = (struct producer_state_ops){.scanned_offset = scanned_offset,
        .apply = apply_range,
        .persist = persist,
        .context = &spy};
    log_manager_set_producer_ops(fixture.storage.manager, &fixture.producer_ops);
    log_manager_set_loss_handler(fixture.storage.manager, count_loss, &spy);

    fixture.cleanup.compact = compacted;
    fixture.cleanup.delete_enabled = !compacted;
    if (!compacted)
        fixture.storage.options.flags &= ~(uint32_t)SHM_FLAG_COMPACTED;
    cleaner_fixture_open(&fixture);
}

static void
append(int64_t producer_id)
{
    struct batch_spec batch = {.records = 1 + (int)cleaner_fixture_random(&fixture, 5),
        .first_key = -1,
        .value_size = 400,
        .producer_id = producer_id};
    int64_t base = cleaner_fixture_append(&fixture, &batch);
    spy.expected[base] = producer_id + 1;
}

/** Checks that everything below `scanned` was reported as it was appended. */
static void
check_reported(void)
{
    CU_ASSERT_EQUAL(
        memcmp(spy.reported, spy.expected, (size_t)spy.scanned * sizeof spy.reported[0]), 0);
}

static int64_t
remove_below(int64_t offset)
{
    int64_t start;
    CU_ASSERT_EQUAL(log_delete_records(fixture.storage.log, offset, &start), 0);
    CU_ASSERT(spy.persisted >= start);
    check_reported();
    return start;
}

/** Simulates a crash: producer state that was not persisted is lost, but the indexes are not. */
static void
crash(void)
{
    spy.scanned = spy.persisted;
    memset(&spy.reported[spy.scanned], 0,
        sizeof spy.reported - (size_t)spy.scanned * sizeof spy.reported[0]);
    cleaner_fixture_restart(&fixture);
}

static void
run_history(uint64_t seed)
{
    set_up(seed, false);
    for (int i = 0; i < 300; i++) {
        uint32_t what = cleaner_fixture_random(&fixture, 40);
        if (what == 0)
            crash();
        else if (what == 1)
            remove_below(cleaner_fixture_random(&fixture, (uint32_t)fixture.count + 1));
        else if (what < 6)
            cleaner_fixture_maintain(&fixture);
        else
            append((int64_t)cleaner_fixture_random(&fixture, 4) - 1);
    }

    /* If the older segments were indexed last, the scan continues with the next append. */
    cleaner_fixture_maintain(&fixture);
    append(1);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(spy.scanned, fixture.count);
    check_reported();

    cleaner_fixture_fini(&fixture);
}

static void
test_histories(void)
{
    for (uint64_t seed = 1; seed <= 30; seed++)
        run_history(seed);
}

static void
test_retention(void)
{
    set_up(1, false);
    for (int i = 0; i < 100; i++)
        append(i % 3);
    cleaner_fixture_maintain(&fixture);

    fixture.cleanup.retention_bytes = 0;
    fixture.storage.options.cleanup = fixture.cleanup;
    log_configure(fixture.storage.log, &fixture.storage.options);
    fixture.storage.log->maintenance.retention_checked_ms = -1;
    cleaner_fixture_maintain(&fixture);

    int64_t start = fixture_bounds(&fixture.storage).start_offset;
    CU_ASSERT(start > 0);
    CU_ASSERT(spy.persisted >= start);
    check_reported();

    cleaner_fixture_fini(&fixture);
}

static void
test_failed_save(void)
{
    int64_t start;
    set_up(1, false);
    for (int i = 0; i < 100; i++)
        append(i % 3);
    cleaner_fixture_maintain(&fixture);

    spy.persist_error = BUS_ERR_KAFKA_STORAGE_ERROR;
    fixture.cleanup.retention_bytes = 0;
    fixture.storage.options.cleanup = fixture.cleanup;
    log_configure(fixture.storage.log, &fixture.storage.options);
    fixture.storage.log->maintenance.retention_checked_ms = -1;
    (void)log_manager_maintain(fixture.storage.manager, true);
    CU_ASSERT_EQUAL(
        log_delete_records(fixture.storage.log, -1, &start), -BUS_ERR_KAFKA_STORAGE_ERROR);
    CU_ASSERT_EQUAL(start, 0);
    CU_ASSERT_EQUAL(spy.reported_losses, 0);

    /* On a full disk the records are deleted anyway. The state in memory has lost nothing. */
    spy.persist_error = BUS_ERR_DISK_FULL;
    CU_ASSERT_EQUAL(log_delete_records(fixture.storage.log, -1, &start), 0);
    CU_ASSERT_EQUAL(start, fixture.count);
    CU_ASSERT_EQUAL(spy.scanned, fixture.count);
    CU_ASSERT_EQUAL(spy.reported_losses, 0);

    cleaner_fixture_fini(&fixture);
}

/** Batches after a corrupt range are still reported. */
static void
test_corruption(void)
{
    set_up(1, false);
    for (int i = 0; i < 10; i++)
        append(i);
    cleaner_fixture_maintain(&fixture);

    fixture_corrupt(&fixture.storage, "00000000000000000000.log", 4, 10);
    spy.scanned = spy.expected[0] = 0;
    memset(spy.reported, 0, sizeof spy.reported);

    CU_ASSERT_EQUAL(remove_below(-1), fixture.count);

    cleaner_fixture_fini(&fixture);
}

static void
flip_bit(int64_t position)
{
    uint8_t byte = 0;
    int fd = open(fixture_path(&fixture.storage, "00000000000000000000.log"), O_RDWR | O_CLOEXEC);
    CU_ASSERT_EQUAL(pread(fd, &byte, 1, position), 1);
    byte ^= 0x80;
    CU_ASSERT_EQUAL(pwrite(fd, &byte, 1, position), 1);
    close(fd);
}

/* Flips a bit in byte `at` of the second of three batches, which are not yet reported. */
static void
check_flipped_header(int64_t at, bool is_replicated)
{
    set_up(1, false);
    append(1);
    int64_t offset = fixture_bounds(&fixture.storage).end_offset;
    int64_t position = fixture.storage.log->end_position + at;
    append(2);
    append(3);
    CU_ASSERT_EQUAL(log_manager_flush(fixture.storage.manager), 0);
    if (is_replicated) {
        CU_ASSERT_EQUAL_FATAL(log_set_role(fixture.storage.log, LOG_ROLE_FOLLOWER, 1), 0);
    } else {
        spy.expected[offset] = 0;
    }

    flip_bit(position);
    cleaner_fixture_maintain(&fixture);
    cleaner_fixture_maintain(&fixture); /* continues where the indexer has stopped */

    if (is_replicated) {
        WITH_LOCK(&fixture.storage.log->maintenance_lock,
            CU_ASSERT_EQUAL(
                producer_scan_before_compaction(fixture.storage.log, fixture.count), 0));
        CU_ASSERT_EQUAL(spy.scanned, offset);
        CU_ASSERT_EQUAL(log_take_suspect_offset(fixture.storage.log), offset);
        flip_bit(position);
        cleaner_fixture_maintain(&fixture);
    }

    CU_ASSERT_EQUAL(spy.scanned, fixture.count);
    check_reported();

    cleaner_fixture_fini(&fixture);
}

static void
test_flipped_header(void)
{
    static const int64_t fields[] = {BATCH_AT_PRODUCER_ID, BATCH_AT_PRODUCER_ID + 7,
        BATCH_AT_PRODUCER_EPOCH + 1, BATCH_AT_BASE_SEQUENCE + 3};
    for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++) {
        check_flipped_header(fields[i], false);
        check_flipped_header(fields[i], true);
    }
}

/** An unreadable segment is skipped, and the others are reported. */
static void
test_unreadable(void)
{
    struct stat status;
    set_up(1, false);
    for (int i = 0; i < 100; i++)
        append(1 + i % 3);
    cleaner_fixture_maintain(&fixture);

    int64_t second = fixture.storage.log->segments[1]->base_offset;
    int64_t third = fixture.storage.log->segments[2]->base_offset;
    char name[64];
    snprintf(name, sizeof name, "%020" PRId64 ".log", second);
    CU_ASSERT_EQUAL_FATAL(stat(fixture_path(&fixture.storage, name), &status), 0);

    spy.scanned = 0;
    memset(spy.reported, 0, sizeof spy.reported);
    memset(&spy.expected[second], 0, (size_t)(third - second) * sizeof spy.expected[0]);
    fixture_disk.bad_inode = status.st_ino;

    CU_ASSERT_EQUAL(remove_below(-1), fixture.count);
    CU_ASSERT_EQUAL(spy.reported_losses, 1);

    fixture_disk.bad_inode = 0;
    cleaner_fixture_fini(&fixture);
}

/** Compaction leaves offset gaps. A scan must still report the batches between them. */
static void
test_gaps(void)
{
    set_up(1, true);
    for (int i = 0; i < 100; i++)
        append(i % 3);
    cleaner_fixture_roll(&fixture);
    cleaner_fixture_enable(&fixture, true);
    CU_ASSERT(cleaner_fixture_run(&fixture) > 0);
    cleaner_fixture_check(&fixture, false);

    spy.scanned = 0;
    memset(spy.reported, 0, sizeof spy.reported);
    cleaner_fixture_restart(&fixture);
    cleaner_fixture_maintain(&fixture);
    CU_ASSERT_EQUAL(spy.scanned, fixture.count);
    CU_ASSERT_EQUAL(spy.reported_losses, 0);

    int gaps = 0, kept_after_gap = 0;
    for (int64_t offset = 0; offset < fixture.count; offset++) {
        if (spy.expected[offset] == 0)
            continue;
        if (fixture.records[offset].present) {
            CU_ASSERT_EQUAL(spy.reported[offset], spy.expected[offset]);
            kept_after_gap += gaps > 0;
        } else if (spy.reported[offset] == 0) {
            gaps++;
        }
    }
    CU_ASSERT(kept_after_gap > 0);

    cleaner_fixture_fini(&fixture);
}

static const struct unit_case cases[] = {
    {"every batch is reported once, in order, before it is deleted", test_histories},
    {"retention persists the producer state first", test_retention},
    {"only a full disk loses records whose producer state is unsaved", test_failed_save},
    {"corrupt batches are skipped", test_corruption},
    {"a corrupt header is not reported, and a replica waits for its repair", test_flipped_header},
    {"unreadable segments are skipped", test_unreadable},
    {"offset gaps are skipped", test_gaps},
    {NULL, NULL},
};

void
register_producer_scan(void)
{
    unit_register("producer_scan", cases);
}
