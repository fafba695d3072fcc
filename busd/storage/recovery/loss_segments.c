/* SPDX-License-Identifier: Apache-2.0
 * Finds the offsets that a segment file lacks, and writes loss segments; see loss_segments.h.
 *
 * No file that has a valid batch is changed. Its segment just ends where the next one begins.
 * Missing offsets at the end of a file therefore take one new file, the loss segment. A hole in the
 * middle takes two rounds: the batches after the hole are copied into a segment of their own, which
 * leaves the hole at the end of the original. See docs/design/storage.md.
 */
#include "storage/recovery/loss_segments.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/trace.h"
#include "record/transactions.h"
#include "storage/log/checkpoint.h"
#include "storage/log/missing.h"
#include "storage/log/replica/replica.h"
#include "storage/log/segment_swap.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/recovery/recovery.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    LOSS_SEGMENTS_MAX = 1024, /* for one range; a larger one comes from a corrupt offset */
};

/* A range of missing offsets, which is empty if nothing is missing. */
struct loss {
    int64_t offset, end_offset;
    int64_t position;     /* at which the batches before the range end */
    int64_t end_position; /* of the batch after the range, if the same file has it */
};

/* ---- finding the range ----------------------------------------------------------------------- */

/* Returns true if the file has only zeros or part of a batch at `position`, and not a corrupt one.
 */
static bool
file_ends_at(const struct batch_reader *reader, int64_t position)
{
    static const uint8_t zeros[BATCH_HEADER_BYTES];
    uint8_t bytes[BATCH_HEADER_BYTES];
    struct batch_header header;
    int64_t left = reader->end - position;
    if (left < BATCH_HEADER_BYTES)
        return true;

    if (pread_exact(reader->fd, bytes, sizeof bytes, position) < 0)
        return false;

    /* A marker has a fixed size. If its length is wrong, it may seem to pass the end of the file,
     * but a lookup will correct that, so do not go by the length. */
    if (bytes_get_i16(bytes + BATCH_AT_ATTRIBUTES) & BATCH_ATTR_CONTROL)
        return left < BATCH_MARKER_BYTES;

    return memcmp(bytes, zeros, sizeof zeros) == 0 ||
           batch_header_read(bytes, (size_t)left, &header) == BATCH_SHORT;
}

/*
 * Narrows `loss` from the whole segment to what the file lacks. That is its end, unless it
 * `may_have_hole`: writers continue at their position in a truncated active segment.
 */
static int
find_loss(struct batch_reader *reader, bool may_have_hole, struct loss *loss)
{
    reader->expected_offset = loss->offset;
    reader->end_offset = loss->end_offset;
    while (loss->offset < loss->end_offset) {
        int rc = batch_reader_next(reader);
        if (rc == READER_BATCH)
            rc = batch_reader_crc_ok(reader);

        if (rc == 0 || rc == -BUS_ERR_CORRUPT_MESSAGE) {
            const struct offset_bounds range = {loss->offset, loss->end_offset};
            int64_t from;
            batch_reader_seek(reader, loss->position, loss->offset);
            rc = batch_reader_resync(reader, &range, &from);
            /* No valid batch follows. If the remaining bytes are corrupt, and not absent, nothing
             * is missing: readers report them as a corrupt range. */
            if (rc == READER_END && !may_have_hole && !file_ends_at(reader, loss->position))
                loss->end_offset = loss->offset;
            /* A valid batch follows. It ends the hole if there can be one. Otherwise the range was
             * only corrupt, and the search goes on. */
            if (rc == READER_BATCH && may_have_hole) {
                loss->end_offset = reader->batch.base_offset;
                loss->end_position = reader->batch_position;
                return 0;
            }
        }

        if (rc != READER_BATCH)
            return rc;
        loss->offset = batch_next_offset(&reader->batch);
        loss->position = reader->position;
    }
    return 0;
}

/* ---- recording it ---------------------------------------------------------------------------- */

/* Forgets what was derived from the segment's file. Requires both locks. */
static void
reset_segment(struct log *log, struct segment *segment, int64_t next_offset, int64_t end)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    log_file_unref(&segment->file);
    (void)files_remove_indexes(log->dir, segment->base_offset);
    *segment = (struct segment){.base_offset = segment->base_offset,
        .seq = -1,
        .spare_number = -1,
        .end = end,
        .next_offset = next_offset,
        .allocated = end,
        .capacity = end,
        .preexisting = true,
        .trimmed = true};
    log_hints_clear(log);
}

