/* SPDX-License-Identifier: Apache-2.0
 * Removal of shared-memory objects and shm directories that nothing uses any more.
 *
 * A shm directory records its origin, so that another busd can tell whether its data directory
 * still exists: "<file id of /> <file id of the topics directory> <path of that directory>".
 * tools/busctl/sandbox/directory.c reads that path too.
 */
#include "base/err.h"
#include "shm/control.h"
#include "storage/segment/files.h"
#include "storage/shm/shm_dir.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { STOP = 1 }; /* ends files_for_each() */

bool
shm_file_id(const char *path, char id[SHM_FILE_ID_BYTES])
{
    struct statx status;
    if (statx(AT_FDCWD, path, AT_NO_AUTOMOUNT, STATX_INO | STATX_BTIME, &status) < 0)
        return false;

    /* File systems reuse the inode number of a deleted file at once, so the id also has the
     * creation time, where that is available. */
    uint64_t created_ns =
        status.stx_mask & STATX_BTIME
            ? (uint64_t)status.stx_btime.tv_sec * 1000000000 + status.stx_btime.tv_nsec
            : 0;
    snprintf(id, SHM_FILE_ID_BYTES, "%x_%x.%" PRIx64 ".%" PRIx64, status.stx_dev_major,
        status.stx_dev_minor, (uint64_t)status.stx_ino, created_ns);
    return true;
}

int
shm_origin_new(const char *topics_dir, char **origin)
{
    char root_id[SHM_FILE_ID_BYTES], id[SHM_FILE_ID_BYTES], path[PATH_MAX];
    if (!shm_file_id("/", root_id) || !realpath(topics_dir, path) || !shm_file_id(path, id))
        return err_sys(errno, "cannot resolve %s", topics_dir);

    if (asprintf(origin, "%s %s %s", root_id, id, path) >= 0)
        return 0;
    *origin = NULL;
    return err_no_memory();
}

int
shm_open_private_dir(int parent_fd, const char *name)
{
    struct stat status;
    int fd = openat(parent_fd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 && errno != ENOTDIR && errno != ELOOP && errno != EACCES)
        return -1;

    /* Any user can create an entry in /dev/shm. One that another user owns or may write to is
     * treated as if it did not exist. */
    if (fd >= 0 && fstat(fd, &status) == 0 && status.st_uid == geteuid() &&
        (status.st_mode & 022) == 0)
        return fd;

    if (fd >= 0)
        close(fd);
    errno = ENOENT;
    return -1;
}

/* ---- removal --------------------------------------------------------------------------------- */

static int
for_each_entry(int fd, int (*visit)(void *context, int dir_fd, const char *name))
{
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    return files_for_each(path, visit, NULL);
}

static int
remove_tree(void *context, int dir_fd, const char *name)
{
    (void)context;
    if (unlinkat(dir_fd, name, 0) == 0)
        return 0;

    int fd = shm_open_private_dir(dir_fd, name);
    if (fd < 0)
        return 0;
    for_each_entry(fd, remove_tree);
    close(fd);
    unlinkat(dir_fd, name, AT_REMOVEDIR);
    return 0;
}

void
shm_remove_dir(int fd, const char *name)
{
    for_each_entry(fd, remove_tree);
    rmdir(name);
}

static bool
has_suffix(const char *name, const char *suffix)
{
    const char *dot = strrchr(name, '.');
    return dot && strcmp(dot, suffix) == 0;
}

/*
 * Returns true if a control page is OFFLINE, or cannot be read. That page must stay, because it
 * makes the next start rewrite the data that failed to flush.
 */
