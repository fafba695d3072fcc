/* SPDX-License-Identifier: Apache-2.0
 * Creation and permission checks of the data and socket directories.
 */
#include "directories.h"

#include "base/err.h"
#include "base/programs.h"
#include "base/trusted_path.h"
#include "config/config_file.h"
#include "storage/segment/files.h"
#include "storage/segment/owners.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_BYTES_MAX = 256 };

/* A result besides 0 and errors: a start would set the directory up, so the check ends here. */
enum { WOULD_SET_UP = 1 };

/** Syncs the parent of a new directory. Otherwise a crash could lose it with all its contents. */
static int
sync_parent(const char *path)
{
    char parent[PATH_BYTES_MAX + 4];
    snprintf(parent, sizeof parent, "%s/..", path);
    int fd = open(parent, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    /* A directory that is writable but not readable cannot be synced. */
    if (fd < 0)
        return errno == EACCES ? 0 : err_sys(errno, "cannot open the parent directory of %s", path);

    int rc = fsync(fd) == 0 ? 0 : err_sys(errno, "cannot sync the parent directory of %s", path);
    close(fd);
    return rc;
}

/** Returns true if a directory is missing and can be created. Otherwise sets errno like mkdir(). */
static bool
can_create(const char *path, enum directories_mode mode)
{
    struct stat st;
    if (lstat(path, &st) == 0)
        errno = EEXIST;
    if (errno != ENOENT)
        return false;

    if (mode == DIRECTORIES_CHECK_SERVICE &&
        (strcmp(path, CONFIG_SYSTEM_DATA_DIR) == 0 || strcmp(path, CONFIG_SYSTEM_SOCKET_DIR) == 0))
        return true;

    char copy[PATH_BYTES_MAX];
    snprintf(copy, sizeof copy, "%s", path);
    return access(dirname(copy), W_OK | X_OK) == 0;
}

static int
create_dir(const char *path, mode_t permissions, enum directories_mode mode)
{
    if (mode == DIRECTORIES_CREATE && mkdir(path, permissions) == 0)
        return sync_parent(path);
    if (mode != DIRECTORIES_CREATE && can_create(path, mode))
        return WOULD_SET_UP;

    if (errno == EEXIST)
        return 0;
    int error = errno;
    if (error == EROFS)
        return err_hint(err_sys(error, "cannot create directory %s", path),
            "create it, and under systemd add it to ReadWritePaths=; or choose another directory");
    if (error == EACCES || error == EPERM)
        return err_hint(
            err_sys(error, "cannot create directory %s as uid %u", path, (unsigned)geteuid()),
            "create it and make this user its owner, or choose another directory");
    return err_hint(err_sys(error, "cannot create directory %s", path),
        "create it or choose another directory");
}

/**
 * Creates a directory unless it exists. The path is checked before, so that nothing is created
 * through another user's link, and again afterwards, in case another user has created it in
 * between.
 */
static int
make_dir(const char *path, mode_t permissions, enum directories_mode mode)
{
    int rc = trusted_path_check(path, TRUSTED_PARENT);
    if (rc == 0)
        rc = create_dir(path, permissions, mode);
    return rc != 0 ? rc : trusted_path_check(path, TRUSTED_FILE);
}

/** Creates the missing parent directories of `path`. */
static int
make_parents(const char *path, enum directories_mode mode)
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

        int rc = make_dir(dir, 0755, mode);
        if (rc != 0)
            return rc;
    }
    return 0;
}

static int
check_dir(const char *path, struct stat *st)
{
    if (lstat(path, st) < 0)
        return err_sys(errno, "cannot stat %s", path);
    if (S_ISLNK(st->st_mode) && stat(path, st) < 0)
        return err_sys(errno, "cannot stat %s", path);
    if (!S_ISDIR(st->st_mode))
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s is not a directory; move it or choose another path", path);
    return 0;
}

/**
 * Checks that no other user controls an entry of the data directory. A previous owner of the
 * directory may have left files or links in it.
 */
