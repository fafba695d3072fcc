/* SPDX-License-Identifier: Apache-2.0
 * Tests of scrubbing a replica and repairing it in place. The model stands in for another replica.
 */
#include "base/err.h"
#include "record/batch_header.h"
#include "storage/recovery/repair.h"
#include "unit/fixture/follower.h"
#include "unit/unit.h"

#include <unistd.h>

#define FIRST_SEGMENT "00000000000000000000.log"

static struct follower_fixture f;
static size_t batch_size; /* of each batch, which has two records */

/* Appends offsets 0 to 99 in three segments and two epochs, and `gap` more before offset 10. */
static void
set_up(int64_t gap)
{
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 5);
    batch_size = f.model.length / 5;
    follower_fixture_add(&f, gap, 2, 5000);
    follower_fixture_fill(&f, 19);
    follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 2);
    follower_fixture_fill(&f, 25);
    log_set_watermarks(f.storage.log, f.end_offset, f.end_offset);
    follower_fixture_settle(&f);
}

/* Scrubs the log from its start. Returns true if that finds corruption. */
static bool
find_corruption(struct log_corruption *corruption)
{
    struct scrub_step step = {0};
    int rc = 0;
    while (rc == 0 && !step.has_corruption) {
        struct scrub_cursor cursor = step.cursor;
        rc = log_scrub_begin(f.storage.log, &cursor, INT64_MAX, &step);
        CU_ASSERT_FATAL(rc >= 0);
        if (rc == 0)
            CU_ASSERT_EQUAL_FATAL(scrub_step_run(&step), 0);
        scrub_step_fini(&step);
    }
    *corruption = step.corruption;
    return step.has_corruption;
}

static int
repair_with(struct log_corruption *corruption, size_t first, size_t count)
{
    return log_repair(
        f.storage.log, corruption, f.model.data + first * batch_size, count * batch_size);
}

/* Repairs one corrupt range of a log without gaps, batch by batch, and checks the whole log. */
static void
check_repair(int64_t offset)
{
    struct log_corruption corruption;
    int rc;
    CU_ASSERT_FATAL(find_corruption(&corruption));
    CU_ASSERT_EQUAL(corruption.start.offset, offset);

    do
        rc = repair_with(&corruption, (size_t)corruption.start.offset / 2, 1);
    while (rc == LOG_REPAIR_PARTIAL);
    CU_ASSERT_EQUAL(rc, LOG_REPAIRED);

    CU_ASSERT_FALSE(find_corruption(&corruption));
    follower_fixture_check(&f);
}

static void
test_every_header_byte(void)
{
    set_up(0);
    for (int64_t at = 0; at <= BATCH_HEADER_BYTES; at++) {
        fixture_corrupt(&f.storage, FIRST_SEGMENT, 3 * (int64_t)batch_size + at, 4);
        check_repair(6);
    }
    follower_fixture_fini(&f);
}

static void
test_first_batch_of_an_epoch(void)
{
    for (int64_t batch = 0; batch <= 2; batch += 2) {
        int64_t end_offset;
        follower_fixture_init(&f);
        follower_fixture_fill(&f, 2);
        batch_size = f.model.length / 2;
        follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 2);
        follower_fixture_fill(&f, 2);
        int32_t epoch = log_epoch_of(f.storage.log, 2 * batch, &end_offset);

        fixture_corrupt(&f.storage, FIRST_SEGMENT, batch * (int64_t)batch_size + BATCH_AT_MAGIC, 1);
        follower_fixture_reopen(&f, FOLLOWER_RESTART);
        CU_ASSERT_EQUAL(log_epoch_of(f.storage.log, 2 * batch, &end_offset), epoch);

        log_set_watermarks(f.storage.log, f.end_offset, f.end_offset);
        follower_fixture_settle(&f);
        check_repair(2 * batch);

        follower_fixture_fini(&f);
    }
}

/*
 * The segment is truncated while the log stays open (0), before a restart (1) or before a reboot
 * (2), or it is deleted (3).
 */
static void
test_lost_files(void)
{
    for (int variant = 0; variant < 4; variant++) {
        struct log_corruption corruption;
        set_up(0);

        const char *path = fixture_path(&f.storage, FIRST_SEGMENT);
        bool is_deleted = variant == 3;
        CU_ASSERT_EQUAL(is_deleted ? unlink(path) : truncate(path, (off_t)batch_size + 100), 0);
        if (variant == 1 || variant == 2)
            follower_fixture_reopen(&f, variant == 1 ? FOLLOWER_RESTART : FOLLOWER_REBOOT);
        log_set_watermarks(f.storage.log, f.end_offset, f.end_offset);
        follower_fixture_settle(&f);

        check_repair(is_deleted ? 0 : 2);

        follower_fixture_reopen(&f, FOLLOWER_REBOOT);
        CU_ASSERT_FALSE(find_corruption(&corruption));
        follower_fixture_check(&f);

        follower_fixture_fini(&f);
    }
}

