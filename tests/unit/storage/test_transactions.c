/* SPDX-License-Identifier: Apache-2.0
 * Tests of the transactions of a log: the last stable offset, the index, their recovery, and
 * compaction.
 */
#include "base/bytes.h"
#include "record/batch.h"
#include "storage/log/preallocate.h"
#include "storage/log/replica/replica.h"
#include "storage/log/reserve.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions_internal.h"
#include "storage/recovery/lost_markers.h"
#include "storage/recovery/repair.h"
#include "storage/txn/checkpoint.h"
#include "unit/fixture/storage_client.h"
#include "unit/fixture/txn_log.h"
#include "unit/unit.h"

#include <stdio.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define FIRST_SEGMENT "00000000000000000000.log"

static struct txn_log *f;

static int64_t
stable_offset(void)
{
    return fixture_bounds(f->storage).stable_offset;
}

static int64_t
saved_entries(void)
{
    return fixture_size(f->storage, TXN_INDEX_FILE) / ABORTED_TXN_BYTES;
}

static void
count_entry(void *context, const struct aborted_txn *txn)
{
    (void)txn;
    ++*(int *)context;
}

/* Reads one batch as read_committed does. Returns the number of aborted ranges, or an error. */
static int
read_committed(int64_t offset)
{
    int count = 0;
    struct log_slice slice;
    const struct log_read_options options = {.offset = offset,
        .max_bytes = 1,
        .isolation = LOG_READ_STABLE,
        .at_least_one = true,
        .on_aborted = count_entry,
        .context = &count};
    int rc = log_read(f->storage->log, &options, &slice);
    CU_ASSERT_EQUAL(slice.bytes > 0, rc == 0);
    log_slice_release(&slice);
    return rc < 0 ? rc : count;
}

/* Corrupts the record of a batch in the first segment. */
static void
corrupt_batch(int64_t offset)
{
    struct buf before = {0};
    for (int64_t i = 0; i < offset; i++)
        txn_log_encode(f, i, &before);
    fixture_corrupt(f->storage, FIRST_SEGMENT, (int64_t)before.length + BATCH_HEADER_BYTES, 8);
    buf_fini(&before);
}

static void
test_marker_format(void)
{
    static const uint8_t record[] = {32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 9, 0};
    uint8_t batch[BATCH_MARKER_BYTES];
    struct batch_header header;
    struct txn_marker marker;

    batch_write_marker(batch, &(struct txn_marker){7, 8, 9, true}, 1000);
    CU_ASSERT_EQUAL(memcmp(batch + BATCH_HEADER_BYTES, record, sizeof record), 0);

    CU_ASSERT_EQUAL(batch_header_read(batch, sizeof batch, &header), BATCH_OK);
    CU_ASSERT_EQUAL(batch_verify(batch, sizeof batch, &header, NULL, 0, 0), 0);
    CU_ASSERT_EQUAL_FATAL(batch_read_marker(batch, &header, &marker), 1);
    CU_ASSERT(marker.producer_id == 7 && marker.producer_epoch == 8);
    CU_ASSERT(marker.coordinator_epoch == 9 && marker.commits);

    batch[BATCH_HEADER_BYTES + 8] = 2; /* another type */
    CU_ASSERT_EQUAL(batch_read_marker(batch, &header, &marker), 0);

    batch[BATCH_HEADER_BYTES + 4] = 100; /* the length of the key */
    CU_ASSERT_EQUAL(batch_read_marker(batch, &header, &marker), -BUS_ERR_CORRUPT_MESSAGE);
}

static void
test_no_transactions(void)
{
    f = txn_log_new(LOG_ROLE_UNREPLICATED, 0, 0);
    txn_log_append(f, "..A.!b");
    txn_log_flush(f);

    txn_log_reopen(f, true);
    txn_log_check(f);
    CU_ASSERT_PTR_NULL(f->storage->log->txns);
    CU_ASSERT_EQUAL(fixture_size(f->storage, TXN_INDEX_FILE), -1);
    CU_ASSERT_EQUAL(fixture_size(f->storage, TXN_CHECKPOINT_FILE), -1);

    txn_log_free(f);
}

/* The data directory is far above its limit, and producers have used up the segment. */
static void
test_marker_uses_reserve(void)
{
    uint8_t marker[BATCH_MARKER_BYTES];
    f = txn_log_new(LOG_ROLE_UNREPLICATED, 0, 0);
    txn_log_append(f, "a");
    struct log *log = f->storage->log;
    struct buf first = {0};
    txn_log_encode(f, 0, &first);
    int64_t producer_id = bytes_get_i64(first.data + BATCH_AT_PRODUCER_ID);
    buf_fini(&first);

    space_set_limit(log->space, 1);
    log->space->scanned_bytes = INT32_MAX;
    WITH_LOCK(&log->mutex, prealloc_set_limit(log, segments_active(log), log->end_position));
    CU_ASSERT_EQUAL(fixture_append(f->storage, 1, 1, 1), -BUS_ERR_DISK_FULL);

    /* Only a marker that ends an open transaction may use the reserve. */
    batch_write_marker(marker, &(struct txn_marker){producer_id + 1, 0, 0, true}, 1000);
    CU_ASSERT_EQUAL(log_use_reserve(log, SPACE_DERIVED, marker, sizeof marker), LOG_RESERVE_UNUSED);
    batch_write_marker(marker, &(struct txn_marker){producer_id, 0, 0, true}, 1000);
    CU_ASSERT_EQUAL(log_use_reserve(log, SPACE_DERIVED, marker, sizeof marker), LOG_RESERVE_USED);

    txn_log_append(f, "A");
    CU_ASSERT_EQUAL(stable_offset(), 2);
    CU_ASSERT_EQUAL(fixture_append(f->storage, 1, 1, 1), -BUS_ERR_DISK_FULL);

    txn_log_free(f);
}

