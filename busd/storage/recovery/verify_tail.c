/* SPDX-License-Identifier: Apache-2.0
 * Crash recovery: verifies the batches after the checkpoint and truncates the log at the first
 * invalid one that it can neither correct nor skip.
 *
 * The scan runs when a log is opened without a usable control page (log->generation is NULL), and
 * when an open log is rebuilt. Its steps are:
 *
 * 1. Complete an interrupted compaction swap or truncation.
 * 2. Verify the segments from the checkpoint on, and then any spare that writers have activated.
 * 3. Record whether records may have been lost, before step 4 erases the evidence.
 * 4. Zero what follows the end, unless a fenced writer is alive, and flush the scanned segments.
 *
 * The role decides what happens at corruption. A replica ends there, and fetches the records again.
 * An unreplicated log has their only copy, so it keeps all that is not a possible torn write, and
 * continues after the highest offset that it is known to have flushed. See docs/design/storage.md.
 */
#include "base/bytes.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/trace.h"
#include "record/transactions.h"
#include "storage/log/checkpoint.h"
#include "storage/log/preallocate.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/log/replica/truncate.h"
#include "storage/log/segment_swap.h"
#include "storage/log/segments.h"
#include "storage/log/transactions_internal.h"
#include "storage/recovery/loss_segments.h"
#include "storage/recovery/recovery.h"
#include "storage/recovery/torn_write.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* State of a recovery scan. */
struct scan {
    struct log *log;
    const struct recovery_options *options;
    const struct files_list *list;
    size_t at;        /* index of the current segment */
    int64_t position; /* verified up to this position in it */
    int64_t offset;   /* next offset at `position` */
    int64_t verified; /* total bytes verified */
    size_t first;     /* index of the first segment scanned */
    struct log_checkpoint checkpoint;
    int64_t known_end;       /* the log had at least the records below this offset */
    int64_t restored_offset; /* of the last corrected batch, which is not tried again; or -1 */
    bool rebooted;           /* since the checkpoint was saved, which explains a torn tail */
    bool is_truncated;       /* the scan has stopped at something other than zeros */
};

int64_t
segment_usable_bytes(const struct files_entry *entry)
{
    return entry->bytes < SHM_SEGMENT_BYTES_MAX ? entry->bytes : SHM_SEGMENT_BYTES_MAX;
}

int
log_load_segments(struct log *log, const struct files_list *list)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    segments_clear(log);
    for (size_t i = 0; i < list->count && !list->entries[i].spare; i++) {
        struct segment *segment = segment_new(list->entries[i].number, -1);
        if (!segment)
            return err_no_memory();
        segment->allocated = segment->capacity = segment_usable_bytes(&list->entries[i]);

        if (log->count > 0) {
            segments_active(log)->next_offset = segment->base_offset;
            segments_active(log)->preexisting = true;
            segment_detect_loss(log, segments_active(log));
        }

        int rc = segments_push(log, segment);
        if (rc < 0)
            return rc;
    }
    return 0;
}

/*
 * Starts the scan at the checkpoint, before which everything is verified and flushed. Without a
 * checkpoint, only the last segment is scanned, since older ones were closed and flushed long ago.
 */
static void
find_checkpoint(struct scan *scan)
{
    MUST(scan->log->count > 0);
    struct log *log = scan->log;
    const struct log_checkpoint *checkpoint = &scan->checkpoint;
    scan->at = log->count - 1;
    /* Generations count from 1, so 0 means that no checkpoint was saved. */
    if (checkpoint->generation > 0) {
        size_t at = 0;
        while (at + 1 < log->count && log->segments[at]->base_offset < checkpoint->segment_base)
            at++;

        /* If the checkpoint's segment is missing, a replica must not continue after the gap. Start
         * at the segment before it, so that the scan ends there. */
        if (log_is_replicated(log) && at > 0 &&
            log->segments[at]->base_offset > checkpoint->segment_base)
            at--;

        /* Skip the segments below the start offset. They were deleted, possibly without ever being
         * flushed, and a power loss may have brought them back incomplete. */
        while (at + 1 < log->count && log->segments[at + 1]->base_offset <= log->start_offset)
            at++;
        scan->at = at;
    }

    /* If the checkpoint's position is not in this file, verify the file from its start. */
    const struct segment *segment = log->segments[scan->at];
    scan->offset = segment->base_offset;
    scan->position = 0;
    if (checkpoint->generation > 0 && segment->base_offset == checkpoint->segment_base &&
        checkpoint->position >= 0 && checkpoint->position <= segment->allocated) {
        scan->offset = checkpoint->durable_offset;
        scan->position = checkpoint->position;
    }
    scan->first = scan->at;
}

