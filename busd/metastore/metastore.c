/* SPDX-License-Identifier: Apache-2.0
 * Opening and closing the metastore, the node identity, commits, and checkpoints.
 */
#include "metastore/metastore.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/file.h"
#include "base/trace.h"
#include "metastore/env.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    IDENTITY_BYTES = 1 + 4 + 16 + METASTORE_CLUSTER_ID_BYTES, /* version, node, instance, cluster */
    CHECKPOINT_KEY_BYTES = 16 + 4,
    CHECKPOINT_FORMAT_1_BYTES = 56,
    PATH_BYTES_MAX = 300,
};

static const char *const table_names[TABLES] = {
    [TABLE_IDENTITY] = "identity",
    [TABLE_LOG] = "log",
    [TABLE_STATE] = "rows",
    [TABLE_CHECKPOINTS] = "checkpoints",
    [TABLE_DELETIONS] = "removals",
    [TABLE_OFFSETS] = "offsets",
    [TABLE_PRODUCERS] = "producers",
};

/* ---- identity ------------------------------------------------------------------------------- */

static int
random_bytes(void *bytes, size_t n)
{
    ssize_t got = getrandom(bytes, n, 0);
    return got == (ssize_t)n ? 0 : err_sys(errno, "getrandom");
}

/** Encodes 16 bytes as 22 characters of base64url without padding. */
static void
format_cluster_id(const uint8_t id[16], char text[METASTORE_CLUSTER_ID_BYTES + 1])
{
    static const char alphabet[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    for (int i = 0; i < METASTORE_CLUSTER_ID_BYTES; i++) {
        int bit = i * 6;
        unsigned pair = (unsigned)id[bit / 8] << 8;
        if (bit / 8 + 1 < 16)
            pair |= id[bit / 8 + 1];
        text[i] = alphabet[pair >> (10 - bit % 8) & 63];
    }
    text[METASTORE_CLUSTER_ID_BYTES] = '\0';
}

static int
make_identity(struct metastore *metastore, int32_t node_id)
{
    uint8_t cluster[16];
    int rc = random_bytes(cluster, sizeof cluster);
    if (rc == 0)
        rc = random_bytes(metastore->identity.instance_id, sizeof metastore->identity.instance_id);
    if (rc < 0)
        return rc;
    cluster[0] &= 0x7f; /* never start with '-', which tools would parse as an option */
    format_cluster_id(cluster, metastore->identity.cluster_id);
    metastore->identity.node_id = node_id;
    return 0;
}

int
env_put_identity(struct metastore *metastore, MDB_txn *txn)
{
    uint8_t bytes[IDENTITY_BYTES];
    bytes[0] = METASTORE_FORMAT_VERSION;
    bytes_put_i32(bytes + 1, metastore->identity.node_id);
    memcpy(bytes + 5, metastore->identity.instance_id, 16);
    memcpy(bytes + 21, metastore->identity.cluster_id, METASTORE_CLUSTER_ID_BYTES);
    struct metastore_entry entry = {"identity", bytes, 8, sizeof bytes};
    return env_put(metastore, txn, TABLE_IDENTITY, &entry);
}

/** Reads the stored identity. Returns ENV_FOUND, ENV_NONE or a negative error. */
static int
get_identity(struct metastore *metastore, MDB_txn *txn, struct metastore_identity *identity)
{
    struct metastore_entry entry = {.key = "identity", .key_bytes = 8};
    int rc = env_get(metastore, txn, TABLE_IDENTITY, &entry);
    if (rc != ENV_FOUND)
        return rc;
    const uint8_t *bytes = entry.value;
    if (entry.value_bytes > 0 && bytes[0] > METASTORE_FORMAT_VERSION)
        return err_set(BUS_ERR_DATA_VERSION,
            "%s was written by a newer busd (format version %u, this one supports %d); start that "
            "version",
            metastore->dir, bytes[0], METASTORE_FORMAT_VERSION);
    if (entry.value_bytes != IDENTITY_BYTES)
        return err_set(
            BUS_ERR_CORRUPT_MESSAGE, "%s/data.mdb: the node identity is corrupt", metastore->dir);
    identity->node_id = bytes_get_i32(bytes + 1);
    memcpy(identity->instance_id, bytes + 5, 16);
    memcpy(identity->cluster_id, bytes + 21, METASTORE_CLUSTER_ID_BYTES);
    return ENV_FOUND;
}

const struct metastore_identity *
metastore_identity(const struct metastore *metastore)
{
    return &metastore->identity;
}

/* ---- open, close ---------------------------------------------------------------------------- */

static int
open_tables(struct metastore *metastore, MDB_txn *txn, unsigned flags)
{
    for (int i = 0; i < TABLES; i++) {
        int rc = mdb_dbi_open(txn, table_names[i], flags, &metastore->tables[i]);
        if (rc != 0)
            return env_error(metastore, rc, "cannot open the metadata");
    }
    return 0;
}

static int
open_env(struct metastore *metastore)
{
    MUST(!metastore->env);
    int rc = mdb_env_create(&metastore->env);
    if (rc == 0)
        rc = mdb_env_set_mapsize(metastore->env, metastore->map_bytes);
    if (rc == 0)
        rc = mdb_env_set_maxdbs(metastore->env, TABLES);
    if (rc == 0)
        rc = mdb_env_open(metastore->env, metastore->dir, MDB_NOTLS, 0600);
    return rc == 0 ? 0 : env_error(metastore, rc, "cannot open the metadata");
}

/**
 * Makes the directory entries of a new environment durable. LMDB syncs only file contents, so a
 * crash could otherwise lose the file and everything committed to it.
 */
static int
sync_directories(const struct metastore *metastore)
{
    int rc = file_sync_dir(metastore->dir);
    return rc < 0 ? rc : file_sync_dir(metastore->data_dir);
}

/**
 * Fails if topic logs exist although the metadata is new. Their topics would be unknown, so the
 * logs would be inaccessible, and quarantined when a topic of the same name is created.
 */
static int
check_no_logs(const struct metastore *metastore)
{
    char path[PATH_BYTES_MAX];
    snprintf(path, sizeof path, "%stopics", metastore->data_dir);
    DIR *topics = opendir(path);
    if (!topics)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot open directory %s", path);
    const struct dirent *entry = readdir(topics);
    while (entry && !strchr(entry->d_name, '-')) /* look for <topic>-<partition> */
        entry = readdir(topics);
    int rc = 0;
    if (entry)
        rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "found topic logs but no metadata");
    closedir(topics);
    return backup_hint(metastore, rc);
}

