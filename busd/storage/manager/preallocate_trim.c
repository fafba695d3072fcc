/* SPDX-License-Identifier: Apache-2.0
 * Gives back to the disk what is reserved ahead of a log and not needed. Writers have the file
 * mapped, so it is never made shorter: their limit is lowered, and the blocks behind it go.
 */
#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "shm/lock.h"
#include "storage/manager/manager_internal.h"
#include "storage/recovery/recovery.h"

#include <inttypes.h>

struct surplus {
    const struct segment *segment;
    int64_t from, to; /* to 0: none */
};

/* Under log->mutex and the append lock, so that nobody is writing there. */
static struct surplus
take_back(struct log *log, struct segment *segment, int64_t keep)
{
    struct surplus surplus = {.segment = segment, .from = (keep + 4095) & ~INT64_C(4095)};
    if (!segment || segment->reserved <= surplus.from)
        return surplus;
    surplus.to = segment->reserved;
    room_limit(log, segment, surplus.from);
    return surplus;
}

/* Leaves a step ahead of the tail, and one in the spare. Under log->mutex. */
static void
lower_limits(struct log *log, struct surplus surplus[2])
{
    struct shm_tail tail;
    if (log_tail(log, &tail) < 0)
        return;
    _Atomic uint32_t *lock = &log->generation->view.control->append_lock;
    enum shm_lock_outcome taken = shm_lock_try(lock);
    /* Somebody appends: the log is not idle. */
    if (taken != SHM_LOCK_TAKEN && taken != SHM_LOCK_OWNER_DIED)
        return;
    if (log_tail(log, &tail) == 0 && tail.state == SHM_STATE_OPEN && !tail.sealed) {
        struct segment *active = segments_active(log);
        surplus[0] = take_back(log, active, log->end_position + log->step);
        surplus[1] = take_back(log, log->spare, log->step);
        if (log->fill.until > active->reserved)
            log->fill.until = active->reserved;
    }
    shm_unlock(lock);
}

/* Under log->service. */
static int
give_back(struct log *log)
{
    struct surplus surplus[2] = {{0}};
    pthread_mutex_lock(&log->mutex);
    lower_limits(log, surplus);
    pthread_mutex_unlock(&log->mutex);
    int rc = 0;
    for (int i = 0; rc == 0 && i < 2; i++)
        if (surplus[i].to > 0)
            rc = segment_punch(log, surplus[i].segment, surplus[i].from, surplus[i].to);
    return rc;
}

int
surplus_of_idle(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    bool late = (clock_mono_ns() - log->step_ns) / 1000000 > ROOM_LATE_MS;
    if (late)
        room_adapt(log);
    pthread_mutex_unlock(&log->mutex);
    return late ? give_back(log) : 0;
}

void
surplus_of_closed(struct log *log)
{
    const struct segment *active = segments_active(log);
    bool alive;
    log->step = room_first(&log->options);
    if (log->deleted || !active)
        return;
    int64_t ahead = active->reserved - log->end_position + (log->spare ? log->spare->reserved : 0);
    /* A step ahead, and one in the spare, stay anyway. */
    if (ahead < 3 * log->step)
        return;
    int rc = log_writers_alive(log, &alive);
    if (rc == 0 && !alive)
        rc = give_back(log);
    if (rc < 0)
        trace(TRACE_WARNING, "%s-%" PRId32 ": %s", log->topic, log->options.partition, err_text());
}
