/* SPDX-License-Identifier: Apache-2.0
 * Opening, reconfiguring and closing a log.
 */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "storage/access/append.h"
#include "storage/log/deferred.h"
#include "storage/log/generation.h"
#include "storage/log/generation_roll.h"
#include "storage/log/missing.h"
#include "storage/log/preallocate.h"
#include "storage/log/producer_scan_internal.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/log/retention_lease.h"
#include "storage/log/segment_swap.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions_internal.h"
#include "storage/manager/manager_internal.h"
#include "storage/recovery/recovery.h"
#include "storage/segment/owners.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

/* Returns false if out of memory. free_parts() is needed in either case. */
static bool
create_parts(struct log *log)
{
    log->prealloc = prealloc_state_new();
    log->epochs = epochs_new();
    log->cleaner = cleaner_state_new();
    log->missing = missing_state_new();
    if (!log->prealloc || !log->epochs || !log->cleaner || !log->missing)
        return false;

    log->producer_scan = producer_scan_state_new();
    log->leases = lease_table_new();
    log->deferred = deferred_work_new();
    log->stall = stall_sample_new();
    return log->producer_scan && log->leases && log->deferred && log->stall;
}

static void
free_parts(struct log *log)
{
    epochs_free(log->epochs);
    txns_free(log);
    lease_table_free(log->leases);
    deferred_work_free(log->deferred);

    /* These own no other memory. */
    free(log->prealloc);
    free(log->cleaner);
    free(log->missing);
    free(log->producer_scan);
    free(log->stall);
}

void
log_free(struct log *log)
{
    if (log->space)
        space_remove_log(log->space);

    pthread_mutex_lock(&log->mutex);
    segments_clear(log);
    pthread_mutex_unlock(&log->mutex);
    generation_unref(&log->generation);
    file_pool_clear(&log->retired, log->retired.count > 0 && !log->deleted ? log->dir : NULL);

    pthread_mutex_destroy(&log->maintenance_lock);
    pthread_mutex_destroy(&log->mutex);
    free_parts(log);
    free(log->topic);
    free(log->name);
    free(log->dir);
    free(log->writers_lock_path);
    free(log);
}

static void
copy_settings(struct log *log, const struct log_options *from)
{
    struct log_options *to = &log->options;
    uint32_t kept = SHM_FLAG_MEMORY | LOG_ROLE_FLAGS;
    to->flags = (to->flags & kept) | (from->flags & ~kept);
    to->max_message_bytes = from->max_message_bytes;
    to->segment_bytes = from->segment_bytes < SHM_SEGMENT_BYTES_MAX
                            ? from->segment_bytes
                            : (uint32_t)SHM_SEGMENT_BYTES_MAX;

    /* The host's limit must reject no batch that the topic's settings allow. */
    int64_t host_max = log->manager->options.segment_bytes_max;
    if (host_max > 0)
        to->segment_bytes =
            (uint32_t)min_i64(to->segment_bytes, max_i64(host_max, to->max_message_bytes));

    to->preallocate_bytes = from->preallocate_bytes;
    to->index_interval_bytes = from->index_interval_bytes;
    to->segment_ms = from->segment_ms;
    to->segment_jitter_ms = from->segment_jitter_ms;
    to->cleanup = from->cleanup;
}

struct log *
log_new(struct log_manager *manager, const struct log_options *options)
{
    struct log *log = calloc(1, sizeof *log);
    if (!log)
        return NULL;

    pthread_mutex_init(&log->maintenance_lock, NULL);
    pthread_mutex_init(&log->mutex, NULL);

    pthread_mutex_lock(&log->mutex);
    log->manager = manager;
    log->options = *options;
    log->in_memory = options->flags & SHM_FLAG_MEMORY;
    copy_settings(log, options);
    log_assign_role(log, options->role, options->leader_epoch);

    log->maintenance.retention_checked_ms = -1;
    log_hints_clear(log);
    pthread_mutex_unlock(&log->mutex);

    log->topic = strdup(options->topic);
    log->options.topic = log->topic;
    log->dir = log_dir(manager, options);
    log->writers_lock_path = log->dir ? files_path(log->dir, "writers.lock") : NULL;
    if (asprintf(&log->name, "%s-%" PRId32, options->topic, options->partition) < 0)
        log->name = NULL;
    if (!log->topic || !log->name || !log->writers_lock_path || !create_parts(log)) {
        log_free(log);
        return NULL;
    }
    return log;
}

/* Loads derived state after recovery and finishes segment deletions that a crash interrupted. */
static int
finish_open(struct log *log)
{
    if (log->in_memory)
        file_pool_clear(&log->retired, log->dir);

    /* An unreplicated memory topic deletes segments without saving its start offset, so its first
     * file shows where it starts; see enforce_memory_bound() in retention.c. */
    if (log->in_memory && !log_is_replicated(log) &&
        log->start_offset < log->segments[0]->base_offset)
        log->start_offset = log->segments[0]->base_offset;

    cleaner_state_finish_load(log);

    int rc = epochs_load(log);
    if (rc == 0)
        rc = log_delete_old_segments(log);
    if (rc == 0)
        rc = txns_load(log);
    if (rc < 0)
        return rc;

    struct shm_control *control = log->generation->mapping.control;
    /* Relaxed: the page holds only a copy of log->start_offset. */
    atomic_store_explicit(&control->log_start_offset, log->start_offset, memory_order_relaxed);
    return 0;
}

