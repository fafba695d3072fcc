/* SPDX-License-Identifier: Apache-2.0
 * Producer state snapshots in LMDB. A value consists of three 64-bit numbers followed by the packed
 * state: the offset up to which the state is valid, the offset up to which the log was durable and
 * below the high watermark, and the time of the save. While busd runs, an unreplicated memory topic
 * saves that value next to its segments instead.
 *
 * A snapshot that is ahead of the durable log is useless after a power loss. But the state of a
 * busy partition is always ahead. So a periodic save only packs it into `pending`, and a later one
 * writes that, once the log has become durable so far. The current state is written regardless
 * before records are deleted or truncated, and when busd stops. See docs/design/storage.md.
 */
#include "base/lock_check.h"
#include "partition/producer_tracker_internal.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metastore/metastore.h"
#include "storage/log/data_dir.h"
#include "storage/log/producer_scan.h"
#include "storage/manager/manager.h"

#include <stdlib.h>
#include <string.h>

enum {
    HEADER_BYTES = 8 + 8 + 8,
    LARGE_BYTES = 64 << 10, /* a snapshot of about 500 producers */
    SAVED_BYTES = 4 << 20,  /* per transaction: LMDB holds both old and new values */
};

static struct metastore *
meta_of(const struct producer_trackers *trackers)
{
    return trackers->options.controller->metastore;
}

/* ---- loading -------------------------------------------------------------------------------- */

/** Returns the time by which snapshots are dated. Only that of an age clock survives a reboot. */
static int64_t
uptime_ms(const struct producer_trackers *trackers)
{
    const struct age_clock *clock = log_manager_age_clock(trackers->options.manager);
    return clock->read ? age_now(clock).uptime_ms : trackers_now_ms(trackers);
}

/**
 * Returns the time of the save on the monotonic clock. If a crash has set the uptime back, less
 * time appears to have passed than really did, so no producer expires early.
 */
static int64_t
saved_ms(const struct producer_trackers *trackers, const uint8_t *head)
{
    int64_t now_ms = uptime_ms(trackers), then_ms = bytes_get_i64(head + 16);
    return trackers_now_ms(trackers) - (then_ms >= 0 && then_ms < now_ms ? now_ms - then_ms : 0);
}

/** Returns the offset up to which a snapshot is valid, or -1 if there is none. */
static int64_t
snapshot_offset(const struct buf *value)
{
    return value->length > HEADER_BYTES ? bytes_get_i64(value->data) : -1;
}

/** Replaces the value from LMDB if an unreplicated memory topic has a later one. */
static int
load_from_memory(struct log *log, struct buf *value)
{
    struct buf later = {0};
    struct log_bounds bounds = {0};
    int rc = log_read_producer_snapshot(log, &later);
    if (rc == 0 && snapshot_offset(&later) > snapshot_offset(value))
        rc = log_bounds(log, &bounds);

    if (rc == 0 && bounds.is_volatile) {
        buf_fini(value);
        *value = later;
    } else {
        buf_fini(&later);
    }
    return rc;
}

int
tracker_load(struct producer_trackers *trackers, struct producer_tracker *tracker, struct log *log)
{
    struct buf value;
    struct metastore_entry entry = {.key = tracker->key, .key_bytes = TRACKER_KEY_BYTES};
    buf_init(&value);
    int rc = metastore_table_load(meta_of(trackers), METASTORE_PRODUCERS, &entry, &value);
    tracker->stored_bytes = value.length;
    if (rc == 0 || rc == METASTORE_TABLE_NONE)
        rc = load_from_memory(log, &value);

    if (rc == 0 && value.length > HEADER_BYTES) {
        tracker->saved_ms = saved_ms(trackers, value.data);
        rc = producer_state_unpack(&tracker->state, value.data + HEADER_BYTES,
            value.length - HEADER_BYTES, tracker->saved_ms);
        tracker->loaded = rc == 0;
    }

    if (tracker->loaded) {
        tracker->saved_offset = bytes_get_i64(value.data);
        /* The log past the durable offset may have been lost and rewritten, so read it again. */
        tracker->next_offset = tracker->durable_offset = bytes_get_i64(value.data + 8);
    }

    buf_fini(&value);

    /* A corrupt snapshot counts as none, and the state is rebuilt from the log. */
    return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;
}

/* ---- saving --------------------------------------------------------------------------------- */

