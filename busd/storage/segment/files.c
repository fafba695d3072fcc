/* SPDX-License-Identifier: Apache-2.0
 * File operations in a partition directory.
 */
#include "storage/segment/files.h"

#include "base/array.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/math.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    BASE_DIGITS = 20,
};

int
files_limit(void)
{
    struct rlimit files;
    MUST(getrlimit(RLIMIT_NOFILE, &files) == 0);
    return files.rlim_cur < INT32_MAX ? (int)files.rlim_cur : INT32_MAX;
}

/* The kernel allocates the lowest free number, so `fd` shows how many descriptors are in use. */
bool
files_may_keep(int fd)
{
    return fd < files_limit() / 3;
}

bool
files_are_scarce(int fd)
{
    int threshold = files_limit() / 4 * 3;
    if (fd < threshold)
        return false;

    /* Descriptors may have been closed since `fd` was opened, so find the lowest free one now. */
    int lowest_free = fcntl(fd, F_DUPFD_CLOEXEC, 0);
    if (lowest_free >= 0)
        close(lowest_free);
    return lowest_free < 0 || lowest_free >= threshold;
}

int
log_file_open(const char *path, struct log_file **file)
{
    struct log_file *new_file = malloc(sizeof *new_file);
    if (!new_file)
        return err_no_memory();

    atomic_init(&new_file->references, 1);
    new_file->fd = open(path, O_RDONLY | O_CLOEXEC);
    if (new_file->fd < 0) {
        int rc = err_sys(errno, "cannot open %s", path);
        free(new_file);
        return rc;
    }

    *file = new_file;
    return 0;
}

struct log_file *
log_file_ref(struct log_file *file)
{
    /* Relaxed: the caller already holds a reference. */
    atomic_fetch_add_explicit(&file->references, 1, memory_order_relaxed);
    return file;
}

void
log_file_unref(struct log_file **file)
{
    struct log_file *old = *file;
    *file = NULL;
    /* Acq_rel: pairs with the decrements of other threads, so that their use precedes the close. */
    if (!old || atomic_fetch_sub_explicit(&old->references, 1, memory_order_acq_rel) > 1)
        return;
    close(old->fd);
    free(old);
}

void
files_name(char name[FILES_NAME_BYTES_MAX], int64_t base_offset, const char *suffix)
{
    MUST(base_offset >= 0);
    int n =
        snprintf(name, FILES_NAME_BYTES_MAX, "%0*" PRId64 "%s", BASE_DIGITS, base_offset, suffix);
    MUST(n > 0 && n < FILES_NAME_BYTES_MAX);
}

void
files_spare_name(char name[FILES_NAME_BYTES_MAX], int64_t n)
{
    MUST(n >= 0);
    int bytes = snprintf(name, FILES_NAME_BYTES_MAX, "spare-%" PRId64 ".log", n);
    MUST(bytes > 0 && bytes < FILES_NAME_BYTES_MAX);
}

char *
files_path(const char *dir, const char *name)
{
    char *path;
    return asprintf(&path, "%s/%s", dir, name) < 0 ? NULL : path;
}

int
files_create_dir(const char *path)
{
    if (mkdir(path, 0700) == 0)
        return 0;
    if (errno != EEXIST)
        return err_sys(errno, "cannot create directory %s", path);

    struct stat status;
    if (stat(path, &status) < 0)
        return err_sys(errno, "cannot stat %s", path);
    if (!S_ISDIR(status.st_mode))
        return err_sys(ENOTDIR, "cannot use %s as a directory", path);
    return 0;
}

int
files_make_dir(const char *path)
{
    int rc = files_create_dir(path);
    /* Even if the directory exists: an earlier call may have failed or crashed before the flush. */
    return rc < 0 ? rc : file_sync_parent(path);
}

/* Parses a decimal number of exactly `digits` digits (any length if 0) followed by `suffix`. */
static bool
parse_number(const char *text, int digits, const char *suffix, int64_t *number)
{
    int64_t value = 0;
    int count = 0;
    for (; *text >= '0' && *text <= '9'; text++, count++) {
        int digit = *text - '0';
        if (value > (INT64_MAX - digit) / 10)
            return false;
        value = value * 10 + digit;
    }

    if (count == 0 || (digits > 0 && count != digits) || strcmp(text, suffix) != 0)
        return false;
    *number = value;
    return true;
}

