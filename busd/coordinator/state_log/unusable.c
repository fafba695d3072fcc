/* SPDX-License-Identifier: Apache-2.0
 * Finds and removes unusable entries. Each partition lists them; the list is normally empty.
 */
#include "coordinator/state_log/unusable.h"

#include "base/err.h"
#include "base/programs.h"
#include "coordinator/state_log/entry.h"

#include <string.h>

/** Returns the first entry from `entry` on that has the kind and, unless it is NULL, the name. */
static const struct state_log_entry *
find_unusable(const struct state_log_entry *entry, enum state_log_name_kind kind, const char *name)
{
    for (; entry; entry = entry->next) {
        enum state_log_name_kind own_kind = entry->key.type == STATE_LOG_TRANSACTION
                                                ? STATE_LOG_TRANSACTIONAL_ID
                                                : STATE_LOG_GROUP_ID;
        if (own_kind == kind && (!name || strcmp(entry->key.name, name) == 0))
            break;
    }
    return entry;
}

static const struct state_log_entry *
first_unusable(const struct state_log *log, int32_t partition)
{
    return state_log_partition_is_ready(log, partition) ? log->partitions[partition].unusable
                                                        : NULL;
}

int
state_log_check_usable(const struct state_log *log, enum state_log_name_kind kind, const char *name)
{
    if (log->unusable_count == 0 ||
        !find_unusable(first_unusable(log, state_log_partition_for(log, name)), kind, name))
        return 0;

    bool is_group = kind == STATE_LOG_GROUP_ID;
    return err_set(BUS_ERR_UNUSABLE_STATE,
        "busd cannot load the stored state of %s %.200s: an administrator can remove it with "
        "`" BUSCTL " %s`",
        is_group ? "group" : "transactional id", name,
        is_group ? "group delete" : "transaction abort");
}

bool
state_log_has_unusable(
    const struct state_log *log, enum state_log_name_kind kind, int32_t partition)
{
    return find_unusable(first_unusable(log, partition), kind, NULL) != NULL;
}

void
state_log_each_unusable(const struct state_log *log, enum state_log_name_kind kind,
    void (*visit)(void *context, const char *name), void *context)
{
    for (int32_t i = 0; i < log->partition_count; i++)
        for (const struct state_log_entry *e = first_unusable(log, i);
             (e = find_unusable(e, kind, NULL)); e = e->next)
            if (!find_unusable(e->next, kind, e->key.name))
                visit(context, e->key.name);
}

int
state_log_job_remove_unusable(
    struct state_log_job **job, enum state_log_name_kind kind, const char *name)
{
    const struct state_log_entry *e = (*job)->partition->unusable;
    int rc = 0;
    for (; rc == 0 && (e = find_unusable(e, kind, name)); e = e->next) {
        const struct state_log_record tombstone = {
            e->key.type == STATE_LOG_UNUSABLE_RECORD ? e->key.suffix : e->encoded_key, {.len = -1}};
        if (state_log_job_is_full(*job))
            rc = state_log_job_continue(job);
        if (rc == 0)
            rc = state_log_job_add_record(*job, &tombstone);
    }
    return rc;
}

int
state_log_mark_record(struct state_log *log, const char *group, struct bytes key, bool is_unusable)
{
    if (!is_unusable && log->unusable_count == 0)
        return 0;

    struct buf entry_key = {0};
    state_log_key_encode(
        &(struct state_log_key){STATE_LOG_UNUSABLE_RECORD, group, key}, &entry_key);
    const struct state_log_record record = {
        {entry_key.data, (int32_t)entry_key.length}, {.len = is_unusable ? 0 : -1}};
    int rc = buf_failed(&entry_key) ? err_no_memory() : state_log_entry_apply(log, &record, NULL);
    buf_fini(&entry_key);
    return rc;
}
