/* SPDX-License-Identifier: Apache-2.0
 * Follows the role and the assignment of a partition of __consumer_offsets.
 * Private to coordinator/state_log.
 */
#ifndef COORDINATOR_STATE_LOG_FAILOVER_H
#define COORDINATOR_STATE_LOG_FAILOVER_H

#include "coordinator/state_log/state_log_internal.h"

/**
 * Returns 0 if this broker may act as the partition's coordinator now, COORDINATOR_LOAD_IN_PROGRESS
 * if it has been elected but has yet to take that role, or else NOT_COORDINATOR.
 */
int state_log_check_leader(const struct state_log_partition *partition);

/**
 * Follows a replicated partition's role: gives up its names, replays committed records, or makes
 * it ready. Blocks on disk I/O.
 */
void state_log_follow_role(struct state_log_partition *partition);

/**
 * Gives up the names of a partition that has become unreplicated, to load them again. If it has
 * moved to other brokers, also forgets its records and releases the log, which is about to be
 * deleted.
 */
void state_log_follow_assignment(struct state_log_partition *partition);

/**
 * Stops serving a partition until it is loaded again, and fails its jobs with NOT_COORDINATOR.
 * Batches that were appended may still be committed. They are then replayed like any other.
 */
void state_log_resign(struct state_log_partition *partition);

#endif
