/* SPDX-License-Identifier: Apache-2.0
 * Releases excess preallocation. Writers have the file mapped, so it is never truncated. Instead
 * their write limit is lowered and the blocks after it are deallocated.
 */
#include "base/clock.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/trace.h"
#include "shm/lock.h"
#include "storage/log/preallocate.h"
#include "storage/log/preallocate_private.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/manager/manager_internal.h"
#include "storage/recovery/recovery.h"

#include <inttypes.h>

enum { SHORTAGE_IDLE_MS = 1000 }; /* replaces PREALLOC_IDLE_MS while another log lacks space */

struct excess_range {
    const struct segment *segment;
    int64_t from, to; /* empty if `to` is 0 */
};

/*
 * Lowers the write limit of a segment, which may be NULL, to `keep`. Returns the range that can
 * then be deallocated. Requires log->mutex and the append lock, so that no writer is using that
 * range.
 */
static struct excess_range
lower_limit(struct log *log, struct segment *segment, int64_t keep)
{
    MUST_HOLD(&log->mutex);
    MUST_HOLD_SHM(&log->generation->mapping.control->append_lock);

    struct excess_range excess = {.segment = segment, .from = files_round_up(keep)};
    if (!segment || segment->allocated <= excess.from)
        return excess;

    excess.to = segment->allocated;
    prealloc_set_limit(log, segment, excess.from);
    return excess;
}

/* Keeps one step ahead of the tail and one in the spare. Requires log->mutex. */
static void
lower_limits(struct log *log, struct excess_range excess[2])
{
    MUST_HOLD(&log->mutex);

    struct shm_tail tail;
    if (log_tail(log, &tail) < 0)
        return;

    struct shm_control *control = log->generation->mapping.control;
    enum shm_lock_status taken = shm_lock_append(control, 0);
    /* If the lock is held, a writer is appending, and the log is not idle after all. */
    if (taken != SHM_LOCK_TAKEN && taken != SHM_LOCK_OWNER_DIED)
        return;

    /* The tail may have moved before the lock was taken. */
    if (log_tail(log, &tail) == 0 && tail.state == SHM_STATE_OPEN && !tail.sealed) {
        struct segment *active = segments_active(log);
        excess[0] = lower_limit(log, active, log->end_position + log->prealloc->step);
        excess[1] = lower_limit(log, log->spare, log->prealloc->step);
        if (log->prealloc->zero_fill.until > active->allocated)
            log->prealloc->zero_fill.until = active->allocated;
    }
    shm_unlock(&control->append_lock);
}

/* Requires log->maintenance_lock. */
static int
release_excess(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    struct excess_range excess[2] = {{0}};
    pthread_mutex_lock(&log->mutex);
    lower_limits(log, excess);
    pthread_mutex_unlock(&log->mutex);

    int rc = 0;
    for (int i = 0; rc == 0 && i < 2; i++)
        if (excess[i].to > 0)
            rc = segment_punch_hole(log, excess[i].segment, excess[i].from, excess[i].to);
    return rc;
}

/*
 * Releases all space of an empty segment whose producers have left without writing to it. Requires
 * log->mutex, which keeps prealloc_add_writer() from allocating the range before it is released.
 */
static int
release_unwritten(struct log *log)
{
    MUST_HOLD(&log->mutex);

    struct shm_tail tail;
    bool alive;

    /* A log that was written since it was opened keeps its space, even if a roll has just left the
     * segment empty. With a limit of 0, there is nothing to release. */
    if (log_tail(log, &tail) < 0 || log->writers_seen || tail.position > 0 || tail.limit == 0)
        return 0;

    int rc = log_writers_alive(log, &alive);
    if (rc < 0 || alive)
        return rc;

    /* If the lock is held, a writer is appending after all. With OWNER_DIED, the lock was taken
     * over from a dead writer. */
    struct shm_control *control = log->generation->mapping.control;
    enum shm_lock_status taken = shm_lock_append(control, 0);
    if (taken != SHM_LOCK_TAKEN && taken != SHM_LOCK_OWNER_DIED)
        return 0;

    /* A writer may have appended and left since the first check, so repeat it under the lock. */
    struct excess_range excess = {0};
    if (log_tail(log, &tail) == 0 && tail.position == 0) {
        excess = lower_limit(log, segments_active(log), 0);
        log->prealloc->has_writer = false;
    }
    shm_unlock(&control->append_lock);

    return excess.to > 0 ? segment_punch_hole(log, excess.segment, 0, excess.to) : 0;
}

int
prealloc_trim_idle(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    pthread_mutex_lock(&log->mutex);
    int rc = release_unwritten(log);

    int64_t idle_ms = (clock_mono_ns() - log->prealloc->step_ns) / NS_PER_MS;
    int64_t step = log->prealloc->step, min = prealloc_min_step(log);
    if (idle_ms > PREALLOC_IDLE_MS)
        prealloc_adjust_step(log);

    /* While space is short, a log goes to the minimum step after a much shorter pause. */
    if (idle_ms > SHORTAGE_IDLE_MS && log->prealloc->step > min && log_space_is_short(log))
        log->prealloc->step = min;

    /* The maximum falls with retention.bytes and with the log's allowance of the disk. The
     * allowance varies a little all the time, so an excess of up to an eighth is not worth a
     * hole. */
    if (log->prealloc->step - (log->space ? log->prealloc->step / 8 : 0) > prealloc_max_step(log))
        log->prealloc->step = prealloc_max_step(log);

    /* A memory topic that is reusing its files keeps their pages, which its clients have mapped. A
     * file is reused if its id comes from an earlier sequence number. */
    const struct segment *newest = log->spare ? log->spare : segments_active(log);
    bool has_wrapped = newest->file_id > 0 && newest->file_id <= newest->seq;

    /* Any other log has an excess if it is idle, or if its step has just been lowered. */
    bool release = !has_wrapped && (idle_ms > PREALLOC_IDLE_MS || log->prealloc->step < step);
    pthread_mutex_unlock(&log->mutex);

    return rc == 0 && release ? release_excess(log) : rc;
}

int
prealloc_trim_to_minimum(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    pthread_mutex_lock(&log->mutex);
    log->prealloc->step = min_i64(log->prealloc->step, PREALLOC_STEP_BYTES_FULL);
    pthread_mutex_unlock(&log->mutex);
    return release_excess(log);
}

void
prealloc_trim_on_close(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);

    pthread_mutex_lock(&log->mutex);
    log->prealloc->step = prealloc_min_step(log);
    /* The files of a deleted log are removed anyway, and a failed rebuild may have left no
     * segment. */
    if (log->deleted || !segments_active(log)) {
        pthread_mutex_unlock(&log->mutex);
        return;
    }

    /* The writers' limit is in the control page, so only a valid page allows lowering it. */
    if (log->generation && !log->corrupt && release_unwritten(log) < 0)
        trace(TRACE_WARNING, "%s: %s", log->name, err_text());

    /* One step ahead of the tail and one in the spare are kept in any case, so less than three
     * steps are not worth trimming. */
    int64_t ahead = segments_active(log)->allocated - log->end_position +
                    (log->spare ? log->spare->allocated : 0);
    bool has_excess = ahead >= 3 * log->prealloc->step;

    /* A writer that outlasts the open log needs its space, since no maintenance will add more. */
    bool alive = false;
    int rc = has_excess ? log_writers_alive(log, &alive) : 0;
    pthread_mutex_unlock(&log->mutex);

    if (rc == 0 && has_excess && !alive)
        rc = release_excess(log);
    if (rc < 0)
        trace(TRACE_WARNING, "%s: %s", log->name, err_text());
}
