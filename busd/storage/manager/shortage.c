/* SPDX-License-Identifier: Apache-2.0
 * Compaction while space is short; see shortage.h and docs/design/storage.md.
 *
 * New values free at most about their own size, so a compaction waits until there are enough of
 * them. But a tombstone of a few bytes can free a megabyte, and frees its own space only when it
 * has expired. So a single new or expired tombstone justifies a compaction too. A trickle of them
 * would then rewrite the log all the time. To prevent that, the pause between these compactions
 * doubles, unless writers lack space and the last one has freed a useful amount.
 */
#include "storage/manager/shortage.h"

#include "base/buf.h"
#include "base/clock.h"
#include "base/disk.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "record/batch_header.h"
#include "storage/cleaner/tombstones.h"
#include "storage/log/age.h"
#include "storage/log/compaction_private.h"
#include "storage/log/preallocate.h"
#include "storage/log/tail.h"
#include "storage/manager/manager_internal.h"

enum {
    DIRTY_BYTES_MIN = 32 * 1024, /* less is not worth the flushes of a compaction */
    SEARCH_BYTES = 256 * 1024,   /* for each read */
    SEARCH_BUDGET_MS = 20,       /* for each log and pass */
    PAUSE_MS_MIN = 1000,
    AWAITED_PAUSE_MS_MAX = 4000, /* writers wait for the end of so short a pause */
    FULL_PAUSE_MS_MAX = 10 * 60 * 1000,
    PAUSE_MS_MAX = 24 * 3600 * 1000,
};

/* ---- searching for tombstones ---------------------------------------------------------------- */

/*
 * Searches some batches from *offset on, and advances it. Returns true if the last of them has a
 * tombstone. What cannot be read counts as one, which leaves the decision to the cleaner.
 */
static bool
search_slice(struct log *log, int64_t *offset, int64_t end_offset, int64_t until_ms)
{
    const struct log_read_options options = {.offset = *offset,
        .max_bytes = SEARCH_BYTES,
        .isolation = LOG_READ_END,
        .at_least_one = true};
    struct log_slice slice = {0};
    struct buf batches = {0};
    int rc = log_read(log, &options, &slice);
    if (rc == 0 && slice.bytes > 0)
        rc = log_slice_copy(&slice, &batches);
    log_slice_release(&slice);

    bool is_found = rc < 0;
    struct batch_header header;
    *offset = end_offset;
    for (size_t at = 0; !is_found && at < batches.length; at += batch_bytes(&header)) {
        if (batch_header_read(batches.data + at, batches.length - at, &header) != BATCH_OK)
            break;
        is_found = tombstones_count(batches.data + at, &header) != 0;
        *offset = batch_next_offset(&header);
        if (clock_mono_ms() >= until_ms)
            break;
    }

    buf_fini(&batches);
    return is_found;
}

/* Returns true if the search has found a tombstone that the cleaner has not seen. */
static bool
has_new_tombstone(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->cleaner->shortage.found_offset >
           max_i64(log->cleaner->clean_offset, log->start_offset);
}

/*
 * Continues the search for a new tombstone. busd does not see the records of direct writers, nor
 * remember any across a restart, so it must read them. Returns false if it has run out of time.
 */
static bool
search_log(struct log *log, int64_t end_offset)
{
    struct shortage_state *state = &log->cleaner->shortage;
    pthread_mutex_lock(&log->mutex);
    if (state->searched_offset > end_offset) /* the log was truncated */
        state->searched_offset = state->found_offset = 0;
    bool is_found = has_new_tombstone(log);
    int64_t offset =
        max_i64(state->searched_offset, max_i64(log->cleaner->clean_offset, log->start_offset));
    pthread_mutex_unlock(&log->mutex);

    int64_t until_ms = clock_mono_ms() + SEARCH_BUDGET_MS;
    while (!is_found && offset < end_offset && clock_mono_ms() < until_ms)
        is_found = search_slice(log, &offset, end_offset, until_ms);

    pthread_mutex_lock(&log->mutex);
    state->searched_offset = offset;
    if (is_found)
        state->found_offset = offset;
    pthread_mutex_unlock(&log->mutex);
    return is_found || offset >= end_offset;
}

/* ---- deciding -------------------------------------------------------------------------------- */

enum compaction_need { NEED_NONE, NEED_SOON, NEED_NOW };

/*
 * Returns the dirty bytes that justify a compaction of a log that gets no more space. Tombstones
 * still arrive, and each compaction makes room for more. Even if they free no more than they take,
 * a large log must not be rewritten for every few of them; apply_pause() decides about those.
 */
static int64_t
dirty_bytes_when_full(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    if (!has_new_tombstone(log))
        return 0;

    int64_t size = log->end_position;
    for (size_t i = 0; i + 1 < log->count; i++)
        size += max_i64(log->segments[i]->end, 0);

    /* The result must be well within the part of the reserve that tombstones may use. */
    return min_i64(size / 32, disk_reserve_bytes(log->capacity_bytes) / 8);
}

/*
 * Returns true if enough was appended since the last compaction, or the last request for one.
 * Records that cannot be compacted yet thus cause only one request.
 */
