/* SPDX-License-Identifier: Apache-2.0
 * Applies retention, and collects the segment statistics for retention and compaction.
 */
#include "base/bytes.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "record/batch_header.h"
#include "storage/cleaner/retention_policy.h"
#include "storage/log/trash.h"
#include "storage/manager/manager_internal.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- segment statistics ---------------------------------------------------------------------- */

/* Returns the modification time of a closed segment, which is cached. */
static int64_t
closed_ms(struct log *log, struct segment *segment)
{
    struct stat status;
    char *path = segment->closed_ms == 0 ? segment_path(log, segment) : NULL;
    if (path && stat(path, &status) == 0)
        segment->closed_ms =
            (int64_t)status.st_mtim.tv_sec * 1000 + status.st_mtim.tv_nsec / NS_PER_MS;
    free(path);
    return segment->closed_ms != 0 ? segment->closed_ms : INT64_MAX;
}

/* Returns the timestamp of a segment's first batch, which is cached, or -1. */
static int64_t
first_timestamp(struct log *log, struct segment *segment)
{
    struct log_file *file;
    struct batch_reader reader = {0};
    int64_t end;
    if (segment->first_timestamp_known)
        return segment->first_timestamp;
    segment->first_timestamp = -1;
    segment->first_timestamp_known = true;
    if (segment_end(log, segment, &end) == 0 && segment_file(log, segment, &file) == 0 &&
        batch_reader_init(&reader, file->fd, 0, end) == 0 &&
        batch_reader_next(&reader) == READER_BATCH)
        segment->first_timestamp = reader.batch.max_timestamp;
    batch_reader_fini(&reader);
    return segment->first_timestamp;
}

/* Returns true if a closed segment's statistics are final: it is fully indexed, or unreadable. */
static bool
stats_are_final(const struct segment *segment)
{
    return (segment->index.loaded && segment->index.complete) || segment->retry_ns > 0;
}

/*
 * An unknown size counts as 0, which never deletes too much. Reading it here would block requests
 * that wait for log->mutex.
 */
static int64_t
known_bytes(const struct segment *segment)
{
    return segment->end > 0 ? segment->end : 0;
}

static void
collect_segment_stats(struct log *log, struct segment *segment, struct segment_stats *stats)
{
    *stats = (struct segment_stats){.base_offset = segment->base_offset,
        .next_offset = segment->next_offset,
        .bytes = known_bytes(segment),
        .max_timestamp = segment->index.complete ? segment->index.max_timestamp : -1,
        .first_timestamp = -1,
        .closed_ms = closed_ms(log, segment)};
    bool dirty = segment->next_offset > log->cleaner.clean_offset;
    if (dirty && log->options.cleanup.compact)
        stats->first_timestamp = first_timestamp(log, segment);
}

static int
collect_snapshot(struct log *log, struct cleanup_snapshot *snapshot)
{
    size_t closed = log->count - 1;
    snapshot->segments = calloc(closed > 0 ? closed : 1, sizeof *snapshot->segments);
    if (!snapshot->segments)
        return err_no_memory();
    snapshot->cleanup = log->options.cleanup;
    snapshot->requested = log->cleaner.requested;
    snapshot->requested_offset = log->cleaner.requested_offset;
    snapshot->left_offset = log->cleaner.skipped_offset;
    size_t known = 0;
    int64_t total = log->end_position;
    for (; known < closed && stats_are_final(log->segments[known]); known++)
        collect_segment_stats(log, log->segments[known], &snapshot->segments[known]);
    for (size_t i = 0; i < closed; i++)
        total += known_bytes(log->segments[i]);
    snapshot->partial = known < closed || !segments_active(log)->index.loaded;
    snapshot->log = (struct log_stats){.segments = snapshot->segments,
        .count = known,
        .total_bytes = total,
        .log_start_offset = log->start_offset,
        .limit_offset = INT64_MAX,
        .clean_offset = log->cleaner.clean_offset,
        .requested = log->cleaner.requested || log->cleaner.needs_another_pass};
    return 0;
}

int
log_cleanup_snapshot(struct log *log, struct cleanup_snapshot *snapshot)
{
    struct shm_tail tail;
    *snapshot = (struct cleanup_snapshot){0};
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0)
        rc = collect_snapshot(log, snapshot);
    pthread_mutex_unlock(&log->mutex);
    if (rc < 0) {
        free(snapshot->segments);
        snapshot->segments = NULL;
    }
    return rc;
}

/* ---- the log start offset -------------------------------------------------------------------- */

