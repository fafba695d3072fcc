/* SPDX-License-Identifier: Apache-2.0
 * Replays batch headers into the producer state, and catches up on batches that indexing missed.
 *
 * The producer state recognizes the retry of a batch as a duplicate. It is derived from the log, in
 * the order of offsets and without gaps. The indexer normally feeds it on the way. If the state is
 * behind the indexer, as after a restart or corruption, catch_up() reads the batches in between.
 *
 * Invariant: a batch that may be retried is neither deleted nor compacted before a saved state
 * covers it. Where waiting for that would never end, as on a full disk, the deletion proceeds. If
 * no later save can make up for that, DATA_LOSS_PRODUCER_STATE is reported. See
 * docs/design/storage.md.
 */
#include "storage/log/producer_scan.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "base/trace.h"
#include "record/batch_header.h"
#include "storage/log/log_internal.h"
#include "storage/log/offset_lookup.h"
#include "storage/log/preallocate.h"
#include "storage/log/producer_scan_internal.h"
#include "storage/log/segments.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    CHUNK_BYTES = 64 * 1024 * 1024,       /* catch-up limit per call */
    DELETE_CHUNK_BYTES = 8 * 1024 * 1024, /* smaller, since the event loop may be waiting */
    RETRY_S = 60,                         /* delay before a failed read is retried */
};

struct producer_scan_state {
    bool expects_retries; /* see producer_scan_expect_retries(); guarded by log->mutex */

    /* Guarded by log->maintenance_lock. */
    int64_t offset;        /* scanned up to this offset */
    int64_t failed_offset; /* reading failed here; it is retried once */
    int64_t retry_ns;      /* earliest time of that retry */
};

struct producer_scan_state *
producer_scan_state_new(void)
{
    return calloc(1, sizeof(struct producer_scan_state));
}

void
log_manager_set_producer_ops(struct log_manager *manager, const struct producer_state_ops *ops)
{
    manager->producer_ops = ops ? *ops : (struct producer_state_ops){0};
}

/*
 * Logs this thread's error, which has kept the producer state from being saved. If the cause is
 * temporary, nothing is lost: busd still recognizes each retry, and the next save makes up for this
 * one. Health must then not report a loss, which would outlast the cause by a day.
 */
static void
report_unsaved_state(struct log *log, bool is_temporary)
{
    trace(TRACE_WARNING,
        "%s: cannot save producer state; %sretries of old batches may not be recognized as "
        "duplicates: %s",
        log->name, is_temporary ? "if busd crashes before the next save, " : "", err_text());
    if (!is_temporary)
        log_report_data_loss(log, DATA_LOSS_PRODUCER_STATE);
}

/* ---- the snapshot of a memory topic ---------------------------------------------------------- */

static const char snapshot_name[] = "producer-snapshot";

/* Returns a descriptor, or -1 with errno set. */
static int
open_snapshot(const struct log *log, int flags)
{
    char *path = files_path(log->dir, snapshot_name);
    int fd = path ? open(path, flags | O_CLOEXEC, 0600) : -1, errnum = errno;
    free(path);
    errno = errnum;
    return fd;
}

void
producer_scan_expect_retries(struct log *log)
{
    MUST_HOLD(&log->mutex);

    log->producer_scan->expects_retries = true;
    if (!log->in_memory)
        return;

    int fd = open_snapshot(log, O_WRONLY | O_CREAT);
    if (fd >= 0) {
        close(fd);
        return;
    }

    (void)err_sys(errno, "cannot create %s", snapshot_name);
    report_unsaved_state(log, true);
}

bool
producer_scan_expects_retries(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->producer_scan->expects_retries;
}

void
producer_scan_recover(struct log *log)
{
    MUST_HOLD(&log->mutex);

    if (!log->in_memory)
        return;

    int fd = open_snapshot(log, O_RDONLY);
    log->producer_scan->expects_retries = fd >= 0 || errno != ENOENT;
    if (fd >= 0)
        close(fd);
}

int
log_write_producer_snapshot(const struct log *log, const void *snapshot, size_t bytes)
{
    MUST(log->in_memory);
    char *path = files_path(log->dir, snapshot_name);
    int rc = path ? file_replace(path, snapshot, bytes, FILE_SYNC_NONE) : err_no_memory();
    free(path);
    return rc;
}

