/* SPDX-License-Identifier: Apache-2.0
 * Opening LMDB, transactions, error translation, and checksummed entries.
 *
 * LMDB runs without its lock file. A store into that mapping raises SIGBUS on a full file system
 * that copies on write. A writer then keeps only the last commit intact, so all readers use one
 * snapshot, which each writer replaces before the next can begin.
 */
#include "metastore/env.h"

#include "base/buf.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "base/trace.h"
#include "metastore/btrfs_reserve.h"
#include "metastore/map_fault.h"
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
            env->dir, mdb_strerror(rc), env->hint);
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

/* ---- calls that read the mapping ------------------------------------------------------------- */

struct attempt {
    int (*function)(struct env_call *call);
    struct env_call *call;
    int rc;
};

static void
run_attempt(void *context)
{
    struct attempt *attempt = context;
    attempt->rc = attempt->function(attempt->call);
}

int
env_call(int (*function)(struct env_call *call), struct env_call *call)
{
    struct attempt attempt = {function, call, EIO};
    /* A fault leaves a write transaction in an unknown state, so all its further calls fail,
     * including the commit. end_write() then closes the environment. */
    bool writes = call->txn && call->txn != call->env->snapshot;
    if (!(writes && call->env->has_fault) && !map_fault_try(run_attempt, &attempt) && writes)
        call->env->has_fault = true;
    return attempt.rc;
}

static int
call_begin_read(struct env_call *call)
{
    return mdb_txn_begin(call->env->lmdb, NULL, MDB_RDONLY, call->context);
}

static int
call_begin_write(struct env_call *call)
{
    return mdb_txn_begin(call->env->lmdb, NULL, 0, call->context);
}

static int
call_commit(struct env_call *call)
{
    return mdb_txn_commit(call->txn);
}

struct usage {
    MDB_envinfo info;
    MDB_stat stat;
};

static int
call_usage(struct env_call *call)
{
    struct usage *usage = call->context;
    int rc = mdb_env_info(call->env->lmdb, &usage->info);
    return rc == 0 ? mdb_env_stat(call->env->lmdb, &usage->stat) : rc;
}

static int
call_put(struct env_call *call)
{
    return mdb_put(
        call->txn, call->env->tables[call->table], &call->key, &call->value, MDB_RESERVE);
}

static int
call_delete(struct env_call *call)
{
    return mdb_del(call->txn, call->env->tables[call->table], &call->key, NULL);
}

static int
call_clear(struct env_call *call)
{
    return mdb_drop(call->txn, call->env->tables[call->table], 0);
}

/* Copies the value to the buffer call->context. */
static int
call_get(struct env_call *call)
{
    int rc = mdb_get(call->txn, call->env->tables[call->table], &call->key, &call->value);
    if (rc == 0)
        buf_put(call->context, call->value.mv_data, call->value.mv_size);
    return rc;
}

/*
 * The first use of a table in a transaction reads the mapping. mdb_cursor_open() would do that
 * between allocating the cursor and returning it.
 */
int
env_open_cursor(const struct env_call *call, MDB_cursor **cursor)
{
    MDB_stat unused;
    MDB_dbi table = call->env->tables[call->table];
    int rc = mdb_stat(call->txn, table, &unused);
    return rc == 0 ? mdb_cursor_open(call->txn, table, cursor) : rc;
}

/* For each entry of a table: the sizes of its key and value, and then those. */
struct table_copy {
    MDB_cursor *cursor;
    struct buf entries;
};

static int
call_copy_table(struct env_call *call)
{
    struct table_copy *copy = call->context;
    int rc = env_open_cursor(call, &copy->cursor);
    while (
        rc == 0 && (rc = mdb_cursor_get(copy->cursor, &call->key, &call->value, MDB_NEXT)) == 0) {
        const size_t sizes[] = {call->key.mv_size, call->value.mv_size};
        buf_put(&copy->entries, sizes, sizeof sizes);
        buf_put(&copy->entries, call->key.mv_data, sizes[0]);
        buf_put(&copy->entries, call->value.mv_data, sizes[1]);
    }
    return rc == MDB_NOTFOUND ? 0 : rc;
}

/* ---- opening --------------------------------------------------------------------------------- */

/*
 * lmdb_verify() knows only the pages of LMDB 0.9, and would reject a file that a later library has
 * written. Their format changes in 0.9.90, which precedes 1.0. configure has the same bound, but
 * the shared library may have been replaced since.
 */
[[nodiscard]] static int
check_library(void)
{
    int major, minor, patch;
    mdb_version(&major, &minor, &patch);
    if (MDB_VERINT(major, minor, patch) < MDB_VERINT(0, 9, 90))
        return 0;
    return err_set(BUS_ERR_DATA_VERSION,
        "cannot store metadata with LMDB %d.%d.%d, whose file format busd does not know: run busd "
        "with LMDB 0.9",
        major, minor, patch);
}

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
        rc = mdb_env_open(env->lmdb, env->dir, MDB_NOTLS | MDB_NOLOCK, 0600);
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