/*
 * Enters a new file of `bytes` into the table. It takes over the offsets from `offset` on of the
 * segment that has them, which then ends at `position`.
 */
static int
insert_segment(struct log *log, int64_t offset, int64_t position, int64_t bytes)
{
    struct segment *segment = segment_new(offset, -1);
    pthread_mutex_lock(&log->mutex);
    if (!segment || !ARRAY_RESERVE(log->segments, log->capacity, log->count + 1)) {
        pthread_mutex_unlock(&log->mutex);
        segment_free(&segment);
        return err_no_memory();
    }

    size_t at = segments_find(log, offset);
    if (log->segments[at]->base_offset < offset)
        reset_segment(log, log->segments[at++], offset, position);

    /* If the new file has replaced one of the same name, it also takes that entry. */
    if (log->segments[at]->base_offset == offset)
        segment_free(&log->segments[at]);
    else
        memmove(log->segments + at + 1, log->segments + at, (log->count++ - at) * sizeof segment);
    log->segments[at] = segment;

    reset_segment(log, segment, log->segments[at + 1]->base_offset, bytes);
    segment_detect_loss(log, segment);

    /* Readers must go on waiting until the whole range is recorded. A loss segment may cover only a
     * part of it, and after a split, the segment before still lacks its end. */
    segment_request_check(log, segment);
    if (at > 0 && !segment->is_loss)
        segment_request_check(log, log->segments[at - 1]);
    log_publish_settings(log);
    pthread_mutex_unlock(&log->mutex);
    return 0;
}

static char *
file_path(const struct log *log, int64_t base_offset, const char *suffix)
{
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, suffix);
    return files_path(log->dir, name);
}

/* Copies the batches after a hole into a segment of their own. */
static int
split_segment(struct log *log, struct batch_reader *reader, const struct loss *loss)
{
    char *path = file_path(log, loss->end_offset, ".log");
    char *tmp_path = file_path(log, loss->end_offset, ".log.new");
    int rc = path && tmp_path
                 ? copy_file_part(reader->fd, loss->end_position, reader->end, tmp_path)
                 : err_no_memory();
    if (rc == 0 && rename(tmp_path, path) < 0)
        rc = err_sys(errno, "cannot rename %s", tmp_path);
    if (rc < 0 && tmp_path)
        unlink(tmp_path);
    free(path);
    free(tmp_path);

    if (rc == 0)
        rc = file_sync_dir(log->dir);
    return rc < 0 ? rc
                  : insert_segment(
                        log, loss->end_offset, loss->position, reader->end - loss->end_position);
}

/*
 * Writes the loss segment for a range. A batch spans at most INT32_MAX offsets. If the range has
 * more, the check of the new segment finds the remainder missing.
 */
static int
write_loss_segment(struct log *log, const struct loss *loss)
{
    uint8_t batch[BATCH_HEADER_BYTES];
    int64_t count = loss->end_offset - loss->offset, epoch_end;
    if (count / INT32_MAX > LOSS_SEGMENTS_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "segment %020" PRId64 ".log has an implausible name", loss->end_offset);

    count = min_i64(count, INT32_MAX);
    int32_t epoch = log_epoch_of(log, loss->offset, &epoch_end);
    batch_write_placeholder(
        batch, PLACEHOLDER_LOST_BATCHES, loss->offset, (int32_t)count, epoch < 0 ? 0 : epoch);

    char *path = file_path(log, loss->offset, ".log");
    int rc = path ? file_replace(path, batch, sizeof batch, FILE_SYNC_ALL) : err_no_memory();
    free(path);
    if (rc < 0)
        return err_prefix(rc, "cannot record that offsets %" PRId64 " to %" PRId64 " are missing",
            loss->offset, loss->end_offset - 1);

    trace(TRACE_ERROR,
        "%s: data loss: offsets %" PRId64 " to %" PRId64
        " are missing, because a segment file was deleted or truncated; consumers skip them",
        log->name, loss->offset, loss->offset + count - 1);
    return insert_segment(log, loss->offset, loss->position, sizeof batch);
}

