/* SPDX-License-Identifier: Apache-2.0
 * The directory of a new log. The event loop creates it and the first segment without a flush.
 * Nothing depends on their entries before the log's first flush or checkpoint, so those flush them.
 * Private to busd/storage.
 */
#ifndef STORAGE_LOG_DIRECTORY_H
#define STORAGE_LOG_DIRECTORY_H

#include "storage/log/log_internal.h"

/** Records that the entries may not be on stable storage. Call it only while opening the log. */
void log_mark_directory_new(struct log *log);

/**
 * Flushes the entries if log_has_new_directory(). Returns 0 or an error. Needs no lock. Blocks: on
 * disk I/O.
 */
int log_flush_directory(struct log *log);

#endif