/*
 * Saved before any segment is deleted. A crash can then leave extra segments, but never a start
 * offset that refers to deleted records.
 */
static int
save_start_offset(struct log *log, int64_t offset)
{
    MUST(offset > log->start_offset);
    struct log_manager *manager = log->manager;
    const struct checkpoint_ops *checkpoints = &manager->options.checkpoints;
    pthread_mutex_lock(&manager->checkpoint_lock);
    struct log_checkpoint checkpoint = log->checkpoint;
    checkpoint.generation = log->generation_number;
    checkpoint.log_start_offset = offset;
    int rc = checkpoints->save(checkpoints->context, &checkpoint, 1);
    if (rc == 0)
        log->checkpoint = checkpoint;
    pthread_mutex_unlock(&manager->checkpoint_lock);
    return err_prefix(rc, "cannot save the checkpoint of %s", log->name);
}

enum { DELETE_BATCH_SEGMENTS = 8 }; /* per pass, since writers of all logs wait for maintenance */

static bool
has_segments_below_start(const struct log *log)
{
    return log->count > 1 && log->segments[1]->base_offset <= log->start_offset;
}

/* Removes segments below the log start offset from the table. Requires log->mutex. */
static size_t
detach_old_segments(struct log *log, struct segment *detached[DELETE_BATCH_SEGMENTS])
{
    size_t old = 0;
    while (old < DELETE_BATCH_SEGMENTS && old + 1 < log->count &&
           log->segments[old + 1]->base_offset <= log->start_offset)
        old++;
    memcpy(detached, log->segments, old * sizeof detached[0]);
    log->count -= old;
    memmove(log->segments, log->segments + old, log->count * sizeof log->segments[0]);
    if (old > 0)
        log_hints_clear(log);
    return old;
}

/* Readers can keep using the files that they have mapped or opened. */
static int
remove_segments(struct log *log, struct segment **detached, size_t count)
{
    MUST(count <= DELETE_BATCH_SEGMENTS);
    int rc = 0;
    for (size_t i = 0; i < count; i++) {
        trash_add(log, detached[i]->base_offset);
        int removed = files_remove_segment(log->dir, detached[i]->base_offset);
        rc = rc < 0 ? rc : removed;
        segment_free(&detached[i]);
        trash_wake_deleter(log);
    }
    return rc;
}

int
log_advance_start(struct log *log, int64_t offset)
{
    int rc = offset > log->start_offset ? save_start_offset(log, offset) : 0;
    if (rc < 0)
        return rc;
    pthread_mutex_lock(&log->mutex);
    if (offset > log->start_offset)
        log->start_offset = offset;
    log_publish_settings(log);
    pthread_mutex_unlock(&log->mutex);
    return 0;
}

/* Deletes some of the segments below the log start offset, and sets *more if any remain. */
static int
delete_old_segments(struct log *log, bool *more)
{
    struct segment *detached[DELETE_BATCH_SEGMENTS];
    pthread_mutex_lock(&log->mutex);
    size_t count = detach_old_segments(log, detached);
    *more = has_segments_below_start(log);
    pthread_mutex_unlock(&log->mutex);
    return remove_segments(log, detached, count);
}

/* ---- retention ------------------------------------------------------------------------------ */

static bool
retention_check_is_due(struct log *log)
{
    struct log_manager *manager = log->manager;
    int64_t now_ms = clock_mono_ms();
    pthread_mutex_lock(&manager->mutex);
    int64_t interval_ms = manager->config.retention_check_ms;
    int64_t delay_ms = manager->config.retention_delay_ms;
    pthread_mutex_unlock(&manager->mutex);
    bool early = now_ms - manager->opened_ms < (delay_ms < interval_ms ? delay_ms : interval_ms);
    if (interval_ms <= 0 || early ||
        (log->retention_checked_ms >= 0 && now_ms - log->retention_checked_ms < interval_ms))
        return false;
    log->retention_checked_ms = now_ms;
    return true;
}

/*
 * Returns true if the active segment is fully indexed and all its records have expired. If
 * timestamps are missing or in the future, the file's modification time is used.
 */
