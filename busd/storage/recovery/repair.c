/* SPDX-License-Identifier: Apache-2.0
 * The steps of a scrub, and the repair of a range in place. Replicas store the same bytes for a
 * batch, so a repair restores what was there. If it is interrupted, the range is still corrupt.
 *
 * A scrub advances a cursor until it meets corruption, and measures that up to the next valid
 * batch. Replication then fetches the range from another replica, and calls log_repair() for each
 * part. A repair writes no byte outside the range. See docs/design/replication.md.
 */
#include "storage/recovery/repair.h"

#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "storage/log/deferred.h"
#include "storage/log/flush.h"
#include "storage/log/log_internal.h"
#include "storage/log/replica/replica.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions_internal.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { STEP_BYTES = 1 << 20 };

int64_t
log_take_suspect_offset(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    int64_t offset = -1;
    for (size_t i = 0; log->scrub.has_suspect && offset < 0 && i < log->count; i++) {
        offset = log->segments[i]->suspect_end_offset - 1;
        log->segments[i]->suspect_end_offset = 0;
    }
    log->scrub.has_suspect = offset >= 0;
    pthread_mutex_unlock(&log->mutex);
    return offset;
}

/* ---- scrubbing ------------------------------------------------------------------------------- */

/* Opens the file by its name, because a cached descriptor would hide that it has been deleted. */
static int
open_step(struct log *log, struct segment *segment, struct scrub_step *step)
{
    struct stat status = {0};
    char *path = segment_path(log, segment);
    if (!path)
        return err_no_memory();

    /* A missing closed segment is corruption that a repair can fill. The loss of the active one
     * needs a rebuild instead. */
    step->fd = open(path, O_RDONLY | O_CLOEXEC);
    bool is_missing = step->fd < 0 && errno == ENOENT && step->is_closed;
    int rc = is_missing || (step->fd >= 0 && fstat(step->fd, &status) == 0)
                 ? 0
                 : err_sys(errno, "cannot open %s", path);
    free(path);

    /* The file is read without a lock, and must not be recycled meanwhile. */
    if (step->fd >= 0)
        segment_pin(segment, step->fd);

    /* If the end of a closed segment is not known yet (-1), the size of its file bounds it. */
    step->end_position = step->is_closed ? segment->end : log->end_position;
    if (step->end_position < 0)
        step->end_position = min_i64(status.st_size, SHM_SEGMENT_BYTES_MAX);
    if (rc < 0)
        scrub_step_fini(step);
    return rc;
}

static int
begin_locked(struct log *log, int64_t end_offset, struct scrub_step *step)
{
    MUST_HOLD(&log->mutex);

    struct shm_tail tail;
    int rc = log_tail(log, &tail);
    if (rc < 0)
        return rc;

    int64_t offset = max_i64(step->cursor.offset, log->start_offset);
    end_offset = min_i64(end_offset, log->end_offset);
    if (offset >= end_offset)
        return SCRUB_FINISHED;

    /* The position is valid only in the file for which it was found. In the next segment, or in one
     * that compaction has replaced, start at the beginning. */
    struct segment *segment = log->segments[segments_find(log, offset)];
    if (segment->scrub_id == 0)
        segment->scrub_id = ++log->scrub.last_id;
    if (step->cursor.segment_id != segment->scrub_id)
        step->cursor = (struct scrub_cursor){segment->base_offset, segment->scrub_id, 0};

    step->end_offset = segment_end_offset(log, segment);
    step->stop_offset = min_i64(end_offset, step->end_offset);
    if (step->cursor.offset >= step->stop_offset)
        return SCRUB_FINISHED; /* the first segment starts after the start offset */

    step->allows_gaps = log_has_gaps(log);
    step->is_closed = segment != segments_active(log);
    return open_step(log, segment, step);
}

int
log_scrub_begin(
    struct log *log, const struct scrub_cursor *cursor, int64_t end_offset, struct scrub_step *step)
{
    *step = (struct scrub_step){.fd = -1, .cursor = *cursor};
    pthread_mutex_lock(&log->mutex);
    int rc = begin_locked(log, end_offset, step);
    pthread_mutex_unlock(&log->mutex);
    if (rc == 0)
        step->epoch = log_epoch_of(log, step->cursor.offset, &step->epoch_end_offset);
    return rc;
}

void
scrub_step_fini(struct scrub_step *step)
{
    if (step->fd >= 0)
        close(step->fd);
    step->fd = -1;
}

/* Advances the cursor past the valid batches. Returns false if it has stopped at corruption. */
static bool
verify_batches(struct scrub_step *step, struct batch_reader *reader)
{
    const struct batch_header *batch = &reader->batch;
    while (step->cursor.offset < step->stop_offset && step->bytes < STEP_BYTES) {
        if (batch_reader_next(reader) != READER_BATCH ||
            batch_next_offset(batch) > step->end_offset || batch_reader_crc_ok(reader) != 1)
            return false;

        /* A step knows only one leader epoch. The next step continues with this batch. */
        if (batch->base_offset >= step->epoch_end_offset) {
            step->cursor.offset = batch->base_offset;
            break;
        }

        /* No CRC covers the epoch, so compare it with the table. That also exposes the batches that
         * a truncation has removed, if the segment whose name hid them has been lost. */
        if (step->epoch >= 0 && batch->leader_epoch != step->epoch)
            return false;

        step->bytes += reader->position - step->cursor.position;
        step->cursor.position = reader->position;
        step->cursor.offset = batch_next_offset(batch);
    }
    return true;
}