/* Returns true if a batch starts at the expected offset, or after a gap that the log may have. */
static bool
batch_continues_log(
    const struct scan *scan, const struct segment *segment, const struct batch_header *batch)
{
    const struct log *log = scan->log;

    /* A closed segment may have gaps from compaction. In the last segment, only a follower appends
     * after a gap, and it first raises the rewritten offset. That offset also counts for an
     * unreplicated log, which may have been a follower until recently. The exception is INT64_MAX,
     * which only means that the cleaner's checkpoint is unreadable. */
    int64_t last_gap = log->rewritten_offset;
    if (last_gap == INT64_MAX && !log_is_replicated(log))
        last_gap = 0;

    bool gaps = segment->next_offset >= 0 ? log_has_gaps(log) : batch->base_offset <= last_gap;
    if (segment->next_offset >= 0 && batch_next_offset(batch) > segment->next_offset)
        return false;
    return batch->base_offset == scan->offset || (gaps && batch->base_offset > scan->offset);
}

/* Records an evident loss unless the invalid batch at scan->position may be a torn write. */
static int
check_invalid_batch(struct scan *scan, struct batch_reader *reader)
{
    const struct invalid_batch batch = {reader, scan->position, scan->offset};
    struct batch_boundary next;
    int rc = torn_write_classify(&batch, INT64_MAX, &next);
    if (rc < 0 || rc == TORN_WRITE_POSSIBLE)
        return rc < 0 ? rc : 0;
    return log_note_loss(scan->log, LOG_LOSS_EVIDENT);
}

/* Continues after a corrupt range that ends at reader->batch. Returns READER_BATCH. */
static int
resume_scan(struct scan *scan, struct segment *segment, struct batch_reader *reader)
{
    trace(TRACE_ERROR,
        "%s: offsets %" PRId64 " to %" PRId64 " are corrupt (segment %020" PRId64
        ".log); keeping the records after them",
        scan->log->name, scan->offset, reader->batch.base_offset - 1, segment->base_offset);

    /* Record the range for health, joined with the previous one if they touch. */
    if (segment->lost_end_offset != scan->offset)
        segment->lost_offset = scan->offset;
    segment->lost_end_offset = scan->offset = reader->batch.base_offset;

    scan->is_truncated = false;
    batch_reader_seek(reader, scan->position, scan->offset);
    return READER_BATCH;
}

/*
 * Moves the scan past an invalid batch if later ones were published. While a log is open, no write
 * is torn: a direct writer has corrupted that batch, which must not cost the records of the others.
 * A replica needs no such rule, since it fetches what it lacks. Returns READER_BATCH if the scan
 * continues, READER_END or an error.
 */
static int
skip_invalid_batch(struct scan *scan, struct segment *segment, struct batch_reader *reader)
{
    /* After a failed flush, the kernel may have dropped pages that never reached the disk. A write
     * can then be torn even in an open log. */
    if (scan->log->flush_failed || log_is_replicated(scan->log))
        return READER_END;

    /* The value of an unpublished record may look like a batch. So the next batch may start no
     * later than the known end of the segment or the log, or than the invalid batch claims to
     * end. */
    int64_t max_offset = segment->next_offset >= 0 ? segment->next_offset : scan->known_end;
    batch_reader_seek(reader, scan->position, scan->offset);
    if (batch_reader_next(reader) == READER_BATCH && batch_next_offset(&reader->batch) > max_offset)
        max_offset = batch_next_offset(&reader->batch);
    if (max_offset <= scan->offset)
        return READER_END;

    struct offset_bounds range = {
        .end_offset = segment->next_offset >= 0 ? segment->next_offset : INT64_MAX};
    int64_t from;
    batch_reader_seek(reader, scan->position, scan->offset + 1);
    int rc = batch_reader_resync(reader, &range, &from);

    /* If nothing valid remains in a closed segment, the log continues with the next segment. */
    if (rc == READER_END && segment->next_offset >= 0)
        reader->batch.base_offset = segment->next_offset;
    else if (rc != READER_BATCH || reader->batch.base_offset > max_offset)
        return rc < 0 ? rc : READER_END;
    else
        scan->position = reader->batch_position;
    return resume_scan(scan, segment, reader);
}