int
log_read_producer_snapshot(const struct log *log, struct buf *out)
{
    if (!log->in_memory)
        return 0;

    int rc = 0, fd = open_snapshot(log, O_RDONLY);
    if (fd < 0)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot open %s/%s", log->dir, snapshot_name);

    off_t bytes = lseek(fd, 0, SEEK_END);
    if (bytes > 0) {
        uint8_t *to = buf_extend(out, (size_t)bytes);
        rc = to ? pread_exact(fd, to, (size_t)bytes, 0) : err_no_memory();
    }
    close(fd);
    return rc;
}

/* ---- reporting batches ----------------------------------------------------------------------- */

static void
apply_range(struct producer_scan *scan, const struct batch_header *batch, int64_t next_offset)
{
    MUST(scan->from >= 0 && scan->from < next_offset);
    const struct producer_state_ops *ops = &scan->log->manager->producer_ops;
    struct scanned_range range = {.from = scan->from, .next_offset = next_offset, .batch = batch};
    ops->apply(ops->context, scan->log, &range);
    scan->from = next_offset;
}

bool
producer_scan_batch(struct producer_scan *scan, struct batch_reader *reader)
{
    MUST_HOLD(&scan->log->maintenance_lock);

    const struct batch_header *batch = &reader->batch;
    int64_t next_offset = batch_next_offset(batch);

    /* A batch without a producer id (-1) needs no report, because the range of the next batch with
     * an id covers it. Any other negative id may be a corrupt one, so it goes on to the check of
     * the CRC. */
    if (scan->from < 0 || batch->producer_id == -1 || next_offset <= scan->from)
        return true;

    if (scan->verifies && batch_reader_crc_ok(reader) != 1)
        return false;
    if (batch->producer_id >= 0)
        apply_range(scan, batch, next_offset);
    return true;
}

void
producer_scan_end(struct producer_scan *scan, int64_t next_offset)
{
    MUST_HOLD(&scan->log->maintenance_lock);
    if (scan->from >= 0 && next_offset > scan->from)
        apply_range(scan, NULL, next_offset);
}

/* ---- catching up ----------------------------------------------------------------------------- */

/* A position among the batches of a segment that remain to be replayed. */
struct segment_cursor {
    struct batch_reader reader;
    struct log_file *file; /* holds a reference */
    struct offset_bounds range;
};

/*
 * Positions the cursor on the batch that contains `offset`, or on the next one. Returns like
 * log_locate(), which reports corruption.
 */
static int
open_cursor(struct log *log, int64_t offset, struct segment_cursor *cursor)
{
    pthread_mutex_lock(&log->mutex);
    struct segment *segment = log->segments[segments_find(log, offset)];
    cursor->range = (struct offset_bounds){
        .min_offset = segment->base_offset, .end_offset = segment_end_offset(log, segment)};
    segment->verified = (struct range_set){0}; /* the last scan may have stopped at this batch */
    int rc = log_locate(log, segment, offset, &cursor->reader);
    if (segment->file)
        cursor->file = log_file_ref(segment->file);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

/*
 * Replays one segment until it reaches `offset`, uses up *bytes, which is decremented, or meets
 * corruption. Returns 0 if it has advanced. Otherwise returns an error, and sets *end_offset to the
 * end of the range that is corrupt or unreadable.
 */
static int
scan_segment(struct producer_scan *scan, int64_t offset, int64_t *bytes, int64_t *end_offset)
{
    MUST(*bytes > 0 && scan->from < offset);
    struct segment_cursor cursor = {0};
    struct batch_reader *reader = &cursor.reader;
    int rc = open_cursor(scan->log, scan->from, &cursor);
    int64_t from = scan->from, at = from, start_position = reader->batch_position;

    /* If the first batch is corrupt, the lookup has left the reader at the end of that range. */
    *end_offset = cursor.range.end_offset;
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && reader->batch.base_offset > from)
        *end_offset = reader->batch.base_offset;

    while (rc == READER_BATCH) {
        /* A batch that claims offsets of the next segment has a corrupt header. */
        if (batch_next_offset(&reader->batch) > cursor.range.end_offset ||
            !producer_scan_batch(scan, reader)) {
            rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "the batch at offset %" PRId64 " is corrupt", at);
            break;
        }
        at = batch_next_offset(&reader->batch);
        if (at >= offset || reader->position - start_position >= *bytes)
            break;
        rc = batch_reader_next(reader);
    }

    *bytes -= reader->position - start_position;
    batch_reader_fini(reader);
    log_file_unref(&cursor.file);

    /* If the reader has ended after some batches, the remaining offsets of the segment may be
     * missing from its file. Only log_locate() can tell, so stop at the last batch and leave them
     * to the next call. Skip to the end of the segment only if log_locate() itself has found no
     * batch. */
    producer_scan_end(scan, rc == READER_END && at == from ? cursor.range.end_offset : at);
    return rc < 0 && scan->from == from ? rc : 0;
}

