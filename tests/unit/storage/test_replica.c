/* SPDX-License-Identifier: Apache-2.0
 * Tests of a log as a replica: appends to a follower, roles, watermarks and loss.
 */
#include "base/clock.h"
#include "base/err.h"
#include "protocol/retain.h"
#include "record/batch_header.h"
#include "storage/manager/manager_internal.h"
#include "unit/fixture/follower.h"
#include "unit/fixture/storage_client.h"
#include "unit/fixture/write_spy.h"
#include "unit/unit.h"

#include <fcntl.h>
#include <unistd.h>

static const char first_segment[] = "00000000000000000000.log";

static struct follower_fixture f;

static struct log_bounds
bounds(void)
{
    return fixture_bounds(&f.storage);
}

static void
test_append(void)
{
    for (int outage = FOLLOWER_RESTART; outage <= FOLLOWER_REBOOT; outage++) {
        follower_fixture_init(&f);
        follower_fixture_settle(&f);

        for (int round = 0; round < 6; round++) {
            follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 2 * round + 1);
            /* Every batch follows a gap, so that segments start with one too. */
            for (int i = 0; i < 30; i++)
                follower_fixture_add(&f, round % 2 * 7, i % 4, 6000);
            CU_ASSERT_EQUAL(follower_fixture_send(&f), 0);
            follower_fixture_check(&f);

            if (round == 3)
                follower_fixture_settle(&f);
            follower_fixture_reopen(&f, (enum follower_outage)outage);
            follower_fixture_check(&f);
            CU_ASSERT_EQUAL(log_has_loss(f.storage.log), outage == FOLLOWER_PAGE_DELETED);
            CU_ASSERT_EQUAL(log_clear_loss(f.storage.log), 0);
        }
        CU_ASSERT(fixture_count(&f.storage, ".log") > 5);

        /* Sending all the batches again changes nothing. */
        CU_ASSERT_EQUAL(log_append_replica(f.storage.log, f.model.data, f.model.length), 0);
        follower_fixture_settle(&f);
        follower_fixture_check(&f);

        follower_fixture_fini(&f);
    }
}

static void
test_gaps_of_former_follower(void)
{
    for (int outage = FOLLOWER_RESTART; outage <= FOLLOWER_REBOOT; outage++) {
        follower_fixture_init(&f);
        follower_fixture_settle(&f);
        for (int i = 0; i < 60; i++)
            follower_fixture_add(&f, i % 3, 2, 6000);
        CU_ASSERT_EQUAL(follower_fixture_send(&f), 0);

        follower_fixture_set_role(&f, LOG_ROLE_UNREPLICATED, 1);
        follower_fixture_reopen(&f, (enum follower_outage)outage);
        follower_fixture_check(&f);

        follower_fixture_fini(&f);
    }
}

/* The follower has copied the batch at offset 2 before its leader compacted the next ones. */
static void
test_corrupt_offset_before_gap(void)
{
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 1);
    int64_t last_byte = (int64_t)f.sent + BATCH_AT_LENGTH - 1;
    follower_fixture_fill(&f, 1);
    follower_fixture_add(&f, 1000, 2, 10);
    CU_ASSERT_EQUAL_FATAL(follower_fixture_send(&f), 0);
    log_set_watermarks(f.storage.log, f.end_offset, f.end_offset);
    follower_fixture_settle(&f);

    for (int bit = 0; bit < 8; bit++) {
        fixture_flip_bit(&f.storage, first_segment, 8 * last_byte + bit);
        follower_fixture_reopen(&f, FOLLOWER_RESTART);
        CU_ASSERT_EQUAL(fixture_read(&f.storage, 2), -BUS_ERR_CORRUPT_MESSAGE);
        fixture_flip_bit(&f.storage, first_segment, 8 * last_byte + bit);
    }

    follower_fixture_check(&f);
    follower_fixture_fini(&f);
}

static void
test_extreme_batches(void)
{
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 1);
    follower_fixture_add(&f, 0, 1, 150000);     /* above max.message.bytes */
    follower_fixture_add(&f, 0, 1, 700000);     /* above segment.bytes */
    follower_fixture_add(&f, INT32_MAX, 1, 10); /* as many offsets as one batch can span */
    follower_fixture_add(&f, INT32_MAX - 10, 1, 10);
    follower_fixture_add(&f, INT32_MAX - 10, 1, 10);
    follower_fixture_fill(&f, 1);
    follower_fixture_check(&f);

    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    follower_fixture_settle(&f);
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

