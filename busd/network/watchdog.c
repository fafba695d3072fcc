/* SPDX-License-Identifier: Apache-2.0
 * The watchdog thread. It counts its own ticks, so a process that was stopped disconnects no
 * client.
 */
#include "network/watchdog.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "network/connection.h"
#include "runtime/task.h"
#include "runtime/worker.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <sys/socket.h>

enum {
    TICK_MS = 1000,
    MISSED_TICKS_MAX = 5, /* the controller fences the broker after as long */
    REJECT_MS = 1500,     /* longer than a client's first pauses before it connects again */
};

struct watchdog {
    struct server *server;
    struct worker *worker;
    struct task task;
    /* Relaxed: it publishes nothing. The increment in tick() pairs with the store in run(). */
    atomic_uint missed_ticks;
    int64_t ended_lease_ms; /* the last lease whose end has disconnected the clients, or 0 */
    int64_t reject_until_ms;
};

/** The event loop closes the sockets when it next polls them. Thread: any. */
static void
disconnect_clients(struct server *server)
{
    pthread_mutex_lock(&server->connections_lock);
    for (const struct connection *c = server->connections; c; c = c->next)
        if (c->kind->listener_kind == API_LISTENER_TCP)
            (void)shutdown(c->stream.fd, SHUT_RDWR);
    pthread_mutex_unlock(&server->connections_lock);
}

/**
 * Shows the thread that the event loop runs, and disconnects the clients if the lease has ended. It
 * waits for a session timeout first, so that a slow election disconnects no client. It acts only
 * once for each lease, since a broker without a quorum still serves what it can.
 */
static void
run(void *context)
{
    struct watchdog *w = context;
    atomic_store_explicit(&w->missed_ticks, 0, memory_order_relaxed);

    const struct controller *controller = w->server->options.controller;
    int64_t lease_ms = controller_lease_ms(controller);
    int64_t grace_ms = settings_int(&controller->image.settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    int64_t now_ms = clock_mono_ms();

    if (lease_ms > now_ms - grace_ms) {
        task_set_deadline(&w->task, lease_ms == INT64_MAX ? -1 : lease_ms + grace_ms);
    } else if (lease_ms != w->ended_lease_ms) {
        trace(TRACE_WARNING, "no contact with a controller: disconnecting the Kafka clients, so "
                             "that they look for the leaders again");
        w->ended_lease_ms = lease_ms;
        w->reject_until_ms = now_ms + REJECT_MS;
        disconnect_clients(w->server);
    }
}

/** Thread: watchdog. It logs nothing, since the busd log may be on the disk that blocks the loop.
 */
static void
tick(void *context)
{
    struct watchdog *w = context;
    if (atomic_fetch_add_explicit(&w->missed_ticks, 1, memory_order_relaxed) == MISSED_TICKS_MAX)
        disconnect_clients(w->server);
    task_wake(&w->task);
}

bool
watchdog_rejects_clients(const struct watchdog *watchdog)
{
    return watchdog && clock_mono_ms() < watchdog->reject_until_ms;
}

int
watchdog_start(struct server *server, struct watchdog **watchdog)
{
    struct watchdog *w = *watchdog = calloc(1, sizeof *w);
    if (!w)
        return err_no_memory();
    w->server = server;

    const struct worker_options options = {
        .name = "busd-watchdog", .tick_ms = TICK_MS, .tick = tick, .context = w};
    int rc = task_init(&w->task, server->options.tasks, TASK_SYSTEM, run, w);
    if (rc == 0)
        rc = worker_start(&options, &w->worker);
    if (rc < 0)
        watchdog_stop(watchdog);
    return rc;
}

void
watchdog_stop(struct watchdog **watchdog)
{
    if (!*watchdog)
        return;
    worker_stop(&(*watchdog)->worker);
    task_fini(&(*watchdog)->task);
    free(*watchdog);
    *watchdog = NULL;
}
