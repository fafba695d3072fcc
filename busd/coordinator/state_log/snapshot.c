/* SPDX-License-Identifier: Apache-2.0
 * The LMDB snapshot of the caches. It has one key per node, and one per partition of
 * __consumer_offsets with the log position that the snapshot covers.
 *
 * A round saves everything that was dirty when it began, in as many transactions as necessary. The
 * last transaction also stores the log positions from the start of the round. The snapshot may
 * therefore lag, and start-up replays the topic from those positions.
 */
#include "coordinator/state_log/snapshot.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "coordinator/state_log/entry.h"
#include "coordinator/state_log/replay.h"
#include "coordinator/state_log/state_log_internal.h"
#include "metastore/metastore.h"
#include "partition/log_cache.h"
#include "protocol/messages.h"
#include "protocol/stored.h"
#include "runtime/clock_source.h"
#include "runtime/worker.h"
#include "storage/log/data_dir.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    SAVE_DELAY_MS = 1000, /* the minimum time between two rounds */
    NODES_PER_TXN = 8192,
    SAVING = 1, /* snapshot.rc while the worker is running */

    NODE_OVERHEAD_BYTES = 80, /* key, fixed fields and B-tree overhead */
    NODE_MEMORY_BYTES = 240,  /* the struct of an offset, group or entry, in a hash table */
    PAGE_BYTES = 4096,
    PAGE_HEAD_BYTES = 72, /* page header plus the fields before the text */
    HEAD_BYTES = 1 + 4,   /* the two lengths before each entry in struct snapshot_buffer */
};

/* ---- encoding -------------------------------------------------------------------------------- */

int64_t
state_log_uptime_ms(const struct state_log *log)
{
    return log->uptime_base_ms + clock_source_mono_ms(log->options.clock) - log->opened_ms;
}

size_t
snapshot_stored_bytes(size_t text_bytes)
{
    /* LMDB stores a value larger than half a page in overflow pages. */
    if (NODE_OVERHEAD_BYTES + text_bytes <= PAGE_BYTES / 2)
        return NODE_MEMORY_BYTES + text_bytes;
    size_t pages = (PAGE_HEAD_BYTES + text_bytes + PAGE_BYTES - 1) / PAGE_BYTES;
    return NODE_MEMORY_BYTES + pages * PAGE_BYTES;
}

struct snapshot_key
snapshot_key_of(enum snapshot_kind kind, uint32_t number)
{
    struct snapshot_key key = {.n = SNAPSHOT_KEY_BYTES_MIN};
    key.bytes[0] = (uint8_t)kind;
    bytes_put_u32(key.bytes + 1, number);
    return key;
}

static struct snapshot_key
key_of_node(const struct state_log *log, const struct snapshot_node *node)
{
    if (node->kind == SNAPSHOT_ENTRY)
        return state_log_entry_snapshot_key((const struct state_log_entry *)node);
    return log->cache->key_of(node);
}

void
snapshot_value_encode(const struct schema *schema, const void *value, struct buf *out)
{
    if (stored_encode(schema, 0, value, out) < 0)
        out->failed = true;
}

/** Appends a key with an empty value, which deletes it. Returns the position of the entry. */
static size_t
put_key(struct snapshot_buffer *batch, const struct snapshot_key *key)
{
    size_t position = batch->bytes.length;
    uint8_t *at = buf_extend(&batch->bytes, HEAD_BYTES + key->n);
    if (!at)
        return position;

    at[0] = (uint8_t)key->n;
    bytes_put_u32(at + 1, 0);
    memcpy(at + HEAD_BYTES, key->bytes, key->n);
    batch->count++;
    return position;
}

/** Makes all that follows the key of the entry at `position` its value. */
static void
end_value(struct snapshot_buffer *batch, size_t position)
{
    if (buf_failed(&batch->bytes))
        return;

    uint8_t *head = batch->bytes.data + position;
    bytes_put_u32(head + 1, (uint32_t)(batch->bytes.length - position - HEAD_BYTES - head[0]));
}

