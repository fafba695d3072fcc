/* SPDX-License-Identifier: Apache-2.0
 * The pass that frees disk space. In this order, it applies retention, compacts, deletes the oldest
 * records if data.full.policy allows it, and takes preallocated space back.
 *
 * Each pass first measures the data directory, because only a scan shows what has been freed.
 * Passes are numbered. A log whose preallocation fails sets `awaited` to the next number, and
 * rejects no writer before that pass is `completed`; see log/preallocate.c. A pass that leaves work
 * does not count as completed. See docs/design/storage.md.
 *
 * All accesses to the atomic members of struct reclaim_state are relaxed: they publish no other
 * data, and a writer whose request is missed repeats it.
 */
#include "storage/manager/reclaim.h"

#include "base/clock.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/trace.h"
#include "storage/log/preallocate.h"
#include "storage/log/producer_scan_internal.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/manager/manager_internal.h"
#include "storage/manager/shortage.h"

#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    SCAN_INTERVAL_MS = 10000,     /* while little is written */
    SHORT_SCAN_INTERVAL_MS = 500, /* and while space is short */
    IDLE_PAUSE_FACTOR = 100,      /* a pass follows after this many times the duration of a scan, */
    BUSY_PAUSE_FACTOR = 5,        /* or this many if writers need it */
    DELETE_BUDGET_MS = 100,       /* per pass */
    ACTIVE_BYTES_MIN = 64 * 1024, /* the successor of a smaller segment would take as much */
};

/* ---- retention and compaction ---------------------------------------------------------------- */

/* Returns true if the next log_permit_expiry() may free a segment. Requires log->mutex. */
static bool
may_have_finished_jobs(struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->options.cleanup.has_queues && log->options.cleanup.retention_ms >= 0 &&
           log->count > 1 && log->unfinished_at_offset != segments_active(log)->base_offset;
}

struct cleaning {
    enum shortage_level level;
    bool has_waiting_writer; /* it lacks space, and has not been rejected yet */
};

/* Requests a compaction if that is worthwhile, and runs maintenance, which applies retention. */
static void
clean_log(void *context, struct log *log)
{
    const struct cleaning *pass = context;
    struct shm_tail tail;
    bool more;
    if (!log->space)
        return;

    pthread_mutex_lock(&log->mutex);
    bool is_usable = log_tail(log, &tail) == 0;
    if (pass->has_waiting_writer && may_have_finished_jobs(log))
        prealloc_expect_space(log);
    pthread_mutex_unlock(&log->mutex);

    shortage_compact(log, pass->level);
    if (is_usable)
        (void)log_maintain(log, &more);
}

/* ---- data.full.policy=delete ----------------------------------------------------------------- */

/* The oldest segment of a log. */
struct candidate {
    const struct log *log; /* only to be compared, since it is not pinned */
    int64_t arrival_ms;    /* of its last record */
    int64_t end_offset, bytes;
    bool is_active;
};

struct deletion {
    struct candidate oldest;
    bool has_closed; /* one of the candidates is a closed segment */
    int rc;          /* 0, PRODUCER_SCAN_MORE or an error */
};

/* Returns false if the log has nothing that may be deleted early. Requires log->mutex. */
static bool
find_candidate(struct log *log, struct candidate *found)
{
    MUST_HOLD(&log->mutex);

    const struct cleanup_config *rules = &log->options.cleanup;
    struct shm_tail tail;
    /* The policy only deletes records earlier than retention would. It spares compacted topics, and
     * those that keep their records for ever. A log without `space` is in memory or on another file
     * system, and would free nothing on this disk. */
    if (!log->space || !rules->delete_enabled || rules->compact || rules->retention_ms < 0)
        return false;
    if (log_tail(log, &tail) < 0 || log->start_offset >= log->end_offset)
        return false;

    /* Skip the segments that are deleted already, but whose files have yet to be removed. */
    size_t at = 0;
    while (at + 1 < log->count && log->segments[at]->next_offset <= log->start_offset)
        at++;

    const struct segment *segment = log->segments[at];
    *found = (struct candidate){.log = log, .is_active = segment == segments_active(log)};
    if (found->is_active) {
        found->end_offset = log->end_offset;
        found->bytes = log->end_position;
    } else {
        found->end_offset = segment->next_offset;
        found->bytes = segment->end >= 0 ? segment->end : segment->allocated;
    }
    found->arrival_ms = arrivals_time_ms(&log->arrivals, found->end_offset - 1);

    /* Records above the high watermark or in an open transaction stay, because not every consumer
     * has had a chance to read them. */
    bool frees_space = !found->is_active || found->bytes >= ACTIVE_BYTES_MIN;
    return frees_space && found->end_offset <= log_read_limit(log, &tail, LOG_READ_STABLE);
}

