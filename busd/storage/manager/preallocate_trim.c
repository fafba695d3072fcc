/* SPDX-License-Identifier: Apache-2.0
 * Releases excess preallocation. Writers have the file mapped, so it is never truncated. Instead
 * their write limit is lowered and the blocks after it are deallocated.
 */
#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "shm/lock.h"
#include "storage/manager/manager_internal.h"
#include "storage/recovery/recovery.h"

#include <inttypes.h>

struct excess_range {
    const struct segment *segment;
    int64_t from, to; /* empty if `to` is 0 */
};

/* Requires log->mutex and the append lock, so that no writer is using the range. */
static struct excess_range
lower_limit(struct log *log, struct segment *segment, int64_t keep)
{
    struct excess_range excess = {.segment = segment, .from = (keep + 4095) & ~INT64_C(4095)};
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
    struct shm_tail tail;
    if (log_tail(log, &tail) < 0)
        return;
    _Atomic uint32_t *lock = &log->generation->view.control->append_lock;
    enum shm_lock_status taken = shm_lock_try(lock);
    /* A writer is appending, so the log is not idle. */
    if (taken != SHM_LOCK_TAKEN && taken != SHM_LOCK_OWNER_DIED)
        return;
    if (log_tail(log, &tail) == 0 && tail.state == SHM_STATE_OPEN && !tail.sealed) {
        struct segment *active = segments_active(log);
        excess[0] = lower_limit(log, active, log->end_position + log->prealloc_step);
        excess[1] = lower_limit(log, log->spare, log->prealloc_step);
        if (log->zero_fill.until > active->allocated)
            log->zero_fill.until = active->allocated;
    }
    shm_unlock(lock);
}

/* Requires log->maintenance_lock. */
static int
release_excess(struct log *log)
{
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

int
prealloc_trim_idle(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    bool idle = (clock_mono_ns() - log->prealloc_step_ns) / NS_PER_MS > PREALLOC_IDLE_MS;
    if (idle)
        prealloc_adjust_step(log);
    pthread_mutex_unlock(&log->mutex);
    return idle ? release_excess(log) : 0;
}

void
prealloc_trim_on_close(struct log *log)
{
    const struct segment *active = segments_active(log);
    bool alive;
    log->prealloc_step = prealloc_min_step(&log->options);
    if (log->deleted || !active)
        return;
    int64_t ahead =
        active->allocated - log->end_position + (log->spare ? log->spare->allocated : 0);
    /* One step ahead of the tail and one in the spare are kept in any case. */
    if (ahead < 3 * log->prealloc_step)
        return;
    int rc = log_writers_alive(log, &alive);
    if (rc == 0 && !alive)
        rc = release_excess(log);
    if (rc < 0)
        trace(TRACE_WARNING, "%s: %s", log->name, err_text());
}
