/* SPDX-License-Identifier: Apache-2.0
 * Resolves paths one component at a time, and checks the owner and the mode of each.
 *
 * trusted_path_check() walks by name. That has no race, because it enters only components that no
 * other user can replace. trusted_path_open() accepts the directories of other users, so it walks
 * by descriptors instead.
 */
#include "base/trusted_path.h"

#include "base/err.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <linux/magic.h>
#include <pwd.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

enum { LINKS_MAX = 40 }; /* the kernel's limit */

struct walk {
    char resolved[PATH_MAX]; /* checked, and free of symbolic links; "" is the root directory */
    char pending[PATH_MAX];  /* the components that remain */
    struct stat status;      /* of `resolved` */
    uid_t root_owner;        /* root, even where a user namespace shows it under another uid */
    int links;
};

/*
 * Returns true if a group's write permission is harmless, because the group is root's or this
 * user's own. Many systems give each user a group of the same name, and a umask that lets that
 * group write.
 */
static bool
is_private_group(gid_t gid)
{
    struct group group, *found_group = NULL;
    struct passwd user, *found_user = NULL;
    char group_text[1024], user_text[1024];

    if (gid != getegid())
        return gid == 0;

    if (getgrgid_r(gid, &group, group_text, sizeof group_text, &found_group) == ERANGE)
        return false;
    if (!found_group)
        return true;

    getpwuid_r(geteuid(), &user, user_text, sizeof user_text, &found_user);
    return !group.gr_mem[0] && (gid == 0 || (found_user && !strcmp(user.pw_name, group.gr_name)));
}

static bool
others_can_write(const struct stat *status)
{
    if (!S_ISDIR(status->st_mode) && !S_ISREG(status->st_mode))
        return false;
    return status->st_mode & S_IWOTH ||
           (status->st_mode & S_IWGRP && !is_private_group(status->st_gid));
}

static int
check_component(const struct walk *walk, bool allow_sticky)
{
    const struct stat *status = &walk->status;
    const char *path = walk->resolved[0] ? walk->resolved : "/";

    /* The sandbox and the demonstration use /dev/null as an empty configuration file. A rootless
     * container gets it from the host, with an unmapped owner, who cannot give it any contents. */
    if (S_ISCHR(status->st_mode) && strcmp(path, "/dev/null") == 0)
        return 0;

    uid_t owner = status->st_uid;
    if (owner != geteuid() && owner != 0 && owner != walk->root_owner)
        return err_set(BUS_ERR_PERMISSION,
            "%s is owned by uid %u, but this process runs as uid %u and trusts only that user and "
            "root; run it as the owner, change the owner, or choose another path",
            path, (unsigned)owner, (unsigned)geteuid());

    /* Other users can create entries in a sticky directory such as /tmp, but cannot replace those
     * of this user. */
    bool sticky = S_ISDIR(status->st_mode) && status->st_mode & S_ISVTX;
    if (!(sticky && allow_sticky) && others_can_write(status))
        return err_set(BUS_ERR_PERMISSION,
            "%s is writable by other users (mode %04o); run chmod go-w on it, or choose another "
            "path",
            path, (unsigned)status->st_mode & 07777);
    return 0;
}

static void
drop_last_component(char *path)
{
    char *slash = strrchr(path, '/');
    if (slash)
        *slash = '\0';
}

/* Replaces the link at the end of walk->resolved with its target. Returns 0 or an errno value. */
static int
follow_link(struct walk *walk)
{
    char target[PATH_MAX];
    ssize_t n = readlink(walk->resolved, target, sizeof target);
    if (n < 0)
        return errno;

    size_t rest = strlen(walk->pending) + 1;
    if ((size_t)n + rest > sizeof walk->pending)
        return ENAMETOOLONG;
    memmove(walk->pending + n, walk->pending, rest);
    memcpy(walk->pending, target, (size_t)n);

    drop_last_component(walk->resolved);
    if (target[0] == '/')
        walk->resolved[0] = '\0';
    if (++walk->links > LINKS_MAX)
        return ELOOP;
    return lstat(walk->resolved[0] ? walk->resolved : "/", &walk->status) < 0 ? errno : 0;
}