/*
 * Finds the end of the corruption at the cursor: the next valid batch. If there is none, or a read
 * fails, as for a bad sector, the corruption includes the remainder of the segment.
 */
static void
measure_corruption(struct scrub_step *step, struct batch_reader *reader)
{
    const struct offset_bounds range = {step->cursor.offset, step->end_offset};
    int64_t first_lost;
    step->corruption = (struct log_corruption){step->cursor, step->end_offset, step->end_position};

    batch_reader_seek(reader, step->cursor.position, step->cursor.offset + 1);
    if (batch_reader_resync(reader, &range, &first_lost) == READER_BATCH) {
        step->corruption.end_offset = reader->batch.base_offset;
        step->corruption.end_position = reader->batch_position;
    }
}

int
scrub_step_run(struct scrub_step *step)
{
    struct batch_reader reader;
    int64_t from = step->cursor.position;
    int64_t size = step->fd < 0 ? 0 : lseek(step->fd, 0, SEEK_END);
    int rc = batch_reader_init(&reader, step->fd, from, min_i64(size, step->end_position));
    if (rc < 0)
        return rc;

    reader.allow_gaps = step->allows_gaps;
    reader.expected_offset = step->cursor.offset;
    step->has_corruption = !verify_batches(step, &reader);
    if (step->has_corruption)
        measure_corruption(step, &reader);
    batch_reader_fini(&reader);

    /* Old records must not displace new ones from the page cache. */
    if (step->is_closed && step->bytes > 0)
        (void)posix_fadvise(step->fd, from, step->bytes, POSIX_FADV_DONTNEED);
    return 0;
}

/* ---- repairing ------------------------------------------------------------------------------- */

/* The batches that are to be written. */
struct patch {
    const uint8_t *bytes; /* borrowed */
    int64_t n;
    int64_t next_offset;
    bool has_gap;
};

/* Takes the valid batches that belong in the corrupt range. Returns 0, LOG_REPAIR_MISMATCH or an
 * error. */
static int
check_batches(
    struct log *log, const struct log_corruption *corruption, size_t n, struct patch *patch)
{
    while ((size_t)patch->n < n && patch->next_offset < corruption->end_offset) {
        struct batch_header header;
        const uint8_t *batch = patch->bytes + patch->n;
        if (batch_header_read(batch, n - (size_t)patch->n, &header) != BATCH_OK ||
            !batch_crc_ok(batch, batch_bytes(&header)))
            break;

        /* The other replica has no further batch in the range, as after a compaction. */
        if (header.base_offset >= corruption->end_offset) {
            patch->has_gap = true;
            patch->next_offset = corruption->end_offset;
            break;
        }

        /* A batch that crosses a boundary of the range, or has another epoch, was not stored here.
         * The epoch cannot be compared if the offset precedes the table of epochs (-1). */
        int64_t epoch_end;
        int32_t epoch = log_epoch_of(log, header.base_offset, &epoch_end);
        if (header.base_offset < patch->next_offset ||
            batch_next_offset(&header) > corruption->end_offset ||
            (epoch >= 0 && header.leader_epoch != epoch))
            return LOG_REPAIR_MISMATCH;

        patch->has_gap |= header.base_offset > patch->next_offset;
        patch->next_offset = batch_next_offset(&header);
        patch->n += (int64_t)batch_bytes(&header);
    }

    /* A part of the range is progress. Without a single batch, the other replica either has none in
     * the range, or has sent an invalid one. */
    if (patch->n > 0)
        return 0;
    return patch->has_gap ? LOG_REPAIR_MISMATCH
                          : err_set(BUS_ERR_CORRUPT_MESSAGE, "its copy is corrupt too");
}

/* Returns true if the patch can take the place of the corrupt bytes. Requires log->mutex. */
static bool
patch_fits(const struct log *log, const struct segment *segment,
    const struct log_corruption *corruption, const struct patch *patch)
{
    MUST_HOLD(&log->mutex);

    int64_t end = corruption->start.position + patch->n;
    bool is_last = patch->next_offset == corruption->end_offset;

    if (patch->next_offset - segment->base_offset > INT32_MAX)
        return false;

    /* Replicas compact at different times, and a mixture of two could bring a deleted key back. In
     * a log with gaps, only an exact fit of the whole range shows that the batches are the same. A
     * log without gaps takes no compacted batches at all. */
    if (log_has_gaps(log))
        return is_last && end == corruption->end_position;
    if (patch->has_gap)
        return false;

    /* Nothing records the size of a closed segment whose last batches are lost, so any size will do
     * there. Elsewhere, the last part must end exactly at the next valid batch. */
    if (corruption->end_offset == segment->next_offset)
        return end <= SHM_SEGMENT_BYTES_MAX;
    return is_last ? end == corruption->end_position : end < corruption->end_position;
}

