/* SPDX-License-Identifier: Apache-2.0
 * The table of pending deletions: deleted topics whose files may still exist.
 */
#include "metastore/metastore_internal.h"

#include <string.h>

enum { TOPIC_ID_BYTES = 16 };

int
metastore_each_deletion(struct metastore *metastore,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    return env_each(&metastore->env, TABLE_DELETIONS, each, context);
}

/** Deletes all checkpoints of the topic whose id is call->key. Returns an LMDB code. */
static int
delete_checkpoints(struct env_call *call)
{
    MDB_cursor *cursor;
    MDB_val key = call->key, value;
    int rc = env_open_cursor(call, &cursor);
    if (rc != 0)
        return rc;

    rc = mdb_cursor_get(cursor, &key, &value, MDB_SET_RANGE);
    while (rc == 0 && key.mv_size > TOPIC_ID_BYTES &&
           memcmp(key.mv_data, call->key.mv_data, TOPIC_ID_BYTES) == 0) {
        rc = mdb_cursor_del(cursor, 0);
        /* The cursor is now on the next entry, but MDB_GET_CURRENT fails at the end of a page. */
        if (rc == 0)
            rc = mdb_cursor_get(cursor, &key, &value, MDB_NEXT);
    }

    mdb_cursor_close(cursor);
    return rc == MDB_NOTFOUND ? 0 : rc;
}

int
metastore_finish_deletion(struct metastore *metastore, const uint8_t topic_id[TOPIC_ID_BYTES])
{
    MDB_txn *txn;
    struct metastore_entry entry = {.key = topic_id, .key_bytes = TOPIC_ID_BYTES};
    int rc = env_begin(&metastore->env, true, &txn);
    if (rc < 0)
        return rc;

    struct env_call call = {&metastore->env, txn, TABLE_CHECKPOINTS,
        .key = {TOPIC_ID_BYTES, (void *)(uintptr_t)topic_id}};
    rc = env_call(delete_checkpoints, &call);
    if (rc != 0)
        rc = env_error(&metastore->env, rc, "cannot delete metadata");
    else
        rc = env_remove(&metastore->env, txn, TABLE_DELETIONS, &entry);
    return env_end(&metastore->env, txn, rc);
}
