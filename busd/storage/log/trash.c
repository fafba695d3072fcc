/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/log/trash.h"

#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "storage/log/log_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    FREE_GIB_MIN = 3,    /* more than the cleaner asks for before the largest segment */
    PASS_MS = 100,       /* then no further file is begun: topics may wait to be deleted */
    AGAIN_MS = 250,      /* between two looks at a file that somebody has */
    RETRY_MS = 5000,     /* at one that could not be removed */
    PATIENCE_MS = 60000, /* then a file is left to whoever has it */
};

/* ---- in ------------------------------------------------------------------------------------- */

static bool
has_room(int folder)
{
    struct statvfs disk;
    return fstatvfs(folder, &disk) == 0 && (disk.f_bavail * disk.f_frsize) >> 30 >= FREE_GIB_MIN;
}

/* The number of its inode is a name that no other file has. */
static bool
link_in(int trash, const char *path)
{
    struct stat status;
    char name[FILES_NAME_BYTES_MAX];
    if (lstat(path, &status) < 0)
        return false;
    snprintf(name, sizeof name, "%ju", (uintmax_t)status.st_ino);
    return linkat(AT_FDCWD, path, trash, name, 0) == 0 || errno == EEXIST;
}

static bool
try_add(const struct store *store, const char *path)
{
    (void)mkdir(store->trash, 0700);
    int trash = open(store->trash, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (trash < 0)
        return false;
    bool added = has_room(trash) && link_in(trash, path);
    close(trash);
    return added;
}

void
trash_add_file(const struct log *log, const char *name)
{
    char *path = log->memory ? NULL : files_path(log->folder, name);
    if (path && !try_add(log->store, path))
        files_evict(path);
    free(path);
}

void
trash_add(const struct log *log, int64_t base_offset)
{
    char name[FILES_NAME_BYTES_MAX];
    files_name(name, base_offset, ".log");
    trash_add_file(log, name);
}

void
trash_tell(const struct log *log)
{
    const struct store_options *options = &log->store->options;
    if (options->wake_remover)
        options->wake_remover(options->context);
}

/* ---- out ------------------------------------------------------------------------------------ */

enum use { USE_NONE, USE_SOME, USE_UNKNOWN };

/* The kernel grants a write lease only on a file that nobody else has open or mapped: fcntl(2). */
static enum use
use_of(int fd, const struct stat *status)
{
    if (status->st_nlink > 1)
        return USE_SOME;
    /* Who opens it during the lease has a signal sent to us. SIGIO would end busd. */
    if (fcntl(fd, F_SETSIG, SIGURG) < 0 || fcntl(fd, F_SETLEASE, F_WRLCK) < 0)
        return errno == EAGAIN ? USE_SOME : USE_UNKNOWN;
    (void)fcntl(fd, F_SETLEASE, F_UNLCK);
    return USE_NONE;
}

/* Its inode changed when it lost its name. */
static bool
is_recent(const struct store *store, const struct stat *status)
{
    int64_t changed_ms = (int64_t)status->st_ctime * 1000;
    return changed_ms >= age_cutoff(&store->options.clock, PATIENCE_MS);
}

static bool
is_stopping(const struct store *store)
{
    /* Relaxed: nothing else is read because of it. */
    return atomic_load_explicit(&store->stopping, memory_order_relaxed);
}

/* The largest folio: what a page of page table entries maps, 2 MiB with pages of 4 KiB. A cut
 * within a folio would zero its rest, which sendfile() may have lent to a socket. */
static off_t
piece_bytes(void)
{
    off_t page = sysconf(_SC_PAGESIZE);
    return page * (page / 8);
}

/* Between two pieces others get at processor and disk. False: busd ends, and the next one goes on.
 * By its blocks, not by its size: whoever may write to a segment can make it a terabyte long. */
static bool
shrink(const struct store *store, int fd, const struct stat *status)
{
    off_t piece = piece_bytes();
    int kept_steps = 0;
    for (off_t pieces = (status->st_blocks * 512 - 1) / piece; pieces > 0; pieces--) {
        if (is_stopping(store))
            return false;
        if (ftruncate(fd, pieces * piece) < 0)
            break;
        cpu_step_aside(&kept_steps);
    }
    return true;
}

static void
evict(const struct store *store, const char *name)
{
    char *path = is_stopping(store) ? NULL : files_path(store->trash, name);
    if (path)
        files_evict(path);
    free(path);
}

/* Frees what may be freed of a file. Whether its name is to go now. */
static bool
wear_down(const struct store *store, int trash, const char *name)
{
    struct stat status;
    int fd = openat(trash, name, O_WRONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return true;
    enum use use = fstat(fd, &status) == 0 ? use_of(fd, &status) : USE_UNKNOWN;
    bool goes = use != USE_SOME || !is_recent(store, &status);
    if (goes)
        evict(store, name);
    if (use == USE_NONE)
        goes = shrink(store, fd, &status);
    close(fd);
    return goes;
}

struct pass {
    const struct store *store;
    int64_t until_ms;
    bool left;   /* a file that is to be looked at again */
    int failure; /* the last one; a file that cannot be removed keeps no other there */
};

enum { PASS_OVER = 1 };

static int
visit(void *context, int trash, const char *name)
{
    struct pass *pass = context;
    if (!wear_down(pass->store, trash, name)) {
        pass->left = true;
        return 0;
    }
    int rc = files_remove(pass->store->trash, name);
    if (rc < 0)
        pass->failure = rc;
    return rc == 0 && clock_mono_ms() >= pass->until_ms ? PASS_OVER : 0;
}

int
store_empty_trash(struct store *store, int64_t *again_ms)
{
    struct pass pass = {.store = store, .until_ms = clock_mono_ms() + PASS_MS};
    int rc = access(store->trash, F_OK) == 0 ? files_each_name(store->trash, visit, &pass) : 0;
    if (rc == PASS_OVER)
        *again_ms = 0;
    else if (pass.left)
        *again_ms = AGAIN_MS;
    else
        *again_ms = rc < 0 || pass.failure < 0 ? RETRY_MS : -1;
    return rc < 0 ? rc : pass.failure;
}
