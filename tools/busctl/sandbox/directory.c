/* SPDX-License-Identifier: Apache-2.0
 * Creation and removal of the directories of sandboxes; see directory.h.
 */
#include "busctl/sandbox/directory.h"

#include "base/err.h"
#include "base/hex.h"
#include "base/trusted_path.h"
#include "shm/append.h"
#include "shm/guard.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#define NAME_PREFIX "shmbus-sandbox-" /* libbus/client/conn_connect.c recognizes it */
#define SHM_PARENT "/dev/shm"

enum {
    RANDOM_BYTES = 8, /* they follow NAME_PREFIX, in hexadecimal */
    WALK_FDS_MAX = 16,
    TRY_AGAIN = 1,
};

/* ---- removal --------------------------------------------------------------------------------- */

/**
 * Any user can create a matching name in /tmp or /dev/shm, and put a link into the directory while
 * it is removed. Only a directory that is closed to other users is safe to remove.
 */
static bool
is_private_dir(const char *path)
{
    struct stat status;

    if (lstat(path, &status) < 0 || !S_ISDIR(status.st_mode))
        return false;
    return status.st_uid == geteuid() && (status.st_mode & 022) == 0;
}

/**
 * Marks the partition of a control page as deleted. A client takes the end of busd for a restart.
 * One that a test has kept would go on appending, with success, to a log that no longer exists.
 */
