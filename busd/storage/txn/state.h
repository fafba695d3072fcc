/* SPDX-License-Identifier: Apache-2.0
 * What a log reports about its transactions; see storage/log/transactions.h.
 */
#ifndef STORAGE_TXN_STATE_H
#define STORAGE_TXN_STATE_H

#include "storage/txn/checkpoint.h"
#include "storage/txn/recent.h"

/** A transaction that was open at a corrupt batch, which may have been its marker. */
struct unresolved_txn {
    int64_t producer_id, first_offset;
    int64_t corrupt_offset; /* 0 if there is no such transaction */
};

/** The transactions that are open at the end of a log. Zeroed, it describes an empty log. */
struct txn_summary {
    int64_t end_offset;
    struct open_txns open; /* owned */
    bool is_incomplete;    /* corrupt or lost batches may have opened or ended some */
};

#endif