static bool
has_enough_dirty_bytes(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    int64_t offset = max_i64(log->cleaner->clean_offset, log->cleaner->requested_offset);
    if (log->end_offset <= offset)
        return false;

    int64_t dirty = log->end_position;
    for (size_t i = 0; i + 1 < log->count; i++)
        if (log->segments[i]->next_offset > offset)
            dirty += max_i64(log->segments[i]->end, 0);

    /* The allowance is at least a quarter of the log, so this threshold grows with the log, which
     * limits how often a record is rewritten. A log that cannot be written to does not wait for
     * that. */
    int64_t threshold =
        prealloc_has_failed(log) ? dirty_bytes_when_full(log) : prealloc_allowance(log) / 4;
    return dirty >= max_i64(threshold, DIRTY_BYTES_MIN);
}

/* Until its first compaction since it was opened, any clean part of a log may have one. */
static bool
may_have_expired_tombstone(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->cleaner->clean_offset > log->start_offset &&
           log->cleaner->shortage.next_horizon_ms <= age_now(&log->manager->options.clock).now_ms;
}

/* Returns when a compaction for tombstones may start. With NEED_NOW, sets the next pause. */
static enum compaction_need
apply_pause(struct log *log, enum shortage_level level)
{
    MUST_HOLD(&log->mutex);

    struct shortage_state *state = &log->cleaner->shortage;
    int64_t max_ms = level == SHORTAGE_FULL ? FULL_PAUSE_MS_MAX : PAUSE_MS_MAX;
    int64_t idle_ms = clock_mono_ms() - state->ended_ms;
    bool was_useful = state->freed_bytes >=
                      max_i64(disk_reserve_bytes(log->capacity_bytes) / 16, DIRTY_BYTES_MIN);
    if ((level == SHORTAGE_FULL && was_useful) || idle_ms > 2 * max_ms)
        state->pause_ms = 0;

    if (idle_ms < min_i64(state->pause_ms, max_ms))
        return state->pause_ms <= AWAITED_PAUSE_MS_MAX ? NEED_SOON : NEED_NONE;

    state->pause_ms = min_i64(max_i64(2 * state->pause_ms, PAUSE_MS_MIN), PAUSE_MS_MAX);
    return NEED_NOW;
}

static enum compaction_need
find_need(struct log *log, enum shortage_level level, int64_t end_offset)
{
    /* The state log has small values, and gets tombstones all the time. */
    bool counts_tombstones = !log->options.is_state_log;
    bool is_searching = counts_tombstones && !search_log(log, end_offset);

    pthread_mutex_lock(&log->mutex);
    bool may_free =
        has_new_tombstone(log) || (level == SHORTAGE_FULL && may_have_expired_tombstone(log));
    enum compaction_need need = NEED_NONE;
    if (has_enough_dirty_bytes(log))
        need = NEED_NOW;
    else if (is_searching)
        need = NEED_SOON;
    else if (counts_tombstones && may_free)
        need = apply_pause(log, level);
    pthread_mutex_unlock(&log->mutex);
    return need;
}

void
shortage_compact(struct log *log, enum shortage_level level)
{
    pthread_mutex_lock(&log->manager->mutex);
    bool has_cleaner = log->manager->config.cleaner_enabled;
    pthread_mutex_unlock(&log->manager->mutex);

    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    bool can_compact = has_cleaner && log->options.cleanup.compact && log_tail(log, &tail) == 0;
    bool is_running = can_compact && compaction_is_requested(log);
    int64_t end_offset = log->end_offset;
    pthread_mutex_unlock(&log->mutex);

    enum compaction_need need = NEED_NONE;
    if (is_running)
        need = NEED_SOON;
    else if (can_compact)
        need = find_need(log, level, end_offset);

    pthread_mutex_lock(&log->mutex);
    if (need == NEED_NONE)
        prealloc_mark_reclaimed(log, end_offset);
    if (need == NEED_NOW)
        log->cleaner->shortage.freed_bytes = 0;
    if (need == NEED_NOW || is_running)
        log->cleaner->shortage.ended_ms = clock_mono_ms();
    pthread_mutex_unlock(&log->mutex);

    /* Make writers wait for a new compaction instead of failing. The cleaner has a low priority,
     * and can take long on a busy host, so renew that wait until the compaction ends. */
    bool has_started = need == NEED_NOW && log_request_compaction(log) == 0;
    if (has_started || (need == NEED_SOON && level == SHORTAGE_FULL))
        prealloc_expect_space(log);
}

void
shortage_check_alone(struct log *log)
{
    /* Relaxed: the next pass sees a later size. Pairs with prealloc_update_allowance(). */
    int64_t size = atomic_load_explicit(&log->own_reserve_base, memory_order_relaxed);
    if (size == 0)
        return;

    /* The roll for a compaction gives up the log's preallocated space, which the topic that has
     * filled the memory would take. A small log keeps working with that space instead. */
    pthread_mutex_lock(&log->mutex);
    bool has_gain =
        prealloc_has_failed(log) || (log_space_is_short(log) && size > prealloc_min_step(log));
    pthread_mutex_unlock(&log->mutex);

    if (has_gain)
        shortage_compact(log, SHORTAGE_FULL);
}
