/* SPDX-License-Identifier: Apache-2.0
 * Loads the partitions of __consumer_offsets, and appends to them.
 * Private to coordinator/state_log.
 */
#ifndef COORDINATOR_STATE_LOG_LOG_WRITER_H
#define COORDINATOR_STATE_LOG_LOG_WRITER_H

#include "coordinator/state_log/state_log_internal.h"

/** Returns the metadata of a partition (borrowed), or NULL if its topic was just deleted. */
const struct partition_info *state_log_partition_info(const struct state_log_partition *partition);

/** Allocates the partitions of the topic, none of them ready yet. Returns 0 or NO_MEMORY. */
int state_log_partitions_open(struct state_log *log, const struct topic_image *topic);

/** Closes the logs and fails all remaining jobs with `rc`. */
void state_log_partitions_close(struct state_log *log, int rc);

/**
 * Performs the pending work of a partition. If it is not ready, opens its log and replays it from
 * `applied`, which blocks on disk I/O and is retried later if it fails.
 */
void state_log_partition_run(struct state_log_partition *partition);

/**
 * Appends and flushes the queued jobs, applies them, and runs their callbacks. Blocks on disk
 * I/O.
 */
void state_log_partition_drain(struct state_log_partition *partition);

/** Returns when state_log_partition_run() is next due, or -1 if never. */
int64_t state_log_partition_deadline_ms(const struct state_log_partition *partition);

/** Fails the jobs of a partition, whether they are queued or appended, with `rc`. */
void state_log_partition_fail_jobs(struct state_log_partition *partition, int rc);

/** Releases the log of a partition, if it is open. */
void state_log_partition_close_log(struct state_log_partition *partition);

#endif