/* Corrects the invalid batch if that is certain. Returns like skip_invalid_batch(). */
static int
correct_batch(struct scan *scan, struct segment *segment, const struct invalid_batch *batch)
{
    struct byte_correction correction;

    /* Try each batch only once. Correct nothing while a writer is alive: it stores the base offset
     * last, so its unfinished batch can look like one with a wrong bit. It will send that batch
     * again, and a correction would duplicate it. */
    if (scan->restored_offset == scan->offset || scan->options->writers_alive)
        return READER_END;

    int rc = torn_write_find_correction(batch, &correction);
    if (rc <= 0)
        return rc;

    char *path = segment_path(scan->log, segment);
    if (!path)
        return err_no_memory();
    int fd = open(path, O_WRONLY | O_CLOEXEC);
    rc = fd >= 0 && pwrite(fd, &correction.value, 1, correction.position) == 1
             ? READER_BATCH
             : err_sys(errno, "cannot correct offset %" PRId64 " in %s", scan->offset, path);
    if (fd >= 0)
        close(fd);
    free(path);

    if (rc > 0)
        trace(TRACE_WARNING,
            "%s: corrected the corrupt batch at offset %" PRId64 "; check the disk",
            scan->log->name, scan->offset);

    /* Read the batch again, from the file and not from the reader's buffer. */
    scan->restored_offset = scan->offset;
    batch_reader_seek(batch->reader, scan->position, scan->offset);
    batch->reader->window_bytes = 0;
    return rc;
}

/* Moves the scan past corruption that is no torn write. Returns like skip_invalid_batch(). */
static int
skip_corrupt_range(struct scan *scan, struct segment *segment, const struct invalid_batch *batch)
{
    bool is_closed = segment->next_offset >= 0;
    struct batch_boundary next;
    int rc = torn_write_classify(batch, is_closed ? segment->next_offset : INT64_MAX, &next);

    /* Corruption up to the end of a closed segment has a known end after all: the next segment. */
    if (rc == TORN_WRITE_CORRUPT_END && is_closed)
        next = (struct batch_boundary){scan->position, segment->next_offset};
    else if (rc != TORN_WRITE_CORRUPT_RANGE)
        return rc < 0 ? rc : READER_END;

    batch->reader->batch.base_offset = next.offset;
    scan->position = next.position;
    return resume_scan(scan, segment, batch->reader);
}

/* Returns true if a closed segment ends early, and a power loss does not explain that. */
static bool
has_lost_its_end(const struct scan *scan, const struct segment *segment)
{
    bool was_flushed = segment->base_offset < scan->checkpoint.segment_base;

    /* A power loss leaves a size that the file has had, and files grow by whole blocks. */
    bool is_file_truncated = segment->allocated - scan->position < BATCH_HEADER_BYTES &&
                             segment->allocated % FILES_BLOCK_BYTES != 0;
    return segment->next_offset >= 0 && (was_flushed || is_file_truncated);
}

/*
 * Tries to continue the scan where no valid batch follows, which includes the zeros at the normal
 * end. The checkpoint lags behind the flushes, so acknowledged records may follow an invalid batch,
 * and an unreplicated log has their only copy. Returns like skip_invalid_batch().
 */
static int
handle_invalid_batch(struct scan *scan, struct segment *segment, struct batch_reader *reader)
{
    const struct log *log = scan->log;
    /* No write is torn if the log is open, if a control page has shown its end, or if the
     * checkpoint covers the batch. The last case needs a closed segment, whose successor shows how
     * far the search for the next batch may go. */
    bool was_flushed = segment->next_offset >= 0 && scan->offset < scan->checkpoint.durable_offset;
    if (log->generation || missing_lost_end_offset(log) > 0 || was_flushed)
        return skip_invalid_batch(scan, segment, reader);

    /* A replica fetches the records again. The tests for a torn write hold only on disk, where a
     * log is written into zeros. */
    if (log->in_memory || log_is_replicated(log))
        return READER_END;

    /* Try what loses the least first: a correction, then skipping one corrupt range, then skipping
     * the lost end of a closed segment. If none applies, the log ends here. Without is_truncated,
     * the scan has stopped at zeros. Every log ends like that, so they are no corrupt range. */
    const struct invalid_batch batch = {reader, scan->position, scan->offset};
    int rc = correct_batch(scan, segment, &batch);
    if (rc == READER_END && scan->is_truncated)
        rc = skip_corrupt_range(scan, segment, &batch);
    if (rc == READER_END && has_lost_its_end(scan, segment))
        rc = skip_invalid_batch(scan, segment, reader);

    if (rc == READER_END && scan->is_truncated)
        trace(TRACE_WARNING, "%s: removing the incomplete batch at offset %" PRId64, log->name,
            scan->offset);
    return rc;
}

/* Returns 1 if the next batch is valid, 0 at an invalid one or the end of the data, or an error. */
static int
read_valid_batch(struct scan *scan, const struct segment *segment, struct batch_reader *reader)
{
    int rc = batch_reader_next(reader);
    scan->is_truncated = rc != READER_END;

    if (rc == READER_BATCH) {
        if (!batch_continues_log(scan, segment, &reader->batch))
            return 0;
        rc = batch_reader_crc_ok(reader);
    }
    return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;
}