/* Requires both locks. */
static void
close_lmdb(struct env *env)
{
    MUST_HOLD(&env->write_lock);
    MUST_HOLD(&env->read_lock);

    mdb_txn_abort(env->snapshot);
    mdb_env_close(env->lmdb);
    env->snapshot = NULL;
    env->lmdb = NULL;
    env->has_fault = false;
}

/* Returns an LMDB code, and closes the environment unless that is 0. Requires both locks. */
static int
take_snapshot(struct env *env)
{
    MUST_HOLD(&env->write_lock);
    MUST_HOLD(&env->read_lock);

    mdb_txn_abort(env->snapshot);
    env->snapshot = NULL;
    int rc = env_call(call_begin_read, &(struct env_call){.env = env, .context = &env->snapshot});
    if (rc != 0)
        close_lmdb(env);
    return rc;
}

int
env_open(struct env *env, MDB_txn **txn)
{
    MUST(env->table_count <= ENV_TABLES_MAX);
    pthread_mutex_init(&env->write_lock, NULL);
    pthread_mutex_init(&env->read_lock, NULL);
    pthread_mutex_init(&env->reserve_lock, NULL);

    int rc = check_library();
    if (rc < 0)
        return rc;

    if (mkdir(env->dir, 0700) < 0 && errno != EEXIST)
        return err_sys(errno, "cannot create directory %s", env->dir);
    rc = verify_file(env);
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
    mdb_txn_abort(env->snapshot);
    mdb_env_close(env->lmdb);
    env->snapshot = NULL;
    env->lmdb = NULL;

    buf_fini(&env->values[0]);
    buf_fini(&env->values[1]);
    pthread_mutex_destroy(&env->write_lock);
    pthread_mutex_destroy(&env->read_lock);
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
    if (rc == 0 && committed == 0)
        committed = take_snapshot(env);
    return rc == 0 && committed != 0 ? env_error(env, committed, "cannot open the metadata") : rc;
}

/* Reopens the environment if an error has closed it. Requires write_lock. */
static int
ensure_open(struct env *env)
{
    MUST_HOLD(&env->write_lock);

    if (env->lmdb)
        return 0;

    pthread_mutex_lock(&env->read_lock);
    int rc = open_again(env);
    if (rc < 0)
        close_lmdb(env);
    else
        trace_failure("", "reopened %s/data.mdb after a failed write", env->dir);
    pthread_mutex_unlock(&env->read_lock);
    return rc;
}

/* ---- transactions ---------------------------------------------------------------------------- */

/*
 * Preallocates space after the last page, so that the commits that free space succeed on a full
 * disk. It uses aligned chunks, because a failed fallocate() on tmpfs also releases what earlier
 * calls allocated in its range. Returns false if less than half of the reserve is left, and the
 * disk is full. Requires a transaction.
 */
