/* SPDX-License-Identifier: Apache-2.0
 * The LMDB environment as the files of meta/ see it: tables of values with a CRC in front. Inside
 * meta/ only.
 */
#ifndef METASTORE_ENV_H
#define METASTORE_ENV_H

#include "base/buf.h"
#include "metastore/metastore.h"

#include <lmdb.h>
#include <pthread.h>
#include <stdatomic.h>

/** The tables of the environment. */
enum table {
    TABLE_IDENTITY,    /* "identity" -> struct meta_identity, packed */
    TABLE_LOG,         /* index, 8 bytes -> command */
    TABLE_STATE,       /* as meta_commit() gives them */
    TABLE_CHECKPOINTS, /* topic id, partition -> bytes */
    TABLE_DELETIONS,   /* topic id -> what is left to be removed of a deleted topic */
    TABLE_OFFSETS,     /* META_OFFSETS; those of enum meta_table follow in its order */
    TABLE_PRODUCERS,   /* META_PRODUCERS */
    TABLES
};

enum {
    LOG_RECORDS_MAX = 4096,       /* commands that stay in the log: the state is in the rows */
    METASTORE_FORMAT_VERSION = 1, /* of the environment's content */
    CRC_BYTES = 4,                /* in front of each value */
    LOG_KEY_BYTES = 8,            /* big-endian: the order of keys is that of indexes */
    DIR_BYTES_MAX = 240,
};

struct metastore {
    MDB_env *env;
    MDB_dbi tables[TABLES];
    struct metastore_identity identity;
    char dir[DIR_BYTES_MAX + 1];
    char data_dir[DIR_BYTES_MAX + 1]; /* the data folder, with a slash at its end */
    size_t map_bytes;
    pthread_rwlock_t env_lock; /* transactions hold it shared, opening anew exclusively */
    uint64_t reopen_count;     /* how often; by `gate` */
    int64_t log_last; /* index of the last command that was committed; the loop's, or by `gate` */
    _Atomic bool backup_due;      /* set at the start and by a commit; pairs with meta_backup() */
    pthread_mutex_t backup_mutex; /* one backup at a time */
};

/** The failure for a return code of LMDB; `what` is what was tried. */
int env_error(const struct metastore *metastore, int rc, const char *what);

/**
 * Starts a transaction; `write` waits for the one that another thread has open. After a write that
 * failed in the middle LMDB refuses its environment for good: then it is opened anew first.
 */
int env_begin(struct metastore *metastore, bool write, MDB_txn **txn);

/** Ends a transaction: commits when rc >= 0, else drops it; returns rc or the failure. */
int env_end(struct metastore *metastore, MDB_txn *txn, int rc);

/** The same for a writer that has something to note before `gate` is given back, which it does. */
int env_commit(struct metastore *metastore, MDB_txn *txn, int rc);

/** Ends a transaction that has only read. */
void env_end_read(struct metastore *metastore, MDB_txn *txn);

/**
 * Closes the environment and opens it anew, unless another thread has done so since it was opened
 * for the `seen`th time. What is in it must be what was committed. 0 or a failure; then the next
 * call tries again. No transaction of this thread is open.
 */
int env_reopen(struct metastore *metastore, uint64_t reopen_count);

/** Puts a value with its CRC. */
int env_put(struct metastore *metastore, MDB_txn *txn, enum table table,
    const struct metastore_entry *entry);

/** Removes a key; an absent one is no failure. */
int env_remove(struct metastore *metastore, MDB_txn *txn, enum table table,
    const struct metastore_entry *entry);

/** Outcomes of env_get(). */
enum env_status { ENV_FOUND = 0, ENV_NONE = 1 };

/** Finds the value of row->key; it points into the map until the end of the transaction.
 * CORRUPT_MESSAGE when the CRC is wrong. */
int env_get(
    struct metastore *metastore, MDB_txn *txn, enum table table, struct metastore_entry *entry);

/** Checks and strips the CRC of a pair. 0 or CORRUPT_MESSAGE. */
int env_decode_value(const struct metastore *metastore, const MDB_val *key, const MDB_val *value,
    struct metastore_entry *entry);

/** Calls `each` for every row of a table, in the order of keys, in a transaction of its own; stops
 * at its first failure and returns it. The row is good during the call only. */
int env_each(struct metastore *metastore, enum table table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context);

/** The first and last index of the metadata log; 0 and -1 when it is empty. */
int env_log_range(struct metastore *metastore, MDB_txn *txn, int64_t *first, int64_t *last);

/** Appends a command and trims the log's old end. */
int env_log_append(struct metastore *metastore, MDB_txn *txn, const struct metastore_change *change,
    int64_t *index);

/** Writes the identity. */
int env_put_identity(struct metastore *metastore, MDB_txn *txn);

/** Outcomes of file_check(). */
enum verify_status { VERIFY_OK = 0, VERIFY_NO_FILE = 1 };

/**
 * Checks the whole structure of an LMDB file, so that LMDB never follows a damaged page: it trusts
 * its file and would crash. FILE_NONE when it is absent or empty; CORRUPT_MESSAGE, DATA_VERSION or
 * a failure to read otherwise. Blocks: for the disk.
 */
int lmdb_verify(const char *path);

/** Outcomes of backup_restore(). */
enum backup_status { BACKUP_RESTORED = 0, BACKUP_NONE = 1 };

/** Fills an empty environment from the backup, as part of `txn`. CORRUPT_MESSAGE when that is
 * damaged too. */
int backup_restore(struct metastore *metastore, MDB_txn *txn);

/** Appends to the text of a CORRUPT_MESSAGE what to do: start from the backup, if that is good, or
 * else without the metadata. Returns rc. Blocks: for the disk. */
int backup_hint(const struct metastore *metastore, int rc);

#endif