static void
test_stable_offset(void)
{
    /* The last stable offset for each value of the high watermark. */
    static const int64_t expected[] = {0, 1, 1, 1, 1, 2, 2, 5, 8};
    f = txn_log_new(LOG_ROLE_LEADER, 0, 0);
    txn_log_append(f, ".ab.Aa!bA");

    for (int64_t offset = 0; offset <= f->end_offset; offset++) {
        struct timestamp_offset found;
        log_set_watermarks(f->storage->log, offset, offset);
        cleaner_fixture_maintain(&f->cleaner);
        CU_ASSERT_EQUAL(stable_offset(), expected[offset]);

        txn_log_reopen(f, false);
        txn_log_check(f);

        struct time_lookup *lookup = time_lookup_new(3);
        time_lookup_set_isolation(lookup, LOG_READ_STABLE);
        CU_ASSERT_EQUAL(time_lookup_step(lookup, f->storage->log, &found), TIME_LOOKUP_DONE);
        CU_ASSERT_EQUAL(found.offset, expected[offset] > 3 ? 3 : -1);
        time_lookup_free(&lookup);
    }

    txn_log_free(f);
}

static void
test_marker_ignores_limits(void)
{
    f = txn_log_new(LOG_ROLE_UNREPLICATED, SHM_FLAG_LOG_APPEND_TIME, 0);
    txn_log_append(f, "ab");
    f->storage->options.max_message_bytes = 0;
    log_configure(f->storage->log, &f->storage->options);
    CU_ASSERT_EQUAL(fixture_append(f->storage, 1, 10, 0), -BUS_ERR_MESSAGE_TOO_LARGE);

    txn_log_append(f, "!aB");
    txn_log_check(f);

    txn_log_reopen(f, true);
    txn_log_check(f);

    txn_log_free(f);
}

enum file_fault { FILE_INTACT, FILE_CORRUPT, FILE_SHORT, FILE_MISSING, FILE_FAULTS };

static void
apply_fault(const char *name, int fault)
{
    if (fault == FILE_CORRUPT)
        fixture_corrupt(f->storage, name, 9, 1);
    if (fault == FILE_SHORT)
        CU_ASSERT_EQUAL(truncate(fixture_path(f->storage, name), ABORTED_TXN_BYTES), 0);
    if (fault == FILE_MISSING)
        CU_ASSERT_EQUAL(unlink(fixture_path(f->storage, name)), 0);
}

static void
check_rebuild(bool reboots)
{
    txn_log_reopen(f, reboots);
    txn_log_check(f);
    txn_log_flush(f);
    CU_ASSERT(saved_entries() > 1);
    log_close(&f->storage->log);
}

static void
test_unusable_files(void)
{
    f = txn_log_new(LOG_ROLE_UNREPLICATED, 0, 0);
    txn_log_append(f, "a!ab!bc");
    apply_fault(TXN_INDEX_FILE, FILE_MISSING); /* a power loss before the first checkpoint */
    check_rebuild(true);

    txn_log_reopen(f, false);
    txn_log_append_random(f, 100);
    check_rebuild(false);

    for (int i = 0; i < FILE_FAULTS * FILE_FAULTS; i++) {
        apply_fault(TXN_INDEX_FILE, i % FILE_FAULTS);
        apply_fault(TXN_CHECKPOINT_FILE, i / FILE_FAULTS);
        check_rebuild(i % 3 == 0);
    }

    /* A restored directory. */
    CU_ASSERT_EQUAL(truncate(fixture_path(f->storage, TXN_INDEX_FILE), 0), 0);
    apply_fault(TXN_CHECKPOINT_FILE, FILE_MISSING);
    f->storage->checkpoint_count = 0;
    check_rebuild(true);

    txn_log_free(f);
}

static void
test_large_index(void)
{
    int64_t start;
    f = txn_log_new(LOG_ROLE_UNREPLICATED, 0, 0);
    txn_log_append(f, "b");
    for (int i = 0; i < 1500; i++) {
        txn_log_append(f, "a!a");
        if (i % 400 == 0)
            txn_log_flush(f);
    }
    txn_log_append(f, "!b");
    txn_log_flush(f);
    CU_ASSERT_EQUAL(saved_entries(), 1501);

    int64_t index_bytes = fixture_size(f->storage, TXN_INDEX_FILE);
    fixture_disk.bytes_read = 0;
    txn_log_reopen(f, false);
    CU_ASSERT(fixture_disk.bytes_read < 2 * index_bytes);

    int count = 0;
    fixture_disk.bytes_read = 0;
    CU_ASSERT_EQUAL(log_each_aborted_txn(f->storage->log, 1, 2, count_entry, &count), 0);
    CU_ASSERT(count == 2 && fixture_disk.bytes_read < index_bytes / 2);

    fixture_corrupt(f->storage, TXN_INDEX_FILE, 9, 1);
    CU_ASSERT_EQUAL(read_committed(1), -BUS_ERR_KAFKA_STORAGE_ERROR);
    txn_log_flush(f);
    CU_ASSERT_EQUAL(read_committed(1), 2);

    CU_ASSERT_EQUAL(log_delete_records(f->storage->log, 2001, &start), 0);
    txn_log_flush(f);
    CU_ASSERT_EQUAL(
        saved_entries(), (f->end_offset - f->storage->log->segments[0]->base_offset) / 2 + 1);
    txn_log_check(f);

    txn_log_free(f);
}

