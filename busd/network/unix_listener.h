/* SPDX-License-Identifier: Apache-2.0
 * The Unix door: a socket for local processes, whom the kernel vouches for, and who may get file
 * descriptors with their answers.
 *
 * Thread: the loop.
 */
#ifndef NETWORK_UNIX_LISTENER_H
#define NETWORK_UNIX_LISTENER_H

#include "network/server.h"

struct unix_listener;

/**
 * Listens at `path`, for connections in `hall`; both live longer. A socket file that nobody answers
 * at is replaced. Failures: SYSTEM with EADDRINUSE (somebody listens there), PERMISSION,
 * INVALID_ARGUMENT. Gives `*door`.
 */
int unix_listener_open(struct server *server, const char *path, struct unix_listener **listener);

/** Takes in no new connections. */
void unix_listener_quiesce(struct unix_listener *listener);

/** Removes the socket file, frees. NULL inside is fine. */
void unix_listener_close(struct unix_listener **listener);

#endif