/* Moves the scan past the next batch. Returns like skip_invalid_batch(). */
static int
verify_batch(struct scan *scan, struct segment *segment, struct batch_reader *reader)
{
    int rc = read_valid_batch(scan, segment, reader);
    if (rc < 0)
        return rc;
    if (rc == 0)
        return handle_invalid_batch(scan, segment, reader);

    /* A power loss may have taken the file that shows that the log has transactions. */
    if (batch_has_txn_records(&reader->batch))
        rc = txns_enable(scan->log, scan->checkpoint.durable_offset);

    scan->is_truncated = false;
    scan->verified += reader->position - scan->position;
    scan->position = reader->position;
    scan->offset = batch_next_offset(&reader->batch);
    return rc < 0 ? rc : READER_BATCH;
}

/* Verifies a segment from scan->position up to its end or an invalid batch that ends the log. */
static int
verify_tail_segment(struct scan *scan, struct segment *segment)
{
    struct log_file *file;
    struct batch_reader reader;
    int rc = segment_file(scan->log, segment, &file);
    if (rc < 0)
        return rc;

    rc = batch_reader_init(&reader, file->fd, scan->position, segment->allocated);
    /* The reader only has to let possible gaps through; batch_continues_log() checks each one. */
    reader.allow_gaps = log_is_replicated(scan->log) || scan->offset < scan->log->rewritten_offset;

    while (rc >= 0 && scan->offset != segment->next_offset) {
        rc = verify_batch(scan, segment, &reader);
        if (rc == READER_END)
            break;
    }
    segment->recovered = scan->position;

    /* A replica with evidence of a loss ranks lower in an election, so find out whether the invalid
     * batch is more than a torn write. It proves nothing in a log that is in use, where a direct
     * writer can have left anything after the end. */
    if (scan->is_truncated && rc == READER_END && log_is_replicated(scan->log) &&
        !scan->log->generation && !scan->options->writers_alive)
        rc = check_invalid_batch(scan, &reader);

    batch_reader_fini(&reader);
    if (rc < 0 && rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;
    return 0;
}

/*
 * The segments after the current one do not continue the log. They are quarantined rather than
 * deleted, since an operator may want to inspect them.
 */
static int
quarantine_later_segments(struct scan *scan)
{
    struct log *log = scan->log;
    /* After a reboot, unflushed data explains the gap. Otherwise record a loss. A failure to
     * save that is ignored, because the next shm generation saves it in any case. */
    if (!scan->rebooted)
        (void)log_note_loss(log, log->generation ? LOG_LOSS_POSSIBLE : LOG_LOSS_EVIDENT);

    while (log->count > scan->at + 1) {
        struct segment *last = log->segments[--log->count];
        trace(TRACE_ERROR,
            "%s: segment %020" PRId64
            ".log does not continue the log, which ends at offset %" PRId64
            "; quarantining it as a .cut file",
            log->name, last->base_offset, scan->offset);
        int rc = quarantine_segment(log, last->base_offset);
        segment_free(&last);
        if (rc < 0)
            return rc;
    }

    MUST(log->count == scan->at + 1);
    log->segments[scan->at]->next_offset = -1;
    log->segments[scan->at]->preexisting = false;
    return 0;
}

static int
verify_segments(struct scan *scan)
{
    struct log *log = scan->log;
    for (;;) {
        MUST(scan->at < log->count);
        struct segment *segment = log->segments[scan->at];
        int rc = verify_tail_segment(scan, segment);
        if (rc < 0)
            return rc;

        if (segment->next_offset < 0)
            return 0;
        if (scan->offset != segment->next_offset)
            return quarantine_later_segments(scan);

        segment->end = scan->position;
        segment_close_file(log, segment);
        scan->at++;
        scan->position = 0;
    }
}

/* Returns the base offset in the batch header at `position`, without checking it; or -1. */
static int64_t
stored_base_offset(const struct batch_reader *reader, int64_t position)
{
    uint8_t bytes[sizeof(int64_t)];
    return pread_exact(reader->fd, bytes, sizeof bytes, position) == 0 ? bytes_get_i64(bytes) : -1;
}

/*
 * Sets *base_offset to that of a spare that writers have activated, and otherwise leaves it. An
 * unreplicated log has the only copy of the records in it, so neither a corrupt first batch nor a
 * gap before it rules the spare out. The scan then verifies it like any other segment.
 */
static int
read_spare_base(const struct scan *scan, struct batch_reader *reader, int64_t *base_offset)
{
    int rc = batch_reader_next(reader);
    if (rc == READER_BATCH)
        rc = batch_reader_crc_ok(reader);
    if (rc < 0 && rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;

    /* The scan skips corruption after a crash only in an unreplicated log on disk; a replica or a
     * memory topic ends there. For those two, a spare must be valid and continue the log
     * exactly. */
    bool is_valid = rc == 1;
    bool is_only_copy = !scan->log->in_memory && !log_is_replicated(scan->log);
    int64_t base = is_valid || is_only_copy ? stored_base_offset(reader, 0) : -1;

    /* No CRC covers the base offset, but the second batch can show that it is corrupt. */
    if (is_valid && is_only_copy &&
        stored_base_offset(reader, reader->position) ==
            scan->offset + reader->batch.last_offset_delta + 1)
        base = scan->offset;

    /* A gap may come from the loss of the previous segment. A segment spans at most INT32_MAX
     * offsets, so a larger gap means that the base offset is corrupt. */
    int64_t known_end = max_i64(scan->offset, scan->checkpoint.durable_offset);
    bool follows_gap = base > scan->offset && base - known_end <= INT32_MAX;

    /* A spare that starts exactly at the end counts unless the last segment is empty, which no
     * writer rolls. A spare after a gap needs a valid first batch. */
    if (base == scan->offset ? scan->position > 0 : follows_gap && is_valid && is_only_copy)
        *base_offset = base;
    return 0;
}

/* Sets *base_offset to -1 if the spare is not part of the log. */
static int
find_spare_base(struct scan *scan, const struct files_entry *entry, int64_t *base_offset)
{
    *base_offset = -1;
    struct segment *probe = segment_new(scan->offset, entry->number);
    if (!probe)
        return err_no_memory();

    struct log_file *file;
    struct batch_reader reader = {0};
    int rc = segment_file(scan->log, probe, &file);
    if (rc == 0)
        rc = batch_reader_init(&reader, file->fd, 0, entry->bytes);
    if (rc == 0)
        rc = read_spare_base(scan, &reader, base_offset);

    batch_reader_fini(&reader);
    segment_free(&probe);
    return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;
}

/* Closes the last segment, renames the spare, and continues the scan. */
static int
activate_spare(struct scan *scan, const struct files_entry *entry, int64_t base_offset)
{
    struct log *log = scan->log;
    struct segment *spare = segment_new(base_offset, entry->number);
    if (!spare)
        return err_no_memory();
    spare->allocated = spare->capacity = segment_usable_bytes(entry);

    int rc = segment_rename(log, spare);
    if (rc < 0) {
        segment_free(&spare);
        return rc;
    }

    if (log->count > 0)
        segments_active(log)->next_offset = base_offset;
    else
        scan->offset = base_offset;
    rc = segments_push(log, spare);
    return rc < 0 ? rc : verify_segments(scan);
}

/* A spare that writers activated while busd was down still has its spare name. */
static int
scan_spares(struct scan *scan)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < scan->list->count; i++) {
        const struct files_entry *entry = &scan->list->entries[i];
        int64_t base_offset = -1;
        if (entry->spare)
            rc = find_spare_base(scan, entry, &base_offset);
        if (rc == 0 && base_offset >= 0)
            rc = activate_spare(scan, entry, base_offset);
    }
    return rc;
}

