/* SPDX-License-Identifier: Apache-2.0
 * Creates the directories and files of a backup, and those of a restored data directory, and
 * removes them again after a failure.
 */
#include "backup/backup_file.h"

#include "base/disk.h"
#include "base/err.h"
#include "base/file.h"
#include "base/math.h"
#include "base/trusted_path.h"
#include "process/fd.h"
#include "record/crc32c.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MIB = 1 << 20 };

int
backup_path(char path[PATH_MAX], const char *dir, const char *name)
{
    if (snprintf(path, PATH_MAX, "%s/%s", dir, name) < PATH_MAX)
        return 0;
    return err_set(BUS_ERR_INVALID_ARGUMENT, "the path %.100s is too long", dir);
}

/* ---- what was created ------------------------------------------------------------------------ */

/*
 * Adds a path to the list. Call it before the creation, so that a lack of memory cannot leave a
 * file that is not listed. Returns 0 or NO_MEMORY.
 */
static int
list_path(struct backup_target *target, const char *path)
{
    size_t length = strlen(path);
    if (buf_reserve(&target->created, 1 + length + 1) < 0)
        return err_no_memory();

    buf_put(&target->created, "", 1);
    buf_put(&target->created, path, length);
    return 0;
}

/* Takes the last path off the list. Returns it, valid until the list changes. Preserves errno. */
static const char *
unlist_last_path(struct backup_target *target)
{
    struct buf *list = &target->created;
    uint8_t *separator = memrchr(list->data, '\0', list->length);
    list->data[list->length] = '\0'; /* list_path() has reserved this byte */
    list->length = (size_t)(separator - list->data);
    return (const char *)separator + 1;
}

/* Returns true if all is removed. A directory to which another program has added a file stays. */
static bool
remove_created(struct backup_target *target)
{
    bool is_removed = true;
    while (target->created.length > 0)
        if (remove(unlist_last_path(target)) < 0 && errno != ENOENT && errno != ENOTEMPTY)
            is_removed = false;
    return is_removed;
}

int
backup_target_close(struct backup_target *target, int rc)
{
    if (rc < 0 && target->created.length > 0) {
        if (remove_created(target))
            err_hint(rc, "the incomplete copy was removed");
        else
            err_hint(rc, "remove the incomplete copy in %s", target->dir);
    }

    buf_fini(&target->created);
    return rc;
}

/* ---- free space ------------------------------------------------------------------------------ */

static int64_t
mib_rounded_up(int64_t bytes)
{
    return (bytes + MIB - 1) / MIB;
}

/* Returns the bytes that a restore must leave free for a new bus with this capacity. */
static int64_t
restored_headroom(const struct backup_target *target, int64_t capacity)
{
    /* With only its reserve free, the new bus would reject records at once, or delete restored
     * ones. It needs two more, like a running bus; see bus_disk_headroom(). But a bus that had
     * filled its disk must fit on that again, so it gets no more than the original had. A quarter
     * of a reserve allows for other files that have grown since. */
    int64_t reserve = disk_reserve_bytes(capacity);
    int64_t available = max_i64(target->original_available - reserve / 4, 0);
    return reserve + min_i64(available, 2 * reserve);
}

/* Sets the headroom for the file system of the existing `path`, and checks that `bytes` fit. */
static int
check_fit(struct backup_target *target, const char *path, struct bus *bus, int64_t bytes)
{
    int64_t headroom = bus ? bus_disk_headroom(bus, path) : 0;
    if (headroom < 0)
        return (int)headroom;

    /* All that is free now will be the capacity of a restored bus. */
    int64_t free_bytes = disk_free_bytes(path);
    if (target->is_data_dir)
        headroom = max_i64(headroom, restored_headroom(target, free_bytes));
    target->headroom = headroom;
    if (bytes + target->headroom <= free_bytes)
        return 0;

    char for_bus[80] = "";
    if (target->headroom > 0)
        snprintf(for_bus, sizeof for_bus, ", and the bus on that disk needs %" PRId64 " MiB more",
            mib_rounded_up(target->headroom));
    return err_set(BUS_ERR_DISK_FULL,
        "not enough space for %s: the copy needs %" PRId64 " MiB%s, but only %" PRId64
        " MiB are free: choose a directory on another disk, or free some space",
        target->dir, mib_rounded_up(bytes), for_bus, free_bytes / MIB);
}

int
backup_target_check(const struct backup_target *target, size_t bytes)
{
    const struct bus_backup_options *options = target->options;
    if (options->is_cancelled && options->is_cancelled(options->context))
        return err_set(BUS_ERR_INTERRUPTED, "interrupted");

    /* The size was only an estimate, and producers and other programs keep writing. */
    int64_t free_bytes = disk_free_bytes(target->dir);
    if ((int64_t)bytes + target->headroom <= free_bytes)
        return 0;
    return err_set(BUS_ERR_DISK_FULL,
        "the disk of %s has filled up during the copy, and has only %" PRId64
        " MiB free%s: choose a directory on another disk",
        target->dir, free_bytes / MIB, target->headroom > 0 ? ", which the bus needs" : "");
}

/* ---- directories ----------------------------------------------------------------------------- */

/* Returns 0, 1 if the directory exists already, or a failure. */
static int
make_dir(struct backup_target *target, const char *path, mode_t mode)
{
    int rc = list_path(target, path);
    if (rc < 0)
        return rc;
    if (mkdir(path, mode) == 0)
        return file_sync_parent(path);

    unlist_last_path(target);
    return errno == EEXIST ? 1 : err_sys(errno, "cannot create directory %s", path);
}

