/* SPDX-License-Identifier: Apache-2.0
 * The start offset of each leader epoch, stored in Kafka's leader-epoch-checkpoint file:
 *
 *     0                     version
 *     N                     number of entries
 *     <epoch> <start offset>
 *     crc32c <hex>          of the entries; not in Kafka's files, and optional
 *
 * Replicas find where they diverge by these epochs, and any log can get replicas later, so every
 * log keeps them exact. The file is written in the background and trusted only below the
 * checkpoint.
 *
 * Invariant: the checkpoint never passes the start of an epoch that an existing file lacks. Opening
 * a log can therefore find the missing epochs in the batches after the checkpoint. Without a file,
 * it rebuilds all epochs from the segments. See docs/design/replication.md.
 */
#include "storage/log/replica/leader_epochs.h"

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "base/trace.h"
#include "record/crc32c.h"
#include "storage/log/checkpoint.h"
#include "storage/log/log_internal.h"
#include "storage/log/offset_lookup.h"
#include "storage/log/replica/leader_epochs_private.h"
#include "storage/log/replica/replica.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char file_name[] = "leader-epoch-checkpoint";

static int
remove_file(const struct log *log)
{
    int rc = files_remove(log->dir, file_name);
    return rc < 0 || log->in_memory ? rc : file_sync_dir(log->dir);
}

int
epochs_discard(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    log->epochs->count = 0;
    log->epochs->dirty = true;
    return remove_file(log);
}

int32_t
log_last_epoch(struct log *log)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    (void)log_tail(log, &tail);
    int32_t epoch = epochs_find(log, log->end_offset - 1);
    pthread_mutex_unlock(&log->mutex);
    return epoch;
}

/*
 * Returns the checksum of the entries. Without one, a wrong digit in the file would make this log
 * or its followers truncate records that they have in common.
 */
static uint32_t
checksum(const struct epoch_entry *epochs, size_t count)
{
    uint32_t crc = 0;
    for (size_t i = 0; i < count; i++) {
        uint8_t bytes[sizeof(int32_t) + sizeof(int64_t)];
        bytes_put_i32(bytes, epochs[i].epoch);
        bytes_put_i64(bytes + sizeof(int32_t), epochs[i].start_offset);
        crc = crc32c_extend(crc, bytes, sizeof bytes);
    }
    return crc;
}

/* Parses the entries. Returns false if the file is malformed. */
static bool
parse_file(struct log *log, FILE *file)
{
    int version, count;
    if (fscanf(file, "%d %d", &version, &count) != 2 || version != 0 || count < 0)
        return false;

    /* epochs_assign() ignores or merges an entry that is out of order, which shows in the count. */
    for (int i = 0; i < count; i++) {
        int32_t epoch;
        int64_t start;
        size_t before = log->epochs->count;
        if (fscanf(file, "%" SCNd32 " %" SCNd64, &epoch, &start) != 2 || start < 0 ||
            epochs_assign(log, epoch, start) < 0 || log->epochs->count != before + 1)
            return false;
    }

    uint32_t crc;
    int found = fscanf(file, " crc32c %" SCNx32, &crc);
    return found == EOF ||
           (found == 1 && crc == checksum(log->epochs->entries, log->epochs->count));
}

/* Returns 1 if the file was loaded, 0 if it is missing or corrupt, or an error. */
static int
load_file(struct log *log)
{
    char *path = files_path(log->dir, file_name);
    if (!path)
        return err_no_memory();

    log->epochs->count = 0;
    FILE *file = fopen(path, "re");
    int rc = file ? parse_file(log, file) : 0;
    if (file)
        fclose(file);
    free(path);
    if (rc == 0)
        log->epochs->count = 0;

    /* The last busd may have replaced the file and failed to flush its name. Only the checkpoint
     * shows which entries are durable, so it must not pass the others before they are saved again.
     */
    log->epochs->dirty =
        log->epochs->count > 0 && log->epochs->entries[log->epochs->count - 1].start_offset >=
                                      log_get_checkpoint(log).durable_offset;
    log->epochs->has_file = rc > 0;
    return rc;
}

/*
 * Skips a corrupt range, which may begin an epoch. Its first header is trusted for that if the
 * epoch fits between its neighbors'. Returns like log_skip_corrupt().
 */