/*
 * Zeroes everything after the end, so that it is never mistaken for batches, and preallocates a
 * minimum step again. Writers control the file size, so the preallocation is capped at
 * segment.bytes.
 */
static int
zero_after_end(struct log *log, struct segment *segment, int fd, int64_t end)
{
    int rc = files_punch_hole(fd, end, segment->allocated);
    if (rc < 0)
        return rc;

    bool full;
    int64_t first = end + prealloc_min_step(log);
    struct prealloc_request request = {.current = end, .target = log->options.segment_bytes};
    if (request.target > first)
        request.target = files_round_up(first);
    if (request.target > segment->allocated)
        request.target = segment->allocated;

    rc = segment_preallocate(log, SPACE_RECORDS, fd, &request, &segment->allocated, &full);
    if (rc == 0 && full && segment->allocated == end)
        trace(TRACE_WARNING,
            "%s: the disk is full; no records can be appended until space is freed", log->name);
    return rc;
}

int
copy_file_part(int fd, int64_t from, int64_t to, const char *path)
{
    int out = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    int rc = out < 0 ? err_sys(errno, "cannot create %s", path) : 0;
    uint8_t *bytes = malloc(READER_WINDOW_BYTES);
    if (rc == 0 && !bytes)
        rc = err_no_memory();

    while (rc == 0 && from < to) {
        size_t n = to - from < READER_WINDOW_BYTES ? (size_t)(to - from) : READER_WINDOW_BYTES;
        rc = pread_exact(fd, bytes, n, from);
        errno = ENOSPC; /* for a short write */
        if (rc == 0 && write(out, bytes, n) != (ssize_t)n)
            rc = err_sys(errno, "cannot write %s", path);
        from += (int64_t)n;
    }

    if (rc == 0 && fdatasync(out) < 0)
        rc = err_sys(errno, "cannot sync %s", path);
    free(bytes);
    if (out >= 0)
        close(out);
    return rc;
}

