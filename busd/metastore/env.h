/* SPDX-License-Identifier: Apache-2.0
 * An LMDB environment: transactions, and tables whose values are prefixed with a CRC. Internal to
 * metastore/.
 */
#ifndef METASTORE_ENV_H
#define METASTORE_ENV_H

#include "base/buf.h"
#include "metastore/metastore.h"

#include <lmdb.h>
#include <pthread.h>

enum {
    ENV_TABLES_MAX = 8,
    CRC_BYTES = 4, /* prefix of each value */
    DIR_BYTES_MAX = 240,
};

struct env {
    /* Set by the owner before env_open(). */
    char dir[DIR_BYTES_MAX + 1];
    size_t map_bytes;
    const char *const *table_names;
    size_t table_count;
    const char *hint; /* for a corrupt file */

    MDB_env *lmdb;
    MDB_dbi tables[ENV_TABLES_MAX];
    pthread_mutex_t write_lock; /* held by a write transaction; outermost */
    pthread_mutex_t read_lock; /* held by the user of `snapshot`; replacing that takes both locks */
    MDB_txn *snapshot;         /* reads the last commit; NULL if the environment must be reopened */
    bool has_fault; /* the write transaction was abandoned at a SIGBUS; protected by write_lock */
    struct buf values[2]; /* the last results of env_get() for the writer and for the reader */
    pthread_mutex_t reserve_lock;
    int64_t reserved_bytes; /* data.mdb is preallocated up to here; protected by reserve_lock */
};

/**
 * Creates the directory if necessary, verifies the file and opens it. Begins a write transaction,
 * in which the tables exist. Returns 0, an error of lmdb_verify() or a system error. The caller
 * must call env_close() in either case.
 */
int env_open(struct env *env, MDB_txn **txn);

/** Closes the environment. */
void env_close(struct env *env);

/** Converts an LMDB return code to an error. `what` is the prefix of the message. */
int env_error(const struct env *env, int rc, const char *what);

/**
 * Begins a transaction and takes its lock. A writer waits for other writers, and a reader for other
 * readers. LMDB disables the environment after a write fails midway; in that case it is reopened
 * first. Returns 0 or a negative error.
 */
int env_begin(struct env *env, bool write, MDB_txn **txn);

/**
 * Returns 0, or DISK_FULL if the rest of the preallocated space is kept for the transactions that
 * must work on a full disk: checkpoints, deletions, the metadata and its log. All others
 * call it after env_begin(). A read-only transaction suffices.
 */
int env_check_reserve(struct env *env);

/**
 * Commits the transaction if rc >= 0 and aborts it otherwise, then releases the lock. Returns `rc`,
 * or the error of the commit.
 */
int env_end(struct env *env, MDB_txn *txn, int rc);

/** Ends a read-only transaction and releases the lock. */
void env_end_read(struct env *env, MDB_txn *txn);

/** The arguments and results of a function for env_call(). */
struct env_call {
    struct env *env;
    MDB_txn *txn;
    unsigned table;
    MDB_val key, value;
    void *context;
};

/**
 * Runs a function that reads LMDB's mapping, and returns its LMDB code, or EIO if a page cannot be
 * read. Every access to the mapping must use this.
 */
int env_call(int (*function)(struct env_call *call), struct env_call *call);

/** Opens a cursor within env_call(), so that a fault cannot leak it. Returns an LMDB code. */
int env_open_cursor(const struct env_call *call, MDB_cursor **cursor);

/** Stores an entry, prefixing the value with its CRC. Returns 0 or a negative error. */
int env_put(struct env *env, MDB_txn *txn, unsigned table, const struct metastore_entry *entry);

/** Deletes a key. A missing key is not an error. Returns 0 or a negative error. */
int env_remove(struct env *env, MDB_txn *txn, unsigned table, const struct metastore_entry *entry);

/** Deletes all entries of a table. Returns 0 or a negative error. */
int env_clear(struct env *env, MDB_txn *txn, unsigned table);

/** Results of env_get(). */
enum env_status { ENV_FOUND = 0, ENV_NONE = 1 };

/**
 * Looks up entry->key. The value is valid until the next call or the end of the transaction.
 * Returns ENV_FOUND, ENV_NONE, or an error, which is CORRUPT_MESSAGE for a CRC mismatch.
 */
int env_get(struct env *env, MDB_txn *txn, unsigned table, struct metastore_entry *entry);

/**
 * Calls `each` for every entry of a table in key order, on a copy and without a lock. The entry is
 * valid only during the call. Stops at the first error and returns it.
 */
int env_each(struct env *env, unsigned table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/** Results of lmdb_verify(). */
enum verify_status { VERIFY_OK = 0, VERIFY_NO_FILE = 1 };

/**
 * Verifies the entire structure of an LMDB file. LMDB trusts its file and would crash on a corrupt
 * page. Returns VERIFY_OK, VERIFY_NO_FILE if the file is missing or empty, CORRUPT_MESSAGE,
 * DATA_VERSION or an I/O error. Blocks on disk I/O.
 */
int lmdb_verify(const char *path);

#endif