/*
 * Returns 0 if a segment's entry may be replaced, or an error. Flushes and the control page still
 * refer to a segment that the checkpoint has not passed. A rebuild moves the checkpoint to the end
 * of the log, so this requests one, unless a failed flush holds the checkpoint back.
 */
static int
check_is_replaceable(struct log *log, const struct segment *segment)
{
    if (segment->base_offset < log_get_checkpoint(log).segment_base && segment->spare_number < 0)
        return 0;
    if (log->flush_failed)
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR, "cannot record a loss after a failed flush");
    return log_mark_corrupt(log, "a segment file was truncated or deleted");
}

/*
 * Searches a closed segment for missing offsets, and records them. A deleted file counts as empty.
 */
static int
check_segment(struct log *log, struct segment *segment)
{
    struct batch_reader reader = {0};
    struct loss loss = {.offset = segment->base_offset, .end_offset = segment->next_offset};
    char *path = segment_path(log, segment);
    if (!path)
        return err_no_memory();

    int fd = open(path, O_RDONLY | O_CLOEXEC);
    int rc = fd < 0 && errno != ENOENT ? err_sys(errno, "cannot open %s", path) : 0;
    free(path);

    /* The bytes after the segment's end are not part of the log. If that end is unknown (-1),
     * search as much of the file as a segment can have. */
    int64_t size = fd < 0 ? 0 : lseek(fd, 0, SEEK_END);
    pthread_mutex_lock(&log->mutex);
    size = min_i64(size, segment->end >= 0 ? segment->end : SHM_SEGMENT_BYTES_MAX);
    if (rc == 0)
        rc = batch_reader_init(&reader, fd, 0, size);
    reader.allow_gaps = log_has_gaps(log);
    bool may_have_hole = segment_may_have_hole(log, segment);
    pthread_mutex_unlock(&log->mutex);

    if (rc == 0)
        rc = find_loss(&reader, may_have_hole, &loss);
    bool has_loss = loss.offset < loss.end_offset;

    pthread_mutex_lock(&log->mutex);
    if (rc == 0 && has_loss) {
        rc = check_is_replaceable(log, segment);
    } else if (rc == 0) {
        segment->check = SEGMENT_CHECKED;
        /* A file that has lost only bytes after its batches must not count as short again. */
        segment->end = min_i64(segment->end, size);
    }
    pthread_mutex_unlock(&log->mutex);

    /* With an end position, valid batches follow the lost range, and need a segment of their
     * own. */
    if (rc == 0 && has_loss)
        rc = loss.end_position > 0 ? split_segment(log, &reader, &loss)
                                   : write_loss_segment(log, &loss);

    batch_reader_fini(&reader);
    if (fd >= 0)
        close(fd);
    return rc;
}

int
log_record_losses(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    /* The end of a swap deletes every other segment file in its range. Finish a pending one first,
     * or it could delete a new loss segment. */
    int rc = segment_swap_finish(log);

    pthread_mutex_lock(&log->mutex);
    while (rc == 0 && (missing_next_due(log) || log_lacks_first_segment(log))) {
        struct segment *segment = missing_next_due(log);
        const struct loss first = {
            .offset = log->start_offset, .end_offset = log->segments[0]->base_offset};
        pthread_mutex_unlock(&log->mutex);
        rc = segment ? check_segment(log, segment) : write_loss_segment(log, &first);
        pthread_mutex_lock(&log->mutex);
    }

    missing_finish_recording(log, rc);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

void
segment_detect_loss(struct log *log, struct segment *segment)
{
    MUST_HOLD(&log->mutex);

    uint8_t batch[BATCH_HEADER_BYTES];
    struct batch_header header;
    struct log_file *file;
    segment->is_loss = segment->allocated == BATCH_HEADER_BYTES &&
                       segment_file(log, segment, &file) == 0 &&
                       pread_exact(file->fd, batch, sizeof batch, 0) == 0 &&
                       batch_header_read(batch, sizeof batch, &header) == BATCH_OK &&
                       batch_may_lack_markers(&header);
    log_file_unref(&segment->file);
}