static void
compare_candidate(void *context, struct log *log)
{
    struct deletion *deletion = context;
    const struct candidate *oldest = &deletion->oldest;
    struct candidate next;
    pthread_mutex_lock(&log->mutex);
    bool is_found = find_candidate(log, &next);
    pthread_mutex_unlock(&log->mutex);
    if (!is_found)
        return;

    deletion->has_closed |= !next.is_active;
    if (!oldest->log || next.arrival_ms < oldest->arrival_ms ||
        (next.arrival_ms == oldest->arrival_ms && oldest->is_active))
        deletion->oldest = next;
}

static void
count_deletion(struct log *log, const struct candidate *deleted)
{
    struct reclaim_state *state = &log->manager->reclaim;
    atomic_store_explicit(&state->deleted_ms, clock_mono_ms(), memory_order_relaxed);
    atomic_fetch_add_explicit(&state->deleted_bytes, deleted->bytes, memory_order_relaxed);
    trace(TRACE_WARNING,
        "%s: deleted the records before offset %" PRId64
        " early, because space is short and data.full.policy is delete",
        log->name, deleted->end_offset);
}

static void
delete_candidate(void *context, struct log *log)
{
    struct deletion *deletion = context;
    struct candidate now;
    bool more;
    if (log != deletion->oldest.log)
        return;

    /* No lock was held since the comparison, so check that the candidate is still the same. */
    pthread_mutex_lock(&log->maintenance_lock);
    pthread_mutex_lock(&log->mutex);
    bool is_unchanged = find_candidate(log, &now) && now.end_offset == deletion->oldest.end_offset;
    pthread_mutex_unlock(&log->mutex);

    if (is_unchanged)
        deletion->rc = producer_scan_before_delete(log, now.end_offset);
    if (is_unchanged && deletion->rc == 0)
        deletion->rc = log_advance_start(log, now.end_offset);
    pthread_mutex_unlock(&log->maintenance_lock);

    if (is_unchanged && deletion->rc == 0)
        count_deletion(log, &now);

    /* An active segment takes one pass to be rolled, and another to be removed. */
    if (log_maintain(log, &more) == 0 && more)
        (void)log_maintain(log, &more);
}

/* Deletes about `bytes`, or as much as one pass has time for. Returns false if it cannot. */
static bool
delete_oldest(struct log_manager *manager, int64_t bytes)
{
    int64_t until_ms = clock_mono_ms() + DELETE_BUDGET_MS;
    while (bytes > 0 && clock_mono_ms() < until_ms) {
        struct deletion deletion = {.rc = PRODUCER_SCAN_MORE};
        log_manager_for_each(manager, compare_candidate, &deletion);

        /* If only active segments are left, something else fills the disk. Going on would delete
         * each record on its arrival. */
        if (!deletion.has_closed)
            return false;

        log_manager_for_each(manager, delete_candidate, &deletion);
        if (deletion.rc < 0)
            return false;
        if (deletion.rc == 0)
            bytes -= deletion.oldest.bytes;
    }
    return true;
}

/* ---- the pass -------------------------------------------------------------------------------- */

static void
serve_writers(void *manager)
{
    log_manager_serve_writers(manager);
}

