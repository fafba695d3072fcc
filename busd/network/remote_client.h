/* SPDX-License-Identifier: Apache-2.0
 * The identity of a client across a tunnel: the origin describes it by names, and the serving
 * broker builds a session from that description. It travels in messages of its own, so nothing that
 * the client sends can change it. Internal to network/.
 *
 * Thread: event loop.
 */
#ifndef NETWORK_REMOTE_CLIENT_H
#define NETWORK_REMOTE_CLIENT_H

#include "api/request/session.h"
#include "metadata/record.h"
#include "protocol/messages.h"

struct connection;
struct server;

/* ---- at the origin --------------------------------------------------------------------------- */

/**
 * Fills in a zeroed `message`, except for its id. The caller frees message->groups; the other
 * strings belong to the connection. Returns 0 or NO_MEMORY. Blocks: to look up the names of the
 * user and the groups.
 */
int remote_client_describe(struct connection *connection, struct peer_tunnel_open *message);

/** Storage for the entries of a PeerTunnelBrokers. */
struct broker_list {
    struct broker_address addresses[CLUSTER_NODES_MAX];
    struct peer_tunnel_brokers_broker entries[CLUSTER_NODES_MAX];
};

/** Lists the addresses that this broker advertises to a Kafka client. Points into `list`. */
void remote_client_list_brokers(
    struct connection *connection, struct broker_list *list, struct peer_tunnel_brokers *message);

/**
 * Records that the serving broker has authenticated the client. Returns like
 * connection_complete_login().
 */
int remote_client_note_login(struct connection *connection, const char *account);

/* ---- at the serving broker ------------------------------------------------------------------- */

/**
 * Opens a connection on `fd` for a client of broker `node`. Takes ownership of `fd`, even on
 * failure. Returns 0, INVALID_REQUEST or an error of connection_open().
 */
int remote_client_accept(struct server *server, int32_t node,
    const struct peer_tunnel_open *message, int fd, struct connection **connection);

/** Replaces the addresses to advertise to the client. Returns 0, INVALID_REQUEST or NO_MEMORY. */
int remote_client_set_brokers(
    struct connection *connection, const struct peer_tunnel_brokers *message);

#endif