static void
put_message(struct snapshot_buffer *batch, struct snapshot_key key, const struct schema *schema,
    const void *value)
{
    size_t position = put_key(batch, &key);
    snapshot_value_encode(schema, value, &batch->bytes);
    end_value(batch, position);
}

static void
put_node(
    const struct state_log *log, struct snapshot_buffer *batch, const struct snapshot_node *node)
{
    struct snapshot_key key = key_of_node(log, node);
    size_t position = put_key(batch, &key);
    if (node->kind == SNAPSHOT_ENTRY)
        state_log_entry_pack((const struct state_log_entry *)node, &batch->bytes);
    else
        log->cache->pack(node, &batch->bytes);
    end_value(batch, position);
}

static int64_t
clock_uptime_ms(const struct state_log *log)
{
    return age_now(log_manager_age_clock(log->options.cache->manager)).uptime_ms;
}

/** Appends the log positions that this round covers, and the uptime. */
static void
put_positions(const struct state_log *log, struct snapshot_buffer *batch)
{
    for (int32_t i = 0; i < log->partition_count; i++) {
        const struct stored_progress progress = {
            .topic_id = log->topic_id, .applied_offset = log->partitions[i].round_applied};
        put_message(batch, snapshot_key_of(SNAPSHOT_PARTITION, (uint32_t)i),
            &stored_progress_schema, &progress);
    }

    const struct stored_uptime uptime = {
        .uptime_ms = state_log_uptime_ms(log), .clock_uptime_ms = clock_uptime_ms(log)};
    put_message(batch, snapshot_key_of(SNAPSHOT_UPTIME, 0), &stored_uptime_schema, &uptime);
}

static void
snapshot_buffer_clear(struct snapshot_buffer *batch)
{
    buf_clear(&batch->bytes);
    batch->count = 0;
}

/* ---- dirty tracking -------------------------------------------------------------------------- */

/**
 * Returns the longest time between a change and its save. A replay must find every tombstone that
 * follows the snapshot, so this stays well below the time for which compaction keeps them.
 */
static int64_t
save_interval_ms(const struct state_log *log)
{
    const struct topic_image *topic =
        image_find_topic_by_id(&log->options.controller->image, &log->topic_id);
    int64_t max_ms = topic ? settings_int(&topic->settings, TOPIC_DELETE_RETENTION_MS) / 2 : 0;
    return min_i64(state_log_setting(log, BROKER_CHECKPOINT_INTERVAL_MS), max_ms);
}

void
snapshot_schedule(struct state_log *log, int64_t appended_bytes)
{
    struct snapshot *snapshot = &log->snapshot;
    int64_t now_ms = clock_source_mono_ms(log->options.clock);
    save_schedule_change(&snapshot->schedule, now_ms, appended_bytes);
    /* A round writes only the nodes that have changed. */
    int64_t due_ms = save_schedule_due_ms(&snapshot->schedule, save_interval_ms(log), 0);
    due_ms = max_i64(due_ms, now_ms + SAVE_DELAY_MS);
    if (snapshot->due_ms < 0 || due_ms < snapshot->due_ms)
        snapshot->due_ms = due_ms;
}

static void
schedule_save(struct state_log *log)
{
    if (log->snapshot.due_ms < 0)
        snapshot_schedule(log, 0);
}

static void
unlink_dirty(struct state_log *log, struct snapshot_node *node)
{
    MUST(node->dirty && log->snapshot.dirty_count > 0);
    DL_DELETE(log->snapshot.dirty_head, node);
    node->dirty = false;
    log->snapshot.dirty_count--;
}

void
snapshot_mark_dirty(struct state_log *log, struct snapshot_node *node)
{
    schedule_save(log);
    if (node->dirty)
        return;
    node->dirty = true;
    DL_APPEND(log->snapshot.dirty_head, node);
    log->snapshot.dirty_count++;
}