static void
test_invalid_batches(void)
{
    follower_fixture_init(&f);
    follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 3);
    follower_fixture_fill(&f, 1);
    follower_fixture_add(&f, 0, 2, 10);
    uint8_t *batch = f.model.data + f.sent;

    /* An overlap, a gap without check bits, an old epoch, a future epoch, and a huge gap. */
    static const struct {
        int64_t offset;
        int32_t epoch;
    } invalid[] = {{1, 3}, {3, 3}, {2, 2}, {2, 4}, {INT64_C(1) << 40, 3}};
    for (size_t i = 0; i < sizeof invalid / sizeof invalid[0]; i++) {
        batch_patch(batch, invalid[i].offset, invalid[i].epoch);
        CU_ASSERT_EQUAL(follower_fixture_send(&f), -BUS_ERR_CORRUPT_MESSAGE);
    }

    batch_patch(batch, 2, 3);
    batch[BATCH_HEADER_BYTES] ^= 1;
    CU_ASSERT_EQUAL(follower_fixture_send(&f), -BUS_ERR_CORRUPT_MESSAGE);
    batch[BATCH_HEADER_BYTES] ^= 1;

    CU_ASSERT_EQUAL(
        log_append_replica(f.storage.log, batch, BATCH_HEADER_BYTES), -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_EQUAL(bounds().end_offset, 2);

    CU_ASSERT_EQUAL(follower_fixture_send(&f), 0);
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

static void
test_full_disk_and_busy_log(void)
{
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 1);
    for (int i = 0; i < 50; i++)
        follower_fixture_add(&f, 0, 2, 5000);

    pthread_mutex_lock(&f.storage.log->maintenance_lock);
    CU_ASSERT_EQUAL(follower_fixture_send(&f), LOG_REPLICA_BUSY);
    CU_ASSERT_EQUAL(log_truncate(f.storage.log, 2), LOG_REPLICA_BUSY);
    pthread_mutex_unlock(&f.storage.log->maintenance_lock);

    fixture_disk.full = true;
    CU_ASSERT_EQUAL(follower_fixture_send(&f), -BUS_ERR_DISK_FULL);
    CU_ASSERT(bounds().end_offset < f.end_offset);

    fixture_disk.full = false;
    CU_ASSERT_EQUAL(follower_fixture_send(&f), 0);
    follower_fixture_check(&f);
    CU_ASSERT_FALSE(log_has_loss(f.storage.log));

    follower_fixture_fini(&f);
}

static void
test_start_inside_a_batch(void)
{
    follower_fixture_init(&f);
    CU_ASSERT_EQUAL(log_restart_at(f.storage.log, 101, NULL), 0);
    follower_fixture_restart_model(&f, 100);

    follower_fixture_fill(&f, 2);
    follower_fixture_check(&f);
    CU_ASSERT_EQUAL(bounds().start_offset, 100);

    follower_fixture_fini(&f);
}

/* The kill leaves two batches past the end. The new leader then overwrites exactly the first. */
static void
test_killed_inside_an_append(void)
{
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 1);
    follower_fixture_settle(&f);

    follower_fixture_add(&f, 0, 2, 5000);
    follower_fixture_add(&f, 0, 2, 5000);
    int fd = open(fixture_path(&f.storage, first_segment), O_WRONLY);
    CU_ASSERT_EQUAL(pwrite(fd, f.model.data, f.model.length, 0), (ssize_t)f.model.length);
    close(fd);
    follower_fixture_truncate_model(&f, 2);

    follower_fixture_reopen(&f, FOLLOWER_RESTART);
    follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 2);
    follower_fixture_fill(&f, 1);

    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

static void
overwrite(int64_t position, const void *bytes, size_t n)
{
    int fd = open(fixture_path(&f.storage, first_segment), O_WRONLY);
    CU_ASSERT_EQUAL(pwrite(fd, bytes, n, position), (ssize_t)n);
    close(fd);
}

static void
lose_sector(int64_t position)
{
    static const uint8_t zeros[512];
    overwrite(position / 512 * 512, zeros, sizeof zeros);
}

