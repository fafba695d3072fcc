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
parse(const char *text, struct log_cleaning *cleaning)
{
    int version, used = 0;
    if (sscanf(text, "%d clean %" SCNd64 " rewritten %" SCNd64 "%n", &version,
            &cleaning->clean_offset, &cleaning->rewritten_offset, &used) != 3 ||
        version != 0 || cleaning->clean_offset < 0 || cleaning->rewritten_offset < 0)
        return false;
    int more = 0;
    if (sscanf(text + used, " left %" SCNd64 "%n", &cleaning->left_offset, &more) == 1)
        used += more;
    struct clean_swap swap;
    if (sscanf(text + used, " swap %" SCNd64 " %" SCNd64 " %" SCNd64, &swap.base_offset,
            &swap.end_offset, &swap.bytes) == 3 &&
        swap.base_offset >= 0 && swap.end_offset > swap.base_offset && swap.bytes >= 0)
        cleaning->swap = swap;
    return true;
}

int
clean_load(struct log *log)
{
    struct log_cleaning *cleaning = &log->cleaning;
    char text[TEXT_BYTES] = {0};
    char *path = files_path(log->folder, file_name);
    if (!path)
        return err_no_memory();
    cleaning->clean_offset = cleaning->rewritten_offset = 0;
    cleaning->swap.base_offset = cleaning->left_offset = -1;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    int rc = fd < 0 && errno != ENOENT ? err_sys(errno, "open %s", path) : 0;
    if (fd >= 0 && read(fd, text, sizeof text - 1) < 0)
        rc = err_sys(errno, "read %s", path);
    if (fd >= 0)
        close(fd);
    if (rc == 0 && fd >= 0 && !parse(text, cleaning)) {
        trace(TRACE_WARNING, "%s is damaged: the log is compacted from its start", path);
        cleaning->clean_offset = 0;
        cleaning->rewritten_offset = INT64_MAX;
    }
    free(path);
    return rc;
}

/* The callers flush the directory: committing a swap must know whether the rename took place. */
static int
replace_file(struct log *log, const char *text)
{
    char *path = files_path(log->folder, file_name);
    enum file_sync sync = log->memory ? FILE_SYNC_NONE : FILE_SYNC_CONTENT;
    int rc = path ? file_replace(path, text, strlen(text), sync) : err_no_memory();
    free(path);
    return rc;
}

static int
put_file(struct log *log)
{
    const struct log_cleaning *cleaning = &log->cleaning;
    const struct clean_swap *swap = &cleaning->swap;
    char text[TEXT_BYTES];
    int n = snprintf(text, sizeof text, "0\nclean %" PRId64 "\nrewritten %" PRId64 "\n",
        cleaning->clean_offset, cleaning->rewritten_offset);
    if (cleaning->left_offset >= 0)
        n += snprintf(
            text + n, sizeof text - (size_t)n, "left %" PRId64 "\n", cleaning->left_offset);
    if (swap->base_offset >= 0)
        snprintf(text + n, sizeof text - (size_t)n, "swap %" PRId64 " %" PRId64 " %" PRId64 "\n",
            swap->base_offset, swap->end_offset, swap->bytes);
    return replace_file(log, text);
}

static int
sync_folder(const struct log *log)
{
    return log->memory ? 0 : file_sync_dir(log->folder);
}

int
clean_save(struct log *log)
{
    int rc = put_file(log);
    return rc < 0 ? rc : sync_folder(log);
}

/* ---- files ---------------------------------------------------------------------------------- */

/* The size of "<base><suffix>", -1 when there is none. */
static int64_t
size_of(const struct log *log, int64_t base_offset, const char *suffix)
{
    char name[CLEAN_FILE_BYTES];
    struct stat status;
    clean_file_name(name, base_offset, suffix);
    char *path = files_path(log->folder, name);
    int64_t bytes = path && stat(path, &status) == 0 ? status.st_size : -1;
    free(path);
    return bytes;
}

/* "<base><suffix>.clean" gets the name "<base><suffix>"; an absent one is no failure. */
static int
take_name(const struct log *log, int64_t base_offset, const char *suffix)
{
    char name[CLEAN_FILE_BYTES], whole[CLEAN_FILE_BYTES];
    clean_file_name(name, base_offset, suffix);
    char *to = files_path(log->folder, name);
    snprintf(whole, sizeof whole, "%s.clean", suffix);
    clean_file_name(name, base_offset, whole);
    char *from = files_path(log->folder, name);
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
    int rc = files_remove(log->folder, name);
    files_name(name, base_offset, ".timeindex");
    return rc < 0 ? rc : files_remove(log->folder, name);
}

