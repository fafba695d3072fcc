/* SPDX-License-Identifier: Apache-2.0
 * Tunnels: client connections that one broker (the origin) accepts and another one serves. Internal
 * to network/.
 *
 *     client -- socket -- origin == transport == serving broker -- socket pair -- connection
 *
 * Each end of a tunnel copies bytes between a socket and the transport. On the serving broker, that
 * socket leads to an ordinary connection, so limits, pipelining and disconnects work as for any
 * other client.
 *
 * Thread: event loop. Nothing here blocks.
 */
#ifndef NETWORK_TUNNEL_H
#define NETWORK_TUNNEL_H

#include <stdbool.h>
#include <stdint.h>

struct connection;
struct server;
struct tunnel;
struct tunnels;

/** Starts serving the tunnel channel of the server's transport. Returns 0 or NO_MEMORY. */
int tunnels_open(struct server *server, struct tunnels **tunnels);

/** Ends all tunnels, just before their connections are freed. `*tunnels` may be NULL. */
void tunnels_close(struct tunnels **tunnels);

/**
 * Checks that a tunnel to a broker can be opened now. Returns 0 or BROKER_NOT_AVAILABLE. `tunnels`
 * is NULL on a single broker.
 */
int tunnels_check_broker(const struct tunnels *tunnels, int32_t node);

/**
 * Opens a tunnel for a connection that has no request in progress, and sets connection->tunnel.
 * The tunnel takes over the stream, the polling and any buffered input. When it ends, it marks the
 * connection as closing and calls connection_update(). Returns 0 or a negative error.
 */
int tunnel_start(struct connection *connection, int32_t node);

/** Handles poll events (enum loop_ready) of the socket. May free the tunnel and its connection. */
void tunnel_on_ready(struct tunnel *tunnel, unsigned what);

/** Detects a client that has stopped reading or has disconnected. Frees nothing during the call. */
void tunnel_check_timeouts(struct tunnel *tunnel, int64_t now_ms);

/** Returns true if the tunnel holds responses that it has yet to pass on. */
bool tunnel_is_busy(const struct tunnel *tunnel);

/** Separates the tunnel from its connection, which is being freed. */
void tunnel_detach(struct tunnel *tunnel);

#endif
