/* SPDX-License-Identifier: Apache-2.0
 * The trash directory: adding deleted segments, and freeing them in small steps. Also removes the
 * directories of deleted partitions.
 */
#include "storage/log/trash.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "base/trace.h"
#include "storage/log/log_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    FREE_GIB_MIN = 3,      /* more than the cleaner needs for the largest segment */
    PASS_MS = 100,         /* start no new file after this; topic deletions may be waiting */
    IN_USE_RETRY_MS = 250, /* recheck interval for a file that is still open */
    RETRY_MS = 5000,       /* retry interval after an error */
};

/* ---- adding files ---------------------------------------------------------------------------- */

static bool
has_free_space(int dir)
{
    struct statvfs disk;
    return fstatvfs(dir, &disk) == 0 && (disk.f_bavail * disk.f_frsize) >> 30 >= FREE_GIB_MIN;
}

/* The inode number serves as a unique name. */
static bool
link_into_trash(int trash, const char *path)
{
    struct stat status;
    char name[FILES_NAME_BYTES_MAX];
    if (lstat(path, &status) < 0)
        return false;

    snprintf(name, sizeof name, "%ju", (uintmax_t)status.st_ino);
    return linkat(AT_FDCWD, path, trash, name, 0) == 0 || errno == EEXIST;
}

static bool
try_add(const struct log_manager *manager, const char *path)
{
    (void)mkdir(manager->trash_dir, 0700);
    int trash = open(manager->trash_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (trash < 0)
        return false;

    bool added = has_free_space(trash) && link_into_trash(trash, path);
    close(trash);
    return added;
}

static bool
is_near_limit(const struct log *log)
{
    if (!log->space)
        return false;

    struct space_status status = space_read(log->space);
    return space_is_short(&status) ||
           (status.is_limited && status.available < (int64_t)FREE_GIB_MIN << 30);
}

void
trash_add_file(const struct log *log, const char *name)
{
    bool is_needed = log->in_memory || is_near_limit(log);
    char *path = is_needed ? NULL : files_path(log->dir, name);
    if (path)
        (void)try_add(log->manager, path);
    free(path);
}

void
trash_add(const struct log *log, int64_t base_offset)
{
    MUST_HOLD(&log->maintenance_lock);

    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, ".log");
    trash_add_file(log, name);
}

void
trash_wake_deleter(const struct log *log)
{
    const struct log_manager_options *options = &log->manager->options;
    if (options->wake_deleter)
        options->wake_deleter(options->context);
}

/* ---- freeing files --------------------------------------------------------------------------- */

/*
 * Works like files_check_use(). A file with another name counts as open: it may still be in its
 * log.
 */
static enum files_use
check_file_use(int fd, const struct stat *status)
{
    return status->st_nlink > 1 ? FILES_USE_OPEN : files_check_use(fd);
}

/*
 * Returns true if the file entered the trash less than the timeout ago; unlinking its original name
 * has set its ctime. A wrong wall clock harms no reader, since an open file is only unlinked, and
 * never truncated.
 */
static bool
is_recent(const struct log_manager *manager, const struct stat *status)
{
    int64_t changed_ms = (int64_t)status->st_ctime * 1000;
    return llabs(clock_wall_ms() - changed_ms) < manager->trash_timeout_ms;
}

static bool
is_stopping(const struct log_manager *manager)
{
    /* Relaxed: the flag guards no other data. */
    return atomic_load_explicit(&manager->stopping, memory_order_relaxed);
}

/*
 * Returns the size of the largest folio: 2 MiB with 4 KiB pages. Truncating inside a folio would
 * zero the rest of it, which sendfile() may still have queued on a socket.
 */
static off_t
chunk_bytes(void)
{
    off_t page = sysconf(_SC_PAGESIZE);
    return page * (page / 8);
}

/*
 * Truncates a file in chunks, so that the disk serves others in between. Returns false on shutdown;
 * the next run continues. Uses the block count rather than the size, since any writer can extend a
 * segment into a sparse file of a terabyte.
 */
static bool
truncate_in_chunks(const struct log_manager *manager, int fd, const struct stat *status)
{
    off_t chunk = chunk_bytes();
    for (off_t chunks = (status->st_blocks * 512 - 1) / chunk; chunks > 0; chunks--) {
        if (is_stopping(manager))
            return false;
        if (ftruncate(fd, chunks * chunk) < 0)
            break;
    }
    return true;
}

