/* SPDX-License-Identifier: Apache-2.0
 * Start-up and shutdown of busd's components, its background threads, and signal handling.
 *
 * The table `components` at the end of this file gives the order. daemon_run() starts each entry,
 * runs the event loop until a signal or a failure stops it, and then stops the entries in reverse.
 * If a start fails, only the entries before it are stopped. ARCHITECTURE.md lists the threads.
 */
#include "config.h"

#include "daemon.h"

#include "api/api.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "broker.h"
#include "cluster_join.h"
#include "config/config_file.h"
#include "config_check.h"
#include "console/console.h"
#include "controller/controller.h"
#include "controller/join_handler.h"
#include "daemon_internal.h"
#include "environment.h"
#include "graceful_stop.h"
#include "http/server.h"
#include "http_routes.h"
#include "metastore/metastore.h"
#include "network/server.h"
#include "network/tcp_listener.h"
#include "network/unix_listener.h"
#include "partition/checkpoint_store.h"
#include "partition/idle_scan.h"
#include "runtime/clock_source.h"
#include "runtime/loop.h"
#include "runtime/worker.h"
#include "sd_notify.h"
#include "security/user_cache.h"
#include "shm/control.h"
#include "storage/log/data_dir.h"
#include "storage/manager/clock_monitor.h"
#include "storage/manager/manager.h"
#include "storage/manager/reclaim.h"
#include "transport/transport.h"

#include <bus/errors.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    MAINTENANCE_TICK_MS = 1000,    /* interval between passes over all logs */
    MAINTENANCE_RETRY_MS = 5,      /* delay after a pass that left work undone */
    FLUSH_THREADS_MAX = 32,        /* the background flushes take at most a quarter */
    WORKER_JOBS_MAX = 65536,       /* one per pending partition flush or deleted topic */
    AUTH_JOBS_MAX = 1000,          /* queued password checks; a few seconds of work */
    FINAL_FLUSH_TIMEOUT_MS = 2000, /* time limit for indexing the logs at shutdown */
    DRAIN_TIMEOUT_MS = 1000,       /* time limit for sending responses at shutdown */
    IDLE_SCAN_STEP_MS = 50,        /* delay between two partitions of an idle scan */
};

enum { DEFAULT_MAP_BYTES = 256 << 20 }; /* metadata.map.bytes on a large host */

enum { VALIDATOR_QUEUE_MAX = 64 }; /* each queued batch is a copy */

/** Returns the effective broker settings: dynamic values override the file and the flags. */
static const struct settings *
effective_settings(const struct daemon *d)
{
    return &d->controller.image.settings;
}

static void
set_trace_level(const struct settings *settings)
{
    static const enum trace_level levels[] = {
        TRACE_ERROR, TRACE_WARNING, TRACE_NOTICE, TRACE_INFO, TRACE_DEBUG};
    trace_open(levels[settings_int(settings, BROKER_LOG_LEVEL)]);
}

/* ---- process limits, directories, event loop ------------------------------------------------- */

static int
start_process(struct daemon *d)
{
    signal(SIGPIPE, SIG_IGN);
    int rc = environment_check_kernel();
    if (rc == 0)
        rc = environment_raise_limits();
    if (rc == 0)
        d->inherited_fds = environment_count_fds_in_flight();
    return rc;
}

static int
start_configuration(struct daemon *d)
{
    int rc = config_data_dir(&d->config->settings, d->data_dir);
    if (rc == 0)
        rc = config_socket_path(&d->config->settings, d->socket);
    return rc < 0 ? rc : config_check(d->config, DIRECTORIES_CREATE);
}

static int
start_loop(struct daemon *d)
{
    return loop_new(&d->loop);
}

static void
stop_loop(struct daemon *d)
{
    loop_free(&d->loop);
}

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

