/* SPDX-License-Identifier: Apache-2.0
 * LMDB transactions, error translation, checksummed entries, and the metadata log.
 */
#include "metastore/env.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "record/crc32c.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <string.h>
#include <sys/statvfs.h>

enum {
    FULL_BYTES = 65536,          /* a disk with less free space counts as full */
    RESERVE_BYTES = 1024 * 1024, /* preallocated after the last page */
    RESERVE_CHUNK_BYTES = 128 * 1024,
};

/* LMDB reports a short write as EIO, even if the cause is that the disk has just filled up. */
static int
real_errno(const struct metastore *metastore, int errnum)
{
    struct statvfs disk;
    bool full = errnum == EIO && statvfs(metastore->dir, &disk) == 0 &&
                (uint64_t)disk.f_bavail * disk.f_frsize < FULL_BYTES;
    return full ? ENOSPC : errnum;
}

int
env_error(const struct metastore *metastore, int rc, const char *what)
{
    switch (rc) {
    case MDB_MAP_FULL:
        return err_set(BUS_ERR_DISK_FULL,
            "%s: %s has reached metadata.map.bytes=%zu; raise it in busd.conf and restart", what,
            metastore->dir, metastore->map_bytes);
    case MDB_VERSION_MISMATCH:
        return err_set(BUS_ERR_DATA_VERSION,
            "%s: %s/data.mdb has an unsupported LMDB format version; start the busd that wrote it",
            what, metastore->dir);
    case MDB_CORRUPTED:
    case MDB_INVALID:
    case MDB_PAGE_NOTFOUND:
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "%s: %s/data.mdb is corrupt (%s); stop busd, move the file away and restart to restore "
            "the metadata from %s/backup",
            what, metastore->dir, mdb_strerror(rc), metastore->dir);
    case MDB_PANIC:
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "%s: an earlier write to %s/data.mdb failed, and writes are disabled until the file "
            "can be reopened; check that the disk works and has free space",
            what, metastore->dir);
    default:
        if (rc > 0)
            return err_sys(real_errno(metastore, rc), "%s: %s/data.mdb", what, metastore->dir);
        return err_set(
            BUS_ERR_SYSTEM, "%s: %s/data.mdb: %s", what, metastore->dir, mdb_strerror(rc));
    }
}

/** Returns an LMDB code. MDB_PANIC also means that the last attempt to reopen failed. */
static int
try_begin(struct metastore *metastore, bool write, MDB_txn **txn, uint64_t *reopen_count)
{
    pthread_rwlock_rdlock(&metastore->env_lock);
    *reopen_count = metastore->reopen_count;
    int rc = metastore->env ? mdb_txn_begin(metastore->env, NULL, write ? 0 : MDB_RDONLY, txn)
                            : MDB_PANIC;
    if (rc != 0)
        pthread_rwlock_unlock(&metastore->env_lock);
    return rc;
}

/*
 * Preallocates space after the last page, so that the commits that free space succeed on a full
 * disk. It uses aligned chunks, because a failed fallocate() on tmpfs also releases what earlier
 * calls allocated in its range. Requires a write transaction.
 */
static void
extend_reserve(struct metastore *metastore)
{
    MDB_envinfo info;
    MDB_stat stat;
    int fd;
    metastore->reserve_is_low = false;
    if (mdb_env_info(metastore->env, &info) != 0 || mdb_env_stat(metastore->env, &stat) != 0 ||
        mdb_env_get_fd(metastore->env, &fd) != 0)
        return;
    int64_t used = (int64_t)(info.me_last_pgno + 1) * stat.ms_psize;
    int64_t *reserved = &metastore->reserved_bytes;
    if (*reserved < used)
        *reserved = used - used % RESERVE_CHUNK_BYTES;
    for (; *reserved < used + RESERVE_BYTES; *reserved += RESERVE_CHUNK_BYTES) {
        if (fallocate(fd, FALLOC_FL_KEEP_SIZE, *reserved, RESERVE_CHUNK_BYTES) < 0) {
            metastore->reserve_is_low =
                (errno == ENOSPC || errno == EDQUOT) && *reserved < used + RESERVE_BYTES / 2;
            return;
        }
    }
}

