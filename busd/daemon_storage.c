/* SPDX-License-Identifier: Apache-2.0
 * The components of busd that store data: the logs, the metastore, and the threads that flush,
 * maintain, compact and delete logs. daemon.c gives the order in which they start and stop.
 */
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "daemon_internal.h"
#include "environment.h"
#include "metastore/metastore.h"
#include "mover/movers.h"
#include "partition/checkpoint_store.h"
#include "partition/idle_scan.h"
#include "runtime/clock_source.h"
#include "runtime/loop.h"
#include "runtime/worker.h"
#include "storage/log/data_dir.h"
#include "storage/manager/clock_monitor.h"
#include "storage/manager/manager.h"
#include "storage/manager/reclaim.h"
#include "storage/recovery/outdated_copy.h"

#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

enum {
    MAINTENANCE_TICK_MS = 1000,    /* interval between passes over all logs */
    MAINTENANCE_RETRY_MS = 5,      /* delay after a pass that left work undone */
    FLUSH_THREADS_MAX = 32,        /* the background flushes take at most a quarter */
    WORKER_JOBS_MAX = 65536,       /* one per pending partition flush or deleted topic */
    IDLE_SCAN_STEP_MS = 50,        /* delay between two partitions of an idle scan */
    DEFAULT_MAP_BYTES = 256 << 20, /* metadata.map.bytes on a large host */
};

/* ---- storage and metastore ------------------------------------------------------------------- */

static int
load_checkpoint(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition,
    struct log_checkpoint *checkpoint)
{
    struct daemon *d = context;
    return checkpoint_store_load(d->metastore, topic_id, partition, checkpoint);
}

static int
save_checkpoints(void *context, const struct log_checkpoint *checkpoints, size_t count)
{
    struct daemon *d = context;
    clock_monitor_record_write(&d->clock_monitor);
    return checkpoint_store_save(d->metastore, checkpoints, count);
}

static int
drop_checkpoint(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition)
{
    struct daemon *d = context;
    struct metastore_checkpoint entry = {.partition = partition};
    memcpy(entry.topic_id, topic_id, sizeof entry.topic_id);
    return metastore_checkpoints_save(d->metastore, &entry, 1);
}

void
daemon_wake_maintenance(void *context)
{
    struct daemon *d = context;
    struct worker *maintenance = atomic_load_explicit(&d->maintenance, memory_order_acquire);
    if (maintenance)
        worker_wake(maintenance);
}

/** Starts a background flush early. Thread: maintenance, which stops before the checkpointer. */
static void
wake_flusher(void *context)
{
    struct daemon *d = context;
    worker_wake(d->checkpointer);
}

/**
 * Wakes the deleter to free removed segments. Thread: maintenance or event loop; their logs are
 * closed before the deleter stops.
 */
static void
wake_deleter(void *context)
{
    struct daemon *d = context;
    worker_wake(d->deleter);
}

/** Wakes the cleaner to start or abandon a compaction. Thread: any. */
static void
wake_cleaner(void *context)
{
    struct daemon *d = context;
    struct worker *cleaner = atomic_load_explicit(&d->cleaner, memory_order_acquire);
    if (cleaner)
        worker_wake(cleaner);
}

static int
start_storage(struct daemon *d)
{
    struct log_manager_options options = {
        .data_dir = d->data_dir,
        .checkpoints = {load_checkpoint, save_checkpoints, drop_checkpoint, d},
        .flusher = d->flusher,
        .wake_maintenance = daemon_wake_maintenance,
        .wake_cleaner = wake_cleaner,
        .wake_flusher = wake_flusher,
        .wake_deleter = wake_deleter,
        .context = d,
        .clock = clock_monitor_age_clock(&d->clock_monitor),
        .append_lock_timeout_ms = settings_int(&d->config->settings, BROKER_APPEND_LOCK_TIMEOUT_MS),
        .segment_bytes_max = environment_segment_bytes_max(),
    };
    if (options.segment_bytes_max > 0)
        trace(TRACE_INFO,
            "busd has little address space, so it limits segments to %u MiB, or to "
            "max.message.bytes",
            options.segment_bytes_max >> 20);

    int rc = clock_monitor_init(&d->clock_monitor, d->data_dir);
    if (rc == 0)
        rc = outdated_copy_check(d->data_dir);
    if (rc == 0)
        rc = log_manager_open(&options, &d->manager);
    if (rc < 0)
        clock_monitor_fini(&d->clock_monitor);
    return rc;
}

/**
 * Frees a worker. This is separate from stopping it, because threads that stop later may still try
 * to wake it.
 */
static void
free_worker(struct worker *_Atomic *slot)
{
    /* Relaxed: all other threads have exited. */
    struct worker *worker = atomic_exchange_explicit(slot, NULL, memory_order_relaxed);
    worker_stop(&worker);
}

static void
stop_storage(struct daemon *d)
{
    free_worker(&d->maintenance);
    free_worker(&d->cleaner);
    log_manager_close(&d->manager);
    clock_monitor_fini(&d->clock_monitor);
}

