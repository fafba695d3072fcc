/* SPDX-License-Identifier: Apache-2.0
 * The maintenance pass over all open logs.
 */
#include "base/check.h"
#include "base/clock.h"
#include "base/math.h"
#include "storage/log/generation.h"
#include "storage/log/missing.h"
#include "storage/log/tail.h"
#include "storage/manager/manager_internal.h"
#include "storage/manager/reclaim.h"
#include "storage/manager/shortage.h"

#include <stdlib.h>
#include <sys/statvfs.h>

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
void
log_manager_serve_writers(struct log_manager *manager)
{
    int64_t last_ms = atomic_load_explicit(&manager->last_prealloc_ms, memory_order_relaxed);
    if (clock_mono_ms() - last_ms < PREALLOC_INTERVAL_MS ||
        !atomic_exchange_explicit(&manager->prealloc_urgent, false, memory_order_relaxed))
        return;

    log_manager_for_each(manager, preallocate_if_needed, NULL);
    atomic_store_explicit(&manager->last_prealloc_ms, clock_mono_ms(), memory_order_relaxed);
}

/*
 * Marks a log for a rebuild if its files were deleted. Appends and flushes would not notice that,
 * because they use descriptors and mappings.
 */
static void
detect_lost_objects(struct log *log, bool shm_dir_changed)
{
    pthread_mutex_lock(&log->mutex);
    /* The files of a memory topic are in a subdirectory, whose changes the poll does not see. */
    if (!log->deleted && (shm_dir_changed || log->in_memory) && generation_is_lost(log))
        (void)log_mark_corrupt(log, "its files in " SHM_DIR_PARENT " were deleted");
    log_poll_files(log);
    pthread_mutex_unlock(&log->mutex);
}

size_t
log_manager_maintain(struct log_manager *manager, bool all)
{
    size_t waiting = 0;
    bool shm_dir_changed = all && shm_dir_poll(&manager->shm);
    log_manager_serve_writers(manager);

    for (struct log *log = log_manager_next(manager, NULL); log;
         log = log_manager_next(manager, log)) {
        bool more = false;
        bool pending = atomic_load_explicit(&log->maintenance.pending, memory_order_relaxed);
        if (all)
            detect_lost_objects(log, shm_dir_changed);
        if (all || pending || log_needs_maintenance(log))
            (void)log_maintain(log, &more);
        background_flush_start_burst(log);
        shortage_check_alone(log);
        waiting += more;
        log_manager_serve_writers(manager);
    }

    compaction_schedule(manager);
    return waiting;
}

bool
log_manager_take_zero_fill_request(struct log_manager *manager)
{
    /* Relaxed: only a hint. Pairs with log_maintain(). */
    return atomic_exchange_explicit(&manager->zero_fill_due, false, memory_order_relaxed);
}

bool
log_manager_is_full(struct log_manager *manager, bool in_memory)
{
    enum { FREE_BYTES_MIN = 2 << 20 };
    struct statvfs fs;

    /* A preallocation has just failed. That also reveals an exhausted quota, which statvfs() does
     * not show. Relaxed: pairs with the store in set_disk_full(). */
    if (clock_mono_ms() <
        atomic_load_explicit(&manager->full_until_ms[in_memory], memory_order_relaxed))
        return true;

    /* Producers cannot take the reserve, so the disk is full for them before the file system is. */
    if (!in_memory) {
        struct disk_report report = log_manager_disk_report(manager);
        if (!report.deletes_oldest &&
            report.space.available < min_i64(FREE_BYTES_MIN, report.space.reserve / 8))
            return true;
    }

    /* A tmpfs without a limit has no blocks. */
    if (statvfs(in_memory ? SHM_DIR_PARENT : manager->data_dir, &fs) < 0 || fs.f_blocks == 0)
        return false;
    return (uint64_t)fs.f_bavail * fs.f_frsize < FREE_BYTES_MIN ||
           (fs.f_files > 0 && fs.f_favail == 0);
}

void
log_manager_publish_full(struct log_manager *manager, _Atomic int64_t *word)
{
    pthread_mutex_lock(&manager->mutex);
    manager->full_word = word;
    pthread_mutex_unlock(&manager->mutex);
}

bool
log_is_waiting_for_maintenance(const struct log *log)
{
    /* Relaxed: pairs with the stores in log_maintenance_trylock() and log_maintain(). */
    return atomic_load_explicit(&log->maintenance.contended, memory_order_relaxed);
}