static int
check_entry(void *context, int dir_fd, const char *name)
{
    const char *const *dir = context;
    (void)dir_fd;
    char *path = files_path(*dir, name);
    int rc = path ? trusted_path_check(path, TRUSTED_PRIVATE) : err_no_memory();
    free(path);
    return rc;
}

static int
stop_at_entry(void *context, int dir_fd, const char *name)
{
    (void)context;
    (void)dir_fd;
    (void)name;
    return 1;
}

/*
 * Makes an empty directory of this user private if it has the mode of a newly mounted
 * tmpfs, 1777. The caller checks the entries afterwards, which covers any that were created in
 * between.
 */
static int
restrict_if_empty(const char *path, const struct stat *st, enum directories_mode mode)
{
    /* The system's shared directories have that mode too, and must keep it. */
    static const char *const shared[] = {"/tmp", "/var/tmp", "/dev/shm"};
    for (size_t i = 0; i < sizeof shared / sizeof *shared; i++) {
        struct stat other;
        if (stat(shared[i], &other) == 0 && other.st_dev == st->st_dev &&
            other.st_ino == st->st_ino)
            return 0;
    }

    if (st->st_uid != geteuid() || (st->st_mode & 07777) != 01777 ||
        files_for_each(path, stop_at_entry, NULL) != 0)
        return 0;

    if (mode != DIRECTORIES_CREATE)
        return WOULD_SET_UP;
    return chmod(path, 0700) == 0 ? 0 : err_sys(errno, "cannot change the mode of %s", path);
}

static bool
has_entry(const char *dir, const char *name)
{
    char path[PATH_MAX];
    struct stat st;
    snprintf(path, sizeof path, "%s/%s", dir, name);
    return lstat(path, &st) == 0;
}

/* The entries that busd creates in a data directory after "lock" and "format". */
static const char *const reserved_names[] = {"topics", "meta", "raft", "deleted", "trash", "stray",
    "reserve", "probe", "clock", "clock.new", "cluster.key", "cluster.key.new", "cluster.members",
    "cluster.members.new"};

enum { RESERVED_NAMES = sizeof reserved_names / sizeof *reserved_names };

/**
 * Returns the name of an entry that busd would take for its own, or NULL. A crash in the first
 * start leaves "lock", "format.new" and perhaps the socket, so those do not count.
 */
static const char *
find_reserved_name(const char *dir)
{
    for (size_t i = 0; i < RESERVED_NAMES; i++)
        if (has_entry(dir, reserved_names[i]))
            return reserved_names[i];
    return NULL;
}

/**
 * Checks that busd would not replace or delete the files of others in a directory. It creates
 * "format" before anything else, so without that file, no other entry is its own.
 */
static int
check_contents(const char *path)
{
    if (has_entry(path, "manifest.copy") && has_entry(path, "metadata.copy"))
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s contains a backup, from which busd cannot start: keep the backup in another "
            "directory, and make an empty data directory of it with `" BUSCTL " restore`",
            path);

    /* Look for "format" last, because another busd may be making its first start here. To repair a
     * corrupt one, the operator renames it; see storage/log/data_dir.c. */
    const char *name = find_reserved_name(path);
    if (!name || has_entry(path, "format") || has_entry(path, "format.corrupt"))
        return 0;

    return err_set(BUS_ERR_INVALID_ARGUMENT,
        "%s has no file \"format\", so it is not a data directory, and busd would take over its "
        "\"%s\": choose an empty directory with --data. If it is one that has lost only that file, "
        "create an empty file \"format.corrupt\" in it, and start busd again",
        path, name);
}

static int
check_owner(const char *dir, const char *name, int depth)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", dir, name);
    return owners_check(dir, path, depth);
}

/**
 * Checks the owners of busd's own entries, but not of others such as lost+found. The partitions can
 * have too many files for a quick start, so each is checked only if it fails to open.
 */
static int
check_owners(const char *dir)
{
    int rc = check_owner(dir, "lock", 0);
    if (rc == 0)
        rc = check_owner(dir, "format", 0);

    for (size_t i = 0; rc == 0 && i < RESERVED_NAMES; i++) {
        const char *name = reserved_names[i];
        bool has_metadata = strcmp(name, "meta") == 0 || strcmp(name, "raft") == 0;
        rc = check_owner(dir, name, has_metadata ? 1 : 0);
    }
    return rc;
}

