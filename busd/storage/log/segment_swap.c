/* SPDX-License-Identifier: Apache-2.0
 * New segments in the place of old ones, and what is remembered of compaction in the file
 * cleaner-checkpoint:
 *
 *     0                                     version
 *     clean <offset>                        up to here the log was compacted
 *     rewritten <offset>                    below, segments may have been rewritten
 *     left <offset>                         the oldest segment that could not be, if there is one
 *     swap <base> <end offset> <bytes>      a swap is under way
 *
 * The swap is committed when the file with its line is in place: until then the new segment is
 * ignored and removed, from then on it is finished, whatever happens in between.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/file.h"
#include "base/trace.h"
#include "storage/cleaner/reader.h"
#include "storage/log/log_internal.h"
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

static const char file_name[] = "cleaner-checkpoint";

enum { TEXT_BYTES = 256 };

/* ---- the file ------------------------------------------------------------------------------- */

static bool
parse_checkpoint(const char *text, struct cleaner_state *state)
{
    int version, used = 0;
    if (sscanf(text, "%d clean %" SCNd64 " rewritten %" SCNd64 "%n", &version, &state->clean_offset,
            &state->rewritten_offset, &used) != 3 ||
        version != 0 || state->clean_offset < 0 || state->rewritten_offset < 0)
        return false;
    int more = 0;
    if (sscanf(text + used, " left %" SCNd64 "%n", &state->skipped_offset, &more) == 1)
        used += more;
    struct segment_swap swap;
    if (sscanf(text + used, " swap %" SCNd64 " %" SCNd64 " %" SCNd64, &swap.base_offset,
            &swap.end_offset, &swap.bytes) == 3 &&
        swap.base_offset >= 0 && swap.end_offset > swap.base_offset && swap.bytes >= 0)
        state->swap = swap;
    return true;
}

int
cleaner_state_load(struct log *log)
{
    struct cleaner_state *state = &log->cleaner;
    char text[TEXT_BYTES] = {0};
    char *path = files_path(log->dir, file_name);
    if (!path)
        return err_no_memory();
    state->clean_offset = state->rewritten_offset = 0;
    state->swap.base_offset = state->skipped_offset = -1;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    int rc = fd < 0 && errno != ENOENT ? err_sys(errno, "open %s", path) : 0;
    if (fd >= 0 && read(fd, text, sizeof text - 1) < 0)
        rc = err_sys(errno, "read %s", path);
    if (fd >= 0)
        close(fd);
    if (rc == 0 && fd >= 0 && !parse_checkpoint(text, state)) {
        trace(TRACE_WARNING, "%s is damaged: the log is compacted from its start", path);
        state->clean_offset = 0;
        state->rewritten_offset = INT64_MAX;
    }
    free(path);
    return rc;
}

/* The callers flush the directory: committing a swap must know whether the rename took place. */
static int
replace_file(struct log *log, const char *text)
{
    char *path = files_path(log->dir, file_name);
    enum file_sync sync = log->in_memory ? FILE_SYNC_NONE : FILE_SYNC_CONTENT;
    int rc = path ? file_replace(path, text, strlen(text), sync) : err_no_memory();
    free(path);
    return rc;
}

static int
write_checkpoint(struct log *log)
{
    const struct cleaner_state *state = &log->cleaner;
    const struct segment_swap *swap = &state->swap;
    char text[TEXT_BYTES];
    int n = snprintf(text, sizeof text, "0\nclean %" PRId64 "\nrewritten %" PRId64 "\n",
        state->clean_offset, state->rewritten_offset);
    if (state->skipped_offset >= 0)
        n += snprintf(
            text + n, sizeof text - (size_t)n, "left %" PRId64 "\n", state->skipped_offset);
    if (swap->base_offset >= 0)
        snprintf(text + n, sizeof text - (size_t)n, "swap %" PRId64 " %" PRId64 " %" PRId64 "\n",
            swap->base_offset, swap->end_offset, swap->bytes);
    return replace_file(log, text);
}

static int
sync_dir(const struct log *log)
{
    return log->in_memory ? 0 : file_sync_dir(log->dir);
}

int
cleaner_state_save(struct log *log)
{
    int rc = write_checkpoint(log);
    return rc < 0 ? rc : sync_dir(log);
}

/* ---- files ---------------------------------------------------------------------------------- */

/* The size of "<base><suffix>", -1 when there is none. */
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

/* "<base><suffix>.clean" gets the name "<base><suffix>"; an absent one is no failure. */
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
        rc = err_sys(errno, "rename %s", from);
    free(from);
    free(to);
    return rc;
}

static int
remove_indexes(const struct log *log, int64_t base_offset)
{
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, ".index");
    int rc = files_remove(log->dir, name);
    files_name(name, base_offset, ".timeindex");
    return rc < 0 ? rc : files_remove(log->dir, name);
}

static int
install_indexes(const struct log *log, int64_t base_offset)
{
    int rc = rename_cleaned_file(log, base_offset, ".timeindex");
    return rc < 0 ? rc : rename_cleaned_file(log, base_offset, ".index");
}

