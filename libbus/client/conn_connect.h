/* SPDX-License-Identifier: Apache-2.0
 * Making a connection: the socket, and the first exchange that tells which APIs busd has.
 */
#ifndef CLIENT_CONN_CONNECT_H
#define CLIENT_CONN_CONNECT_H

#include "client/settings.h"
#include "protocol/apis.h"

enum { CONN_APIS_MAX = 64 };

/** The version to use for each row of api_table; -1: busd does not have the API. */
struct negotiated_versions {
    int16_t version[CONN_APIS_MAX];
};

/**
 * Connects to the socket. Returns the fd, nonblocking, owned by the caller, or DAEMON_UNAVAILABLE,
 * PERMISSION (each naming the remedy), TIMED_OUT or SYSTEM. Blocks: until `deadline_ns`.
 */
int conn_open_socket(const char *path, int64_t deadline_ns);

/**
 * Asks for the versions on a fresh connection. Returns 0 or a failure. `abort_fd` (-1: none)
 * becoming readable ends it early. Blocks: until `deadline_ns`.
 */
int conn_negotiate_versions(int fd, const char *client_id, int abort_fd, int64_t deadline_ns,
    struct negotiated_versions *versions);

#endif