/* Records that were never flushed must not look like a gap in a compacted log. */
static void
test_power_loss(void)
{
    follower_fixture_init(&f);
    follower_fixture_add(&f, 1000, 1, 10);
    follower_fixture_fill(&f, 2);
    follower_fixture_settle(&f);

    int64_t durable = f.end_offset, position = (int64_t)f.model.length;
    follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 2);
    follower_fixture_fill(&f, 25);
    log_set_watermarks(f.storage.log, f.end_offset, 0);
    CU_ASSERT_EQUAL(fixture_count(&f.storage, ".log"), 2);

    lose_sector(position + 1000);
    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    follower_fixture_truncate_model(&f, durable);

    follower_fixture_check(&f);
    CU_ASSERT_FALSE(log_has_loss(f.storage.log));

    follower_fixture_fini(&f);
}

static void
test_flush_of_segments_with_gaps(void)
{
    follower_fixture_init(&f);
    for (int i = 0; i < 25; i++)
        follower_fixture_add(&f, 5, 2, 5000);
    CU_ASSERT_EQUAL(follower_fixture_send(&f), 0);
    fixture_maintain(&f.storage);

    follower_fixture_reopen(&f, FOLLOWER_RESTART);
    /* The segment needs its sequence number, or a flush would skip it as deleted. */
    CU_ASSERT_EQUAL(f.storage.log->segments[0]->seq, 0);

    follower_fixture_fini(&f);
}

static void
test_election_changes_no_file(void)
{
    struct log_attachment attachment;
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 2);
    CU_ASSERT_EQUAL(fixture_append(&f.storage, 1, 10, 1), -BUS_ERR_NOT_LEADER_OR_FOLLOWER);
    CU_ASSERT_EQUAL(
        log_attach(f.storage.log, LOG_ACCESS_WRITE, &attachment), -BUS_ERR_NOT_LEADER_OR_FOLLOWER);

    /* The election succeeds although every sync fails and maintenance is busy. */
    uint32_t generation = bounds().generation;
    f.storage.save_fails = fixture_disk.dir_sync_fails = fixture_disk.flush_fails = true;
    pthread_mutex_lock(&f.storage.log->maintenance_lock);
    follower_fixture_set_role(&f, LOG_ROLE_LEADER, 5);
    pthread_mutex_unlock(&f.storage.log->maintenance_lock);
    f.storage.save_fails = fixture_disk.dir_sync_fails = fixture_disk.flush_fails = false;

    CU_ASSERT_EQUAL(bounds().generation, generation);
    CU_ASSERT_EQUAL(bounds().epoch_start_offset, 4);
    follower_fixture_check(&f);
    CU_ASSERT_EQUAL(log_truncate(f.storage.log, 2), -BUS_ERR_NOT_LEADER_OR_FOLLOWER);

    /* Epoch 5 is saved, but ends without records, and the next leader has more of epoch 1. */
    follower_fixture_settle(&f);
    follower_fixture_add(&f, 0, 2, 10);
    batch_patch(f.model.data + f.sent, 4, 1);
    follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 6);
    CU_ASSERT_EQUAL(follower_fixture_send(&f), 0);
    follower_fixture_reopen(&f, FOLLOWER_RESTART);
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

static void
test_unsaved_epoch_holds_the_checkpoint(void)
{
    bool more;
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 1);
    follower_fixture_settle(&f);

    follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 2);
    follower_fixture_fill(&f, 2);
    WITH_LOCK(
        &f.storage.log->maintenance_lock, CU_ASSERT_EQUAL(log_index_tail(f.storage.log, &more), 0));
    CU_ASSERT_EQUAL(log_manager_flush(f.storage.manager), 0);

    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

/* Runs while a direct writer is between its write and its publish. */
static void
depose_leader(void)
{
    write_spy.after_write = NULL;
    follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 3);
    CU_ASSERT_EQUAL(log_truncate(f.storage.log, 2), 0);
    follower_fixture_truncate_model(&f, 2);
    follower_fixture_fill(&f, 3);
}

static void
test_stopped_writer(void)
{
    struct shm_partition mapping;
    int writers;
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 2);
    follower_fixture_set_role(&f, LOG_ROLE_LEADER, 2);
    storage_client_open(&f.storage, &mapping, &writers);

    write_spy.after_write = depose_leader;
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 40000), APPEND_IN_DOUBT);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_FENCED);
    log_set_watermarks(f.storage.log, f.end_offset, f.end_offset);
    CU_ASSERT_EQUAL(atomic_load(&mapping.control->replicated_offset), 0);
    follower_fixture_check(&f);

    shm_partition_fini(&mapping);
    close(writers);

    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

