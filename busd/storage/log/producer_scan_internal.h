/* SPDX-License-Identifier: Apache-2.0
 * Replays batch headers into the producer state.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_PRODUCER_SCAN_INTERNAL_H
#define STORAGE_LOG_PRODUCER_SCAN_INTERNAL_H

#include "base/lock_check.h"
#include "storage/log/log_internal.h"

struct batch_reader;

/** Returns the initial log->producer_scan, or NULL if out of memory. */
struct producer_scan_state *producer_scan_state_new(void);

/* ---- functions that require log->mutex ------------------------------------------------------- */

/**
 * Records that a producer may send a batch of this log again. Only then does an unreplicated memory
 * topic keep the producer state of deleted batches. The existence of its snapshot file records this
 * for the next busd, so call it before the append. A failure is logged.
 */
void producer_scan_expect_retries(struct log *log);

/** Returns true after producer_scan_expect_retries(). */
bool producer_scan_expects_retries(const struct log *log);

/** Restores what producer_scan_expect_retries() has recorded, when the log is opened. */
void producer_scan_recover(struct log *log);

/* ---- functions that require log->maintenance_lock, but not log->mutex ------------------------ */

/** A scan that replays batch headers into the producer state. */
struct producer_scan {
    struct log *log;
    int64_t from;  /* replayed up to this offset; -1 if the scan is disabled */
    bool verifies; /* the CRCs of the batches that it replays */
};

/**
 * Starts a scan at `offset` in `segment`. First replays a bounded chunk of any gap between the
 * producer state and `offset`. If a gap remains, this scan is disabled.
 */
void producer_scan_begin(
    struct producer_scan *scan, struct log *log, const struct segment *segment, int64_t offset);

/** Replays the reader's current batch. Returns false if that is corrupt or unreadable. */
bool producer_scan_batch(struct producer_scan *scan, struct batch_reader *reader);

/** Disables a scan that has met corruption. producer_scan_catch_up() continues from there. */
static inline void
producer_scan_stop(struct producer_scan *scan)
{
    MUST_HOLD(&scan->log->maintenance_lock);
    scan->from = -1;
}

/** Reports that there are no more batches below `next_offset`. */
void producer_scan_end(struct producer_scan *scan, int64_t next_offset);

/**
 * Replays a chunk of the batches that the producer state is missing, when there is nothing left to
 * index. Returns true if more remain.
 */
bool producer_scan_catch_up(struct log *log);

enum { PRODUCER_SCAN_MORE = 1 };

/**
 * Brings the producer state up to `offset` and persists it, before the records below are deleted or
 * rewritten. Returns 0 if that may proceed, as it also may if the disk is full or unreadable;
 * PRODUCER_SCAN_MORE if there was too much to replay at once, so call it again; or an error.
 */
int producer_scan_before_delete(struct log *log, int64_t offset);

/**
 * Works like producer_scan_before_delete(), but a replica stops at corruption instead of skipping
 * it. The cleaner keeps that segment and each producer's last batch for the scan after the repair.
 */
int producer_scan_before_compaction(struct log *log, int64_t offset);

/**
 * Works like producer_scan_before_delete(), for each roll of an unreplicated log that is recycling.
 * Returns false if it must be called again. It does nothing before
 * producer_scan_expect_retries().
 */
bool producer_scan_before_recycle(struct log *log, int64_t offset);

/** Calls `truncate` of the producer_state_ops. Returns 0 or an error. */
int producer_scan_truncate(struct log *log, int64_t offset, const struct buf *replacement);

#endif
