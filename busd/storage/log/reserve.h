/* SPDX-License-Identifier: Apache-2.0
 * Appends that may use the reserve of the disk; see storage/segment/space.h. Thread: any.
 */
#ifndef STORAGE_LOG_RESERVE_H
#define STORAGE_LOG_RESERVE_H

#include "storage/segment/space.h"

#include <stddef.h>

struct log;

/** Results of log_use_reserve(). */
enum log_reserve_status {
    LOG_RESERVE_UNUSED, /* the log does not lack space, or the reserve has none for the batch */
    LOG_RESERVE_USED,   /* repeat the append now */
    LOG_RESERVE_BUSY,   /* repeat it after LOG_RETRY_MS */
};

/**
 * Takes the space for one batch from the part of the reserve that `use` may have. Call it after the
 * append has failed. Beyond that part, a client's tombstones get LOG_RESERVE_BUSY for as long as a
 * compaction may free space. Blocks: to preallocate.
 */
enum log_reserve_status log_use_reserve(
    struct log *log, enum space_use use, const void *batch, size_t bytes);

#endif
