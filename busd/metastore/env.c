/* SPDX-License-Identifier: Apache-2.0
 * Opening LMDB, transactions, error translation, and checksummed entries.
 */
#include "metastore/env.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "record/crc32c.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

enum {
    FULL_BYTES = 65536,  /* a disk with less free space counts as full */
    RESERVE_PAGES = 256, /* preallocated after the last page; transactions write whole pages */
    RESERVE_CHUNK_BYTES = 128 * 1024,
};

/* LMDB reports a short write as EIO, even if the cause is that the disk has just filled up. */
static int
real_errno(const struct env *env, int errnum)
{
    struct statvfs disk;
    bool full = errnum == EIO && statvfs(env->dir, &disk) == 0 &&
                (uint64_t)disk.f_bavail * disk.f_frsize < FULL_BYTES;
    return full ? ENOSPC : errnum;
}

int
env_error(const struct env *env, int rc, const char *what)
{
    switch (rc) {
    case MDB_MAP_FULL:
        return err_set(BUS_ERR_DISK_FULL,
            "%s: %s has reached metadata.map.bytes=%zu; raise it in busd.conf and restart", what,
            env->dir, env->map_bytes);
    case MDB_VERSION_MISMATCH:
        return err_set(BUS_ERR_DATA_VERSION,
            "%s: %s/data.mdb has an unsupported LMDB format version; start the busd that wrote it",
            what, env->dir);
    case MDB_CORRUPTED:
    case MDB_INVALID:
    case MDB_PAGE_NOTFOUND:
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "%s: %s/data.mdb is corrupt (%s); %s", what,
            env->dir, mdb_strerror(rc), env->remedy);
    case MDB_PANIC:
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "%s: an earlier write to %s/data.mdb failed, and writes are disabled until the file "
            "can be reopened; check that the disk works and has free space",
            what, env->dir);
    default:
        if (rc > 0)
            return err_sys(real_errno(env, rc), "%s: %s/data.mdb", what, env->dir);
        return err_set(BUS_ERR_SYSTEM, "%s: %s/data.mdb: %s", what, env->dir, mdb_strerror(rc));
    }
}

/* ---- opening --------------------------------------------------------------------------------- */

static int
verify_file(const struct env *env)
{
    char path[DIR_BYTES_MAX + sizeof "/data.mdb"];
    snprintf(path, sizeof path, "%s/data.mdb", env->dir);
    return lmdb_verify(path);
}

static int
open_lmdb(struct env *env)
{
    MUST(!env->lmdb);
    int rc = mdb_env_create(&env->lmdb);
    if (rc == 0)
        rc = mdb_env_set_mapsize(env->lmdb, env->map_bytes);
    if (rc == 0)
        rc = mdb_env_set_maxdbs(env->lmdb, ENV_TABLES_MAX);
    if (rc == 0)
        rc = mdb_env_open(env->lmdb, env->dir, MDB_NOTLS, 0600);
    return rc == 0 ? 0 : env_error(env, rc, "cannot open the metadata");
}

static int
open_tables(struct env *env, MDB_txn *txn, unsigned flags)
{
    for (size_t i = 0; i < env->table_count; i++) {
        int rc = mdb_dbi_open(txn, env->table_names[i], flags, &env->tables[i]);
        if (rc != 0)
            return env_error(env, rc, "cannot open the metadata");
    }
    return 0;
}

int
env_open(struct env *env, MDB_txn **txn)
{
    MUST(env->table_count <= ENV_TABLES_MAX);
    pthread_rwlock_init(&env->lock, NULL);
    pthread_mutex_init(&env->reserve_lock, NULL);
    if (mkdir(env->dir, 0700) < 0 && errno != EEXIST)
        return err_sys(errno, "cannot create directory %s", env->dir);
    int rc = verify_file(env);
    if (rc >= 0)
        rc = open_lmdb(env);
    if (rc == 0)
        rc = env_begin(env, true, txn);
    if (rc < 0)
        return rc;
    rc = open_tables(env, *txn, MDB_CREATE);
    return rc < 0 ? env_end(env, *txn, rc) : 0;
}

void
env_close(struct env *env)
{
    mdb_env_close(env->lmdb);
    pthread_rwlock_destroy(&env->lock);
    pthread_mutex_destroy(&env->reserve_lock);
}