static int
write_patch(const struct log *log, const struct segment *segment, bool is_closed, int64_t position,
    const struct patch *patch)
{
    char *path = segment_path(log, segment);
    if (!path)
        return err_no_memory();

    int fd = open(path, O_WRONLY | O_CLOEXEC | (is_closed ? O_CREAT : 0), 0600);
    int rc = fd < 0 ? err_sys(errno, "cannot open %s", path) : 0;
    errno = ENOSPC; /* for a short write */
    if (rc == 0 && pwrite(fd, patch->bytes, (size_t)patch->n, position) != patch->n)
        rc = err_sys(errno, "cannot write %s", path);

    if (fd >= 0)
        close(fd);
    free(path);
    return rc;
}

/* Flushes the segment that contains `offset`, and its name. Requires log->maintenance_lock. */
static int
flush_patch(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->maintenance_lock);

    pthread_mutex_lock(&log->mutex);
    char *path =
        log->count > 0 ? segment_path(log, log->segments[segments_find(log, offset)]) : NULL;
    pthread_mutex_unlock(&log->mutex);

    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    /* A failed flush takes the log offline, as everywhere. Any other error is ignored: if the patch
     * is then lost, a scrub finds the corruption again. */
    if (fd >= 0 && (fdatasync(fd) < 0 || file_sync_dir(log->dir) == -BUS_ERR_KAFKA_STORAGE_ERROR))
        log_set_offline(log);
    if (fd >= 0)
        close(fd);
    free(path);
    return 0;
}

/* Forgets what was derived from the corrupt file. Requires both locks. */
static void
update_segment(struct log *log, struct segment *segment, const struct log_corruption *rest)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    int64_t end = rest->start.position;
    bool is_last = rest->start.offset == rest->end_offset;
    /* A repair at the end of a closed segment determines its size, and may have extended the
     * file. */
    if (rest->end_offset == segment->next_offset) {
        if (is_last || (segment->end >= 0 && segment->end < end))
            segment->end = end;
        segment->allocated = max_i64(segment->allocated, end);
        segment->capacity = max_i64(segment->capacity, end);
    }

    /* The repair may have created the file again, so a cached descriptor may be of the old one. */
    segment_close_file(log, segment);
    log_hints_clear(log);
    if (!is_last)
        return;

    /* The indexer has skipped the corruption, and so may lack its timestamps. */
    (void)files_remove_indexes(log->dir, segment->base_offset);
    index_reset(&segment->index);
    segment->retry_ns = 0;
    segment->check = SEGMENT_UNCHECKED;
    log_wake_maintenance(log);
}

/* Requires log->maintenance_lock, which keeps the segment in the table and its name unchanged. */
static int
apply_patch(struct log *log, struct log_corruption *corruption, const struct patch *patch)
{
    MUST_HOLD(&log->maintenance_lock);

    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    struct segment *segment =
        rc == 0 ? log->segments[segments_find(log, corruption->start.offset)] : NULL;

    /* Since the scrub, the segment may have been deleted, compacted or truncated. */
    if (rc == 0 && (segment->scrub_id != corruption->start.segment_id ||
                       corruption->end_offset > segment_end_offset(log, segment)))
        rc = LOG_REPAIR_OBSOLETE;
    if (rc == 0 && !patch_fits(log, segment, corruption, patch))
        rc = LOG_REPAIR_MISMATCH;
    bool is_closed = segment != segments_active(log);
    pthread_mutex_unlock(&log->mutex);

    if (rc == 0)
        rc = write_patch(log, segment, is_closed, corruption->start.position, patch);
    if (rc != 0)
        return rc;

    corruption->start.offset = patch->next_offset;
    corruption->start.position += patch->n;

    pthread_mutex_lock(&log->mutex);
    update_segment(log, segment, corruption);
    txns_repaired(log, segment->base_offset, corruption->end_offset);
    if (corruption->start.offset == corruption->end_offset)
        txns_end_repair(log);
    pthread_mutex_unlock(&log->mutex);

    return corruption->start.offset == corruption->end_offset ? LOG_REPAIRED : LOG_REPAIR_PARTIAL;
}

int
log_repair(struct log *log, struct log_corruption *corruption, const uint8_t *batches, size_t n)
{
    struct patch patch = {.bytes = batches, .next_offset = corruption->start.offset};
    int rc = check_batches(log, corruption, n, &patch);
    if (rc != 0)
        return rc;

    int64_t offset = corruption->start.offset;
    /* A log has one piece of deferred work at a time, and the flush below needs that place. */
    if (log_has_pending_work(log) || !log_maintenance_trylock(log))
        return LOG_REPAIR_BUSY;
    rc = apply_patch(log, corruption, &patch);
    pthread_mutex_unlock(&log->maintenance_lock);

    if ((rc == LOG_REPAIRED || rc == LOG_REPAIR_PARTIAL) && !log->in_memory)
        (void)log_defer(log, flush_patch, offset);
    return rc;
}
