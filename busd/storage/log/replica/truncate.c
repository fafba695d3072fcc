/* SPDX-License-Identifier: Apache-2.0
 * Truncates a follower's log, or restarts it at another offset.
 *
 * No file gets shorter and no byte is overwritten, because readers have the files mapped. A segment
 * ends where the name of its successor begins, so creating the segment T truncates the log at
 * offset T. The removed batches stay behind the end of the previous segment until that is deleted.
 *
 * A truncation commits when the checkpoint names it. The files are changed after that, in steps
 * that recovery repeats. The checkpoint of the next shm generation completes it.
 * See docs/design/replication.md.
 */
#include "storage/log/replica/truncate.h"

#include "base/lock_check.h"
#include "storage/log/replica/replica.h"

#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "storage/log/checkpoint.h"
#include "storage/log/generation.h"
#include "storage/log/generation_roll.h"
#include "storage/log/log_internal.h"
#include "storage/log/offset_lookup.h"
#include "storage/log/preallocate.h"
#include "storage/log/producer_scan_internal.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/log/segment_swap.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions_internal.h"
#include "storage/log/trash.h"
#include "storage/segment/batch_reader.h"

#include <inttypes.h>

/* Where a log is truncated. */
struct truncation {
    int64_t offset;   /* the new end offset */
    int64_t position; /* the new end of the segment that contains it; 0 if that is removed */
    bool restarts;    /* no segment remains */
};

/* ---- finding the truncation point ------------------------------------------------------------ */

/* Reads a segment from its start, to find the end of the last batch that ends by `offset`. */
static int
scan_for_truncation(
    struct log *log, struct segment *segment, int64_t offset, struct truncation *truncation)
{
    struct log_file *file;
    struct batch_reader reader;
    int64_t end, lost;
    int rc = segment_end(log, segment, &end);
    if (rc == 0)
        rc = segment_file(log, segment, &file);
    if (rc == 0)
        rc = batch_reader_init(&reader, file->fd, 0, end);
    if (rc < 0)
        return rc;

    reader.allow_gaps = log_has_gaps(log);
    reader.expected_offset = segment->base_offset;
    reader.end_offset = segment_end_offset(log, segment);

    for (;;) {
        rc = batch_reader_next(&reader);
        if (rc == -BUS_ERR_CORRUPT_MESSAGE || (rc == READER_END && reader.position < end))
            rc = log_skip_corrupt(log, segment, &reader, &lost);
        if (rc != READER_BATCH || batch_next_offset(&reader.batch) > offset)
            break;
        truncation->offset = batch_next_offset(&reader.batch);
        truncation->position = reader.position;
    }

    batch_reader_fini(&reader);
    return rc < 0 ? rc : 0;
}

/* Finds the truncation point for an offset below the end of the log. Requires log->mutex. */
static int
find_truncation(struct log *log, int64_t offset, struct truncation *truncation)
{
    MUST_HOLD(&log->mutex);

    *truncation = (struct truncation){.offset = offset, .restarts = true};
    if (offset < log->start_offset || offset <= log->segments[0]->base_offset)
        return 0;

    struct segment *segment = log->segments[segments_find(log, offset)];
    int rc = 0;
    truncation->offset = segment->base_offset;
    if (offset > segment->base_offset) {
        /* A batch normally ends at the offset, and the index finds it. */
        struct batch_reader reader;
        if (log_locate(log, segment, offset - 1, &reader) == READER_BATCH &&
            batch_next_offset(&reader.batch) == offset)
            *truncation = (struct truncation){.offset = offset, .position = reader.position};
        else
            rc = scan_for_truncation(log, segment, offset, truncation);
        batch_reader_fini(&reader);
    }

    /* The last whole batch may end before `offset`, so check again whether any record remains. */
    truncation->restarts = truncation->offset < log->start_offset ||
                           truncation->offset == log->segments[0]->base_offset;
    return rc;
}

/* ---- the steps that recovery repeats --------------------------------------------------------- */