static struct space_status
measure(struct log_manager *manager)
{
    int64_t start_ms = clock_mono_ms();
    space_scan(&manager->space, serve_writers, manager);
    manager->reclaim.scan_ms = clock_mono_ms() - start_ms + 1;
    return space_read(&manager->space);
}

static void
trim_log(void *context, struct log *log)
{
    (void)context;
    /* The state log keeps its space, so that consumers can still commit. */
    if (!log->space || log->options.is_state_log)
        return;
    pthread_mutex_lock(&log->maintenance_lock);
    (void)prealloc_trim_to_minimum(log); /* the writer reports that no space was freed */
    pthread_mutex_unlock(&log->maintenance_lock);
}

/* `needed` is the size of a rejected preallocation, or 0. Returns true if work remains. */
static bool
free_space(struct log_manager *manager, int64_t needed, bool has_grown)
{
    struct reclaim_state *state = &manager->reclaim;
    pthread_mutex_lock(&manager->mutex);
    struct maintenance_config config = manager->config;
    pthread_mutex_unlock(&manager->mutex);
    bool has_all_logs = atomic_load_explicit(&state->has_all_logs, memory_order_relaxed);

    /* Once the writers on disk (index 0) are being rejected, they no longer wait for this pass. */
    bool rejects =
        clock_mono_ms() < atomic_load_explicit(&manager->full_until_ms[0], memory_order_relaxed);
    bool is_full = needed > 0 || log_manager_is_full(manager, false);
    struct cleaning cleaning = {is_full ? SHORTAGE_FULL : SHORTAGE_LOW, needed > 0 && !rejects};

    space_update_reserve_file(&manager->space, needed > 0);
    log_manager_for_each(manager, clean_log, &cleaning);

    /* The closed logs may have expired or older records, so wait until they have been opened. */
    if (!has_all_logs)
        return true;

    struct space_status status = measure(manager);

    /* Deletion aims at room for the rejected preallocation, plus a margin that lets the other
     * writers continue until the next pass. Space counts as short below a whole reserve. The margin
     * is half of that, so retention and compaction get their chance before records are deleted
     * early. The request counts for at most a quarter of the capacity, so that a single huge one
     * cannot empty all logs. */
    int64_t target = status.reserve / 2 + min_i64(needed, status.capacity / 4);

    /* Records are deleted to make room for newer ones, or to meet data.max.bytes. Another program
     * that fills the disk while no producer writes must not cost any. */
    bool has_demand = has_grown || needed > 0 || status.is_limited;
    if (config.deletes_oldest && has_demand && status.available < target) {
        bool has_deleted = delete_oldest(manager, target - status.available);
        atomic_store_explicit(&state->cannot_delete, !has_deleted, memory_order_relaxed);
        status = measure(manager);
        if (has_deleted)
            return status.available < target;
    }

    /* The last resort for a waiting writer is the space that the other logs have preallocated. */
    if (needed > 0 && status.available < needed) {
        log_manager_for_each(manager, trim_log, NULL);
        (void)measure(manager);
    }
    return false;
}

static void
run_pass(struct log_manager *manager, bool has_grown)
{
    struct reclaim_state *state = &manager->reclaim;
    int64_t start_ms = clock_mono_ms();
    int64_t number = atomic_fetch_add_explicit(&state->started, 1, memory_order_relaxed) + 1;
    int64_t needed = atomic_exchange_explicit(&state->needed_bytes, 0, memory_order_relaxed);

    struct space_status status = measure(manager);
    space_add_sample(&manager->space, &status, start_ms);

    bool is_short = space_is_short(&status) || status.available < needed;
    atomic_store_explicit(&state->is_short, is_short, memory_order_relaxed);
    if (!is_short)
        atomic_store_explicit(&state->cannot_delete, false, memory_order_relaxed);

    state->has_work = is_short && free_space(manager, needed, has_grown || state->has_work);
    if (!state->has_work)
        atomic_store_explicit(&state->completed, number, memory_order_relaxed);
    state->ended_ms = clock_mono_ms();
}