int
backup_make_dir(struct backup_target *target, const char *name)
{
    char path[PATH_MAX];
    int rc = backup_path(path, target->dir, name);
    if (rc == 0)
        rc = make_dir(target, path, 0700);
    return rc < 0 ? rc : 0;
}

/* Makes sure that `dir`, in which the target is to be created, exists. Returns 0 or a failure. */
static int
ensure_parent(struct backup_target *target, const char *dir)
{
    if (access(dir, F_OK) == 0 || errno != ENOENT)
        return 0;

    /* The disk for backups may not be mounted. Creating the path would hide that, and put the
     * backup on the disk of the mount point. */
    if (!target->is_data_dir)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND,
            "the directory %s does not exist: check that its disk is mounted, or create it with "
            "mkdir -p",
            dir);

    /* Like busd, a restore creates the whole path: a new account has no ~/.local/state. Only the
     * data directory is private, so it can be handed to another user later. */
    char copy[PATH_MAX];
    snprintf(copy, sizeof copy, "%s", dir);
    const char *parent = dirname(copy);
    int rc = strcmp(parent, dir) == 0 ? 0 : ensure_parent(target, parent);
    if (rc == 0)
        rc = trusted_path_check(parent, TRUSTED_FILE);
    if (rc == 0)
        rc = make_dir(target, dir, 0755);
    return rc < 0 ? rc : 0;
}

static int
not_empty_error(const char *dir)
{
    return err_set(BUS_ERR_INVALID_ARGUMENT, "%s is not empty: choose a new directory", dir);
}

static int
check_empty(const char *dir)
{
    DIR *stream = opendir(dir);
    if (!stream)
        return err_sys(errno, "cannot open directory %s", dir);

    int rc = 0;
    for (const struct dirent *entry; rc == 0 && (entry = readdir(stream));)
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0 &&
            strcmp(entry->d_name, "lost+found") != 0)
            rc = not_empty_error(dir);
    closedir(stream);
    return rc;
}

int
backup_target_open(struct backup_target *target, struct bus *bus, int64_t bytes)
{
    const char *dir = target->dir;
    char copy[PATH_MAX], topics[PATH_MAX];
    int rc = backup_path(topics, dir, "topics");
    if (rc < 0)
        return rc;
    snprintf(copy, sizeof copy, "%s", dir);
    const char *parent = dirname(copy);

    /* The first check of the path keeps mkdir() from following another user's link. After the
     * second, no other user can change anything in the directory or on the way to it. */
    bool is_new = access(dir, F_OK) < 0;
    rc = ensure_parent(target, parent);
    if (rc == 0)
        rc = trusted_path_check(parent, TRUSTED_FILE);
    if (rc == 0 && is_new)
        rc = check_fit(target, parent, bus, bytes);
    if (rc == 0)
        rc = make_dir(target, dir, 0700);
    if (rc >= 0)
        rc = trusted_path_check(dir, TRUSTED_PRIVATE);
    if (rc == 0)
        rc = check_empty(dir);

    /* An existing directory may be a mount point, so the space of its parent says nothing. */
    if (rc == 0 && !is_new)
        rc = check_fit(target, dir, bus, bytes);

    /* If two commands have both found the directory empty, only one creates this subdirectory. */
    if (rc == 0)
        rc = make_dir(target, topics, 0700);
    return rc == 1 ? not_empty_error(dir) : rc;
}

/* ---- files ----------------------------------------------------------------------------------- */

int
backup_replace_file(struct backup_target *target, const char *name, const void *data, size_t bytes)
{
    char path[PATH_MAX];
    int rc = backup_path(path, target->dir, name);
    if (rc == 0)
        rc = backup_target_check(target, bytes);
    if (rc == 0)
        rc = list_path(target, path);
    return rc < 0 ? rc : file_replace(path, data, bytes, FILE_SYNC_ALL);
}

int
backup_file_create(struct backup_file *file, struct backup_target *target, const char *name)
{
    *file = (struct backup_file){.target = target, .fd = -1};
    int rc = backup_path(file->path, target->dir, name);
    if (rc == 0)
        rc = list_path(target, file->path);
    if (rc < 0)
        return rc;

    fd_begin();
    file->fd = fd_adopt(open(file->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600));
    fd_end();
    if (file->fd >= 0)
        return 0;

    unlist_last_path(target);
    return err_sys(errno, "cannot create %s", file->path);
}

int
backup_file_write(struct backup_file *file, const void *data, size_t bytes)
{
    int rc = backup_target_check(file->target, bytes);
    if (rc < 0)
        return rc;

    for (size_t done = 0; done < bytes;) {
        ssize_t n = write(file->fd, (const uint8_t *)data + done, bytes - done);
        if (n < 0 && errno != EINTR)
            return err_sys(errno, "cannot write %s", file->path);
        done += n > 0 ? (size_t)n : 0;
    }

    file->bytes += (int64_t)bytes;
    file->crc = crc32c_extend(file->crc, data, bytes);
    return 0;
}

int
backup_file_close(struct backup_file *file, int rc)
{
    if (file->fd < 0)
        return rc;
    if (rc == 0 && fdatasync(file->fd) < 0)
        rc = err_sys(errno, "cannot flush %s", file->path);
    fd_close(file->fd);
    file->fd = -1;
    return rc < 0 ? rc : file_sync_parent(file->path);
}