/** The entries of one save. finish_save() points them into `bytes`. */
struct save_set {
    struct buf bytes; /* keys and values, back to back */
    struct metastore_entry *entries;
    size_t count, capacity;
    int64_t free_bytes; /* how much the snapshots in LMDB may still grow */
    bool skipped;       /* some snapshots were omitted for lack of space */
};

/** Appends a tracker's key and value to `out`. Returns 0 or NO_MEMORY. */
static int
pack_snapshot(const struct producer_trackers *trackers, const struct producer_tracker *tracker,
    struct buf *out)
{
    int64_t durable_offset = tracker->durable_offset < tracker->next_offset
                                 ? tracker->durable_offset
                                 : tracker->next_offset;
    uint8_t *head = buf_extend(out, TRACKER_KEY_BYTES + HEADER_BYTES);
    if (!head)
        return err_no_memory();

    memcpy(head, tracker->key, TRACKER_KEY_BYTES);
    head += TRACKER_KEY_BYTES;
    bytes_put_i64(head, tracker->next_offset);
    bytes_put_i64(head + 8, durable_offset);
    bytes_put_i64(head + 16, uptime_ms(trackers));
    return producer_state_pack(&tracker->state, trackers_now_ms(trackers), out);
}

/**
 * Adds the entry that starts at byte `from` of set->bytes. Skips a large entry that would outgrow
 * the space limit: any client can invent producer ids, and missing state can be rebuilt from the
 * log.
 */
static int
add_entry(struct producer_tracker *tracker, struct save_set *set, size_t from)
{
    if (buf_failed(&set->bytes) || !ARRAY_RESERVE(set->entries, set->capacity, set->count + 1))
        return err_no_memory();

    size_t bytes = set->bytes.length - from - TRACKER_KEY_BYTES;
    int64_t growth = (int64_t)bytes - (int64_t)tracker->stored_bytes;
    if (growth > set->free_bytes && bytes >= LARGE_BYTES) {
        set->bytes.length = from;
        set->skipped = true;
        return 0;
    }

    set->free_bytes -= growth;
    set->entries[set->count++] =
        (struct metastore_entry){.key_bytes = TRACKER_KEY_BYTES, .value_bytes = bytes};
    tracker->stored_bytes = bytes;
    tracker->stored_offset = bytes_get_i64(set->bytes.data + from + TRACKER_KEY_BYTES + 8);
    return 0;
}

/** Adds a snapshot of the current state. The caller holds `lock`. */
static int
add_snapshot(
    struct producer_trackers *trackers, struct producer_tracker *tracker, struct save_set *set)
{
    MUST_HOLD(&trackers->lock);

    size_t from = set->bytes.length;
    int rc = pack_snapshot(trackers, tracker, &set->bytes);
    if (rc == 0)
        rc = add_entry(tracker, set, from);

    save_schedule_reset(&tracker->schedule);
    /* A snapshot that is ahead of the durable log is replaced once the log has caught up. A skipped
     * one must not count as saved, or its records would be deleted without a report. */
    bool is_skipped = set->bytes.length == from;
    if (rc < 0 || tracker->unflushed || is_skipped)
        tracker_mark_dirty(trackers, tracker);
    buf_fini(&tracker->pending);
    return rc;
}

/**
 * Adds the pending snapshot once the log is durable up to its offset, and makes the current state
 * the new pending snapshot. The caller holds `lock`.
 */
static int
add_durable_snapshot(
    struct producer_trackers *trackers, struct producer_tracker *tracker, struct save_set *set)
{
    MUST_HOLD(&trackers->lock);

    size_t from = set->bytes.length;
    int rc = 0;
    tracker_mark_dirty(trackers, tracker);
    if (tracker->pending.length > 0 && tracker->durable_offset < tracker->pending_offset)
        return 0;

    /* The pending snapshot is now entirely durable, so update that offset in its header. The
     * tracker stays dirty, since its state is newer. */
    if (tracker->pending.length > 0) {
        bytes_put_i64(tracker->pending.data + TRACKER_KEY_BYTES + 8, tracker->pending_offset);
        buf_put(&set->bytes, tracker->pending.data, tracker->pending.length);
        rc = add_entry(tracker, set, from);
        save_schedule_reset(&tracker->schedule);
        tracker_mark_dirty(trackers, tracker);
    }

    buf_clear(&tracker->pending);
    tracker->pending_offset = tracker->next_offset;
    if (rc == 0)
        rc = pack_snapshot(trackers, tracker, &tracker->pending);
    if (rc < 0)
        buf_clear(&tracker->pending);
    return rc;
}

