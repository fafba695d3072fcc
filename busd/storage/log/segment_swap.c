/* SPDX-License-Identifier: Apache-2.0
 * Atomically replaces segments with their compacted version. The compaction state is stored in the
 * file cleaner-checkpoint; see datadir/cleaner_file.h.
 *
 * A swap commits when a checkpoint with its "swap" line is in place. After a crash, recovery
 * deletes the new segment of an uncommitted swap and completes a committed one.
 *
 * The steps, after the cleaner has written and flushed <base>.log.clean, are:
 *
 * 1. Save the checkpoint with the "swap" line.
 * 2. Rename the new segment over the first old one, and change the table.
 * 3. Delete the other old segments.
 * 4. Save the checkpoint without that line.
 *
 * No file is overwritten, so readers keep what they have mapped. See docs/design/storage.md.
 */
#include "storage/log/segment_swap.h"

#include "base/check.h"
#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/trace.h"
#include "datadir/cleaner_file.h"
#include "storage/cleaner/job.h"
#include "storage/cleaner/reader.h"
#include "storage/log/checkpoint.h"
#include "storage/log/compaction_private.h"
#include "storage/log/deferred.h"
#include "storage/log/log_internal.h"
#include "storage/log/replica/replica.h"
#include "storage/log/segments.h"
#include "storage/log/trash.h"
#include "storage/segment/batch_reader.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

struct cleaner_state *
cleaner_state_new(void)
{
    struct cleaner_state *state = malloc(sizeof *state);
    if (state)
        *state = (struct cleaner_state){.skipped_offset = -1, .swap.base_offset = -1};
    return state;
}

/* ---- the checkpoint file --------------------------------------------------------------------- */

int
cleaner_state_load(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    struct cleaner_state *state = log->cleaner;
    char text[CLEANER_FILE_BYTES] = {0};
    char *path = files_path(log->dir, CLEANER_FILE_NAME);
    if (!path)
        return err_no_memory();

    int fd = open(path, O_RDONLY | O_CLOEXEC);
    int rc = fd < 0 && errno != ENOENT ? err_sys(errno, "cannot open %s", path) : 0;
    if (fd >= 0 && read(fd, text, sizeof text - 1) < 0)
        rc = err_sys(errno, "cannot read %s", path);
    if (fd >= 0)
        close(fd);

    /* A missing file is normal for a log that has never been compacted. */
    struct cleaner_file file = CLEANER_FILE_EMPTY;
    if (rc == 0 && fd >= 0)
        rc = cleaner_file_parse(text, path, &file);
    if (rc == -BUS_ERR_INVALID_FORMAT) {
        trace(TRACE_WARNING, "%s is corrupt; the log will be compacted again from the beginning",
            path);
        rc = 0;
    }

    log->rewritten_offset = file.rewritten;
    state->clean_offset = file.clean;
    state->skipped_offset = file.left;
    state->swap = (struct segment_swap){
        .base_offset = file.swap_base, .end_offset = file.swap_end, .bytes = file.swap_bytes};
    state->purged.offset = file.purged;
    state->purge_limit = INT64_MAX;
    free(path);
    return rc;
}

void
cleaner_state_finish_load(struct log *log)
{
    MUST_HOLD(&log->mutex);
    /* If cleaner-checkpoint lacks the purged offset, assume the worst: that compaction has purged
     * wherever it has rewritten. */
    if (log->cleaner->purged.offset < 0)
        log->cleaner->purged.offset = min_i64(log->rewritten_offset, log->end_offset);
}

/*
 * Replaces cleaner-checkpoint, but leaves the flush of the directory to the caller. A swap is
 * committed by the rename, so its caller must be able to tell the two failures apart.
 */
static int
replace_file(struct log *log, const char *text)
{
    char *path = files_path(log->dir, CLEANER_FILE_NAME);
    enum file_sync sync = log->in_memory ? FILE_SYNC_NONE : FILE_SYNC_CONTENT;
    int rc = path ? file_replace(path, text, strlen(text), sync) : err_no_memory();
    free(path);
    return rc;
}