int
env_check_reserve(const struct metastore *metastore)
{
    return metastore->reserve_is_low ? env_error(metastore, ENOSPC, "cannot store metadata") : 0;
}

int
env_begin(struct metastore *metastore, bool write, MDB_txn **txn)
{
    uint64_t reopen_count;
    int rc = try_begin(metastore, write, txn, &reopen_count);
    if (rc == MDB_PANIC) {
        int reopened = env_reopen(metastore, reopen_count);
        if (reopened < 0)
            return reopened;
        rc = try_begin(metastore, write, txn, &reopen_count);
    }
    if (rc == 0 && write)
        extend_reserve(metastore);
    return rc == 0 ? 0 : env_error(metastore, rc, "cannot begin a transaction");
}

int
env_commit(struct metastore *metastore, MDB_txn *txn, int rc)
{
    MUST(mdb_txn_env(txn) == metastore->env);
    if (rc < 0) {
        mdb_txn_abort(txn);
        return rc;
    }
    int committed = mdb_txn_commit(txn);
    return committed == 0 ? rc : env_error(metastore, committed, "cannot store metadata");
}

int
env_end(struct metastore *metastore, MDB_txn *txn, int rc)
{
    rc = env_commit(metastore, txn, rc);
    pthread_rwlock_unlock(&metastore->env_lock);
    return rc;
}

void
env_end_read(struct metastore *metastore, MDB_txn *txn)
{
    MUST(mdb_txn_env(txn) == metastore->env);
    mdb_txn_abort(txn);
    pthread_rwlock_unlock(&metastore->env_lock);
}

static uint32_t
crc_of(const void *key, size_t key_bytes, const void *value, size_t value_bytes)
{
    return crc32c_extend(crc32c(key, key_bytes), value, value_bytes);
}

int
env_put(struct metastore *metastore, MDB_txn *txn, enum table table,
    const struct metastore_entry *entry)
{
    if (entry->key_bytes == 0 || entry->key_bytes > METASTORE_KEY_BYTES_MAX ||
        entry->value_bytes > METASTORE_VALUE_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "invalid metadata entry size: key %zu and value %zu bytes; the limits are %d and %d",
            entry->key_bytes, entry->value_bytes, METASTORE_KEY_BYTES_MAX,
            METASTORE_VALUE_BYTES_MAX);
    MDB_val key = {entry->key_bytes, (void *)(uintptr_t)entry->key};
    MDB_val value = {CRC_BYTES + entry->value_bytes, NULL};
    int rc = mdb_put(txn, metastore->tables[table], &key, &value, MDB_RESERVE);
    if (rc != 0)
        return env_error(metastore, rc, "cannot store metadata");
    uint8_t *at = value.mv_data;
    bytes_put_u32(at, crc_of(entry->key, entry->key_bytes, entry->value, entry->value_bytes));
    if (entry->value_bytes > 0)
        memcpy(at + CRC_BYTES, entry->value, entry->value_bytes);
    return 0;
}

int
env_remove(struct metastore *metastore, MDB_txn *txn, enum table table,
    const struct metastore_entry *entry)
{
    MDB_val key = {entry->key_bytes, (void *)(uintptr_t)entry->key};
    int rc = mdb_del(txn, metastore->tables[table], &key, NULL);
    return rc == 0 || rc == MDB_NOTFOUND ? 0 : env_error(metastore, rc, "cannot delete metadata");
}

int
env_decode_value(const struct metastore *metastore, const MDB_val *key, const MDB_val *value,
    struct metastore_entry *entry)
{
    const uint8_t *at = value->mv_data;
    entry->key = key->mv_data;
    entry->key_bytes = key->mv_size;
    entry->value = at + CRC_BYTES;
    entry->value_bytes = value->mv_size - CRC_BYTES;
    if (value->mv_size >= CRC_BYTES &&
        bytes_get_u32(at) == crc_of(entry->key, entry->key_bytes, entry->value, entry->value_bytes))
        return 0;
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "checksum mismatch in %s/data.mdb; stop busd, move the file away and restart to restore "
        "the metadata from %s/backup",
        metastore->dir, metastore->dir);
}

