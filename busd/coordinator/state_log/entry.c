/* SPDX-License-Identifier: Apache-2.0
 * The cache of entries. In the snapshot, an entry is a StoredEntry.
 */
#include "coordinator/state_log/entry.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/trace.h"
#include "coordinator/state_log/cost.h"
#include "metastore/metastore.h"
#include "protocol/arena.h"
#include "protocol/messages.h"

#include <stdlib.h>
#include <string.h>

enum {
    KEY_HEAD_BYTES = 2 + 2, /* the type and the length of the name */
    SNAPSHOT_KEY_BYTES = 1 + 8,
    SUMMARY_ARENA_BYTES_MAX = 64 << 20,
};

void
state_log_key_encode(const struct state_log_key *key, struct buf *out)
{
    uint8_t head[KEY_HEAD_BYTES];
    size_t name_bytes = strlen(key->name);
    MUST(key->type >= STATE_LOG_TYPE_FIRST && name_bytes <= INT16_MAX);
    bytes_put_i16(head, key->type);
    bytes_put_i16(head + 2, (int16_t)name_bytes);
    buf_put(out, head, sizeof head);
    buf_put(out, key->name, name_bytes);
    if (key->suffix.len > 0)
        buf_put(out, key->suffix.data, (size_t)key->suffix.len);
}

/** Allocates an entry without a value. Returns 0, NO_MEMORY or CORRUPT_MESSAGE. */
static int
new_entry(struct bytes key, struct state_log_entry **out)
{
    int32_t name_bytes = key.len >= KEY_HEAD_BYTES ? bytes_get_i16(key.data + 2) : -1;
    if (name_bytes < 0 || name_bytes > key.len - KEY_HEAD_BYTES ||
        memchr(key.data + KEY_HEAD_BYTES, '\0', (size_t)name_bytes))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "an entry of " OFFSETS_TOPIC " has an invalid key");

    struct state_log_entry *entry =
        calloc(1, sizeof *entry + (size_t)key.len + (size_t)name_bytes + 1);
    if (!entry)
        return err_no_memory();

    char *name = (char *)entry->bytes + key.len;
    int32_t suffix_at = KEY_HEAD_BYTES + name_bytes;
    memcpy(entry->bytes, key.data, (size_t)key.len);
    memcpy(name, key.data + KEY_HEAD_BYTES, (size_t)name_bytes);
    entry->node.kind = SNAPSHOT_ENTRY;
    entry->encoded_key = (struct bytes){entry->bytes, key.len};
    entry->key = (struct state_log_key){
        bytes_get_i16(key.data), name, {entry->bytes + suffix_at, key.len - suffix_at}};
    *out = entry;
    return 0;
}

static struct state_log_partition *
partition_of(const struct state_log *log, const struct state_log_entry *entry)
{
    return &log->partitions[state_log_partition_for(log, entry->key.name)];
}

struct state_log_entry *
state_log_entry_find(const struct state_log_partition *partition, struct bytes key)
{
    struct state_log_entry *entry;
    HASH_FIND(hh, partition->entries, key.data, (size_t)key.len, entry);
    return entry;
}

void
state_log_entry_mark(
    struct state_log_partition *partition, struct state_log_entry *entry, bool is_unusable)
{
    if (is_unusable == state_log_entry_is_unusable(entry))
        return;
    if (is_unusable) {
        DL_APPEND(partition->unusable, entry);
        partition->state_log->unusable_count++;
    } else {
        DL_DELETE(partition->unusable, entry);
        entry->prev = entry->next = NULL;
        partition->state_log->unusable_count--;
    }
}

static void
free_entry(struct state_log_partition *partition, struct state_log_entry *entry)
{
    state_log_entry_mark(partition, entry, false);
    HASH_DEL(partition->entries, entry);
    fair_quota_release(&partition->state_log->space, &entry->space);
    free((void *)entry->value.data);
    free(entry);
}

static void
drop_entry(struct state_log_partition *partition, struct state_log_entry *entry)
{
    snapshot_mark_deleted(partition->state_log, &entry->node);
    free_entry(partition, entry);
}

static void
charge_entry(struct state_log *log, struct state_log_entry *entry, const char *user)
{
    struct arena arena;
    arena_init(&arena, SUMMARY_ARENA_BYTES_MAX);
    struct value_summary value = state_log_summarize(entry->encoded_key, entry->value, &arena);
    if (!user)
        user = value.user ? value.user : fair_quota_user(&entry->space);
    fair_quota_charge(&log->space, &entry->space, user, state_log_cost(entry->encoded_key, &value));
    arena_fini(&arena);
}