static void
test_writers_survive_a_restart_in_their_epoch(void)
{
    struct shm_partition mapping;
    int writers;
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 1);
    follower_fixture_set_role(&f, LOG_ROLE_LEADER, 2);
    storage_client_open(&f.storage, &mapping, &writers);

    CU_ASSERT_EQUAL(log_arm(f.storage.log), 2);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
    CU_ASSERT_EQUAL(atomic_load(&mapping.control->armed), 0);

    follower_fixture_reopen(&f, FOLLOWER_RESTART);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
    CU_ASSERT_EQUAL(bounds().epoch_start_offset, 2);

    log_set_watermarks(f.storage.log, 99, 3);
    CU_ASSERT_EQUAL(atomic_load(&mapping.control->high_watermark), 4);
    CU_ASSERT_EQUAL(atomic_load(&mapping.control->replicated_offset), 3);
    CU_ASSERT_EQUAL(atomic_load(&mapping.control->replicated_seq), 1);

    log_set_below_min_isr(f.storage.log, true);
    f.storage.options.leader_epoch = 3;
    log_configure(f.storage.log, &f.storage.options);
    CU_ASSERT(atomic_load(&mapping.control->flags) & SHM_FLAG_BELOW_MIN_ISR);
    CU_ASSERT_EQUAL(bounds().leader_epoch, 2);

    follower_fixture_reopen(&f, FOLLOWER_RESTART);
    CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_FENCED);
    CU_ASSERT_EQUAL(bounds().epoch_start_offset, 4);
    CU_ASSERT_FALSE(log_has_loss(f.storage.log));

    shm_partition_fini(&mapping);
    close(writers);
    follower_fixture_fini(&f);
}

/* Records are deleted up to the high watermark, whether or not the followers have flushed them. */
static void
test_restart_commits_no_deleted_records(void)
{
    /* In the next epoch, the restart ends the page, but a writer can still read it. */
    for (int32_t epoch = 2; epoch <= 3; epoch++) {
        struct shm_partition mapping;
        int writers;
        int64_t start_offset;
        follower_fixture_init(&f);
        follower_fixture_fill(&f, 1);
        follower_fixture_set_role(&f, LOG_ROLE_LEADER, 2);
        storage_client_open(&f.storage, &mapping, &writers);

        CU_ASSERT_EQUAL(storage_client_append(&mapping, 10), APPEND_DONE);
        log_set_watermarks(f.storage.log, 3, 2);
        CU_ASSERT_EQUAL(log_delete_records(f.storage.log, 3, &start_offset), 0);

        f.storage.options.leader_epoch = epoch;
        follower_fixture_reopen(&f, FOLLOWER_RESTART);
        CU_ASSERT_EQUAL(bounds().start_offset, 3);
        CU_ASSERT_EQUAL(atomic_load(&mapping.control->replicated_offset), 2);

        shm_partition_fini(&mapping);
        close(writers);
        follower_fixture_fini(&f);
    }
}

static void
test_high_watermark_survives(void)
{
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 5);
    log_set_watermarks(f.storage.log, 4, 2);
    follower_fixture_settle(&f);

    log_set_watermarks(f.storage.log, 6, 2);
    follower_fixture_reopen(&f, FOLLOWER_RESTART);
    CU_ASSERT_EQUAL(bounds().visible_offset, 6);
    CU_ASSERT_EQUAL(bounds().replicated_offset, 2);

    follower_fixture_settle(&f);
    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    CU_ASSERT_EQUAL(bounds().visible_offset, 6);

    follower_fixture_fini(&f);
}

