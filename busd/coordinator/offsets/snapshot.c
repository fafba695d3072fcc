/* SPDX-License-Identifier: Apache-2.0
 * The LMDB snapshot of the offsets cache. It has one key per group, topic and offset, and one per
 * partition of __consumer_offsets with the log position that the snapshot covers.
 *
 * A round saves everything that was dirty when it began, in as many transactions as necessary. The
 * last transaction also stores the log positions from the start of the round. The snapshot may
 * therefore lag, and start-up replays the topic from those positions.
 *
 * Keys begin with a digit, which determines the order in which they are loaded.
 */
#include "coordinator/offsets/snapshot.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "coordinator/offsets/cache.h"
#include "coordinator/offsets/offsets_internal.h"
#include "metastore/metastore.h"
#include "runtime/clock_source.h"
#include "runtime/worker.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    SAVE_DELAY_MS = 1000, /* how long the snapshot may lag */
    NODES_PER_TXN = 8192,
    SAVING = 1, /* snapshot.rc while the worker is running */

    KEY_UPTIME = '0',
    KEY_PARTITION = '1',
    KEY_TOPIC = '2',
    KEY_GROUP = '3',
    KEY_ENTRY = '4',
    ID_BYTES = 16,
    ENTRY_KEY_BYTES = 1 + 4 + 4 + 4,
    ENTRY_BYTES = 8 + 4 + 8 + 8 + 8 + 4, /* excluding the metadata string */
    HEAD_BYTES = 1 + 4, /* the two lengths before each entry in struct snapshot_buffer */
};

/* ---- encoding -------------------------------------------------------------------------------- */

struct key {
    uint8_t bytes[ENTRY_KEY_BYTES];
    size_t n;
};

static struct key
key_of(int kind, uint32_t number)
{
    struct key key = {.n = 1 + 4};
    key.bytes[0] = (uint8_t)kind;
    bytes_put_u32(key.bytes + 1, number);
    return key;
}

static struct key
key_of_node(const struct cache_node *node)
{
    if (node->kind == OFFSETS_GROUP)
        return key_of(KEY_GROUP, ((const struct offsets_group *)node)->number);
    if (node->kind == OFFSETS_TOPIC_NAME)
        return key_of(KEY_TOPIC, ((const struct offsets_topic *)node)->number);
    const struct offsets_entry *entry = (const struct offsets_entry *)node;
    struct key key = key_of(KEY_ENTRY, entry->group->number);
    bytes_put_u32(key.bytes + 5, entry->topic->number);
    bytes_put_i32(key.bytes + 9, entry->partition);
    key.n = ENTRY_KEY_BYTES;
    return key;
}

/** Appends a key. Returns the space for its `n`-byte value, or NULL if out of memory. */
static uint8_t *
put_key(struct snapshot_buffer *batch, const struct key *key, size_t n)
{
    uint8_t *at = buf_extend(&batch->bytes, HEAD_BYTES + key->n + n);
    if (!at)
        return NULL;
    at[0] = (uint8_t)key->n;
    bytes_put_u32(at + 1, (uint32_t)n);
    memcpy(at + HEAD_BYTES, key->bytes, key->n);
    batch->count++;
    return at + HEAD_BYTES + key->n;
}

static void
put_topic(struct snapshot_buffer *batch, const struct offsets_topic *topic)
{
    struct key key = key_of_node(&topic->node);
    size_t n = strlen(topic->name);
    uint8_t *at = put_key(batch, &key, ID_BYTES + n);
    if (!at)
        return;
    memcpy(at, topic->id.b, ID_BYTES);
    memcpy(at + ID_BYTES, topic->name, n);
}

static void
put_group(struct snapshot_buffer *batch, const struct offsets_group *group)
{
    struct key key = key_of_node(&group->node);
    size_t n = strlen(group->name);
    uint8_t *at = put_key(batch, &key, 8 + 4 + n + group->metadata_bytes);
    if (!at)
        return;
    bytes_put_i64(at, group->metadata_uptime_ms);
    bytes_put_u32(at + 8, (uint32_t)n);
    memcpy(at + 12, group->name, n);
    if (group->metadata_bytes > 0)
        memcpy(at + 12 + n, group->metadata, group->metadata_bytes);
}

