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

/** Forgets the arrivals of records that the log no longer has. Requires log->mutex. */
void log_trim_arrivals(struct log *log);

#endif
