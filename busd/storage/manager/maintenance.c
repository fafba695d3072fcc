/* SPDX-License-Identifier: Apache-2.0 */
#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "shm/append.h"
#include "storage/manager/manager_internal.h"
#include "storage/recovery/recovery.h"

#include <inttypes.h>
#include <string.h>

enum {
    FOLLOW_PIECES_MIN = 2,
    FOLLOW_MS = 20, /* of a pass go to the indexes of one log; what is left waits for the next */
    PRUNE_S = 3600, /* between two looks at what was set aside */
    LOCK_MS = 5,    /* the keeper waits no longer for the append lock; it comes back */
};

/* Replaces a damaged generation; tried again on each pass until it succeeds. */
static int
repair(struct log *log)
{
    int rc = log_rebuild(log);
    if (rc < 0 && !log->told_damaged)
        trace(TRACE_ERROR, "%s-%" PRId32 ": the partition stays offline: %s", log->topic,
            log->options.partition, err_text());
    log->told_damaged = rc < 0;
    return rc;
}

/* What the active segment has held since before then is old enough to close it. Looking at the
 * clocks may take a while, so not under log->mutex. */
static int64_t
old_before_ms(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    int64_t segment_ms = log_segment_ms(&log->options, segments_active(log)->base_offset);
    pthread_mutex_unlock(&log->mutex);
    return segment_ms > 0 ? age_cutoff(&log->store->options.clock, segment_ms) : INT64_MIN;
}

/* Whether the active segment has held records for so long, or somebody wants it compacted or
 * removed. */
static bool
is_old(struct log *log, const struct shm_tail *tail, int64_t before_ms)
{
    int64_t now_ms = clock_wall_ms();
    if (tail->position == 0 || tail->state != SHM_STATE_OPEN)
        return false;
    if (log->active_since_ms < 0 || log->active_since_ms > now_ms)
        log->active_since_ms = now_ms;
    if (log->cleaning.asked && segments_active(log)->base_offset < log->cleaning.asked_offset)
        return true;
    return log->expired || log->active_since_ms < before_ms;
}

static int
roll_old(struct log *log)
{
    struct shm_tail tail;
    int64_t before_ms = old_before_ms(log);
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    bool old = rc == 0 && is_old(log, &tail, before_ms);
    pthread_mutex_unlock(&log->mutex);
    if (!old)
        return rc;
    rc = room_spare(log, true);
    if (rc < 0)
        return rc;
    pthread_mutex_lock(&log->mutex);
    rc = log_tail(log, &tail);
    /* Without a spare, as on a full disk, it would only ask for one. */
    if (rc == 0 && log->spare && is_old(log, &tail, before_ms))
        rc = shm_roll(&log->generation->view, clock_mono_ns() + LOCK_MS * INT64_C(1000000));
    if (rc >= 0)
        rc = log_tail(log, &tail);
    if (log->expired)
        log->retained_ms = -1; /* the next pass removes it */
    log->expired = false;
    pthread_mutex_unlock(&log->mutex);
    return rc < 0 ? rc : room_names(log);
}

/* Closes files, and unmaps segments, that nobody used since the last look. */
static void
close_idle(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    for (size_t i = 0; i < log->count; i++) {
        struct segment *segment = log->segments[i];
        if (!segment->used)
            log_file_unref(&segment->file);
        segment->used = false;
    }
    if (log->generation && log->idle_offset == log->end_offset)
        generation_drop_segments(log->generation);
    log->idle_offset = log->end_offset;
    pthread_mutex_unlock(&log->mutex);
}

/* Whoever failed to flush, busd or a producer, it is told here, once. */
static void
tell_offline(struct log *log, const struct shm_tail *tail)
{
    bool offline = tail->state == SHM_STATE_OFFLINE;
    if (offline && !log->told_offline)
        trace(TRACE_ERROR,
            "%s-%" PRId32 ": offline: a flush of %s failed; it can be read, but nothing is written "
            "until busd is started again: see that the disk works before",
            log->topic, log->options.partition, log->folder);
    log->told_offline = offline;
}

/* As much as the time allows, and little while somebody waits for log->service, unless he is the
 * one who writes too fast for it: a log that is not followed is not retained either. */
static int
follow(struct log *log, bool *more)
{
    int64_t until_ns = clock_mono_ns() + FOLLOW_MS * INT64_C(1000000);
    int rc = 0;
    *more = true;
    for (int pieces = 0; rc == 0 && *more && clock_mono_ns() < until_ns; pieces++) {
        if (pieces >= FOLLOW_PIECES_MIN && log_is_awaited(log) && !log_lags(log))
            break;
        rc = log_follow(log, more);
    }
    return rc;
}

/* Room ahead of the tail and behind the segment, and indexes of what was written. */
static int
keep_up(struct log *log, bool *more)
{
    int rc = room_reserve(log, 0);
    if (rc == 0)
        rc = room_spare(log, false);
    if (rc == 0)
        rc = surplus_of_idle(log);
    if (rc == 0)
        rc = room_names(log);
    bool grows = rc == 0 && log_fill(log);
    if (rc == 0)
        rc = roll_old(log);
    if (rc == 0)
        rc = follow(log, more);
    *more |= grows;
    return rc == 0 ? epochs_save(log) : rc;
}

static int
work(struct log *log, bool *more)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc < 0 && log->damaged)
        rc = repair(log);
    if (rc == 0)
        tell_offline(log, &tail);
    pthread_mutex_unlock(&log->mutex);
    if (rc < 0) {
        clean_forget(log); /* other partitions are not to wait for this one */
        return rc;
    }
    /* On a full disk what needs space fails, and these two make some. */
    rc = clean_serve(log);
    bool old_ones;
    int next = log_retain(log, &old_ones);
    rc = rc < 0 ? rc : next;
    next = keep_up(log, more);
    *more |= old_ones;
    return rc < 0 ? rc : next;
}

/* What recovery set aside is looked at after the opening, and then now and then. */
static void
prune(struct log *log)
{
    int64_t now_ms = clock_mono_ms();
    if (log->pruned_ms > 0 && now_ms - log->pruned_ms < PRUNE_S * 1000)
        return;
    log->pruned_ms = now_ms;
    if (cut_prune(log->folder, &log->store->options.clock) < 0)
        trace(TRACE_WARNING, "%s-%" PRId32 ": %s", log->topic, log->options.partition, err_text());
}

int
log_service(struct log *log, bool *more)
{
    *more = false;
    pthread_mutex_lock(&log->service);
    int rc = work(log, more);
    close_idle(log);
    prune(log);
    bool failed = log_failed(rc) && rc != -BUS_ERR_PARTITION_OFFLINE;
    if (failed && !log->service_failed)
        trace(TRACE_ERROR, "%s-%" PRId32 ": %s", log->topic, log->options.partition, err_text());
    log->service_failed = failed;
    /* Relaxed: for the next pass, which finds the work under the locks. Whoever waited comes back
     * to a free lock now; or never, since he has found the room that this pass made. */
    atomic_store_explicit(&log->unfinished, *more, memory_order_relaxed);
    atomic_store_explicit(&log->awaited, false, memory_order_relaxed);
    pthread_mutex_unlock(&log->service);
    return rc;
}

bool
log_wants_service(struct log *log)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    bool wants =
        log_tail(log, &tail) < 0 || segments_active(log)->spare >= 0 || room_wanted(log, &tail);
    wants = wants || log->cleaning.asked;
    pthread_mutex_unlock(&log->mutex);
    return wants || clean_waits(log);
}