int
env_get(struct metastore *metastore, MDB_txn *txn, enum table table, struct metastore_entry *entry)
{
    MDB_val key = {entry->key_bytes, (void *)(uintptr_t)entry->key};
    MDB_val value;
    int rc = mdb_get(txn, metastore->tables[table], &key, &value);
    if (rc == MDB_NOTFOUND)
        return ENV_NONE;
    return rc == 0 ? env_decode_value(metastore, &key, &value, entry)
                   : env_error(metastore, rc, "cannot read metadata");
}

/* ---- the metadata log ----------------------------------------------------------------------- */

/** Reads the index at one end of the log. Leaves `*index` unchanged if the log is empty. */
static int
log_end(struct metastore *metastore, MDB_cursor *cursor, MDB_cursor_op op, int64_t *index)
{
    MDB_val key, value;
    struct metastore_entry entry;
    int rc = mdb_cursor_get(cursor, &key, &value, op);
    if (rc == MDB_NOTFOUND)
        return 0;
    if (rc != 0)
        return env_error(metastore, rc, "cannot read the metadata log");
    rc = env_decode_value(metastore, &key, &value, &entry);
    if (rc == 0 && entry.key_bytes != LOG_KEY_BYTES)
        rc = env_error(metastore, MDB_CORRUPTED, "cannot read the metadata log");
    if (rc == 0)
        *index = bytes_get_i64(entry.key);
    return rc;
}

static int
iterate_cursor(struct metastore *metastore, MDB_cursor *cursor,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    MDB_val key, value;
    int rc;
    while ((rc = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == 0) {
        struct metastore_entry entry;
        int result = env_decode_value(metastore, &key, &value, &entry);
        if (result == 0)
            result = each(context, &entry);
        if (result < 0)
            return result;
    }
    return rc == MDB_NOTFOUND ? 0 : env_error(metastore, rc, "cannot read metadata");
}

int
env_each(struct metastore *metastore, enum table table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    MDB_txn *txn;
    MDB_cursor *cursor;
    int rc = env_begin(metastore, false, &txn);
    if (rc < 0)
        return rc;
    rc = mdb_cursor_open(txn, metastore->tables[table], &cursor);
    if (rc == 0) {
        rc = iterate_cursor(metastore, cursor, each, context);
        mdb_cursor_close(cursor);
    } else {
        rc = env_error(metastore, rc, "cannot read metadata");
    }
    env_end_read(metastore, txn);
    return rc;
}

int
env_log_range(struct metastore *metastore, MDB_txn *txn, int64_t *first, int64_t *last)
{
    MDB_cursor *cursor;
    *first = 0;
    *last = -1;
    int rc = mdb_cursor_open(txn, metastore->tables[TABLE_LOG], &cursor);
    if (rc != 0)
        return env_error(metastore, rc, "cannot read the metadata log");
    rc = log_end(metastore, cursor, MDB_FIRST, first);
    if (rc == 0)
        rc = log_end(metastore, cursor, MDB_LAST, last);
    mdb_cursor_close(cursor);
    if (rc == 0 && (*first < 0 || *last == INT64_MAX || *last < *first - 1 ||
                       *last - *first >= LOG_RECORDS_MAX))
        rc = env_error(metastore, MDB_CORRUPTED, "cannot read the metadata log");
    return rc;
}

int
env_log_append(struct metastore *metastore, MDB_txn *txn, const struct metastore_change *change,
    int64_t *index)
{
    int64_t first, last;
    int rc = env_log_range(metastore, txn, &first, &last);
    if (rc < 0)
        return rc;
    uint8_t key[LOG_KEY_BYTES];
    bytes_put_i64(key, last + 1);
    struct metastore_entry entry = {key, change->record, sizeof key, change->record_bytes};
    rc = env_put(metastore, txn, TABLE_LOG, &entry);
    if (rc == 0 && last + 1 - first >= LOG_RECORDS_MAX) {
        bytes_put_i64(key, first);
        rc = env_remove(metastore, txn, TABLE_LOG, &entry);
    }
    *index = last + 1;
    return rc;
}
