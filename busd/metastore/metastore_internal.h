/* SPDX-License-Identifier: Apache-2.0
 * The state and the tables of the metastore. Internal to metastore/.
 */
#ifndef METASTORE_METASTORE_INTERNAL_H
#define METASTORE_METASTORE_INTERNAL_H

#include "metastore/env.h"

#include <stdatomic.h>

/** The tables of the environment. */
enum table {
    TABLE_IDENTITY,    /* "identity" -> packed struct metastore_identity */
    TABLE_STATE,       /* the entries passed to metastore_commit() */
    TABLE_CHECKPOINTS, /* topic id, partition -> bytes */
    TABLE_DELETIONS,   /* topic id -> pending deletion */
    TABLE_OFFSETS,     /* first cache table; same order as enum metastore_table */
    TABLE_PRODUCERS,   /* METASTORE_PRODUCERS */
    TABLES
};

struct metastore {
    struct env env;
    struct metastore_identity identity;
    char data_dir[DIR_BYTES_MAX + 1]; /* with a trailing slash */
    _Atomic bool backup_due;          /* set on open and commit; cleared by metastore_backup() */
    pthread_mutex_t backup_mutex;     /* serializes backups */
};

/** Stores the node identity. Returns 0 or a negative error. */
int metastore_put_identity(
    struct metastore *metastore, MDB_txn *txn, const struct metastore_identity *identity);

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