static int
set_value(
    struct state_log *log, struct state_log_entry *entry, struct bytes value, const char *user)
{
    uint8_t *copy = malloc((size_t)value.len + 1);
    if (!copy)
        return err_no_memory();
    if (value.len > 0)
        memcpy(copy, value.data, (size_t)value.len);

    free((void *)entry->value.data);
    entry->value = (struct bytes){copy, value.len};
    entry->uptime_ms = state_log_uptime_ms(log);

    /* A new value may load, so it clears the mark. The entry that stands for an unusable record of
     * Kafka's formats is always marked; see state_log_mark_record(). */
    state_log_entry_mark(
        partition_of(log, entry), entry, entry->key.type == STATE_LOG_UNUSABLE_RECORD);
    charge_entry(log, entry, user);
    snapshot_mark_dirty(log, &entry->node);
    return 0;
}

/** Adds the result of new_entry() to the cache, or frees it and returns NO_MEMORY. */
static int
add_entry(
    struct state_log *log, struct state_log_entry *entry, struct bytes value, const char *user)
{
    struct state_log_partition *partition = partition_of(log, entry);
    HASH_ADD_KEYPTR(hh, partition->entries, entry->bytes, (size_t)entry->encoded_key.len, entry);
    if (!hash_added(&entry->hh)) {
        free(entry);
        return err_no_memory();
    }

    if (entry->number >= log->next_entry_number)
        log->next_entry_number = entry->number + 1;
    int rc = set_value(log, entry, value, user);
    if (rc < 0)
        free_entry(partition, entry);
    return rc;
}

int
state_log_entry_apply(
    struct state_log *log, const struct state_log_record *record, const char *user)
{
    /* Making an entry validates the key, and yields the name that selects the partition. */
    struct state_log_entry *added = NULL;
    int rc = new_entry(record->key, &added);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        trace(TRACE_WARNING, "%s: skipping the record", err_text());
    if (!added)
        return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;

    struct state_log_partition *partition = partition_of(log, added);
    struct state_log_entry *entry = state_log_entry_find(partition, record->key);
    if (!entry && record->value.len >= 0) {
        added->number = log->next_entry_number;
        return add_entry(log, added, record->value, user);
    }

    free(added);
    if (record->value.len >= 0)
        return set_value(log, entry, record->value, user);
    if (entry)
        drop_entry(partition, entry);
    return 0;
}

struct snapshot_key
state_log_entry_snapshot_key(const struct state_log_entry *entry)
{
    struct snapshot_key key = {.bytes = {SNAPSHOT_ENTRY}, .n = SNAPSHOT_KEY_BYTES};
    bytes_put_u64(key.bytes + 1, entry->number);
    return key;
}

void
state_log_entry_pack(const struct state_log_entry *entry, struct buf *out)
{
    const struct stored_entry value = {
        .uptime_ms = entry->uptime_ms, .key = entry->encoded_key, .value = entry->value};
    snapshot_value_encode(&stored_entry_schema, &value, out);
}

int
state_log_entry_unpack(struct state_log *log, const struct metastore_entry *stored)
{
    struct stored_entry value;
    int rc = snapshot_value_decode(&stored_entry_schema, stored, &value);
    if (rc < 0)
        return rc;
    if (stored->key_bytes != SNAPSHOT_KEY_BYTES || value.uptime_ms < 0)
        return snapshot_fail_malformed(stored);

    struct state_log_entry *entry = NULL;
    rc = new_entry(value.key, &entry);
    if (!entry)
        return rc;
    if (state_log_entry_find(partition_of(log, entry), value.key)) {
        free(entry);
        return snapshot_fail_malformed(stored);
    }

    entry->number = bytes_get_u64((const uint8_t *)stored->key + 1);
    rc = add_entry(log, entry, value.value, NULL);
    if (rc < 0)
        return rc;

    snapshot_mark_loaded(log, &entry->node);
    entry->uptime_ms = value.uptime_ms;
    return 0;
}

void
state_log_entries_discard(struct state_log_partition *partition)
{
    while (partition->entries)
        drop_entry(partition, partition->entries);
}

void
state_log_entries_free(struct state_log_partition *partition)
{
    while (partition->entries)
        free_entry(partition, partition->entries);
}