/* The old indexes go first: they must not be taken for those of the new segment. */
static int
install_segment_file(const struct log *log, int64_t base_offset)
{
    int rc = remove_indexes(log, base_offset);
    return rc < 0 ? rc : rename_cleaned_file(log, base_offset, ".log");
}

/* Calls `visit` with each name in the folder. */
static int
for_each_file(struct log *log, int (*visit)(struct log *log, const char *name))
{
    DIR *dir = opendir(log->dir);
    if (!dir)
        return err_sys(errno, "open the folder %s", log->dir);
    int rc = 0;
    for (struct dirent *entry; rc == 0 && (entry = readdir(dir));)
        rc = visit(log, entry->d_name);
    closedir(dir);
    return rc;
}

static int
remove_covered(struct log *log, const char *name)
{
    const struct segment_swap *swap = &log->cleaner.swap;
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
    MUST(log->cleaner.swap.base_offset >= 0);
    struct segment_swap *swap = &log->cleaner.swap, done = *swap;
    swap->base_offset = -1;
    int rc = cleaner_state_save(log);
    if (rc < 0)
        *swap = done;
    return rc;
}

int
segment_swap_finish(struct log *log)
{
    if (log->cleaner.swap.base_offset < 0 || log->cleaner.swap_failed)
        return 0;
    int rc = remove_replaced(log);
    return rc < 0 ? rc : clear_swap(log);
}

/* 1 when the batches of the file reach to the end of the swap, 0, or a failure to read it. */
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

/* 1 when "<base>.log" is the new segment, 0, or a failure. Its size does not prove it: where keys
 * stay the same and values are of one size, so are the segments of all runs. */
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

/* That a swap is over can be noted later: the log has to open for its retention to make space. */
static int
ignore_disk_full(int rc)
{
    return rc == -BUS_ERR_DISK_FULL ? 0 : rc;
}

/* A committed swap is finished. Where neither file is the one that was committed, nothing of it can
 * be done, and nothing is removed. */
static int
redo_swap(struct log *log)
{
    MUST(log->cleaner.swap.base_offset >= 0);
    struct segment_swap *swap = &log->cleaner.swap;
    int rc = 0;
    if (file_size(log, swap->base_offset, ".log.clean") == swap->bytes) {
        trash_add(log, swap->base_offset);
        rc = install_segment_file(log, swap->base_offset);
    }
    int installed = rc < 0 ? rc : is_installed(log, swap);
    if (installed < 0)
        return installed;
    if (!installed) {
        trace(TRACE_ERROR,
            "%s/%020" PRId64 ".log: the compacted segment is gone: the old ones stay", log->dir,
            swap->base_offset);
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
    log->cleaner.swap_failed = false;
    int rc = log->cleaner.swap.base_offset >= 0 ? redo_swap(log) : 0;
    return rc < 0 ? rc : for_each_file(log, remove_unfinished);
}

/* ---- the swap ------------------------------------------------------------------------------- */

/* Where the sources of the group are in the table; false: something happened to them. */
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

/* Under log->mutex: names and table change together for everybody who looks. */
static int
replace_segments_locked(struct log *log, const struct cleaner_job *job, struct segment *cleaned)
{
    size_t at, n = job->group.end - job->group.first;
    if (!find_sources(log, job, &at))
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "segments were removed meanwhile");
    int rc = install_segment_file(log, cleaned->base_offset);
    if (rc < 0)
        return rc;
    if (install_indexes(log, cleaned->base_offset) < 0)
        index_reset(&cleaned->index);
    cleaned->closed_ms = log->segments[at + n - 1]->closed_ms;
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

/* Notes that the swap will happen, but for the flush of the folder. What fails here has not
 * happened. */
static int
commit_swap(struct log *log, const struct cleaner_job *job, const struct segment_swap *swap)
{
    struct cleaner_state *state = &log->cleaner;
    size_t at;
    pthread_mutex_lock(&log->mutex);
    bool compact = log->options.cleanup.compact;
    bool valid = compact && find_sources(log, job, &at) &&
                 file_size(log, swap->base_offset, ".log.clean") == swap->bytes;
    if (valid && state->rewritten_offset < swap->end_offset)
        state->rewritten_offset = swap->end_offset;
    /* Readers may meet holes from now on. */
    log_publish_settings(log);
    pthread_mutex_unlock(&log->mutex);
    if (!valid)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND,
            compact ? "segments were removed meanwhile" : "it is to be compacted no more");
    state->swap = *swap;
    int rc = write_checkpoint(log);
    if (rc < 0)
        state->swap.base_offset = -1;
    return rc;
}

/* The first of the old files loses its name under log->mutex, for which requests wait. It is kept
 * open meanwhile, or one that is not in the trash would be freed there. */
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

int
segment_swap_install(struct log *log, struct cleaner_job *job)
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
    /* What is committed stays so: the next opening finishes it. */
    log->cleaner.swap_failed = true;
    return rc;
}
