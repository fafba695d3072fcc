/* SPDX-License-Identifier: Apache-2.0
 * Creates the directories and files of a backup, and those of a restored data directory.
 */
#include "admin/backup_file.h"

#include "base/err.h"
#include "base/file.h"
#include "base/trusted_path.h"
#include "process/fd.h"
#include "record/crc32c.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

int
backup_path(char path[PATH_MAX], const char *dir, const char *name)
{
    if (snprintf(path, PATH_MAX, "%s/%s", dir, name) < PATH_MAX)
        return 0;
    return err_set(BUS_ERR_INVALID_ARGUMENT, "the path %.100s is too long", dir);
}

static int
make_dir(const char *path)
{
    if (mkdir(path, 0700) == 0)
        return file_sync_parent(path);
    return errno == EEXIST ? 0 : err_sys(errno, "cannot create directory %s", path);
}

int
backup_make_dir(const char *dir, const char *name)
{
    char path[PATH_MAX];
    int rc = backup_path(path, dir, name);
    return rc < 0 ? rc : make_dir(path);
}

int
backup_make_empty_dir(const char *dir)
{
    /* The first check keeps mkdir() from following another user's link. After the second, no other
     * user can change anything in the directory or on the way to it. */
    char parent[PATH_MAX];
    int rc = backup_path(parent, dir, "");
    if (rc == 0)
        rc = trusted_path_check(dirname(parent), TRUSTED_FILE);
    if (rc == 0)
        rc = make_dir(dir);
    if (rc == 0)
        rc = trusted_path_check(dir, TRUSTED_PRIVATE);
    if (rc < 0)
        return rc;

    DIR *stream = opendir(dir);
    if (!stream)
        return err_sys(errno, "cannot open directory %s", dir);
    for (const struct dirent *entry; rc == 0 && (entry = readdir(stream));)
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0 &&
            strcmp(entry->d_name, "lost+found") != 0)
            rc = err_set(BUS_ERR_INVALID_ARGUMENT, "%s is not empty: choose a new directory", dir);
    closedir(stream);
    return rc;
}

int
backup_file_create(struct backup_file *file, const char *dir, const char *name)
{
    *file = (struct backup_file){.fd = -1};
    int rc = backup_path(file->path, dir, name);
    if (rc < 0)
        return rc;

    fd_begin();
    file->fd = fd_adopt(open(file->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600));
    fd_end();
    return file->fd < 0 ? err_sys(errno, "cannot create %s", file->path) : 0;
}

int
backup_file_write(struct backup_file *file, const void *data, size_t bytes)
{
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