static int
write_checkpoint(struct log *log, int64_t rewritten_offset)
{
    const struct cleaner_state *state = log->cleaner;
    const struct cleaner_file file = {.clean = state->clean_offset,
        .rewritten = rewritten_offset,
        .left = state->skipped_offset,
        .swap_base = state->swap.base_offset,
        .swap_end = state->swap.end_offset,
        .swap_bytes = state->swap.bytes,
        .purged = state->purged.offset};

    char text[CLEANER_FILE_BYTES];
    cleaner_file_format(&file, text);
    return replace_file(log, text);
}

static int
sync_dir(const struct log *log)
{
    return log->in_memory ? 0 : file_sync_dir(log->dir);
}

int
cleaner_state_save_rewritten(struct log *log, int64_t rewritten_offset)
{
    int rc = write_checkpoint(log, rewritten_offset);
    return rc < 0 ? rc : sync_dir(log);
}

int
cleaner_state_save(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    return cleaner_state_save_rewritten(log, log->rewritten_offset);
}

int
cleaner_state_truncate(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->mutex);

    struct cleaner_state *state = log->cleaner;
    int64_t clean_offset = state->clean_offset, skipped_offset = state->skipped_offset;
    if (state->requested_offset > offset)
        state->requested_offset = offset;

    if (clean_offset <= offset && skipped_offset < offset)
        return 0;

    state->clean_offset = clean_offset < offset ? clean_offset : offset;
    state->skipped_offset = skipped_offset < offset ? skipped_offset : -1;
    int rc = cleaner_state_save(log);
    /* Restore the old values after a failure, or the next attempt would find nothing to save. */
    if (rc < 0) {
        state->clean_offset = clean_offset;
        state->skipped_offset = skipped_offset;
    }
    return rc;
}

/* ---- purged tombstones and markers ----------------------------------------------------------- */

struct purge_state
log_limit_purge(struct log *log, int64_t offset)
{
    pthread_mutex_lock(&log->mutex);
    log->cleaner->purge_limit = offset;
    struct purge_state purged = log->cleaner->purged;
    pthread_mutex_unlock(&log->mutex);
    return purged;
}

/*
 * Durably raises the purged offset. `is_pending` keeps log_inherit_purge() from relying on the new
 * value while it is being saved. Requires log->maintenance_lock.
 */
static int
save_purged_offset(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->maintenance_lock);

    struct purge_state *purged = &log->cleaner->purged;
    pthread_mutex_lock(&log->mutex);
    int64_t old_offset = purged->offset;
    purged->offset = max_i64(old_offset, offset);
    purged->is_pending = true;
    pthread_mutex_unlock(&log->mutex);

    int rc = cleaner_state_save(log);

    pthread_mutex_lock(&log->mutex);
    if (rc < 0)
        purged->offset = old_offset;
    purged->is_pending = false;
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

int
log_inherit_purge(struct log *log, int64_t offset)
{
    const struct purge_state *purged = &log->cleaner->purged;
    pthread_mutex_lock(&log->mutex);
    bool is_done = offset <= log->end_offset || (offset <= purged->offset && !purged->is_pending);
    pthread_mutex_unlock(&log->mutex);
    return is_done ? 0 : log_defer(log, save_purged_offset, offset);
}

/* ---- segment files --------------------------------------------------------------------------- */

/* Returns the size of "<base><suffix>", or -1 if it does not exist. */
static int64_t
file_size(const struct log *log, int64_t base_offset, const char *suffix)
{
    char name[CLEANER_FILE_NAME_BYTES];
    struct stat status;
    cleaner_file_name(name, base_offset, suffix);
    char *path = files_path(log->dir, name);
    int64_t bytes = path && stat(path, &status) == 0 ? status.st_size : -1;
    free(path);
    return bytes;
}

/* Renames "<base><suffix>.clean" to "<base><suffix>". A missing file is not an error. */
static int
rename_cleaned_file(const struct log *log, int64_t base_offset, const char *suffix)
{
    char name[CLEANER_FILE_NAME_BYTES], tmp_suffix[CLEANER_FILE_NAME_BYTES];
    cleaner_file_name(name, base_offset, suffix);
    char *to = files_path(log->dir, name);
    snprintf(tmp_suffix, sizeof tmp_suffix, "%s.clean", suffix);
    cleaner_file_name(name, base_offset, tmp_suffix);
    char *from = files_path(log->dir, name);

    int rc = 0;
    if (!from || !to)
        rc = err_no_memory();
    else if (rename(from, to) < 0 && errno != ENOENT)
        rc = err_sys(errno, "cannot rename %s", from);
    free(from);
    free(to);
    return rc;
}

