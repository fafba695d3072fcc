/* SPDX-License-Identifier: Apache-2.0
 * The background flush of a log, and what follows a failed flush.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_FLUSH_H
#define STORAGE_LOG_FLUSH_H

#include "storage/log/log_internal.h"

/** Unmaps busd's own segment mappings, except those in use by a flush. Requires log->mutex. */
void generation_unmap_segments(struct generation *generation);

/** Stops all appends after a failed flush, because no later flush could prove durability. */
void log_set_offline(struct log *log);

/** Flushes the log, and sets *advanced if *checkpoint needs to be saved. Returns 0 or an error. */
int log_background_flush(struct log *log, struct log_checkpoint *checkpoint, bool *advanced);

#endif