void
snapshot_mark_loaded(struct state_log *log, struct snapshot_node *node)
{
    if (node->dirty)
        unlink_dirty(log, node);
    node->stored = true;
}

static void
queue_key_deletion(struct state_log *log, const struct snapshot_key *key)
{
    put_key(&log->snapshot.deletions, key);
    /* A later save would move the positions past a tombstone whose key stays in LMDB, and the next
     * start would bring that key back. So stop saving. */
    if (buf_failed(&log->snapshot.deletions.bytes))
        log->snapshot.broken = true;
    schedule_save(log);
}

void
snapshot_mark_deleted(struct state_log *log, struct snapshot_node *node)
{
    if (node->dirty)
        unlink_dirty(log, node);
    if (!node->stored)
        return;
    struct snapshot_key key = key_of_node(log, node);
    queue_key_deletion(log, &key);
}

void
snapshot_discard_position(struct state_log *log, int32_t partition)
{
    /* The next transaction deletes all old nodes, but may save only some of the new ones. After a
     * crash, the old position would keep the others from being replayed, so delete it with them. */
    struct snapshot_key key = snapshot_key_of(SNAPSHOT_PARTITION, (uint32_t)partition);
    queue_key_deletion(log, &key);

    save_schedule_expedite(&log->snapshot.schedule);
    snapshot_schedule(log, 0);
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
    struct state_log *log = context;
    struct snapshot *snapshot = &log->snapshot;
    struct metastore_entry *list = to_metastore_entries(&snapshot->batch);
    int rc = list ? metastore_table_save(log->options.controller->metastore, METASTORE_OFFSETS,
                        list, snapshot->batch.count)
                  : err_no_memory();
    if (rc < 0)
        trace(TRACE_DEBUG, "cannot save committed offsets: %s", err_text());
    free(list);
    /* Release: pairs with the load in end_save(). */
    atomic_store_explicit(&snapshot->rc, rc, memory_order_release);
    task_wake(&log->task);
}

static void
begin_round(struct state_log *log)
{
    MUST(log->snapshot.round_left == 0);
    log->snapshot.round_left = log->snapshot.dirty_count;
    save_schedule_reset(&log->snapshot.schedule);
    for (int32_t i = 0; i < log->partition_count; i++)
        log->partitions[i].round_applied = log->partitions[i].applied;
}

/** Collects the next transaction of a round. If memory runs out, nothing is collected. */
static int
collect_dirty(struct state_log *log)
{
    struct snapshot_buffer *batch = &log->snapshot.batch;
    struct snapshot_node *node = log->snapshot.dirty_head;
    MUST(!log->snapshot.running && batch->count == 0);
    if (log->snapshot.round_left == 0)
        begin_round(log);
    size_t left = log->snapshot.round_left;

    /* Deletions come first, because a new node may have the key of a deleted one. */
    buf_put(
        &batch->bytes, log->snapshot.deletions.bytes.data, log->snapshot.deletions.bytes.length);
    batch->count += log->snapshot.deletions.count;
    for (int n = 0; node && n < NODES_PER_TXN; n++, node = node->next) {
        put_node(log, batch, node);
        left -= left > 0;
    }

    /* Nodes may have been freed during the round, so the end of the list ends it too. */
    left = node ? left : 0;
    if (left == 0)
        put_positions(log, batch);
    if (buf_failed(&batch->bytes)) {
        snapshot_buffer_clear(batch);
        return err_no_memory();
    }

    /* Nothing can fail from here on, so the nodes count as saved. */
    log->snapshot.round_left = left;
    snapshot_buffer_clear(&log->snapshot.deletions);
    while (log->snapshot.dirty_head != node) {
        log->snapshot.dirty_head->stored = true;
        unlink_dirty(log, log->snapshot.dirty_head);
    }
    return 0;
}

/**
 * Returns true if a partition has advanced since the round began. The round may have saved those
 * changes, but not the new position.
 */
