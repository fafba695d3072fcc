/* SPDX-License-Identifier: Apache-2.0
 * Reads the records that a worker has acquired: in place at the location that the local leader has
 * named, or from the batches of a response.
 *
 * A partition reader supplies the attachment, the cursor and the buffers, so that holds work as for
 * any consumer. It never chooses a source or a position itself.
 *
 * Thread: the consumer's owner, with the worker's lock held.
 */
#ifndef WORKER_UNREAD_H
#define WORKER_UNREAD_H

#include "worker/partition.h"

/** The words of struct bus_record's `reserved` that identify its job. */
enum { RECORD_JOB_ID, RECORD_PARTITION_SLOT };

/**
 * Reads up to `max` of the partition's unread records, and makes them jobs. Returns their number,
 * which is 0 if the offsets had no records. After an error, the remaining ones are released; that
 * counts as a delivery only for a batch that cannot be decoded. Blocks: until reader_deadline_ns()
 * each to attach and to open a segment.
 */
int unread_read(struct worker_context *context, struct worker_partition *partition,
    struct bus_record *records, int max, int64_t now_ns);

/** Returns true if the partition's reader has the current log mapped. Thread: any. Blocks: no. */
bool unread_is_attached(const struct worker_partition *partition);

/**
 * Maps the current log of a partition without unread records, and compares the clock with that of
 * busd. Releases `lock`, which is the worker's, meanwhile. Returns 0, NO_MEMORY or an error of
 * attachment_attach(). Invalidates records. Blocks: until reader_deadline_ns(), twice.
 */
int unread_attach(
    struct worker_context *context, struct worker_partition *partition, pthread_mutex_t *lock);

/** Unmaps the partition's deleted segments, unless it has unread records. Invalidates records. */
void unread_release_deleted(struct worker_partition *partition);

#endif