static int
skip_corrupt_range(struct log *log, struct segment *segment, struct batch_reader *reader)
{
    uint8_t header[BATCH_HEADER_BYTES];
    int64_t offset;
    int status = log_skip_corrupt(log, segment, reader, &offset);
    if (status < 0 || offset >= reader->end_offset ||
        pread_exact(reader->fd, header, sizeof header, reader->corrupt_position) < 0)
        return status;

    /* No CRC vouches for these bytes. They count as a header if either the magic byte, or the base
     * offset and the length, are intact. Without its epoch, the batch would count for the previous
     * one, and its repair would be rejected as a mismatch. */
    int32_t epoch = bytes_get_i32(header + BATCH_AT_LEADER_EPOCH);
    int32_t limit = status == READER_BATCH ? reader->batch.leader_epoch : log->options.leader_epoch;
    bool is_header = header[BATCH_AT_MAGIC] == BATCH_MAGIC ||
                     (bytes_get_i64(header + BATCH_AT_BASE_OFFSET) == offset &&
                         bytes_get_i32(header + BATCH_AT_LENGTH) > 0);
    int rc = is_header && epoch <= limit ? epochs_assign(log, epoch, offset) : 0;
    return rc < 0 ? rc : status;
}

/* Adds the epochs in a segment, from `offset` at `position`, that are newer than the last known
 * one. */
static int
scan_segment(struct log *log, struct segment *segment, int64_t position, int64_t offset)
{
    struct log_file *file;
    struct batch_reader reader;
    int64_t end;
    int rc = segment_end(log, segment, &end);
    if (rc == 0)
        rc = segment_file(log, segment, &file);
    if (rc == 0)
        rc = batch_reader_init(&reader, file->fd, position, end);
    if (rc < 0)
        return rc;

    reader.allow_gaps = log_has_gaps(log);
    reader.expected_offset = position == 0 ? segment->base_offset : offset;
    reader.end_offset = segment_end_offset(log, segment);

    while (rc == 0) {
        rc = batch_reader_next(&reader);
        /* Zeros before the end of the segment are corruption too. */
        if (rc == -BUS_ERR_CORRUPT_MESSAGE || (rc == READER_END && reader.position < end))
            rc = skip_corrupt_range(log, segment, &reader);
        if (rc != READER_BATCH)
            break;
        rc = epochs_assign(log, reader.batch.leader_epoch, reader.batch.base_offset);
    }

    batch_reader_fini(&reader);
    return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;
}

/* Returns the epoch of a segment's first batch, or -1 if it cannot be read. */
static int32_t
first_epoch(struct log *log, struct segment *segment)
{
    struct log_file *file;
    struct batch_reader reader = {0};
    int32_t epoch = -1;
    int64_t end;
    if (segment_end(log, segment, &end) == 0 && segment_file(log, segment, &file) == 0 &&
        batch_reader_init(&reader, file->fd, 0, end) == 0 &&
        batch_reader_next(&reader) == READER_BATCH)
        epoch = reader.batch.leader_epoch;
    batch_reader_fini(&reader);
    return epoch;
}

/*
 * Rebuilds the epochs without the file. A closed segment is scanned only if the next one starts
 * with a different epoch.
 */
static int
rebuild_from_segments(struct log *log)
{
    int32_t epoch = log->count > 1 ? first_epoch(log, log->segments[0]) : -1;
    for (size_t i = 0; i + 1 < log->count; i++) {
        int rc = epochs_assign(log, epoch, log->segments[i]->base_offset);
        int32_t next = first_epoch(log, log->segments[i + 1]);
        if (rc == 0 && (next != epoch || epoch < 0))
            rc = scan_segment(log, log->segments[i], 0, -1);
        if (rc < 0)
            return rc;
        segment_close_file(log, log->segments[i]);
        epoch = next;
    }

    return log->count > 0 ? scan_segment(log, segments_active(log), 0, -1) : 0;
}

/* Replaces the epochs after the checkpoint with those of the batches there. */
static int
scan_after_checkpoint(struct log *log)
{
    struct log_checkpoint checkpoint = log_get_checkpoint(log);
    int64_t offset = checkpoint.durable_offset > log->segments[0]->base_offset
                         ? checkpoint.durable_offset
                         : log->segments[0]->base_offset;
    epochs_truncate(log, offset - 1);

    int rc = 0;
    for (size_t i = segments_find(log, offset); rc == 0 && i < log->count; i++) {
        struct segment *segment = log->segments[i];
        rc = scan_segment(log, segment,
            segment->base_offset == checkpoint.segment_base ? checkpoint.position : 0,
            checkpoint.durable_offset);
        segment_close_file(log, segment);
    }
    return rc;
}

