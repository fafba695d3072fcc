/* SPDX-License-Identifier: Apache-2.0
 * Finds corruption in a replica, and overwrites it with the batches of another replica. A scrub
 * proceeds in steps, which read through a descriptor of their own and hold no lock.
 */
#ifndef STORAGE_RECOVERY_REPAIR_H
#define STORAGE_RECOVERY_REPAIR_H

#include "storage/log/log.h"

/** A place between two batches. With a `segment_id` of 0, only the offset counts. */
struct scrub_cursor {
    int64_t offset;
    uint64_t segment_id; /* `position` is valid only while the log has this segment */
    int64_t position;
};

/** A range of one segment that is corrupt, unreadable or missing. */
struct log_corruption {
    struct scrub_cursor start;
    int64_t end_offset, end_position; /* of the next valid batch, or of the end of the segment */
};

/** One step of a scrub, which stays within a segment and a leader epoch. */
struct scrub_step {
    int fd;                           /* owned; -1 if the file is missing */
    int64_t end_position, end_offset; /* of the segment */
    int64_t stop_offset;
    int32_t epoch; /* of the batches below epoch_end_offset; -1 if unknown */
    int64_t epoch_end_offset;
    bool allows_gaps, is_closed;

    /* The results. */
    struct scrub_cursor cursor; /* after the valid batches */
    int64_t bytes;              /* of those batches */
    bool has_corruption;
    struct log_corruption corruption; /* it starts at the cursor */
};

/** A result of log_scrub_begin(): nothing is left to verify. */
enum { SCRUB_FINISHED = 1 };

/**
 * Prepares the step that continues at `cursor`, or at the start of its segment if the position is
 * not known. The scrub ends at `end_offset` or at the end of the log. Returns 0, after which the
 * caller must call scrub_step_fini(); SCRUB_FINISHED; or an error. Blocks: briefly.
 */
int log_scrub_begin(struct log *log, const struct scrub_cursor *cursor, int64_t end_offset,
    struct scrub_step *step);

/**
 * Verifies the CRCs, offsets and epochs of about 1 MiB of batches, up to the first corruption.
 * Returns 0 or NO_MEMORY. Thread: any; the log may have been closed. Blocks: on disk I/O.
 */
int scrub_step_run(struct scrub_step *step);

/** Closes the descriptor of a step. */
void scrub_step_fini(struct scrub_step *step);

/**
 * Returns an offset up to which its segment must be verified, because a read, the indexer or the
 * cleaner has met corruption there, or -1. Returns each report once. Blocks: briefly.
 */
int64_t log_take_suspect_offset(struct log *log);

/** Results of log_repair(). */
enum log_repair_status {
    LOG_REPAIRED = 0,
    LOG_REPAIR_PARTIAL,  /* the corruption now starts later; supply the next batches */
    LOG_REPAIR_BUSY,     /* maintenance holds the log; retry after LOG_RETRY_MS */
    LOG_REPAIR_OBSOLETE, /* the segment has been deleted or replaced */
    LOG_REPAIR_MISMATCH, /* the batches are valid, but not those that were stored here */
};

/**
 * Overwrites the start of `corruption` with the first of `n` bytes of batches
 * from another replica, and advances corruption->start past them. Writes no byte outside the
 * corrupt range. In a log with offset gaps, the batches must fill it exactly. Returns an enum
 * log_repair_status, CORRUPT_MESSAGE if the first batch is invalid, or a storage error. Blocks: to
 * write; the flusher then flushes the segment.
 */
int log_repair(
    struct log *log, struct log_corruption *corruption, const uint8_t *batches, size_t n);

#endif