const struct component storage_component = {start_storage, stop_storage};

static int
check_environment(struct daemon *d)
{
    int64_t segment_bytes = settings_int(&d->config->settings, BROKER_TOPIC_SEGMENT_BYTES);
    int64_t host_max = environment_segment_bytes_max();
    if (host_max > 0 && host_max < segment_bytes)
        segment_bytes = host_max;
    return environment_check(d->data_dir, log_manager_shm_path(d->manager), segment_bytes);
}

const struct component environment_component = {check_environment, NULL};

static int
start_metastore(struct daemon *d)
{
    char dir[CONFIG_PATH_BYTES_MAX + 8];
    snprintf(dir, sizeof dir, "%s/meta", d->data_dir);
    struct metastore_options options = {
        .dir = dir,
        .map_bytes = (size_t)settings_int(&d->config->settings, BROKER_METADATA_MAP_BYTES),
        .node_id = (int32_t)settings_int(&d->config->settings, BROKER_NODE_ID),
    };

    /* The default of this setting falls with the host's memory, but the file may have grown while
     * busd had more memory. Unless the operator has set a size, map the full default. */
    if (!settings_is_set(&d->config->settings, BROKER_METADATA_MAP_BYTES))
        options.map_bytes = DEFAULT_MAP_BYTES;

    int rc = metastore_open(&options, &d->metastore);
    if (rc == 0)
        rc = checkpoint_store_check_versions(d->metastore);
    if (rc < 0)
        metastore_close(&d->metastore);
    return rc;
}

static void
stop_metastore(struct daemon *d)
{
    metastore_close(&d->metastore);
}

const struct component metastore_component = {start_metastore, stop_metastore};

/* ---- background threads ---------------------------------------------------------------------- */

static void
start_background_flushes(void *context)
{
    struct daemon *d = context;
    (void)log_manager_flush(d->manager); /* it logs its errors */
}

/** Passes the cluster's wall-clock time to the age clock, if this host's clock is synchronized. */
static void
poll_clock(struct daemon *d)
{
    struct wall_range wall;
    bool is_known = clock_source_is_synchronized() &&
                    controller_wall_time(&d->controller, &clock_source_system, &wall);

    /* Brokers with equally stale clocks may outvote this one. When their clocks are corrected, the
     * jump could be taken for downtime and age the records. Include this broker's own time in the
     * range. */
    if (is_known && d->clock_monitor.phase == CLOCK_RUNNING)
        wall.latest_ms = max_i64(wall.latest_ms, clock_wall_ms());

    clock_monitor_poll(&d->clock_monitor, is_known ? &wall : NULL);
}

/**
 * Runs on each tick of the maintenance thread, and whenever a log wakes it. Only one pass in each
 * MAINTENANCE_TICK_MS covers all logs.
 */
static void
run_maintenance(void *context)
{
    struct daemon *d = context;
    int64_t now = clock_mono_ms();
    bool all = now - d->last_full_pass_ms >= MAINTENANCE_TICK_MS;
    if (all) {
        d->last_full_pass_ms = now;
        trace_flush_repeats(false);
        poll_clock(d);
    }

    size_t remaining = log_manager_maintain(d->manager, all);
    bool is_zero_filling = log_manager_take_zero_fill_request(d->manager);
    if (log_manager_reclaim(d->manager) || remaining > 0 || is_zero_filling)
        worker_wake_in(
            atomic_load_explicit(&d->maintenance, memory_order_acquire), MAINTENANCE_RETRY_MS);

    if (all && metastore_backup(d->metastore) < 0)
        trace(TRACE_ERROR, "%s", err_text());
}

static int
start_flusher(struct daemon *d)
{
    struct worker_options options = {
        .name = "busd-flusher", .jobs_max = WORKER_JOBS_MAX, .threads_max = FLUSH_THREADS_MAX};
    return worker_start(&options, &d->flusher);
}

static void
stop_flusher(struct daemon *d)
{
    worker_stop(&d->flusher);
}

const struct component flusher_component = {start_flusher, stop_flusher};

static int
start_checkpointer(struct daemon *d)
{
    struct worker_options options = {.name = "busd-checkpoint",
        .tick_ms = settings_int(daemon_settings(d), BROKER_FLUSH_INTERVAL_MS),
        .tick = start_background_flushes,
        .context = d,
        .jobs_max = WORKER_JOBS_MAX};
    return worker_start(&options, &d->checkpointer);
}

static void
stop_checkpointer(struct daemon *d)
{
    worker_stop(&d->checkpointer);
    worker_drain(d->flusher); /* a background flush uses the metastore */
}

const struct component checkpointer_component = {start_checkpointer, stop_checkpointer};

static void
empty_trash(void *context)
{
    struct daemon *d = context;
    int64_t retry_ms;
    if (log_manager_empty_trash(d->manager, &retry_ms) < 0)
        trace(TRACE_ERROR, "%s", err_text());
    if (retry_ms >= 0)
        worker_wake_in(d->deleter, retry_ms);
}

