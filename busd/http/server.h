/* SPDX-License-Identifier: Apache-2.0
 * The HTTP server at http.listener. It has its own limits on connections, memory and time on the
 * event loop, so its clients take nothing from producers and consumers.
 *
 * Thread: event loop.
 */
#ifndef HTTP_SERVER_H
#define HTTP_SERVER_H

#include <stdbool.h>

struct api;
struct http_route;
struct http_server;
struct loop;

/** The server's dependencies; all are borrowed and must outlive it. */
struct http_server_options {
    struct loop *loop;
    struct api *api;
    const struct http_route *routes;
    void *context;  /* for the handlers */
    bool is_system; /* only the groups of the system service need no login */
};

struct settings;

/**
 * Checks that http.listener is empty or safe to serve, and that its certificate loads. It must pass
 * before http_server_open(). Returns 0, INVALID_CONFIG or a system error. Blocks: for the disk.
 */
int http_server_check_config(const struct settings *settings);

/**
 * Starts listening, or logs a warning if the address cannot be bound. Sets `*server` to NULL if
 * http.listener is empty. Returns 0, INVALID_CONFIG or a system error. Blocks: to read
 * certificates.
 */
int http_server_open(const struct http_server_options *options, struct http_server **server);

/** Returns 0, or SYSTEM with the cause if the listener cannot accept. `server` may be NULL. */
int http_server_check(const struct http_server *server);

/** Closes all connections and frees the server. `*server` may be NULL. */
void http_server_close(struct http_server **server);

/** Reads the certificates again, and logs a failure. `server` may be NULL. Blocks: for the disk. */
void http_server_reload(struct http_server *server);

#endif
