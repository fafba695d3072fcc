/* SPDX-License-Identifier: Apache-2.0
 * Finding, creating, locking and replacing the shm directory.
 */
#include "storage/shm/shm_dir.h"

#include "base/err.h"
#include "base/hex.h"
#include "base/trace.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    RANDOM_BYTES = 8,
    CREATE_TRIES = 3,
    FOUND = 1, /* stops the search of /dev/shm */
};

/* Returns true if `name` still refers to the directory that is open as `fd`. */
static bool
is_linked(int fd, const char *name)
{
    struct stat opened, named;
    return fstat(fd, &opened) == 0 && lstat(name, &named) == 0 && opened.st_dev == named.st_dev &&
           opened.st_ino == named.st_ino;
}

/* Locks `fd` and makes it the current directory. Returns FOUND, 0 if it is gone, or an error. */
static int
adopt(struct shm_dir *dir, int fd, const char *name)
{
    if (files_lock(fd) < 0)
        return errno == EWOULDBLOCK
                   ? err_set(BUS_ERR_DATA_LOCKED,
                         "another busd uses the same partitions and has locked %s; stop that "
                         "process, or choose another directory with --data",
                         name)
                   : err_sys(errno, "cannot lock %s", name);

    /* Another busd may have reclaimed the directory before the lock was taken. */
    if (!is_linked(fd, name))
        return 0;

    /* Write the origin again, because the data directory may have moved. A failure only means that
     * this directory is never reclaimed. */
    unlinkat(fd, SHM_DIR_ORIGIN, 0);
    if (symlinkat(dir->origin, fd, SHM_DIR_ORIGIN) < 0)
        trace(TRACE_WARNING, "cannot create %s/" SHM_DIR_ORIGIN ": %s", name, strerror(errno));

    /* The descriptor keeps its number, so that all paths through dir->path remain valid. */
    if (dup3(fd, dir->fd, O_CLOEXEC) < 0)
        return err_sys(errno, "cannot duplicate the descriptor of %s", name);
    snprintf(dir->name, sizeof dir->name, "%s", name);
    return FOUND;
}

static int
adopt_if_ours(void *context, int parent_fd, const char *entry)
{
    struct shm_dir *dir = context;
    char name[SHM_DIR_NAME_BYTES];
    if (strncmp(entry, dir->prefix, strlen(dir->prefix)) != 0 ||
        snprintf(name, sizeof name, SHM_DIR_PARENT "/%s", entry) >= (int)sizeof name)
        return 0;

    int fd = shm_open_private_dir(parent_fd, entry);
    if (fd < 0)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot open directory %s", name);
    int rc = adopt(dir, fd, name);
    close(fd);
    return rc;
}

static int
create_once(struct shm_dir *dir)
{
    uint8_t random[RANDOM_BYTES];
    char hex[HEX_BYTES(RANDOM_BYTES)], name[SHM_DIR_NAME_BYTES];
    if (getrandom(random, sizeof random, 0) != sizeof random)
        return err_sys(errno, "cannot generate a name in " SHM_DIR_PARENT);
    snprintf(name, sizeof name, SHM_DIR_PARENT "/%.120s%s", dir->prefix,
        hex_format(hex, random, sizeof random));

    if (mkdir(name, 0700) < 0)
        return err_sys(errno, "cannot create a directory in " SHM_DIR_PARENT);

    int fd = shm_open_private_dir(AT_FDCWD, name);
    if (fd < 0 && errno == ENOENT)
        return 0;
    if (fd < 0) {
        int rc = err_sys(errno, "cannot open directory %s", name);
        rmdir(name);
        return rc;
    }

    int rc = adopt(dir, fd, name);
    if (rc < 0)
        shm_remove_dir(fd, name);
    close(fd);
    return rc;
}

/*
 * Creates and adopts a new directory. Another busd may reclaim that while it is still empty and
 * unlocked, so this takes up to CREATE_TRIES attempts.
 */
static int
create(struct shm_dir *dir)
{
    int rc = 0;
    for (int tries = 0; rc == 0 && tries < CREATE_TRIES; tries++)
        rc = create_once(dir);

    if (rc == 0)
        return err_set(BUS_ERR_SYSTEM,
            "a new directory in " SHM_DIR_PARENT " was deleted at once, or is not private; check "
            "that a tmpfs is mounted there");
    return rc < 0 ? rc : 0;
}

