/* SPDX-License-Identifier: Apache-2.0
 * Group commit without the daemon: one of the writers that wait for a flush performs it for all.
 *
 * The flush lock only saves work: concurrent flushes are correct, because each one raises the
 * durable offset to a tail that it read before its own fdatasync(). A holder that is stopped or
 * slow is therefore not evicted. Another thread takes the lock over and flushes too.
 *
 * Writers cannot open the directory of a log, so they wait for busd to flush that of a new one. If
 * busd does not, they flush the whole file system.
 */
#ifndef SHM_FLUSH_H
#define SHM_FLUSH_H

#include "shm/partition.h"

/** The range of `control.flush_timeout_ms`. Other values count as the nearest limit. */
enum { FLUSH_TIMEOUT_MS_MIN = 50, FLUSH_TIMEOUT_MS_MAX = 1000 };

/** Statuses of shm_flush(). */
enum flush_status {
    FLUSH_DONE = 0,
    FLUSH_TIMED_OUT = 1,
    FLUSH_FENCED = 2, /* the shm generation ended first: reattach and flush again */
};

/**
 * Waits until every offset below `offset` is on stable storage. Either another writer's flush
 * covers it, or this thread takes the flush lock and calls fdatasync() on each segment from the
 * durable offset to the tail. Takes the lock over from a holder that exceeds the flush timeout.
 * Returns immediately for a memory topic.
 *
 * A failed flush cannot be retried, because the kernel may have dropped the dirty pages. The
 * partition goes OFFLINE, and all waiters get -BUS_ERR_KAFKA_STORAGE_ERROR. Errors of the mapping's
 * source are also returned. The mapping must be writable. Thread: one at a time per mapping.
 * Blocks: until `deadline_ns`.
 */
int shm_flush(struct shm_partition *mapping, int64_t offset, int64_t deadline_ns);

/**
 * Works like shm_flush(), but takes the flush lock over at once, for busd, whose thread also serves
 * other partitions. Never returns FLUSH_TIMED_OUT. Blocks: only on disk I/O and the mapping's
 * source.
 */
int shm_flush_nowait(struct shm_partition *mapping, int64_t offset);

/** Returns true until shm_set_directory_durable() has been called for a new log. */
bool shm_has_new_directory(const struct shm_partition *mapping);

/** Records that the log's directory entries are on stable storage, and wakes the waiters. */
void shm_set_directory_durable(struct shm_partition *mapping);

/**
 * Returns true if a flush is in progress, or its process has died. It may have consumed a writeback
 * error, which the kernel does not report to a file description that is opened afterwards.
 */
bool shm_has_unfinished_flush(const struct shm_partition *mapping);

/** Works like shm_has_unfinished_flush(), but ignores busd, which learns its own results. */
bool shm_has_unfinished_client_flush(const struct shm_partition *mapping);

/** Returns the current durable offset. */
int64_t shm_durable_offset(const struct shm_partition *mapping);

#endif
