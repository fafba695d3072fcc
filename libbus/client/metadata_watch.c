/* SPDX-License-Identifier: Apache-2.0
 * The long poll for the metadata index; see metadata_watch.h.
 */
#include "client/metadata_watch.h"

#include "base/err.h"
#include "client/conn.h"

#include <stdlib.h>

struct metadata_watch {
    struct conn *conn; /* owned */
    struct conn_task task;
    bool is_in_flight;     /* private to the connection's thread */
    _Atomic int64_t index; /* relaxed: it publishes no other data */
};

static void
on_response(void *context, int rc, struct conn_response *response)
{
    struct metadata_watch *watch = context;
    if (rc == 0) {
        const struct attach_broker_response *body = response->message;
        atomic_store_explicit(&watch->index, body->metadata_index, memory_order_relaxed);
    }
    conn_response_free(&response);

    /* A callback must not send, so the task sends the next request. */
    watch->is_in_flight = false;
    conn_tasks_set_due(watch->conn);
}

static void
send_request(void *context)
{
    struct metadata_watch *watch = context;

    /* A local busd may have taken over the socket's path. It would never wait to respond. */
    if (watch->is_in_flight || !conn_is_forwarded(watch->conn))
        return;

    struct attach_broker_request request = {.known_index = metadata_watch_index(watch)};
    watch->is_in_flight =
        conn_start(watch->conn, API_ATTACH_BROKER, &request, on_response, watch, NULL) == 0;
}

int
metadata_watch_new(
    const struct conn *primary, const struct settings *settings, struct metadata_watch **watch)
{
    struct metadata_watch *created = calloc(1, sizeof *created);
    if (!created)
        return err_no_memory();
    created->task = (struct conn_task){.run = send_request, .context = created};
    atomic_init(&created->index, INT64_MAX);

    int rc = conn_open_routed(primary, settings, -1, &created->conn);
    if (rc < 0) {
        free(created);
        return rc;
    }

    conn_task_add(created->conn, &created->task);
    *watch = created;
    return 0;
}

void
metadata_watch_free(struct metadata_watch *watch)
{
    if (!watch)
        return;

    /* Closing runs on_response() once more, which needs the watch's own pointer. */
    struct conn *conn = watch->conn;
    conn_close(&conn);
    free(watch);
}

int64_t
metadata_watch_index(const struct metadata_watch *watch)
{
    return atomic_load_explicit(&watch->index, memory_order_relaxed);
}
