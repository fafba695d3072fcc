/* SPDX-License-Identifier: Apache-2.0
 * The part of the cluster demo that ./quickstart cluster --keep adds: traffic for the web console.
 */
#ifndef DEMO_TRAFFIC_H
#define DEMO_TRAFFIC_H

#include "demo/cluster.h"

/**
 * Runs producers and consumer groups on the brokers, which must be running, and prints the
 * addresses of the consoles. Restarts a broker that the user has killed. Returns true when a signal
 * is caught, or prints an error and returns false. The caller stops the daemons.
 */
bool demo_traffic(struct demo_daemon daemons[DEMO_BROKERS], const struct stanzas *stanzas);

#endif
