/* SPDX-License-Identifier: Apache-2.0
 * Measures the data directory, and grants preallocations.
 *
 * The use is measured, not counted. A preallocation is added at once, but only a scan subtracts, so
 * no code that deletes a file can forget to report it. See docs/design/storage.md.
 */
#include "storage/segment/space.h"

#include "base/check.h"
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
        .scanned_bytes = -1,
        .baseline_bytes = -1};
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

    int fd = dirfd(dir);
    MUST(fd >= 0);

    scan->logs += depth == PARTITION_DEPTH;
    for (const struct dirent *entry; (entry = readdir(dir));) {
        struct stat status;
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0 ||
            fstatat(fd, entry->d_name, &status, 0) < 0)
            continue;

        scan->bytes += (int64_t)status.st_blocks * 512;
        if (S_ISDIR(status.st_mode) && status.st_dev == scan->device && depth < SCAN_DEPTH_MAX)
            scan_directory(scan, fd, entry->d_name, depth + 1);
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

/*
 * A lowered limit or another program can take the whole reserve at once, and deleting keys must
 * still work then. So only the growth past a baseline counts as taken from the reserve. That is the
 * lowest use since producers last had space. Sets status->overdraft to the remaining deficit.
 * Requires space->mutex.
 */
static void
update_overdraft(struct space *space, struct space_status *status)
{
    if (space->scanned_bytes < 0)
        return;

    /* A restart must not grant the reserve again. So the first reading attributes a deficit to
     * earlier grants, unless it is larger than they can be. */
    int64_t deficit = max_i64(-status->available, 0);
    if (space->baseline_bytes < 0 && deficit <= status->reserve / 2)
        space->baseline_bytes = max_i64(status->used - deficit, 0);
    else if (space->baseline_bytes < 0 || deficit == 0 || status->used < space->baseline_bytes)
        space->baseline_bytes = status->used;

    status->overdraft = max_i64(deficit - (status->used - space->baseline_bytes), 0);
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

    status.reserve = disk_reserve_bytes(status.capacity);
    status.available =
        (status.is_limited ? status.capacity - status.used : status.free) - status.reserve;
    update_overdraft(space, &status);
    struct space_sample sample = space->older;
    pthread_mutex_unlock(&space->mutex);

    status.full_in_ms = time_until_full_ms(sample, status.available);
    return status;
}

struct space_status
space_read_alone(const char *dir, int64_t used)
{
    struct space_status status = {.used = used, .free = disk_free_bytes(dir), .full_in_ms = -1};
    status.capacity = used + status.free;
    status.reserve = disk_reserve_bytes(status.capacity);
    status.available = status.free - status.reserve;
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
    if (use == SPACE_RECORDS)
        return status->available;

    /* The other uses divide the half of the reserve that the cleaner does not need, or what another
     * program has left of it. If that is nothing, the cleaner can still remove segments whose keys
     * are all deleted, so they share the remaining space with it. */
    int64_t taken = -status->available - status->overdraft;
    int64_t left = min_i64(status->reserve, status->free + taken), half = status->reserve / 2;
    int64_t shared = left > half ? left - half : left / 2;

    static const int eighths[] = {
        [SPACE_JOBS] = 4,
        [SPACE_TOMBSTONES] = 5,
        [SPACE_DERIVED] = 7,
        [SPACE_REPLICA_TOMBSTONES] = 8,
    };
    return shared / 8 * eighths[use] - taken;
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

void
space_add_use(struct space *space, enum space_use use, int64_t bytes)
{
    pthread_mutex_lock(&space->mutex);
    space->unscanned_bytes += bytes;
    if (use == SPACE_RECORDS && space->baseline_bytes >= 0)
        space->baseline_bytes += bytes;
    pthread_mutex_unlock(&space->mutex);
}
