/* SPDX-License-Identifier: Apache-2.0
 * Definitions shared by producer_tracker.c, which reads the logs, and producer_snapshot.c, which
 * persists the state.
 *
 * Lock order, outermost first: `save_lock`, `lock`. Log maintenance takes both while holding
 * log->maintenance_lock. The functions of storage/log/log.h that are called under them take at most
 * log->mutex.
 */
#ifndef PARTITION_PRODUCER_TRACKER_INTERNAL_H
#define PARTITION_PRODUCER_TRACKER_INTERNAL_H

#include "base/buf.h"
#include "base/hash.h"
#include "partition/producer_state.h"
#include "partition/producer_tracker.h"
#include "runtime/clock_source.h"
#include "runtime/save_schedule.h"
#include "runtime/task.h"
#include "storage/log/log.h"

#include <pthread.h>
#include <stdatomic.h>

enum {
    TRACKER_KEY_BYTES = STORAGE_ID_BYTES + 4,
    TRACKER_SAVE_MS = 5000, /* between checks for snapshots that are due */
    TRACKER_RELEASED_MAX = 1024,
    TRACKER_MAP_DIVISOR = 4, /* snapshots may use a quarter of the LMDB map */
};

/** The producer state of one partition. */
struct producer_tracker {
    UT_hash_handle hh;              /* in producer_trackers.table */
    uint8_t key[TRACKER_KEY_BYTES]; /* topic id and partition; also the LMDB key */
    struct producer_state state;
    int64_t next_offset;    /* all batches below this were applied */
    int64_t durable_offset; /* tracker_stable_offset(), as last read from the log */
    int64_t used_ms;
    struct save_schedule schedule;
    int64_t scheduled_bytes; /* the part of log_bounds.growth_bytes that `schedule` has counted */
    bool is_volatile;        /* see struct log_bounds; it goes to LMDB only when busd stops */
    bool unflushed;          /* covers unflushed records, so it cannot be saved as is */

    /* A snapshot that becomes valid once the log is durable up to pending_offset; empty if none. */
    struct buf pending;
    int64_t pending_offset;
    bool loaded;           /* loaded from LMDB and not yet checked against the log */
    size_t stored_bytes;   /* size of the snapshot in LMDB; 0: none */
    int64_t stored_offset; /* that snapshot needs no record below this; 0 if unknown */
    int64_t memory_offset; /* the end of the last log_write_producer_snapshot(); 0 if unknown */

    /* The snapshot that was loaded; both are 0 if there was none. */
    int64_t saved_offset; /* it covers all batches below this */
    int64_t saved_ms;     /* its save time, on the current monotonic clock */
};

struct producer_trackers {
    struct producer_tracker_options options;
    struct task task;               /* runs at due_ms and check_ms; woken when one of them is set */
    pthread_mutex_t save_lock;      /* serializes saves, so that none overwrites a newer one */
    pthread_mutex_t lock;           /* protects the fields below */
    struct producer_tracker *table; /* owned; hash table by key */
    struct producer_tracker *found; /* the result of the last lookup in it, or NULL */
    int64_t expiration_ms;          /* producer.id.expiration.ms */
    int64_t max_bytes;              /* of all snapshots in LMDB, and of all states */
    size_t producer_bound;          /* at least the number of producers in all trackers */
    int64_t checkpoint_interval_ms;
    int64_t created_ms;

    /* The last ids given to trackers_release_producer(), whose batches may not have been read yet.
     */
    int64_t released_ids[TRACKER_RELEASED_MAX];
    size_t released_count; /* ever */

    /* Written under `lock` but read without it, so that no request waits for disk I/O. */
    _Atomic int64_t due_ms;   /* time of the next save; -1: nothing is dirty */
    _Atomic int64_t check_ms; /* time of the next expiry check; -1: no trackers */
};

/** Returns the time on the clock that is used to expire producers. */
static inline int64_t
trackers_now_ms(const struct producer_trackers *trackers)
{
    return clock_source_mono_ms(trackers->options.clock);
}

/** Reads due_ms or check_ms. */
static inline int64_t
trackers_load_time(const _Atomic int64_t *at)
{
    /* Relaxed, like the stores: no other data depends on it, and a stale value only shifts a check.
     */
    return atomic_load_explicit(at, memory_order_relaxed);
}

/** Returns the offset below which neither a power loss nor a clean election removes batches. */
static inline int64_t
tracker_stable_offset(const struct log_bounds *bounds)
{
    return bounds->durable_offset < bounds->visible_offset ? bounds->durable_offset
                                                           : bounds->visible_offset;
}

/** Stores the key of a log's partition. */
void tracker_key(const struct log *log, uint8_t key[TRACKER_KEY_BYTES]);

/** Returns the in-memory tracker for a key, or NULL. The caller holds `lock`. */
struct producer_tracker *trackers_find(
    struct producer_trackers *trackers, const uint8_t key[TRACKER_KEY_BYTES]);

/** Marks a tracker dirty and schedules a save. The caller holds `lock`. */
void tracker_mark_dirty(struct producer_trackers *trackers, struct producer_tracker *tracker);

/**
 * Loads a new tracker from its latest snapshot. Without a snapshot, the log will be read from its
 * start. Returns 0 or a negative error.
 */
int tracker_load(
    struct producer_trackers *trackers, struct producer_tracker *tracker, struct log *log);

/**
 * Durably saves the trackers that are due, or with `last` all dirty ones. State that covers
 * unflushed records is postponed unless this is the `last` save: after a power loss the snapshot
 * would be ahead of its log, and the whole log would have to be reread. Returns 0 or a negative
 * error. Thread: any.
 */
int trackers_save(struct producer_trackers *trackers, bool last);

/**
 * Saves the current state of one partition, flushed or not, unless its snapshot already covers the
 * records below `offset`. Returns 0 or a negative error.
 */
int tracker_save(struct producer_trackers *trackers, struct log *log, int64_t offset);

#endif