static bool
positions_are_stale(const struct state_log *log)
{
    for (int32_t i = 0; i < log->partition_count; i++)
        if (log->partitions[i].round_applied != log->partitions[i].applied)
            return true;
    return false;
}

/** Takes the batch back from the worker, if it has finished. A failed batch is kept for a retry. */
static void
end_save(struct state_log *log)
{
    struct snapshot *snapshot = &log->snapshot;
    /* Acquire: pairs with the store in run_save(). */
    int rc = atomic_load_explicit(&snapshot->rc, memory_order_acquire);
    if (rc == SAVING)
        return;

    snapshot->running = false;
    if (rc < 0)
        trace(TRACE_ERROR,
            "committed offsets are safe in " OFFSETS_TOPIC
            ", but could not be saved in LMDB (error %d); retrying",
            -rc);
    snapshot->has_failed = rc < 0;
    if (rc == 0)
        snapshot_buffer_clear(&snapshot->batch);
    else
        save_schedule_expedite(&snapshot->schedule);

    /* Continue a round at once. Anything else that is unsaved waits for the next one. */
    snapshot->due_ms = -1;
    if (rc == 0 && snapshot->round_left > 0)
        snapshot->due_ms = clock_source_mono_ms(log->options.clock);
    else if (rc < 0 || log->snapshot.dirty_head || snapshot->deletions.count > 0 ||
             positions_are_stale(log))
        schedule_save(log);
}

static void
start_save(struct state_log *log)
{
    struct snapshot *snapshot = &log->snapshot;
    MUST(!snapshot->running && !snapshot->broken);
    snapshot->due_ms = -1;
    if (snapshot->batch.count == 0 && collect_dirty(log) < 0) {
        atomic_store_explicit(&snapshot->rc, -BUS_ERR_NO_MEMORY, memory_order_relaxed);
        return;
    }

    atomic_store_explicit(&snapshot->rc, SAVING, memory_order_relaxed);
    snapshot->running = true;
    if (worker_post(log->options.worker, run_save, log) < 0)
        atomic_store_explicit(&snapshot->rc, -BUS_ERR_QUEUE_FULL, memory_order_relaxed);
}

void
snapshot_run(struct state_log *log)
{
    struct snapshot *snapshot = &log->snapshot;
    if (snapshot->running)
        end_save(log);

    int64_t now = clock_source_mono_ms(log->options.clock);
    if (snapshot->running || snapshot->broken || snapshot->due_ms < 0 || now < snapshot->due_ms)
        return;
    start_save(log);
    end_save(log);
}

static bool
has_unsaved_changes(const struct snapshot *snapshot)
{
    return snapshot->batch.count > 0 || snapshot->dirty_head || snapshot->deletions.count > 0 ||
           snapshot->due_ms >= 0;
}

void
snapshot_flush(struct state_log *log)
{
    struct snapshot *snapshot = &log->snapshot;
    if (snapshot->running)
        worker_drain(log->options.worker);
    if (snapshot->running)
        end_save(log);

    /* Save the remainder on this thread, and give up at the first failure. */
    log->options.worker = worker_inline();
    snapshot->has_failed = false;
    while (!snapshot->broken && !snapshot->has_failed && has_unsaved_changes(snapshot)) {
        start_save(log);
        end_save(log);
    }
}

/* ---- loading -------------------------------------------------------------------------------- */

int
snapshot_fail_malformed(const struct metastore_entry *stored)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "the snapshot of " OFFSETS_TOPIC " has an invalid node, with a key of %zu "
        "and a value of %zu bytes",
        stored->key_bytes, stored->value_bytes);
}

int
snapshot_value_decode(
    const struct schema *schema, const struct metastore_entry *stored, void *value)
{
    struct arena unused;
    arena_init(&unused, 0);
    int rc = stored_decode(
        schema, (struct bytes){stored->value, (int32_t)stored->value_bytes}, value, &unused);
    return err_prefix(rc, "the snapshot of " OFFSETS_TOPIC);
}