/* Makes the log rebuild its index while the ABORT marker at offset 2 is corrupt. */
static void
lose_marker(enum log_role role)
{
    f = txn_log_new(role, 0, 0);
    txn_log_append(f, ".a!aaA");
    txn_log_flush(f);

    corrupt_batch(2);
    txn_log_reopen(f, false);
    CU_ASSERT_EQUAL(read_committed(1), 1);

    CU_ASSERT_EQUAL(unlink(fixture_path(f->storage, TXN_CHECKPOINT_FILE)), 0);
    for (int i = 0; i < 2; i++) {
        txn_log_reopen(f, false);
        CU_ASSERT_EQUAL(read_committed(0), 0);
        CU_ASSERT_EQUAL(read_committed(1),
            role == LOG_ROLE_FOLLOWER ? -BUS_ERR_KAFKA_STORAGE_ERROR : -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_EQUAL(read_committed(3), 0);
        txn_log_flush(f);
    }
}

/* Repairs the batch at `offset`, where the first corruption starts. Returns like log_repair(). */
static int
repair_batch(int64_t offset)
{
    struct scrub_step step;
    struct buf batch = {0};
    struct log *log = f->storage->log;
    CU_ASSERT_EQUAL_FATAL(log_scrub_begin(log, &(struct scrub_cursor){0}, INT64_MAX, &step), 0);
    CU_ASSERT_EQUAL(scrub_step_run(&step), 0);
    scrub_step_fini(&step);

    txn_log_encode(f, offset, &batch);
    int rc = log_repair(log, &step.corruption, batch.data, batch.length);
    buf_fini(&batch);
    return rc;
}

static void
test_corrupt_marker(void)
{
    lose_marker(LOG_ROLE_UNREPLICATED);
    txn_log_free(f);

    for (int restarts = 0; restarts < 2; restarts++) {
        lose_marker(LOG_ROLE_FOLLOWER);
        CU_ASSERT_EQUAL(repair_batch(2), LOG_REPAIRED);
        if (restarts)
            txn_log_reopen(f, false);
        txn_log_flush(f);
        txn_log_check(f);
        txn_log_free(f);
    }
}

/* An unresolved transaction would keep the followers from passing the batch. */
static void
test_corrupt_data_is_no_marker(void)
{
    static const int fields[] = {BATCH_AT_BASE_OFFSET, BATCH_AT_LENGTH, BATCH_AT_MAGIC,
        BATCH_AT_ATTRIBUTES + 1, BATCH_AT_LAST_OFFSET_DELTA, BATCH_AT_PRODUCER_ID,
        BATCH_AT_BASE_SEQUENCE, BATCH_HEADER_BYTES - 3};
    for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++) {
        struct buf first = {0};
        struct unresolved_txn txn;
        f = txn_log_new(LOG_ROLE_LEADER, 0, 0);
        txn_log_append(f, "bb");

        txn_log_encode(f, 0, &first);
        fixture_corrupt(f->storage, FIRST_SEGMENT, (int64_t)first.length + fields[i], 1);
        txn_log_reopen(f, false);

        CU_ASSERT_EQUAL(log_unknown_txn_offset(f->storage->log), 1);
        CU_ASSERT_EQUAL(log_repairable_txn_offset(f->storage->log), 1);
        CU_ASSERT_FALSE(log_find_unresolved_txn(f->storage->log, &txn));

        buf_fini(&first);
        txn_log_free(f);
    }
}

/* A log can get replicas after a loss. Its markers and readers would then wait for ever. */
static void
test_loss_awaits_no_repair(void)
{
    f = txn_log_new(LOG_ROLE_LEADER, 0, 0);
    txn_log_append(f, "bb");
    struct log *log = f->storage->log;
    CU_ASSERT_FALSE(log_has_lost_offset(log, 0));

    pthread_mutex_lock(&log->maintenance_lock);
    pthread_mutex_lock(&log->mutex);
    log->segments[0]->is_loss = true;
    CU_ASSERT_EQUAL(txns_load(log), 0);
    pthread_mutex_unlock(&log->mutex);
    pthread_mutex_unlock(&log->maintenance_lock);

    CU_ASSERT(log_has_lost_offset(log, 0));
    CU_ASSERT_EQUAL(log_unknown_txn_offset(log), -1);

    txn_log_free(f);
}