/* The log becomes a leader while it is open (-1), or during an outage. */
static void
test_first_replica_added(void)
{
    for (int outage = -1; outage <= FOLLOWER_REBOOT; outage++) {
        follower_fixture_init(&f);
        follower_fixture_set_role(&f, LOG_ROLE_UNREPLICATED, 1);
        CU_ASSERT_EQUAL(fixture_append(&f.storage, 5, 10, 1), 0);
        follower_fixture_settle(&f);

        f.storage.options.role = LOG_ROLE_LEADER;
        if (outage < 0)
            follower_fixture_set_role(&f, LOG_ROLE_LEADER, 1);
        else
            follower_fixture_reopen(&f, (enum follower_outage)outage);
        CU_ASSERT(f.storage.log->generation->mapping.control->flags & SHM_FLAG_REPLICATED);

        if (outage == FOLLOWER_PAGE_DELETED) { /* it may have lost records, so it must not append */
            struct log_attachment attachment;
            CU_ASSERT_EQUAL(log_attach(f.storage.log, LOG_ACCESS_WRITE, &attachment),
                -BUS_ERR_NOT_LEADER_OR_FOLLOWER);
            CU_ASSERT_EQUAL(log_clear_loss(f.storage.log), 0);
        }
        CU_ASSERT_EQUAL(fixture_append(&f.storage, 1, 10, 1), 5);
        CU_ASSERT_EQUAL(bounds().visible_offset, 5);

        follower_fixture_reopen(&f, FOLLOWER_REBOOT);
        CU_ASSERT_EQUAL(bounds().visible_offset, 5);

        follower_fixture_fini(&f);
    }
}

static void
test_cleanup_stays_below_the_high_watermark(void)
{
    struct log_compaction_status status;
    struct maintenance_config config = {
        .retention_check_ms = 1, .cleaner_enabled = true, .dedupe_bytes = 1 << 16};
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 100);
    log_set_watermarks(f.storage.log, 100, 80);
    f.storage.options.cleanup = (struct cleanup_config){.compact = true, .max_lag_ms = INT64_MAX};
    log_configure(f.storage.log, &f.storage.options);
    follower_fixture_settle(&f);

    log_manager_configure(f.storage.manager, &config);
    for (int i = 0; i < 20; i++) {
        follower_fixture_settle(&f);
        log_manager_compact(f.storage.manager);
    }
    log_compaction_status(f.storage.log, &status);
    CU_ASSERT(status.clean_offset > 50 && status.clean_offset <= 80);

    /* After an unclean election, the log is truncated below the clean offset. */
    CU_ASSERT_EQUAL(log_truncate(f.storage.log, 50), 0);
    log_compaction_status(f.storage.log, &status);
    CU_ASSERT_EQUAL(status.clean_offset, bounds().end_offset);
    follower_fixture_fini(&f);

    follower_fixture_init(&f);
    follower_fixture_fill(&f, 100);
    log_set_watermarks(f.storage.log, 100, 0);
    f.storage.options.cleanup =
        (struct cleanup_config){.delete_enabled = true, .retention_bytes = -1};
    log_configure(f.storage.log, &f.storage.options);
    follower_fixture_settle(&f);

    log_manager_configure(f.storage.manager, &config);
    for (int64_t until_ms = clock_mono_ms() + 60000;
         bounds().start_offset == 0 && clock_mono_ms() < until_ms;)
        follower_fixture_settle(&f);
    CU_ASSERT(bounds().start_offset > 50 && bounds().start_offset < 100);

    log_raise_start_offset(f.storage.log, 150);
    CU_ASSERT(log_needs_maintenance(f.storage.log));
    follower_fixture_settle(&f);
    CU_ASSERT_EQUAL(bounds().start_offset, 100);
    follower_fixture_check(&f);

    follower_fixture_fini(&f);
}

static void
test_missing_records_are_a_loss(void)
{
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 3);
    size_t kept = f.model.length;
    follower_fixture_set_role(&f, LOG_ROLE_FOLLOWER, 2);
    follower_fixture_fill(&f, 3);
    log_set_watermarks(f.storage.log, 12, 12);
    follower_fixture_settle(&f);

    log_close(&f.storage.log);
    CU_ASSERT_EQUAL(truncate(fixture_path(&f.storage, first_segment), (off_t)kept), 0);
    follower_fixture_truncate_model(&f, 6);

    for (int i = 0; i < 2; i++) {
        follower_fixture_reopen(&f, FOLLOWER_REBOOT);
        follower_fixture_check(&f);
        CU_ASSERT(log_has_loss(f.storage.log));
        CU_ASSERT_EQUAL(bounds().visible_offset, 6);
    }

    /* The replica accepts no batch until the loss is cleared. */
    follower_fixture_add(&f, 0, 1, 10);
    CU_ASSERT_EQUAL(log_append_replica(f.storage.log, f.model.data, f.model.length),
        -BUS_ERR_NOT_LEADER_OR_FOLLOWER);

    CU_ASSERT_EQUAL(log_clear_loss(f.storage.log), 0);
    follower_fixture_fill(&f, 1);
    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    follower_fixture_check(&f);
    CU_ASSERT_FALSE(log_has_loss(f.storage.log));

    follower_fixture_fini(&f);
}