static void
fence_partition(const char *path)
{
    int fd = open(path, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0)
        return;

    void *page = mmap(NULL, SHM_PAGE_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (page == MAP_FAILED)
        return;

    /* The file may be truncated. The guard keeps the SIGBUS from ending the removal. */
    struct shm_partition mapping = {.control = page, .writable = true};
    if (guard_add(page, SHM_PAGE_BYTES, &mapping.corrupt) == 0) {
        shm_fence(&mapping, SHM_STATE_DELETED);
        guard_remove(page);
    }
    munmap(page, SHM_PAGE_BYTES);
}

static void
fence_partitions(const char *shm_dir)
{
    DIR *entries = opendir(shm_dir);
    if (!entries)
        return;

    for (const struct dirent *entry; (entry = readdir(entries));) {
        char path[PATH_MAX];
        const char *suffix = strrchr(entry->d_name, '.');
        int length = snprintf(path, sizeof path, "%s/%s", shm_dir, entry->d_name);
        if (suffix && strcmp(suffix, ".ctl") == 0 && length < (int)sizeof path)
            fence_partition(path);
    }
    closedir(entries);
}

static int
remove_entry(const char *path, const struct stat *status, int kind, struct FTW *position)
{
    (void)status;
    (void)kind;
    (void)position;
    return remove(path) == 0 || errno == ENOENT ? 0 : -1;
}

static int
remove_private_dir(const char *path)
{
    if (is_private_dir(path) && nftw(path, remove_entry, WALK_FDS_MAX, FTW_DEPTH | FTW_PHYS) < 0)
        return err_sys(errno, "cannot remove %s", path);
    return 0;
}

/**
 * Returns true if the entry `name` of /dev/shm is the shm directory of this sandbox. Its link
 * "origin" ends with the path of the topics; see busd/storage/shm/reclaim.c.
 */
static bool
owns_shm_dir(const struct sandbox_dir *dir, const char *name)
{
    char link[PATH_MAX], origin[PATH_MAX], topics[PATH_MAX];

    snprintf(link, sizeof link, SHM_PARENT "/%s/origin", name);
    ssize_t length = readlink(link, origin, sizeof origin - 1);
    if (length < 0)
        return false;
    origin[length] = '\0';

    const char *path = strchr(origin, '/');
    snprintf(topics, sizeof topics, "%s" SANDBOX_DATA "/topics", dir->path);
    return path && strcmp(path, topics) == 0;
}

static int
remove_shared_memory(const struct sandbox_dir *dir)
{
    DIR *entries = opendir(SHM_PARENT);
    if (!entries)
        return 0;

    int rc = 0;
    for (const struct dirent *entry; rc == 0 && (entry = readdir(entries));) {
        char path[PATH_MAX];
        snprintf(path, sizeof path, SHM_PARENT "/%s", entry->d_name);
        if (is_private_dir(path) && owns_shm_dir(dir, entry->d_name)) {
            fence_partitions(path);
            rc = remove_private_dir(path);
        }
    }
    closedir(entries);
    return rc;
}

int
sandbox_dir_remove(struct sandbox_dir *dir)
{
    /* The directory goes last. If this process is killed, the next sandbox finds it and resumes. */
    int rc = remove_shared_memory(dir);
    if (rc == 0)
        rc = remove_private_dir(dir->path);

    close(dir->lock_fd);
    dir->lock_fd = -1;
    return rc;
}

/* ---- abandoned sandboxes --------------------------------------------------------------------- */

/** Opens and locks dir->path without waiting. Returns 0 or an errno value. */
static int
lock_dir(struct sandbox_dir *dir)
{
    dir->lock_fd = open(dir->path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (dir->lock_fd < 0)
        return errno;

    /* The previous holder of the lock may have removed the directory. */
    if (flock(dir->lock_fd, LOCK_EX | LOCK_NB) == 0 && access(dir->path, F_OK) == 0)
        return 0;

    int error = errno;
    close(dir->lock_fd);
    return error;
}

static bool
is_sandbox_name(const char *name)
{
    size_t prefix = strlen(NAME_PREFIX), digits = 2 * RANDOM_BYTES;

    return strncmp(name, NAME_PREFIX, prefix) == 0 && strlen(name) == prefix + digits &&
           strspn(name + prefix, HEX_DIGITS) == digits;
}

bool
sandbox_owns_socket(const char *path)
{
    const char *name = strstr(path, "/" NAME_PREFIX);
    const char *end = name ? strchr(name + 1, '/') : NULL;
    return end && strcmp(end, SANDBOX_BUS_SOCKET) == 0;
}

/** Stores the real path of `parent`. Returns an error if another user could replace its entries. */
static int
resolve_parent(const char *parent, char resolved[PATH_MAX])
{
    if (!realpath(parent, resolved))
        return err_sys(errno, "cannot resolve %s", parent);
    return trusted_path_check(resolved, TRUSTED_PARENT);
}

/** Sets dir->path. Returns false if it is too long. */
static bool
set_path(struct sandbox_dir *dir, const char *parent, const char *name)
{
    const char *separator = strcmp(parent, "/") == 0 ? "" : "/";
    int length = snprintf(dir->path, sizeof dir->path, "%s%s%s", parent, separator, name);

    return length < (int)sizeof dir->path;
}

/** Errors are ignored: what an earlier test has left must not fail this one. */
static void
remove_abandoned(const char *parent)
{
    char resolved[PATH_MAX];
    DIR *entries = resolve_parent(parent, resolved) == 0 ? opendir(resolved) : NULL;
    if (!entries)
        return;

    for (const struct dirent *entry; (entry = readdir(entries));) {
        struct sandbox_dir dir;
        if (!is_sandbox_name(entry->d_name) || !set_path(&dir, resolved, entry->d_name))
            continue;
        if (is_private_dir(dir.path) && lock_dir(&dir) == 0)
            (void)sandbox_dir_remove(&dir);
    }
    closedir(entries);
}

/* ---- creation -------------------------------------------------------------------------------- */

/** Returns 0, TRY_AGAIN or an error. */
static int
create_once(struct sandbox_dir *dir, const char *parent)
{
    uint8_t random[RANDOM_BYTES];
    char hex[HEX_BYTES(RANDOM_BYTES)], name[sizeof NAME_PREFIX + sizeof hex];

    if (getrandom(random, sizeof random, 0) != sizeof random)
        return err_sys(errno, "cannot generate a name in %s", parent);
    snprintf(name, sizeof name, NAME_PREFIX "%s", hex_format(hex, random, sizeof random));
    if (!set_path(dir, parent, name))
        return err_sys(ENAMETOOLONG, "cannot create a socket below %s", parent);
    if (mkdir(dir->path, 0700) < 0)
        return err_sys(errno, "cannot create a directory in %s", parent);

    /* Until the new directory is locked, another sandbox may remove it as an abandoned one. */
    int error = lock_dir(dir);
    if (error == ENOENT || error == EWOULDBLOCK)
        return TRY_AGAIN;
    if (error != 0) {
        rmdir(dir->path);
        return err_sys(error, "cannot lock %s", dir->path);
    }
    return 0;
}

static int
create_in(struct sandbox_dir *dir, const char *parent)
{
    char resolved[PATH_MAX];
    int rc = resolve_parent(parent, resolved);
    if (rc < 0)
        return rc;

    do
        rc = create_once(dir, resolved);
    while (rc == TRY_AGAIN);
    return rc;
}

int
sandbox_dir_create(struct sandbox_dir *dir)
{
    const char *preferred = getenv("TMPDIR");

    remove_abandoned("/tmp");
    if (preferred)
        remove_abandoned(preferred);

    /* Build systems often set a TMPDIR that is too long for the address of a socket, or that busd
     * rejects because other users may write to it. */
    if (preferred && create_in(dir, preferred) == 0)
        return 0;
    return err_hint(create_in(dir, "/tmp"),
        "set TMPDIR to a directory with a short path that only this user can write to");
}
