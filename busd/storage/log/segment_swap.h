/* SPDX-License-Identifier: Apache-2.0
 * Replaces segments with their compacted copy.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_SEGMENT_SWAP_H
#define STORAGE_LOG_SEGMENT_SWAP_H

#include "storage/log/log_internal.h"

/** Loads the cleaner-checkpoint file. Returns 0 or an error. Requires both locks. */
int cleaner_state_load(struct log *log);

/**
 * Completes a swap that a crash interrupted and deletes temporary files. Returns 0 or an error.
 * Requires both locks.
 */
int segment_swap_recover(struct log *log);

/** Saves the cleaner-checkpoint file. Returns 0 or an error. Requires log->maintenance_lock. */
int cleaner_state_save(struct log *log);

/** Works like cleaner_state_save(), with a rewritten offset that is not yet in the log. */
int cleaner_state_save_rewritten(struct log *log, int64_t rewritten_offset);

/**
 * Replaces the sources of the job's current group with the new segment. Returns 0 or an error.
 * Requires log->maintenance_lock.
 */
int segment_swap_install(struct log *log, struct cleaner_job *job);

/** Cancels a log's job and detaches it from the log, before a close or a truncation. Thread: any.
 */
void compaction_detach(struct log *log);

/** Deletes a new segment that will not be installed. Requires log->maintenance_lock. */
void segment_swap_discard(struct log *log);

/**
 * Finishes a swap whose new segment is in place by deleting the segments that it replaces. Returns
 * 0, also if no swap is pending, or an error; the next call then retries. Requires
 * log->maintenance_lock.
 */
int segment_swap_finish(struct log *log);

/** Returns the initial log->cleaner, or NULL if out of memory. */
struct cleaner_state *cleaner_state_new(void);

/** Completes the loaded state once recovery has found the end of the log. Requires log->mutex. */
void cleaner_state_finish_load(struct log *log);

/**
 * Durably lowers the cleaner's offsets to `offset`, because the records that will take the place of
 * the removed ones have not been compacted. Returns 0 or an error. Requires log->mutex.
 */
int cleaner_state_truncate(struct log *log, int64_t offset);

/**
 * Returns 0, or KAFKA_STORAGE_ERROR if a committed swap has failed. Requires log->maintenance_lock.
 */
int segment_swap_check_failure(const struct log *log);

#endif
