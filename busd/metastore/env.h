/* SPDX-License-Identifier: Apache-2.0
 * The LMDB environment: transactions, and tables whose values are prefixed with a CRC. Internal to
 * metastore/.
 */
#ifndef METASTORE_ENV_H
#define METASTORE_ENV_H

#include "metastore/metastore.h"

#include <lmdb.h>
#include <pthread.h>
#include <stdatomic.h>

/** The tables of the environment. */
enum table {
    TABLE_IDENTITY,    /* "identity" -> packed struct metastore_identity */
    TABLE_LOG,         /* 8-byte index -> metadata record */
    TABLE_STATE,       /* the entries passed to metastore_commit() */
    TABLE_CHECKPOINTS, /* topic id, partition -> bytes */
    TABLE_DELETIONS,   /* topic id -> pending deletion */
    TABLE_OFFSETS,     /* first cache table; same order as enum metastore_table */
    TABLE_PRODUCERS,   /* METASTORE_PRODUCERS */
    TABLES
};

enum {
    LOG_RECORDS_MAX = 4096,       /* records kept in the log; TABLE_STATE has the full state */
    METASTORE_FORMAT_VERSION = 1, /* version of the table contents */
    CRC_BYTES = 4,                /* prefix of each value */
    LOG_KEY_BYTES = 8,            /* big-endian, so that keys sort by index */
    DIR_BYTES_MAX = 240,
};

struct metastore {
    MDB_env *env;
    MDB_dbi tables[TABLES];
    struct metastore_identity identity;
    char dir[DIR_BYTES_MAX + 1];
    char data_dir[DIR_BYTES_MAX + 1]; /* with a trailing slash */
    size_t map_bytes;
    pthread_rwlock_t env_lock; /* held shared by transactions, exclusively to reopen */
    uint64_t reopen_count;     /* protected by env_lock */
    /* Index of the last committed record. Written by the event loop while it holds env_lock. */
    int64_t log_last;
    /* Both are accessed only in write transactions, which LMDB serializes. */
    int64_t reserved_bytes;       /* data.mdb is preallocated up to here */
    bool reserve_is_low;          /* less than half of the reserve is left, and the disk is full */
    _Atomic bool backup_due;      /* set on open and commit; cleared by metastore_backup() */
    pthread_mutex_t backup_mutex; /* serializes backups */
};

/** Converts an LMDB return code to an error. `what` is the prefix of the message. */
int env_error(const struct metastore *metastore, int rc, const char *what);

/**
 * Begins a transaction and takes env_lock shared. A `write` transaction waits for any other writer.
 * LMDB disables the environment after a write fails midway; in that case it is reopened first.
 * Returns 0 or a negative error.
 */
int env_begin(struct metastore *metastore, bool write, MDB_txn **txn);

/**
 * Returns 0, or DISK_FULL if the rest of the preallocated space is kept for the transactions that
 * must work on a full disk: checkpoints, deletions, and changes with `may_use_reserve`. All others
 * call it after env_begin().
 */
int env_check_reserve(const struct metastore *metastore);

/**
 * Commits the transaction if rc >= 0 and aborts it otherwise, then releases env_lock. Returns `rc`,
 * or the error of the commit.
 */
int env_end(struct metastore *metastore, MDB_txn *txn, int rc);

/** Ends a transaction like env_end(), but leaves env_lock for the caller to release. */
int env_commit(struct metastore *metastore, MDB_txn *txn, int rc);

/** Ends a read-only transaction and releases env_lock. */
void env_end_read(struct metastore *metastore, MDB_txn *txn);

/**
 * Closes and reopens the environment, unless another thread has done so since the caller read
 * `reopen_count`. The file must contain exactly what was committed. The calling thread must have no
 * open transaction. Returns 0 or a negative error; after an error, the next call tries again.
 */
int env_reopen(struct metastore *metastore, uint64_t reopen_count);

/** Stores an entry, prefixing the value with its CRC. Returns 0 or a negative error. */
int env_put(struct metastore *metastore, MDB_txn *txn, enum table table,
    const struct metastore_entry *entry);

/** Deletes a key. A missing key is not an error. Returns 0 or a negative error. */
int env_remove(struct metastore *metastore, MDB_txn *txn, enum table table,
    const struct metastore_entry *entry);

/** Results of env_get(). */
enum env_status { ENV_FOUND = 0, ENV_NONE = 1 };

/**
 * Looks up entry->key. The value points into the map and is valid until the transaction ends.
 * Returns ENV_FOUND, ENV_NONE, or an error, which is CORRUPT_MESSAGE for a CRC mismatch.
 */
int env_get(
    struct metastore *metastore, MDB_txn *txn, enum table table, struct metastore_entry *entry);

/** Verifies the CRC of a stored pair and fills `entry` without it. Returns 0 or CORRUPT_MESSAGE. */
int env_decode_value(const struct metastore *metastore, const MDB_val *key, const MDB_val *value,
    struct metastore_entry *entry);

/**
 * Calls `each` for every entry of a table in key order, in a new transaction. The entry is valid
 * only during the call. Stops at the first error and returns it.
 */
int env_each(struct metastore *metastore, enum table table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/** Stores the first and last index of the metadata log, or 0 and -1 if it is empty. */
int env_log_range(struct metastore *metastore, MDB_txn *txn, int64_t *first, int64_t *last);

/** Appends a record to the metadata log, and deletes the oldest one if the log is full. */
int env_log_append(struct metastore *metastore, MDB_txn *txn, const struct metastore_change *change,
    int64_t *index);

/** Stores the node identity. Returns 0 or a negative error. */
int env_put_identity(struct metastore *metastore, MDB_txn *txn);

/** Results of lmdb_verify(). */
enum verify_status { VERIFY_OK = 0, VERIFY_NO_FILE = 1 };

/**
 * Verifies the entire structure of an LMDB file. LMDB trusts its file and would crash on a corrupt
 * page. Returns VERIFY_OK, VERIFY_NO_FILE if the file is missing or empty, CORRUPT_MESSAGE,
 * DATA_VERSION or an I/O error. Blocks on disk I/O.
 */
int lmdb_verify(const char *path);

/** Results of backup_restore(). */
enum backup_status { BACKUP_RESTORED = 0, BACKUP_NONE = 1 };

/**
 * Restores an empty environment from the backup, within `txn`. Returns an enum backup_status or an
 * error, which is CORRUPT_MESSAGE if the backup is corrupt too.
 */
int backup_restore(struct metastore *metastore, MDB_txn *txn);

/**
 * If `rc` is CORRUPT_MESSAGE, appends recovery instructions to the message: restore the backup if
 * it is usable, or else start without metadata. Returns `rc`. Blocks on disk I/O.
 */
int backup_hint(const struct metastore *metastore, int rc);

#endif
