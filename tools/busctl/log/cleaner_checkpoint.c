/* SPDX-License-Identifier: Apache-2.0
 * Finds and reads the cleaner-checkpoint file of a segment.
 */
#include "busctl/log/cleaner_checkpoint.h"

#include "base/err.h"
#include "base/trusted_path.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

bool
cleaner_checkpoint_path(const char *segment, char path[PATH_MAX])
{
    const char *slash = strrchr(segment, '/');
    int dir = slash ? (int)(slash + 1 - segment) : 0;
    int n = snprintf(path, PATH_MAX, "%.*s" CLEANER_FILE_NAME, dir, segment);
    return n > 0 && n < PATH_MAX;
}

int
cleaner_checkpoint_read(const char *segment, struct cleaner_file *file)
{
    char path[PATH_MAX], text[CLEANER_FILE_BYTES] = {0};
    *file = CLEANER_FILE_EMPTY;
    if (!cleaner_checkpoint_path(segment, path))
        return 0;

    int fd = trusted_path_open(path, TRUSTED_REGULAR);
    if (fd < 0 && (errno == ENOENT || errno == ENOTDIR))
        return 0;

    int rc;
    if (fd < 0)
        rc = fd;
    else if (read(fd, text, sizeof text - 1) < 0)
        rc = err_sys(errno, "cannot read the file");
    else
        rc = cleaner_file_parse(text, "the file", file);
    if (rc < 0)
        file->rewritten = INT64_MAX;

    if (fd >= 0)
        close(fd);
    return rc;
}