/* Makes a follower copy a loss batch in place of the ABORT marker in ".a!aaA". */
static void
copy_lost_marker(void)
{
    uint8_t loss[BATCH_HEADER_BYTES];
    f = txn_log_new(LOG_ROLE_FOLLOWER, 0, 0);
    txn_log_append(f, ".a");
    batch_write_placeholder(loss, PLACEHOLDER_LOST_BATCHES, f->end_offset++, 1, 1);
    CU_ASSERT_EQUAL(log_append_replica(f->storage->log, loss, sizeof loss), 0);
    txn_log_append(f, "aA");
    txn_log_flush(f);
}

static void
test_copied_loss_is_unresolved(void)
{
    copy_lost_marker();
    for (int restarts = 0; restarts < 2; restarts++) {
        struct unresolved_txn txn;
        CU_ASSERT(log_find_unresolved_txn(f->storage->log, &txn) && txn.first_offset == 1);
        CU_ASSERT_EQUAL(log_repairable_txn_offset(f->storage->log), -1);
        CU_ASSERT_EQUAL(read_committed(0), 0);
        CU_ASSERT_EQUAL(read_committed(1), -BUS_ERR_KAFKA_STORAGE_ERROR);
        CU_ASSERT_EQUAL(read_committed(3), 0);
        txn_log_reopen(f, false);
    }

    CU_ASSERT_EQUAL(log_resolve_txn(f->storage->log, 1, false), 0);
    txn_log_flush(f);
    CU_ASSERT_EQUAL(read_committed(1), 1);
    CU_ASSERT_EQUAL(read_committed(3), 0);

    txn_log_free(f);
}

/* The second pass finds the batches verified. */
static void
test_copied_loss_is_read_alone(void)
{
    static const int64_t offsets[] = {0, 2, 3, 5};
    copy_lost_marker();
    for (int pass = 0; pass < 2; pass++) {
        for (int i = 0; i < 3; i++) {
            struct log_slice slice;
            const struct log_read_options options = {
                .offset = offsets[i], .max_bytes = 1 << 20, .isolation = LOG_READ_END};
            CU_ASSERT_EQUAL(log_read(f->storage->log, &options, &slice), LOG_READ_OK);
            CU_ASSERT_EQUAL(slice.next_offset, offsets[i + 1]);
            CU_ASSERT_EQUAL(slice.is_loss, i == 1);
            log_slice_release(&slice);
        }
    }

    txn_log_free(f);
}

/* The batches of a follower, by offset. Each test starts it with those of the log. */
static struct txn_log_batch copy[32];

static void
copy_log(void)
{
    memcpy(copy, f->batches, sizeof copy);
}

/* Stores the batches that replace a range in `copy`. Returns like marker_search_run(). */
static int
replace_range(int64_t offset, int64_t end_offset)
{
    struct marker_search *search = NULL;
    struct txn_summary txns = {.end_offset = offset};
    int rc;

    for (int64_t i = 0; i < offset; i++) {
        const struct open_txn txn = {.producer_id = copy[i].producer, .first_offset = i};
        if (copy[i].kind == KIND_DATA)
            CU_ASSERT_EQUAL(open_txns_add(&txns.open, &txn), 0);
        if (copy[i].kind >= KIND_COMMIT)
            open_txns_remove(&txns.open, txn.producer_id);
    }

    f->storage->log->segments[0]->verified = (struct range_set){0};
    do
        rc = marker_search_run(&search, f->storage->log, &txns, offset, end_offset);
    while (rc == MARKER_SEARCH_MORE);

    for (; rc == 0 && offset < end_offset; offset++) {
        const struct lost_marker *m = marker_search_next(search, offset);
        copy[offset] = (struct txn_log_batch){.kind = KIND_PLAIN};
        if (!m || m->offset != offset)
            continue;
        copy[offset].kind = m->commits ? KIND_COMMIT : KIND_ABORT;
        copy[offset].producer = (int)m->producer_id;
    }

    open_txns_clear(&txns.open);
    marker_search_free(&search);
    return rc;
}

/* Returns the batches that replace a range, as a script. */
static const char *
rebuild_markers(int64_t offset, int64_t end_offset)
{
    static char script[16];
    char *at = script;
    CU_ASSERT_EQUAL(replace_range(offset, end_offset), 0);

    for (const struct txn_log_batch *b = &copy[offset]; b < &copy[end_offset]; b++) {
        if (b->kind == KIND_ABORT)
            *at++ = '!';
        if (b->kind == KIND_PLAIN)
            *at++ = '.';
        else
            *at++ = (char)((b->kind == KIND_COMMIT ? 'A' : 'a') + b->producer);
    }
    *at = '\0';
    return script;
}

/* Creates and saves a log, copies it, and corrupts the offsets whose digits are in `offsets`. */
static void
open_corrupt_log(const char *script, const char *offsets)
{
    f = txn_log_new(LOG_ROLE_FOLLOWER, 0, 0);
    txn_log_append(f, script);
    txn_log_flush(f);
    copy_log();
    for (; *offsets; offsets++)
        corrupt_batch(*offsets - '0');
}

static void
rebuild_index(void)
{
    CU_ASSERT_EQUAL(unlink(fixture_path(f->storage, TXN_CHECKPOINT_FILE)), 0);
    txn_log_reopen(f, false);
}

