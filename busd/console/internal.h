/* SPDX-License-Identifier: Apache-2.0
 * The state of the console, and the queries between brokers. Internal to console/.
 *
 * Thread: event loop. Nothing here blocks, except as view_run() does.
 */
#ifndef CONSOLE_INTERNAL_H
#define CONSOLE_INTERNAL_H

#include "base/err.h"
#include "console/view.h"
#include "transport/transport.h"

enum {
    PEER_QUERIES_MAX = 32,        /* from all other brokers together; more are refused */
    PEER_QUERY_TIMEOUT_MS = 5000, /* for the response of another broker */
};

/** A query that this broker has sent to another one. It starts zeroed. */
struct peer_query {
    struct peer_query *prev, *next;
    struct console *console; /* NULL unless the response is outstanding */
    int32_t node;
    int64_t id;
    uint64_t connection;
    int64_t deadline_ms;
    struct task *task;
    struct buf *out;
    int rc;
    char error[ERR_TEXT_BYTES_MAX];
};

struct console {
    struct api *api;
    struct worker *worker; /* decodes records; NULL until first used */
    struct view_run *runs; /* those that have a job there */

    /* Queries to other brokers. */
    struct peer_link {
        int32_t node;
        uint64_t connection; /* 0: the slot is free */
    } links[TRANSPORT_PEERS_MAX];
    struct peer_query *calls;
    int64_t last_id;

    /* Queries from other brokers, in a ring. Only the first is being served. */
    struct transport_event queries[PEER_QUERIES_MAX];
    size_t first_query, query_count;
    struct view_run run;
    struct task task;
    int64_t pause_until_ms;
};

/** Calls view_run() with the console's worker, which it starts if the view needs it. */
int console_run_view(struct console *console, struct view_run *run, struct session *session,
    const struct peer_console_request *query, struct task *task, struct buf *out);

/**
 * Sends a query to broker `node` on behalf of `session`. The page will be appended to `out`, and
 * `task` woken. Returns VIEW_PENDING, NO_MEMORY or BROKER_NOT_AVAILABLE.
 */
int peer_query_start(struct peer_query *call, struct console *console, int32_t node,
    struct session *session, const struct peer_console_request *query, struct task *task,
    struct buf *out);

/** Returns VIEW_PENDING, or else 0, the error of the other broker, or BROKER_NOT_AVAILABLE. */
int peer_query_poll(struct peer_query *call);

/** Stops waiting for the response, if it is outstanding. */
void peer_query_cancel(struct peer_query *call);

#endif
