/* SPDX-License-Identifier: Apache-2.0
 * The store of the metadata log: a durable map from numbers to byte strings, in an LMDB environment
 * in <data>/raft. It is separate from the metastore, whose writers must not delay a vote.
 *
 * Thread: one at a time. All functions block on disk I/O.
 */
#ifndef METASTORE_RAFT_STORE_H
#define METASTORE_RAFT_STORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct buf;
struct metastore;
struct raft_store;

/**
 * Opens or creates the store next to a metastore, which is borrowed. Returns 0, CORRUPT_MESSAGE,
 * DATA_VERSION or a system error.
 */
int raft_store_open(const struct metastore *metastore, struct raft_store **store);

/** Closes and frees `*store`, which may be NULL. */
void raft_store_close(struct raft_store **store);

/** Returns the directory of the store (borrowed). */
const char *raft_store_dir(const struct raft_store *store);

/** Returns true if the store was created for another identity than that of the metastore. */
bool raft_store_is_foreign(const struct raft_store *store);

/** Deletes all values, and adopts the identity of the metastore. Returns 0 or a negative error. */
int raft_store_reset(struct raft_store *store);

/** A result of raft_store_read(). */
enum { RAFT_STORE_NONE = 1 };

/** Appends the value of a key. Returns 0, RAFT_STORE_NONE, CORRUPT_MESSAGE or another error. */
int raft_store_read(struct raft_store *store, int64_t key, struct buf *value);

/** Begins a transaction. Returns 0, after which raft_store_end() must be called, or an error. */
int raft_store_begin(struct raft_store *store);

/** Returns true if the last raft_store_begin() has failed. Accepts NULL. Thread: any. */
bool raft_store_is_unusable(const struct raft_store *store);

/** Stores a value in the transaction, or deletes the key if `size` is 0. Returns 0 or an error. */
int raft_store_put(struct raft_store *store, int64_t key, const void *value, size_t size);

/** Durably commits the transaction if `rc` is 0, or else aborts it. Returns `rc` or an error. */
int raft_store_end(struct raft_store *store, int rc);

#endif