static int
open_again(struct env *env)
{
    int rc = verify_file(env);
    if (rc == VERIFY_NO_FILE)
        rc = err_set(BUS_ERR_KAFKA_STORAGE_ERROR, "%s/data.mdb is missing: restart busd", env->dir);
    if (rc == 0)
        rc = open_lmdb(env);
    if (rc < 0)
        return rc;
    MDB_txn *txn;
    rc = mdb_txn_begin(env->lmdb, NULL, MDB_RDONLY, &txn);
    if (rc != 0)
        return env_error(env, rc, "cannot open the metadata");
    rc = open_tables(env, txn, 0);
    /* Table handles stay open only after a commit, even in a read-only transaction. */
    int committed = mdb_txn_commit(txn);
    return rc == 0 && committed != 0 ? env_error(env, committed, "cannot open the metadata") : rc;
}

/**
 * Closes and reopens the environment, unless another thread has done so since the caller read
 * `reopen_count`. After an error, the next call tries again.
 */
static int
reopen(struct env *env, uint64_t reopen_count)
{
    int rc = 0;
    pthread_rwlock_wrlock(&env->lock);
    MUST(reopen_count <= env->reopen_count);
    if (env->reopen_count == reopen_count) {
        mdb_env_close(env->lmdb);
        env->lmdb = NULL;
        rc = open_again(env);
        if (rc < 0) {
            mdb_env_close(env->lmdb);
            env->lmdb = NULL;
        } else {
            trace_failure("", "reopened %s/data.mdb after a failed write", env->dir);
        }
        env->reopen_count++;
    }
    pthread_rwlock_unlock(&env->lock);
    return rc;
}

/* ---- transactions ---------------------------------------------------------------------------- */

/** Returns an LMDB code. MDB_PANIC also means that the last attempt to reopen failed. */
static int
try_begin(struct env *env, bool write, MDB_txn **txn, uint64_t *reopen_count)
{
    pthread_rwlock_rdlock(&env->lock);
    *reopen_count = env->reopen_count;
    int rc = env->lmdb ? mdb_txn_begin(env->lmdb, NULL, write ? 0 : MDB_RDONLY, txn) : MDB_PANIC;
    if (rc != 0)
        pthread_rwlock_unlock(&env->lock);
    return rc;
}

/*
 * Preallocates space after the last page, so that the commits that free space succeed on a full
 * disk. It uses aligned chunks, because a failed fallocate() on tmpfs also releases what earlier
 * calls allocated in its range. Returns false if less than half of the reserve is left, and the
 * disk is full. Requires a transaction.
 */
static bool
extend_reserve(struct env *env)
{
    MDB_envinfo info;
    MDB_stat stat;
    int fd;
    if (mdb_env_info(env->lmdb, &info) != 0 || mdb_env_stat(env->lmdb, &stat) != 0 ||
        mdb_env_get_fd(env->lmdb, &fd) != 0)
        return true;
    int64_t used = (int64_t)(info.me_last_pgno + 1) * stat.ms_psize;
    int64_t reserve = (int64_t)RESERVE_PAGES * stat.ms_psize;
    int64_t *reserved = &env->reserved_bytes;
    bool is_low = false;
    pthread_mutex_lock(&env->reserve_lock);
    if (*reserved < used)
        *reserved = used - used % RESERVE_CHUNK_BYTES;
    for (; *reserved < used + reserve; *reserved += RESERVE_CHUNK_BYTES) {
        if (fallocate(fd, FALLOC_FL_KEEP_SIZE, *reserved, RESERVE_CHUNK_BYTES) < 0) {
            is_low = (errno == ENOSPC || errno == EDQUOT) && *reserved < used + reserve / 2;
            break;
        }
    }
    pthread_mutex_unlock(&env->reserve_lock);
    return !is_low;
}

int
env_check_reserve(struct env *env)
{
    return extend_reserve(env) ? 0 : env_error(env, ENOSPC, "cannot store metadata");
}

int
env_begin(struct env *env, bool write, MDB_txn **txn)
{
    uint64_t reopen_count;
    int rc = try_begin(env, write, txn, &reopen_count);
    if (rc == MDB_PANIC) {
        int reopened = reopen(env, reopen_count);
        if (reopened < 0)
            return reopened;
        rc = try_begin(env, write, txn, &reopen_count);
    }
    if (rc == 0 && write)
        (void)extend_reserve(env);
    return rc == 0 ? 0 : env_error(env, rc, "cannot begin a transaction");
}

static int
commit_or_abort(struct env *env, MDB_txn *txn, int rc)
{
    MUST(mdb_txn_env(txn) == env->lmdb);
    if (rc < 0) {
        mdb_txn_abort(txn);
        return rc;
    }
    int committed = mdb_txn_commit(txn);
    return committed == 0 ? rc : env_error(env, committed, "cannot store metadata");
}

