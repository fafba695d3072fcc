/* SPDX-License-Identifier: Apache-2.0
 * Keeps log->txns in step with the log. That pointer is NULL until the log has a transactional
 * batch, and the functions that do not set it then do nothing. They require log->mutex, unless
 * stated otherwise. Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_TRANSACTIONS_INTERNAL_H
#define STORAGE_LOG_TRANSACTIONS_INTERNAL_H

#include "storage/log/log_internal.h"
#include "storage/txn/state.h"

/** Sets log->txns if the checkpoint or the directory shows transactions. Returns 0 or an error. */
int txns_detect(struct log *log);

/**
 * Sets log->txns before a transactional batch is appended at or above `offset`, or when recovery
 * finds one there. Returns 0 or an error. Blocks: to create a file, without a flush.
 */
int txns_enable(struct log *log, int64_t offset);

/** Frees log->txns. Needs no lock. */
void txns_free(struct log *log);

/** Records a batch that has been appended. If memory runs out, has maintenance recover the log. */
void txns_apply(struct log *log, const void *batch, const struct batch_header *header);

/** Reports that the state may differ from the files, so that txns_recover() reads those. */
void txns_invalidate(struct log *log);

/** Works like log_each_aborted_txn(). */
int txns_search(struct log *log, const struct txn_search *search);

/** Like txns_search(), but also within an unknown range. log->txns must be set. */
int txns_search_index(struct log *log, const struct txn_search *search);

/** Sets `*marker` and returns true if the log still remembers a marker at `offset`. */
bool txns_recall_marker(const struct log *log, int64_t offset, struct txn_marker *marker);

/**
 * Sets marker->commits from the index, given that its producer has a marker at `offset`. Returns
 * false if the index does not cover that offset, or contradicts such a marker.
 */
bool txns_infer_marker(struct log *log, int64_t offset, struct txn_marker *marker);

/** Returns true if an unresolved transaction still has records. */
bool txns_has_unresolved(const struct log *log);

/**
 * Durably deletes a transaction checkpoint that is past the end of the log, before a new shm
 * generation uses those offsets again. Returns 0 or an error. Blocks: on disk I/O.
 */
int txns_truncate(struct log *log);

/**
 * Reads the files and the batches after the transaction checkpoint, or all batches if the files are
 * unusable. Call it after recovery and truncation. Returns 0, or an error after which the log must
 * not be read. Requires both locks. Blocks: to read, and for a running txns_save().
 */
int txns_load(struct log *log);

/**
 * Works like txns_load() after the rebuild of an open log, but keeps a state that still describes
 * the log. It may have the only copy of the markers in a deleted or truncated segment.
 */
int txns_recover(struct log *log);

/** Works like txns_load() if a rebuild is due and no save is running; otherwise returns 0. */
int txns_maintain(struct log *log);

/** Reports that corrupt batches below `end_offset`, from `offset` on, have been repaired. */
void txns_repaired(struct log *log, int64_t offset, int64_t end_offset);

/** Requests a rebuild if the state lacks repaired batches. A large repair has many parts. */
void txns_end_repair(struct log *log);

/** Reports that compaction has durably removed all aborted records below `offset`. */
void txns_compacted(struct log *log, int64_t offset);

/** Returns the offset below which every transaction has a known result that has been saved. */
int64_t txns_cleanable_offset(const struct log *log);

/**
 * Returns true if the transaction checkpoint is below `offset`, or the index has entries to remove.
 * Requires log->mutex.
 */
bool txns_need_save(const struct log *log, int64_t offset);

/**
 * Advances the transaction checkpoint to the committed end of the log, and logs a failure. Hold no
 * lock. Thread: the log's background flush. Blocks: on disk I/O.
 */
void txns_save(struct log *log);

/** Returns the last stable offset of a log with this visible end. */
int64_t txns_stable_offset(const struct log *log, int64_t visible_offset);

/** Returns the offsets whose records may or may not be aborted; all zero if there are none. */
struct txn_unknown_range txns_unknown_range(const struct log *log);

/** Returns true if searches fail until txns_maintain() has read the whole log. */
bool txns_need_rebuild(const struct log *log);

/** Returns a producer's open transaction, borrowed until log->mutex is released, or NULL. */
const struct open_txn *txns_find_open(const struct log *log, int64_t producer_id);

/** Returns true if a transaction was decided by log_resolve_txn(), and not by a marker. */
bool txns_has_resolutions(const struct log *log);

/**
 * Returns the recent transactions if they account for every marker from `offset` on, or NULL. They
 * are borrowed until log->mutex is released.
 */
const struct recent_txns *txns_recall_from(const struct log *log, int64_t offset);

/**
 * Returns the offset from which the state awaits the next save. Returns INT64_MAX if no save is to
 * be expected: the log has no transactions, or the last save has failed.
 */
int64_t txns_awaiting_save_offset(const struct log *log);

/** Checks the transactions for log_check_invariants(). */
void txns_check_invariants(const struct log *log);

#endif
