/* SPDX-License-Identifier: Apache-2.0
 * The background flush of all open logs, and the saving of their checkpoints.
 *
 * A pass puts every log in a queue, and posts a few jobs to the flusher that empty it. The job that
 * ends last saves all checkpoints in one transaction. The pass does not wait for the jobs, so a
 * slow flush delays no other log's: the next pass saves the checkpoints that are ready by then.
 * See docs/design/storage.md.
 */
#include "base/array.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/lock_check.h"
#include "base/trace.h"
#include "runtime/worker.h"
#include "storage/log/checkpoint.h"
#include "storage/log/flush.h"
#include "storage/log/tail.h"
#include "storage/manager/manager_internal.h"

#include <stdlib.h>

enum { JOBS_MAX = 8 }; /* the flusher's other threads remain free for waiting requests */

/* Requires manager->mutex. */
static void
unpin_log(struct log *log)
{
    MUST_HOLD(&log->manager->mutex);

    MUST(log->pin_count > 0);
    if (--log->pin_count == 0)
        pthread_cond_broadcast(&log->manager->log_unpinned);
}

/* ---- saving checkpoints ---------------------------------------------------------------------- */

/* The checkpoints of one transaction, and their logs, which are pinned. */
struct checkpoint_batch {
    struct log_checkpoint *checkpoints;
    struct log **logs;
    size_t count, checkpoint_capacity, log_capacity;
    bool is_final;
};

/* Returns true if an eviction, a truncation or DeleteRecords has superseded the checkpoint. */
static bool
is_stale(const struct log_checkpoint *checkpoint, const struct log_checkpoint *saved)
{
    return saved->sequence != checkpoint->sequence || saved->generation > checkpoint->generation ||
           saved->log_start_offset > checkpoint->log_start_offset ||
           saved->segment_base > checkpoint->segment_base ||
           saved->durable_offset > checkpoint->durable_offset;
}

/* Takes the checkpoints that are ready. Requires manager->checkpoint_lock. */
static void
collect_checkpoints(struct log_manager *manager, struct checkpoint_batch *batch)
{
    MUST_HOLD(&manager->checkpoint_lock);

    pthread_mutex_lock(&manager->mutex);
    batch->is_final = manager->flushes.is_final;
    for (struct log *log = manager->logs; log; log = log->next) {
        struct background_flush *flush = &log->background;
        /* A checkpoint that is stale, or for which memory is short, is dropped. The next flush of
         * its log computes another. */
        if (flush->has_checkpoint && !is_stale(&flush->checkpoint, &log->checkpoint) &&
            ARRAY_RESERVE(batch->checkpoints, batch->checkpoint_capacity, batch->count + 1) &&
            ARRAY_RESERVE(batch->logs, batch->log_capacity, batch->count + 1)) {
            batch->checkpoints[batch->count] = flush->checkpoint;
            batch->logs[batch->count++] = log;
            log->pin_count++;
        }
        flush->has_checkpoint = false;
    }
    pthread_mutex_unlock(&manager->mutex);
}

/* Saves the checkpoints that need no disk. Moves the others to the front, and returns their count.
 */
static size_t
save_memory_checkpoints(struct checkpoint_batch *batch)
{
    size_t count = 0;
    for (size_t i = 0; i < batch->count; i++) {
        struct log *log = batch->logs[i];
        if (log_write_memory_checkpoint(log, &batch->checkpoints[i]))
            continue;
        batch->logs[i] = batch->logs[count];
        batch->logs[count] = log;
        batch->checkpoints[count++] = batch->checkpoints[i];
    }
    return count;
}

