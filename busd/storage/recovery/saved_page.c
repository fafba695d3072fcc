/* SPDX-License-Identifier: Apache-2.0
 * Moves the control page of a closed log from /dev/shm to the partition directory, and back. The
 * log then takes no shared memory, and can still be reopened without a scan or a flush.
 *
 * The file is a cache and is not synced. It is used only during the same boot, and only if the
 * active segment is the same file and has not changed.
 */
#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "storage/log/generation.h"
#include "storage/log/segments.h"
#include "storage/recovery/recovery.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static const char file_name[] = "control-page";

/* The identity and version of a segment file. */
struct segment_stamp {
    int64_t base_offset;
    uint64_t device, inode;
    int64_t changed_s, changed_ns;
};

struct saved_page {
    struct segment_stamp active;
    struct shm_control control;
};

static bool
read_stamp(const struct log *log, int64_t base_offset, struct segment_stamp *stamp)
{
    char name[FILES_NAME_BYTES_MAX];
    struct stat status;
    files_name(name, base_offset, ".log");
    char *path = files_path(log->dir, name);
    bool found = path && stat(path, &status) == 0;
    free(path);

    if (found)
        *stamp = (struct segment_stamp){.base_offset = base_offset,
            .device = status.st_dev,
            .inode = status.st_ino,
            .changed_s = status.st_ctim.tv_sec,
            .changed_ns = status.st_ctim.tv_nsec};
    return found;
}

/* Returns true if the file has at least `bytes` bytes, and they were read. */
static bool
read_start(const char *path, void *content, size_t bytes)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    bool complete = read(fd, content, bytes) == (ssize_t)bytes;
    close(fd);
    return complete;
}

/* ---- saving ---------------------------------------------------------------------------------- */

static bool
segment_in_use(const struct log *log, struct segment *segment)
{
    if (!segment)
        return false;
    /* busd's own descriptor would count as a use. */
    log_file_unref(&segment->file);
    char *path = segment_path(log, segment);
    bool in_use = !path || files_in_use(AT_FDCWD, path);
    free(path);
    return in_use;
}

bool
log_active_segment_in_use(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);
    return segment_in_use(log, segments_active(log));
}

/* A client that has closed the control page may still read or write through a segment. */
static bool
has_clients(struct log *log, const char *control_path)
{
    return files_in_use(AT_FDCWD, control_path) ||
           (grants_exist(&log->manager->shm, log_grants_key(log)) &&
               (log_active_segment_in_use(log) || segment_in_use(log, log->spare)));
}

void
saved_page_store(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    char control_path[GENERATION_NAME_BYTES];
    struct saved_page saved;
    if (log->deleted || log->corrupt || !log->generation)
        return;

    /* Unmap the page first, because busd's own mapping would count as a client. */
    generation_unref(&log->generation);
    generation_name(log, log->generation_number, control_path);
    if (has_clients(log, control_path))
        return;
    grants_clear(&log->manager->shm, log_grants_key(log));

    /* A page that is not OPEN stays in /dev/shm, for recovery to act on. Relaxed: this is a private
     * copy. */
    if (!read_start(control_path, &saved.control, sizeof saved.control) ||
        atomic_load_explicit(&saved.control.state, memory_order_relaxed) != SHM_STATE_OPEN ||
        !read_stamp(log, segments_active(log)->base_offset, &saved.active))
        return;

    char *path = files_path(log->dir, file_name);
    if (path && file_replace(path, &saved, sizeof saved, FILE_SYNC_NONE) == 0)
        generation_unlink(log, log->generation_number);
    free(path);
}

/* ---- restoring ------------------------------------------------------------------------------- */

static bool
is_current(const struct log *log, const struct saved_page *saved, uint32_t number)
{
    struct segment_stamp stamp;
    return saved->control.generation == number &&
           memcmp(saved->control.boot_id, log->manager->boot_id, STORAGE_ID_BYTES) == 0 &&
           saved->active.base_offset >= 0 && read_stamp(log, saved->active.base_offset, &stamp) &&
           memcmp(&stamp, &saved->active, sizeof stamp) == 0;
}

/* Does nothing if the control page exists, because it may be newer. */
static int
create_control(struct log *log, const struct shm_control *control, uint32_t number)
{
    char control_path[GENERATION_NAME_BYTES];
    generation_name(log, number, control_path);
    if (access(control_path, F_OK) == 0)
        return 0;

    int fd = shm_control_restore(control_path, control);
    if (fd < 0)
        return fd;
    close(fd);
    return 0;
}

int
saved_page_restore(struct log *log, uint32_t number)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    struct saved_page saved;
    char *path = files_path(log->dir, file_name);
    if (!path)
        return err_no_memory();

    int rc = 0;
    if (read_start(path, &saved, sizeof saved) && is_current(log, &saved, number))
        rc = create_control(log, &saved.control, number);
    if (rc == -BUS_ERR_DISK_FULL)
        rc = 0; /* recovery starts a shm generation that needs no space in /dev/shm */

    /* The saved page is outdated as soon as the log is used, so it must not remain. */
    if (rc == 0 && unlink(path) < 0 && errno != ENOENT)
        rc = err_sys(errno, "cannot delete %s", path);
    free(path);
    return rc;
}
