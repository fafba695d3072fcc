/* SPDX-License-Identifier: Apache-2.0
 * Requests to a coordinator, across restarts and fail-overs; see link.h.
 */
#include "transaction/link.h"

#include "base/clock.h"
#include "base/err_class.h"
#include "base/math.h"
#include "client/router.h"
#include "process/checkers.h"
#include "shm/wait.h"

enum {
    LOOKUP_WAIT_MS = 500,     /* for the local busd */
    LOOKUP_INTERVAL_MS = 500, /* a coordinator that does not respond may have been replaced */
};

void
link_cancel(struct coordinator_link *link)
{
    if (link->call) {
        conn_cancel(link->conn, link->call);
        conn_set_reader(link->conn, CONN_READER_THREAD);
    }
    link->call = 0;
    conn_response_free(&link->response);
}

void
link_close(struct coordinator_link *link)
{
    link_cancel(link);
    conn_close(&link->conn);
    link->is_confirmed = false;
}

/* Keeps the connection unless the coordinator has moved: closing it aborts the transaction. */
static int
connect_to_coordinator(struct coordinator_link *link, const char *key)
{
    int32_t node;
    int64_t deadline_ns = clock_mono_ns() + router_local_wait_ns(link->bus, LOOKUP_WAIT_MS);
    int rc = router_find_coordinator_of(link->bus, link->type, key, deadline_ns, &node);
    if (rc < 0)
        return rc;

    if (node != link->node)
        link_close(link);
    link->node = node;

    if (!link->conn) /* unlike conn_open(), this does not wait for a busd that is stopped */
        rc = conn_open_routed(link->bus->conn, &link->bus->settings, node, &link->conn);
    return rc < 0 ? rc : conn_await_attempt(link->conn, deadline_ns);
}

/* Runs on the connection's thread, or in conn_receive(). */
static void
on_response(void *context, int rc, struct conn_response *response)
{
    struct coordinator_link *link = context;
    link->rc = rc;
    link->response = response;
    tsan_release(&link->is_done);
    wait_word_wake(&link->is_done);
}

int
link_start(struct coordinator_link *link, const char *key, const struct routed_call *call)
{
    if (link->call)
        return 0;
    int rc = link->is_confirmed ? 0 : connect_to_coordinator(link, key);
    if (rc < 0)
        return rc;

    link->is_confirmed = false;
    link->lookup_ns = clock_mono_ns() + LOOKUP_INTERVAL_MS * NS_PER_MS;
    /* Relaxed: conn_start() orders it before on_response(). */
    atomic_store_explicit(&link->is_done, 0, memory_order_relaxed);

    conn_set_reader(link->conn, CONN_READER_CALLER);
    rc = conn_start(link->conn, call->api_key, call->request, on_response, link, &link->call);
    link->attempts += rc == 0;
    return rc;
}

/* Waits for the request in flight. Returns 0 if link->response is set. */
static int
await_response(struct coordinator_link *link, const char *key, int64_t deadline_ns)
{
    struct wait_set set;
    wait_init(&set);
    wait_add_seen(&set, &link->is_done, 0);

    /* Reading the response on this thread saves the wake-up of the connection's thread. */
    conn_receive(link->conn, min_i64(deadline_ns, link->lookup_ns));
    /* Acquire: pairs with wait_word_wake() in on_response(). */
    while (!atomic_load_explicit(&link->is_done, memory_order_acquire)) {
        int64_t now_ns = clock_mono_ns();
        /* A silent coordinator may have been replaced. If so, the lookup cancels the request, and
         * link_call() sends it to the new one. */
        if (now_ns >= link->lookup_ns) {
            (void)connect_to_coordinator(link, key);
            link->lookup_ns = clock_mono_ns() + LOOKUP_INTERVAL_MS * NS_PER_MS;
        }
        if (!link->call || now_ns >= deadline_ns)
            return err_set(BUS_ERR_TIMED_OUT, "the coordinator has not responded");
        wait_sleep(&set, min_i64(deadline_ns, link->lookup_ns));
    }

    tsan_acquire(&link->is_done);
    link->call = 0;
    return link->rc == 0
               ? 0
               : err_set(BUS_ERR_NETWORK_EXCEPTION, "lost the connection to the coordinator");
}

/*
 * Returns true if a request should be repeated after `rc`. An unknown topic is retriable in Kafka's
 * protocol, but it may have been deleted, and repeating would then never end.
 */
static bool
is_transient(int rc)
{
    return err_is_retriable(rc) && !err_is_in(rc, ERRS_UNKNOWN_TOPIC);
}

int
link_call(struct coordinator_link *link, const char *key, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response)
{
    do {
        int rc = link_start(link, key, call);
        if (rc == 0)
            rc = await_response(link, key, deadline_ns);
        if (rc < 0 && !is_transient(rc))
            return rc;
        if (rc < 0)
            continue;

        *response = link->response;
        link->response = NULL;
        /* After a transient error, such as NOT_COORDINATOR, the next attempt starts with a
         * lookup. */
        link->is_confirmed =
            !is_transient(conn_server_error(call->error_of((*response)->message), NULL));
        if (link->is_confirmed)
            return 0;
        conn_response_free(response);
    } while (router_pause(deadline_ns));
    return -BUS_ERR_TIMED_OUT;
}
