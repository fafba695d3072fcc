/* SPDX-License-Identifier: Apache-2.0
 * Keeps log->arrivals, from which the age of every record follows.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_AGE_H
#define STORAGE_LOG_AGE_H

#include "storage/log/log_internal.h"

/** Returns the arrivals of a checkpoint, or none if they are invalid or from another clock. */
struct arrivals log_saved_arrivals(
    const struct log_manager *manager, const struct log_checkpoint *checkpoint);

/** Records that the records below log->end_offset have arrived by now. Requires log->mutex. */
void log_record_arrivals(struct log *log);

/** Returns the milliseconds since a time of the age clock, or 0 if that is not in the past. */
int64_t log_age_since(const struct log_manager *manager, int64_t time_ms);

/** Forgets the arrivals of records that the log no longer has. Requires log->mutex. */
void log_trim_arrivals(struct log *log);

/**
 * Dates the records of a restored log by the ages that they had at the backup, if its directory has
 * those. Call it after the checkpoint is loaded. Returns 1 if there is such a file, 0 if there is
 * none, or an error. Requires log->mutex. Blocks: on disk I/O.
 */
int log_load_restored_ages(struct log *log);

/** Deletes that file. Call it once a checkpoint has the arrivals. A failure is only logged. */
void log_remove_restored_ages(const struct log *log);

#endif