static int
save_checkpoints(struct log_manager *manager)
{
    const struct checkpoint_ops *checkpoints = &manager->options.checkpoints;
    struct checkpoint_batch batch = {0};

    pthread_mutex_lock(&manager->checkpoint_lock);
    collect_checkpoints(manager, &batch);

    /* At shutdown, the checkpoints of memory topics go to the disk too, to survive a reboot. */
    size_t disk_count = batch.is_final ? batch.count : save_memory_checkpoints(&batch);
    int rc = 0;
    if (disk_count > 0)
        rc = checkpoints->save(checkpoints->context, batch.checkpoints, disk_count);
    for (size_t i = 0; rc == 0 && i < disk_count; i++)
        log_set_checkpoint(batch.logs[i], &batch.checkpoints[i]);

    /* Relaxed: it publishes no other data. Pairs with log_manager_checkpoints_fail(). */
    if (!atomic_exchange_explicit(&manager->save_failed, rc < 0, memory_order_relaxed) && rc < 0)
        trace(TRACE_ERROR, "cannot save checkpoints: %s", err_text());
    pthread_mutex_unlock(&manager->checkpoint_lock);

    pthread_mutex_lock(&manager->mutex);
    for (size_t i = 0; i < batch.count; i++) {
        if (rc == 0)
            save_schedule_reset(&batch.logs[i]->background.schedule);
        unpin_log(batch.logs[i]);
    }
    pthread_mutex_unlock(&manager->mutex);
    free(batch.checkpoints);
    free(batch.logs);

    /* A compaction may be waiting for this flush. Relaxed: the maintenance thread checks again. */
    if (atomic_load_explicit(&manager->compaction_requested, memory_order_relaxed) &&
        manager->options.wake_maintenance)
        manager->options.wake_maintenance(manager->options.context);
    return rc;
}

bool
log_manager_checkpoints_fail(const struct log_manager *manager)
{
    /* Relaxed: pairs with the exchange after each save. */
    return atomic_load_explicit(&manager->save_failed, memory_order_relaxed);
}

/* ---- the jobs -------------------------------------------------------------------------------- */

void
background_flush_cancel(struct log *log)
{
    MUST_HOLD(&log->manager->mutex);

    if (log->background.prev)
        DL_DELETE2(log->manager->flushes.due, log, background.prev, background.next);
    log->background.prev = NULL;
}

/*
 * Returns the first queued log that is not being flushed, or NULL. A log whose previous flush still
 * runs stays in the queue, where its job finds it afterwards.
 */
static struct log *
find_due_log(const struct log_manager *manager)
{
    struct log *log = manager->flushes.due;
    while (log && log->background.started_ms != 0)
        log = log->background.next;
    return log;
}

/* Empties the queue. Requires manager->mutex, and releases it for each flush. */
static void
flush_due_logs(struct log_manager *manager)
{
    MUST_HOLD(&manager->mutex);

    for (struct log *log; (log = find_due_log(manager));) {
        bool advanced;
        struct log_checkpoint checkpoint;

        background_flush_cancel(log);
        log->background.started_ms = clock_mono_ms();
        log->pin_count++;
        pthread_mutex_unlock(&manager->mutex);

        if (log_is_maintenance_error(log_background_flush(log, &checkpoint, &advanced)))
            trace(TRACE_ERROR, "background flush failed: %s", err_text());

        pthread_mutex_lock(&manager->mutex);
        log->background.started_ms = 0;
        log->background.has_checkpoint = advanced;
        log->background.checkpoint = checkpoint;
        unpin_log(log);
    }
}

static void
flush_job(void *context)
{
    struct log_manager *manager = context;
    pthread_mutex_lock(&manager->mutex);
    flush_due_logs(manager);
    bool is_last = --manager->flushes.users == 0;
    pthread_mutex_unlock(&manager->mutex);

    if (is_last)
        (void)save_checkpoints(manager); /* the next pass tries again */
}

/* ---- the pass -------------------------------------------------------------------------------- */

/* Queues the log, and counts it in `*context` if it will need a job to wait for the disk. */
static void
schedule_log(void *context, struct log *log)
{
    struct log_manager *manager = log->manager;
    int *unflushed_count = context;
    struct log_bounds bounds;
    bool is_unflushed = !log->in_memory && log_bounds(log, &bounds) == 0 &&
                        bounds.state == SHM_STATE_OPEN && bounds.durable_offset < bounds.end_offset;

    pthread_mutex_lock(&manager->mutex);
    if (!log->background.prev)
        DL_APPEND2(manager->flushes.due, log, background.prev, background.next);
    *unflushed_count += is_unflushed && log->background.started_ms == 0;
    pthread_mutex_unlock(&manager->mutex);
}

