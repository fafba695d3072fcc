/* SPDX-License-Identifier: Apache-2.0
 * The transactions of a log. log_append() and log_append_replica() record transactional batches and
 * markers, and log_bounds() reports the last stable offset. A transaction is open if the log has no
 * marker for it, not even above the high watermark.
 *
 * A log that has never had a transactional batch has no files for them, and is not searched.
 *
 * Thread: any. Blocks: briefly.
 */
#ifndef STORAGE_LOG_TRANSACTIONS_H
#define STORAGE_LOG_TRANSACTIONS_H

#include "storage/txn/state.h"

struct log;

/** Returns true, and sets `*out`, if the producer has an open transaction. */
bool log_find_open_txn(struct log *log, int64_t producer_id, struct open_txn *out);

/** Calls `visit`, which must not call into the log, for each open transaction, oldest first. */
void log_each_open_txn(
    struct log *log, void (*visit)(void *context, const struct open_txn *txn), void *context);

/**
 * Fills in `*out`, whose set the caller clears in every case. Returns 0, NO_MEMORY,
 * PARTITION_OFFLINE or KAFKA_STORAGE_ERROR (retry).
 */
int log_summarize_txns(struct log *log, struct txn_summary *out);

/**
 * Calls `visit`, which must not call into the log, for each aborted transaction that overlaps the
 * offsets from `from_offset` up to but excluding `to_offset`, in the order of their markers. The
 * list is final if `to_offset` is at most the last stable offset. Compaction and retention remove
 * entries with their records, so to filter a slice, call it before log_read(), or use
 * log_read_options.on_aborted.
 *
 * Returns 0, or an error if the list is incomplete: PARTITION_OFFLINE, KAFKA_STORAGE_ERROR (retry),
 * or CORRUPT_MESSAGE if a marker may be lost. Blocks: to read the index.
 */
int log_each_aborted_txn(struct log *log, int64_t from_offset, int64_t to_offset,
    void (*visit)(void *context, const struct aborted_txn *txn), void *context);

/**
 * Returns the offset of a corrupt batch that may have opened or ended a transaction without the
 * log's knowledge, or -1.
 */
int64_t log_unknown_txn_offset(struct log *log);

/** Like log_unknown_txn_offset(), but only for batches that another replica may still have. */
int64_t log_repairable_txn_offset(struct log *log);

/** Returns true, and sets `*out` to the oldest, if a transaction's status is unknown. */
bool log_find_unresolved_txn(struct log *log, struct unresolved_txn *out);

/**
 * Decides the transaction of log_find_unresolved_txn(), which must start at `first_offset`, and has
 * maintenance rebuild the index. Returns 0, INVALID_TXN_STATE or NO_MEMORY.
 */
int log_resolve_txn(struct log *log, int64_t first_offset, bool commits);

#endif
