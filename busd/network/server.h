/* SPDX-License-Identifier: Apache-2.0
 * What all doors share: the clients that came in, what they may have together, their turns, and the
 * lines about them in the trace. Doors are opened behind the hall and closed before it.
 *
 * Thread: the loop.
 */
#ifndef NETWORK_SERVER_H
#define NETWORK_SERVER_H

#include <stdbool.h>

struct api;
struct server;
struct loop;
struct settings;

/** What the hall needs; all borrowed, and living longer than it. */
struct server_options {
    struct loop *loop;
    struct api *api;
    const struct settings *settings; /* busd's in force */
};

/** A hall without clients. Gives `*hall`. 0 or a failure. */
int server_open(const struct server_options *options, struct server **server);

/** Takes in no new requests; answers still go out. */
void server_quiesce(struct server *server);

/** Whether answers wait for being sent, or for a flush only. */
bool server_busy(const struct server *server);

/** Ends the connections and frees. NULL inside is fine. */
void server_close(struct server **server);

/** How many are connected. */
int server_connection_count(const struct server *server);

/** Takes changed settings into use. */
void server_configure(struct server *server);

#endif