/* Returns true if the job was posted, or if all jobs are running already. */
static bool
add_job(struct log_manager *manager)
{
    if (!manager->options.flusher)
        return false;

    pthread_mutex_lock(&manager->mutex);
    /* `users` also counts the pass itself. */
    bool is_needed = manager->flushes.users < 1 + JOBS_MAX;
    manager->flushes.users += is_needed;
    pthread_mutex_unlock(&manager->mutex);

    if (!is_needed || worker_post(manager->options.flusher, flush_job, manager) == 0)
        return true;

    pthread_mutex_lock(&manager->mutex);
    manager->flushes.users--;
    pthread_mutex_unlock(&manager->mutex);
    return false;
}

/* Starts the flushes. The pass empties the queue itself if it needs no job, or cannot have one. */
static void
begin_pass(struct log_manager *manager)
{
    pthread_mutex_lock(&manager->flushes.pass_lock);
    pthread_mutex_lock(&manager->mutex);
    manager->flushes.pass_started_ms = clock_mono_ms();
    bool is_overdue = manager->flushes.users++ > 0;
    pthread_mutex_unlock(&manager->mutex);

    /* A job of an earlier pass is still running, so that pass has saved nothing. Save what is
     * ready, or one slow flush would delay the checkpoints of all logs. */
    if (is_overdue)
        (void)save_checkpoints(manager); /* this pass tries again */

    int unflushed_count = 0, job_count = 0;
    log_manager_for_each(manager, schedule_log, &unflushed_count);
    while (job_count < unflushed_count && job_count < JOBS_MAX && add_job(manager))
        job_count++;

    pthread_mutex_lock(&manager->mutex);
    if (job_count == 0)
        flush_due_logs(manager);
    pthread_mutex_unlock(&manager->mutex);
}

static int
end_pass(struct log_manager *manager)
{
    pthread_mutex_lock(&manager->mutex);
    bool is_last = --manager->flushes.users == 0;
    pthread_mutex_unlock(&manager->mutex);

    int rc = is_last ? save_checkpoints(manager) : 0;

    pthread_mutex_lock(&manager->mutex);
    manager->flushes.pass_started_ms = 0;
    pthread_mutex_unlock(&manager->mutex);
    pthread_mutex_unlock(&manager->flushes.pass_lock);
    return rc;
}

int
log_manager_flush(struct log_manager *manager)
{
    begin_pass(manager);
    return end_pass(manager);
}

void
background_flush_start_burst(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    bool is_burst = log->growth_bytes - log->background.covered_bytes >= BURST_BYTES;
    if (is_burst)
        log->background.covered_bytes = log->growth_bytes;
    pthread_mutex_unlock(&log->mutex);
    if (!is_burst || log->in_memory)
        return;

    /* Without a job, the log stays in the queue until the next pass. */
    int unflushed_count = 0;
    schedule_log(&unflushed_count, log);
    if (unflushed_count > 0)
        (void)add_job(log->manager);
}

static void
set_final(struct log_manager *manager, bool is_final)
{
    pthread_mutex_lock(&manager->mutex);
    manager->flushes.is_final = is_final;
    pthread_mutex_unlock(&manager->mutex);
}

int
log_manager_final_flush(struct log_manager *manager, int64_t timeout_ms)
{
    /* A checkpoint cannot pass the indexed position, so index the logs first. */
    int64_t until_ms = clock_mono_ms() + timeout_ms;
    while (log_manager_maintain(manager, true) > 0 && clock_mono_ms() < until_ms)
        continue;

    set_final(manager, true);
    begin_pass(manager);
    if (manager->options.flusher)
        worker_drain(manager->options.flusher);
    int rc = end_pass(manager);
    set_final(manager, false);
    return rc;
}

int64_t
log_manager_flush_started_ms(struct log_manager *manager)
{
    pthread_mutex_lock(&manager->mutex);
    int64_t oldest_ms = manager->flushes.pass_started_ms;
    for (const struct log *log = manager->logs; log; log = log->next) {
        int64_t started_ms = log->background.started_ms;
        if (started_ms != 0 && (oldest_ms == 0 || started_ms < oldest_ms))
            oldest_ms = started_ms;
    }
    pthread_mutex_unlock(&manager->mutex);
    return oldest_ms;
}