/**
 * Marks the trackers dirty after a failed save. Their older snapshots may be useless, because the
 * records that followed them may have been deleted.
 */
static void
mark_dirty_again(struct producer_trackers *trackers, const struct save_set *set)
{
    pthread_mutex_lock(&trackers->lock);
    for (size_t i = 0; i < set->count; i++) {
        struct producer_tracker *tracker = trackers_find(trackers, set->entries[i].key);
        if (!tracker)
            continue;
        tracker->stored_offset = 0;
        save_schedule_expedite(&tracker->schedule);
        tracker_mark_dirty(trackers, tracker);
    }
    pthread_mutex_unlock(&trackers->lock);
}

/* Writes the entries in transactions of at most SAVED_BYTES, or of one larger entry. */
static int
write_entries(struct producer_trackers *trackers, const struct save_set *set)
{
    int rc = 0;
    for (size_t from = 0, to = 0; rc == 0 && from < set->count; from = to) {
        size_t bytes = 0;
        while (
            to < set->count && (to == from || bytes + set->entries[to].value_bytes <= SAVED_BYTES))
            bytes += set->entries[to++].value_bytes;
        rc = metastore_table_save(
            meta_of(trackers), METASTORE_PRODUCERS, set->entries + from, to - from);
    }
    return rc;
}

/** Begins collecting entries. The caller holds `save_lock`, but not `lock`. */
static int
begin_save(struct producer_trackers *trackers, struct save_set *set)
{
    MUST_HOLD(&trackers->save_lock);

    int64_t used = metastore_table_bytes(meta_of(trackers), METASTORE_PRODUCERS);
    pthread_mutex_lock(&trackers->lock);
    *set = (struct save_set){.free_bytes = trackers->max_bytes - used};
    pthread_mutex_unlock(&trackers->lock);
    return used < 0 ? (int)used : 0;
}

static void
warn_if_skipped(const struct save_set *set)
{
    if (set->skipped)
        trace(TRACE_WARNING,
            "producer state has filled its quarter of metadata.map.bytes: partitions with very "
            "many producers will rebuild it from the log at the next start");
}

/**
 * Writes the entries, unless `rc` reports an error, and frees them. The caller holds `save_lock`.
 */
static int
finish_save(struct producer_trackers *trackers, struct save_set *set, int rc)
{
    MUST_HOLD(&trackers->save_lock);

    const uint8_t *at = set->bytes.data;
    for (size_t i = 0; i < set->count; i++) {
        set->entries[i].key = at;
        set->entries[i].value = at + TRACKER_KEY_BYTES;
        at += TRACKER_KEY_BYTES + set->entries[i].value_bytes;
    }

    warn_if_skipped(set);
    if (rc == 0)
        rc = write_entries(trackers, set);
    if (rc < 0)
        mark_dirty_again(trackers, set);

    free(set->entries);
    buf_fini(&set->bytes);
    return rc;
}

/**
 * Updates a tracker's schedule, and its durable offset, so that flushed records are not read again
 * after a restart.
 */
static void
update_durable_offset(void *context, struct log *log)
{
    struct producer_trackers *trackers = context;
    struct log_bounds bounds;
    uint8_t key[TRACKER_KEY_BYTES];
    tracker_key(log, key);
    if (log_bounds(log, &bounds) < 0)
        return;

    pthread_mutex_lock(&trackers->lock);
    struct producer_tracker *tracker = trackers_find(trackers, key);
    if (tracker && tracker->schedule.has_changes) {
        save_schedule_change(&tracker->schedule, trackers_now_ms(trackers),
            max_i64(bounds.growth_bytes - tracker->scheduled_bytes, 0));
        tracker->scheduled_bytes = bounds.growth_bytes;
        tracker->is_volatile = bounds.is_volatile;
        tracker->durable_offset = tracker_stable_offset(&bounds);
        tracker->unflushed = tracker->durable_offset < tracker->next_offset;
    }
    pthread_mutex_unlock(&trackers->lock);
}

static bool
is_due(const struct producer_trackers *trackers, const struct producer_tracker *tracker)
{
    int64_t due_ms = save_schedule_due_ms(&tracker->schedule, trackers->checkpoint_interval_ms,
        producer_state_min_bytes(&tracker->state));
    return !tracker->is_volatile && trackers_now_ms(trackers) >= due_ms;
}