/*
 * Deletes the spares, the segments that do not remain, and the indexes of the last one that does.
 * Sets *has_remainder if there is such a segment. The segment at `offset` is left to be replaced.
 */
static int
remove_files(struct log *log, int64_t offset, bool restarts, bool *has_remainder)
{
    struct files_list list;
    int rc = files_list_read(log->dir, &list);
    *has_remainder = false;

    for (size_t i = list.count; rc == 0 && i > 0 && !*has_remainder; i--) {
        const struct files_entry *entry = &list.entries[i - 1];
        char name[FILES_NAME_BYTES_MAX];
        if (entry->spare) {
            files_spare_name(name, entry->number);
            rc = files_remove(log->dir, name);
        } else if (entry->number < offset && !restarts) {
            *has_remainder = true;
            rc = files_remove_indexes(log->dir, entry->number);
        } else {
            trash_add(log, entry->number);
            if (entry->number != offset)
                rc = files_remove_segment(log->dir, entry->number);
        }
    }

    files_list_fini(&list);
    return rc;
}

int
log_truncate_files(struct log *log, struct segment **active)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    struct log_checkpoint checkpoint = log_get_checkpoint(log);
    MUST(checkpoint.flags & CHECKPOINT_TRUNCATING);
    int64_t offset = checkpoint.truncate_offset;
    bool restarts = checkpoint.flags & CHECKPOINT_RESTARTING, has_remainder = false;
    *active = NULL;

    /* Recovery must not find the old end of the log in the last control page. */
    bool has_name = !log->generation || log->generation->memfds.control < 0;
    int rc = has_name ? generation_unlink(log, log->generation_number) : 0;

    if (rc == 0)
        rc = log_truncate_start_copy(log, offset);
    if (rc == 0)
        rc = remove_files(log, offset, restarts, &has_remainder);
    if (rc == 0)
        rc = cleaner_state_truncate(log, offset);
    if (rc == 0 && restarts)
        rc = epochs_discard(log);
    epochs_truncate(log, offset - 1);

    /* If the earlier segments are missing, as in a memory topic after a reboot, the log is empty.
     * It then gets no segment at `offset`. */
    if (rc == 0)
        rc = restarts || has_remainder
                 ? segment_create_active(log, offset, prealloc_initial_bytes(log), active)
                 : files_remove_segment(log->dir, offset);
    return rc;
}

/* ---- truncating an open log ------------------------------------------------------------------ */

/*
 * Saves the checkpoint that names the truncation. Recovery takes a log that ends before its
 * checkpoint for corrupt, so the position of the checkpoint is lowered too.
 */
static int
commit_truncation(struct log *log, const struct truncation *truncation)
{
    struct log_checkpoint checkpoint = log_get_checkpoint(log);
    int64_t high_watermark = log->high_watermark;
    checkpoint.generation = log->generation_number;
    checkpoint.flags |= CHECKPOINT_TRUNCATING | (truncation->restarts ? CHECKPOINT_RESTARTING : 0);
    checkpoint.truncate_offset = truncation->offset;

    if (truncation->restarts || checkpoint.durable_offset > truncation->offset) {
        checkpoint.segment_base = checkpoint.durable_offset = truncation->offset;
        checkpoint.position = 0;
    }
    if (truncation->restarts)
        checkpoint.log_start_offset = truncation->offset;
    if (truncation->restarts || high_watermark > truncation->offset)
        log->high_watermark = truncation->offset;

    int rc = log_save_checkpoint(log, &checkpoint);
    if (rc < 0)
        log->high_watermark = high_watermark;
    return rc;
}

/* Brings the state in memory in line with a committed truncation. */
static void
truncate_table(struct log *log, const struct truncation *truncation)
{
    while (log->count > 0 &&
           (truncation->restarts || segments_active(log)->base_offset >= truncation->offset))
        segment_free(&log->segments[--log->count]);

    struct segment *last = segments_active(log);
    if (last) {
        if (truncation->position > 0)
            last->end = truncation->position;
        last->next_offset = truncation->offset;
        last->index = (struct index){0};
        last->retry_ns = 0;
    }

    if (truncation->restarts) {
        log->start_offset = log->replicated_offset = truncation->offset;
        log->recovery.has_lost_start = false;
    }

    log->end_offset = truncation->offset;
    log->end_position = 0;
    log->leader_start_offset = 0;
    log_hints_clear(log);
}

