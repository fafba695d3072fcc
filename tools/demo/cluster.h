/* SPDX-License-Identifier: Apache-2.0
 * The demo run by ./quickstart cluster.
 */
#ifndef DEMO_CLUSTER_H
#define DEMO_CLUSTER_H

#include "demo/daemon.h"
#include "demo/stanzas.h"

#include <stdbool.h>

enum { DEMO_BROKERS = 3 };

/**
 * Forms a cluster of the prepared daemons, streams the input from `path` through it, and kills a
 * leader and then the controller. Returns true if every broker ends up with every record. The
 * caller stops the daemons.
 */
bool demo_cluster(
    struct demo_daemon daemons[DEMO_BROKERS], const struct stanzas *stanzas, const char *path);

#endif