static bool
records_failed_flush(int dir_fd, const char *name)
{
    uint32_t state = 0;
    int fd = openat(dir_fd, name, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return true;

    ssize_t n = pread(fd, &state, sizeof state, offsetof(struct shm_control, state));
    close(fd);
    return n < 0 || state == SHM_STATE_OFFLINE;
}

/*
 * Unlinks a control page that no process uses. A partition with grants keeps its page, because a
 * client may still have a segment open, which only log_close() can check.
 */
static int
remove_if_unused(void *context, int dir_fd, const char *name)
{
    char other[NAME_MAX + 16];
    const char *generation = strrchr(name, '-');
    (void)context;
    if (!has_suffix(name, ".ctl") || !generation)
        return 0;

    snprintf(other, sizeof other, "%.*s.grants", (int)(generation - name), name);
    struct stat status;
    if (fstatat(dir_fd, other, &status, 0) == 0 || files_in_use(dir_fd, name) ||
        records_failed_flush(dir_fd, name))
        return 0;

    unlinkat(dir_fd, name, 0);
    return 0;
}

/* Removes an empty subdirectory, and stops at any other entry except the origin. */
static int
stop_at_content(void *context, int dir_fd, const char *name)
{
    (void)context;
    if (strcmp(name, SHM_DIR_ORIGIN) == 0 || unlinkat(dir_fd, name, AT_REMOVEDIR) == 0)
        return 0;
    return STOP;
}

void
shm_remove_unused(int fd, const char *name)
{
    for_each_entry(fd, remove_if_unused);
    if (for_each_entry(fd, stop_at_content) == 0)
        shm_remove_dir(fd, name);
}

/* ---- directories of deleted data directories ------------------------------------------------- */

/* A search for a topics directory, one of whose path components may have been renamed. */
struct search {
    const char *id;
    const char *parent; /* the directory that is being searched */
    const char *rest;   /* the path below the renamed component; "" or "/..." */
};

static int
stop_at_match(void *context, int dir_fd, const char *name)
{
    const struct search *search = context;
    char path[PATH_MAX], id[SHM_FILE_ID_BYTES];
    (void)dir_fd;
    if (snprintf(path, sizeof path, "%s/%s%s", search->parent, name, search->rest) >= PATH_MAX)
        return 0;
    return shm_file_id(path, id) && strcmp(id, search->id) == 0 ? STOP : 0;
}

/*
 * Returns true if the directory with file id `id` is not at `path`, even with one component
 * renamed. Returns false if that cannot be determined, for example because its file system is not
 * mounted.
 */
static bool
is_deleted(const char *id, const char *path)
{
    char parent[PATH_MAX], found[SHM_FILE_ID_BYTES];
    if (shm_file_id(path, found) ? strcmp(found, id) == 0 : errno != ENOENT)
        return false;

    size_t device_bytes = strcspn(id, ".") + 1;
    struct search search = {.id = id, .rest = ""};
    bool searched = false;
    snprintf(parent, sizeof parent, "%s", path);

    /* For each component of the path, from the last, try every other entry of its parent in its
     * place. Parents that no longer exist are skipped. A rename stays within a file system, so the
     * search ends at another device. If no parent was on the right device, that is not mounted. */
    for (char *slash; (slash = strrchr(parent, '/')); search.rest = path + (slash - parent)) {
        *slash = '\0';
        search.parent = parent[0] ? parent : "/";
        if (!shm_file_id(search.parent, found))
            continue;
        if (strncmp(found, id, device_bytes) != 0)
            break;

        int rc = files_for_each(search.parent, stop_at_match, &search);
        if (rc == STOP || (rc < 0 && rc != -BUS_ERR_PERMISSION))
            return false;
        searched = true;
    }
    return searched;
}

static bool
origin_is_deleted(int fd)
{
    char origin[PATH_MAX], root_id[SHM_FILE_ID_BYTES];
    ssize_t n = readlinkat(fd, SHM_DIR_ORIGIN, origin, sizeof origin - 1);
    origin[n > 0 ? n : 0] = '\0';

    char *path = origin;
    const char *origin_root_id = strsep(&path, " ");
    const char *id = strsep(&path, " ");

    /* A busd with another root directory, as in a container, has written a path that means nothing
     * here. */
    return path && shm_file_id("/", root_id) && strcmp(root_id, origin_root_id) == 0 &&
           is_deleted(id, path);
}

static int
stop_at_used_page(void *context, int dir_fd, const char *name)
{
    (void)context;
    return has_suffix(name, ".ctl") && files_in_use(dir_fd, name) ? STOP : 0;
}

static int
reclaim_if_abandoned(void *context, int parent_fd, const char *name)
{
    int length = 0;
    (void)context;
    sscanf(name, "shmbus-%*32[0-9a-f]-%*[0-9a-f_.]-%*16[0-9a-f]%n", &length);
    int fd = length > 0 && name[length] == '\0' ? shm_open_private_dir(parent_fd, name) : -1;
    if (fd < 0)
        return 0;

    /* The search can be slow, so it runs before the lock that a starting busd waits for. */
    bool deleted = origin_is_deleted(fd);

    /* A running busd holds this lock. Its clients can outlast it, so check the pages too. */
    if (flock(fd, LOCK_EX | LOCK_NB) == 0) {
        if (deleted && for_each_entry(fd, stop_at_used_page) == 0)
            for_each_entry(fd, remove_tree);
        unlinkat(parent_fd, name, AT_REMOVEDIR); /* fails unless it is empty */
    }

    close(fd);
    return 0;
}

void
shm_reclaim_abandoned(void)
{
    files_for_each(SHM_DIR_PARENT, reclaim_if_abandoned, NULL);
}