enum files_kind
files_parse_name(const char *name, int64_t *number)
{
    if (parse_number(name, BASE_DIGITS, ".log", number))
        return FILES_LOG;
    if (parse_number(name, BASE_DIGITS, ".index", number) ||
        parse_number(name, BASE_DIGITS, ".timeindex", number))
        return FILES_INDEX;
    if (strncmp(name, "spare-", 6) == 0 && parse_number(name + 6, 0, ".log", number))
        return FILES_SPARE;
    return FILES_OTHER;
}

static int
compare_entries(const void *a, const void *b)
{
    const struct files_entry *left = a, *right = b;
    if (left->spare != right->spare)
        return left->spare ? 1 : -1;
    return (left->number > right->number) - (left->number < right->number);
}

static int
list_add(struct files_list *list, int dir_fd, const char *name)
{
    int64_t number;
    enum files_kind kind = files_parse_name(name, &number);
    struct stat status;
    if (kind != FILES_LOG && kind != FILES_SPARE)
        return 0;

    if (fstatat(dir_fd, name, &status, AT_SYMLINK_NOFOLLOW) < 0)
        return err_sys(errno, "cannot stat %s", name);
    if (!S_ISREG(status.st_mode))
        return err_set(BUS_ERR_SYSTEM, "%s is not a regular file", name);

    if (!ARRAY_RESERVE(list->entries, list->capacity, list->count + 1))
        return err_no_memory();
    list->entries[list->count++] = (struct files_entry){
        .number = number, .bytes = status.st_size, .spare = kind == FILES_SPARE};
    return 0;
}

int
files_for_each(
    const char *dir, int (*visit)(void *context, int dir_fd, const char *name), void *context)
{
    DIR *stream = opendir(dir);
    if (!stream)
        return err_sys(errno, "cannot open directory %s", dir);

    int rc = 0;
    while (rc == 0) {
        errno = 0;
        struct dirent *entry = readdir(stream);
        if (!entry) {
            if (errno != 0)
                rc = err_sys(errno, "cannot read directory %s", dir);
            break;
        }
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0)
            rc = visit(context, dirfd(stream), entry->d_name);
    }

    closedir(stream);
    return rc;
}

static int
visit_segment(void *context, int dir_fd, const char *name)
{
    return list_add(context, dir_fd, name);
}

static bool
has_segment(const struct files_list *list, int64_t base_offset)
{
    for (size_t i = 0; i < list->count; i++)
        if (!list->entries[i].spare && list->entries[i].number == base_offset)
            return true;
    return false;
}

static int
visit_orphan(void *context, int dir_fd, const char *name)
{
    int64_t number;
    if (files_parse_name(name, &number) != FILES_INDEX || has_segment(context, number))
        return 0;
    if (unlinkat(dir_fd, name, 0) < 0 && errno != ENOENT)
        return err_sys(errno, "cannot delete %s", name);
    return 0;
}

int
files_list_read(const char *dir, struct files_list *list)
{
    *list = (struct files_list){0};
    int rc = files_for_each(dir, visit_segment, list);
    if (rc == 0)
        rc = files_for_each(dir, visit_orphan, list);
    if (rc < 0) {
        files_list_fini(list);
        return err_prefix(rc, "%s", dir);
    }

    if (list->count > 1)
        qsort(list->entries, list->count, sizeof *list->entries, compare_entries);
    return 0;
}

void
files_list_fini(struct files_list *list)
{
    free(list->entries);
    *list = (struct files_list){0};
}

int64_t
files_round_up(int64_t bytes)
{
    return (bytes + FILES_BLOCK_BYTES - 1) & -FILES_BLOCK_BYTES;
}

static int64_t
round_up_to_page(int64_t position)
{
    return (position + getpagesize() - 1) & -(int64_t)getpagesize();
}

/*
 * The first store to a mapped page needs disk blocks for all of that page up to the end of the
 * file, and raises SIGBUS if the disk is full. So this also allocates the rest of the last page,
 * which may be a hole, without making the file longer than `to`. Returns as fallocate() does.
 */
static int
allocate_pages(int fd, int64_t from, int64_t to)
{
    struct stat status;
    if (fstat(fd, &status) < 0)
        return -1;

    to = max_i64(to, min_i64(round_up_to_page(to), status.st_size));
    return fallocate(fd, 0, from, to - from);
}

/*
 * Returns the size to try after `bytes` did not fit: half, but at least the minimum. Returns 0 if
 * the minimum has already been tried.
 */
static int64_t
next_smaller_size(const struct prealloc_request *request, int64_t bytes)
{
    MUST(bytes > 0);
    int64_t half = bytes / 2 & -FILES_BLOCK_BYTES;
    int64_t min = files_round_up(request->min - request->current);
    if (min < FILES_PREALLOC_MIN)
        min = FILES_PREALLOC_MIN;

    if (bytes <= min)
        return 0;
    return half > min ? half : min;
}

