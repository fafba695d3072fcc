/* SPDX-License-Identifier: Apache-2.0
 * Follows the role and the assignment of a partition of __consumer_offsets.
 * Private to coordinator/offsets.
 */
#ifndef COORDINATOR_OFFSETS_FAILOVER_H
#define COORDINATOR_OFFSETS_FAILOVER_H

#include "coordinator/offsets/offsets_internal.h"

/** Returns 0 if this broker may act as the partition's coordinator now, or else NOT_COORDINATOR. */
int offsets_check_leader(const struct offsets_partition *partition);

/**
 * Follows a replicated partition's role: gives up its groups, replays committed records, or makes
 * it ready. Blocks on disk I/O.
 */
void offsets_follow_role(struct offsets_partition *partition);

/**
 * Gives up the groups of a partition that has become unreplicated, to load them again. If it has
 * moved to other brokers, also forgets its offsets and releases the log, which is about to be
 * deleted.
 */
void offsets_follow_assignment(struct offsets_partition *partition);

#endif