static int
load_partition(struct state_log *log, const struct metastore_entry *stored)
{
    struct stored_progress value;
    int rc = snapshot_value_decode(&stored_progress_schema, stored, &value);
    if (rc < 0)
        return rc;

    uint32_t index = bytes_get_u32((const uint8_t *)stored->key + 1);
    if (index < (uint32_t)log->partition_count && uuid_equal(&value.topic_id, &log->topic_id))
        log->partitions[index].applied = value.applied_offset;
    return 0;
}

/** An idle broker saves no snapshot, so the age clock supplies the uptime since the last one. */
static int
load_uptime(struct state_log *log, const struct metastore_entry *stored)
{
    struct stored_uptime value;
    int rc = snapshot_value_decode(&stored_uptime_schema, stored, &value);
    if (rc < 0)
        return rc;

    int64_t uptime_ms = value.uptime_ms, then_ms = value.clock_uptime_ms;
    if (uptime_ms < 0 || uptime_ms > INT64_MAX / 2 || then_ms < 0)
        return snapshot_fail_malformed(stored);
    log->uptime_base_ms = uptime_ms + max_i64(clock_uptime_ms(log) - then_ms, 0);
    return 0;
}

struct snapshot_loader {
    struct state_log *log;
    bool has_nodes;
};

static int
load_stored(void *context, const struct metastore_entry *stored)
{
    struct snapshot_loader *loader = context;
    struct state_log *log = loader->log;
    if (stored->key_bytes < SNAPSHOT_KEY_BYTES_MIN)
        return snapshot_fail_malformed(stored);

    uint8_t kind = *(const uint8_t *)stored->key;
    if (kind == SNAPSHOT_PARTITION)
        return load_partition(log, stored);
    if (kind == SNAPSHOT_UPTIME)
        return load_uptime(log, stored);

    loader->has_nodes = true;
    if (log->partition_count == 0)
        return 0;
    return kind == SNAPSHOT_ENTRY ? state_log_entry_unpack(log, stored)
                                  : log->cache->unpack(log->cache_context, stored);
}

void
snapshot_clear_nodes(struct state_log *log)
{
    log->cache->clear(log->cache_context);
    for (int32_t i = 0; i < log->partition_count; i++)
        state_log_entries_free(&log->partitions[i]);
    log->snapshot.dirty_head = NULL;
    log->snapshot.dirty_count = 0;
}

/** Clears the cache and the snapshot, so that the whole topic is replayed. */
static int
reset_snapshot(struct state_log *log)
{
    snapshot_clear_nodes(log);
    snapshot_buffer_clear(&log->snapshot.deletions);
    log->uptime_base_ms = 0;
    for (int32_t i = 0; i < log->partition_count; i++)
        log->partitions[i].applied = -1;
    return metastore_table_clear(log->options.controller->metastore, METASTORE_OFFSETS);
}

int
snapshot_load(struct state_log *log)
{
    struct snapshot_loader loader = {.log = log};
    int rc = metastore_table_each(
        log->options.controller->metastore, METASTORE_OFFSETS, load_stored, &loader);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE) {
        trace(TRACE_WARNING, "%s; replaying all of " OFFSETS_TOPIC " to rebuild the snapshot",
            err_text());
        return reset_snapshot(log);
    }
    if (rc < 0)
        return rc;

    /* The snapshot has only a mark for a record that an earlier start could not decode. This busd
     * may be the newer version that can, so it reads the partition again. */
    for (int32_t i = 0; i < log->partition_count; i++) {
        if (log->partitions[i].unusable) {
            snapshot_discard_position(log, i);
            log->partitions[i].applied = -1;
        }
    }

    /* Nodes are valid only with a position in the current topic. Without one, they belong to a
     * deleted topic, or to a round that began without one and did not end. */
    if (log->partition_count == 0 && loader.has_nodes)
        return reset_snapshot(log);
    for (int32_t i = 0; i < log->partition_count; i++)
        if (log->partitions[i].applied < 0)
            state_log_partition_discard(&log->partitions[i]);
    return 0;
}