/** Wakes the maintenance thread because a log needs it. Thread: any. */
static void
wake_maintenance(void *context)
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
        .wake_maintenance = wake_maintenance,
        .wake_cleaner = wake_cleaner,
        .wake_flusher = wake_flusher,
        .wake_deleter = wake_deleter,
        .context = d,
        .clock = clock_monitor_age_clock(&d->clock_monitor),
        .append_lock_timeout_ms = settings_int(&d->config->settings, BROKER_APPEND_LOCK_TIMEOUT_MS),
    };

    int rc = clock_monitor_init(&d->clock_monitor, d->data_dir);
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

static int
check_environment(struct daemon *d)
{
    return environment_check(d->data_dir, log_manager_shm_path(d->manager),
        settings_int(&d->config->settings, BROKER_TOPIC_SEGMENT_BYTES));
}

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

/* ---- controller ------------------------------------------------------------------------------ */

/** Applies changed broker settings to the running components. */
static void
apply_settings(struct daemon *d)
{
    set_trace_level(effective_settings(d));
    if (d->checkpointer)
        worker_tick_every(
            d->checkpointer, settings_int(effective_settings(d), BROKER_FLUSH_INTERVAL_MS));
    if (d->server)
        server_configure(d->server);

    struct maintenance_config config = maintenance_config_from_settings(effective_settings(d));
    log_manager_configure(d->manager, &config);
}

static void
on_metadata_changed(void *context, const struct metadata_delta *delta)
{
    if (delta->type == METADATA_BROKER_ALTER || delta->type == METADATA_SNAPSHOT)
        apply_settings(context);
}

static int
start_controller(struct daemon *d)
{
    struct uuid boot;
    int rc = shm_boot_id(boot.b);
    if (rc == 0)
        rc = controller_open(&d->controller, d->metastore, &d->config->settings);
    if (rc < 0)
        return rc;

    d->metadata_listener =
        (struct controller_listener){.changed = on_metadata_changed, .context = d};
    controller_listen(&d->controller, &d->metadata_listener);
    set_trace_level(effective_settings(d));
    settings_log_overrides(effective_settings(d));

    controller_set_boot(&d->controller, &boot);

    /* The stored id always applies. A member got its id from the cluster, so a difference from the
     * default node.id is normal there. */
    int64_t node_id = settings_int(&d->config->settings, BROKER_NODE_ID);
    if (node_id != controller_node_id(&d->controller) &&
        (!controller_is_member(&d->controller) ||
            settings_is_set(&d->config->settings, BROKER_NODE_ID)))
        trace(TRACE_WARNING,
            "ignoring node.id=%" PRId64 ": this data directory belongs to broker %" PRId32, node_id,
            controller_node_id(&d->controller));
    return 0;
}

/** Stops busd, because it cannot apply an entry of the metadata log. */
static void
on_consensus_failure(void *context, int rc)
{
    struct daemon *d = context;
    d->failure = rc;
    err_save(d->failure_text, sizeof d->failure_text);
    loop_stop(d->loop);
}

/**
 * Starts the consensus thread, which broker_close() stops. A broker with a transport registers
 * later, in start_peers(), when its addresses are known.
 */
static int
start_consensus(struct daemon *d)
{
    if (!d->controller.transport)
        controller_register(&d->controller, &(struct node_addresses){0});
    return controller_start_thread(&d->controller, on_consensus_failure, d);
}

static void
stop_controller(struct daemon *d)
{
    controller_close(&d->controller);
}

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
    if (log_manager_reclaim(d->manager) || remaining > 0)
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

