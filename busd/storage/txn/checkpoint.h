/* SPDX-License-Identifier: Apache-2.0
 * The transaction checkpoint: the state of a log's transactions at an offset, so that only later
 * batches need to be read when the log is opened. shmbus-format(7) describes the file.
 *
 * Thread: any. Blocks: on disk I/O.
 */
#ifndef STORAGE_TXN_CHECKPOINT_H
#define STORAGE_TXN_CHECKPOINT_H

#include "base/file.h"
#include "record/transactions.h"

#define TXN_CHECKPOINT_FILE "transaction-checkpoint"

/** Offsets whose records may or may not be aborted, because batches could not be read. */
struct txn_unknown_range {
    int64_t first_offset;
    int64_t corrupt_offset; /* of the first such batch */
    int64_t end_offset;     /* 0 if there is no such range */
};

struct txn_checkpoint {
    int64_t offset;
    int64_t index_count; /* the entries of TXN_INDEX_FILE whose markers are below `offset` */
    uint32_t index_crc;
    struct txn_unknown_range unknown;
    struct open_txns open; /* owned */
};

/**
 * Reads the checkpoint in the directory `dir`. Returns 0, RESOURCE_NOT_FOUND, CORRUPT_MESSAGE,
 * NO_MEMORY or an I/O error. The caller clears checkpoint->open in every case.
 */
int txn_checkpoint_read(const char *dir, struct txn_checkpoint *checkpoint);

/** Replaces the checkpoint in the directory `dir`. Returns like file_replace(). */
int txn_checkpoint_write(
    const char *dir, const struct txn_checkpoint *checkpoint, enum file_sync sync);

#endif