/**
 * Initializes a new environment from the backup, or else with a new identity. The directories are
 * synced before the commit, so an environment that has an identity is always durable.
 */
static int
initialize_env(struct metastore *metastore, MDB_txn *txn, int32_t node_id)
{
    int rc = sync_directories(metastore);
    if (rc == 0)
        rc = backup_restore(metastore, txn);
    if (rc != BACKUP_NONE)
        return backup_hint(metastore, rc);
    rc = check_no_logs(metastore);
    if (rc == 0)
        rc = make_identity(metastore, node_id);
    if (rc == 0)
        rc = env_put_identity(metastore, txn);
    return rc;
}

/** Opens the tables and reads the identity. */
static int
open_content(struct metastore *metastore, int32_t node_id)
{
    MDB_txn *txn;
    int rc = env_begin(metastore, true, &txn);
    if (rc < 0)
        return rc;
    rc = open_tables(metastore, txn, MDB_CREATE);
    if (rc == 0)
        rc = get_identity(metastore, txn, &metastore->identity);
    if (rc == ENV_NONE)
        rc = initialize_env(metastore, txn, node_id);
    int64_t first;
    if (rc == 0)
        rc = env_log_range(metastore, txn, &first, &metastore->log_last);
    return env_end(metastore, txn, rc);
}

static int
make_dir(const char *dir)
{
    if (mkdir(dir, 0700) == 0 || errno == EEXIST)
        return 0;
    return err_sys(errno, "cannot create directory %s", dir);
}

static int
check_file(const struct metastore *metastore)
{
    char path[PATH_BYTES_MAX];
    snprintf(path, sizeof path, "%s/data.mdb", metastore->dir);
    return backup_hint(metastore, lmdb_verify(path));
}

static int
open_all(struct metastore *metastore, int32_t node_id)
{
    int rc = make_dir(metastore->dir);
    if (rc < 0)
        return rc;
    rc = check_file(metastore);
    if (rc >= 0)
        rc = open_env(metastore);
    return rc < 0 ? rc : open_content(metastore, node_id);
}

/**
 * Checks that the reopened file holds exactly what was committed. A write that LMDB reported as
 * failed may have reached the file nevertheless.
 */
static int
check_unchanged(struct metastore *metastore, MDB_txn *txn)
{
    /* Use a copy: other threads read the identity without a lock. */
    struct metastore_identity identity = metastore->identity;
    int64_t first, last;
    int rc = get_identity(metastore, txn, &identity);
    if (rc == 0)
        rc = env_log_range(metastore, txn, &first, &last);
    bool same = rc == 0 && last == metastore->log_last &&
                memcmp(&identity, &metastore->identity, sizeof identity) == 0;
    if (rc < 0 || same)
        return rc;
    return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
        "%s/data.mdb contains a change that was reported as failed, or lacks a committed one: "
        "restart busd to continue with the contents of the file",
        metastore->dir);
}

