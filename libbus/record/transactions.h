/* SPDX-License-Identifier: Apache-2.0
 * Transactions as a log records them (KIP-98). A producer's first transactional batch opens a
 * transaction, and that producer's next marker commits or aborts it.
 *
 * Thread: any, one at a time for each set. Blocks: no.
 */
#ifndef RECORD_TRANSACTIONS_H
#define RECORD_TRANSACTIONS_H

#include "record/batch_header.h"

enum { BATCH_MARKER_BYTES = 78 };

/** The content of the control batch that ends a transaction. */
struct txn_marker {
    int64_t producer_id;
    int16_t producer_epoch;
    int32_t coordinator_epoch;
    bool commits;
};

/**
 * Writes a marker at `p` (BATCH_MARKER_BYTES): a batch of one record, with its CRC, base offset 0
 * and leader epoch -1.
 */
void batch_write_marker(void *p, const struct txn_marker *marker, int64_t timestamp_ms);

/**
 * Reads the marker in the whole batch at `p`, for which batch_header_read() returned `header`. The
 * CRC is not checked, and `p` may point to memory that other processes write. Returns 1 for a
 * marker; 0 for a data batch, another kind of control batch, or one that compaction has emptied; or
 * CORRUPT_MESSAGE.
 */
int batch_read_marker(const void *p, const struct batch_header *header, struct txn_marker *marker);

/** Returns true unless the batch is a control batch or has no records. */
static inline bool
batch_has_data(const struct batch_header *h)
{
    return !(h->attributes & BATCH_ATTR_CONTROL) && h->count > 0;
}

/** Returns true if the batch has data records that belong to a transaction. */
static inline bool
batch_has_txn_records(const struct batch_header *h)
{
    int kind = h->attributes & (BATCH_ATTR_TRANSACTIONAL | BATCH_ATTR_CONTROL);
    return kind == BATCH_ATTR_TRANSACTIONAL && h->count > 0;
}

/* ---- aborted transactions -------------------------------------------------------------------- */

/** The index of aborted transactions in a partition's directory; see shmbus-format(7). */
#define TXN_INDEX_FILE "aborted.txnindex"

/** The range of offsets in which a producer's transactional records are aborted. */
struct aborted_txn {
    int64_t producer_id;
    int64_t first_offset;
    int64_t last_offset;   /* of the marker */
    int64_t stable_offset; /* no transaction that ends later starts below this offset */
};

enum { ABORTED_TXN_BYTES = 34 };

/** Writes an entry of TXN_INDEX_FILE at `p` (ABORTED_TXN_BYTES), in Kafka's format. */
void aborted_txn_write(void *p, const struct aborted_txn *txn);

/** Reads an entry at `p`. Returns false if its version is unknown or its offsets are impossible. */
bool aborted_txn_read(const void *p, struct aborted_txn *txn);

/* ---- open transactions ----------------------------------------------------------------------- */

/** A transaction whose marker has not been seen. The fields are those of its first batch. */
struct open_txn {
    int64_t producer_id;
    int64_t first_offset;
    int16_t producer_epoch; /* but this is that of the last */
    int64_t timestamp_ms;   /* the batch's largest timestamp, which the producer may have chosen */
};

/** The transactions that are open at some offset of a log. A zeroed set is empty. */
struct open_txns {
    struct open_txn_node *nodes; /* private */
};

/** Empties the set and frees its memory. */
void open_txns_clear(struct open_txns *set);

/** Returns the producer's transaction, which is valid until it is removed, or NULL. */
const struct open_txn *open_txns_find(const struct open_txns *set, int64_t producer_id);

/** Returns the transaction with the lowest first offset, or NULL if the set is empty. */
const struct open_txn *open_txns_first(const struct open_txns *set);

/** Returns the transaction after `txn`, a member of a set, by first offset, or NULL. */
const struct open_txn *open_txns_next(const struct open_txn *txn);

/**
 * Adds a copy of `txn`, unless its producer has an open transaction, which then takes its epoch.
 * Transactions must be added in the order of their first offsets. Returns 0 or NO_MEMORY.
 */
int open_txns_add(struct open_txns *set, const struct open_txn *txn);

/** Removes the producer's transaction, if it has one. */
void open_txns_remove(struct open_txns *set, int64_t producer_id);

/** Results of open_txns_apply(). */
enum txn_event { TXN_EVENT_NONE = 0, TXN_EVENT_COMMITTED = 1, TXN_EVENT_ABORTED = 2 };

/**
 * Applies the next batch of a log. `p` is the whole batch; it is read only for a control batch, and
 * may otherwise be NULL. A batch without records opens nothing, and a marker without an open
 * transaction ends nothing.
 *
 * Returns an enum txn_event, with the range of a transaction that has ended either way in `*ended`.
 * Fails with CORRUPT_MESSAGE or NO_MEMORY, and then leaves the set unchanged.
 */
int open_txns_apply(struct open_txns *set, const void *p, const struct batch_header *header,
    struct aborted_txn *ended);

#endif