/*
 * Returns READER_BATCH if a valid batch follows the truncation point. Searches up to the first file
 * hole, whose position is stored in *to.
 */
static int
find_valid_remainder(struct scan *scan, int fd, int64_t *to)
{
    struct batch_reader reader;
    *to = lseek(fd, scan->position, SEEK_HOLE);
    if (*to <= scan->position)
        return READER_END;

    int rc = batch_reader_init(&reader, fd, scan->position, *to);
    if (rc == 0)
        rc = batch_reader_next(&reader);

    /* Zeros mark the normal end of the log, even if intact batches follow. An ordinary power loss
     * leaves that when the disk has written later sectors first, and none of those batches was
     * flushed. A disk that has zeroed a flushed header leaves the same bytes, so a quarantine would
     * make health report losses that have not occurred. */
    if (rc == READER_BATCH || rc == -BUS_ERR_CORRUPT_MESSAGE) {
        struct offset_bounds range = {.min_offset = scan->offset, .end_offset = INT64_MAX};
        int64_t from;
        batch_reader_seek(&reader, scan->position, -1);
        rc = batch_reader_resync(&reader, &range, &from);
    }
    batch_reader_fini(&reader);
    return rc;
}

/*
 * Valid batches after the truncation point suggest more than a torn write, so save them for
 * inspection. They may be the only copy of their records. If they cannot be saved, as on a full
 * disk, the recovery therefore fails and leaves them in place.
 */
static int
quarantine_remainder(struct scan *scan, const struct segment *segment, int fd)
{
    const struct log *log = scan->log;
    int64_t to;
    int rc = find_valid_remainder(scan, fd, &to);
    if (rc != READER_BATCH)
        return rc;

    char *path;
    rc = quarantine_path(log->dir, segment->base_offset, &path);
    if (rc == 0)
        rc = copy_file_part(fd, scan->position, to, path);
    if (rc == 0)
        rc = quarantine_set_time(log, path);
    if (rc < 0 && path)
        unlink(path);

    /* The copy must be durable before the original is zeroed. */
    if (rc == 0 && !log->in_memory)
        rc = file_sync_dir(log->dir);

    if (rc == 0)
        trace(TRACE_ERROR,
            "%s: segment %020" PRId64 ".log is corrupt at position %" PRId64
            "; truncated the log at offset %" PRId64 " and saved the removed data in %s",
            log->name, segment->base_offset, scan->position, scan->offset, path);
    free(path);
    return rc;
}

/*
 * After a failed flush, the kernel may consider pages clean that never reached the disk, so they
 * must be written again. Only a valid control page could show that no flush has failed, so this is
 * also tried without a known failure. After a reboot, the pages came from the disk.
 */
static int
rewrite_scanned_range(struct scan *scan, size_t at, int fd)
{
    struct log *log = scan->log;
    struct segment *segment = log->segments[at];
    bool has_checkpoint =
        at == scan->first && scan->checkpoint.segment_base == segment->base_offset;
    int64_t from = has_checkpoint ? scan->checkpoint.position : 0;
    int64_t to = at + 1 == log->count ? scan->position : segment->end;

    if (scan->options->rewrite)
        return segment_rewrite_range(fd, from, to);
    if (!scan->rebooted)
        segment_rewrite_unflushed(log, segment, to);
    return 0;
}

/* Truncates a scanned segment if it is the last one, and syncs it. */
static int
sync_segment(struct scan *scan, size_t at)
{
    struct log *log = scan->log;
    struct segment *segment = log->segments[at];
    char *path = segment_path(log, segment);
    if (!path)
        return err_no_memory();
    int fd = open(path, O_RDWR | O_CLOEXEC);
    int rc = fd < 0 ? err_sys(errno, "cannot open %s", path) : 0;
    free(path);
    if (fd < 0)
        return rc;

    rc = rewrite_scanned_range(scan, at, fd);

    /* A fenced writer that is alive may still store after the end. The file is then left as it is,
     * and the log continues in a new segment. */
    bool is_last = at + 1 == log->count;
    if (rc == 0 && is_last && !scan->options->writers_alive) {
        rc = quarantine_remainder(scan, segment, fd);
        if (rc == 0)
            rc = zero_after_end(log, segment, fd, scan->position);
    }

    if (rc == 0 && !log->in_memory && fdatasync(fd) < 0) {
        rc = err_sys(errno, "cannot sync segment %020" PRId64 ".log", segment->base_offset);
        log->flush_failed = true;
    }

    close(fd);
    return rc;
}