int
env_end(struct env *env, MDB_txn *txn, int rc)
{
    rc = commit_or_abort(env, txn, rc);
    pthread_rwlock_unlock(&env->lock);
    return rc;
}

void
env_end_read(struct env *env, MDB_txn *txn)
{
    MUST(mdb_txn_env(txn) == env->lmdb);
    mdb_txn_abort(txn);
    pthread_rwlock_unlock(&env->lock);
}

/* ---- entries --------------------------------------------------------------------------------- */

static uint32_t
crc_of(const void *key, size_t key_bytes, const void *value, size_t value_bytes)
{
    return crc32c_extend(crc32c(key, key_bytes), value, value_bytes);
}

int
env_put(struct env *env, MDB_txn *txn, unsigned table, const struct metastore_entry *entry)
{
    if (entry->key_bytes == 0 || entry->key_bytes > METASTORE_KEY_BYTES_MAX ||
        entry->value_bytes > METASTORE_VALUE_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "invalid metadata entry size: key %zu and value %zu bytes; the limits are %d and %d",
            entry->key_bytes, entry->value_bytes, METASTORE_KEY_BYTES_MAX,
            METASTORE_VALUE_BYTES_MAX);
    MDB_val key = {entry->key_bytes, (void *)(uintptr_t)entry->key};
    MDB_val value = {CRC_BYTES + entry->value_bytes, NULL};
    int rc = mdb_put(txn, env->tables[table], &key, &value, MDB_RESERVE);
    if (rc != 0)
        return env_error(env, rc, "cannot store metadata");
    uint8_t *at = value.mv_data;
    bytes_put_u32(at, crc_of(entry->key, entry->key_bytes, entry->value, entry->value_bytes));
    if (entry->value_bytes > 0)
        memcpy(at + CRC_BYTES, entry->value, entry->value_bytes);
    return 0;
}

int
env_remove(struct env *env, MDB_txn *txn, unsigned table, const struct metastore_entry *entry)
{
    MDB_val key = {entry->key_bytes, (void *)(uintptr_t)entry->key};
    int rc = mdb_del(txn, env->tables[table], &key, NULL);
    return rc == 0 || rc == MDB_NOTFOUND ? 0 : env_error(env, rc, "cannot delete metadata");
}

int
env_clear(struct env *env, MDB_txn *txn, unsigned table)
{
    int rc = mdb_drop(txn, env->tables[table], 0);
    return rc == 0 ? 0 : env_error(env, rc, "cannot clear a table");
}

int
env_decode_value(
    const struct env *env, const MDB_val *key, const MDB_val *value, struct metastore_entry *entry)
{
    const uint8_t *at = value->mv_data;
    entry->key = key->mv_data;
    entry->key_bytes = key->mv_size;
    entry->value = at + CRC_BYTES;
    entry->value_bytes = value->mv_size - CRC_BYTES;
    if (value->mv_size >= CRC_BYTES &&
        bytes_get_u32(at) == crc_of(entry->key, entry->key_bytes, entry->value, entry->value_bytes))
        return 0;
    return err_set(
        BUS_ERR_CORRUPT_MESSAGE, "checksum mismatch in %s/data.mdb; %s", env->dir, env->remedy);
}

int
env_get(struct env *env, MDB_txn *txn, unsigned table, struct metastore_entry *entry)
{
    MDB_val key = {entry->key_bytes, (void *)(uintptr_t)entry->key};
    MDB_val value;
    int rc = mdb_get(txn, env->tables[table], &key, &value);
    if (rc == MDB_NOTFOUND)
        return ENV_NONE;
    return rc == 0 ? env_decode_value(env, &key, &value, entry)
                   : env_error(env, rc, "cannot read metadata");
}

static int
iterate_cursor(struct env *env, MDB_cursor *cursor,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    MDB_val key, value;
    int rc;
    while ((rc = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == 0) {
        struct metastore_entry entry;
        int result = env_decode_value(env, &key, &value, &entry);
        if (result == 0)
            result = each(context, &entry);
        if (result < 0)
            return result;
    }
    return rc == MDB_NOTFOUND ? 0 : env_error(env, rc, "cannot read metadata");
}

int
env_each(struct env *env, unsigned table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    MDB_txn *txn;
    MDB_cursor *cursor;
    int rc = env_begin(env, false, &txn);
    if (rc < 0)
        return rc;
    rc = mdb_cursor_open(txn, env->tables[table], &cursor);
    if (rc == 0) {
        rc = iterate_cursor(env, cursor, each, context);
        mdb_cursor_close(cursor);
    } else {
        rc = env_error(env, rc, "cannot read metadata");
    }
    env_end_read(env, txn);
    return rc;
}