/* b spans both ranges, and c could take the offset that only a can use. */
static void
test_lost_markers(void)
{
    for (int is_saved = 0; is_saved < 2; is_saved++) {
        f = txn_log_new(LOG_ROLE_FOLLOWER, 0, 0);
        txn_log_append(f, "abcdAa!aCaAB");
        copy_log();
        if (is_saved)
            txn_log_flush(f);

        corrupt_batch(4);
        corrupt_batch(6);
        corrupt_batch(7);
        if (is_saved)
            txn_log_reopen(f, false);

        CU_ASSERT_STRING_EQUAL(rebuild_markers(4, 5), "A");
        CU_ASSERT_STRING_EQUAL(rebuild_markers(6, 8), "!aC");
        txn_log_free(f);
    }

    /* A recent marker does not wait for an older one whose status is unknown. */
    lose_marker(LOG_ROLE_FOLLOWER);
    txn_log_append(f, "bB");
    copy_log();
    CU_ASSERT_STRING_EQUAL(rebuild_markers(6, 7), "B");
    txn_log_free(f);
}

/* Corrupts the offsets from 1 to `gap` - 1, and `gap` + 1, and checks what replaces each range. */
static void
check_two_ranges(const char *script, int64_t gap, const char *first, const char *second)
{
    open_corrupt_log(script, "");
    for (int64_t offset = 1; offset < gap; offset++)
        corrupt_batch(offset);
    corrupt_batch(gap + 1);

    CU_ASSERT_STRING_EQUAL(rebuild_markers(1, gap), first);
    CU_ASSERT_STRING_EQUAL(rebuild_markers(gap + 1, gap + 2), second);
    txn_log_free(f);
}

static void
test_markers_in_two_ranges(void)
{
    check_two_ranges("a..!a.", 2, ".", "!a");
    check_two_ranges("aAa.!aaA", 3, "A.", "!a"); /* the ABORT must not end the first record */
    check_two_ranges("ab!b.A.", 3, "A.", ".");   /* no record of b remains */
    check_two_ranges("a..Aa!a", 2, "A", ".");
    check_two_ranges("aAa..!a", 3, "A.", ".");
}

static void
test_copy_with_originals(void)
{
    open_corrupt_log("abA.Bb!ba!a", "24");
    CU_ASSERT_STRING_EQUAL(rebuild_markers(4, 5), "B");
    /* Either COMMIT would be wrong if another replica had the same one at offset 4. */
    CU_ASSERT_EQUAL(replace_range(2, 3), MARKER_SEARCH_AMBIGUOUS);
    txn_log_free(f);

    open_corrupt_log(".a.Aa!a", "13"); /* only the copy has the record */
    CU_ASSERT_STRING_EQUAL(rebuild_markers(3, 4), "A");
    txn_log_free(f);
}

static void
test_unusable_summaries(void)
{
    struct marker_search *search = NULL;
    struct txn_summary txns;
    copy_lost_marker();
    CU_ASSERT_EQUAL(log_summarize_txns(f->storage->log, &txns), 0);
    CU_ASSERT(txns.end_offset == 5 && txns.is_incomplete && !open_txns_first(&txns.open));
    txn_log_free(f);

    open_corrupt_log("a....A.", "45");
    struct log *log = f->storage->log;
    CU_ASSERT_EQUAL(marker_search_run(&search, log, &txns, 4, 6), -BUS_ERR_KAFKA_STORAGE_ERROR);
    CU_ASSERT_EQUAL(marker_search_run(&search, log, &txns, 5, 6), MARKER_SEARCH_AMBIGUOUS);
    marker_search_free(&search);
    txn_log_free(f);
}

static enum txn_event
find_resolution(int64_t producer_id, int64_t offset, int64_t end_offset)
{
    return marker_find_resolution(
        f->storage->log, &(struct unresolved_txn){producer_id, offset, end_offset});
}

static void
test_resolutions_for_copy(void)
{
    open_corrupt_log("abcA!b.", "34");
    CU_ASSERT_EQUAL(find_resolution(0, 0, 3), TXN_EVENT_COMMITTED);
    CU_ASSERT_EQUAL(find_resolution(1, 1, 3), TXN_EVENT_ABORTED);
    CU_ASSERT_EQUAL(find_resolution(2, 2, 3), TXN_EVENT_NONE);
    CU_ASSERT_EQUAL(find_resolution(0, 0, INT64_MAX), TXN_EVENT_NONE);
    txn_log_free(f);

    copy_lost_marker();
    CU_ASSERT_EQUAL(find_resolution(0, 1, 2), TXN_EVENT_NONE);
    txn_log_free(f);
}

static void
test_deleted_unresolved_txn(void)
{
    int64_t start;
    open_corrupt_log("aA..", "1");
    rebuild_index();
    txn_log_flush(f);
    CU_ASSERT_EQUAL(stable_offset(), 0);

    CU_ASSERT_EQUAL(log_delete_records(f->storage->log, 2, &start), 0);
    txn_log_flush(f);
    CU_ASSERT_EQUAL(stable_offset(), 4);

    txn_log_free(f);
}