static int
install_indexes(const struct log *log, int64_t base_offset)
{
    int rc = rename_cleaned_file(log, base_offset, ".timeindex");
    return rc < 0 ? rc : rename_cleaned_file(log, base_offset, ".index");
}

/* Deletes the old indexes first, so that they are never used with the new segment. */
static int
install_segment_file(const struct log *log, int64_t base_offset)
{
    int rc = files_remove_indexes(log->dir, base_offset);
    return rc < 0 ? rc : rename_cleaned_file(log, base_offset, ".log");
}

/* Calls `visit` for each entry of the partition directory. */
static int
for_each_file(struct log *log, int (*visit)(struct log *log, const char *name))
{
    DIR *dir = opendir(log->dir);
    if (!dir)
        return err_sys(errno, "cannot open directory %s", log->dir);
    int rc = 0;
    for (struct dirent *entry; rc == 0 && (entry = readdir(dir));)
        rc = visit(log, entry->d_name);
    closedir(dir);
    return rc;
}

/* Deletes `name` if it is one of the swap's old segments after the first. */
static int
remove_covered(struct log *log, const char *name)
{
    const struct segment_swap *swap = &log->cleaner->swap;
    int64_t number;
    bool covered = files_parse_name(name, &number) == FILES_LOG && number > swap->base_offset &&
                   number < swap->end_offset;
    if (!covered)
        return 0;

    trash_add(log, number);
    return files_remove_segment(log->dir, number);
}

static int
remove_unfinished(struct log *log, const char *name)
{
    size_t n = strlen(name);
    if (n <= 6 || strcmp(name + n - 6, ".clean") != 0)
        return 0;

    trash_add_file(log, name);
    int rc = files_remove(log->dir, name);
    trash_wake_deleter(log);
    return rc;
}

void
segment_swap_discard(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    (void)for_each_file(log, remove_unfinished);
}

static int
remove_replaced(struct log *log)
{
    int rc = for_each_file(log, remove_covered);
    trash_wake_deleter(log);
    return rc < 0 ? rc : sync_dir(log);
}

static int
clear_swap(struct log *log)
{
    MUST(log->cleaner->swap.base_offset >= 0);
    struct segment_swap *swap = &log->cleaner->swap, done = *swap;
    swap->base_offset = -1;
    int rc = cleaner_state_save(log);
    if (rc < 0)
        *swap = done;
    return rc;
}

int
segment_swap_finish(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    if (log->cleaner->swap.base_offset < 0 || log->cleaner->swap_failed)
        return 0;
    int rc = remove_replaced(log);
    return rc < 0 ? rc : clear_swap(log);
}

int
segment_swap_check_failure(const struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    if (log->cleaner->swap_failed)
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "an earlier compaction could not be completed; restart busd to finish it");
    return 0;
}

/* Returns 1 if the file's batches end at the swap's end offset, 0 if not, or a read error. */
static int
covers_swap_range(int fd, const struct segment_swap *swap)
{
    struct batch_reader reader;
    int rc = batch_reader_init(&reader, fd, 0, swap->bytes);
    reader.allow_gaps = true;
    if (rc == 0)
        while ((rc = batch_reader_next(&reader)) == READER_BATCH)
            continue;
    batch_reader_fini(&reader);

    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        return 0;
    return rc < 0 ? rc : reader.expected_offset == swap->end_offset;
}

/*
 * Returns 1 if "<base>.log" is the new segment, 0 if not, or an error. The size is not proof: with
 * a fixed set of keys and fixed-size values, every run produces a segment of the same size.
 */
static int
is_installed(const struct log *log, const struct segment_swap *swap)
{
    char name[FILES_NAME_BYTES_MAX];
    struct log_file *file;
    if (file_size(log, swap->base_offset, ".log") != swap->bytes)
        return 0;

    files_name(name, swap->base_offset, ".log");
    char *path = files_path(log->dir, name);
    int rc = path ? log_file_open(path, &file) : err_no_memory();
    if (rc == 0) {
        rc = err_prefix(covers_swap_range(file->fd, swap), "%s", path);
        log_file_unref(&file);
    }
    free(path);
    return rc;
}