static int
sync_segments(struct scan *scan)
{
    struct log *log = scan->log;
    int rc = 0;

    /* After a power loss, recent indexes may be missing entries in undetectable ways. Remove them
     * all first, because the log is read even if a flush below fails. */
    for (size_t at = scan->first; rc == 0 && at < log->count; at++)
        rc = files_remove_indexes(log->dir, log->segments[at]->base_offset);

    for (size_t at = scan->first; rc == 0 && at < log->count; at++)
        rc = sync_segment(scan, at);

    /* A failed flush does not fail the recovery. The log starts offline, and can still be read. */
    if (rc < 0 && log->flush_failed) {
        trace(TRACE_ERROR, "%s: %s; the partition is offline", log->name, err_text());
        rc = 0;
    }

    if (rc == 0 && !log->in_memory)
        rc = file_sync_dir(log->dir);
    return rc;
}

/*
 * Returns the lowest offset at which the log may continue. An unreplicated log never reuses
 * offsets, so it resumes after the highest offset known to have existed. A replica fetches the
 * missing records again.
 */
static int64_t
lowest_end_offset(const struct scan *scan)
{
    const struct log *log = scan->log;
    if (log_is_replicated(log))
        return log->start_offset;

    int64_t known_end = max_i64(scan->checkpoint.durable_offset, missing_lost_end_offset(log));
    return max_i64(known_end, log->start_offset);
}

/* Returns true if the last segment can stay active. */
static bool
can_reuse_last_segment(const struct scan *scan)
{
    const struct log *log = scan->log;

    /* A fenced writer that is alive may still store into it. */
    if (log->count == 0 || scan->options->writers_alive)
        return false;

    /* A replica's checkpoint may name a later, empty segment that is missing. That segment is
     * created again. */
    return !log_is_replicated(log) ||
           segments_active(log)->base_offset >= scan->checkpoint.segment_base;
}

/* Sets the range of the log, and *end, from the result of the scan. */
static void
set_log_end(struct scan *scan, struct recovery_result *end)
{
    struct log *log = scan->log;
    int64_t min_end_offset = lowest_end_offset(scan);

    end->reusable = can_reuse_last_segment(scan);
    end->offset = scan->offset;
    if (min_end_offset > scan->offset) {
        end->offset = min_end_offset;
        end->reusable = false;
        /* A memory topic without files is normal after a reboot. */
        if (log->count > 0 || !log->in_memory)
            trace(TRACE_ERROR,
                "%s: data loss: offsets %" PRId64 " to %" PRId64
                " are missing from the segment files",
                log->name, scan->offset, min_end_offset - 1);
    }

    /* No file is left, so make readers skip the lost range. An unreplicated log on disk keeps its
     * start instead: maintenance records the range as lost, and an operator may restore its
     * files. */
    if (log->count == 0 && (log->in_memory || log_is_replicated(log)))
        log->start_offset = end->offset;

    /* Without a checkpoint, as after a restore, only the files tell where the log starts. An open
     * log already knows its start, so a missing first file is a loss there. For a replica,
     * check_first_segment() in recover.c moves the start, and must see the gap to record the
     * loss. */
    if (log->count > 0 && scan->checkpoint.generation == 0 && !log->generation &&
        !log_is_replicated(log) && log->start_offset < log->segments[0]->base_offset)
        log->start_offset = log->segments[0]->base_offset;

    log->end_offset = end->offset;
    log->end_position = scan->position;
}

/*
 * Handles a replica that has lost flushed records: moves the checkpoint back to the start of the
 * last segment, and records the loss. The name of a missing segment may have hidden truncated
 * batches, which are back now. So the epochs are read from the batches again, and the high
 * watermark falls, so that no such batch is visible before the leader has confirmed it.
 */
static int
lower_checkpoint(struct scan *scan)
{
    struct log *log = scan->log;
    struct log_checkpoint checkpoint = log_get_checkpoint(log);
    if (log->count > 0 || !log->in_memory)
        trace(TRACE_ERROR,
            "%s: flushed records are missing; this replica now ends at offset %" PRId64, log->name,
            scan->offset);

    checkpoint.segment_base =
        log->count > 0 ? segments_active(log)->base_offset : log->start_offset;
    if (checkpoint.segment_base != scan->checkpoint.segment_base &&
        log->high_watermark > checkpoint.segment_base)
        log->high_watermark = checkpoint.segment_base;

    checkpoint.durable_offset = checkpoint.segment_base;
    checkpoint.position = 0;
    checkpoint.flags &= ~(uint32_t)(CHECKPOINT_TRUNCATING | CHECKPOINT_RESTARTING);

    /* Every reboot empties a memory topic, so that is no evidence against this replica. */
    bool is_expected = log->in_memory && scan->rebooted;
    log->loss = is_expected ? LOG_LOSS_POSSIBLE : LOG_LOSS_EVIDENT;

    int rc = epochs_discard(log);
    return rc < 0 ? rc : log_save_checkpoint(log, &checkpoint);
}

/*
 * Records that an unreplicated log, which now ends at `offset`, may reuse offsets. It then needs a
 * new leader epoch.
 */
