/* SPDX-License-Identifier: Apache-2.0
 * Checks periodically that the Kafka listeners of the other brokers accept connections. A client
 * that cannot connect leaves no trace on any broker, so nothing else would show such a fault.
 *
 * A listener counts as blocked only if this broker has reached it, or the corresponding listener of
 * another broker, since it started. Otherwise the address may be meant for the clients alone.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef NETWORK_LISTENER_PROBE_H
#define NETWORK_LISTENER_PROBE_H

#include <stdbool.h>
#include <stdint.h>

struct listener_probes;
struct server;

/**
 * Starts the checks, whose results go to the controller of `server` (borrowed). With
 * `lacks_listener`, they include this broker: it could not open a listener for the network, which
 * it therefore does not advertise. Returns 0 or NO_MEMORY.
 */
int listener_probes_open(
    struct server *server, bool lacks_listener, struct listener_probes **probes);

/**
 * Returns 0, or NETWORK_EXCEPTION with the address and the cause if a listener of that broker is
 * blocked. `probes` may be NULL.
 */
int listener_probes_check(const struct listener_probes *probes, int32_t node);

/** Stops the checks, and frees `*probes`, which may be NULL. */
void listener_probes_close(struct listener_probes **probes);

#endif
