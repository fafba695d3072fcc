/* SPDX-License-Identifier: Apache-2.0
 * What compaction knows about transactions: which batches are aborted, and which markers are still
 * needed.
 *
 * Pure: does no I/O. Thread: one at a time per filter.
 */
#ifndef STORAGE_CLEANER_TXN_FILTER_H
#define STORAGE_CLEANER_TXN_FILTER_H

#include "base/buf.h"
#include "record/transactions.h"

/** A zeroed filter is empty. */
struct txn_filter {
    int64_t start_offset;  /* of the log; the index may lack the entries below it */
    struct buf aborted;    /* of struct aborted_txn, by producer id and then by offset */
    struct open_txns open; /* according to the batches that have been read */
};

/** Frees the filter's memory. */
void txn_filter_fini(struct txn_filter *filter);

/** Adds an entry of the log's index to `filter`, a struct txn_filter. */
void txn_filter_add(void *filter, const struct aborted_txn *txn);

/** Call it after the last txn_filter_add(). Returns 0, or NO_MEMORY if an entry is missing. */
int txn_filter_sort(struct txn_filter *filter);

/** Returns true for a batch or a marker that belongs to an entry, or may have before its deletion.
 */
bool txn_filter_is_aborted(const struct txn_filter *filter, const struct batch_header *header);

/**
 * Takes the next batch. Returns 1 for a marker whose transaction has neither records nor an entry
 * left, 0 for any other batch, or NO_MEMORY.
 */
int txn_filter_next(struct txn_filter *filter, const void *p, const struct batch_header *header);

/**
 * Stores the position in *mark, so that the next batches can be read again. The mark starts zeroed,
 * and is freed with open_txns_clear(). Returns 0 or NO_MEMORY.
 */
int txn_filter_mark(const struct txn_filter *filter, struct open_txns *mark);

/** Returns to the position of a mark. Returns 0 or NO_MEMORY. */
int txn_filter_rewind(struct txn_filter *filter, const struct open_txns *mark);

#endif
