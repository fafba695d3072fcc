/* SPDX-License-Identifier: Apache-2.0
 * Deferred freeing of segments deleted by retention and compaction, and the removal of the
 * directories of deleted partitions.
 *
 * The kernel frees a file's pages and blocks in the system call that drops the last reference,
 * which can take a second per gigabyte. That must not happen in a reader, or in the maintenance
 * thread, which writers wait for. So a segment is hard-linked into <data>/trash before it is
 * unlinked, and the deleter thread frees it in chunks; see log_manager_empty_trash(). The directory
 * is the only state, so a crash loses nothing.
 */
#ifndef STORAGE_LOG_TRASH_H
#define STORAGE_LOG_TRASH_H

#include <stdint.h>

struct log;
struct log_manager;

enum { TRASH_TIMEOUT_MS = 60000 }; /* see log_manager.trash_timeout_ms */

/**
 * Links a segment into the trash; call it before unlinking the segment. Errors are ignored, since
 * the file is then freed when its last reference is dropped. The trash is bypassed if the space is
 * needed at once: for memory topics and on a nearly full disk. Requires log->maintenance_lock.
 * Blocks: on disk I/O.
 */
void trash_add(const struct log *log, int64_t base_offset);

/** Works like trash_add() for any file in the partition directory. */
void trash_add_file(const struct log *log, const char *name);

/** Wakes the deleter thread. Call it after the segments have been unlinked and closed. */
void trash_wake_deleter(const struct log *log);

/**
 * Removes the directory of a deleted partition from <data>/deleted. If it has entries that busd has
 * not made, deletes only busd's files, and moves the directory to <data>/stray. Returns 0, also if
 * `path` does not exist, or an error. Blocks: on disk I/O.
 */
int trash_remove_partition(const struct log_manager *manager, const char *path);

/** Works like trash_remove_partition() for a directory that cannot be moved out of <data>/topics.
 */
int trash_remove_partition_in_place(const struct log_manager *manager, const char *path);

#endif