/* Moves the next component to walk->resolved and examines it. Returns 0 or an errno value. */
static int
advance(struct walk *walk)
{
    char *name = walk->pending + strspn(walk->pending, "/");
    size_t n = strcspn(name, "/"), at = strlen(walk->resolved);
    if (at + 1 + n >= sizeof walk->resolved)
        return ENAMETOOLONG;

    if (n == 2 && name[0] == '.' && name[1] == '.')
        drop_last_component(walk->resolved);
    else if (n > 1 || (n == 1 && name[0] != '.'))
        snprintf(walk->resolved + at, sizeof walk->resolved - at, "/%.*s", (int)n, name);
    memmove(walk->pending, name + n, strlen(name + n) + 1);

    struct stat status;
    if (lstat(walk->resolved[0] ? walk->resolved : "/", &status) < 0)
        return errno;
    walk->status = status;
    return 0;
}

static int
start_walk(struct walk *walk, const char *path)
{
    char cwd[PATH_MAX] = "";
    if (path[0] != '/' && !getcwd(cwd, sizeof cwd))
        return errno;
    if (snprintf(walk->pending, sizeof walk->pending, "%s/%s", cwd, path) >= PATH_MAX)
        return ENAMETOOLONG;
    if (lstat("/", &walk->status) < 0)
        return errno;
    walk->root_owner = walk->status.st_uid;
    return 0;
}

int
trusted_path_check(const char *path, enum trusted_use use)
{
    struct walk walk = {.links = 0};
    int error = start_walk(&walk, path);
    while (error == 0 && walk.pending[0]) {
        error = advance(&walk);
        int rc = error == 0 ? check_component(&walk, true) : 0;
        if (rc < 0)
            return rc;
        if (error == 0 && S_ISLNK(walk.status.st_mode))
            error = follow_link(&walk);
    }

    /* A sticky directory was acceptable on the way. A private directory itself must not let other
     * users create entries, so check the last component again. */
    if (error == 0)
        return check_component(&walk, use != TRUSTED_PRIVATE);

    /* A path that cannot be resolved is harmless, because opening it will fail too. The exception
     * is a missing component that another user could still create; `walk.status` then describes the
     * directory that would contain it. TRUSTED_PARENT allows even that, for a caller that creates
     * the directory and then checks it again. */
    if (error == EACCES || error == ENOTDIR ||
        (error == ENOENT && (use == TRUSTED_PARENT || !others_can_write(&walk.status))))
        return 0;
    return err_sys(error, "cannot resolve %s", path);
}

/* ---- files of other users -------------------------------------------------------------------- */

/** A resolution by descriptors, so that no component can be exchanged after it was examined. */
struct descent {
    int dir;                /* O_PATH; contains `name` */
    char name[PATH_MAX];    /* the current component */
    char pending[PATH_MAX]; /* those after it */
    int follow;             /* O_NOFOLLOW, or 0 for a link in /proc */
    uid_t link_owner;       /* of the links passed that belong to another user; 0 if none */
    struct stat status;     /* of `name` */
    int links;
};

/* Puts the target of the open link before the pending components. Returns 0 or an errno value. */
static int
expand_link(struct descent *d, int link)
{
    /* Record the owner of an untrusted link, since check_target() requires the file to have the
     * same owner. No file can satisfy that for the links of two different users. The owner of /
     * counts as root, which a user namespace may show under another uid. */
    uid_t owner = d->status.st_uid;
    struct stat root;
    if (owner != 0 && owner != geteuid() && (stat("/", &root) < 0 || owner != root.st_uid)) {
        if (d->link_owner != 0 && d->link_owner != owner)
            return EPERM;
        d->link_owner = owner;
    }

    char target[PATH_MAX];
    ssize_t n = readlinkat(link, "", target, sizeof target);
    size_t remaining = strlen(d->pending) + 1;
    if (n <= 0)
        return n < 0 ? errno : ENOENT;
    if ((size_t)n + remaining > sizeof d->pending)
        return ENAMETOOLONG;
    memmove(d->pending + n, d->pending, remaining);
    memcpy(d->pending, target, (size_t)n);

    if (target[0] == '/') {
        close(d->dir);
        if ((d->dir = open("/", O_PATH | O_CLOEXEC)) < 0)
            return errno;
    }
    return ++d->links > LINKS_MAX ? ELOOP : 0;
}