static int
start_deleter(struct daemon *d)
{
    struct worker_options options = {
        .name = "busd-deleter", .tick = empty_trash, .context = d, .jobs_max = WORKER_JOBS_MAX};
    int rc = worker_start(&options, &d->deleter);
    if (rc == 0)
        wake_deleter(d); /* finish the deletions of the previous run */
    return rc;
}

static void
stop_deleter(struct daemon *d)
{
    worker_stop(&d->deleter);
}

const struct component deleter_component = {start_deleter, stop_deleter};

static int
start_maintenance(struct daemon *d)
{
    struct worker_options options = {.name = "busd-log-maint",
        .tick_ms = MAINTENANCE_TICK_MS,
        .tick = run_maintenance,
        .context = d,
        .jobs_max = WORKER_JOBS_MAX};

    /* The recovery of logs must already obey data.max.bytes, so configure only that limit now.
     * Retention and compaction begin with start_cleaner(). */
    struct maintenance_config config = {
        .data_max_bytes = settings_int(daemon_settings(d), BROKER_DATA_MAX_BYTES)};
    log_manager_configure(d->manager, &config);
    log_manager_enable_reclaim(d->manager);

    struct worker *maintenance;
    int rc = worker_start(&options, &maintenance);
    /* Release: pairs with the loads in daemon_wake_maintenance() and run_maintenance(). */
    if (rc == 0)
        atomic_store_explicit(&d->maintenance, maintenance, memory_order_release);
    return rc;
}

static void
stop_maintenance(struct daemon *d)
{
    struct worker *maintenance = atomic_load_explicit(&d->maintenance, memory_order_acquire);
    worker_join(maintenance);
}

const struct component maintenance_component = {start_maintenance, stop_maintenance};

static void
run_cleaner(void *context)
{
    struct daemon *d = context;
    while (log_manager_compact(d->manager))
        continue;
}

static int
start_cleaner(struct daemon *d)
{
    struct worker_options options = {.name = "busd-cleaner",
        .priority = PRIORITY_LOW,
        .tick = run_cleaner,
        .context = d,
        .jobs_max = 1};
    struct worker *cleaner;
    int rc = worker_start(&options, &cleaner);
    if (rc < 0)
        return rc;

    /* Release: pairs with the load in wake_cleaner(). */
    atomic_store_explicit(&d->cleaner, cleaner, memory_order_release);

    struct maintenance_config config = maintenance_config_from_settings(daemon_settings(d));
    log_manager_configure(d->manager, &config);
    return 0;
}

static void
stop_cleaner(struct daemon *d)
{
    struct worker *cleaner = atomic_load_explicit(&d->cleaner, memory_order_acquire);
    log_manager_stop_cleanup(d->manager);
    worker_join(cleaner);
}

const struct component cleaner_component = {start_cleaner, stop_cleaner};

/* ---- scan of idle partitions ----------------------------------------------------------------- */

/**
 * Runs one step of the scan that opens the closed logs which are due for retention or compaction.
 */
static void
on_idle_scan(void *context)
{
    struct daemon *d = context;
    int64_t interval_ms = settings_int(daemon_settings(d), BROKER_LOG_RETENTION_CHECK_INTERVAL_MS);

    /* This timer fires at least once a second, so the movers need none of their own. */
    movers_poll(d->broker.movers);

    /* When disk space is short, closed logs may hold the records that should be deleted first. Open
     * all of them, once and at full speed. */
    if (!d->has_opened_all && log_manager_needs_all_logs(d->manager)) {
        d->has_opened_all = true;
        d->idle_scan = (struct idle_scan){.opens_all = true};
    }

    bool opens_all = d->idle_scan.opens_all;
    if (opens_all || clock_mono_ms() - d->idle_scan_ended_ms >= interval_ms) {
        if (api_idle_scan(&d->broker.cache, &d->idle_scan)) {
            loop_timer_start(d->idle_scan_timer, opens_all ? 1 : IDLE_SCAN_STEP_MS, 0);
            return;
        }
        d->idle_scan_ended_ms = clock_mono_ms();
    }

    if (opens_all)
        log_manager_set_all_logs_open(d->manager);
    loop_timer_start(d->idle_scan_timer, min_i64(interval_ms, MAINTENANCE_TICK_MS), 0);
}

static int
start_idle_scan(struct daemon *d)
{
    d->idle_scan_ended_ms = clock_mono_ms();
    int rc = loop_timer_new(d->loop, on_idle_scan, d, &d->idle_scan_timer);
    if (rc == 0)
        loop_timer_start(d->idle_scan_timer, IDLE_SCAN_STEP_MS, 0);
    return rc;
}

static void
stop_idle_scan(struct daemon *d)
{
    loop_timer_free(&d->idle_scan_timer);
}

const struct component idle_scan_component = {start_idle_scan, stop_idle_scan};
