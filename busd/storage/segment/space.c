/* SPDX-License-Identifier: Apache-2.0
 * Measures the data directory, and grants preallocations.
 *
 * The use is measured, not counted. A preallocation is added at once, but only a scan subtracts, so
 * no code that deletes a file can forget to report it. See docs/design/storage.md.
 */
#include "storage/segment/space.h"

#include "base/clock.h"
#include "base/disk.h"
#include "base/err.h"
#include "base/math.h"
#include "storage/segment/files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    MIB = 1 << 20,
    LIMIT_BYTES_MIN = 16 * MIB,
    PARTITION_DEPTH = 2, /* <data>/topics/<partition> */
    SCAN_DEPTH_MAX = 4,  /* ends a loop of symbolic links */
    SAMPLE_INTERVAL_MS = 3600 * 1000,
    SAMPLE_AGE_MS_MIN = 60 * 1000,
};

static const int64_t unlimited_bytes = INT64_C(1) << 60;

int
space_init(struct space *space, const char *data_dir, const char *topics_dir)
{
    struct stat status;
    if (stat(topics_dir, &status) < 0)
        return err_sys(errno, "cannot access %s", topics_dir);

    *space = (struct space){.data_dir = data_dir,
        .topics_dir = topics_dir,
        .device = status.st_dev,
        .scanned_bytes = -1};
    pthread_mutex_init(&space->mutex, NULL);

    /* Until the first scan, the capacity is the whole file system. That is good enough to start
     * with, unless the reserve for it would reject writers. */
    struct space_status first = space_read(space);
    if (space_is_short(&first)) {
        space_scan(space, NULL, NULL);
        (void)space_read(space);
    }
    return 0;
}

void
space_fini(struct space *space)
{
    if (space->data_dir)
        pthread_mutex_destroy(&space->mutex);
}

void
space_set_limit(struct space *space, int64_t max_bytes)
{
    max_bytes = max_bytes > 0 ? max_i64(max_bytes, LIMIT_BYTES_MIN) : 0;

    pthread_mutex_lock(&space->mutex);
    /* Samples from before a change of the limit would distort the rate of growth. */
    if (max_bytes != space->max_bytes)
        space->older = space->newer = (struct space_sample){0};
    space->max_bytes = max_bytes;
    bool needs_scan = max_bytes > 0 && space->scanned_bytes < 0;
    pthread_mutex_unlock(&space->mutex);

    if (needs_scan)
        space_scan(space, NULL, NULL);
    (void)space_read(space);
}

bool
space_add_log(struct space *space, const char *dir)
{
    struct stat status;
    if (stat(dir, &status) == 0 && status.st_dev != space->device)
        return false;

    pthread_mutex_lock(&space->mutex);
    space->open_logs++;
    pthread_mutex_unlock(&space->mutex);
    return true;
}

void
space_remove_log(struct space *space)
{
    pthread_mutex_lock(&space->mutex);
    space->open_logs--;
    pthread_mutex_unlock(&space->mutex);
}

/* ---- measuring ------------------------------------------------------------------------------- */

struct scan {
    dev_t device;
    void (*yield)(void *context);
    void *context;
    int64_t bytes, logs;
    bool is_incomplete;
};

static DIR *
open_directory(int parent, const char *name)
{
    /* A new access time would be a write to the disk. Only the owner may prevent it. */
    int fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOATIME);
    if (fd < 0 && errno == EPERM)
        fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    DIR *dir = fd < 0 ? NULL : fdopendir(fd);
    if (fd >= 0 && !dir)
        close(fd);
    return dir;
}

static void
scan_directory(struct scan *scan, int parent, const char *name, int depth)
{
    DIR *dir = open_directory(parent, name);
    if (!dir) {
        /* The directory was just deleted, or is not busd's, such as lost+found. */
        scan->is_incomplete |= errno != ENOENT && errno != EACCES;
        return;
    }

    scan->logs += depth == PARTITION_DEPTH;
    for (const struct dirent *entry; (entry = readdir(dir));) {
        struct stat status;
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0 ||
            fstatat(dirfd(dir), entry->d_name, &status, 0) < 0)
            continue;

        scan->bytes += (int64_t)status.st_blocks * 512;
        if (S_ISDIR(status.st_mode) && status.st_dev == scan->device && depth < SCAN_DEPTH_MAX)
            scan_directory(scan, dirfd(dir), entry->d_name, depth + 1);
    }
    closedir(dir);

    if (scan->yield)
        scan->yield(scan->context);
}

void
space_scan(struct space *space, void (*yield)(void *context), void *context)
{
    struct scan scan = {.device = space->device, .yield = yield, .context = context};

    /* The scan may miss what is preallocated while it runs, so only the bytes up to now count as
     * covered. */
    pthread_mutex_lock(&space->mutex);
    int64_t covered = space->unscanned_bytes;
    pthread_mutex_unlock(&space->mutex);

    scan_directory(&scan, AT_FDCWD, space->data_dir, 0);

    pthread_mutex_lock(&space->mutex);
    /* An incomplete scan, as when descriptors have run out, finds too little. Accepting it would
     * let writers pass data.max.bytes, so it may only raise the figure. */
    if (!scan.is_incomplete || scan.bytes > space->scanned_bytes + covered) {
        space->scanned_bytes = scan.bytes;
        space->unscanned_bytes = max_i64(space->unscanned_bytes - covered, 0);
        space->stored_logs = scan.logs;
    }
    pthread_mutex_unlock(&space->mutex);
}