int
trackers_save(struct producer_trackers *trackers, bool last)
{
    struct save_set set;
    pthread_mutex_lock(&trackers->save_lock);
    int rc = begin_save(trackers, &set);
    if (trackers->options.manager)
        log_manager_for_each(trackers->options.manager, update_durable_offset, trackers);

    pthread_mutex_lock(&trackers->lock);
    for (struct producer_tracker *tracker = trackers->table; tracker && rc == 0;
         tracker = tracker->hh.next)
        if (tracker->schedule.has_changes) {
            if (!last && !is_due(trackers, tracker))
                tracker_mark_dirty(trackers, tracker); /* schedules the next check */
            else if (!last && tracker->unflushed)
                rc = add_durable_snapshot(trackers, tracker, &set);
            else
                rc = add_snapshot(trackers, tracker, &set);

            /* The next save sets this again if the log is open. For a log that has been closed,
             * nothing would clear it, and the snapshot would be postponed for ever. */
            tracker->unflushed = false;
        }
    pthread_mutex_unlock(&trackers->lock);

    rc = finish_save(trackers, &set, rc);
    pthread_mutex_unlock(&trackers->save_lock);
    return rc;
}

/* Does the work of tracker_save() for a log whose snapshots are in LMDB. */
static int
save_to_disk(struct producer_trackers *trackers, struct log *log, int64_t offset)
{
    struct save_set set;
    uint8_t key[TRACKER_KEY_BYTES];
    tracker_key(log, key);

    pthread_mutex_lock(&trackers->save_lock);
    int rc = begin_save(trackers, &set);
    update_durable_offset(trackers, log);

    pthread_mutex_lock(&trackers->lock);
    struct producer_tracker *tracker = trackers_find(trackers, key);
    bool is_needed = tracker && tracker->schedule.has_changes && !tracker->is_volatile &&
                     tracker->stored_offset < offset;
    if (rc == 0 && is_needed) {
        rc = add_snapshot(trackers, tracker, &set);
        tracker->unflushed = false;
    }
    pthread_mutex_unlock(&trackers->lock);

    rc = finish_save(trackers, &set, rc);
    pthread_mutex_unlock(&trackers->save_lock);

    if (rc == 0 && set.skipped)
        rc = err_set(BUS_ERR_LIMIT_REACHED,
            "too many producers to fit in the metadata store (metadata.map.bytes)");
    return rc;
}

int
tracker_save(struct producer_trackers *trackers, struct log *log, int64_t offset)
{
    struct log_bounds bounds;
    if (log_bounds(log, &bounds) < 0 || !bounds.is_volatile)
        return save_to_disk(trackers, log, offset);

    /* A memory topic keeps its snapshot next to its segments. A roll waits for that, so this path
     * must not take `save_lock`, which is held while LMDB flushes. */
    struct buf entry = {0};
    uint8_t key[TRACKER_KEY_BYTES];
    int rc = 0;
    tracker_key(log, key);

    pthread_mutex_lock(&trackers->lock);
    struct producer_tracker *tracker = trackers_find(trackers, key);
    if (tracker && tracker->memory_offset < offset) {
        rc = pack_snapshot(trackers, tracker, &entry);
        if (rc == 0)
            rc = log_write_producer_snapshot(
                log, entry.data + sizeof key, entry.length - sizeof key);
        if (rc == 0)
            tracker->memory_offset = tracker->next_offset;
    }
    pthread_mutex_unlock(&trackers->lock);

    buf_fini(&entry);
    return rc;
}

/* ---- topic deletion -------------------------------------------------------------------------- */

int
trackers_delete_snapshots(
    struct producer_trackers *trackers, const uint8_t *topic_id, int32_t first, size_t count)
{
    uint8_t(*keys)[TRACKER_KEY_BYTES] = calloc(count, TRACKER_KEY_BYTES);
    struct metastore_entry *entries = calloc(count, sizeof *entries);
    for (size_t i = 0; keys && entries && i < count; i++) {
        memcpy(keys[i], topic_id, STORAGE_ID_BYTES);
        bytes_put_i32(keys[i] + STORAGE_ID_BYTES, first + (int32_t)i);
        entries[i] = (struct metastore_entry){.key = keys[i], .key_bytes = TRACKER_KEY_BYTES};
    }

    pthread_mutex_lock(&trackers->save_lock);
    int rc = keys && entries
                 ? metastore_table_save(meta_of(trackers), METASTORE_PRODUCERS, entries, count)
                 : err_no_memory();
    pthread_mutex_unlock(&trackers->save_lock);

    free(keys);
    free(entries);
    return rc;
}