/* Returns true if an epoch may have begun after the loaded file was written. */
static bool
may_lack_epochs(const struct log *log)
{
    return log->epochs->count == 0 ||
           log->epochs->entries[log->epochs->count - 1].epoch < log->options.leader_epoch;
}

int
epochs_load(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    int rc = load_file(log);
    if (rc < 0)
        return rc;

    /* Without a usable file, read the whole log. Otherwise only the epochs after the checkpoint are
     * in doubt. A replica always reads those. An unreplicated log need not if the file already has
     * its current epoch, since no batch can have a later one. */
    if (rc == 0 && log->end_offset > 0)
        rc = rebuild_from_segments(log);
    else if (log_is_replicated(log) || (rc > 0 && may_lack_epochs(log)))
        rc = scan_after_checkpoint(log);

    epochs_truncate(log, log->end_offset);
    return rc < 0 ? rc : epochs_note_role(log);
}

static int
replace_file(struct log *log, const struct epoch_entry *epochs, size_t count)
{
    struct buf text;
    buf_init(&text);
    buf_printf(&text, "0\n%zu\n", count);
    for (size_t i = 0; i < count; i++)
        buf_printf(&text, "%" PRId32 " %" PRId64 "\n", epochs[i].epoch, epochs[i].start_offset);
    if (count > 0)
        buf_printf(&text, "crc32c %08" PRIx32 "\n", checksum(epochs, count));

    char *path = files_path(log->dir, file_name);
    enum file_sync sync = log->in_memory ? FILE_SYNC_NONE : FILE_SYNC_ALL;
    int rc = path && !buf_failed(&text) ? file_replace(path, text.data, text.length, sync)
                                        : err_no_memory();
    free(path);
    buf_fini(&text);
    return rc;
}

int
epochs_save_unreplicated(struct log *log)
{
    MUST_HOLD(&log->mutex);

    /* During recovery, the table has not been loaded yet. Complete it from the batches that the
     * checkpoint is about to pass. */
    int rc = log->epochs->count == 0 ? load_file(log) : 0;
    if (rc > 0 && may_lack_epochs(log)) {
        rc = scan_after_checkpoint(log);
        /* The scan has opened the active segment. A new segment has yet to get its file id, and
         * segment_assign_file_id() requires that the file is not open. */
        log_file_unref(&segments_active(log)->file);
    }

    /* Only an outdated file does harm, so a log that has none need not write one. */
    if (rc >= 0 && log->epochs->dirty && !log->epochs->saving && log->epochs->has_file)
        rc = replace_file(log, log->epochs->entries, log->epochs->count);
    if (rc >= 0)
        return 0;

    trace(TRACE_WARNING, "%s: cannot save the leader epochs: %s", log->name, err_text());
    /* Deleting the file works even on a full disk. The next open then rebuilds the epochs from the
     * segments. */
    return remove_file(log);
}

int
epochs_save(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    pthread_mutex_lock(&log->mutex);
    size_t count = log->epochs->count;
    struct epoch_entry *copy = NULL;

    /* The first epoch need not be saved until it has records. A later one is saved at once; its
     * start offset would be lost if busd were killed between its first record and the next save. */
    bool dirty = log->epochs->dirty && count > 0 &&
                 (count > 1 || log->epochs->entries[0].start_offset < log->end_offset);
    if (dirty)
        copy = malloc(count * sizeof *copy);
    if (copy) {
        memcpy(copy, log->epochs->entries, count * sizeof *copy);
        log->epochs->dirty = false;
        log->epochs->saving = log->epochs->has_file = true;
    }
    pthread_mutex_unlock(&log->mutex);

    if (!dirty)
        return 0;
    if (!copy)
        return err_no_memory();

    int rc = replace_file(log, copy, count);
    free(copy);

    pthread_mutex_lock(&log->mutex);
    log->epochs->dirty |= rc < 0;
    log->epochs->saving = false;
    pthread_mutex_unlock(&log->mutex);
    return rc;
}
