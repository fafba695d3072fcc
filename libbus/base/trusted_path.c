/* SPDX-License-Identifier: Apache-2.0
 * Resolves a path one component at a time, and checks the owner and the mode of each.
 */
#include "base/trusted_path.h"

#include "base/err.h"

#include <errno.h>
#include <grp.h>
#include <limits.h>
#include <pwd.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LINKS_MAX = 40 }; /* the kernel's limit */

struct walk {
    char resolved[PATH_MAX]; /* checked, and free of symbolic links; "" is the root directory */
    char pending[PATH_MAX];  /* the components that remain */
    struct stat status;      /* of `resolved` */
    uid_t root_owner;        /* root, even where a user namespace shows it under another uid */
    int links;
};

/* Many systems give each user a group of the same name, and a umask that lets that group write. */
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
    uid_t owner = status->st_uid;
    if (owner != geteuid() && owner != 0 && owner != walk->root_owner)
        return err_set(BUS_ERR_PERMISSION,
            "%s is owned by uid %u, but this process runs as uid %u and trusts only that user and "
            "root; run it as the owner, change the owner, or choose another path",
            path, (unsigned)owner, (unsigned)geteuid());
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
    if (error == 0)
        return check_component(&walk, use != TRUSTED_PRIVATE);
    if (error == EACCES || error == ENOTDIR ||
        (error == ENOENT && (use != TRUSTED_FILE || !others_can_write(&walk.status))))
        return 0;
    return err_sys(error, "cannot resolve %s", path);
}