static void
check_unreplicated_loss(struct scan *scan, int64_t offset)
{
    struct log *log = scan->log;
    bool is_short = offset < scan->checkpoint.durable_offset;
    bool may_have_lost;

    if (scan->rebooted) {
        /* A reboot starts a new epoch anyway, and explains a torn tail or an empty memory topic. So
         * only missing flushed records count. */
        may_have_lost = is_short && !log->in_memory;
    } else {
        /* Within one boot, any sign of a shorter log counts. So does a missing control page of a
         * log that has had one, since nothing else shows where the log ended. */
        bool has_lost_page = !log->generation && log->generation_number > 0;
        may_have_lost = scan->is_truncated || is_short || offset < scan->known_end || has_lost_page;
    }

    if (may_have_lost)
        (void)log_note_loss(log, LOG_LOSS_POSSIBLE); /* the next shm generation saves it */
}

/* Records that a replica, which now ends at `offset`, has or may have lost records. */
static int
check_replica_loss(struct scan *scan, int64_t offset)
{
    struct log *log = scan->log;
    const struct log_checkpoint *checkpoint = &scan->checkpoint;

    /* A replica has lost flushed records if it ends before its checkpoint, or lacks the
     * checkpoint's segment. That segment was empty if the log ends exactly at its base offset.
     * Without a checkpoint (generation 0), nothing is known to have been flushed. */
    bool is_short = offset < checkpoint->durable_offset;
    bool misses_segment =
        log->count == 0 || (segments_active(log)->base_offset < checkpoint->segment_base &&
                               offset != checkpoint->segment_base);
    if (checkpoint->generation > 0 && (is_short || misses_segment))
        return lower_checkpoint(scan);

    /* The replica may still have lost records after the checkpoint. The cluster expects that after
     * a reboot, and a new log had none. Otherwise the scan must have reached a known end. Only a
     * follower that was open or truncating has one, since a leader's direct writers append without
     * busd. */
    bool knows_end = (log->generation && log->options.role == LOG_ROLE_FOLLOWER) ||
                     (checkpoint->flags & CHECKPOINT_TRUNCATING);
    bool is_new = log->generation_number == 0;
    if (scan->rebooted || is_new || (knows_end && offset >= scan->known_end))
        return 0;
    return log_note_loss(log, LOG_LOSS_POSSIBLE);
}

/* Records a loss that the scan has found, before the files are changed. */
static int
check_for_loss(struct scan *scan)
{
    int64_t offset = max_i64(scan->offset, scan->log->start_offset);
    if (log_is_replicated(scan->log))
        return check_replica_loss(scan, offset);

    check_unreplicated_loss(scan, offset);
    return 0;
}

static int
scan_all(struct scan *scan, struct recovery_result *end)
{
    struct log *log = scan->log;
    int rc = log_load_segments(log, scan->list);
    if (rc < 0)
        return rc;

    if (log->count > 0) {
        find_checkpoint(scan);
        rc = verify_segments(scan);
    }
    if (rc == 0)
        rc = scan_spares(scan);

    if (rc == 0)
        rc = check_for_loss(scan);
    if (rc == 0 && log->count > 0)
        rc = sync_segments(scan);
    if (rc == 0)
        set_log_end(scan, end);
    return rc;
}

int
log_verify_tail(
    struct log *log, const struct recovery_options *options, struct recovery_result *end)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    struct files_list list;
    int64_t start_ns = clock_mono_ns();
    struct scan scan = {.log = log,
        .options = options,
        .list = &list,
        .restored_offset = -1,
        .checkpoint = log_get_checkpoint(log),
        .known_end = max_i64(log->end_offset, missing_lost_end_offset(log))};
    scan.rebooted = !log->generation &&
                    memcmp(scan.checkpoint.boot_id, log->manager->boot_id, STORAGE_ID_BYTES) != 0;

    int rc = segment_swap_recover(log);
    if (rc == 0 && (scan.checkpoint.flags & CHECKPOINT_TRUNCATING)) {
        struct segment *active;
        rc = log_truncate_files(log, &active);
        segment_free(&active);
        scan.known_end = scan.checkpoint.truncate_offset;
    }

    if (rc == 0)
        rc = files_list_read(log->dir, &list);
    if (rc < 0)
        return rc;

    rc = scan_all(&scan, end);
    files_list_fini(&list);

    log->maintenance.prune_due_ms = 0; /* so that health learns of quarantined files */
    if (rc == 0 && log->count > 0)
        trace(TRACE_NOTICE,
            "%s: recovered to offset %" PRId64 ", %" PRId64 " bytes verified in %" PRId64 " ms",
            log->name, end->offset, scan.verified, (clock_mono_ns() - start_ns) / NS_PER_MS);
    return rc;
}
