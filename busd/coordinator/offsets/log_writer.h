/* SPDX-License-Identifier: Apache-2.0
 * Appends to the partitions of __consumer_offsets, and replays them.
 * Private to coordinator/offsets.
 */
#ifndef COORDINATOR_OFFSETS_LOG_WRITER_H
#define COORDINATOR_OFFSETS_LOG_WRITER_H

#include "coordinator/offsets/offsets_internal.h"

/** Returns the metadata of a partition (borrowed), or NULL if its topic was just deleted. */
const struct partition_info *offsets_partition_info(const struct offsets_partition *partition);

/** Allocates the partitions of the topic, none of them ready yet. Returns 0 or NO_MEMORY. */
int offsets_partitions_open(struct offsets *offsets, const struct topic_image *topic);

/** Closes the logs and fails all remaining jobs with `rc`. */
void offsets_partitions_close(struct offsets *offsets, int rc);

/**
 * Performs the pending work of a partition. If it is not ready, opens its log and replays it from
 * `applied`, which blocks on disk I/O and is retried later if it fails.
 */
void offsets_partition_run(struct offsets_partition *partition);

/**
 * Appends the queued jobs after a topic was deleted, without notifying their waiters. See
 * offsets_has_unflushed_tombstones().
 */
void offsets_partition_append_tombstones(struct offsets_partition *partition);

/**
 * Appends and flushes the queued jobs, applies them, and notifies their waiters. Blocks on disk
 * I/O.
 */
void offsets_partition_drain(struct offsets_partition *partition);

/** Returns when offsets_partition_run() is next due, or -1 if never. */
int64_t offsets_partition_deadline_ms(const struct offsets_partition *partition);

/** Returns the maximum batch size of a ready partition. */
size_t offsets_partition_bytes_max(const struct offsets_partition *partition);

/** Returns true if no more tombstones should be added to the job. */
bool offsets_job_is_full(const struct offsets_job *job);

/** Queues a job. Its partition takes ownership. */
void offsets_job_queue(struct offsets_job *job);

/** Fails the jobs of a partition, whether they are queued or appended, with `rc`. */
void offsets_partition_fail_jobs(struct offsets_partition *partition, int rc);

enum { OFFSETS_AWAITS_REPAIR = 1 };

/**
 * Applies the records from `applied` up to `end_offset` to the cache. The log must be open. Returns
 * 0, OFFSETS_AWAITS_REPAIR if it has stopped at a corrupt batch that another replica may have, or a
 * negative error. Blocks on disk I/O.
 */
int offsets_partition_replay(struct offsets_partition *partition, int64_t end_offset);

/** Releases the log of a partition, if it is open. */
void offsets_partition_close_log(struct offsets_partition *partition);

#endif
