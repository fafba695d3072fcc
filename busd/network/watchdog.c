/* SPDX-License-Identifier: Apache-2.0
 * The watchdog thread. It counts its own ticks, so a process that was stopped disconnects no
 * client.
 */
#include "network/watchdog.h"

#include "base/err.h"
#include "network/connection.h"
#include "runtime/task.h"
#include "runtime/worker.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <sys/socket.h>

enum { TICK_MS = 1000, MISSED_TICKS_MAX = 5 }; /* the controller fences the broker after as long */

struct watchdog {
    struct server *server;
    struct worker *worker;
    struct task task;
    /* Relaxed: it publishes nothing. The increment in tick() pairs with the store in respond(). */
    atomic_uint missed_ticks;
};

static void
respond(void *context)
{
    struct watchdog *watchdog = context;
    atomic_store_explicit(&watchdog->missed_ticks, 0, memory_order_relaxed);
}

/** Thread: watchdog. It logs nothing, since the busd log may be on the same disk. */
static void
tick(void *context)
{
    struct watchdog *watchdog = context;
    struct server *server = watchdog->server;
    unsigned missed = atomic_fetch_add_explicit(&watchdog->missed_ticks, 1, memory_order_relaxed);
    task_wake(&watchdog->task);
    if (missed != MISSED_TICKS_MAX)
        return;
    pthread_mutex_lock(&server->connections_lock);
    for (const struct connection *c = server->connections; c; c = c->next)
        if (c->kind->listener_kind == API_LISTENER_TCP)
            (void)shutdown(c->stream.fd, SHUT_RDWR); /* the loop closes it when it continues */
    pthread_mutex_unlock(&server->connections_lock);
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
    int rc = task_init(&w->task, server->options.tasks, TASK_SYSTEM, respond, w);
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
