/* SPDX-License-Identifier: Apache-2.0
 * Printing reassignments and waiting for them, for the commands that move replicas.
 */
#ifndef BUSCTL_CLI_MOVES_H
#define BUSCTL_CLI_MOVES_H

#include "busctl/cli/context.h"

#include <bus/cluster.h>

/** Returns the number of moves in a snapshot. */
size_t moves_count(const struct bus_moves *moves);

/** Prints the moves and their effect on the brokers. Returns an exit code. */
int moves_print(struct ctl *ctl, const struct bus_moves *moves);

/**
 * Waits with a progress bar until the moves that bus_cluster_rebalance() has started for `topic`
 * (NULL: all) and `factor` have ended. Fails on a signal, or if the action `plan` then still finds
 * moves, as it does after a cancellation. Returns an exit code.
 */
int moves_wait(struct ctl *ctl, struct bus *bus, const struct bus_moves *started,
    enum bus_rebalance_action plan, const char *topic, int32_t factor);

#endif
