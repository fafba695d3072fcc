/* SPDX-License-Identifier: Apache-2.0
 * The recent transactions of a log: those that are open at its end, and those that have ended since
 * its transaction checkpoint. Together they give the state at any offset in between, such as the
 * high watermark.
 *
 * Pure: does no I/O. Thread: one at a time.
 */
#ifndef STORAGE_TXN_RECENT_H
#define STORAGE_TXN_RECENT_H

#include "base/buf.h"
#include "storage/txn/index_file.h"

/** A zeroed struct is empty. */
struct recent_txns {
    struct open_txns open;
    struct ended_txn *ended; /* owned; in the order of their markers */
    size_t count, capacity;
    int64_t min_offset; /* the state below it is not needed, so commits there are not kept */
};

/** Empties the struct and frees its memory. */
void recent_txns_clear(struct recent_txns *recent);

/**
 * Applies the next batch; see open_txns_apply(). Ignores a malformed control batch, which only a
 * direct writer can have appended. Returns 0 or NO_MEMORY.
 */
int recent_txns_apply(struct recent_txns *recent, const void *p, const struct batch_header *header);

/** Returns the last stable offset that the log had when it ended at `offset`. */
int64_t recent_txns_stable_offset(const struct recent_txns *recent, int64_t offset);

/** Runs a search among the transactions that have ended. */
void recent_txns_search(const struct recent_txns *recent, const struct txn_search *search);

/** Calls `visit` for each transaction that has ended, in the order of their markers. */
void recent_txns_each_ended(const struct recent_txns *recent,
    void (*visit)(void *context, const struct aborted_txn *range, bool commits), void *context);

/**
 * Adds the transactions that are open at `offset` (at least min_offset) to the empty set `open`,
 * and the index entries of those aborted below it to `entries`. Returns 0 or NO_MEMORY.
 */
int recent_txns_export(
    const struct recent_txns *recent, int64_t offset, struct open_txns *open, struct buf *entries);

/** Forgets the transactions whose markers are below `offset`, and raises min_offset to it. */
void recent_txns_forget(struct recent_txns *recent, int64_t offset);

#endif