/*
 * Returns the time between two passes. A scan visits every file. The pause grows with its duration,
 * so that scans take only a bounded part of this thread's time.
 */
static int64_t
scan_pause_ms(const struct reclaim_state *state, bool is_urgent, bool is_short)
{
    if (is_urgent)
        return BUSY_PAUSE_FACTOR * state->scan_ms;

    int64_t interval_ms = is_short ? SHORT_SCAN_INTERVAL_MS : SCAN_INTERVAL_MS;
    return max_i64(interval_ms, IDLE_PAUSE_FACTOR * state->scan_ms);
}

bool
log_manager_reclaim(struct log_manager *manager)
{
    struct reclaim_state *state = &manager->reclaim;
    int64_t now_ms = clock_mono_ms(), idle_ms = now_ms - state->ended_ms;

    /* Maintenance runs a thousand times a second for a memory topic. Unless space is short, do not
     * call statfs() that often. If a preallocation has failed, have the caller return soon. */
    if (now_ms - state->polled_ms < LOG_RETRY_MS && !log_manager_needs_all_logs(manager))
        return atomic_load_explicit(&state->needed_bytes, memory_order_relaxed) > 0;
    state->polled_ms = now_ms;

    /* Space also counts as short if the last pass found it so, as for one large request. */
    struct space_status status = space_read(&manager->space);
    bool is_short = space_is_short(&status) || log_manager_needs_all_logs(manager);
    bool is_awaited = atomic_load_explicit(&state->awaited, memory_order_relaxed) >
                      atomic_load_explicit(&state->completed, memory_order_relaxed);
    bool is_freeing = is_short && now_ms < atomic_load_explicit(
                                               &manager->freeing_until_ms[0], memory_order_relaxed);

    /* A pass is urgent if a writer awaits it, or the last one has left work. It is also urgent if
     * so much was preallocated since the last scan that the figures are unreliable, or if a writer
     * needs space that is being freed, which only a scan can show. Normally a whole reserve is
     * available, so a scan after half of that comes in time. While space is short, free_space()
     * keeps only half a reserve available, and must run after a small part of that is used. */
    bool is_outdated = status.unscanned > status.reserve / (is_short ? 16 : 2);
    bool is_urgent =
        is_awaited || state->has_work || is_outdated ||
        (is_freeing && atomic_load_explicit(&state->needed_bytes, memory_order_relaxed) > 0);

    /* The first pass (ended_ms is 0) needs no pause. */
    if (state->ended_ms == 0 || idle_ms >= scan_pause_ms(state, is_urgent, is_short))
        run_pass(manager, status.unscanned > 0);

    return is_urgent || is_freeing || state->has_work;
}

void
log_manager_enable_reclaim(struct log_manager *manager)
{
    atomic_store_explicit(&manager->reclaim.is_enabled, true, memory_order_relaxed);

    /* Only a pass tells the logs that space is short. Otherwise the start need not wait for a scan
     * of every file. */
    struct space_status status = space_read(&manager->space);
    if (space_is_short(&status))
        (void)log_manager_reclaim(manager);
}

bool
log_manager_needs_all_logs(const struct log_manager *manager)
{
    return atomic_load_explicit(&manager->reclaim.is_short, memory_order_relaxed);
}

void
log_manager_set_all_logs_open(struct log_manager *manager)
{
    atomic_store_explicit(&manager->reclaim.has_all_logs, true, memory_order_relaxed);
}

struct disk_report
log_manager_disk_report(struct log_manager *manager)
{
    const struct reclaim_state *state = &manager->reclaim;
    struct disk_report report = {.space = space_read(&manager->space),
        .deleted_early_bytes = atomic_load_explicit(&state->deleted_bytes, memory_order_relaxed)};
    pthread_mutex_lock(&manager->mutex);
    report.deletes_oldest = manager->config.deletes_oldest &&
                            !atomic_load_explicit(&state->cannot_delete, memory_order_relaxed);
    pthread_mutex_unlock(&manager->mutex);

    if (report.deletes_oldest)
        report.space.full_in_ms = -1;
    return report;
}
