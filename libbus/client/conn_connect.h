/* SPDX-License-Identifier: Apache-2.0
 * Establishing a connection: opening the socket and negotiating API versions.
 */
#ifndef CLIENT_CONN_CONNECT_H
#define CLIENT_CONN_CONNECT_H

#include "client/settings.h"
#include "protocol/apis.h"

enum { CONN_APIS_MAX = 96 };

/** The version to use for each entry of api_table, or -1 if busd does not support the API. */
struct negotiated_versions {
    int16_t version[CONN_APIS_MAX];
};

/**
 * Connects to the socket. Returns a nonblocking fd that the caller owns, or fails with
 * DAEMON_UNAVAILABLE or PERMISSION (both with a hint), WRONG_STATE (its sandbox has ended),
 * TIMED_OUT or SYSTEM. Blocks: until `deadline_ns`.
 */
int conn_open_socket(const char *path, int64_t deadline_ns);

struct handshake {
    /* Set by the caller. */
    const char *client_id;
    int32_t node;        /* the broker to reach; -1: the local one */
    int abort_fd;        /* the handshake gives up when this becomes readable; -1: none */
    int64_t deadline_ns; /* CLOCK_MONOTONIC */
    /* The results. */
    struct negotiated_versions versions; /* of the broker that serves the connection */
    int32_t local_node;
    bool is_cluster;
    bool is_forwarded;
    uint64_t identity; /* see conn_identity() */
};

/**
 * Performs the ApiVersions exchange on a new connection, and routes it if `node` is another broker.
 * Through a forwarded socket, it then requests the cluster id. Returns 0 or an error, such as
 * BROKER_NOT_AVAILABLE. Blocks: until the deadline.
 */
int conn_handshake(int fd, struct handshake *handshake);

#endif