static int
take_indexes(const struct log *log, int64_t base_offset)
{
    int rc = take_name(log, base_offset, ".timeindex");
    return rc < 0 ? rc : take_name(log, base_offset, ".index");
}

/* The old indexes go first: they must not be taken for those of the new segment. */
static int
take_names(const struct log *log, int64_t base_offset)
{
    int rc = remove_indexes(log, base_offset);
    return rc < 0 ? rc : take_name(log, base_offset, ".log");
}

/* Calls `visit` with each name in the folder. */
static int
each_file(struct log *log, int (*visit)(struct log *log, const char *name))
{
    DIR *dir = opendir(log->folder);
    if (!dir)
        return err_sys(errno, "open the folder %s", log->folder);
    int rc = 0;
    for (struct dirent *entry; rc == 0 && (entry = readdir(dir));)
        rc = visit(log, entry->d_name);
    closedir(dir);
    return rc;
}

static int
remove_covered(struct log *log, const char *name)
{
    const struct clean_swap *swap = &log->cleaning.swap;
    int64_t number;
    bool covered = files_parse(name, &number) == FILES_LOG && number > swap->base_offset &&
                   number < swap->end_offset;
    if (!covered)
        return 0;
    trash_add(log, number);
    return files_remove_segment(log->folder, number);
}

static int
remove_unfinished(struct log *log, const char *name)
{
    size_t n = strlen(name);
    if (n <= 6 || strcmp(name + n - 6, ".clean") != 0)
        return 0;
    trash_add_file(log, name);
    int rc = files_remove(log->folder, name);
    trash_tell(log);
    return rc;
}

void
clean_drop(struct log *log)
{
    (void)each_file(log, remove_unfinished);
}

static int
remove_replaced(struct log *log)
{
    int rc = each_file(log, remove_covered);
    trash_tell(log);
    return rc < 0 ? rc : sync_folder(log);
}

static int
forget_swap(struct log *log)
{
    MUST(log->cleaning.swap.base_offset >= 0);
    struct clean_swap *swap = &log->cleaning.swap, done = *swap;
    swap->base_offset = -1;
    int rc = clean_save(log);
    if (rc < 0)
        *swap = done;
    return rc;
}

int
clean_finish(struct log *log)
{
    if (log->cleaning.swap.base_offset < 0 || log->cleaning.stuck)
        return 0;
    int rc = remove_replaced(log);
    return rc < 0 ? rc : forget_swap(log);
}

/* 1 when the batches of the file reach to the end of the swap, 0, or a failure to read it. */
static int
spans_swap(int fd, const struct clean_swap *swap)
{
    struct walk walk;
    int rc = walk_init(&walk, fd, 0, swap->bytes);
    walk.holes = true;
    if (rc == 0)
        while ((rc = walk_next(&walk)) == WALK_BATCH)
            continue;
    walk_fini(&walk);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        return 0;
    return rc < 0 ? rc : walk.expected == swap->end_offset;
}

/* 1 when "<base>.log" is the new segment, 0, or a failure. Its size does not prove it: where keys
 * stay the same and values are of one size, so are the segments of all runs. */
static int
is_in_place(const struct log *log, const struct clean_swap *swap)
{
    char name[FILES_NAME_BYTES_MAX];
    struct log_file *file;
    if (size_of(log, swap->base_offset, ".log") != swap->bytes)
        return 0;
    files_name(name, swap->base_offset, ".log");
    char *path = files_path(log->folder, name);
    int rc = path ? log_file_open(path, &file) : err_no_memory();
    if (rc == 0) {
        rc = err_prefix(spans_swap(file->fd, swap), "%s", path);
        log_file_unref(&file);
    }
    free(path);
    return rc;
}

/* That a swap is over can be noted later: the log has to open for its retention to make space. */
static int
unless_full(int rc)
{
    return rc == -BUS_ERR_DISK_FULL ? 0 : rc;
}

/* A committed swap is finished. Where neither file is the one that was committed, nothing of it can
 * be done, and nothing is removed. */
static int
redo(struct log *log)
{
    MUST(log->cleaning.swap.base_offset >= 0);
    struct clean_swap *swap = &log->cleaning.swap;
    int rc = 0;
    if (size_of(log, swap->base_offset, ".log.clean") == swap->bytes) {
        trash_add(log, swap->base_offset);
        rc = take_names(log, swap->base_offset);
    }
    int in_place = rc < 0 ? rc : is_in_place(log, swap);
    if (in_place < 0)
        return in_place;
    if (!in_place) {
        trace(TRACE_ERROR,
            "%s/%020" PRId64 ".log: the compacted segment is gone: the old ones stay", log->folder,
            swap->base_offset);
        swap->base_offset = -1;
        return unless_full(clean_save(log));
    }
    rc = take_indexes(log, swap->base_offset);
    if (rc == 0)
        rc = remove_replaced(log);
    return rc < 0 ? rc : unless_full(forget_swap(log));
}

