/* SPDX-License-Identifier: Apache-2.0
 * The sockets of cluster.listener. A name stands for all addresses of this machine, present and
 * future, so the listener needs no name service. A socket that cannot be opened is tried again.
 *
 * Thread: peer, or any while that does not run.
 */
#ifndef TRANSPORT_LISTENER_H
#define TRANSPORT_LISTENER_H

#include "transport/transport.h"

#include <nng/nng.h>

struct peer_listener;

/** Creates transport->listener, without sockets. Returns 0 or NO_MEMORY. */
int peer_listener_new(struct transport *transport, const struct transport_address *address);

/**
 * Opens the sockets that are not open, and updates the result of transport_check_listener(), which
 * it returns. Sets transport->self.port if that is 0.
 */
int peer_listener_open(struct peer_listener *listener);

/**
 * Passes the accepted streams to `add`, which takes ownership, and calls peer_listener_open() if
 * `check_ms` have passed since the last time. Returns when to run it again.
 */
int64_t peer_listener_run(struct peer_listener *listener, int64_t now_ms, int64_t check_ms,
    void (*add)(struct transport *transport, nng_stream *stream));

/** Closes the sockets and frees `listener`, which may be NULL. Blocks: for nng. */
void peer_listener_free(struct peer_listener *listener);

#endif
