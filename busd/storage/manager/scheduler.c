/* SPDX-License-Identifier: Apache-2.0
 * Passes over all open logs: maintenance, flushing and checkpointing.
 */
#include "base/array.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "storage/log/flush.h"
#include "storage/log/generation.h"
#include "storage/log/tail.h"
#include "storage/manager/manager_internal.h"

#include <stdlib.h>
#include <sys/statvfs.h>

/* Pins and returns the log after `previous` (the first log if NULL), and unpins `previous`. */
static struct log *
next_log(struct log_manager *manager, struct log *previous)
{
    pthread_mutex_lock(&manager->mutex);
    MUST(!previous || previous->pin_count > 0);
    struct log *next = previous ? previous->next : manager->logs;
    if (next)
        next->pin_count++;
    if (previous && --previous->pin_count == 0)
        pthread_cond_broadcast(&manager->log_unpinned);
    pthread_mutex_unlock(&manager->mutex);
    return next;
}

void
log_manager_for_each(
    struct log_manager *manager, void (*visit)(void *context, struct log *log), void *context)
{
    for (struct log *log = next_log(manager, NULL); log; log = next_log(manager, log))
        visit(context, log);
}

enum { PREALLOC_INTERVAL_MS = 10 }; /* minimum time between urgent preallocation passes */

void
log_manager_request_prealloc(struct log_manager *manager)
{
    /* Relaxed: only a hint; the requests themselves are in the control pages. */
    atomic_store_explicit(&manager->prealloc_urgent, true, memory_order_relaxed);
}

static void
preallocate_if_needed(void *context, struct log *log)
{
    (void)context;
    if (log_needs_maintenance(log))
        (void)log_preallocate(log);
}

/*
 * Handles preallocation requests before any slow work, so that the writers of one log do not wait
 * for the indexing of another. Relaxed: these are hints, even at shutdown, when two threads may run
 * this.
 */
static void
handle_urgent_prealloc(struct log_manager *manager)
{
    int64_t last_ms = atomic_load_explicit(&manager->last_prealloc_ms, memory_order_relaxed);
    if (clock_mono_ms() - last_ms < PREALLOC_INTERVAL_MS ||
        !atomic_exchange_explicit(&manager->prealloc_urgent, false, memory_order_relaxed))
        return;
    log_manager_for_each(manager, preallocate_if_needed, NULL);
    atomic_store_explicit(&manager->last_prealloc_ms, clock_mono_ms(), memory_order_relaxed);
}

/*
 * Marks a log for a rebuild if its files in /dev/shm were deleted. A deletion inside the directory
 * of a memory topic does not change the shm directory.
 */
static void
detect_lost_objects(struct log *log, bool shm_dir_changed)
{
    if (!shm_dir_changed && !log->in_memory)
        return;
    pthread_mutex_lock(&log->mutex);
    if (!log->deleted && generation_is_lost(log))
        (void)log_mark_corrupt(log, "its files in " SHM_DIR_PARENT " were deleted");
    pthread_mutex_unlock(&log->mutex);
}

size_t
log_manager_maintain(struct log_manager *manager, bool all)
{
    size_t waiting = 0;
    bool shm_dir_changed = all && shm_dir_poll(&manager->shm);
    handle_urgent_prealloc(manager);
    for (struct log *log = next_log(manager, NULL); log; log = next_log(manager, log)) {
        bool more = false;
        bool pending = atomic_load_explicit(&log->maintenance_pending, memory_order_relaxed);
        if (all)
            detect_lost_objects(log, shm_dir_changed);
        if (all || pending || log_needs_maintenance(log))
            (void)log_maintain(log, &more);
        waiting += more;
        handle_urgent_prealloc(manager);
    }
    compaction_schedule(manager);
    return waiting;
}

/* The checkpoints of one flush pass, and their logs, which are pinned. */
struct checkpoint_batch {
    struct log_checkpoint *checkpoints;
    struct log **logs;
    size_t count, checkpoint_capacity, log_capacity;
};

static void
pin_log(struct log *log)
{
    pthread_mutex_lock(&log->manager->mutex);
    MUST(log->pin_count > 0);
    log->pin_count++;
    pthread_mutex_unlock(&log->manager->mutex);
}

static void
unpin_log(struct log *log)
{
    struct log_manager *manager = log->manager;
    pthread_mutex_lock(&manager->mutex);
    MUST(log->pin_count > 0);
    if (--log->pin_count == 0)
        pthread_cond_broadcast(&manager->log_unpinned);
    pthread_mutex_unlock(&manager->mutex);
}

static void
set_flush_step(struct log_manager *manager, int64_t started_ms)
{
    /* Relaxed: it publishes no other data. Pairs with log_manager_flush_started_ms(). */
    atomic_store_explicit(&manager->flush_step_ms, started_ms, memory_order_relaxed);
}

