/* SPDX-License-Identifier: Apache-2.0
 * The Kafka door: TCP listeners for clients that speak Kafka's protocol, from this machine and,
 * when it is so configured, from others.
 *
 * Thread: the loop.
 */
#ifndef NETWORK_TCP_LISTENER_H
#define NETWORK_TCP_LISTENER_H

#include "network/server.h"

struct tcp_listener;

/**
 * Listens where the settings `listeners` say, for connections in `hall`, which lives longer. An
 * address that cannot be had is told in the trace and left out. INVALID_CONFIG: a listener that
 * must not be opened as it is configured. Gives `*door`. Blocks: for the resolver, when a listener
 * has a name.
 */
int tcp_listener_open(struct server *server, struct tcp_listener **listener);

/** Reads the certificates again, for connections to come; what went wrong is told in the trace. */
void tcp_listener_reload(struct tcp_listener *listener);

/** Takes in no new connections. */
void tcp_listener_quiesce(struct tcp_listener *listener);

/** Closes the listeners, frees; the connections are gone already. NULL inside is fine. */
void tcp_listener_close(struct tcp_listener **listener);

/** Where it listens: "127.0.0.1:9092,[::1]:9092"; "" is nowhere. Borrowed. */
const char *tcp_listener_addresses(const struct tcp_listener *listener);

#endif
