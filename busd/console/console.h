/* SPDX-License-Identifier: Apache-2.0
 * The web console: its files, and the JSON endpoints under /api/.
 *
 * The page asks only the broker that has served it. That broker passes a query that concerns
 * another one on, over the tunnel channel and with the client's identity. So every broker of a
 * cluster has a console, even if it has no HTTP listener.
 *
 * Thread: event loop.
 */
#ifndef CONSOLE_CONSOLE_H
#define CONSOLE_CONSOLE_H

#include <stdbool.h>

struct api;
struct console;
struct http_request;
struct transport_event;

/** Creates a console, without threads. `api` must outlive it. Returns 0 or NO_MEMORY. */
int console_open(struct api *api, struct console **console);

/**
 * Frees `*console`, which may be NULL. Its HTTP requests must have ended. Blocks: for its thread.
 */
void console_close(struct console **console);

/** Implements server_options.take_event. `context` is the console. */
bool console_take_event(void *context, struct transport_event *event);

/** Handles /api/VIEW. r->context is the console. */
int console_serve_view(struct http_request *r);

/** Handles / and /console/FILE. */
int console_serve_file(struct http_request *r);

#endif
