/* SPDX-License-Identifier: Apache-2.0
 * Start-up and shutdown of busd's components, and signal handling.
 *
 * The table `components` at the end of this file gives the order. daemon_run() starts each entry,
 * runs the event loop until a signal or a failure stops it, and then stops the entries in reverse.
 * If a start fails, only the entries before it are stopped. See also docs/design/threads.md.
 */
#include "daemon.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "cluster_join.h"
#include "config/config_file.h"
#include "config_check.h"
#include "controller/controller.h"
#include "daemon_internal.h"
#include "environment.h"
#include "graceful_stop.h"
#include "http/server.h"
#include "metastore/metastore.h"
#include "network/tcp_listener.h"
#include "runtime/loop.h"
#include "sd_notify.h"
#include "security/user_cache.h"

#include <bus/errors.h>
#include <inttypes.h>
#include <signal.h>

/* ---- process limits, directories, event loop ------------------------------------------------- */

/*
 * Blocks or unblocks SIGHUP. Without a handler, a request to reload would kill busd during its
 * recovery or its last flush. A blocked signal waits for the handler; new threads inherit the mask.
 */
static void
mask_reload_signal(int how)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGHUP);
    pthread_sigmask(how, &set, NULL);
}

static int
start_process(struct daemon *d)
{
    mask_reload_signal(SIG_BLOCK);
    signal(SIGPIPE, SIG_IGN);
    int rc = environment_check_kernel();
    if (rc == 0)
        rc = environment_raise_limits();
    if (rc == 0)
        d->inherited_fds = environment_count_fds_in_flight();
    return rc;
}

static const struct component process_component = {start_process, NULL};

static int
start_configuration(struct daemon *d)
{
    int rc = config_data_dir(&d->config->settings, d->data_dir);
    if (rc == 0)
        rc = config_socket_path(&d->config->settings, d->socket);
    return rc < 0 ? rc : config_check(d->config, DIRECTORIES_CREATE);
}

static const struct component configuration_component = {start_configuration, NULL};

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

static const struct component loop_component = {start_loop, stop_loop};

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
        settings_log_overrides(daemon_settings(d));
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
    mask_reload_signal(SIG_BLOCK);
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
    else
        mask_reload_signal(SIG_UNBLOCK);
    return rc;
}

static const struct component signals_component = {start_signals, stop_signals};

/* ---- start-up and shutdown ------------------------------------------------------------------- */

/* Each component depends on those before it, and cleans up after itself if its start fails. */
static const struct component *const components[] = {
    &process_component,
    &configuration_component,
    &loop_component,
    &flusher_component,
    &storage_component,
    &environment_component,
    &metastore_component,
    &controller_component,
    &transport_component,
    &checkpointer_component,
    &deleter_component,
    &auth_worker_component,
    &validator_component,
    &maintenance_component,
    &api_component,
    &consensus_component,
    &console_component,
    &listeners_component,
    &http_component,
    &peers_component,
    &cleaner_component,
    &idle_scan_component,
    &signals_component,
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
    daemon_set_trace_level(&config->settings);
    trace_limit_repeats();

    int rc = 0;
    size_t started = 0;
    while (rc == 0 && started < COMPONENTS)
        if ((rc = components[started]->start(d)) == 0)
            started++;

    if (rc == 0) {
        announce_ready(d);
        loop_run(d->loop);
        if (d->failure < 0)
            rc = err_restore(d->failure, d->failure_text);
        else
            graceful_stop(&d->broker, d->loop);
    }

    /* Stopping a component can overwrite the error text, so save it first. */
    char reason[ERR_TEXT_BYTES_MAX];
    err_save(reason, sizeof reason);
    while (started-- > 0)
        if (components[started]->stop)
            components[started]->stop(d);
    trace_flush_repeats(true);

    if (rc < 0)
        return err_restore(rc, reason);
    trace(TRACE_INFO, "shutdown complete");
    return 0;
}
