/* SPDX-License-Identifier: Apache-2.0
 * Durable replacement of small files.
 */
#ifndef BASE_FILE_H
#define BASE_FILE_H

#include <stddef.h>

/** What file_replace() flushes to stable storage. */
enum file_sync {
    FILE_SYNC_NONE,    /* in memory, or if a power loss may destroy the file */
    FILE_SYNC_CONTENT, /* the caller flushes the directory; a failure leaves the old file */
    FILE_SYNC_ALL,     /* the content and the directory entry */
};

/**
 * Atomically replaces or creates the file `path`, with mode 0600: writes "<path>.new" and renames
 * it. After a crash the file has either its old or its new content. Returns 0 or a failure. If only
 * the flush of the directory failed, the new content is visible but may not survive a power loss.
 * No other user may be able to write to the directory; see base/trusted_path.h.
 * Thread: any, one at a time for each path. Blocks: for the disk.
 */
int file_replace(const char *path, const void *content, size_t bytes, enum file_sync sync);

/** Flushes a directory, so that its entries survive a power loss. Returns 0 or a failure. */
int file_sync_dir(const char *path);

/** Flushes the directory that contains `path`. Returns 0 or a failure. */
int file_sync_parent(const char *path);

#endif