static int
reopen_env(struct metastore *metastore)
{
    int rc = check_file(metastore);
    if (rc == VERIFY_NO_FILE)
        rc = err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "%s/data.mdb is missing: restart busd to restore it from %s/backup", metastore->dir,
            metastore->dir);
    if (rc == 0)
        rc = open_env(metastore);
    if (rc < 0)
        return rc;
    MDB_txn *txn;
    rc = mdb_txn_begin(metastore->env, NULL, MDB_RDONLY, &txn);
    if (rc != 0)
        return env_error(metastore, rc, "cannot open the metadata");
    rc = open_tables(metastore, txn, 0);
    if (rc == 0)
        rc = check_unchanged(metastore, txn);
    /* Table handles stay open only after a commit, even in a read-only transaction. */
    int committed = mdb_txn_commit(txn);
    return rc == 0 && committed != 0 ? env_error(metastore, committed, "cannot open the metadata")
                                     : rc;
}

int
env_reopen(struct metastore *metastore, uint64_t reopen_count)
{
    int rc = 0;
    pthread_rwlock_wrlock(&metastore->env_lock);
    MUST(reopen_count <= metastore->reopen_count);
    if (metastore->reopen_count == reopen_count) {
        mdb_env_close(metastore->env);
        metastore->env = NULL;
        rc = reopen_env(metastore);
        if (rc < 0) {
            mdb_env_close(metastore->env);
            metastore->env = NULL;
        } else {
            trace(TRACE_NOTICE, "reopened %s/data.mdb after a failed write", metastore->dir);
        }
        metastore->reopen_count++;
    }
    pthread_rwlock_unlock(&metastore->env_lock);
    return rc;
}

/** Derives the data directory from the path, because "dir/.." is wrong if `dir` is a symlink. */
static void
set_dirs(struct metastore *metastore, const char *dir)
{
    MUST(strlen(dir) <= DIR_BYTES_MAX);
    const char *slash = strrchr(dir, '/');
    snprintf(metastore->dir, sizeof metastore->dir, "%s", dir);
    if (slash)
        memcpy(metastore->data_dir, dir, (size_t)(slash - dir) + 1);
    else
        memcpy(metastore->data_dir, "./", 2);
}

int
metastore_open(const struct metastore_options *options, struct metastore **metastore)
{
    *metastore = NULL;
    if (strlen(options->dir) > DIR_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the path %s is too long", options->dir);
    struct metastore *m = calloc(1, sizeof *m);
    if (!m)
        return err_no_memory();
    set_dirs(m, options->dir);
    m->map_bytes = options->map_bytes;
    pthread_mutex_init(&m->backup_mutex, NULL);
    pthread_rwlock_init(&m->env_lock, NULL);
    int rc = open_all(m, options->node_id);
    if (rc < 0) {
        mdb_env_close(m->env);
        pthread_mutex_destroy(&m->backup_mutex);
        pthread_rwlock_destroy(&m->env_lock);
        free(m);
        return rc;
    }
    /* If the last run was killed, the backup may be stale. Relaxed: no other thread has the pointer
     * yet. */
    atomic_store_explicit(&m->backup_due, true, memory_order_relaxed);
    *metastore = m;
    return 0;
}

void
metastore_close(struct metastore **metastore)
{
    if (!*metastore)
        return;
    if (metastore_backup(*metastore) < 0)
        trace(TRACE_WARNING, "%s", err_text());
    mdb_env_close((*metastore)->env);
    pthread_mutex_destroy(&(*metastore)->backup_mutex);
    pthread_rwlock_destroy(&(*metastore)->env_lock);
    free(*metastore);
    *metastore = NULL;
}

/* ---- state entries and metadata log ---------------------------------------------------------- */

static int
put_entries(struct metastore *metastore, MDB_txn *txn, const struct metastore_change *change)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < change->entry_count; i++) {
        const struct metastore_entry *entry = &change->entries[i];
        rc = entry->value_bytes > 0 ? env_put(metastore, txn, TABLE_STATE, entry)
                                    : env_remove(metastore, txn, TABLE_STATE, entry);
    }
    return rc;
}

