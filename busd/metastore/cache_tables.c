/* SPDX-License-Identifier: Apache-2.0
 * Cache tables: state that is derived from logs and can be rebuilt from them.
 */
#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "metastore/metastore_internal.h"

static enum table
table_of(enum metastore_table table)
{
    MUST(table == METASTORE_OFFSETS || table == METASTORE_PRODUCERS);
    return TABLE_OFFSETS + (unsigned)table;
}

static bool
only_deletes(const struct metastore_entry *entries, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (entries[i].value_bytes > 0)
            return false;
    return true;
}

int
metastore_table_save(struct metastore *metastore, enum metastore_table table,
    const struct metastore_entry *entries, size_t count)
{
    MDB_txn *txn;
    int rc = env_begin(&metastore->env, true, &txn);
    if (rc < 0)
        return rc;

    if (!only_deletes(entries, count))
        rc = env_check_reserve(&metastore->env);
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = entries[i].value_bytes > 0
                 ? env_put(&metastore->env, txn, table_of(table), &entries[i])
                 : env_remove(&metastore->env, txn, table_of(table), &entries[i]);
    return env_end(&metastore->env, txn, rc);
}

static int
call_stat(struct env_call *call)
{
    return mdb_stat(call->txn, call->env->tables[call->table], call->context);
}

int64_t
metastore_table_bytes(struct metastore *metastore, enum metastore_table table)
{
    MDB_txn *txn;
    MDB_stat stat;
    int rc = env_begin(&metastore->env, false, &txn);
    if (rc < 0)
        return rc;

    rc = env_call(
        call_stat, &(struct env_call){&metastore->env, txn, table_of(table), .context = &stat});
    env_end_read(&metastore->env, txn);
    if (rc != 0)
        return env_error(&metastore->env, rc, "cannot read table statistics");

    size_t pages = stat.ms_branch_pages + stat.ms_leaf_pages + stat.ms_overflow_pages;
    return (int64_t)(pages * stat.ms_psize);
}

int
metastore_table_each(struct metastore *metastore, enum metastore_table table,
    int (*each)(void *context, const struct metastore_entry *entry), void *context)
{
    return env_each(&metastore->env, table_of(table), each, context);
}

int
metastore_table_load(struct metastore *metastore, enum metastore_table table,
    const struct metastore_entry *entry, struct buf *out)
{
    MDB_txn *txn;
    int rc = env_begin(&metastore->env, false, &txn);
    if (rc < 0)
        return rc;

    struct metastore_entry found = *entry;
    rc = env_get(&metastore->env, txn, table_of(table), &found);
    if (rc == ENV_FOUND)
        buf_put(out, found.value, found.value_bytes);
    env_end_read(&metastore->env, txn);

    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        trace(TRACE_WARNING, "%s; rebuilding the entry from the log", err_text());
    if (rc == -BUS_ERR_CORRUPT_MESSAGE || rc == ENV_NONE)
        return METASTORE_TABLE_NONE;
    return rc == ENV_FOUND && buf_failed(out) ? err_no_memory() : rc;
}

int
metastore_table_clear(struct metastore *metastore, enum metastore_table table)
{
    MDB_txn *txn;
    int rc = env_begin(&metastore->env, true, &txn);
    if (rc < 0)
        return rc;
    return env_end(&metastore->env, txn, env_clear(&metastore->env, txn, table_of(table)));
}