/* Three batches follow the checkpoint. */
static void
test_evidence_of_a_loss(void)
{
    static const struct {
        int batch, at;
        uint8_t bit; /* 0: the sector is not written */
    } rows[] = {{2, 2000, 0}, {1, 2000, 0}, {2, 2000, 1}, {1, 2000, 1}, {2, 7, 1}, {2, 8, 1},
        {1, 9, 1}, {2, BATCH_AT_MAGIC, 2}};
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        follower_fixture_init(&f);
        follower_fixture_fill(&f, 1);
        follower_fixture_settle(&f);
        size_t position = f.model.length * (size_t)(1 + rows[i].batch) + (size_t)rows[i].at;
        follower_fixture_fill(&f, 3);

        if (rows[i].bit)
            overwrite((int64_t)position, &(uint8_t){f.model.data[position] ^ rows[i].bit}, 1);
        else
            lose_sector((int64_t)position);

        for (int restart = 0; restart < 2; restart++) {
            follower_fixture_reopen(&f, FOLLOWER_REBOOT);
            CU_ASSERT_EQUAL(bounds().end_offset, 2 + 2 * rows[i].batch);
            CU_ASSERT_EQUAL(
                log_get_loss(f.storage.log), rows[i].bit ? LOG_LOSS_EVIDENT : LOG_LOSS_NONE);
        }

        follower_fixture_fini(&f);
    }
}

/** Opens a follower whose first segment has disappeared. */
static void
lose_start(void)
{
    follower_fixture_init(&f);
    follower_fixture_fill(&f, 30);
    log_set_watermarks(f.storage.log, f.end_offset, f.end_offset);
    follower_fixture_settle(&f);

    CU_ASSERT_EQUAL(unlink(fixture_path(&f.storage, first_segment)), 0);
    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    CU_ASSERT_EQUAL(log_get_loss(f.storage.log), LOG_LOSS_EVIDENT);

    CU_ASSERT_EQUAL(log_clear_loss(f.storage.log), 0);
    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    CU_ASSERT(log_has_lost_start(f.storage.log) && !log_has_loss(f.storage.log));
}

static void
test_lost_start(void)
{
    lose_start();
    CU_ASSERT_EQUAL(log_restart_at(f.storage.log, 0, NULL), 0);
    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    CU_ASSERT_FALSE(log_has_lost_start(f.storage.log));

    follower_fixture_fini(&f);
}

static void
test_accepted_start(void)
{
    lose_start();
    int64_t start_offset = bounds().start_offset;

    log_accept_start(f.storage.log);
    CU_ASSERT_FALSE(log_has_lost_start(f.storage.log));

    follower_fixture_fill(&f, 1);
    follower_fixture_settle(&f);
    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    CU_ASSERT_FALSE(log_has_lost_start(f.storage.log));
    CU_ASSERT_EQUAL(bounds().start_offset, start_offset);
    follower_fixture_fini(&f);
}

static void
test_reboot_of_a_memory_topic(void)
{
    follower_fixture_init(&f);
    CU_ASSERT_EQUAL(log_delete(&f.storage.log), 0);
    f.storage.options.flags = SHM_FLAG_MEMORY;
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f.storage), 0);
    follower_fixture_fill(&f, 30);
    CU_ASSERT_EQUAL(log_truncate(f.storage.log, 50), 0);
    follower_fixture_truncate_model(&f, 50);
    follower_fixture_settle(&f);

    follower_fixture_reopen(&f, FOLLOWER_RESTART);
    follower_fixture_check(&f);
    CU_ASSERT_FALSE(log_has_loss(f.storage.log));

    follower_fixture_reopen(&f, FOLLOWER_REBOOT);
    follower_fixture_restart_model(&f, 0);
    follower_fixture_check(&f);
    CU_ASSERT(log_has_loss(f.storage.log));

    follower_fixture_fini(&f);
}