int
clean_settle(struct log *log)
{
    log->cleaning.stuck = false;
    int rc = log->cleaning.swap.base_offset >= 0 ? redo(log) : 0;
    return rc < 0 ? rc : each_file(log, remove_unfinished);
}

/* ---- the swap ------------------------------------------------------------------------------- */

/* Where the sources of the group are in the table; false: something happened to them. */
static bool
find_sources(struct log *log, const struct clean_job *job, size_t *at)
{
    const struct clean_group *group = &job->group;
    const struct clean_source *sources = &job->sources[group->first];
    size_t n = group->end - group->first;
    *at = log->count > 0 ? segments_find(log, sources[0].base_offset) : 0;
    if (*at + n >= log->count)
        return false;
    for (size_t i = 0; i < n; i++)
        if (log->segments[*at + i]->base_offset != sources[i].base_offset ||
            log->segments[*at + i]->next_offset != sources[i].next_offset)
            return false;
    return log_saved(log).segment_base >= sources[n - 1].next_offset;
}

static struct segment *
new_segment(const struct clean_job *job, const struct clean_swap *swap)
{
    struct segment *fresh = segment_new(swap->base_offset, -1);
    if (!fresh)
        return NULL;
    fresh->end = fresh->reserved = fresh->capacity = swap->bytes;
    fresh->next_offset = swap->end_offset;
    fresh->trimmed = true;
    fresh->index = job->group.index;
    return fresh;
}

/* Under log->mutex: names and table change together for everybody who looks. */
static int
exchange(struct log *log, const struct clean_job *job, struct segment *fresh)
{
    size_t at, n = job->group.end - job->group.first;
    if (!find_sources(log, job, &at))
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "segments were removed meanwhile");
    int rc = take_names(log, fresh->base_offset);
    if (rc < 0)
        return rc;
    if (take_indexes(log, fresh->base_offset) < 0)
        index_reset(&fresh->index);
    fresh->closed_ms = log->segments[at + n - 1]->closed_ms;
    for (size_t i = 0; i < n; i++)
        segment_free(&log->segments[at + i]);
    log->segments[at] = fresh;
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
commit(struct log *log, const struct clean_job *job, const struct clean_swap *swap)
{
    struct log_cleaning *cleaning = &log->cleaning;
    size_t at;
    pthread_mutex_lock(&log->mutex);
    bool compact = log->options.rules.compact;
    bool same = compact && find_sources(log, job, &at) &&
                size_of(log, swap->base_offset, ".log.clean") == swap->bytes;
    if (same && cleaning->rewritten_offset < swap->end_offset)
        cleaning->rewritten_offset = swap->end_offset;
    /* Readers may meet holes from now on. */
    log_publish_settings(log);
    pthread_mutex_unlock(&log->mutex);
    if (!same)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND,
            compact ? "segments were removed meanwhile" : "it is to be compacted no more");
    cleaning->swap = *swap;
    int rc = put_file(log);
    if (rc < 0)
        cleaning->swap.base_offset = -1;
    return rc;
}

/* The first of the old files loses its name under log->mutex, for which requests wait. It is kept
 * open meanwhile, or one that is not in the trash would be freed there. */
static int
replace(struct log *log, const struct clean_job *job, struct segment *fresh)
{
    char name[CLEAN_FILE_BYTES];
    clean_file_name(name, fresh->base_offset, ".log");
    int old = openat(job->folder, name, O_RDONLY | O_CLOEXEC);
    trash_add(log, fresh->base_offset);
    pthread_mutex_lock(&log->mutex);
    int rc = exchange(log, job, fresh);
    pthread_mutex_unlock(&log->mutex);
    if (old >= 0)
        close(old);
    trash_tell(log);
    return rc;
}

int
clean_install(struct log *log, struct clean_job *job)
{
    const struct clean_group *group = &job->group;
    MUST(group->first < group->end && group->end <= job->source_count);
    struct clean_swap swap = {.base_offset = job->sources[group->first].base_offset,
        .end_offset = job->sources[group->end - 1].next_offset,
        .bytes = group->position};
    struct segment *fresh = new_segment(job, &swap);
    int rc = fresh ? commit(log, job, &swap) : err_no_memory();
    if (rc < 0) {
        segment_free(&fresh);
        clean_drop(log);
        return rc;
    }
    rc = sync_folder(log);
    if (rc == 0)
        rc = replace(log, job, fresh);
    if (rc == 0)
        return clean_finish(log);
    segment_free(&fresh);
    /* What is committed stays so: the next opening finishes it. */
    log->cleaning.stuck = true;
    return rc;
}
