/* SPDX-License-Identifier: Apache-2.0
 * What producing.c, which follows the logs, and producing_save.c, which remembers, share.
 *
 * Locks, outer first: `saves`, `lock`. The keeper takes both under log->service; the functions of
 * storage/log/log.h that are called under them take log->mutex at most.
 */
#ifndef PARTITION_PRODUCER_TRACKER_INTERNAL_H
#define PARTITION_PRODUCER_TRACKER_INTERNAL_H

#include "base/hash.h"
#include "partition/producer_tracker.h"
#include "runtime/clock_source.h"
#include "runtime/task.h"
#include "storage/log/log.h"

#include <pthread.h>
#include <stdatomic.h>

enum {
    TRACKER_KEY_BYTES = STORAGE_ID_BYTES + 4,
    TRACKER_SAVE_MS = 5000,  /* what a crash may leave to be read again */
    TRACKER_MAP_DIVISOR = 4, /* of LMDB's file is for the rows: one in so many parts */
};

/** One partition. */
struct producer_tracker {
    UT_hash_handle hh;              /* in producings.table */
    uint8_t key[TRACKER_KEY_BYTES]; /* topic id, partition: also of the row in LMDB */
    struct producer_state state;
    int64_t next_offset;    /* all below was taken in */
    int64_t durable_offset; /* at the last look at the log */
    int64_t used_ms;
    bool dirty;     /* since the last save */
    bool unflushed; /* some of it, at the last look: not to be saved as it is */

    /* A row that will be right when all below its offset is on stable storage; empty: none waits.
     */
    struct buf pending;
    int64_t pending_offset;
    bool loaded;         /* from LMDB, and not compared with the log yet */
    size_t stored_bytes; /* of its row in LMDB; 0: there is none */

    /* What was loaded; 0 and 0 when nothing was. */
    int64_t saved_offset; /* all below had been taken in when it was saved */
    int64_t saved_ms;     /* when that was, by the clock of now */
};

struct producer_trackers {
    struct producer_tracker_options options;
    struct task task;               /* runs at due_ms and check_ms; woken when one of them is set */
    pthread_mutex_t save_lock;      /* one at a time, so that no older one comes last */
    pthread_mutex_t lock;           /* guards the rest */
    struct producer_tracker *table; /* owned; hash table by key */
    int64_t expiration_ms, expiration_check_ms; /* producer.id.expiration[.check.interval].ms */
    bool save_failed;                           /* told already */
    int64_t max_bytes;                          /* that all rows may take in LMDB */
    bool logged_full;

    /* Changed under `lock`, and looked at without it, so that no request waits for the disk. */
    _Atomic int64_t due_ms;   /* of the next save; -1 nothing has changed */
    _Atomic int64_t check_ms; /* of the next look for silent ones; -1 there are none */
};

/** The clock that producers age by. */
static inline int64_t
trackers_now_ms(const struct producer_trackers *trackers)
{
    return clock_source_mono_ms(trackers->options.clock);
}

/** due_ms or check_ms. */
static inline int64_t
trackers_load_time(const _Atomic int64_t *at)
{
    /* Relaxed, like the stores: a time alone; who is too early or late comes back. */
    return atomic_load_explicit(at, memory_order_relaxed);
}

/** The key of a partition. */
void tracker_key(const struct log *log, uint8_t key[TRACKER_KEY_BYTES]);

/** What is in memory of a partition, or NULL. Under `lock`. */
struct producer_tracker *trackers_find(
    struct producer_trackers *trackers, const uint8_t key[TRACKER_KEY_BYTES]);

/** It is to be saved, soon. Under `lock`. */
void tracker_mark_dirty(struct producer_trackers *trackers, struct producer_tracker *tracker);

/** Fills a new one from LMDB; without a snapshot the log is read from its start. 0 or a failure. */
int tracker_load(struct producer_trackers *trackers, struct producer_tracker *tracker);

/**
 * Saves all that has changed, on stable storage. What the log has not flushed yet waits, unless it
 * is the `last` save: a power loss would leave a row that is ahead of its log, and all of the log
 * to be read. Any thread.
 */
int trackers_save(struct producer_trackers *trackers, bool last);

/** Saves one partition as it is. */
int tracker_save(struct producer_trackers *trackers, struct log *log);

/** Removes the rows of a topic. 0 or a failure. */
int trackers_delete_snapshots(struct producer_trackers *trackers, const struct topic_image *topic);

#endif
