/* SPDX-License-Identifier: Apache-2.0
 * Feeds batch headers to the state of idempotent producers, which a higher layer maintains. Direct
 * producers bypass busd, so the maintenance thread reports their batches as it indexes them. No
 * batch is deleted before it has been reported, unless it is recycled and cannot be retried.
 */
#ifndef STORAGE_LOG_PRODUCER_SCAN_H
#define STORAGE_LOG_PRODUCER_SCAN_H

#include <stddef.h>
#include <stdint.h>

struct batch_header;
struct buf;
struct log;
struct log_manager;

/** A range of offsets that has been scanned. */
struct scanned_range {
    int64_t from, next_offset;        /* next_offset is exclusive */
    const struct batch_header *batch; /* its only batch with a producer id, or NULL */
};

/**
 * Callbacks into the producer state. They see only batch headers, with verified CRCs; the records
 * have not been validated. Called by the maintenance thread, DeleteRecords and truncation. They may
 * block.
 */
struct producer_state_ops {
    /** Returns the offset up to which the state is current, or -1 if it is not available yet. */
    int64_t (*scanned_offset)(void *context, struct log *log);
    /** Applies a range, which may overlap earlier ones. A range that leaves a gap is ignored. */
    void (*apply)(void *context, struct log *log, const struct scanned_range *range);
    /** Makes the state durable before the records below `offset` go. Returns 0 or an error. */
    int (*persist)(void *context, struct log *log, int64_t offset);
    /**
     * Durably forgets the batches from `offset` on, before a truncation. Unless it is NULL,
     * `replacement` gives the state of the earlier ones, as the leader has serialized it; an empty
     * buffer stands for no producers. Returns 0 or an error.
     */
    int (*truncate)(void *context, struct log *log, int64_t offset, const struct buf *replacement);
    void *context;
};

/**
 * Sets the callbacks, which are copied. Call it before the first log_open(), and with NULL (the
 * default) after the last log_close().
 */
void log_manager_set_producer_ops(
    struct log_manager *manager, const struct producer_state_ops *ops);

/**
 * Replaces the snapshot of the producer state that a memory topic keeps next to its segments, where
 * it survives a crash of busd without a write to the disk. Returns 0 or an error. Thread: only
 * within `persist`.
 */
int log_write_producer_snapshot(const struct log *log, const void *snapshot, size_t bytes);

/**
 * Appends the snapshot of log_write_producer_snapshot(), if there is one, to `out`. Returns 0 or an
 * error. Thread: any.
 */
int log_read_producer_snapshot(const struct log *log, struct buf *out);

#endif