/* Requires both locks. */
static int
apply_truncation(struct log *log, const struct truncation *truncation)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    int64_t durable_offset;
    int rc = log_end_generation(log, &durable_offset);
    if (rc < 0)
        return rc;

    rc = commit_truncation(log, truncation);
    if (rc == 0) {
        struct segment *active;
        truncate_table(log, truncation);
        rc = log_truncate_files(log, &active);
        if (rc == 0 && !active)
            rc = err_set(BUS_ERR_KAFKA_STORAGE_ERROR, "its segment files have been deleted");
        if (rc == 0)
            rc = segments_push(log, active);
    }

    /* The active segment is new, and no client has it, so the next generation can use it. */
    if (rc == 0)
        rc = generation_roll(log, true, truncation->restarts ? truncation->offset : durable_offset);
    if (rc == 0)
        rc = txns_load(log);

    /* After a failure, maintenance recovers the log as a restart of busd would. */
    log->corrupt = rc < 0;
    log_wake_maintenance(log);
    return rc;
}

/*
 * Completes pending changes to the files, and truncates the producer state, while the log is still
 * unchanged.
 */
static int
prepare_truncation(struct log *log, int64_t offset, const struct buf *producer_state)
{
    /* A running compaction may take a removed record for the latest one of its key, and would then
     * drop the record that remains. */
    compaction_detach(log);
    int rc = segment_swap_finish(log);
    if (rc == 0)
        rc = segment_swap_check_failure(log);

    if (rc == 0)
        rc = prealloc_rename_spares(log);
    return rc < 0 ? rc : producer_scan_truncate(log, offset, producer_state);
}

/* Requires log->maintenance_lock. */
static int
truncate_log(struct log *log, int64_t offset, bool restarts, const struct buf *producer_state)
{
    MUST_HOLD(&log->maintenance_lock);

    struct truncation truncation = {.offset = offset, .restarts = true};
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0 && !restarts && offset < tail.end_offset)
        rc = find_truncation(log, offset, &truncation);
    pthread_mutex_unlock(&log->mutex);
    if (rc < 0 || (!restarts && offset >= tail.end_offset))
        return rc;

    rc = prepare_truncation(log, truncation.offset, producer_state);
    if (rc < 0)
        return rc;

    pthread_mutex_lock(&log->mutex);
    rc = apply_truncation(log, &truncation);
    pthread_mutex_unlock(&log->mutex);
    trash_wake_deleter(log);

    if (rc == 0)
        trace(TRACE_DEBUG, "%s: %s the log at offset %" PRId64 "; it ended at offset %" PRId64,
            log->name, truncation.restarts ? "restarted" : "truncated", truncation.offset,
            tail.end_offset);
    return rc;
}

static int
truncate_follower(struct log *log, int64_t offset, bool restarts, const struct buf *producer_state)
{
    struct log_bounds bounds;
    int rc = log_bounds(log, &bounds);
    if (rc < 0 || (!restarts && offset >= bounds.end_offset))
        return rc;

    if (bounds.role != LOG_ROLE_FOLLOWER)
        rc = err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "this is not a follower");
    else if (offset < 0 || offset > INT64_MAX / 2)
        rc = err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "the offset is invalid");

    if (rc == 0) {
        if (!log_maintenance_trylock(log))
            return LOG_REPLICA_BUSY;
        rc = truncate_log(log, offset, restarts, producer_state);
        pthread_mutex_unlock(&log->maintenance_lock);
    }

    return err_prefix(rc, "cannot truncate %s at offset %" PRId64, log->name, offset);
}

int
log_truncate(struct log *log, int64_t offset)
{
    return truncate_follower(log, offset, false, NULL);
}

int
log_restart_at(struct log *log, int64_t offset, const struct buf *producer_state)
{
    return truncate_follower(log, offset, true, producer_state);
}
