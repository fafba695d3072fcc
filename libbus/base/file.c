/* SPDX-License-Identifier: Apache-2.0
 * Replacement of files, and flushes of directories.
 */
#include "base/file.h"

#include "base/err.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int
file_sync_dir(const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return err_sys(errno, "cannot open directory %s", path);
    int rc = fsync(fd) == 0 ? 0 : err_sys(errno, "cannot flush directory %s", path);
    close(fd);
    return rc;
}

int
file_sync_parent(const char *path)
{
    char *copy = strdup(path);
    int rc = copy ? file_sync_dir(dirname(copy)) : err_no_memory();
    free(copy);
    return rc;
}

static int
write_file(const char *path, const char *content, size_t bytes, enum file_sync sync)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_sys(errno, "cannot create %s", path);

    int rc = 0;
    for (size_t done = 0; rc == 0 && done < bytes;) {
        ssize_t n = write(fd, content + done, bytes - done);
        if (n >= 0)
            done += (size_t)n;
        else if (errno != EINTR)
            rc = err_sys(errno, "cannot write %s", path);
    }

    if (rc == 0 && sync != FILE_SYNC_NONE && fsync(fd) < 0)
        rc = err_sys(errno, "cannot flush %s", path);
    close(fd);
    return rc;
}

int
file_replace(const char *path, const void *content, size_t bytes, enum file_sync sync)
{
    char *temporary;
    if (asprintf(&temporary, "%s.new", path) < 0)
        return err_no_memory();

    int rc = write_file(temporary, content, bytes, sync);
    if (rc == 0 && rename(temporary, path) < 0)
        rc = err_sys(errno, "cannot rename %s to %s", temporary, path);
    if (rc < 0)
        unlink(temporary);
    free(temporary);

    return rc == 0 && sync == FILE_SYNC_ALL ? file_sync_parent(path) : rc;
}
