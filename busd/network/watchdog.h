/* SPDX-License-Identifier: Apache-2.0
 * Disconnects the Kafka clients of a broker that may have been replaced without learning of it: its
 * lease has ended, or its event loop is blocked. A client that keeps its connection waits for its
 * request to time out, and then gets the same old metadata from this broker again.
 *
 * Thread: event loop.
 */
#ifndef NETWORK_WATCHDOG_H
#define NETWORK_WATCHDOG_H

#include <stdbool.h>

struct server;
struct watchdog;

/** Starts a thread that watches the loop of `server` (borrowed). Returns 0 or a negative error. */
int watchdog_start(struct server *server, struct watchdog **watchdog);

/** Returns true briefly after the lease has ended, so that clients query another broker first. */
bool watchdog_rejects_clients(const struct watchdog *watchdog);

/** Stops the thread, and frees `*watchdog`, which may be NULL. Blocks: for that thread. */
void watchdog_stop(struct watchdog **watchdog);

#endif
