/* SPDX-License-Identifier: Apache-2.0
 * Walks a part of the data directory, and checks the owner of each file.
 */
#include "storage/segment/owners.h"

#include "base/err.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { USER_BYTES = 64 };

struct walk {
    const char *data_dir, *dir;
    int depth; /* that remains below the entries of `dir` */
};

/** Formats a user's name or, if there is none, the number. chown accepts both. */
static void
format_user(uid_t uid, char text[USER_BYTES])
{
    struct passwd user, *found = NULL;
    char buffer[1024];
    if (getpwuid_r(uid, &user, buffer, sizeof buffer, &found) == 0 && found)
        snprintf(text, USER_BYTES, "%s", user.pw_name);
    else
        snprintf(text, USER_BYTES, "%u", (unsigned)uid);
}

static int
report_owner(const char *data_dir, const char *path, uid_t uid)
{
    char owner[USER_BYTES], self[USER_BYTES];
    format_user(uid, owner);
    format_user(geteuid(), self);
    return err_set(BUS_ERR_PERMISSION,
        "%s is owned by user %s, but busd runs as user %s; stop any other busd that uses this data "
        "directory, and run as root: chown -R %s %s",
        path, owner, self, self, data_dir);
}

static int
check_entry(void *context, int dir_fd, const char *name)
{
    const struct walk *walk = context;
    (void)dir_fd;
    char *path = files_path(walk->dir, name);
    int rc = path ? owners_check(walk->data_dir, path, walk->depth) : err_no_memory();
    free(path);
    return rc;
}

int
owners_check(const char *data_dir, const char *path, int depth)
{
    struct stat status;
    if (stat(path, &status) < 0)
        return 0;

    /* Another owner is harmless if busd has access anyway, as when it runs as root. */
    if (status.st_uid != geteuid() && access(path, R_OK | W_OK) < 0 && errno == EACCES)
        return report_owner(data_dir, path, status.st_uid);
    if (depth == 0 || !S_ISDIR(status.st_mode))
        return 0;

    /* A running busd may have deleted the directory meanwhile. */
    int rc = files_for_each(path, check_entry, &(struct walk){data_dir, path, depth - 1});
    return rc < 0 && access(path, F_OK) < 0 ? 0 : rc;
}

int
owners_explain(int rc, const char *data_dir, const char *path)
{
    if (rc == -BUS_ERR_PERMISSION)
        (void)owners_check(data_dir, path, 1);
    return rc;
}