/*
 * Returns `rc`, or 0 for DISK_FULL. A log must open even on a full disk, so that retention can free
 * space. The end of its swap can be recorded later.
 */
static int
ignore_disk_full(int rc)
{
    return rc == -BUS_ERR_DISK_FULL ? 0 : rc;
}

/*
 * Completes a committed swap. If neither file is the committed segment, abandons the swap and
 * deletes nothing.
 */
static int
redo_swap(struct log *log)
{
    MUST(log->cleaner->swap.base_offset >= 0);
    struct segment_swap *swap = &log->cleaner->swap;
    int rc = 0;

    /* The crash may have come before or after the rename. */
    if (file_size(log, swap->base_offset, ".log.clean") == swap->bytes) {
        trash_add(log, swap->base_offset);
        rc = install_segment_file(log, swap->base_offset);
    }

    int installed = rc < 0 ? rc : is_installed(log, swap);
    if (installed < 0)
        return installed;

    if (!installed) {
        trace(TRACE_ERROR,
            "%s/%020" PRId64 ".log: cannot complete an interrupted compaction because the "
            "compacted segment is missing; keeping the original segments",
            log->dir, swap->base_offset);
        swap->base_offset = -1;
        return ignore_disk_full(cleaner_state_save(log));
    }

    rc = install_indexes(log, swap->base_offset);
    if (rc == 0)
        rc = remove_replaced(log);
    return rc < 0 ? rc : ignore_disk_full(clear_swap(log));
}

int
segment_swap_recover(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    log->cleaner->swap_failed = false;
    int rc = log->cleaner->swap.base_offset >= 0 ? redo_swap(log) : 0;
    return rc < 0 ? rc : for_each_file(log, remove_unfinished);
}

/* ---- the swap ------------------------------------------------------------------------------- */

/* Finds the group's source segments in the table. Returns false if they have changed. */
static bool
find_sources(struct log *log, const struct cleaner_job *job, size_t *at)
{
    const struct cleaner_group *group = &job->group;
    const struct cleaner_source *sources = &job->sources[group->first];
    size_t n = group->end - group->first;
    *at = log->count > 0 ? segments_find(log, sources[0].base_offset) : 0;
    if (*at + n >= log->count)
        return false;

    for (size_t i = 0; i < n; i++)
        if (log->segments[*at + i]->base_offset != sources[i].base_offset ||
            log->segments[*at + i]->next_offset != sources[i].next_offset)
            return false;

    /* Recovery must never scan a rewritten segment, and a rebuild may have lowered the
     * checkpoint. */
    return log_get_checkpoint(log).segment_base >= sources[n - 1].next_offset;
}

static struct segment *
new_segment(const struct cleaner_job *job, const struct segment_swap *swap)
{
    struct segment *segment = segment_new(swap->base_offset, -1);
    if (!segment)
        return NULL;
    segment->end = segment->allocated = segment->capacity = swap->bytes;
    segment->next_offset = swap->end_offset;
    segment->trimmed = true;
    segment->index = job->group.index;
    return segment;
}

/* Requires log->mutex, so that readers see the files and the table change together. */
static int
replace_segments_locked(struct log *log, const struct cleaner_job *job, struct segment *cleaned)
{
    MUST_HOLD(&log->mutex);

    size_t at, n = job->group.end - job->group.first;
    if (!find_sources(log, job, &at))
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "the segments were deleted during compaction");

    int rc = install_segment_file(log, cleaned->base_offset);
    if (rc < 0)
        return rc;
    /* The segment is in place, so the swap goes on. The indexer rebuilds what is missing. */
    if (install_indexes(log, cleaned->base_offset) < 0)
        index_reset(&cleaned->index);

    for (size_t i = 0; i < n; i++)
        segment_free(&log->segments[at + i]);
    log->segments[at] = cleaned;
    memmove(&log->segments[at + 1], &log->segments[at + n],
        (log->count - at - n) * sizeof log->segments[0]);
    log->count -= n - 1;
    MUST(at + 1 < log->count);

    log_hints_clear(log);
    log_publish_settings(log);
    return 0;
}

/*
 * Writes the commit record of the swap; the caller syncs the directory. On failure, the swap is not
 * committed.
 */