static int64_t
time_until_full_ms(struct space_sample sample, int64_t available)
{
    int64_t age_ms = clock_mono_ms() - sample.time_ms;
    if (available <= 0)
        return 0;
    if (sample.time_ms == 0 || age_ms < SAMPLE_AGE_MS_MIN || sample.available <= available)
        return -1;

    double ms = (double)available / (double)(sample.available - available) * (double)age_ms;
    return ms < (double)(INT64_MAX / 2) ? (int64_t)ms : -1;
}

struct space_status
space_read(struct space *space)
{
    struct space_status status = {.free = unlimited_bytes, .capacity = unlimited_bytes};
    struct statvfs fs;
    /* A tmpfs without a limit has no blocks. */
    if (statvfs(space->topics_dir, &fs) == 0 && fs.f_blocks > 0) {
        status.free = (int64_t)fs.f_bavail * (int64_t)fs.f_frsize;
        status.capacity = (int64_t)fs.f_blocks * (int64_t)fs.f_frsize;
    }

    pthread_mutex_lock(&space->mutex);
    status.unscanned = space->unscanned_bytes;
    status.used = max_i64(space->scanned_bytes, 0) + status.unscanned;
    /* What other programs occupy is not part of the capacity. */
    if (space->scanned_bytes >= 0)
        status.capacity = min_i64(status.capacity, status.used + status.free);
    status.is_limited = space->max_bytes > 0 && space->max_bytes <= status.capacity;
    if (status.is_limited)
        status.capacity = space->max_bytes;
    space->capacity = status.capacity;
    struct space_sample sample = space->older;
    pthread_mutex_unlock(&space->mutex);

    status.reserve = disk_reserve_bytes(status.capacity);
    status.available =
        (status.is_limited ? status.capacity - status.used : status.free) - status.reserve;
    status.full_in_ms = time_until_full_ms(sample, status.available);
    return status;
}

void
space_add_sample(struct space *space, const struct space_status *status, int64_t now_ms)
{
    struct space_sample sample = {now_ms, status->available};
    pthread_mutex_lock(&space->mutex);
    if (space->newer.time_ms == 0) {
        space->older = space->newer = sample;
    } else if (now_ms - space->newer.time_ms >= SAMPLE_INTERVAL_MS) {
        space->older = space->newer;
        space->newer = sample;
    }
    pthread_mutex_unlock(&space->mutex);
}

int64_t
space_capacity(struct space *space, int64_t *logs)
{
    pthread_mutex_lock(&space->mutex);
    int64_t capacity = space->capacity;
    *logs = max_i64(max_i64(space->open_logs, space->stored_logs), 1);
    pthread_mutex_unlock(&space->mutex);
    return capacity;
}

/* ---- granting -------------------------------------------------------------------------------- */

static int64_t
available_for(const struct space_status *status, enum space_use use)
{
    /* A lowered limit or another program may have taken the reserve, and consumers must still
     * commit. So progress may use whatever the file system has free. Compaction keeps the state log
     * small, and only the space for that compaction must remain. */
    if (use == SPACE_PROGRESS)
        return status->free - min_i64(status->reserve / 16, MIB);
    return status->available + (use == SPACE_DERIVED ? status->reserve / 4 : 0);
}

void
space_update_reserve_file(struct space *space, bool is_needed)
{
    struct space_status status = space_read(space);
    int64_t bytes = min_i64(status.reserve / 8, 2 * MIB);
    char *path = files_path(space->data_dir, "reserve");

    /* Free the file when a writer needs its space. Create it only while the reserve is almost
     * untouched, so that it does not take that space right back. */
    if (path && is_needed && status.free < bytes) {
        (void)unlink(path);
    } else if (path && status.available > -bytes / 4) {
        int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        if (fd >= 0 && fallocate(fd, 0, 0, bytes) < 0)
            (void)unlink(path);
        if (fd >= 0)
            close(fd);
    }

    free(path);
}

int64_t
space_grant(
    const struct space_status *status, enum space_use use, const struct prealloc_request *request)
{
    if (request->min - request->current > available_for(status, use))
        return request->current;

    /* Only the minimum may come from the reserve. The remainder is not needed yet, so it gets at
     * most half of what is available, which leaves some for the other logs. */
    int64_t size = (request->current + max_i64(status->available, 0) / 2) & -FILES_BLOCK_BYTES;
    return max_i64(min_i64(max_i64(size, request->min), request->target), request->current);
}

int
space_preallocate(struct space *space, enum space_use use, int fd,
    const struct prealloc_request *request, int64_t *allocated, bool *full)
{
    if (!space || request->target <= request->current)
        return files_preallocate(fd, request, allocated, full);

    struct space_status status = space_read(space);
    struct prealloc_request granted = *request;
    granted.target = space_grant(&status, use, request);

    int rc = files_preallocate(fd, &granted, allocated, full);
    *full |= granted.target < request->target;

    pthread_mutex_lock(&space->mutex);
    space->unscanned_bytes += *allocated - request->current;
    pthread_mutex_unlock(&space->mutex);
    return rc;
}