static void
put_entry(struct snapshot_buffer *batch, const struct offsets_entry *entry)
{
    struct key key = key_of_node(&entry->node);
    size_t n = entry->metadata ? strlen(entry->metadata) : 0;
    uint8_t *at = put_key(batch, &key, ENTRY_BYTES + n);
    if (!at)
        return;
    bytes_put_i64(at, entry->offset);
    bytes_put_i32(at + 8, entry->leader_epoch);
    bytes_put_i64(at + 12, entry->commit_ms);
    bytes_put_i64(at + 20, entry->uptime_ms);
    bytes_put_i64(at + 28, entry->retention_ms);
    bytes_put_i32(at + 36, entry->read_epoch);
    if (n > 0)
        memcpy(at + ENTRY_BYTES, entry->metadata, n);
}

static void
put_node(struct snapshot_buffer *batch, const struct cache_node *node)
{
    if (node->kind == OFFSETS_GROUP)
        put_group(batch, (const struct offsets_group *)node);
    else if (node->kind == OFFSETS_TOPIC_NAME)
        put_topic(batch, (const struct offsets_topic *)node);
    else
        put_entry(batch, (const struct offsets_entry *)node);
}

/** Appends the log positions that this round covers, and the uptime. */
static void
put_positions(const struct offsets *o, struct snapshot_buffer *batch)
{
    for (int32_t i = 0; i < o->partition_count; i++) {
        struct key key = key_of(KEY_PARTITION, (uint32_t)i);
        uint8_t *at = put_key(batch, &key, ID_BYTES + 8);
        if (!at)
            return;
        memcpy(at, o->topic_id.b, ID_BYTES);
        bytes_put_i64(at + ID_BYTES, o->partitions[i].round_applied);
    }
    struct key key = key_of(KEY_UPTIME, 0);
    uint8_t *at = put_key(batch, &key, 8);
    if (at)
        bytes_put_i64(at, offsets_uptime_ms(o));
}

static void
snapshot_buffer_clear(struct snapshot_buffer *batch)
{
    buf_clear(&batch->bytes);
    batch->count = 0;
}

/* ---- dirty tracking -------------------------------------------------------------------------- */

static void
schedule_save(struct offsets *o)
{
    if (o->snapshot.due_ms < 0)
        o->snapshot.due_ms = clock_source_mono_ms(o->options.clock) + SAVE_DELAY_MS;
}

static void
unlink_dirty(struct offsets *o, struct cache_node *node)
{
    MUST(node->dirty && o->dirty_count > 0);
    DL_DELETE(o->dirty_head, node);
    node->dirty = false;
    o->dirty_count--;
}

void
offsets_mark_dirty(struct offsets *o, struct cache_node *node)
{
    schedule_save(o);
    if (node->dirty)
        return;
    node->dirty = true;
    DL_APPEND(o->dirty_head, node);
    o->dirty_count++;
}

static void
queue_key_deletion(struct offsets *o, const struct key *key)
{
    put_key(&o->snapshot.deletions, key, 0);
    if (buf_failed(&o->snapshot.deletions.bytes))
        o->snapshot.broken = true;
    schedule_save(o);
}

void
offsets_mark_deleted(struct offsets *o, struct cache_node *node)
{
    if (node->dirty)
        unlink_dirty(o, node);
    if (!node->stored)
        return;
    struct key key = key_of_node(node);
    queue_key_deletion(o, &key);
}

/* ---- saving --------------------------------------------------------------------------------- */

/** Returns an array for metastore_table_save(), which the caller frees; NULL if out of memory. */
static struct metastore_entry *
to_metastore_entries(const struct snapshot_buffer *batch)
{
    struct metastore_entry *list = calloc(batch->count, sizeof *list);
    const uint8_t *at = batch->bytes.data;
    for (size_t i = 0; list && i < batch->count; i++) {
        list[i] =
            (struct metastore_entry){.key_bytes = at[0], .value_bytes = bytes_get_u32(at + 1)};
        list[i].key = at + HEAD_BYTES;
        list[i].value = at + HEAD_BYTES + list[i].key_bytes;
        at += HEAD_BYTES + list[i].key_bytes + list[i].value_bytes;
    }
    return list;
}

/** Writes snapshot.batch to LMDB. Thread: the worker, which has exclusive use of the batch. */
static void
run_save(void *context)
{
    struct offsets *o = context;
    struct offsets_snapshot *snapshot = &o->snapshot;
    struct metastore_entry *list = to_metastore_entries(&snapshot->batch);
    int rc = list ? metastore_table_save(o->options.controller->metastore, METASTORE_OFFSETS, list,
                        snapshot->batch.count)
                  : err_no_memory();
    if (rc < 0)
        trace(TRACE_DEBUG, "cannot save committed offsets: %s", err_text());
    free(list);
    /* Release: pairs with the load in end_save(). */
    atomic_store_explicit(&snapshot->rc, rc, memory_order_release);
    task_wake(&o->task);
}