/*
 * Makes the log share the space of the data directory. A log in memory or on another file system
 * only gets the size of that file system as its capacity.
 */
static void
join_space(struct log *log)
{
    struct statvfs disk;
    if (!log->in_memory && space_add_log(&log->manager->space, log->dir))
        log->space = &log->manager->space;
    else if (statvfs(log->dir, &disk) == 0)
        log->capacity_bytes = (int64_t)disk.f_blocks * (int64_t)disk.f_frsize;

    prealloc_start(log);
}

static void
register_log(struct log *log)
{
    struct log_manager *manager = log->manager;
    pthread_mutex_lock(&manager->mutex);
    DL_PREPEND(manager->logs, log);
    pthread_mutex_unlock(&manager->mutex);
}

int
log_open(struct log_manager *manager, const struct log_options *options, struct log **log)
{
    struct log *new_log = log_new(manager, options);
    if (!new_log)
        return err_no_memory();

    int rc = shm_dir_ensure(&manager->shm);
    if (rc == 0)
        rc = partition_metadata_ensure(new_log);

    pthread_mutex_lock(&new_log->maintenance_lock);
    pthread_mutex_lock(&new_log->mutex);
    if (rc == 0) {
        join_space(new_log);
        rc = log_recover(new_log);
    }
    if (rc == 0)
        rc = finish_open(new_log);

    /* An empty log needs no retention check before the next interval. */
    if (rc == 0 && new_log->end_offset == new_log->start_offset)
        new_log->maintenance.retention_checked_ms = clock_mono_ms();
    pthread_mutex_unlock(&new_log->mutex);
    pthread_mutex_unlock(&new_log->maintenance_lock);

    /* The log has no writer yet that could request space, so request the smallest step here, for
     * the next attempt. The reclaim pass frees only the disk, which is of no use to a memory
     * topic. */
    if (rc == -BUS_ERR_DISK_FULL && !new_log->in_memory)
        /* Relaxed: a hint for the next reclaim pass. */
        atomic_store_explicit(
            &manager->reclaim.needed_bytes, PREALLOC_STEP_BYTES_FULL, memory_order_relaxed);

    if (rc < 0) {
        owners_explain(rc, manager->data_dir, new_log->dir);
        err_prefix(rc, "%s", new_log->name);
        log_free(new_log);
        return rc;
    }

    log_configure(new_log, options);
    register_log(new_log);

    /* A maintenance pass visits every open log. Waking it after each of thousands of opens would
     * take quadratic time, so do that only if this log has work. */
    if (log_needs_maintenance(new_log))
        log_wake_maintenance(new_log);
    *log = new_log;
    return 0;
}

/* Waits until no background pass has the log pinned, then removes it from the manager's list. */
static void
unregister_log(struct log *log)
{
    struct log_manager *manager = log->manager;
    pthread_mutex_lock(&manager->mutex);
    while (log->pin_count > 0)
        pthread_cond_wait(&manager->log_unpinned, &manager->mutex);
    DL_DELETE(manager->logs, log);
    background_flush_cancel(log);
    pthread_mutex_unlock(&manager->mutex);
}

void
log_close(struct log **log)
{
    struct log *old = *log;
    *log = NULL;
    if (!old)
        return;

    unregister_log(old);
    compaction_detach(old);

    /* No other thread can reach the log now, so the event loop need not wait for this lock. */
    bool is_unused = log_maintenance_trylock(old);
    MUST(is_unused);

    /* The control page can be saved only if the active segment has its final name. That is worth a
     * flush for a replica, which reports a possible loss if it is opened without the page. */
    pthread_mutex_lock(&old->mutex);
    bool needs_page = log_is_replicated(old) && !old->deleted && !old->corrupt;
    pthread_mutex_unlock(&old->mutex);
    if (needs_page)
        (void)prealloc_rename_spares(old);
    prealloc_trim_on_close(old);

    pthread_mutex_lock(&old->mutex);
    saved_page_store(old);
    pthread_mutex_unlock(&old->mutex);
    pthread_mutex_unlock(&old->maintenance_lock);

    log_free(old);
}

/* Starts a new shm generation, in which all clients map the segments at their new capacity. */
static int
enlarge_segments(struct log *log, int64_t unused)
{
    struct shm_tail tail;
    (void)unused;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0 && tail.state == SHM_STATE_OPEN && segments_are_too_small(log))
        rc = log_evict(log);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

void
log_configure(struct log *log, const struct log_options *options)
{
    pthread_mutex_lock(&log->mutex);
    int64_t retention_bytes = log->options.cleanup.retention_bytes;
    copy_settings(log, options);
    log->solo.knows_others_end = false; /* the service may have another caller now */

    if (log->options.cleanup.retention_bytes != retention_bytes)
        log_request_size_check(log);
    if (!log_is_recycling(log))
        segments_forget_file_ids(log);

    log_publish_settings(log);
    bool compact = log->options.cleanup.compact;
    bool is_too_small = log->generation && segments_are_too_small(log);
    pthread_mutex_unlock(&log->mutex);

    /* A producer may send a larger batch as soon as max.message.bytes is raised, so do not wait
     * for the next maintenance pass. That takes over if the log is busy, or after a failure. */
    if (is_too_small)
        (void)log_run_now(log, enlarge_segments, 0);

    if (!compact)
        compaction_cancel(log);
    if (options->role == LOG_ROLE_UNREPLICATED)
        log_set_leader_epoch(log, options->leader_epoch);
}