static void
test_reader_reports(void)
{
    set_up(0);
    fixture_corrupt(&f.storage, FIRST_SEGMENT, (int64_t)batch_size + 100, 4);
    CU_ASSERT_EQUAL(log_take_suspect_offset(f.storage.log), -1);

    CU_ASSERT_EQUAL(fixture_read(&f.storage, 3), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(log_take_suspect_offset(f.storage.log), 3);
    CU_ASSERT_EQUAL(log_take_suspect_offset(f.storage.log), -1);

    follower_fixture_fini(&f);
}

/* The batch is above the high watermark and the checkpoint. */
static void
test_indexer_reports(void)
{
    struct log_corruption corruption;
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 5);
    batch_size = f.model.length / 5;

    fixture_corrupt(&f.storage, FIRST_SEGMENT, (int64_t)batch_size + BATCH_AT_MAGIC, 1);
    follower_fixture_settle(&f);
    CU_ASSERT_EQUAL(fixture_bounds(&f.storage).end_offset, f.end_offset);
    CU_ASSERT_EQUAL(log_take_suspect_offset(f.storage.log), 2);

    CU_ASSERT_FATAL(find_corruption(&corruption));
    CU_ASSERT_EQUAL(repair_with(&corruption, 1, 1), LOG_REPAIRED);
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

static void
test_truncated_between_batches(void)
{
    set_up(0);
    CU_ASSERT_EQUAL(truncate(fixture_path(&f.storage, FIRST_SEGMENT), (off_t)batch_size), 0);
    follower_fixture_reopen(&f, FOLLOWER_RESTART);
    log_set_watermarks(f.storage.log, f.end_offset, f.end_offset);

    CU_ASSERT_EQUAL(fixture_read(&f.storage, 2), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(log_take_suspect_offset(f.storage.log), 2);

    follower_fixture_settle(&f);
    check_repair(2);

    follower_fixture_fini(&f);
}

static void
test_wrong_batches(void)
{
    struct log_corruption corruption;
    set_up(0);
    fixture_corrupt(&f.storage, FIRST_SEGMENT, (int64_t)batch_size + 100, 4);
    CU_ASSERT_FATAL(find_corruption(&corruption));

    CU_ASSERT_EQUAL(repair_with(&corruption, 0, 2), LOG_REPAIR_MISMATCH);
    CU_ASSERT_EQUAL(repair_with(&corruption, 2, 1), LOG_REPAIR_MISMATCH);
    CU_ASSERT_EQUAL(repair_with(&corruption, 1, 0), -BUS_ERR_CORRUPT_MESSAGE);

    f.model.data[batch_size + 200] ^= 1;
    CU_ASSERT_EQUAL(repair_with(&corruption, 1, 1), -BUS_ERR_CORRUPT_MESSAGE);
    f.model.data[batch_size + 200] ^= 1;

    /* Even the right batch must not be written once the log has been emptied. */
    CU_ASSERT_EQUAL(log_restart_at(f.storage.log, 0, NULL), 0);
    CU_ASSERT_NOT_EQUAL(repair_with(&corruption, 1, 1), LOG_REPAIRED);
    CU_ASSERT_EQUAL(fixture_first_nonzero(&f.storage, FIRST_SEGMENT, 0), -1);

    follower_fixture_fini(&f);
}

static void
test_gaps(void)
{
    struct log_corruption corruption;
    set_up(7);
    CU_ASSERT_FALSE(find_corruption(&corruption));

    for (int64_t i = 4; i <= 5; i++)
        fixture_corrupt(&f.storage, FIRST_SEGMENT, i * (int64_t)batch_size + 100, 4);
    CU_ASSERT_FATAL(find_corruption(&corruption));
    CU_ASSERT_EQUAL(corruption.start.offset, 8);
    CU_ASSERT_EQUAL(corruption.end_offset, 19);

    /* A replica that has compacted the first batch away. */
    CU_ASSERT_EQUAL(repair_with(&corruption, 5, 3), LOG_REPAIR_MISMATCH);

    CU_ASSERT_EQUAL(repair_with(&corruption, 4, 3), LOG_REPAIRED);
    CU_ASSERT_FALSE(find_corruption(&corruption));
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"corruption of any byte of a batch header is found and repaired", test_every_header_byte},
    {"a corrupt first batch of an epoch keeps that epoch", test_first_batch_of_an_epoch},
    {"truncated and deleted segments are restored", test_lost_files},
    {"a failed read is reported once", test_reader_reports},
    {"the indexer reports corruption, and truncates nothing", test_indexer_reports},
    {"a read does not skip the lost end of a segment", test_truncated_between_batches},
    {"batches that do not belong in the corrupt range are not written", test_wrong_batches},
    {"in a log with gaps, only an exact fit is written", test_gaps},
    {NULL, NULL},
};

void
register_repair(void)
{
    unit_register("repair", cases);
}
