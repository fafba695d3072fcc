/* SPDX-License-Identifier: Apache-2.0
 * The outbound connections: when, and at which address, each of the other brokers is dialed.
 *
 * Keys are pinned, so any address is safe to try. The targets for a broker are all addresses of its
 * name, the address from which it has last connected, and the bootstrap servers. Each dial takes
 * the next of them, until one works.
 *
 * Thread: peer.
 */
#ifndef TRANSPORT_DIALER_H
#define TRANSPORT_DIALER_H

#include "transport/transport.h"

struct dialer;
struct peer_connection;
struct peer_hello;
struct peer_hello_announcement;

/** Creates transport->dialer. Returns 0 or NO_MEMORY. Thread: any, before the start. */
int dialer_new(struct transport *transport, const struct transport_options *options);

/** Frees `dialer`, which may be NULL. Thread: any, once the peer thread has ended. */
void dialer_free(struct dialer *dialer);

/**
 * Replaces the ids of the brokers that may come and go, at most TRANSPORT_PEERS_MAX. A failure to
 * reach one of them is logged once, and not as a warning. Thread: any.
 */
void dialer_set_optional(struct transport *transport, const int32_t *nodes, size_t count);

/** Follows the list of members, and dials where that is due. Returns when to run it again. */
int64_t dialer_run(struct dialer *dialer, int64_t now_ms);

/**
 * Records the addresses in the valid Hello of a member, and dials those brokers at once. The caller
 * holds no lock.
 */
void dialer_on_hello(struct dialer *dialer, const struct peer_connection *connection,
    const struct peer_hello *hello);

/**
 * Schedules the successor of an outbound connection that has closed, whose lock the caller holds.
 * After the failure of a round over all targets, returns the most informative reason (borrowed
 * until the next call); otherwise NULL.
 */
const char *dialer_on_closed(
    struct dialer *dialer, const struct peer_connection *connection, int64_t now_ms);

/**
 * Stores the addresses that the connected brokers have announced, for Hello, and returns their
 * number. They borrow from `dialer` until its next change.
 */
int32_t dialer_get_announcements(
    const struct dialer *dialer, struct peer_hello_announcement *announcements);

#endif