int
metastore_commit(struct metastore *metastore, const struct metastore_change *change, int64_t *index)
{
    MDB_txn *txn;
    int rc = env_begin(metastore, true, &txn);
    if (rc < 0)
        return rc;
    if (!change->may_use_reserve)
        rc = env_check_reserve(metastore);
    if (rc == 0)
        rc = env_log_append(metastore, txn, change, index);
    if (rc == 0)
        rc = put_entries(metastore, txn, change);
    if (rc == 0 && change->deletion)
        rc = env_put(metastore, txn, TABLE_DELETIONS, change->deletion);
    rc = env_commit(metastore, txn, rc);
    /* Update log_last before unlocking, so that env_reopen() sees it agree with the file. */
    if (rc == 0)
        metastore->log_last = *index;
    pthread_rwlock_unlock(&metastore->env_lock);
    /* Release: pairs with the exchange in metastore_backup(), which then sees the commit. */
    if (rc == 0)
        atomic_store_explicit(&metastore->backup_due, true, memory_order_release);
    return rc;
}

int
metastore_each_entry(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    return env_each(metastore, TABLE_STATE, each, context);
}

int
metastore_log_range(struct metastore *metastore, int64_t *first, int64_t *last)
{
    MDB_txn *txn;
    int rc = env_begin(metastore, false, &txn);
    if (rc < 0)
        return rc;
    rc = env_log_range(metastore, txn, first, last);
    env_end_read(metastore, txn);
    return rc;
}

int
metastore_log_read(struct metastore *metastore, int64_t index,
    int (*each)(void *context, const void *record, size_t n), void *context)
{
    MDB_txn *txn;
    int rc = env_begin(metastore, false, &txn);
    if (rc < 0)
        return rc;
    uint8_t key[LOG_KEY_BYTES];
    bytes_put_i64(key, index);
    struct metastore_entry entry = {.key = key, .key_bytes = sizeof key};
    rc = env_get(metastore, txn, TABLE_LOG, &entry);
    if (rc == ENV_FOUND)
        rc = each(context, entry.value, entry.value_bytes);
    else if (rc == ENV_NONE)
        rc = err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "the metadata log has no record %" PRId64, index);
    env_end_read(metastore, txn);
    return rc;
}

/* ---- checkpoints ---------------------------------------------------------------------------- */

static void
checkpoint_key(uint8_t key[CHECKPOINT_KEY_BYTES], const uint8_t topic_id[16], int32_t partition)
{
    memcpy(key, topic_id, 16);
    bytes_put_i32(key + 16, partition);
}

int
metastore_checkpoint_load(struct metastore *metastore, const uint8_t topic_id[16],
    int32_t partition, void *bytes, size_t byte_count)
{
    MDB_txn *txn;
    int rc = env_begin(metastore, false, &txn);
    if (rc < 0)
        return rc;
    uint8_t key[CHECKPOINT_KEY_BYTES];
    checkpoint_key(key, topic_id, partition);
    struct metastore_entry entry = {.key = key, .key_bytes = sizeof key};
    rc = env_get(metastore, txn, TABLE_CHECKPOINTS, &entry);
    if (rc == ENV_FOUND &&
        (entry.value_bytes == byte_count ||
            (entry.value_bytes == CHECKPOINT_FORMAT_1_BYTES && entry.value_bytes < byte_count))) {
        memset(bytes, 0, byte_count);
        memcpy(bytes, entry.value, entry.value_bytes);
    } else if (rc == ENV_FOUND || rc == -BUS_ERR_CORRUPT_MESSAGE) {
        trace(TRACE_WARNING,
            "the checkpoint of partition %" PRId32 " is corrupt; its log will be scanned",
            partition);
        rc = METASTORE_CHECKPOINT_NONE;
    } else if (rc == ENV_NONE) {
        rc = METASTORE_CHECKPOINT_NONE;
    }
    env_end_read(metastore, txn);
    return rc;
}

int
metastore_checkpoints_save(
    struct metastore *metastore, const struct metastore_checkpoint *checkpoints, size_t count)
{
    MDB_txn *txn;
    int rc = env_begin(metastore, true, &txn);
    if (rc < 0)
        return rc;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        uint8_t key[CHECKPOINT_KEY_BYTES];
        checkpoint_key(key, checkpoints[i].topic_id, checkpoints[i].partition);
        struct metastore_entry entry = {
            key, checkpoints[i].bytes, sizeof key, checkpoints[i].byte_count};
        rc = entry.value ? env_put(metastore, txn, TABLE_CHECKPOINTS, &entry)
                         : env_remove(metastore, txn, TABLE_CHECKPOINTS, &entry);
    }
    return env_end(metastore, txn, rc);
}