/* In each case, the copy has an aborted record for which the index has no entry. */
static void
test_abort_without_entry(void)
{
    open_corrupt_log(".a.!aaA", "13");
    rebuild_index();
    CU_ASSERT_EQUAL(replace_range(3, 4), MARKER_SEARCH_AMBIGUOUS);
    txn_log_free(f);

    f = txn_log_new(LOG_ROLE_FOLLOWER, SHM_FLAG_COMPACTED, 0);
    txn_log_append(f, "a!aaA");
    copy_log();
    txn_log_compact(f);
    CU_ASSERT_EQUAL(saved_entries(), 0);
    CU_ASSERT_EQUAL(replace_range(1, 2), MARKER_SEARCH_AMBIGUOUS);
    txn_log_free(f);

    struct unresolved_txn txn;
    open_corrupt_log(".a!aaA", "12");
    rebuild_index();
    CU_ASSERT_EQUAL(repair_batch(1), LOG_REPAIR_PARTIAL);
    CU_ASSERT_EQUAL(replace_range(2, 3), -BUS_ERR_KAFKA_STORAGE_ERROR);
    txn_log_flush(f);
    CU_ASSERT(log_find_unresolved_txn(f->storage->log, &txn) && txn.first_offset == 1);
    txn_log_free(f);
}

/* An administrator ends two transactions at offset 2, where only b's ended. */
static void
test_resolutions_share_offset(void)
{
    for (int is_right = 0; is_right < 2; is_right++) {
        open_corrupt_log(is_right ? "abB!ab!b" : "abBAb!b", "2");
        rebuild_index();
        for (int64_t offset = 0; offset < 2; offset++) {
            CU_ASSERT_EQUAL(log_resolve_txn(f->storage->log, offset, offset == 1), 0);
            txn_log_flush(f);
        }

        if (is_right) {
            CU_ASSERT_STRING_EQUAL(rebuild_markers(2, 3), "B");
        } else {
            CU_ASSERT_EQUAL(replace_range(2, 3), MARKER_SEARCH_AMBIGUOUS);
        }
        txn_log_free(f);
    }
}

/* Returns the offset of the marker that ends the record at `offset`, or the end offset. */
static int64_t
find_marker(const struct txn_log_batch *batches, int64_t offset)
{
    int producer = batches[offset].producer;
    while (offset < f->end_offset &&
           (batches[offset].producer != producer || batches[offset].kind < KIND_COMMIT))
        offset++;
    return offset;
}

/* The copy gets the originals of the corrupt batches that are not lost. Returns 0 or AMBIGUOUS. */
static int
check_copy_of_corrupt_log(uint64_t seed)
{
    enum { BATCHES = 24 };
    bool is_lost[BATCHES] = {false};
    int rc = 0;
    f = txn_log_new(LOG_ROLE_FOLLOWER, 0, seed);
    txn_log_append(f, "a");
    txn_log_append_random(f, BATCHES - 2 - (int)(seed % 12));
    txn_log_flush(f);
    txn_log_append_random(f, 1 + (int)(seed % 12));
    copy_log();

    for (int64_t offset = 1; offset < BATCHES - 1; offset++) {
        uint32_t fault = cleaner_fixture_random(&f->cleaner, 10);
        if (fault < 4)
            corrupt_batch(offset);
        is_lost[offset] = fault < (seed % 5 < 2 ? 4 : 2);
    }

    for (int64_t offset = 0, end_offset = 0; rc == 0 && offset < BATCHES; offset = ++end_offset) {
        while (is_lost[end_offset])
            end_offset++;
        if (end_offset > offset)
            rc = replace_range(offset, end_offset);
    }
    CU_ASSERT(rc >= 0);

    for (int64_t offset = 0; offset < BATCHES; offset++) {
        if (copy[offset].kind != KIND_DATA)
            continue;
        int64_t original = find_marker(f->batches, offset), copied = find_marker(copy, offset);
        CU_ASSERT_EQUAL(copy[copied].kind, f->batches[original].kind);
        CU_ASSERT(copy[copied].kind != KIND_ABORT || copied == original);
    }

    txn_log_free(f);
    return rc;
}

static void
test_copies_of_corrupt_logs(void)
{
    enum { SEEDS = 300 };
    int ambiguous_count = 0;
    for (uint64_t seed = 0; seed < SEEDS; seed++)
        ambiguous_count += check_copy_of_corrupt_log(seed) == MARKER_SEARCH_AMBIGUOUS;
    CU_ASSERT(ambiguous_count < SEEDS / 10);
}

static void
test_forged_batches(void)
{
    struct shm_partition mapping;
    struct append_result result;
    struct buf batch = {0};
    f = txn_log_new(LOG_ROLE_UNREPLICATED, 0, 0);
    txn_log_append(f, "aA");
    storage_client_open(f->storage, &mapping, NULL);

    /* A direct writer forges a transactional record, and then a control batch. */
    txn_log_encode(f, 0, &batch);
    const struct append_batch append = {
        .bytes = batch.data, .size_bytes = batch.length, .offset_count = 1};
    CU_ASSERT_EQUAL(shm_append(&mapping, &append, INT64_MAX, &result), APPEND_DONE);

    bytes_put_i16(batch.data + BATCH_AT_ATTRIBUTES, BATCH_ATTR_TRANSACTIONAL | BATCH_ATTR_CONTROL);
    batch_seal(batch.data, batch.length);
    CU_ASSERT_EQUAL(shm_append(&mapping, &append, INT64_MAX, &result), APPEND_DONE);
    shm_partition_fini(&mapping);
    buf_fini(&batch);

    f->end_offset += 2;
    txn_log_reopen(f, false);
    CU_ASSERT_EQUAL(stable_offset(), 2);

    txn_log_append(f, "!a");
    CU_ASSERT_EQUAL(stable_offset(), 5);
    CU_ASSERT_EQUAL(read_committed(2), 1);

    txn_log_free(f);
}