/*
 * A directory that was hidden by a mount could reappear, and its objects would then be out of date.
 * It is therefore emptied before it is replaced.
 */
static int
replace(struct shm_dir *dir)
{
    if (dir->name[0]) {
        trace(TRACE_ERROR,
            "%s was deleted or hidden by a mount; creating new shared memory; the records of "
            "memory topics are lost",
            dir->name);
        shm_remove_dir(dir->fd, "");
        dir->name[0] = '\0';
    }
    return create(dir);
}

int
shm_dir_ensure(struct shm_dir *dir)
{
    pthread_mutex_lock(&dir->mutex);
    int rc = is_linked(dir->fd, dir->name) ? 0 : replace(dir);
    pthread_mutex_unlock(&dir->mutex);
    return rc;
}

bool
shm_dir_poll(struct shm_dir *dir)
{
    struct stat status;
    if (shm_dir_ensure(dir) < 0 || fstat(dir->fd, &status) < 0)
        return true;

    pthread_mutex_lock(&dir->mutex);
    if (status.st_mtim.tv_sec != dir->modified.tv_sec ||
        status.st_mtim.tv_nsec != dir->modified.tv_nsec)
        dir->unchanged_polls = 0;
    else if (dir->unchanged_polls < 2)
        dir->unchanged_polls++;
    dir->modified = status.st_mtim;

    /* File times are coarse, so a deletion just after the previous poll may have left the time as
     * it was. One more poll after each change therefore reports a change too. */
    bool changed = dir->unchanged_polls < 2;
    pthread_mutex_unlock(&dir->mutex);
    return changed;
}

static int
find_or_create(struct shm_dir *dir)
{
    int rc =
        access(SHM_DIR_PARENT, R_OK) == 0 ? files_for_each(SHM_DIR_PARENT, adopt_if_ours, dir) : 0;

    /* Reclaim only after the search. Until it is adopted, the directory of a moved data directory
     * looks abandoned. */
    shm_reclaim_abandoned();

    if (rc == 0 && (rc = create(dir)) < 0)
        return err_hint(rc, "busd needs a writable tmpfs there");
    return rc < 0 ? rc : 0;
}

int
shm_dir_open(struct shm_dir *dir, const char *topics_dir, const uint8_t instance[SHM_DIR_ID_BYTES])
{
    char hex[HEX_BYTES(SHM_DIR_ID_BYTES)], id[SHM_FILE_ID_BYTES];
    *dir = (struct shm_dir){.fd = -1};

    if (!shm_file_id(topics_dir, id))
        return err_sys(errno, "cannot stat %s", topics_dir);
    snprintf(dir->prefix, sizeof dir->prefix, "shmbus-%s-%s-",
        hex_format(hex, instance, SHM_DIR_ID_BYTES), id);

    int rc = shm_origin_new(topics_dir, &dir->origin);
    if (rc < 0)
        return rc;

    /* Reserve the descriptor number with a file through which no path can be resolved. */
    dir->fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
    snprintf(dir->path, sizeof dir->path, "/proc/self/fd/%d", dir->fd);
    rc = dir->fd < 0 ? err_sys(errno, "cannot open /dev/null") : find_or_create(dir);
    if (rc == 0) {
        pthread_mutex_init(&dir->mutex, NULL);
        return 0;
    }

    if (dir->fd >= 0)
        close(dir->fd);
    free(dir->origin);
    *dir = (struct shm_dir){.fd = -1};
    return rc;
}

bool
shm_dir_close(struct shm_dir *dir)
{
    bool is_removed = false;
    if (is_linked(dir->fd, dir->name)) {
        shm_remove_unused(dir->fd, dir->name);
        is_removed = !is_linked(dir->fd, dir->name);
        if (!is_removed)
            trace(TRACE_INFO,
                "keeping %s for memory topics and running clients; if you delete the data "
                "directory, delete this too",
                dir->name);
    }

    close(dir->fd);
    free(dir->origin);
    pthread_mutex_destroy(&dir->mutex);
    *dir = (struct shm_dir){.fd = -1};
    return is_removed;
}