static void
begin_round(struct offsets *o)
{
    MUST(o->snapshot.round_left == 0);
    o->snapshot.round_left = o->dirty_count;
    for (int32_t i = 0; i < o->partition_count; i++)
        o->partitions[i].round_applied = o->partitions[i].applied;
}

/** Collects the next transaction of a round. If memory runs out, nothing is collected. */
static int
collect_dirty(struct offsets *o)
{
    struct snapshot_buffer *batch = &o->snapshot.batch;
    struct cache_node *node = o->dirty_head;
    MUST(!o->snapshot.running && batch->count == 0);
    if (o->snapshot.round_left == 0)
        begin_round(o);
    size_t left = o->snapshot.round_left;
    buf_put(&batch->bytes, o->snapshot.deletions.bytes.data, o->snapshot.deletions.bytes.length);
    batch->count += o->snapshot.deletions.count;
    for (int n = 0; node && n < NODES_PER_TXN; n++, node = node->next) {
        put_node(batch, node);
        left -= left > 0;
    }
    left = node ? left : 0;
    if (left == 0)
        put_positions(o, batch);
    if (buf_failed(&batch->bytes)) {
        snapshot_buffer_clear(batch);
        return err_no_memory();
    }
    o->snapshot.round_left = left;
    snapshot_buffer_clear(&o->snapshot.deletions);
    while (o->dirty_head != node) {
        o->dirty_head->stored = true;
        unlink_dirty(o, o->dirty_head);
    }
    return 0;
}

/**
 * Returns true if a partition has advanced since the round began. The round may have saved those
 * changes, but not the new position.
 */
static bool
positions_are_stale(const struct offsets *o)
{
    for (int32_t i = 0; i < o->partition_count; i++)
        if (o->partitions[i].round_applied != o->partitions[i].applied)
            return true;
    return false;
}

/** Takes the batch back from the worker, if it has finished. A failed batch is kept for a retry. */
static void
end_save(struct offsets *o)
{
    struct offsets_snapshot *snapshot = &o->snapshot;
    /* Acquire: pairs with the store in run_save(). */
    int rc = atomic_load_explicit(&snapshot->rc, memory_order_acquire);
    if (rc == SAVING)
        return;
    snapshot->running = false;
    if (rc < 0 && !snapshot->logged_failure)
        trace(TRACE_ERROR,
            "committed offsets are safe in " OFFSETS_TOPIC
            ", but could not be saved in LMDB (error %d); retrying",
            -rc);
    snapshot->logged_failure = rc < 0;
    if (rc == 0)
        snapshot_buffer_clear(&snapshot->batch);
    snapshot->due_ms = -1;
    if (rc == 0 && snapshot->round_left > 0)
        snapshot->due_ms = clock_source_mono_ms(o->options.clock);
    else if (rc < 0 || o->dirty_head || snapshot->deletions.count > 0 || positions_are_stale(o))
        schedule_save(o);
}

static void
start_save(struct offsets *o)
{
    struct offsets_snapshot *snapshot = &o->snapshot;
    MUST(!snapshot->running && !snapshot->broken);
    snapshot->due_ms = -1;
    if (snapshot->batch.count == 0 && collect_dirty(o) < 0) {
        atomic_store_explicit(&snapshot->rc, -BUS_ERR_NO_MEMORY, memory_order_relaxed);
        return;
    }
    atomic_store_explicit(&snapshot->rc, SAVING, memory_order_relaxed);
    snapshot->running = true;
    if (worker_post(o->options.worker, run_save, o) < 0)
        atomic_store_explicit(&snapshot->rc, -BUS_ERR_QUEUE_FULL, memory_order_relaxed);
}

void
offsets_snapshot_run(struct offsets *o)
{
    struct offsets_snapshot *snapshot = &o->snapshot;
    if (snapshot->running)
        end_save(o);
    int64_t now = clock_source_mono_ms(o->options.clock);
    if (snapshot->running || snapshot->broken || snapshot->due_ms < 0 || now < snapshot->due_ms)
        return;
    start_save(o);
    end_save(o);
}

void
offsets_snapshot_flush(struct offsets *o)
{
    struct offsets_snapshot *snapshot = &o->snapshot;
    if (snapshot->running)
        worker_drain(o->options.worker);
    if (snapshot->running)
        end_save(o);
    o->options.worker = worker_inline();
    snapshot->logged_failure = false;
    while (!snapshot->broken && !snapshot->logged_failure &&
           (snapshot->batch.count > 0 || o->dirty_head || snapshot->deletions.count > 0 ||
               snapshot->due_ms >= 0)) {
        start_save(o);
        end_save(o);
    }
}

