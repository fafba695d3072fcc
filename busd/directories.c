/* SPDX-License-Identifier: Apache-2.0 */
#include "directories.h"

#include "base/err.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_BYTES_MAX = 256 };

/** Brings the name of a new folder to stable storage: without it all that is in it is lost. */
static int
sync_parent(const char *path)
{
    char parent[PATH_BYTES_MAX + 4];
    snprintf(parent, sizeof parent, "%s/..", path);
    int fd = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    /* A folder that may be written to and not be read cannot be flushed. */
    if (fd < 0)
        return errno == EACCES ? 0 : err_sys(errno, "opening the folder above %s", path);
    int rc = fsync(fd) == 0 ? 0 : err_sys(errno, "flushing the folder above %s", path);
    close(fd);
    return rc;
}

static int
make_dir(const char *path, mode_t mode)
{
    if (mkdir(path, mode) == 0)
        return sync_parent(path);
    if (errno == EEXIST)
        return 0;
    int error = errno;
    if (error == EACCES || error == EPERM || error == EROFS)
        return err_hint(err_sys(error, "making the folder %s as uid %u", path, (unsigned)geteuid()),
            "make it and give it to this user, or choose another one");
    return err_hint(err_sys(error, "making the folder %s", path), "make it, or choose another");
}

/** Makes the folders above, as far as they are missing. */
static int
make_parents(const char *path)
{
    char dir[PATH_BYTES_MAX];
    size_t n = strlen(path);
    if (n >= sizeof dir)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the path %s is too long", path);
    for (size_t i = 1; i < n; i++) {
        if (path[i] != '/')
            continue;
        memcpy(dir, path, i);
        dir[i] = '\0';
        if (access(dir, F_OK) == 0)
            continue;
        int rc = make_dir(dir, 0755);
        if (rc < 0)
            return rc;
    }
    return 0;
}

static int
check_dir(const char *path, struct stat *st)
{
    if (lstat(path, st) < 0)
        return err_sys(errno, "looking at %s", path);
    if (S_ISLNK(st->st_mode) && stat(path, st) < 0)
        return err_sys(errno, "looking at %s", path);
    if (!S_ISDIR(st->st_mode))
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "%s is no folder; move it away, or choose another", path);
    return 0;
}

int
directories_create_data(const char *path)
{
    struct stat st;
    int rc = make_parents(path);
    if (rc == 0)
        rc = make_dir(path, 0700);
    if (rc == 0)
        rc = check_dir(path, &st);
    if (rc < 0)
        return err_prefix(rc, "data folder");
    if (access(path, R_OK | W_OK | X_OK) == 0)
        return 0;
    rc = err_sys(errno, "data folder %s belongs to uid %u and busd runs as uid %u", path,
        (unsigned)st.st_uid, (unsigned)geteuid());
    return err_hint(
        rc, "run it as that user, give the folder to this one, or choose another with --data");
}

/** Whether it is one of ours in a folder that everybody may write to. */
static int
check_private(const char *path)
{
    struct stat st;
    if (lstat(path, &st) < 0)
        return err_sys(errno, "looking at %s", path);
    if (S_ISDIR(st.st_mode) && st.st_uid == geteuid() && (st.st_mode & 077) == 0)
        return 0;
    return err_set(BUS_ERR_PERMISSION,
        "socket folder %s has to be a folder of uid %u with mode 0700, because anybody may write "
        "to /tmp; remove it, or choose another --socket",
        path, (unsigned)geteuid());
}

int
directories_create_socket(const char *path)
{
    char dir[PATH_BYTES_MAX], private_dir[64];
    const char *slash = strrchr(path, '/');
    if (!slash || slash == path)
        return 0;
    size_t n = (size_t)(slash - path);
    if (n >= sizeof dir)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the path %s is too long", path);
    memcpy(dir, path, n);
    dir[n] = '\0';
    snprintf(private_dir, sizeof private_dir, "/tmp/shmbus-%u", (unsigned)geteuid());
    if (strcmp(dir, private_dir) != 0)
        return err_prefix(make_dir(dir, 0755), "socket folder");
    int rc = make_dir(dir, 0700);
    return rc < 0 ? err_prefix(rc, "socket folder") : check_private(dir);
}
