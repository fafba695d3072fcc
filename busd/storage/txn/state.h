/* SPDX-License-Identifier: Apache-2.0
 * What a log knows about its transactions. Only storage/log/transactions.c changes it.
 */
#ifndef STORAGE_TXN_STATE_H
#define STORAGE_TXN_STATE_H

#include "storage/txn/checkpoint.h"
#include "storage/txn/recent.h"

#include <pthread.h>

/** A transaction that was open at a corrupt batch, which may have been its marker. */
struct unresolved_txn {
    int64_t producer_id, first_offset;
    int64_t corrupt_offset; /* 0 if there is no such transaction */
};

/** The decision of an administrator, or of the leader, about an unresolved transaction. */
struct txn_resolution {
    int64_t first_offset;
    bool commits;
};

/** The transactions that are open at the end of a log. Zeroed, it describes an empty log. */
struct txn_summary {
    int64_t end_offset;
    struct open_txns open; /* owned */
    bool is_incomplete;    /* corrupt or lost batches may have opened or ended some */
};

/** Guarded by log->mutex. */
struct log_txns {
    int64_t first_offset; /* no transactional batch is below it */
    struct recent_txns recent;
    struct txn_index index; /* the background flush may also read it under file_lock */
    struct txn_unknown_range unknown;
    struct txn_unknown_range repairable; /* the part of it that a repair may restore */
    struct unresolved_txn unresolved;    /* the oldest one */
    struct txn_resolution *resolutions;  /* owned; only their effect on the index is saved */
    size_t resolution_count, resolution_capacity;
    int64_t saved_offset;        /* of the transaction checkpoint; 0 if there is none */
    int64_t saved_stable_offset; /* the last stable offset there */
    int64_t compacted_offset;    /* the saved entries below it have no records left */
    int64_t applied_offset; /* the end of what it describes; INT64_MAX if it may lack a batch */
    bool needs_rebuild;     /* maintenance must read the whole log */
    bool lacks_repaired;    /* a part of the unknown range has been repaired */
    bool save_failed;       /* has been logged */

    pthread_mutex_t file_lock; /* held to change the files; innermost lock */
    uint64_t version;          /* a change, under both locks, cancels a save that has begun */
};

/** Returns the last stable offset of a log with this visible end. `txns` may be NULL. */
static inline int64_t
txns_stable_offset(const struct log_txns *txns, int64_t visible_offset)
{
    return txns ? recent_txns_stable_offset(&txns->recent, visible_offset) : visible_offset;
}

#endif
