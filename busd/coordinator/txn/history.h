/* SPDX-License-Identifier: Apache-2.0
 * What a coordinator remembers of a transactional id's ended transactions, for the partitions that
 * it has used last. With that, a leader recognizes a transaction that is open only because the log
 * has lost its marker.
 *
 * Pure: does no I/O. Thread: one at a time.
 */
#ifndef COORDINATOR_TXN_HISTORY_H
#define COORDINATOR_TXN_HISTORY_H

#include "base/buf.h"
#include "coordinator/txn/transaction.h"

/** A place in a partition. Unlike an offset, it is not used again after a truncation. */
struct txn_position {
    int32_t leader_epoch;
    int64_t offset;
};

/** The history in one partition, by the positions of first batches. Zeroed if there is none. */
struct txn_history {
    struct txn_position end;                            /* the transactions before it have ended */
    struct txn_position committed_start, committed_end; /* those in between were committed */
    int64_t admitted_end; /* of the last decision of V1; see struct txn_registration */
};

enum {
    TXN_HISTORY_BYTES = 44,                         /* encoded */
    TXN_HISTORY_ROW_BYTES = 20 + TXN_HISTORY_BYTES, /* with its partition */
    TXN_HISTORY_ROWS_MAX = 64,
};

/** Returns true if `a` is before `b`. */
bool txn_position_is_before(struct txn_position a, struct txn_position b);

/** Returns true if the transaction that starts at `start` is known to have been committed. */
bool txn_history_has_commit(const struct txn_history *history, struct txn_position start);

/** Encodes a history into `out`, and returns those bytes. */
struct bytes txn_history_encode(const struct txn_history *history, uint8_t out[TXN_HISTORY_BYTES]);

/** Decodes a history. Returns a zeroed one if the size is wrong, as for a forgotten one. */
struct txn_history txn_history_decode(struct bytes encoded);

/**
 * Returns the encoded history of a partition (borrowed), or no bytes if it may have been forgotten.
 * `table` has whole rows, the most recently changed one last, and is stored as it is.
 */
struct bytes txn_history_find(const struct buf *table, const struct txn_partition *partition);

/**
 * Adds `ended`, the history of one transaction as its leader has reported it; a zeroed one
 * stands for an abort at an unknown position. If memory runs out,
 * the table stays unchanged.
 */
void txn_history_add(
    struct buf *table, const struct txn_partition *partition, const struct txn_history *ended);

/** Records the `admitted_end` of a partition, unless the table has no room for it. */
void txn_history_set_admitted(struct buf *table, const struct txn_registration *registration);

#endif