void
offsets_snapshot_fini(struct offsets *o)
{
    buf_fini(&o->snapshot.batch.bytes);
    buf_fini(&o->snapshot.deletions.bytes);
}

/* ---- loading -------------------------------------------------------------------------------- */

/** The groups and topics loaded so far, sorted by number because keys are loaded in order. */
struct snapshot_loader {
    struct offsets *offsets;
    struct cache_node **topics, **groups;
    size_t topic_count, group_count;
    size_t topic_capacity, group_capacity;
};

static int
append_node(struct cache_node ***list, size_t *count, size_t *capacity, struct cache_node *node)
{
    if (!ARRAY_RESERVE(*list, *capacity, *count + 1))
        return -BUS_ERR_NO_MEMORY;
    (*list)[(*count)++] = node;
    return 0;
}

static uint32_t
number_of(const struct cache_node *node)
{
    MUST(node->kind != OFFSETS_ENTRY);
    return node->kind == OFFSETS_GROUP ? ((const struct offsets_group *)node)->number
                                       : ((const struct offsets_topic *)node)->number;
}

static int
compare_number(const void *key, const void *item)
{
    uint32_t a = *(const uint32_t *)key, b = number_of(*(struct cache_node *const *)item);
    return (a > b) - (a < b);
}

static struct cache_node *
find_node(struct cache_node *const *list, size_t count, uint32_t number)
{
    size_t at = array_lower_bound(&number, list, count, sizeof *list, compare_number);
    return at < count && number_of(list[at]) == number ? list[at] : NULL;
}

static int
fail_malformed(const struct metastore_entry *stored)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "invalid offsets snapshot entry with a key of %zu and a value of %zu bytes",
        stored->key_bytes, stored->value_bytes);
}

/** Returns a NUL-terminated copy, valid until the next call, or NULL if out of memory. */
static const char *
text_of(struct offsets *o, const uint8_t *bytes, size_t n)
{
    buf_clear(&o->scratch);
    buf_put(&o->scratch, bytes, n);
    buf_put(&o->scratch, "", 1);
    return buf_failed(&o->scratch) ? NULL : (const char *)o->scratch.data;
}

static void
reserve_number(struct offsets *o, uint32_t number)
{
    if (number >= o->next_number)
        o->next_number = number + 1;
}

static int
load_partition(struct offsets *o, const struct metastore_entry *stored)
{
    const uint8_t *value = stored->value;
    uint32_t index = bytes_get_u32((const uint8_t *)stored->key + 1);
    if (stored->value_bytes != ID_BYTES + 8)
        return fail_malformed(stored);
    if (index < (uint32_t)o->partition_count && memcmp(value, o->topic_id.b, ID_BYTES) == 0)
        o->partitions[index].applied = bytes_get_i64(value + ID_BYTES);
    return 0;
}

static int
load_topic(struct snapshot_loader *loader, const struct metastore_entry *stored)
{
    struct offsets *o = loader->offsets;
    const uint8_t *value = stored->value;
    if (stored->value_bytes <= ID_BYTES)
        return fail_malformed(stored);
    struct uuid id;
    memcpy(id.b, value, ID_BYTES);
    const char *name = text_of(o, value + ID_BYTES, stored->value_bytes - ID_BYTES);
    uint32_t number = bytes_get_u32((const uint8_t *)stored->key + 1);
    struct offsets_topic *topic = name ? offsets_topic_add(o, name, &id, number) : NULL;
    if (!topic)
        return err_no_memory();
    topic->node.stored = true;
    reserve_number(o, number);
    return append_node(
        &loader->topics, &loader->topic_count, &loader->topic_capacity, &topic->node);
}

static int
load_group(struct snapshot_loader *loader, const struct metastore_entry *stored)
{
    struct offsets *o = loader->offsets;
    const uint8_t *value = stored->value;
    size_t name_bytes = stored->value_bytes > 12 ? bytes_get_u32(value + 8) : 0;
    if (name_bytes == 0 || name_bytes > stored->value_bytes - 12)
        return fail_malformed(stored);
    const char *name = text_of(o, value + 12, name_bytes);
    if (name && offsets_group_find(o, name))
        return fail_malformed(stored);
    struct offsets_group *group = name ? offsets_group_get(o, name) : NULL;
    if (!group)
        return err_no_memory();
    group->number = bytes_get_u32((const uint8_t *)stored->key + 1);
    reserve_number(o, group->number);
    size_t metadata_bytes = stored->value_bytes - 12 - name_bytes;
    int rc = 0;
    if (metadata_bytes > 0)
        rc = offsets_group_set_metadata(
            o, group, value + 12 + name_bytes, metadata_bytes, bytes_get_i64(value));
    if (group->node.dirty)
        unlink_dirty(o, &group->node);
    group->node.stored = true;
    return rc < 0 ? rc
                  : append_node(&loader->groups, &loader->group_count, &loader->group_capacity,
                        &group->node);
}

