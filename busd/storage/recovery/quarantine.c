/* SPDX-License-Identifier: Apache-2.0
 * Quarantine: data that recovery removes from a log is kept in *.cut files for inspection, for a
 * limited time.
 */
#include "base/array.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "storage/recovery/recovery.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    NAMES_MAX = 1000, /* quarantine files per segment */
    DAYS_MAX = 7,     /* older files are always deleted */
    DAYS_MIN = 1,     /* younger files are deleted only beyond FILES_LIMIT */
    FILES_MAX = 16,   /* beyond this or BYTES_MAX, the oldest are deleted */
    FILES_LIMIT = 64,
};

#define BYTES_MAX (INT64_C(1) << 30)
#define DAY_MS (INT64_C(24) * 3600 * 1000)

static const char suffix[] = ".cut";

/* Formats "<base>.log.cut", "<base>.log.2.cut", and so on. */
static void
quarantine_name(char name[FILES_NAME_BYTES_MAX], int64_t base_offset, int n)
{
    char end[FILES_NAME_BYTES_MAX / 2];
    if (n == 1)
        snprintf(end, sizeof end, ".log%s", suffix);
    else
        snprintf(end, sizeof end, ".log.%d%s", n, suffix);
    files_name(name, base_offset, end);
}

int
quarantine_path(const char *dir, int64_t base_offset, char **path)
{
    *path = NULL;
    for (int n = 1; n <= NAMES_MAX; n++) {
        char name[FILES_NAME_BYTES_MAX];
        quarantine_name(name, base_offset, n);
        *path = files_path(dir, name);
        if (!*path)
            return err_no_memory();
        if (access(*path, F_OK) < 0 && errno == ENOENT)
            return 0;
        free(*path);
        *path = NULL;
    }

    return err_set(BUS_ERR_LIMIT_REACHED,
        "too many quarantined files in %s; move the files that end in %s elsewhere", dir, suffix);
}

/* Returns true if the file was preallocated but never written to. */
static bool
is_empty(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool empty = fd >= 0 && lseek(fd, 0, SEEK_DATA) < 0 && errno == ENXIO;
    if (fd >= 0)
        close(fd);
    return empty;
}

int
quarantine_set_time(const struct log *log, const char *path)
{
    const struct timespec now = {.tv_sec = age_now(&log->manager->options.clock).now_ms / 1000};
    return utimensat(AT_FDCWD, path, (const struct timespec[2]){now, now}, 0) < 0
               ? err_sys(errno, "cannot set the modification time of %s", path)
               : 0;
}

int
quarantine_segment(const struct log *log, int64_t base_offset)
{
    const char *dir = log->dir;
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, ".log");
    char *to = NULL, *from = files_path(dir, name);
    int rc = from ? 0 : err_no_memory();

    if (rc == 0 && !is_empty(from)) {
        rc = quarantine_path(dir, base_offset, &to);
        if (rc == 0 && rename(from, to) < 0)
            rc = err_sys(errno, "cannot quarantine %s", from);
        if (rc == 0)
            rc = quarantine_set_time(log, to);
    }

    free(from);
    free(to);
    return rc < 0 ? rc : files_remove_segment(dir, base_offset);
}

/* ---- pruning --------------------------------------------------------------------------------- */

struct quarantined_file {
    char name[FILES_NAME_BYTES_MAX];
    int64_t bytes; /* allocated on disk */
    int64_t time_ms;
};

struct quarantined_files {
    struct quarantined_file *items; /* owned */
    size_t count, capacity;
};

static int
collect_file(void *context, int dir_fd, const char *name)
{
    struct quarantined_files *files = context;
    size_t length = strlen(name), end = strlen(suffix);
    struct stat status;
    if (length <= end || length >= FILES_NAME_BYTES_MAX ||
        strcmp(name + length - end, suffix) != 0 ||
        fstatat(dir_fd, name, &status, AT_SYMLINK_NOFOLLOW) < 0 || !S_ISREG(status.st_mode))
        return 0;

    if (!ARRAY_RESERVE(files->items, files->capacity, files->count + 1))
        return err_no_memory();
    struct quarantined_file *file = &files->items[files->count++];
    memcpy(file->name, name, length + 1);
    file->bytes = (int64_t)status.st_blocks * 512;
    file->time_ms =
        (int64_t)status.st_mtim.tv_sec * 1000 + (int64_t)status.st_mtim.tv_nsec / NS_PER_MS;
    return 0;
}

bool
quarantine_has_files(const char *dir)
{
    struct quarantined_files files = {0};
    (void)files_for_each(dir, collect_file, &files);
    free(files.items);
    return files.count > 0;
}

static int
newest_first(const void *a, const void *b)
{
    const struct quarantined_file *left = a, *right = b;
    return (left->time_ms < right->time_ms) - (left->time_ms > right->time_ms);
}

struct age_cutoffs {
    int64_t max_ms, min_ms; /* for DAYS_MAX and DAYS_MIN */
};

/* Returns true if a file must go, given the number and the total size of the newer files. */
static bool
should_delete(const struct quarantined_file *file, size_t newer, int64_t newer_bytes,
    const struct age_cutoffs *cutoffs)
{
    bool over_limit = newer >= FILES_MAX || newer_bytes + file->bytes > BYTES_MAX;
    return file->time_ms < cutoffs->max_ms || newer >= FILES_LIMIT ||
           (over_limit && file->time_ms < cutoffs->min_ms);
}

int
quarantine_prune(const char *dir, const struct age_clock *clock, int64_t *recent_ms)
{
    struct quarantined_files files = {0};
    const struct age_cutoffs cutoffs = {
        age_cutoff(clock, DAYS_MAX * DAY_MS), age_cutoff(clock, DAYS_MIN * DAY_MS)};

    int rc = files_for_each(dir, collect_file, &files);
    if (files.count > 1)
        qsort(files.items, files.count, sizeof *files.items, newest_first);

    int64_t bytes = 0;
    *recent_ms = 0;
    for (size_t i = 0; rc == 0 && i < files.count; i++) {
        const struct quarantined_file *file = &files.items[i];
        if (should_delete(file, i, bytes, &cutoffs)) {
            rc = files_remove(dir, file->name);
            if (rc == 0)
                trace(TRACE_NOTICE, "deleted quarantined file %s/%s (age or size limit reached)",
                    dir, file->name);
        }

        bytes += file->bytes;
        if (i == 0 && file->time_ms >= cutoffs.min_ms)
            *recent_ms = file->time_ms;
    }

    free(files.items);
    return rc;
}