/* Frees as much of a file as is safe. Returns true if it should be unlinked now. */
static bool
release_file(const struct log_manager *manager, int trash, const char *name)
{
    struct stat status;
    int fd = openat(trash, name, O_WRONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return true;

    /* Truncating a file would destroy the records that a reader has mapped, so it needs proof that
     * the file is unused. Unlinking is always safe, but makes the last reader free the file, so an
     * open file gets some time to be closed. */
    enum files_use use = fstat(fd, &status) == 0 ? check_file_use(fd, &status) : FILES_USE_UNKNOWN;
    bool unlink_now = use != FILES_USE_OPEN || !is_recent(manager, &status);
    if (use == FILES_USE_NONE)
        unlink_now = truncate_in_chunks(manager, fd, &status);
    close(fd);
    return unlink_now;
}

struct pass {
    const struct log_manager *manager;
    int64_t until_ms;
    bool files_remain; /* some file must be checked again */
    int error;         /* the last error; it does not stop the pass */
};

enum { PASS_TIMED_OUT = 1 };

static int
visit_trash_file(void *context, int trash, const char *name)
{
    struct pass *pass = context;

    /* busd names its files here by their inode numbers, and must not delete any other. */
    if (name[strspn(name, "0123456789")] != '\0')
        return 0;

    if (!release_file(pass->manager, trash, name)) {
        pass->files_remain = true;
        return 0;
    }

    int rc = files_remove(pass->manager->trash_dir, name);
    if (rc < 0)
        pass->error = rc;
    return rc == 0 && clock_mono_ms() >= pass->until_ms ? PASS_TIMED_OUT : 0;
}

int
log_manager_empty_trash(struct log_manager *manager, int64_t *retry_ms)
{
    struct pass pass = {.manager = manager, .until_ms = clock_mono_ms() + PASS_MS};
    int rc = access(manager->trash_dir, F_OK) == 0
                 ? files_for_each(manager->trash_dir, visit_trash_file, &pass)
                 : 0;

    if (rc == PASS_TIMED_OUT)
        *retry_ms = 0;
    else if (pass.files_remain)
        *retry_ms = IN_USE_RETRY_MS;
    else
        *retry_ms = rc < 0 || pass.error < 0 ? RETRY_MS : -1;
    return rc < 0 ? rc : pass.error;
}

/* ---- deleted partitions ---------------------------------------------------------------------- */

/* Returns true for the name of a file that busd makes in a partition; see shmbus-format(7). */
static bool
is_partition_file(const char *name)
{
    static const char *const patterns[] = {"partition.metadata", "writers.lock", "control-page",
        "leader-epoch-checkpoint", "cleaner-checkpoint", "transaction-checkpoint",
        "recovery-checkpoint", "producer-snapshot", "start-offset", "ages", "aborted.txnindex",
        "recycled", "retired-[0-9]*", "[0-9]*.clean", "[0-9]*.cut"};

    /* A crash may have left the temporary file of a replacement. */
    char stem[NAME_MAX + 1];
    snprintf(stem, sizeof stem, "%s", name);
    char *suffix = strrchr(stem, '.');
    if (suffix && strcmp(suffix, ".new") == 0)
        *suffix = '\0';

    for (size_t i = 0; i < sizeof patterns / sizeof *patterns; i++)
        if (fnmatch(patterns[i], stem, 0) == 0)
            return true;

    int64_t number;
    return files_parse_name(stem, &number) != FILES_OTHER;
}

static int
remove_partition_file(void *context, int dir, const char *name)
{
    const char *path = context;
    if (is_partition_file(name) && unlinkat(dir, name, 0) < 0 && errno != ENOENT && errno != EISDIR)
        return err_sys(errno, "cannot delete %s/%s", path, name);
    return 0;
}

/* The topic may be created and deleted again, so the inode number makes the new name unique. */
static int
keep_foreign_files(const struct log_manager *manager, const char *path, ino_t inode)
{
    char *to;
    const char *name = strrchr(path, '/') + 1;
    if (asprintf(&to, "%s/%.200s.%ju", manager->stray_dir, name, (uintmax_t)inode) < 0)
        return err_no_memory();

    int rc = files_make_dir(manager->stray_dir);
    if (rc == 0 && rename(path, to) < 0)
        rc = err_sys(errno, "cannot rename %s to %s", path, to);
    if (rc == 0)
        trace(TRACE_WARNING,
            "%s: the directory of this deleted partition had files that busd has not made; moved "
            "them to %s, which you can delete if they are not needed",
            name, to);

    free(to);
    return rc;
}

int
trash_remove_partition(const struct log_manager *manager, const char *path)
{
    struct stat status;
    if (lstat(path, &status) < 0 || !S_ISDIR(status.st_mode))
        return files_remove_dir(path);

    int rc = files_for_each(path, remove_partition_file, (void *)path);
    if (rc < 0 || rmdir(path) == 0 || errno == ENOENT)
        return rc;
    if (errno != ENOTEMPTY && errno != EEXIST)
        return err_sys(errno, "cannot delete the directory %s", path);

    /* If the directory stayed here, the deletion would never end, and the name of the topic could
     * not be used again. */
    return keep_foreign_files(manager, path, status.st_ino);
}

static int
remove_unless_metadata(void *context, int dir, const char *name)
{
    return strcmp(name, "partition.metadata") == 0 ? 0 : remove_partition_file(context, dir, name);
}

int
trash_remove_partition_in_place(const struct log_manager *manager, const char *path)
{
    /* The file with the topic id goes last. Without it, a new topic of the same name could adopt
     * the segments that a crash has left. */
    int rc = files_for_each(path, remove_unless_metadata, (void *)path);
    if (rc == 0)
        rc = file_sync_dir(path);
    return rc < 0 ? rc : trash_remove_partition(manager, path);
}