/*
 * Handles a read error, and returns true if the scan must skip the segment. The error may be
 * transient, so the first one only schedules a retry, unless a deletion is waiting.
 */
static bool
should_skip_segment(const struct producer_scan *scan, bool before_delete)
{
    struct producer_scan_state *state = scan->log->producer_scan;
    if (before_delete || (state->retry_ns > 0 && state->failed_offset == scan->from)) {
        trace(TRACE_WARNING,
            "%s: cannot rebuild producer state from offset %" PRId64
            "; retries of the batches in this segment may not be recognized as duplicates: %s",
            scan->log->name, scan->from, err_text());
        log_report_data_loss(scan->log, DATA_LOSS_PRODUCER_STATE);
        return true;
    }

    state->failed_offset = scan->from;
    state->retry_ns = clock_mono_ns() + RETRY_S * INT64_C(1000000000);
    return false;
}

/* Replays the batches below `offset`, up to about `bytes`. */
static int
catch_up(struct producer_scan *scan, int64_t offset, int64_t bytes, bool before_delete)
{
    struct log *log = scan->log;
    int64_t end_offset;
    /* The background scan backs off after a failure. A deletion does not wait for that, since it is
     * the last chance to read these batches. */
    if (!before_delete && clock_mono_ns() < log->producer_scan->retry_ns)
        return 0;

    /* The batches before the first segment cannot be read any more. */
    pthread_mutex_lock(&log->mutex);
    if (scan->from < log->segments[0]->base_offset)
        scan->from = log->segments[0]->base_offset;
    bool is_replicated = log_is_replicated(log);
    pthread_mutex_unlock(&log->mutex);

    while (scan->from < offset && bytes > 0) {
        int rc = scan_segment(scan, offset, &bytes, &end_offset);

        /* A replica waits for the repair, because skipping the batch would let its retry through as
         * a new one. If no repair comes, the leader's next check skips the range. */
        if (rc < 0 && is_replicated && !before_delete)
            return rc;

        /* Otherwise nothing will bring a corrupt range back, or it is about to be deleted, so skip
         * it. Only a read error may be worth another attempt. */
        if (rc < 0 && rc != -BUS_ERR_CORRUPT_MESSAGE && !should_skip_segment(scan, before_delete))
            return rc;
        if (rc < 0)
            producer_scan_end(scan, end_offset);
    }
    return 0;
}

/* ---- entry points ---------------------------------------------------------------------------- */

/* Starts where the producer state ends. Returns false if there is none or it is not available. */
static bool
init_scan(struct producer_scan *scan, struct log *log)
{
    const struct producer_state_ops *ops = &log->manager->producer_ops;
    pthread_mutex_lock(&log->mutex);
    *scan = (struct producer_scan){.log = log, .from = -1, .verifies = log_verifies_headers(log)};
    pthread_mutex_unlock(&log->mutex);
    if (ops->apply)
        scan->from = ops->scanned_offset(ops->context, log);
    return scan->from >= 0;
}

/* Returns true if an older segment is not fully indexed yet; indexing it will replay it. */
static bool
has_unindexed_predecessor(struct log *log, const struct segment *segment)
{
    bool found = false;
    pthread_mutex_lock(&log->mutex);
    for (size_t i = 0; !found && log->segments[i] != segment; i++)
        found = !log->segments[i]->index.complete;
    pthread_mutex_unlock(&log->mutex);
    return found;
}