static bool
extend_reserve(struct env *env)
{
    struct usage usage;
    int fd;
    if (env_call(call_usage, &(struct env_call){.env = env, .context = &usage}) != 0 ||
        mdb_env_get_fd(env->lmdb, &fd) != 0)
        return true;

    int64_t used = (int64_t)(usage.info.me_last_pgno + 1) * usage.stat.ms_psize;
    int64_t reserve = (int64_t)RESERVE_PAGES * usage.stat.ms_psize;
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

static int
begin_read(struct env *env, MDB_txn **txn)
{
    for (;;) {
        pthread_mutex_lock(&env->read_lock);
        if ((*txn = env->snapshot))
            return 0;
        pthread_mutex_unlock(&env->read_lock);

        /* An error has closed the environment. Reopening needs write_lock, which must be taken
         * before read_lock, so another writer may fail before this thread has the snapshot. */
        pthread_mutex_lock(&env->write_lock);
        int rc = ensure_open(env);
        pthread_mutex_unlock(&env->write_lock);
        if (rc < 0)
            return rc;
    }
}

/* Publishes the last commit to the readers, or closes LMDB after a fault. Releases write_lock. */
static void
end_write(struct env *env)
{
    pthread_mutex_lock(&env->read_lock);
    if (env->has_fault)
        close_lmdb(env);
    else if (env->lmdb)
        (void)take_snapshot(env);
    pthread_mutex_unlock(&env->read_lock);
    pthread_mutex_unlock(&env->write_lock);
}

int
env_begin(struct env *env, bool write, MDB_txn **txn)
{
    if (!write)
        return begin_read(env, txn);

    pthread_mutex_lock(&env->write_lock);
    int rc = ensure_open(env);
    if (rc == 0 &&
        (rc = env_call(call_begin_write, &(struct env_call){.env = env, .context = txn})) != 0) {
        env->has_fault = true;
        rc = env_error(env, rc, "cannot begin a transaction");
    }

    if (rc < 0)
        end_write(env);
    else
        (void)extend_reserve(env);
    return rc;
}

int
env_end(struct env *env, MDB_txn *txn, int rc)
{
    MUST(mdb_txn_env(txn) == env->lmdb);
    if (rc >= 0)
        btrfs_reserve_update(env->dir);
    int committed = rc < 0 ? 0 : env_call(call_commit, &(struct env_call){.env = env, .txn = txn});

    /* An abandoned transaction may refer to cursors on the stack, which an abort would free. */
    if (rc < 0 && !env->has_fault)
        mdb_txn_abort(txn);
    end_write(env);
    return committed == 0 ? rc : env_error(env, committed, "cannot store metadata");
}

void
env_end_read(struct env *env, MDB_txn *txn)
{
    MUST(txn == env->snapshot);
    buf_fini(&env->values[1]);
    pthread_mutex_unlock(&env->read_lock);
}

/* ---- entries --------------------------------------------------------------------------------- */

static uint32_t
crc_of(const void *key, size_t key_bytes, const void *value, size_t value_bytes)
{
    return crc32c_extend(crc32c(key, key_bytes), value, value_bytes);
}

static struct env_call
call_for(struct env *env, MDB_txn *txn, unsigned table, const struct metastore_entry *entry)
{
    return (struct env_call){
        env, txn, table, .key = {entry->key_bytes, (void *)(uintptr_t)entry->key}};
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

    struct env_call call = call_for(env, txn, table, entry);
    call.value.mv_size = CRC_BYTES + entry->value_bytes;
    int rc = env_call(call_put, &call);
    if (rc != 0)
        return env_error(env, rc, "cannot store metadata");

    uint8_t *at = call.value.mv_data;
    bytes_put_u32(at, crc_of(entry->key, entry->key_bytes, entry->value, entry->value_bytes));
    if (entry->value_bytes > 0)
        memcpy(at + CRC_BYTES, entry->value, entry->value_bytes);
    return 0;
}

int
env_remove(struct env *env, MDB_txn *txn, unsigned table, const struct metastore_entry *entry)
{
    struct env_call call = call_for(env, txn, table, entry);
    int rc = env_call(call_delete, &call);
    return rc == 0 || rc == MDB_NOTFOUND ? 0 : env_error(env, rc, "cannot delete metadata");
}

int
env_clear(struct env *env, MDB_txn *txn, unsigned table)
{
    int rc = env_call(call_clear, &(struct env_call){env, txn, .table = table});
    return rc == 0 ? 0 : env_error(env, rc, "cannot clear a table");
}

/** Verifies the CRC of a stored pair and fills `entry` without it. Returns 0 or CORRUPT_MESSAGE. */
static int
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
        BUS_ERR_CORRUPT_MESSAGE, "checksum mismatch in %s/data.mdb; %s", env->dir, env->hint);
}

int
env_get(struct env *env, MDB_txn *txn, unsigned table, struct metastore_entry *entry)
{
    struct env_call call = call_for(env, txn, table, entry);
    struct buf *copy = call.context = &env->values[txn == env->snapshot];
    buf_clear(copy);
    int rc = env_call(call_get, &call);
    if (rc != 0)
        return rc == MDB_NOTFOUND ? ENV_NONE : env_error(env, rc, "cannot read metadata");
    if (buf_reserve(copy, CRC_BYTES) < 0 || buf_failed(copy))
        return err_no_memory();
    return env_decode_value(env, &call.key, &(MDB_val){copy->length, copy->data}, entry);
}

int
env_each(struct env *env, unsigned table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    struct table_copy copy = {0};
    struct env_call call = {.env = env, .table = table, .context = &copy};
    int rc = env_begin(env, false, &call.txn);
    if (rc < 0)
        return rc;

    rc = env_call(call_copy_table, &call);
    mdb_cursor_close(copy.cursor);
    env_end_read(env, call.txn);
    if (rc != 0)
        rc = env_error(env, rc, "cannot read metadata");
    else if (buf_failed(&copy.entries))
        rc = err_no_memory();

    for (size_t at = 0; rc >= 0 && at < copy.entries.length;) {
        struct metastore_entry entry;
        size_t sizes[2];
        memcpy(sizes, copy.entries.data + at, sizeof sizes);
        uint8_t *key = copy.entries.data + at + sizeof sizes;
        at += sizeof sizes + sizes[0] + sizes[1];
        rc = env_decode_value(
            env, &(MDB_val){sizes[0], key}, &(MDB_val){sizes[1], key + sizes[0]}, &entry);
        if (rc == 0)
            rc = each(context, &entry);
    }

    buf_fini(&copy.entries);
    return rc < 0 ? rc : 0;
}
