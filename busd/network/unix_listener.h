/* SPDX-License-Identifier: Apache-2.0
 * The Unix listener: accepts local processes. The kernel identifies them, and their responses may
 * carry file descriptors.
 *
 * Thread: event loop.
 */
#ifndef NETWORK_UNIX_LISTENER_H
#define NETWORK_UNIX_LISTENER_H

struct server;
struct unix_listener;

/**
 * Listens on `path` and stores the listener in `*listener`; `server` and `path` must outlive it. A
 * stale socket file is replaced. Returns 0, SYSTEM with EADDRINUSE if another process is listening
 * there, PERMISSION or INVALID_ARGUMENT.
 */
int unix_listener_open(struct server *server, const char *path, struct unix_listener **listener);

/** Removes a stale socket file at `path`. Fails as unix_listener_open() would if it is in use. */
int unix_listener_prepare(const char *path);

/** Stops accepting connections. */
void unix_listener_quiesce(struct unix_listener *listener);

/** Removes the socket file and frees the listener. `*listener` may be NULL. */
void unix_listener_close(struct unix_listener **listener);

#endif