static int
fill_entry(struct offsets *o, struct offsets_entry *entry, const struct metastore_entry *stored)
{
    const uint8_t *value = stored->value;
    size_t n = stored->value_bytes - ENTRY_BYTES;
    entry->node.stored = true;
    entry->offset = bytes_get_i64(value);
    entry->leader_epoch = bytes_get_i32(value + 8);
    entry->commit_ms = bytes_get_i64(value + 12);
    entry->uptime_ms = bytes_get_i64(value + 20);
    entry->retention_ms = bytes_get_i64(value + 28);
    entry->read_epoch = (int32_t)max_i64(bytes_get_i32(value + 36), 0);
    return offsets_entry_set_metadata(o, entry, (const char *)value + ENTRY_BYTES, n);
}

static int
load_entry(struct snapshot_loader *loader, const struct metastore_entry *stored)
{
    struct offsets *o = loader->offsets;
    const uint8_t *key = stored->key;
    if (stored->key_bytes != ENTRY_KEY_BYTES || stored->value_bytes < ENTRY_BYTES)
        return fail_malformed(stored);
    struct cache_node *group =
        find_node(loader->groups, loader->group_count, bytes_get_u32(key + 1));
    struct cache_node *topic =
        find_node(loader->topics, loader->topic_count, bytes_get_u32(key + 5));
    if (!group || !topic)
        return fail_malformed(stored);
    struct offsets_entry *entry = offsets_entry_get(
        o, (struct offsets_group *)group, (struct offsets_topic *)topic, bytes_get_i32(key + 9));
    return entry ? fill_entry(o, entry, stored) : -BUS_ERR_NO_MEMORY;
}

static int
load_stored(void *context, const struct metastore_entry *stored)
{
    struct snapshot_loader *loader = context;
    if (stored->key_bytes < 5)
        return fail_malformed(stored);
    switch (*(const uint8_t *)stored->key) {
    case KEY_UPTIME:
        if (stored->value_bytes != 8)
            return fail_malformed(stored);
        loader->offsets->uptime_base_ms = bytes_get_i64(stored->value);
        return 0;
    case KEY_PARTITION:
        return load_partition(loader->offsets, stored);
    case KEY_TOPIC:
        return load_topic(loader, stored);
    case KEY_GROUP:
        return load_group(loader, stored);
    case KEY_ENTRY:
        return load_entry(loader, stored);
    default:
        return fail_malformed(stored);
    }
}

void
offsets_discard_partition(struct offsets *o, int32_t partition)
{
    for (struct offsets_group *group = o->groups, *next; group; group = next) {
        next = group->hh.next;
        if (group->partition != partition)
            continue;
        while (group->entries)
            offsets_entry_drop(o, group->entries);
        offsets_group_set_metadata(o, group, NULL, 0, 0);
        offsets_group_drop(o, group);
    }
}

/** Clears the cache and the snapshot, so that the whole topic is replayed. */
static int
reset_snapshot(struct offsets *o)
{
    offsets_cache_clear(o);
    snapshot_buffer_clear(&o->snapshot.deletions);
    o->uptime_base_ms = 0;
    for (int32_t i = 0; i < o->partition_count; i++)
        o->partitions[i].applied = -1;
    return metastore_table_clear(o->options.controller->metastore, METASTORE_OFFSETS);
}

int
offsets_snapshot_load(struct offsets *o)
{
    struct snapshot_loader loader = {.offsets = o};
    int rc = metastore_table_each(
        o->options.controller->metastore, METASTORE_OFFSETS, load_stored, &loader);
    free(loader.topics);
    free(loader.groups);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE) {
        trace(TRACE_WARNING, "%s; replaying all of " OFFSETS_TOPIC " to rebuild the snapshot",
            err_text());
        return reset_snapshot(o);
    }
    if (rc < 0 || (o->partition_count == 0 && !o->groups))
        return rc;
    if (o->partition_count == 0)
        return reset_snapshot(o);
    for (int32_t i = 0; i < o->partition_count; i++)
        if (o->partitions[i].applied < 0)
            offsets_discard_partition(o, i);
    return 0;
}