static void
test_leases_of_another_leader(void)
{
    follower_fixture_init(&f);
    CU_ASSERT_EQUAL(log_delete(&f.storage.log), 0);
    f.storage.options.flags = SHM_FLAG_MEMORY;
    f.storage.options.cleanup = (struct cleanup_config){
        .delete_enabled = true, .retention_ms = -1, .retention_bytes = 1, .expects_leases = true};
    CU_ASSERT_EQUAL_FATAL(fixture_open(&f.storage), 0);
    f.storage.manager->opened_ms -= RETAIN_LEASE_MS;

    /* The follower exceeds its own bound, and deletes only what its leader has deleted. */
    for (int i = 0; i < 10; i++) {
        follower_fixture_fill(&f, 10);
        log_set_watermarks(f.storage.log, f.end_offset, f.end_offset);
        follower_fixture_settle(&f);
    }
    log_raise_start_offset(f.storage.log, 10);
    follower_fixture_settle(&f);
    CU_ASSERT_EQUAL(bounds().start_offset, 10);

    /* As the leader, it first waits for the leases. The test decides when that time is over. */
    follower_fixture_set_role(&f, LOG_ROLE_LEADER, 2);
    CU_ASSERT(f.storage.log->promoted_ms > 0);
    f.storage.log->promoted_ms = INT64_MAX;
    follower_fixture_settle(&f);
    CU_ASSERT_EQUAL(bounds().start_offset, 10);

    f.storage.log->promoted_ms = clock_mono_ms() - RETAIN_LEASE_MS;
    follower_fixture_settle(&f);
    CU_ASSERT(bounds().start_offset > 10);

    follower_fixture_fini(&f);
}

static void
test_loss_of_an_unreplicated_log(void)
{
    for (int i = 0; i < 4; i++) {
        bool is_corrupt = i & 1, reboots = i & 2;
        follower_fixture_init(&f);
        follower_fixture_set_role(&f, LOG_ROLE_UNREPLICATED, 1);
        CU_ASSERT_EQUAL(fixture_append(&f.storage, 1, 1000, 1), 0);

        if (is_corrupt)
            fixture_corrupt(&f.storage, first_segment, 500, 10);
        follower_fixture_reopen(&f, reboots ? FOLLOWER_REBOOT : FOLLOWER_PAGE_DELETED);
        CU_ASSERT_EQUAL(log_has_loss(f.storage.log), !reboots);

        follower_fixture_fini(&f);
    }
}

static const struct unit_case cases[] = {
    {"gaps and emptied batches survive rolls and recovery", test_append},
    {"a follower accepts batches and gaps of any size", test_extreme_batches},
    {"a follower rejects invalid batches", test_invalid_batches},
    {"an append can be repeated after a full disk or a busy log", test_full_disk_and_busy_log},
    {"the leader's log may start inside a batch", test_start_inside_a_batch},
    {"unpublished batches of a killed follower never return", test_killed_inside_an_append},
    {"a power loss leaves a prefix of a log with gaps", test_power_loss},
    {"a corrupt batch is evidence of a loss, and a torn one is not", test_evidence_of_a_loss},
    {"a log remembers missing old segments until it starts again", test_lost_start},
    {"a log forgets missing old segments once its start is accepted", test_accepted_start},
    {"unflushed segments with gaps are flushed after a restart", test_flush_of_segments_with_gaps},
    {"a follower becomes the leader without touching the disk", test_election_changes_no_file},
    {"the checkpoint does not pass an unsaved epoch", test_unsaved_epoch_holds_the_checkpoint},
    {"a stopped writer cannot append after a change of role", test_stopped_writer},
    {"direct writers survive a restart only in their epoch",
        test_writers_survive_a_restart_in_their_epoch},
    {"a restart does not show deleted records as replicated",
        test_restart_commits_no_deleted_records},
    {"a restart does not lower the high watermark", test_high_watermark_survives},
    {"a log that becomes replicated keeps its records visible", test_first_replica_added},
    {"retention and compaction stay below the high watermark",
        test_cleanup_stays_below_the_high_watermark},
    {"a replica ends where flushed records are missing", test_missing_records_are_a_loss},
    {"a reboot is a loss for a memory topic", test_reboot_of_a_memory_topic},
    {"an unreplicated log may lose records with its control page",
        test_loss_of_an_unreplicated_log},
    {"recovery keeps the gaps of a follower that has become the only replica",
        test_gaps_of_former_follower},
    {"a corrupt offset is detected in the last batch before a gap", test_corrupt_offset_before_gap},
    {"a follower and a new leader keep what leases may cover", test_leases_of_another_leader},
    {NULL, NULL},
};

void
register_replica(void)
{
    unit_register("replica", cases);
}