void
producer_scan_begin(
    struct producer_scan *scan, struct log *log, const struct segment *segment, int64_t offset)
{
    MUST_HOLD(&log->maintenance_lock);

    if (init_scan(scan, log) && scan->from < offset && !has_unindexed_predecessor(log, segment))
        (void)catch_up(scan, offset, CHUNK_BYTES, false);
    if (scan->from < offset)
        scan->from = -1;
}

bool
producer_scan_catch_up(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    struct producer_scan scan;
    pthread_mutex_lock(&log->mutex);
    int64_t end_offset = log->end_offset;
    pthread_mutex_unlock(&log->mutex);

    if (log->producer_scan->offset >= end_offset || !init_scan(&scan, log))
        return false;

    int64_t before = scan.from;
    int rc = catch_up(&scan, end_offset, CHUNK_BYTES, false);
    log->producer_scan->offset = scan.from;
    return rc == 0 && scan.from > before && scan.from < end_offset;
}

/* Returns true if the producer state of deleted batches must survive a crash. */
static bool
needs_snapshot(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    bool is_needed =
        !log->in_memory || log_is_replicated(log) || log->producer_scan->expects_retries;
    pthread_mutex_unlock(&log->mutex);
    return is_needed;
}

int
producer_scan_before_delete(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->maintenance_lock);

    const struct producer_state_ops *ops = &log->manager->producer_ops;
    struct producer_scan scan;
    /* Without these callbacks, no producer state is kept that could miss the batches. */
    if (!ops->apply)
        return 0;

    /* The -1 stands for a state that is not available, which is handled like a failed scan. */
    int rc = init_scan(&scan, log) ? catch_up(&scan, offset, DELETE_CHUNK_BYTES, true) : -1;
    if (rc == 0 && scan.from < offset)
        return PRODUCER_SCAN_MORE;

    bool has_state = rc == 0;
    if (has_state && !needs_snapshot(log))
        return 0;
    if (has_state && (rc = ops->persist(ops->context, log, offset)) >= 0)
        return 0;

    /* Keep the records until the save succeeds, or a crash would let their retries through. */
    bool lacks_room = rc == -BUS_ERR_DISK_FULL || rc == -BUS_ERR_LIMIT_REACHED;
    if (has_state && !lacks_room && !log_space_is_short(log))
        return err_prefix(rc, "%s: cannot save producer state before deleting records", log->name);

    /* The disk is full, or the state cannot be read. Waiting would never end, because only the
     * deletion frees space or removes an unreadable segment. Nor may a state that is too large for
     * the metastore stop retention, since any client can invent producers. No later save would make
     * up for that one. */
    report_unsaved_state(log, has_state && rc != -BUS_ERR_LIMIT_REACHED);
    return 0;
}

int
producer_scan_before_compaction(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->maintenance_lock);

    struct producer_scan scan;
    pthread_mutex_lock(&log->mutex);
    bool is_replicated = log_is_replicated(log);
    pthread_mutex_unlock(&log->mutex);

    /* producer_scan_before_delete() would skip a corrupt batch for good, although another replica
     * has it. So catch up here, and save the state only up to the corruption. */
    if (is_replicated && init_scan(&scan, log)) {
        int64_t before = scan.from;
        if (catch_up(&scan, offset, DELETE_CHUNK_BYTES, false) < 0)
            offset = scan.from;
        else if (scan.from > before && scan.from < offset)
            return PRODUCER_SCAN_MORE;
    }

    return producer_scan_before_delete(log, offset);
}

bool
producer_scan_before_recycle(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->maintenance_lock);

    int rc = needs_snapshot(log) ? producer_scan_before_delete(log, offset) : 0;

    /* Writers are waiting for the segment, so it is recycled even if the save has failed. */
    if (rc < 0)
        report_unsaved_state(log, true);
    return rc != PRODUCER_SCAN_MORE;
}

int
producer_scan_truncate(struct log *log, int64_t offset, const struct buf *replacement)
{
    MUST_HOLD(&log->maintenance_lock);

    const struct producer_state_ops *ops = &log->manager->producer_ops;
    struct producer_scan_state *state = log->producer_scan;
    state->offset = state->failed_offset = state->retry_ns = 0;
    return ops->truncate ? ops->truncate(ops->context, log, offset, replacement) : 0;
}
