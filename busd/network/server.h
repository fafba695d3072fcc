/* SPDX-License-Identifier: Apache-2.0
 * The server: the state that all listeners share, namely the connections, their common limits,
 * their scheduling and the rate limit on log lines about them. Open the server before the listeners
 * and close it after them.
 *
 * Thread: event loop.
 */
#ifndef NETWORK_SERVER_H
#define NETWORK_SERVER_H

#include <stdbool.h>
#include <stdint.h>

struct api;
struct controller;
struct limit_visitor;
struct server;
struct task_queue;
struct loop;
struct settings;
struct transport_event;

/** The server's dependencies; all are borrowed and must outlive it. */
struct server_options {
    struct loop *loop;
    struct api *api;
    const struct settings *settings; /* effective broker settings */
    struct controller *controller;   /* tunnels use its transport, if it has one; may be NULL */
    struct task_queue *tasks;        /* for tunnels and TLS */
    bool is_system;        /* the Unix socket admits only the groups of the system service */
    int64_t inherited_fds; /* in flight before the start; the kernel counts them against busd */
    /* Required with a transport. Sees each event of the tunnel channel first, and returns true if
     * it has taken the event over. */
    bool (*take_event)(void *context, struct transport_event *event);
    void *context;
};

/** Creates a server without connections in `*server`. Returns 0 or a negative error. */
int server_open(const struct server_options *options, struct server **server);

/** Stops handling new requests; pending responses are still sent. */
void server_quiesce(struct server *server);

/** Returns true if any response is waiting to be sent, or is waiting only for a flush. */
bool server_busy(const struct server *server);

/**
 * Flushes the records that were acknowledged before their flush, and notifies their producers; see
 * api/data/early_acks.h. The event loop must not run again before server_close(), because the
 * notice covers no later append. Blocks: for disk I/O.
 */
void server_send_stop_notices(struct server *server);

/** Closes all connections and frees the server. `*server` may be NULL. */
void server_close(struct server **server);

/** Returns the number of open connections. */
int server_connection_count(const struct server *server);

/** Applies changed settings. */
void server_configure(struct server *server);

/** Reports the use of the limits on connections and on what they hold. */
void server_report_limits(struct server *server, const struct limit_visitor *visitor);

/** Returns true if a client can open a tunnel to a broker now. */
bool server_can_tunnel(const struct server *server, int32_t node);

#endif