static int
start_checkpointer(struct daemon *d)
{
    struct worker_options options = {.name = "busd-checkpoint",
        .tick_ms = settings_int(effective_settings(d), BROKER_FLUSH_INTERVAL_MS),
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

static int
start_auth_worker(struct daemon *d)
{
    struct worker_options options = {.name = "busd-auth", .jobs_max = AUTH_JOBS_MAX};
    return worker_start(&options, &d->auth_worker);
}

static void
stop_auth_worker(struct daemon *d)
{
    worker_stop(&d->auth_worker);
}

static int
start_validator(struct daemon *d)
{
    struct worker_options options = {.name = "busd-validator", .jobs_max = VALIDATOR_QUEUE_MAX};
    return worker_start(&options, &d->validator);
}

static void
stop_validator(struct daemon *d)
{
    worker_stop(&d->validator);
}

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
        .data_max_bytes = settings_int(effective_settings(d), BROKER_DATA_MAX_BYTES)};
    log_manager_configure(d->manager, &config);

    struct disk_report disk = log_manager_disk_report(d->manager);
    if (space_is_short(&disk.space))
        (void)log_manager_reclaim(d->manager); /* so that the first writers wait for space */

    struct worker *maintenance;
    int rc = worker_start(&options, &maintenance);
    /* Release: pairs with the loads in wake_maintenance() and run_maintenance(). */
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

    struct maintenance_config config = maintenance_config_from_settings(effective_settings(d));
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

/* ---- scan of idle partitions ----------------------------------------------------------------- */

/**
 * Runs one step of the scan that opens the closed logs which are due for retention or compaction.
 */
static void
on_idle_scan(void *context)
{
    struct daemon *d = context;
    int64_t interval_ms =
        settings_int(effective_settings(d), BROKER_LOG_RETENTION_CHECK_INTERVAL_MS);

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

/* ---- API and listeners ----------------------------------------------------------------------- */

static void
arm_api_timer(void *context, int64_t deadline_ms)
{
    struct daemon *d = context;
    if (deadline_ms < 0)
        loop_timer_stop(d->api_timer);
    else
        loop_timer_start(d->api_timer, deadline_ms - clock_mono_ms(), 0);
}

static void
on_api_timer(void *context)
{
    struct daemon *d = context;
    task_queue_run(d->broker.tasks);
}

static int
start_api(struct daemon *d)
{
    struct api_deps deps = {
        .ops = &daemon_api_ops,
        .context = d,
        .wake_maintenance = wake_maintenance,
        .controller = &d->controller,
        .manager = d->manager,
        .clock = &clock_source_system,
        .validator = d->validator,
        .auth_worker = d->auth_worker,
        .names = &d->user_cache.resolver,
        .own_uid = geteuid(),
        .version = PACKAGE_VERSION,
        .data_dir = d->data_dir,
    };
    struct broker_options options = {.api = deps,
        .arm = arm_api_timer,
        .loop = d->loop,
        .flusher = d->flusher,
        .checkpointer = d->checkpointer,
        .saver = d->flusher,
        .deleter = d->deleter};

    user_cache_init(&d->user_cache);
    int rc = loop_timer_new(d->loop, on_api_timer, d, &d->api_timer);
    if (rc < 0)
        return rc;

    rc = broker_open(&d->broker, &options);
    if (rc < 0) {
        loop_timer_free(&d->api_timer);
        return rc;
    }

    /* The configuration file may have changed, or busd may have died before a revocation. */
    api_reauthorize(d->broker.api);
    return 0;
}

static void
stop_api(struct daemon *d)
{
    /* Flush the logs before the broker closes them. */
    if (log_manager_final_flush(d->manager, FINAL_FLUSH_TIMEOUT_MS) < 0)
        trace(TRACE_ERROR, "final flush failed: %s", err_text());
    broker_close(&d->broker);
    loop_timer_free(&d->api_timer);
}

static int
start_console(struct daemon *d)
{
    return console_open(d->broker.api, &d->console);
}

static void
stop_console(struct daemon *d)
{
    console_close(&d->console);
}

static void
close_listeners(struct daemon *d)
{
    tcp_listener_close(&d->tcp_listener);
    unix_listener_close(&d->unix_listener);
    server_close(&d->server);
}

static int
start_listeners(struct daemon *d)
{
    struct server_options options = {.loop = d->loop,
        .api = d->broker.api,
        .settings = effective_settings(d),
        .controller = &d->controller,
        .tasks = d->broker.tasks,
        .is_system = d->config->flags.system,
        .inherited_fds = d->inherited_fds,
        .take_event = console_take_event,
        .context = d->console};

    int rc = server_open(&options, &d->server);
    if (rc == 0)
        rc = unix_listener_open(d->server, d->socket, &d->unix_listener);
    if (rc == 0)
        rc = tcp_listener_open(d->server, &d->tcp_listener);
    if (rc < 0)
        close_listeners(d);
    return rc;
}

/**
 * Completes the requests that wait for a flush, sends their responses, then closes the listeners.
 */
static void
stop_listeners(struct daemon *d)
{
    unix_listener_quiesce(d->unix_listener);
    tcp_listener_quiesce(d->tcp_listener);
    server_quiesce(d->server);

    worker_drain(d->flusher);
    int64_t deadline_ms = clock_mono_ms() + DRAIN_TIMEOUT_MS;
    do {
        loop_run_once(d->loop);
        if (server_busy(d->server))
            poll(NULL, 0, 1);
    } while (server_busy(d->server) && clock_mono_ms() < deadline_ms);

    close_listeners(d);
}

static int
start_http(struct daemon *d)
{
    struct http_server_options options = {.loop = d->loop,
        .api = d->broker.api,
        .routes = http_routes,
        .context = d->console,
        .is_system = d->config->flags.system};
    return http_server_open(&options, &d->http);
}

static void
stop_http(struct daemon *d)
{
    http_server_close(&d->http);
}

/* ---- connections to other brokers ------------------------------------------------------------ */

static int
open_transport(struct daemon *d)
{
    /* A join cannot be undone, so a second broker on a host must first get its own socket. */
    int rc = d->config->token[0] ? unix_listener_prepare(d->socket) : 0;
    if (rc == 0)
        rc = cluster_join_open(d->config, d->data_dir, &d->controller, &d->transport);
    if (d->transport)
        controller_set_transport(&d->controller, d->transport);
    return rc;
}

static void
close_transport(struct daemon *d)
{
    transport_free(&d->transport);
}

/** Connects to the other brokers, and registers the addresses of this one. */
static int
start_peers(struct daemon *d)
{
    if (!d->transport)
        return 0;

    int rc = join_handler_start(&d->join_handler, &d->controller, d->broker.tasks);
    if (rc == 0)
        rc = transport_start(d->transport);
    if (rc < 0) {
        join_handler_stop(&d->join_handler);
        return rc;
    }

    if (transport_check_listener(d->transport) < 0)
        trace(TRACE_WARNING, "%s; busd keeps trying", err_text());

    const struct transport_peer *self = transport_self(d->transport);
    struct node_addresses addresses = {.port = self->port};
    memcpy(addresses.key, self->key, sizeof addresses.key);
    snprintf(addresses.host, sizeof addresses.host, "%s", self->host);
    tcp_listener_advertise(d->tcp_listener, &addresses);
    controller_register(&d->controller, &addresses);
    return 0;
}

static void
stop_admitting(struct daemon *d)
{
    join_handler_stop(&d->join_handler);
}

/* ---- signals -------------------------------------------------------------------------------- */

static void
on_terminate(void *context)
{
    struct daemon *d = context;
    trace(TRACE_INFO, "shutting down");
    systemd_notify("STOPPING=1");
    loop_stop(d->loop);
}

/** Applies the configuration file only if busd could also restart with it. */
static int
reload_config(struct daemon *d)
{
    struct config loaded;
    int rc = config_load(&d->config->flags, &loaded);
    if (rc < 0)
        return rc;

    rc = config_check(&loaded, DIRECTORIES_CHECK);
    if (rc == 0)
        rc = cluster_join_check_membership(&loaded, d->data_dir, &d->controller);
    if (rc == 0)
        rc = config_apply(d->config, &loaded);

    config_fini(&loaded);
    return rc;
}

static void
on_reload(void *context)
{
    struct daemon *d = context;
    systemd_notify_reloading();

    d->reload_error[0] = '\0';
    if (reload_config(d) < 0) {
        err_save(d->reload_error, sizeof d->reload_error);
        trace(TRACE_ERROR, "cannot reload the configuration; keeping the current one: %s",
            err_text());
    } else {
        trace(TRACE_INFO, "reloaded the configuration: %s",
            d->config->file[0] ? d->config->file : "no file, command line only");
        settings_log_overrides(effective_settings(d));
        user_cache_clear(&d->user_cache);
        controller_reload(&d->controller);
        tcp_listener_reload(d->tcp_listener);
        http_server_reload(d->http);
    }

    systemd_notify("READY=1");
}

static void
stop_signals(struct daemon *d)
{
    loop_signal_free(&d->on_term);
    loop_signal_free(&d->on_int);
    loop_signal_free(&d->on_hup);
}

static int
start_signals(struct daemon *d)
{
    int rc = loop_signal_new(d->loop, SIGTERM, on_terminate, d, &d->on_term);
    if (rc == 0)
        rc = loop_signal_new(d->loop, SIGINT, on_terminate, d, &d->on_int);
    if (rc == 0)
        rc = loop_signal_new(d->loop, SIGHUP, on_reload, d, &d->on_hup);
    if (rc < 0)
        stop_signals(d);
    return rc;
}

/* ---- start-up and shutdown ------------------------------------------------------------------- */

struct component {
    int (*start)(struct daemon *d);
    void (*stop)(struct daemon *d); /* NULL if there is nothing to undo */
};

/* Each component depends on those before it, and cleans up after itself if its start fails. */
static const struct component components[] = {
    {start_process, NULL},
    {start_configuration, NULL},
    {start_loop, stop_loop},
    {start_flusher, stop_flusher},
    {start_storage, stop_storage},
    {check_environment, NULL},
    {start_metastore, stop_metastore},
    {start_controller, stop_controller},
    {open_transport, close_transport},
    {start_checkpointer, stop_checkpointer},
    {start_deleter, stop_deleter},
    {start_auth_worker, stop_auth_worker},
    {start_validator, stop_validator},
    {start_maintenance, stop_maintenance},
    {start_api, stop_api},
    {start_consensus, NULL},
    {start_console, stop_console},
    {start_listeners, stop_listeners},
    {start_http, stop_http},
    {start_peers, stop_admitting},
    {start_cleaner, stop_cleaner},
    {start_idle_scan, stop_idle_scan},
    {start_signals, stop_signals},
};

enum { COMPONENTS = sizeof components / sizeof components[0] };

static void
announce_ready(const struct daemon *d)
{
    const struct metadata_image *image = &d->controller.image;
    trace(TRACE_INFO,
        "ready in %.1f ms: socket %s, data %s, %zu topics with %" PRId64
        " partitions, cluster %s, broker %" PRId32,
        (double)(clock_mono_ns() - d->start_ns) / 1e6, d->socket, d->data_dir, image->topic_count,
        image->partition_total, metastore_identity(d->metastore)->cluster_id,
        controller_node_id(&d->controller));

    if (tcp_listener_addresses(d->tcp_listener)[0] != '\0')
        trace(TRACE_INFO, "listening for Kafka clients on %s",
            tcp_listener_addresses(d->tcp_listener));

    systemd_notify("READY=1");
}

int
daemon_run(struct config *config, int64_t start_ns)
{
    static struct daemon daemon; /* too large for the stack */
    struct daemon *d = &daemon;
    *d = (struct daemon){.config = config, .start_ns = start_ns};
    set_trace_level(&config->settings);
    trace_limit_repeats();

    int rc = 0;
    size_t started = 0;
    while (rc == 0 && started < COMPONENTS)
        if ((rc = components[started].start(d)) == 0)
            started++;

    if (rc == 0) {
        announce_ready(d);
        loop_run(d->loop);
        if (d->failure < 0)
            rc = err_set((enum bus_err) - d->failure, "%s", d->failure_text);
        else
            graceful_stop(&d->broker, d->loop);
    }

    /* Stopping a component can overwrite the error text, so save it first. */
    char reason[ERR_TEXT_BYTES_MAX];
    err_save(reason, sizeof reason);
    while (started-- > 0)
        if (components[started].stop)
            components[started].stop(d);
    trace_flush_repeats(true);

    if (rc < 0)
        return err_set((enum bus_err) - rc, "%s", reason);
    trace(TRACE_INFO, "shutdown complete");
    return 0;
}
