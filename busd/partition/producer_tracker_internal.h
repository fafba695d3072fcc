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
    PRODUCING_KEY_BYTES = STORE_ID_BYTES + 4,
    PRODUCING_SAVE_MS = 5000, /* what a crash may leave to be read again */
    PRODUCING_SHARE = 4,      /* of LMDB's file is for the rows: one in so many parts */
};

/** One partition. */
struct producing {
    UT_hash_handle hh;                /* in producings.table */
    uint8_t key[PRODUCING_KEY_BYTES]; /* topic id, partition: also of the row in LMDB */
    struct producers state;
    int64_t next_offset;    /* all below was taken in */
    int64_t durable_offset; /* at the last look at the log */
    int64_t used_ms;
    bool changed;   /* since the last save */
    bool unflushed; /* some of it, at the last look: not to be saved as it is */

    /* A row that will be right when all below its offset is on stable storage; empty: none waits.
     */
    struct buf waiting;
    int64_t waiting_offset;
    bool loaded;         /* from LMDB, and not compared with the log yet */
    size_t stored_bytes; /* of its row in LMDB; 0: there is none */

    /* What was loaded; 0 and 0 when nothing was. */
    int64_t saved_offset; /* all below had been taken in when it was saved */
    int64_t saved_ms;     /* when that was, by the clock of now */
};

struct producings {
    struct producer_tracker_options options;
    struct task task;        /* runs at due_ms and check_ms; woken when one of them is set */
    pthread_mutex_t saves;   /* one at a time, so that no older one comes last */
    pthread_mutex_t lock;    /* guards the rest */
    struct producing *table; /* owned; hash table by key */
    int64_t expiration_ms, expiration_check_ms; /* producer.id.expiration[.check.interval].ms */
    bool save_failed;                           /* told already */
    int64_t most_bytes;                         /* that all rows may take in LMDB */
    bool told_crowded;

    /* Changed under `lock`, and looked at without it, so that no request waits for the disk. */
    _Atomic int64_t due_ms;   /* of the next save; -1 nothing has changed */
    _Atomic int64_t check_ms; /* of the next look for silent ones; -1 there are none */
};

/** The clock that producers age by. */
static inline int64_t
producings_now_ms(const struct producings *p)
{
    return clock_source_mono_ms(p->options.clock);
}

/** due_ms or check_ms. */
static inline int64_t
producings_time(const _Atomic int64_t *at)
{
    /* Relaxed, like the stores: a time alone; who is too early or late comes back. */
    return atomic_load_explicit(at, memory_order_relaxed);
}

/** The key of a partition. */
void producing_key(const struct log *log, uint8_t key[PRODUCING_KEY_BYTES]);

/** What is in memory of a partition, or NULL. Under `lock`. */
struct producing *producings_find(struct producings *p, const uint8_t key[PRODUCING_KEY_BYTES]);

/** It is to be saved, soon. Under `lock`. */
void producing_changed(struct producings *p, struct producing *one);

/** Fills a new one from LMDB; without a snapshot the log is read from its start. 0 or a failure. */
int producing_load(struct producings *p, struct producing *one);

/**
 * Saves all that has changed, on stable storage. What the log has not flushed yet waits, unless it
 * is the `last` save: a power loss would leave a row that is ahead of its log, and all of the log
 * to be read. Any thread.
 */
int producings_save(struct producings *p, bool last);

/** Saves one partition as it is. */
int producing_keep(struct producings *p, struct log *log);

/** Removes the rows of a topic. 0 or a failure. */
int producings_drop_rows(struct producings *p, const struct cluster_topic *topic);

#endif