static bool
active_segment_is_expired(struct log *log, const struct cleanup_config *rules)
{
    if (!rules->delete_enabled || rules->retention_ms < 0)
        return false;
    int64_t cutoff_ms = age_cutoff(&log->manager->options.clock, rules->retention_ms);
    int64_t now_ms = clock_wall_ms();
    pthread_mutex_lock(&log->mutex);
    const struct segment *active = segments_active(log);
    const struct index *index = &active->index;
    bool indexed = log->end_position > 0 && index->loaded && index->position == log->end_position;
    int64_t newest_ms = index->max_timestamp;
    bool has_timestamp = newest_ms >= 0 && newest_ms <= now_ms;
    char *path = indexed && !has_timestamp ? segment_path(log, active) : NULL;
    pthread_mutex_unlock(&log->mutex);
    if (!has_timestamp)
        newest_ms = path ? files_mtime_ms(path) : INT64_MAX;
    free(path);
    return indexed && newest_ms < cutoff_ms;
}

static int
enforce_retention(struct log *log)
{
    struct cleanup_snapshot snapshot;
    generation_trim(log);
    int rc = log_cleanup_snapshot(log, &snapshot);
    if (rc < 0)
        return rc;
    if (log->options.flags & SHM_FLAG_REPLICATED)
        snapshot.log.limit_offset = log->high_watermark;
    struct retention_policy limits = {.delete_enabled = snapshot.cleanup.delete_enabled,
        .cutoff_ms = age_cutoff(&log->manager->options.clock, snapshot.cleanup.retention_ms),
        .retention_bytes = snapshot.cleanup.retention_bytes,
        .log_start_offset = snapshot.log.log_start_offset,
        .limit_offset = snapshot.log.limit_offset};
    size_t count = retention_count_deletable(
        &limits, snapshot.segments, snapshot.log.count, snapshot.log.total_bytes);
    if (snapshot.partial && count == snapshot.log.count)
        log->retention_checked_ms = -1; /* check again when more is indexed */
    if (count > 0) {
        int64_t offset = snapshot.segments[count - 1].next_offset;
        bool scanned = producer_scan_before_delete(log, offset);
        if (!scanned)
            log->retention_checked_ms = -1; /* continue on the next pass */
        rc = scanned ? log_advance_start(log, offset) : 0;
        if (scanned && rc == 0)
            trace(TRACE_INFO,
                "%s: retention deleted %zu segment%s; the log now starts at offset %" PRId64,
                log->name, count, count == 1 ? "" : "s", log->start_offset);
    }
    log->active_expired = rc == 0 && active_segment_is_expired(log, &snapshot.cleanup);
    free(snapshot.segments);
    return rc;
}

int
log_apply_retention(struct log *log, bool *more)
{
    int rc = retention_check_is_due(log) ? enforce_retention(log) : 0;
    int removed = delete_old_segments(log, more);
    return rc < 0 ? rc : removed;
}

/*
 * Returns true if a segment is old enough to roll, or was last written before the retention cutoff.
 */
static bool
file_is_due(const struct log_manager *manager, const struct log_options *options,
    int64_t base_offset, const char *path)
{
    const struct cleanup_config *rules = &options->cleanup;
    int64_t segment_ms = log_segment_ms(options, base_offset);
    if (segment_ms > 0 &&
        files_birth_time_ms(path) < age_cutoff(&manager->options.clock, segment_ms))
        return true;
    return rules->delete_enabled && rules->retention_ms >= 0 &&
           files_mtime_ms(path) < age_cutoff(&manager->options.clock, rules->retention_ms);
}

/* Returns true if a partition's only segment has records and is due to be rolled. */
static bool
only_segment_is_due(const struct log_manager *manager, const struct log_options *options,
    const char *dir, int64_t base_offset)
{
    char name[FILES_NAME_BYTES_MAX];
    uint8_t head[BATCH_OVERHEAD_BYTES];
    files_name(name, base_offset, ".log");
    char *path = files_path(dir, name);
    if (!path || !file_is_due(manager, options, base_offset, path)) {
        free(path);
        return false;
    }
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    free(path);
    bool has_records = fd >= 0 && pread(fd, head, sizeof head, 0) == (ssize_t)sizeof head &&
                       bytes_get_i32(head + BATCH_AT_LENGTH) > 0;
    if (fd >= 0)
        close(fd);
    return has_records;
}

bool
log_cleanup_is_due(struct log_manager *manager, const struct log_options *options)
{
    struct files_list list;
    size_t segments = 0;
    bool due = false;
    char *dir = log_dir(manager, options);
    if (dir && files_list_read(dir, &list) == 0) {
        for (size_t i = 0; i < list.count; i++)
            segments += !list.entries[i].spare;
        due = segments > 1 ||
              (segments == 1 && only_segment_is_due(manager, options, dir, list.entries[0].number));
        files_list_fini(&list);
    }
    free(dir);
    return due;
}