static int
preallocate(int fd, const struct prealloc_request *request, int64_t *allocated, bool *full)
{
    int64_t bytes = request->target - request->current;
    *allocated = request->current;
    *full = false;

    while (bytes > 0) {
        if (allocate_pages(fd, request->current, request->current + bytes) == 0) {
            *allocated = request->current + bytes;
            return 0;
        }

        if (errno == EINTR)
            continue;
        if (errno != ENOSPC && errno != EDQUOT)
            return err_sys(errno, "cannot preallocate %" PRId64 " bytes", bytes);
        *full = true;
        bytes = next_smaller_size(request, bytes);
    }
    return 0;
}

int
files_preallocate(int fd, const struct prealloc_request *request, int64_t *allocated, bool *full)
{
    int rc = preallocate(fd, request, allocated, full);
    if (rc == 0 && *full)
        /* After a failed fallocate(), ext4 leaves the remaining free space allocated to the file.
         * Release it. If that fails, the next preallocation uses those blocks. */
        (void)files_release(fd, *allocated, request->target);
    return rc;
}

int
files_punch_hole(int fd, int64_t from, int64_t to)
{
    MUST(from >= 0);
    if (to > from && fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, from, to - from) < 0)
        return err_sys(errno, "cannot deallocate %" PRId64 " bytes", to - from);
    return 0;
}

int
files_release(int fd, int64_t from, int64_t to)
{
    return files_punch_hole(fd, round_up_to_page(from), to);
}

int
files_remove(const char *dir, const char *name)
{
    char *path = files_path(dir, name);
    if (!path)
        return err_no_memory();

    int rc = 0;
    if (unlink(path) < 0 && errno != ENOENT)
        rc = err_sys(errno, "cannot delete %s", path);
    free(path);
    return rc;
}

int
files_remove_indexes(const char *dir, int64_t base_offset)
{
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, ".index");
    int rc = files_remove(dir, name);
    files_name(name, base_offset, ".timeindex");
    return rc < 0 ? rc : files_remove(dir, name);
}

int
files_remove_segment(const char *dir, int64_t base_offset)
{
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, ".log");
    int rc = files_remove(dir, name);
    return rc < 0 ? rc : files_remove_indexes(dir, base_offset);
}

static int
visit_unlink(void *context, int dir_fd, const char *name)
{
    (void)context;
    MUST(dir_fd >= 0);
    if (unlinkat(dir_fd, name, 0) < 0 && errno != ENOENT)
        return err_sys(errno, "cannot delete %s", name);
    return 0;
}

int
files_remove_dir(const char *path)
{
    struct stat status;
    if (lstat(path, &status) < 0)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot stat %s", path);
    if (!S_ISDIR(status.st_mode))
        return unlink(path) < 0 ? err_sys(errno, "cannot delete %s", path) : 0;

    int rc = files_for_each(path, visit_unlink, NULL);
    if (rc == 0 && rmdir(path) < 0 && errno != ENOENT)
        rc = err_sys(errno, "cannot delete the directory");
    return err_prefix(rc, "%s", path);
}

/* ---- locks and leases ------------------------------------------------------------------------ */

enum {
    LOCK_TRIES = 100,
    LOCK_PAUSE_NS = 5 * 1000000,
};

int
files_lock(int fd)
{
    for (int tries = 1; flock(fd, LOCK_EX | LOCK_NB) < 0; tries++) {
        if (errno != EWOULDBLOCK || tries == LOCK_TRIES)
            return -1;
        struct timespec pause = {.tv_nsec = LOCK_PAUSE_NS};
        nanosleep(&pause, NULL);
    }
    return 0;
}

/*
 * The kernel grants a write lease only if the file is not open or mapped elsewhere; see fcntl(2).
 */
enum files_use
files_check_use(int fd)
{
    /* Opening the file during the lease sends us a signal. The default, SIGIO, would kill busd. */
    if (fcntl(fd, F_SETSIG, SIGURG) < 0 || fcntl(fd, F_SETLEASE, F_WRLCK) < 0)
        return errno == EAGAIN ? FILES_USE_OPEN : FILES_USE_UNKNOWN;
    (void)fcntl(fd, F_SETLEASE, F_UNLCK);
    return FILES_USE_NONE;
}

bool
files_in_use(int dir_fd, const char *name)
{
    int fd = openat(dir_fd, name, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return errno != ENOENT;

    bool in_use = files_check_use(fd) != FILES_USE_NONE;
    close(fd);
    return in_use;
}