/* ---- compaction ------------------------------------------------------------------------------ */

static void
check_compaction(const char *remaining)
{
    txn_log_compact(f);
    CU_ASSERT_STRING_EQUAL(txn_log_remaining(f), remaining);
    txn_log_check(f);
}

static void
test_compaction(void)
{
    f = txn_log_new(LOG_ROLE_UNREPLICATED, SHM_FLAG_COMPACTED, 0);
    txn_log_append(f, "aAbBc!cd");
    check_compaction("aAbBc!cd"); /* the segment has an open transaction */

    txn_log_append(f, "!d");
    check_compaction("AbB!c!d");
    CU_ASSERT_EQUAL(saved_entries(), 0);
    check_compaction("AbB!c!d"); /* sets the delete horizons */
    check_compaction("bB!d");    /* the last batch of a segment stays */

    txn_log_free(f);
}

static void
test_skipped_segment(void)
{
    f = txn_log_new(LOG_ROLE_UNREPLICATED, SHM_FLAG_COMPACTED, 0);
    txn_log_append(f, "ab.");
    txn_log_compact(f); /* only rolls */
    txn_log_append(f, "!aB.");

    fixture_disk.bad_inode = fixture_inode(f->storage->log, FIRST_SEGMENT);
    for (int i = 0; i < 3; i++)
        txn_log_compact(f);
    fixture_disk.bad_inode = 0;
    CU_ASSERT_STRING_EQUAL(txn_log_remaining(f), "ab.!aB.");
    txn_log_check(f);

    for (int i = 0; i < 3; i++)
        txn_log_compact(f);
    check_compaction(".");

    txn_log_free(f);
}

/* A directory in the place of the new checkpoint makes every save fail, as a full disk does. */
static void
test_failing_saves(void)
{
    f = txn_log_new(LOG_ROLE_UNREPLICATED, SHM_FLAG_COMPACTED, 0);
    txn_log_append(f, "aAb!b.");
    txn_log_flush(f);

    CU_ASSERT_EQUAL(mkdir(fixture_path(f->storage, TXN_CHECKPOINT_FILE ".new"), 0700), 0);
    for (int i = 0; i < 3; i++)
        txn_log_compact(f);
    txn_log_append(f, "c!c.");
    check_compaction("!b.c!c."); /* the first marker still has its entry */

    txn_log_reopen(f, true);
    txn_log_check(f);

    CU_ASSERT_EQUAL(rmdir(fixture_path(f->storage, TXN_CHECKPOINT_FILE ".new")), 0);
    txn_log_compact(f);
    txn_log_compact(f);
    check_compaction(".");

    txn_log_free(f);
}

/* ---- faults ---------------------------------------------------------------------------------- */

/* Saves, compacts and truncates without an assertion, so that any call may fail. */
static void
change_files(void)
{
    cleaner_fixture_enable(&f->cleaner, true);
    (void)log_request_compaction(f->storage->log);
    for (int i = 0; i < 8; i++) {
        (void)log_manager_maintain(f->storage->manager, true);
        (void)log_manager_flush(f->storage->manager);
        (void)log_manager_compact(f->storage->manager);
    }
    (void)log_truncate(f->storage->log, f->end_offset - 1);
}

/* Returns true if change_files() makes at least `after` calls. */
static bool
inject_fault(int after, bool crashes)
{
    if (!crashes) {
        fixture_fail_after = after;
        change_files();
        bool has_failed = fixture_fail_after == 0;
        fixture_fail_after = 0;
        return has_failed;
    }

    int status = -1;
    log_close(&f->storage->log);
    fflush(stdout);
    pid_t child = fork();
    if (child == 0) {
        cleaner_fixture_open(&f->cleaner);
        fixture_crash_after = after;
        change_files();
        _exit(0);
    }

    CU_ASSERT_EQUAL(waitpid(child, &status, 0), child);
    CU_ASSERT(WIFEXITED(status) && (WEXITSTATUS(status) == 0 || WEXITSTATUS(status) == 77));
    f->storage->log = NULL;
    return WEXITSTATUS(status) == 77;
}

static void
test_fault_at_every_call(void)
{
    for (int crashes = 0; crashes < 2; crashes++) {
        int after = 1;
        for (bool is_injected = true; is_injected; after++) {
            f = txn_log_new(LOG_ROLE_FOLLOWER, SHM_FLAG_COMPACTED, 0);
            txn_log_append(f, "aAb!bc");
            txn_log_compact(f);
            txn_log_append(f, "!cd");
            txn_log_compact(f);
            txn_log_append(f, "!dbB");
            txn_log_append(f, "a!ac!cd");
            log_set_watermarks(f->storage->log, f->end_offset, f->end_offset);

            is_injected = inject_fault(after, crashes);
            txn_log_reopen(f, after % 2);
            f->end_offset = fixture_bounds(f->storage).end_offset;

            txn_log_append(f, "a!aD");
            txn_log_reopen(f, false);
            for (int i = 0; i < 2; i++) {
                txn_log_compact(f);
                txn_log_check(f);
            }

            txn_log_free(f);
        }
        CU_ASSERT(after > 20);
    }
}