/* Examines the next component, and enters it unless it is the last. Returns 0 or an errno value. */
static int
descend(struct descent *d)
{
    const char *name = d->pending + strspn(d->pending, "/");
    size_t n = strcspn(name, "/");
    /* Only slashes remain if the path is "/" or ends in one. It then names the directory itself. */
    snprintf(d->name, sizeof d->name, "%.*s", n ? (int)n : 1, n ? name : ".");
    memmove(d->pending, name + n, strlen(name + n) + 1);

    /* Only the kernel can follow the links in /proc, such as the one behind /dev/stdin. */
    struct statfs fs;
    d->follow = fstatfs(d->dir, &fs) == 0 && fs.f_type == PROC_SUPER_MAGIC ? 0 : O_NOFOLLOW;
    int fd = openat(d->dir, d->name, O_PATH | O_CLOEXEC | d->follow);
    if (fd < 0)
        return errno;

    int error = fstat(fd, &d->status) < 0 ? errno : 0;
    if (error == 0 && S_ISLNK(d->status.st_mode)) {
        error = expand_link(d, fd);
    } else if (error == 0 && d->pending[0]) {
        close(d->dir);
        d->dir = fd;
        return 0;
    }
    close(fd);
    return error;
}

/*
 * Returns 0, EPERM if another user's link has led to a file which that user does not own, or EINVAL
 * if the file is of the wrong kind.
 */
static int
check_target(const struct descent *d, enum trusted_kind kind)
{
    if (d->link_owner != 0 && d->link_owner != d->status.st_uid)
        return EPERM;
    return kind == TRUSTED_ANY_KIND || S_ISREG(d->status.st_mode) ? 0 : EINVAL;
}

/* Sets and returns the error for a descent that has failed with the errno value `error`. */
static int
descent_error(const struct descent *d, const char *path, int error)
{
    if (error == EINVAL)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "%s: not a regular file", path);
    if (error == EPERM && d->link_owner != 0)
        return err_set(BUS_ERR_PERMISSION,
            "%s: a symbolic link of uid %u leads to a file of another user; give the "
            "real path if that is intended",
            path, (unsigned)d->link_owner);
    return err_sys(error, "%s", path);
}

int
trusted_path_open(const char *path, enum trusted_kind kind)
{
    struct descent d = {.dir = open(path[0] == '/' ? "/" : ".", O_PATH | O_CLOEXEC)};
    int error = 0, fd = -1;
    if (d.dir < 0)
        error = errno;
    else if (!path[0])
        error = ENOENT;
    if (snprintf(d.pending, sizeof d.pending, "%s", path) >= PATH_MAX)
        error = ENAMETOOLONG;

    while (error == 0 && d.pending[0])
        error = descend(&d);

    /* Check the file before opening it, because merely opening a device can have effects. Check it
     * again afterwards, because it may have been replaced in between. */
    if (error == 0 && (error = check_target(&d, kind)) == 0) {
        /* If a FIFO has replaced the regular file, a blocking open would wait for its writer. */
        int flags = O_RDONLY | O_CLOEXEC | O_NOCTTY | (kind == TRUSTED_REGULAR ? O_NONBLOCK : 0);
        fd = openat(d.dir, d.name, flags | d.follow);
        error = fd < 0 || fstat(fd, &d.status) < 0 ? errno : check_target(&d, kind);
    }

    if (d.dir >= 0)
        close(d.dir);
    if (error == 0)
        return fd;
    if (fd >= 0)
        close(fd);

    int rc = descent_error(&d, path, error);
    errno = error;
    return rc;
}