static int
commit_swap(struct log *log, const struct cleaner_job *job, const struct segment_swap *swap)
{
    struct cleaner_state *state = log->cleaner;
    size_t at;

    /* The cleaner has worked without a lock, so check that its result may still be used. The old
     * segments and the whole new file must still be there. Nor may the job have removed tombstones
     * or markers past purge_limit, which a follower has yet to copy. */
    pthread_mutex_lock(&log->mutex);
    const char *obstacle = NULL;
    if (!log->options.cleanup.compact)
        obstacle = "cleanup.policy no longer includes compact";
    else if (!find_sources(log, job, &at) ||
             file_size(log, swap->base_offset, ".log.clean") != swap->bytes)
        obstacle = "the segments were deleted during compaction";
    else if (job->filter.purged_offset > state->purge_limit)
        obstacle = "a replica began to copy the log during compaction; try again";

    /* The commit also records where the log has gaps, and up to where it lacks tombstones and
     * markers. A follower whose log ends below the latter may have to copy the log again. */
    if (!obstacle && log->rewritten_offset < swap->end_offset)
        log->rewritten_offset = swap->end_offset;
    /* purged_offset covers the whole job. If it is not past the base offset, this swap purges
     * nothing. */
    if (!obstacle && job->filter.purged_offset > swap->base_offset)
        state->purged =
            (struct purge_state){.offset = max_i64(state->purged.offset, job->filter.purged_offset),
                .count = state->purged.count + 1,
                .is_pending = true};

    /* From now on, readers must accept offset gaps. */
    log_publish_settings(log);
    pthread_mutex_unlock(&log->mutex);
    if (obstacle)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "%s", obstacle);

    state->swap = *swap;
    int rc = write_checkpoint(log, log->rewritten_offset);
    if (rc < 0)
        state->swap.base_offset = -1;
    return rc;
}

/*
 * The first old file is replaced under log->mutex, which requests wait for. Keep it open meanwhile:
 * if it is not in the trash, the rename would free its blocks under the lock.
 */
static int
replace_segments(struct log *log, const struct cleaner_job *job, struct segment *cleaned)
{
    char name[CLEANER_FILE_NAME_BYTES];
    cleaner_file_name(name, cleaned->base_offset, ".log");
    int old = openat(job->dir_fd, name, O_RDONLY | O_CLOEXEC);
    trash_add(log, cleaned->base_offset);

    pthread_mutex_lock(&log->mutex);
    int rc = replace_segments_locked(log, job, cleaned);
    pthread_mutex_unlock(&log->mutex);

    if (old >= 0)
        close(old);
    trash_wake_deleter(log);
    return rc;
}

static int
install_swap(struct log *log, struct cleaner_job *job)
{
    const struct cleaner_group *group = &job->group;
    MUST(group->first < group->end && group->end <= job->source_count);
    struct segment_swap swap = {.base_offset = job->sources[group->first].base_offset,
        .end_offset = job->sources[group->end - 1].next_offset,
        .bytes = group->position};

    struct segment *cleaned = new_segment(job, &swap);
    int rc = cleaned ? commit_swap(log, job, &swap) : err_no_memory();
    if (rc < 0) {
        segment_free(&cleaned);
        segment_swap_discard(log);
        return rc;
    }

    rc = sync_dir(log);
    if (rc == 0)
        rc = replace_segments(log, job, cleaned);
    if (rc == 0)
        return segment_swap_finish(log);

    segment_free(&cleaned);
    /* The swap is committed, so the next log_open() completes it. */
    log->cleaner->swap_failed = true;
    return rc;
}

int
segment_swap_install(struct log *log, struct cleaner_job *job)
{
    MUST_HOLD(&log->maintenance_lock);

    int rc = install_swap(log, job);
    pthread_mutex_lock(&log->mutex);
    log->cleaner->purged.is_pending = false;
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

void
compaction_detach(struct log *log)
{
    struct log_manager *manager = log->manager;
    pthread_mutex_lock(&manager->job_lock);
    bool owns_job = manager->job && manager->job->log == log;
    if (owns_job) {
        manager->job->log = NULL;
        /* Relaxed: the flag guards no other data. */
        atomic_store_explicit(&manager->job->cancelled, true, memory_order_relaxed);
    }
    pthread_mutex_unlock(&manager->job_lock);

    if (owns_job && manager->options.wake_cleaner)
        manager->options.wake_cleaner(manager->options.context);
}
