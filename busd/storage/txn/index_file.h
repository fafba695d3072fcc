/* SPDX-License-Identifier: Apache-2.0
 * The file of a log's aborted transactions, in the order of their markers. Memory holds only a
 * summary of each block of entries, with which a search skips blocks and detects corruption.
 *
 * Thread: any; a const index may be shared. Blocks: on disk I/O.
 */
#ifndef STORAGE_TXN_INDEX_FILE_H
#define STORAGE_TXN_INDEX_FILE_H

#include "record/transactions.h"

/** A zeroed index is empty. */
struct txn_index {
    int64_t count; /* of entries; the file may have more, which are ignored */
    uint32_t crc;  /* of those entries */
    int64_t first_marker_offset;
    struct log_file *file;    /* holds a reference; NULL while there are no entries */
    struct txn_block *blocks; /* owned */
    size_t capacity;
};

/** A search for the aborted transactions that overlap [from_offset, to_offset). */
struct txn_search {
    int64_t from_offset, to_offset;
    void (*visit)(void *context, const struct aborted_txn *txn);
    void *context;
};

/** Closes the file and empties the index. */
void txn_index_clear(struct txn_index *index);

/**
 * Reads the first `count` entries of `path` into an empty index. Returns 0, CORRUPT_MESSAGE if they
 * do not have the checksum `crc`, or an I/O error. The index stays empty after an error.
 */
int txn_index_load(struct txn_index *index, const char *path, int64_t count, uint32_t crc);

/** Runs a search. Returns 0, CORRUPT_MESSAGE if the file has changed, or an I/O error. */
int txn_index_search(const struct txn_index *index, const struct txn_search *search);

/** Returns true if the first marker is below `offset`. Does not block. */
bool txn_index_starts_below(const struct txn_index *index, int64_t offset);

/** Returns true if at least half of the markers are known to be below `offset`. Does not block. */
bool txn_index_is_mostly_below(const struct txn_index *index, int64_t offset);

/** A change to an index. */
struct txn_index_update {
    const char *path;
    const uint8_t *entries; /* to append, encoded; borrowed */
    size_t bytes;
    int64_t min_offset; /* if positive, a new file replaces the old, without the markers below it */
    bool flushes;       /* the content, but not the directory */
};

/**
 * Writes a change, and sets `*updated`, which must be empty, to the result. `index` remains usable.
 * Returns 0 or an error; the caller clears `*updated` after an error.
 */
int txn_index_write(const struct txn_index *index, const struct txn_index_update *update,
    struct txn_index *updated);

#endif
