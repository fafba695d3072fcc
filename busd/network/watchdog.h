/* SPDX-License-Identifier: Apache-2.0
 * Disconnects the Kafka clients of a broker whose event loop is blocked, usually by its disk. The
 * cluster elects other leaders within seconds, but a client that still has its connection looks for
 * them only when its request times out, after 30 s or more.
 *
 * Thread: event loop.
 */
#ifndef NETWORK_WATCHDOG_H
#define NETWORK_WATCHDOG_H

struct server;
struct watchdog;

/** Starts a thread that watches the loop of `server` (borrowed). Returns 0 or a negative error. */
int watchdog_start(struct server *server, struct watchdog **watchdog);

/** Stops the thread, and frees `*watchdog`, which may be NULL. Blocks: for that thread. */
void watchdog_stop(struct watchdog **watchdog);

#endif
