/* SPDX-License-Identifier: Apache-2.0
 * Retiring, recycling and freeing the segment files of a memory topic.
 */
#include "storage/segment/file_pool.h"

#include "base/array.h"
#include "base/trace.h"
#include "record/batch_header.h"
#include "shm/pin.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Files per call. A reader that pins every segment must not make each roll slower than the last. */
enum { EXAMINED_MAX = 16 };

static const char retired_prefix[] = "retired-";

/* Returns the path of a retired file, which the caller frees, or NULL if out of memory. */
static char *
retired_path(const char *dir, int64_t id)
{
    char name[FILES_NAME_BYTES_MAX];
    snprintf(name, sizeof name, "%s%" PRId64, retired_prefix, id);
    return files_path(dir, name);
}

void
file_pool_add(
    struct file_pool *pool, const char *dir, int64_t base_offset, const struct retired_file *file)
{
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, ".log");
    char *from = files_path(dir, name), *to = retired_path(dir, file->id);

    /* Link the file instead of renaming it. Idle clients release a segment when they find its name
     * unlinked, which the caller does next. */
    if (from && to && ARRAY_RESERVE(pool->files, pool->capacity, pool->count + 1) &&
        link(from, to) == 0)
        pool->files[pool->count++] = *file;

    free(from);
    free(to);
}

/*
 * Creates the file by which `busctl log` knows that old batches may follow the end of a segment;
 * see shmbus-format(7).
 */
static bool
mark_directory(const char *dir)
{
    char *path = files_path(dir, "recycled");
    int fd = path ? open(path, O_RDONLY | O_CREAT | O_CLOEXEC, 0600) : -1;
    free(path);
    return fd >= 0 && close(fd) == 0;
}

/*
 * Returns true if the file matches *wanted, and has been made ready to be a spare. Its size is
 * checked, because a writer may have changed it. Its first header is zeroed, because recovery takes
 * only a spare that starts with zeros as unused.
 */
static bool
prepare_for_reuse(int fd, const struct retired_file *file, const struct retired_file *wanted)
{
    if (file->capacity != wanted->capacity || file->allocated <= 0 ||
        file->allocated > wanted->allocated)
        return false;

    struct stat status;
    if (fstat(fd, &status) < 0 || status.st_size != file->allocated)
        return false;

    static const uint8_t zeros[BATCH_HEADER_BYTES];
    return pwrite(fd, zeros, sizeof zeros, 0) == (ssize_t)sizeof zeros;
}

/*
 * Removes the first file from the queue. Puts it back at the end if it is pinned, moves it to `to`
 * if that is not NULL and it matches *wanted, and otherwise frees it. Returns true if it was moved.
 */
static bool
examine_first(struct file_pool *pool, const char *dir, const char *to, struct retired_file *wanted)
{
    struct retired_file file = pool->files[0];
    memmove(pool->files, pool->files + 1, --pool->count * sizeof file);

    char *path = retired_path(dir, file.id);
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    bool moved = false;

    /* A file that exists but cannot be opened now is kept for later, like a pinned one. To free a
     * file takes a truncation, because clients without a pin still have it mapped. */
    if (fd < 0 ? !path || access(path, F_OK) == 0 : shm_is_pinned(fd)) {
        pool->files[pool->count++] = file;
    } else if (fd >= 0) {
        moved = to && prepare_for_reuse(fd, &file, wanted) && mark_directory(dir) &&
                rename(path, to) == 0;
        if (moved)
            *wanted = file;
        else if (unlink(path) < 0 || ftruncate(fd, 0) < 0)
            trace(TRACE_WARNING, "cannot free %s: %s", path, strerror(errno));
    }

    if (fd >= 0)
        close(fd);
    free(path);
    return moved;
}

bool
file_pool_take(struct file_pool *pool, const char *dir, const char *path, struct retired_file *file)
{
    for (size_t n = pool->count < EXAMINED_MAX ? pool->count : EXAMINED_MAX; n > 0; n--)
        if (examine_first(pool, dir, path, file))
            return true;
    return false;
}

void
file_pool_shrink(struct file_pool *pool, const char *dir)
{
    (void)file_pool_take(pool, dir, NULL, NULL);
}

static int
unlink_if_retired(void *context, int dir_fd, const char *name)
{
    (void)context;
    if (strncmp(name, retired_prefix, sizeof retired_prefix - 1) == 0)
        (void)unlinkat(dir_fd, name, 0);
    return 0;
}

void
file_pool_clear(struct file_pool *pool, const char *dir)
{
    if (dir)
        (void)files_for_each(dir, unlink_if_retired, NULL);
    free(pool->files);
    *pool = (struct file_pool){0};
}
