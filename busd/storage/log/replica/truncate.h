/* SPDX-License-Identifier: Apache-2.0
 * Truncates the files of a log.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_REPLICA_TRUNCATE_H
#define STORAGE_LOG_REPLICA_TRUNCATE_H

#include "storage/log/log_internal.h"

/* ---- functions that require both locks ------------------------------------------------------- */

/**
 * Changes the files for the truncation that the checkpoint names. Sets *active to the new active
 * segment, which the caller owns, or to NULL if the records before it are missing. Does not use the
 * segment table. Returns 0 or an error, and may be repeated.
 */
int log_truncate_files(struct log *log, struct segment **active);

#endif
