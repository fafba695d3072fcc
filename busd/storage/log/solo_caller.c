/* SPDX-License-Identifier: Apache-2.0
 * Keeps the name of the caller that has written a log's solo segments; see solo_caller.h.
 */
#include "storage/log/solo_caller.h"

#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "storage/log/log_internal.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The file is next to the segments in memory, and so lasts as long as they do. */
static const char caller_file_name[] = "solo-caller";

int
log_load_caller(struct log *log)
{
    char *path = files_path(log->dir, caller_file_name);
    if (!path)
        return err_no_memory();

    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd < 0 ? -1 : read(fd, log->solo.caller, sizeof log->solo.caller - 1);
    int rc = n < 0 && errno != ENOENT ? err_sys(errno, "cannot read %s", path) : 0;
    log->solo.caller[n > 0 ? n : 0] = '\0';

    if (fd >= 0)
        close(fd);
    free(path);
    return rc;
}

static int
save_caller(struct log *log, const char *user)
{
    size_t bytes = strlen(user);
    if (bytes >= sizeof log->solo.caller)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "%s: the caller's name is too long", log->name);

    char *path = files_path(log->dir, caller_file_name);
    int rc = path ? file_replace(path, user, bytes, FILE_SYNC_NONE) : err_no_memory();
    free(path);
    if (rc == 0)
        memcpy(log->solo.caller, user, bytes + 1);
    return rc;
}

static bool
has_solo_segment(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    bool is_found = log->solo.is_active;
    for (size_t i = 0; !is_found && i < log->count; i++)
        is_found = segment_is_solo(log, log->segments[i]);
    return is_found;
}

static int
set_caller_locked(struct log *log, const char *user, int64_t finished_offset)
{
    bool is_same = strcmp(log->solo.caller, user) == 0;
    if (!is_same && has_solo_segment(log))
        return LOG_CALLER_MUST_WAIT;

    /* The caller could drop all earlier records, so those of other users must be finished. A busy
     * caller always has unfinished requests of its own. So it waits only for the end that the log
     * had at its first attempt, unless another user can have written since. */
    if (*user && !log->solo.is_active) {
        struct shm_tail tail;
        int rc = log_tail(log, &tail);
        if (rc < 0)
            return rc;

        if (!log->solo.knows_others_end)
            log->solo.others_end = tail.end_offset;
        log->solo.knows_others_end = true;
        if (log->solo.others_end > finished_offset)
            return LOG_CALLER_MUST_WAIT;
    }
    return is_same ? 0 : save_caller(log, user);
}

int
log_set_caller(struct log *log, const char *user, int64_t finished_offset)
{
    pthread_mutex_lock(&log->mutex);
    int rc = set_caller_locked(log, user, finished_offset);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

const char *
log_get_caller(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    bool is_needed = *log->solo.caller && has_solo_segment(log);
    pthread_mutex_unlock(&log->mutex);
    return is_needed ? log->solo.caller : "";
}

bool
log_admits_caller(struct log *log, const char *user)
{
    pthread_mutex_lock(&log->mutex);
    bool is_checked = log->solo.is_active && *log->solo.caller;
    bool admits = !is_checked || (user && strcmp(log->solo.caller, user) == 0);
    pthread_mutex_unlock(&log->mutex);
    return admits;
}
