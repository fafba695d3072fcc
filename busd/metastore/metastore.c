/* SPDX-License-Identifier: Apache-2.0
 * Opening and closing the metastore, the node identity, commits, and checkpoints.
 */
#include "metastore/metastore.h"

#include "base/buf.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/file.h"
#include "base/trace.h"
#include "metastore/metastore_internal.h"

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
    IDENTITY_VERSION = 1,
    IDENTITY_BYTES = 1 + 4 + 16 + METASTORE_CLUSTER_ID_BYTES, /* version, node, instance, cluster */
    CHECKPOINT_KEY_BYTES = 16 + 4,
    PATH_BYTES_MAX = 300,
};

static const char *const table_names[TABLES] = {
    [TABLE_IDENTITY] = "identity",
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
metastore_put_identity(
    struct metastore *metastore, MDB_txn *txn, const struct metastore_identity *identity)
{
    uint8_t bytes[IDENTITY_BYTES];
    bytes[0] = IDENTITY_VERSION;
    bytes_put_i32(bytes + 1, identity->node_id);
    memcpy(bytes + 5, identity->instance_id, 16);
    memcpy(bytes + 21, identity->cluster_id, METASTORE_CLUSTER_ID_BYTES);
    struct metastore_entry entry = {"identity", bytes, 8, sizeof bytes};
    return env_put(&metastore->env, txn, TABLE_IDENTITY, &entry);
}

/** Reads the stored identity. Returns ENV_FOUND, ENV_NONE or a negative error. */
static int
get_identity(struct metastore *metastore, MDB_txn *txn, struct metastore_identity *identity)
{
    struct metastore_entry entry = {.key = "identity", .key_bytes = 8};
    int rc = env_get(&metastore->env, txn, TABLE_IDENTITY, &entry);
    if (rc != ENV_FOUND)
        return rc;

    const uint8_t *bytes = entry.value;
    if (entry.value_bytes > 0 && bytes[0] > IDENTITY_VERSION)
        return err_set(BUS_ERR_DATA_VERSION,
            "%s was written by a newer busd (format version %u, this one supports %d); start that "
            "version",
            metastore->env.dir, bytes[0], IDENTITY_VERSION);
    if (entry.value_bytes != IDENTITY_BYTES)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "%s/data.mdb: the node identity is corrupt",
            metastore->env.dir);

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

const char *
metastore_dir(const struct metastore *metastore)
{
    return metastore->env.dir;
}

/* ---- open, close ---------------------------------------------------------------------------- */

/**
 * Makes the directory entries of a new environment durable. LMDB syncs only file contents, so a
 * crash could otherwise lose the file and everything committed to it.
 */
static int
sync_directories(const struct metastore *metastore)
{
    int rc = file_sync_dir(metastore->env.dir);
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
        rc = metastore_put_identity(metastore, txn, &metastore->identity);
    return rc;
}

static int
open_all(struct metastore *metastore, int32_t node_id)
{
    MDB_txn *txn;
    int rc = env_open(&metastore->env, &txn);
    if (rc < 0)
        return backup_hint(metastore, rc);
    rc = get_identity(metastore, txn, &metastore->identity);
    if (rc == ENV_NONE)
        rc = initialize_env(metastore, txn, node_id);
    return env_end(&metastore->env, txn, rc);
}

/** Derives the data directory from the path, because "dir/.." is wrong if `dir` is a symlink. */
static void
set_dirs(struct metastore *metastore, const char *dir)
{
    MUST(strlen(dir) <= DIR_BYTES_MAX);
    const char *slash = strrchr(dir, '/');
    snprintf(metastore->env.dir, sizeof metastore->env.dir, "%s", dir);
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
    m->env.map_bytes = options->map_bytes;
    m->env.table_names = table_names;
    m->env.table_count = TABLES;
    m->env.hint =
        "stop busd, move the file away and restart to restore the metadata from its backup";
    pthread_mutex_init(&m->backup_mutex, NULL);

    int rc = open_all(m, options->node_id);
    if (rc < 0) {
        env_close(&m->env);
        pthread_mutex_destroy(&m->backup_mutex);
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
    env_close(&(*metastore)->env);
    pthread_mutex_destroy(&(*metastore)->backup_mutex);
    free(*metastore);
    *metastore = NULL;
}

/* ---- state entries --------------------------------------------------------------------------- */

int
metastore_commit(struct metastore *metastore, const struct metastore_change *change)
{
    MDB_txn *txn;
    int rc = env_begin(&metastore->env, true, &txn);
    if (rc < 0)
        return rc;

    if (change->replaces_all)
        rc = env_clear(&metastore->env, txn, TABLE_STATE);
    for (size_t i = 0; rc == 0 && i < change->entry_count; i++) {
        const struct metastore_entry *entry = &change->entries[i];
        /* An entry without a value stands for the removal of its key. */
        rc = entry->value_bytes > 0 ? env_put(&metastore->env, txn, TABLE_STATE, entry)
                                    : env_remove(&metastore->env, txn, TABLE_STATE, entry);
    }
    for (size_t i = 0; rc == 0 && i < change->deletion_count; i++)
        rc = env_put(&metastore->env, txn, TABLE_DELETIONS, &change->deletions[i]);
    if (rc == 0 && change->identity)
        rc = metastore_put_identity(metastore, txn, change->identity);
    rc = env_end(&metastore->env, txn, rc);

    if (rc == 0 && change->identity)
        metastore->identity = *change->identity;
    /* Release: pairs with the exchange in metastore_backup(), which then sees the commit. */
    if (rc == 0)
        atomic_store_explicit(&metastore->backup_due, true, memory_order_release);
    return rc;
}

int
metastore_check_space(struct metastore *metastore)
{
    MDB_txn *txn;
    int rc = env_begin(&metastore->env, false, &txn);
    if (rc < 0)
        return rc;
    rc = env_check_reserve(&metastore->env);
    env_end_read(&metastore->env, txn);
    return rc;
}

int
metastore_each_entry(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    return env_each(&metastore->env, TABLE_STATE, each, context);
}

/* ---- checkpoints ---------------------------------------------------------------------------- */

static void
checkpoint_key(uint8_t key[CHECKPOINT_KEY_BYTES], const uint8_t topic_id[16], int32_t partition)
{
    memcpy(key, topic_id, 16);
    bytes_put_i32(key + 16, partition);
}

int
metastore_checkpoint_load(
    struct metastore *metastore, const uint8_t topic_id[16], int32_t partition, struct buf *out)
{
    MDB_txn *txn;
    int rc = env_begin(&metastore->env, false, &txn);
    if (rc < 0)
        return rc;

    uint8_t key[CHECKPOINT_KEY_BYTES];
    checkpoint_key(key, topic_id, partition);
    struct metastore_entry entry = {.key = key, .key_bytes = sizeof key};
    rc = env_get(&metastore->env, txn, TABLE_CHECKPOINTS, &entry);
    if (rc == ENV_FOUND)
        buf_put(out, entry.value, entry.value_bytes);
    env_end_read(&metastore->env, txn);

    if (rc == ENV_NONE)
        return METASTORE_CHECKPOINT_NONE;
    return buf_failed(out) ? err_no_memory() : rc;
}

int
metastore_each_checkpoint(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    return env_each(&metastore->env, TABLE_CHECKPOINTS, each, context);
}

int
metastore_checkpoints_save(
    struct metastore *metastore, const struct metastore_checkpoint *checkpoints, size_t count)
{
    MDB_txn *txn;
    int rc = env_begin(&metastore->env, true, &txn);
    if (rc < 0)
        return rc;

    for (size_t i = 0; rc == 0 && i < count; i++) {
        uint8_t key[CHECKPOINT_KEY_BYTES];
        checkpoint_key(key, checkpoints[i].topic_id, checkpoints[i].partition);
        struct metastore_entry entry = {
            key, checkpoints[i].bytes, sizeof key, checkpoints[i].byte_count};
        rc = entry.value ? env_put(&metastore->env, txn, TABLE_CHECKPOINTS, &entry)
                         : env_remove(&metastore->env, txn, TABLE_CHECKPOINTS, &entry);
    }
    return env_end(&metastore->env, txn, rc);
}
