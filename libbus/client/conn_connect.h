/* SPDX-License-Identifier: Apache-2.0
 * Establishing a connection: opening the socket and negotiating API versions.
 */
#ifndef CLIENT_CONN_CONNECT_H
#define CLIENT_CONN_CONNECT_H

#include "client/settings.h"
#include "protocol/apis.h"

enum { CONN_APIS_MAX = 64 };

/** The version to use for each entry of api_table, or -1 if busd does not support the API. */
struct negotiated_versions {
    int16_t version[CONN_APIS_MAX];
};

/**
 * Connects to the socket. Returns a nonblocking fd that the caller owns, or fails with
 * DAEMON_UNAVAILABLE or PERMISSION (both with a hint), TIMED_OUT or SYSTEM. Blocks: until
 * `deadline_ns`.
 */
int conn_open_socket(const char *path, int64_t deadline_ns);

/**
 * Performs the ApiVersions exchange on a new connection. Gives up early if `abort_fd` (-1 for none)
 * becomes readable. Returns 0 or an error. Blocks: until `deadline_ns`.
 */
int conn_negotiate_versions(int fd, const char *client_id, int abort_fd, int64_t deadline_ns,
    struct negotiated_versions *versions);

#endif