static int64_t
random_offset(int64_t from, int64_t to)
{
    return from + cleaner_fixture_random(&f->cleaner, (uint32_t)(to - from + 1));
}

static void
take_random_step(void)
{
    struct log *log = f->storage->log;
    struct log_bounds bounds = fixture_bounds(f->storage);
    bool is_follower = bounds.role == LOG_ROLE_FOLLOWER, compacts = f->cleaner.cleanup.compact;
    int64_t step = random_offset(0, 19), start;

    if (step < 7) {
        txn_log_append_random(f, (int)random_offset(1, 40));
    } else if (step < 10) {
        int64_t offset = random_offset(bounds.visible_offset, f->end_offset);
        log_set_watermarks(log, offset, random_offset(bounds.visible_offset, offset));
    } else if (step < 12) {
        cleaner_fixture_maintain(&f->cleaner);
    } else if (step < 14) {
        txn_log_reopen(f, step == 13 && !log->in_memory);
    } else if (step == 14) {
        log->corrupt = true;
        fixture_maintain(f->storage);
        CU_ASSERT_EQUAL(log_clear_loss(log), 0);
    } else if (step == 15 && is_follower) {
        f->end_offset =
            random_offset(compacts ? bounds.visible_offset : bounds.start_offset, f->end_offset);
        CU_ASSERT_EQUAL(log_truncate(log, f->end_offset), 0);
    } else if (step == 16) {
        int64_t offset = random_offset(0, bounds.visible_offset);
        CU_ASSERT_EQUAL(log_delete_records(log, offset, &start), 0);
    } else if (compacts) {
        txn_log_compact(f);
    } else if (step == 17 && is_follower) {
        f->end_offset = random_offset(0, f->end_offset + 20);
        memset(f->batches, 0, sizeof f->batches);
        CU_ASSERT_EQUAL(log_restart_at(log, f->end_offset, NULL), 0);
    }
}

static void
test_random_histories(void)
{
    static const uint32_t flags[] = {0, SHM_FLAG_COMPACTED, SHM_FLAG_MEMORY};
    unsigned failures = CU_get_number_of_failures();
    for (unsigned seed = 0; seed < 24 && CU_get_number_of_failures() == failures; seed++) {
        f = txn_log_new(
            seed % 2 ? LOG_ROLE_FOLLOWER : LOG_ROLE_UNREPLICATED, flags[seed % 3], seed);
        for (int step = 0; step < 60 && CU_get_number_of_failures() == failures; step++) {
            take_random_step();
            txn_log_check(f);
            if (CU_get_number_of_failures() > failures)
                printf("# seed %u, step %d\n", seed, step);
        }
        txn_log_free(f);
    }
}

static const struct unit_case cases[] = {
    {"a marker has Kafka's format", test_marker_format},
    {"a log without transactions has no state for them", test_no_transactions},
    {"only markers below the high watermark advance the stable offset", test_stable_offset},
    {"a marker ignores max.message.bytes, and takes LogAppendTime", test_marker_ignores_limits},
    {"missing, short and corrupt files are rebuilt", test_unusable_files},
    {"a large index is read in part, verified and shortened", test_large_index},
    {"a corrupt marker exposes no aborted record", test_corrupt_marker},
    {"a data batch with a corrupt field is not taken for a marker", test_corrupt_data_is_no_marker},
    {"recent and old markers are rebuilt", test_lost_markers},
    {"an earlier corrupt range takes no marker from a later one", test_markers_in_two_ranges},
    {"a copy that has some corrupt batches gets the other markers", test_copy_with_originals},
    {"an old or incomplete summary of the copy is not used", test_unusable_summaries},
    {"a transaction that the index may lack is not committed", test_abort_without_entry},
    {"a log tells a copy only the statuses that it knows", test_resolutions_for_copy},
    {"an unresolved transaction ends with its records", test_deleted_unresolved_txn},
    {"no resolution is dropped for lack of an offset", test_resolutions_share_offset},
    {"each record in a copy of a corrupt log keeps its status", test_copies_of_corrupt_logs},
    {"a marker ends a forged transaction", test_forged_batches},
    {"compaction removes aborted records, then entries, then markers", test_compaction},
    {"an unreadable segment keeps its entries and markers", test_skipped_segment},
    {"a log whose index cannot be saved stays correct", test_failing_saves},
    {"a crash or failure at any call leaves a correct index", test_fault_at_every_call},
    {"random histories match the model", test_random_histories},
    {"the end of a transaction may use the reserve", test_marker_uses_reserve},
    {"a loss segment awaits no repair", test_loss_awaits_no_repair},
    {"a copied loss batch leaves transactions unresolved", test_copied_loss_is_unresolved},
    {"a copied loss batch is read alone", test_copied_loss_is_read_alone},
    {NULL, NULL},
};

void
register_log_transactions(void)
{
    unit_register("log_transactions", cases);
}
