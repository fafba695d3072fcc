/* SPDX-License-Identifier: Apache-2.0
 * The LMDB environment of the metadata log.
 */
#include "metastore/raft_store.h"

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/file.h"
#include "metastore/metastore_internal.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { OWNER_TABLE, LOG_TABLE, RAFT_TABLES };
enum { OWNER_BYTES = 16 + METASTORE_CLUSTER_ID_BYTES };

static const char *const table_names[RAFT_TABLES] = {"owner", "log"};

static const char hint[] = "a single broker recreates it if you move it away and restart busd; "
                           "a broker of a cluster cannot do without it";

struct raft_store {
    struct env env;
    const struct metastore *metastore;
    bool is_foreign;
    atomic_bool is_unusable; /* relaxed: it publishes no other data */
    MDB_txn *txn;
};

static struct metastore_entry
owner_entry(const struct raft_store *store, uint8_t value[OWNER_BYTES])
{
    const struct metastore_identity *identity = &store->metastore->identity;
    memcpy(value, identity->instance_id, 16);
    memcpy(value + 16, identity->cluster_id, METASTORE_CLUSTER_ID_BYTES);
    return (struct metastore_entry){"owner", value, 5, OWNER_BYTES};
}

/**
 * Sets is_foreign, or records the owner of a new store. The directories of a new store are flushed
 * first, so a store that has an owner is durable.
 */
static int
check_owner(struct raft_store *store, MDB_txn *txn)
{
    uint8_t value[OWNER_BYTES];
    struct metastore_entry expected = owner_entry(store, value), found = expected;
    int rc = env_get(&store->env, txn, OWNER_TABLE, &found);
    if (rc == ENV_FOUND)
        store->is_foreign =
            found.value_bytes != OWNER_BYTES || memcmp(found.value, value, OWNER_BYTES) != 0;
    if (rc != ENV_NONE)
        return rc;

    rc = file_sync_dir(store->env.dir);
    if (rc == 0)
        rc = file_sync_dir(store->metastore->data_dir);
    return rc < 0 ? rc : env_put(&store->env, txn, OWNER_TABLE, &expected);
}

int
raft_store_open(const struct metastore *metastore, struct raft_store **store)
{
    struct raft_store *s = *store = calloc(1, sizeof *s);
    if (!s)
        return err_no_memory();
    s->metastore = metastore;
    s->env = (struct env){.map_bytes = metastore->env.map_bytes,
        .table_names = table_names,
        .table_count = RAFT_TABLES,
        .hint = hint};
    snprintf(s->env.dir, sizeof s->env.dir, "%.*sraft", DIR_BYTES_MAX - 4, metastore->data_dir);

    MDB_txn *txn;
    int rc = env_open(&s->env, &txn);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        err_hint(rc, "%s", hint);
    if (rc == 0)
        rc = env_end(&s->env, txn, check_owner(s, txn));
    if (rc < 0)
        raft_store_close(store);
    return rc;
}

void
raft_store_close(struct raft_store **store)
{
    if (*store)
        env_close(&(*store)->env);
    free(*store);
    *store = NULL;
}

const char *
raft_store_dir(const struct raft_store *store)
{
    return store->env.dir;
}

bool
raft_store_is_foreign(const struct raft_store *store)
{
    return store->is_foreign;
}

int
raft_store_reset(struct raft_store *store)
{
    uint8_t value[OWNER_BYTES];
    struct metastore_entry owner = owner_entry(store, value);
    int rc = raft_store_begin(store);
    if (rc < 0)
        return rc;

    rc = env_clear(&store->env, store->txn, LOG_TABLE);
    if (rc == 0)
        rc = env_put(&store->env, store->txn, OWNER_TABLE, &owner);
    rc = raft_store_end(store, rc);
    store->is_foreign = store->is_foreign && rc < 0;
    return rc;
}

int
raft_store_read(struct raft_store *store, int64_t key, struct buf *value)
{
    uint8_t key_bytes[8];
    bytes_put_i64(key_bytes, key);
    struct metastore_entry entry = {.key = key_bytes, .key_bytes = sizeof key_bytes};

    MDB_txn *txn;
    int rc = env_begin(&store->env, false, &txn);
    if (rc < 0)
        return rc;
    rc = env_get(&store->env, txn, LOG_TABLE, &entry);
    if (rc == ENV_FOUND)
        buf_put(value, entry.value, entry.value_bytes);
    env_end_read(&store->env, txn);

    if (rc == ENV_FOUND && buf_failed(value))
        return err_no_memory();
    return rc == ENV_NONE ? RAFT_STORE_NONE : rc;
}

int
raft_store_begin(struct raft_store *store)
{
    int rc = env_begin(&store->env, true, &store->txn);
    atomic_store_explicit(&store->is_unusable, rc < 0, memory_order_relaxed);
    return rc;
}

bool
raft_store_is_unusable(const struct raft_store *store)
{
    return store && atomic_load_explicit(&store->is_unusable, memory_order_relaxed);
}

int
raft_store_put(struct raft_store *store, int64_t key, const void *value, size_t size)
{
    uint8_t key_bytes[8];
    bytes_put_i64(key_bytes, key);
    struct metastore_entry entry = {key_bytes, value, sizeof key_bytes, size};
    return size > 0 ? env_put(&store->env, store->txn, LOG_TABLE, &entry)
                    : env_remove(&store->env, store->txn, LOG_TABLE, &entry);
}

int
raft_store_end(struct raft_store *store, int rc)
{
    return env_end(&store->env, store->txn, rc);
}