int
directories_check_partitions(const char *path)
{
    return check_owner(path, "topics", 2);
}

int
directories_prepare_data(const char *path, enum directories_mode mode)
{
    struct stat st;
    int rc = make_parents(path, mode);
    if (rc == 0)
        rc = make_dir(path, 0700, mode);
    if (rc == 0)
        rc = check_dir(path, &st);
    if (rc == 0)
        rc = restrict_if_empty(path, &st, mode);
    if (rc == 0)
        rc = trusted_path_check(path, TRUSTED_PRIVATE);
    if (rc < 0)
        return err_prefix(rc, "data directory %s", path);
    if (rc == WOULD_SET_UP)
        return 0;

    if (access(path, R_OK | W_OK | X_OK) == 0) {
        rc = err_prefix(files_for_each(path, check_entry, &path), "data directory %s", path);
        if (rc == 0)
            rc = check_contents(path);
        return rc < 0 ? rc : check_owners(path);
    }

    if (errno == EROFS)
        return err_hint(err_sys(errno, "cannot write to data directory %s", path),
            "under systemd, add it to ReadWritePaths=; otherwise remount it, or choose another "
            "directory with --data");
    rc = err_sys(errno, "data directory %s is owned by uid %u, but busd runs as uid %u", path,
        (unsigned)st.st_uid, (unsigned)geteuid());
    return err_hint(
        rc, "run busd as that user, change the owner, or choose another directory with --data");
}

/** Checks that a directory in a world-writable parent is owned by this user and private. */
static int
check_private(const char *path)
{
    struct stat st;
    if (lstat(path, &st) < 0)
        return err_sys(errno, "cannot stat %s", path);
    if (S_ISDIR(st.st_mode) && st.st_uid == geteuid() && (st.st_mode & 077) == 0)
        return 0;
    return err_set(BUS_ERR_PERMISSION,
        "socket directory %s must be a directory owned by uid %u with mode 0700, because /tmp is "
        "world-writable; remove it or choose another --socket",
        path, (unsigned)geteuid());
}

/** Checks that the socket `path` can be created in `dir`, its directory. */
static int
check_socket_path(const char *path, const char *dir)
{
    struct stat st;
    if (lstat(path, &st) == 0 && !S_ISSOCK(st.st_mode))
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s exists and is not a socket; move it or choose another --socket", path);
    if (access(dir, W_OK | X_OK) < 0)
        return err_hint(
            err_sys(errno, "cannot bind to %s", path), "its directory must exist and be writable");
    return 0;
}

int
directories_prepare_socket(const char *path, enum directories_mode mode)
{
    char dir[PATH_BYTES_MAX], private_dir[64];
    const char *slash = strrchr(path, '/');
    /* The working directory and the root directory need no creation. */
    if (!slash || slash == path) {
        const char *parent = slash ? "/" : ".";
        int rc = trusted_path_check(parent, TRUSTED_PARENT);
        return rc < 0 ? err_prefix(rc, "socket directory") : check_socket_path(path, parent);
    }

    size_t n = (size_t)(slash - path);
    if (n >= sizeof dir)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the path %s is too long", path);
    memcpy(dir, path, n);
    dir[n] = '\0';

    /* Any user could have created this directory in /tmp first, and could then replace the socket.
     * So its owner and mode are checked as well. */
    snprintf(private_dir, sizeof private_dir, "/tmp/shmbus-%u", (unsigned)geteuid());
    bool is_private = strcmp(dir, private_dir) == 0;

    int rc = is_private ? create_dir(dir, 0700, mode) : make_dir(dir, 0755, mode);
    if (rc < 0)
        return err_prefix(rc, "socket directory");
    /* A run that only checks has not created the directory, so there is nothing more to examine. */
    if (rc == WOULD_SET_UP)
        return 0;

    if (is_private)
        rc = check_private(dir);
    return rc < 0 ? rc : check_socket_path(path, dir);
}