static void
flush_all(struct log_manager *manager, struct checkpoint_batch *batch)
{
    for (struct log *log = next_log(manager, NULL); log; log = next_log(manager, log)) {
        bool advanced;
        struct log_checkpoint checkpoint;
        set_flush_step(manager, clock_mono_ms());
        if (log_is_maintenance_error(log_background_flush(log, &checkpoint, &advanced)))
            trace(TRACE_ERROR, "background flush failed: %s", err_text());
        if (!advanced ||
            !ARRAY_RESERVE(batch->checkpoints, batch->checkpoint_capacity, batch->count + 1) ||
            !ARRAY_RESERVE(batch->logs, batch->log_capacity, batch->count + 1))
            continue;
        batch->checkpoints[batch->count] = checkpoint;
        batch->logs[batch->count++] = log;
        pin_log(log);
    }
}

static bool
is_stale(const struct log_checkpoint *checkpoint, const struct log_checkpoint *saved)
{
    return saved->sequence != checkpoint->sequence || saved->generation > checkpoint->generation ||
           saved->log_start_offset > checkpoint->log_start_offset ||
           saved->segment_base > checkpoint->segment_base ||
           saved->durable_offset > checkpoint->durable_offset;
}

/*
 * Drops checkpoints that were superseded in the meantime by an eviction, a truncation,
 * DeleteRecords, or the final flush, which can run concurrently with the flusher.
 */
static void
drop_stale(struct checkpoint_batch *batch)
{
    size_t kept = 0;
    for (size_t i = 0; i < batch->count; i++) {
        if (is_stale(&batch->checkpoints[i], &batch->logs[i]->checkpoint)) {
            unpin_log(batch->logs[i]);
            continue;
        }
        batch->checkpoints[kept] = batch->checkpoints[i];
        batch->logs[kept++] = batch->logs[i];
    }
    batch->count = kept;
}

static int
save_checkpoints(struct log_manager *manager, struct checkpoint_batch *batch)
{
    const struct checkpoint_ops *checkpoints = &manager->options.checkpoints;
    pthread_mutex_lock(&manager->checkpoint_lock);
    drop_stale(batch);
    int rc = 0;
    if (batch->count > 0)
        rc = checkpoints->save(checkpoints->context, batch->checkpoints, batch->count);
    for (size_t i = 0; rc == 0 && i < batch->count; i++)
        batch->logs[i]->checkpoint = batch->checkpoints[i];
    /* Relaxed: it publishes no other data. Pairs with log_manager_checkpoints_fail(). */
    if (!atomic_exchange_explicit(&manager->save_failed, rc < 0, memory_order_relaxed) && rc < 0)
        trace(TRACE_ERROR, "cannot save checkpoints: %s", err_text());
    pthread_mutex_unlock(&manager->checkpoint_lock);
    return rc;
}

int
log_manager_flush(struct log_manager *manager)
{
    struct checkpoint_batch batch = {0};
    flush_all(manager, &batch);
    int rc = save_checkpoints(manager, &batch);
    set_flush_step(manager, 0);
    for (size_t i = 0; i < batch.count; i++)
        unpin_log(batch.logs[i]);
    free(batch.checkpoints);
    free(batch.logs);
    /* A compaction may be waiting for this flush. Relaxed: the maintenance thread checks again. */
    if (atomic_load_explicit(&manager->compaction_requested, memory_order_relaxed) &&
        manager->options.wake_maintenance)
        manager->options.wake_maintenance(manager->options.context);
    return rc;
}

int
log_manager_final_flush(struct log_manager *manager, int64_t timeout_ms)
{
    int64_t until_ms = clock_mono_ms() + timeout_ms;
    while (log_manager_maintain(manager, true) > 0 && clock_mono_ms() < until_ms)
        continue;
    return log_manager_flush(manager);
}

int64_t
log_manager_flush_started_ms(const struct log_manager *manager)
{
    /* Relaxed: pairs with set_flush_step(). */
    return atomic_load_explicit(&manager->flush_step_ms, memory_order_relaxed);
}

bool
log_manager_checkpoints_fail(const struct log_manager *manager)
{
    /* Relaxed: pairs with the exchange after each save. */
    return atomic_load_explicit(&manager->save_failed, memory_order_relaxed);
}

bool
log_manager_is_full(const struct log_manager *manager, bool in_memory)
{
    enum { FREE_BYTES_MIN = 2 << 20 };
    struct statvfs fs;
    /* This also finds a quota. Relaxed: pairs with the store in set_disk_full(). */
    if (clock_mono_ms() <
        atomic_load_explicit(&manager->full_until_ms[in_memory], memory_order_relaxed))
        return true;
    /* A tmpfs without a limit has no blocks. */
    if (statvfs(in_memory ? SHM_DIR_PARENT : manager->data_dir, &fs) < 0 || fs.f_blocks == 0)
        return false;
    return (uint64_t)fs.f_bavail * fs.f_frsize < FREE_BYTES_MIN ||
           (fs.f_files > 0 && fs.f_favail == 0);
}

bool
log_is_waiting_for_maintenance(const struct log *log)
{
    /* Relaxed: pairs with the stores in log_maintenance_trylock() and log_maintain(). */
    return atomic_load_explicit(&log->maintenance_contended, memory_order_relaxed);
}
