/* SPDX-License-Identifier: Apache-2.0
 * Consumer internals.
 *
 * Each assigned partition has a partition reader. It gets batches from a cursor over a read-only
 * attachment or, in a cluster, from the fetcher. While a batch is being returned, it has an
 * iterator over its records. Polls visit the readers round-robin, except those that are parked: a
 * consumer of many partitions leaves its idle readers to a wait pool (consumer_wait.c).
 */
#ifndef CONSUMER_CONSUMER_H
#define CONSUMER_CONSUMER_H

#include "base/clock.h"
#include "client/attachment.h"
#include "client/local_broker.h"
#include "client/router.h"
#include "consumer/commit_queue.h"
#include "consumer/fetcher.h"
#include "record/batch.h"
#include "shm/cursor.h"
#include "shm/wait.h"
#include "shm/wait_pool.h"

#include <bus/consumer.h>
#include <pthread.h>

enum {
    CONSUMER_RECORDS_MAX = 100000, /* per poll */
    CONSUMER_PARTITIONS_MAX = 10000,
    READER_BUSD_WAIT_MS = 500, /* for a response, inside a poll */
    METADATA_CHECK_MS = 500,   /* between checks for new topics and partitions */
};

struct membership;
struct whole_topic;

struct partition_reader {
    struct partition_reader *prev, *next; /* in consumer->awake, unless it is parked */
    struct attachment attachment;
    struct cursor cursor;
    struct batch_iter iter;
    bool in_batch; /* `iter` has more records */
    bool paused;
    bool corrupt;           /* `iter` hit corruption after the records returned */
    bool deleted;           /* reported by busd; cleared by the next read */
    bool deletion_reported; /* members only: a poll returned the deletion */
    bool lacks_position;    /* members only: no committed offset, and auto.offset.reset=none */
    bool is_fetching;       /* batches come from the leader, and nothing is attached */
    bool is_routed;         /* fetching, or attached to a replicated log: `route` matters */
    bool is_mirrored;       /* attached to a mirror, which has only the newest records */
    bool reported_fetching; /* `is_fetching`, as last logged */
    char *topic;            /* owned */
    int32_t partition;
    int32_t epoch;        /* leader epoch of the last batch read, or of the commit; -1: unknown */
    int64_t truncated_at; /* with auto.offset.reset=none, where the log has diverged; or -1 */
    int64_t reset_from;   /* the position before a reset that is yet to be reported, or -1 */
    int64_t reset_to;
    int64_t position;         /* the next offset to return; set by reader_move() */
    int64_t committed;        /* the group's committed offset; -1: unknown */
    int64_t sent;             /* offset in the latest commit while in flight, or -1 */
    uint64_t commit_seq;      /* sequence number of that commit */
    int64_t batch_next;       /* end offset of the batch in `iter` */
    int64_t live_from;        /* records from here on were appended after we attached */
    int64_t retry_ns;         /* back off until this time; 0: no backoff */
    int64_t pause_until_ns;   /* see plan_pause(); 0: no pause */
    int64_t waiting_since_ns; /* see reader_has_waited(); 0: not waiting */
    int64_t next_refresh_ns;  /* reader_refresh() backs off until this time */
    struct buf compressed;    /* a private copy of a compressed batch */
    struct buf decompressed;  /* its records */
    struct buf aligned;       /* the values of the last read that were copied for value.alignment */
    struct held_buffer *held_decompressed, *held_aligned; /* see hold.c */

    bool has_topic_id;
    struct uuid topic_id; /* of the topic when the reader was opened */
    struct partition_route route;
    int64_t route_index;       /* the local broker's metadata index before `route` was looked up */
    uint32_t route_conn_epoch; /* the connection's epoch at that time; 0: never looked up */
    int64_t next_attach_ns;    /* while fetching: when to try the local replica again */
    int64_t next_mirror_ns;    /* while fetching: when to ask for a mirror again */
    int64_t mirror_retry_ms;   /* the last such delay */
    int64_t known_end;         /* the end that the leader reported last, or -1 */
    struct fetch_state fetch;
    struct position_entry reported; /* a copy of `position` for the connection's thread */

    bool is_parked;
    bool is_kept;             /* during a rebalance: it stays in the assignment */
    int64_t checked_position; /* at the last consumer_check_readers() */
    struct wait_item wait;    /* must be removed before the control page is unmapped */
};

/** See struct bus_consumer_counters. Only the owner's thread writes them. */
struct consumer_counters {
    _Atomic uint64_t bytes, direct_records, broker_records, copied_values;
    _Atomic uint64_t offset_resets, skipped_records;
    _Atomic uint64_t rebalances, lost_partitions, commits, failed_commits;
};

struct bus_consumer {
    unsigned fork_depth; /* of the process that opened the handle */
    struct bus *bus;
    struct settings settings;
    enum cursor_isolation isolation;
    struct partition_reader **readers; /* owned, as is each reader; sorted by topic and partition */
    size_t count;
    struct partition_reader *awake; /* a ring of those not parked, from the one to try next */
    size_t awake_count;
    int64_t spin_ns;       /* how long the next wait spins */
    unsigned waits;        /* number of waits so far */
    _Atomic uint32_t wake; /* bumped by bus_wakeup() */
    uint32_t wake_seen;
    struct wait_pool *pool;     /* owned; NULL until a reader is parked */
    _Atomic uint32_t pool_word; /* bumped when the pool has a changed item */
    uint32_t pool_seen;
    struct fetcher fetcher;
    struct consumer_counters counters;
    bus_reset_callback *on_reset;
    void *on_reset_context;

    struct whole_topic *whole_topics;             /* owned: assigned with BUS_PARTITION_ALL */
    struct metadata_version whole_topics_version; /* all their partitions in it are assigned */
    int64_t next_topic_check_ns;                  /* they are not looked up before this time */

    /* The reader that the records of the last poll came from, or NULL. */
    struct partition_reader *last_read;
    const struct partition_reader *last_failed; /* valid just after a read has failed */
    unsigned polls;                             /* number of polls so far */
    int64_t check_second; /* wall-clock second of the last consumer_check_readers() */

    struct membership *membership; /* owned; NULL: not subscribed */
    struct commit_queue commits;
    bool auto_commit;            /* enable.auto.commit, with a group.id */
    bool commit_failure_logged;  /* since the last successful commit */
    int64_t next_commit_ms;      /* when the next automatic commit is due */
    _Atomic uint32_t group_word; /* bumped when the group or a commit needs the application */
    uint32_t group_seen;
    bus_rebalance_callback *rebalanced;
    void *rebalanced_context;

    /* For bus_consumer_fd(). Once the watcher thread exists, every call takes `lock`. */
    bool has_watcher;
    pthread_mutex_t lock;
    pthread_cond_t armed_cond;
    pthread_t watcher;
    int event_fd;
    bool armed;
    int64_t alarm_ns; /* when to make the fd readable even without records */
    bool stopping;
    _Atomic uint32_t watch_word; /* wakes the watcher */
};

/** Adds to one of the consumer's counters. Thread: owner. */
static inline void
consumer_count(_Atomic uint64_t *counter, uint64_t amount)
{
    /* Relaxed: it publishes no other data. With a single writer, no atomic addition is needed. */
    uint64_t value = atomic_load_explicit(counter, memory_order_relaxed);
    atomic_store_explicit(counter, value + amount, memory_order_relaxed);
}

/** Returns true if group_word has changed since the last consumer_ack_notification(). */
static inline bool
consumer_is_notified(const struct bus_consumer *consumer)
{
    /* Acquire: pairs with wait_word_wake(). */
    return atomic_load_explicit(&consumer->group_word, memory_order_acquire) !=
           consumer->group_seen;
}

/** Returns true if bus_wakeup() was called and no blocking poll has returned for it yet. */
static inline bool
consumer_is_woken(const struct bus_consumer *consumer)
{
    /* Acquire: pairs with wait_word_wake(). */
    return atomic_load_explicit(&consumer->wake, memory_order_acquire) != consumer->wake_seen;
}

/** Returns when a poll is needed for an automatic commit, or INT64_MAX. Thread: owner. */
static inline int64_t
consumer_commit_ns(const struct bus_consumer *consumer)
{
    /* With an interval of 0 every poll commits, so no timer is needed. */
    bool timed = consumer->auto_commit && consumer->settings.auto_commit_interval_ms > 0;
    return timed ? consumer->next_commit_ms * NS_PER_MS : INT64_MAX;
}

/** Returns the deadline for a request to busd that starts now, inside a poll. */
static inline int64_t
reader_deadline_ns(void)
{
    return clock_mono_ns() + READER_BUSD_WAIT_MS * NS_PER_MS;
}

/** Sets the reader's position, and nothing else of its state. Thread: owner. */
static inline void
reader_move(struct partition_reader *reader, int64_t position)
{
    reader->position = position;
    position_publish(&reader->reported, position);
}

/** Sets `is_fetching`, and nothing else of the reader's state. Thread: owner. */
static inline void
reader_set_fetching(struct partition_reader *reader, bool is_fetching)
{
    reader->is_fetching = is_fetching;
    /* Relaxed: like position_publish(). */
    atomic_store_explicit(&reader->reported.is_fetching, is_fetching, memory_order_relaxed);
}

/** Acknowledges the notification in group_word, before handling it. Thread: owner. */
void consumer_ack_notification(struct bus_consumer *consumer);

/** Returns the deadline for a consumer call that starts now. Thread: owner. Blocks: no. */
int64_t consumer_deadline_ns(const struct bus_consumer *consumer);

/** Releases the watcher lock after a change to the readers, their positions or their pauses. */
void consumer_unlock_changed(struct bus_consumer *consumer);

/* ---- assign.c -------------------------------------------------------------------------------- */

/**
 * Finds the reader of a partition. Fails with WRONG_STATE if it is not assigned, or in a forked
 * child. Thread: owner.
 */
int consumer_find_reader(const struct bus_consumer *consumer, const char *topic, int32_t partition,
    struct partition_reader **reader);

/**
 * Replaces the array of readers, and takes ownership of the new one, which it sorts. Polls visit
 * them in the order given. The caller then frees the old array and the readers that were dropped.
 * Watcher lock held.
 */
void consumer_set_readers(
    struct bus_consumer *consumer, struct partition_reader **readers, size_t count);

/** Frees the readers of an assignment, their array and its whole topics. */
void assignment_free(struct partition_reader **readers, size_t count, struct whole_topic *topics);

/** Returns true if a poll at `now_ns` would look for new partitions. Makes no system call. */
bool assignment_needs_check(const struct bus_consumer *consumer, int64_t now_ns);

/**
 * Assigns the new partitions of whole topics, and lowers `until_ns` to when it must be called
 * again. Returns 0, or the error of a partition that cannot be opened. Thread: owner. Blocks: for
 * busd, if the metadata has changed.
 */
int assignment_poll(struct bus_consumer *consumer, int64_t *until_ns);

/* ---- hold.c ---------------------------------------------------------------------------------- */

/**
 * Drops the reader's reference to a buffer that it shares with holds, and sets `*held` to NULL,
 * which it is until the first hold. Returns true if holds remain, which then own the memory, and
 * false if it is still the reader's. Thread: owner.
 */
bool held_buffer_give_up(struct held_buffer **held);

/** Lets the reader reuse or free `buf`, by leaving its memory to any holds. Thread: owner. */
static inline void
held_buffer_reclaim(struct held_buffer **held, struct buf *buf)
{
    if (__builtin_expect(*held != NULL, 0) && held_buffer_give_up(held))
        buf_init(buf);
}

/* ---- report.c -------------------------------------------------------------------------------- */

/** Counts and logs the reader's pending reset, and runs the callback. Thread: owner. */
void report_reset(struct bus_consumer *consumer, struct partition_reader *reader);

/** Logs that the reader has changed between reading in place and fetching. Thread: owner. */
void report_path(const struct bus_consumer *consumer, struct partition_reader *reader);

/* ---- partition_reader.c ---------------------------------------------------------------------- */

/** Returns a new, unattached reader, or NULL if out of memory. */
struct partition_reader *reader_new(struct bus *bus, const char *topic, int32_t partition);

/** Closes and frees the reader, and sets the pointer to NULL. */
void reader_free(struct partition_reader **reader);

/**
 * Attaches or finds the leader, and seeks to `offset`, which may be BUS_OFFSET_BEGINNING or
 * BUS_OFFSET_END. `epoch` is the leader epoch that was committed with the offset, or -1. Fails as
 * attachment_attach() or list_offsets() does or, if `strict`, with OFFSET_OUT_OF_RANGE. Blocks:
 * until `deadline_ns`.
 */
int reader_open(struct partition_reader *reader, const struct bus_consumer *consumer,
    int64_t offset, int32_t epoch, bool strict, int64_t deadline_ns);

/**
 * Seeks to an offset or, unless the reader is fetching, to BUS_OFFSET_BEGINNING or BUS_OFFSET_END
 * of the control page. Returns 0, INVALID_ARGUMENT, or CORRUPT_MESSAGE if that page is corrupt.
 */
int reader_seek(
    struct partition_reader *reader, const struct bus_consumer *consumer, int64_t offset);

/** Discards the current batch and all fetched ones, and continues at `offset`. Keeps the epoch. */
void reader_set_position(struct partition_reader *reader, int64_t offset);

/** Notes that the reader itself has moved its position from `from`. The next read reports it. */
void reader_note_reset(struct partition_reader *reader, int64_t from);

/** Returns the log start offset in the control page. The reader must not be fetching. */
int64_t reader_page_start(const struct partition_reader *reader);

/** Gets the offset up to which the control page allows reading. Returns 0 or CORRUPT_MESSAGE. */
int reader_page_end(
    const struct partition_reader *reader, const struct bus_consumer *consumer, int64_t *end);

/** Returns the leader epoch in the control page, or -1. The reader must not be fetching. */
int32_t reader_page_epoch(const struct partition_reader *reader);

/** Returns true if the error may clear by itself, so that a poll need not report it. */
bool reader_is_transient(int rc);

/** Makes the reader back off briefly. Returns 0. */
int reader_back_off(struct partition_reader *reader);

/** Backs off after an error. Returns 0 if it is transient, and otherwise the error. */
int reader_fail(struct partition_reader *reader, int rc);

/**
 * Starts a timer for a condition that should soon end, unless it is running. Returns true after
 * REPLACE_WAIT_MS. Clearing `waiting_since_ns` stops the timer.
 */
bool reader_has_waited(struct partition_reader *reader);

/**
 * Reads up to `max` records from one segment, one response or one compressed batch. Returns the
 * count (0 if none is available) or a negative error.
 */
int reader_read(struct partition_reader *reader, struct bus_consumer *consumer,
    struct bus_record *records, int max);

/**
 * Reads up to `max` records that batch_read_simple() accepts from the mapped log. Returns the
 * count, or 0 if reader_read() is needed. Makes no system call.
 */
int reader_read_simple(struct partition_reader *reader, struct bus_consumer *consumer,
    struct bus_record *records, int max);

/**
 * Reattaches a paused reader or looks up its route when needed, so that a commit knows whether the
 * topic is still the same. Called instead of reader_read(). Returns 0; errors surface when reading
 * resumes.
 */
int reader_refresh(struct partition_reader *reader, const struct bus_consumer *consumer);

/** Returns true if busd is up and is known to have the same topic that the reader opened. */
bool reader_is_current(const struct partition_reader *reader);

/**
 * Releases the reader's deleted segments without changing its position. If `has_live_records`, the
 * application may still use records of this reader, so the cursor keeps its segment. Watcher lock
 * held.
 */
void reader_release_deleted(struct partition_reader *reader, bool has_live_records);

/** Returns the leader epoch to commit with `offset`, or -1 if it is unknown. */
int32_t reader_leader_epoch(const struct partition_reader *reader, int64_t offset);

/** Returns true if the reader's topic was deleted. */
bool reader_is_deleted(const struct partition_reader *reader);

/** Returns true if the control page is fenced, so that it may no longer show the log's end. */
bool reader_is_fenced(const struct partition_reader *reader);

/** Returns true if reader_read() may make progress at `now_ns`. */
bool reader_ready(const struct partition_reader *reader, int64_t now_ns);

/* ---- reader_source.c ------------------------------------------------------------------------- */

/**
 * Attaches a new reader and checks its position and epoch, or else starts fetching and finds the
 * leader. Fails as attachment_attach() does. Blocks: until `deadline_ns`.
 */
int reader_connect(struct partition_reader *reader, int64_t deadline_ns);

/**
 * Attaches again, within a poll. Returns ATTACH_DONE if the control page is the same;
 * ATTACH_CHANGED if the position was checked against another one, or if the reader is fetching; or
 * an error of attachment_attach(). Blocks: up to READER_BUSD_WAIT_MS.
 */
int reader_attach(struct partition_reader *reader, const struct bus_consumer *consumer);

/** Detaches, so that the reader continues with Fetch. Invalidates its records. Blocks: no. */
void reader_start_fetching(struct partition_reader *reader);

/** Returns true if the route may have changed, and busd is there to ask. Makes no system call. */
bool reader_route_is_stale(const struct partition_reader *reader);

/**
 * Looks the route up. Fails with UNKNOWN_TOPIC_OR_PARTITION if the topic was deleted or recreated,
 * or as router_find_leader() does. Blocks: until `deadline_ns`.
 */
int reader_update_route(struct partition_reader *reader, int64_t deadline_ns);

/**
 * Marks the readers whose topic was deleted since they last read, and that have no control page to
 * say so. Call it before a commit. Keeps their records valid. Blocks: until `deadline_ns`.
 */
void reader_detect_deletions(
    struct partition_reader *const *readers, size_t count, int64_t deadline_ns);

/**
 * Looks the route up, and starts fetching if the local replica has left the ISR. Returns 1 in that
 * case, 0 otherwise, or an error for the application. Blocks: up to READER_BUSD_WAIT_MS.
 */
int reader_check_replica(struct partition_reader *reader);

/**
 * Continues a fetching reader that has no batch left: handles the outcome of the last request,
 * returns to the local replica, or asks the fetcher for more. Returns 1 to read again, 0 to wait,
 * or an error for the application. Blocks: for busd, as bus_poll() may.
 */
int reader_refill(struct partition_reader *reader, struct bus_consumer *consumer);

/** Returns true if a fetching reader has a batch, or reader_refill() has work at `now_ns`. */
bool reader_fetch_ready(const struct partition_reader *reader, int64_t now_ns);

/** Gets the end offset as bus_end_offset() does. */
int reader_find_end(
    struct partition_reader *reader, const struct bus_consumer *consumer, int64_t *end);

/**
 * Replaces BUS_OFFSET_BEGINNING or BUS_OFFSET_END with an offset, if reader_seek() could not take
 * it from the control page. Fails as list_offsets() does. Blocks: until `deadline_ns`.
 */
int reader_resolve(struct partition_reader *reader, const struct bus_consumer *consumer,
    int64_t deadline_ns, int64_t *offset);

/**
 * Asks the leader for bounds that show whether the position is in range. Fails as list_offsets()
 * does. Blocks: until `deadline_ns`.
 */
int reader_leader_bounds(
    const struct partition_reader *reader, int64_t deadline_ns, int64_t *start, int64_t *end);

/**
 * Asks the leader where a leader epoch ends. `end` is -1 if its response does not say. Fails as
 * router_call_leader() does. Blocks: until `deadline_ns`.
 */
int reader_find_epoch_end(struct bus *bus, const char *topic, int32_t partition, int32_t epoch,
    int64_t deadline_ns, int64_t *end);

/* ---- consumer_wait.c ------------------------------------------------------------------------- */

/** Waits for records until the deadline. Returns what bus_poll() returns. */
int consumer_wait(
    struct bus_consumer *consumer, struct bus_record *records, int max, int64_t deadline_ns);

/** Tries each reader that is not parked, without waiting. Returns what bus_poll() returns. */
int consumer_read_next(struct bus_consumer *consumer, struct bus_record *records, int max);

/**
 * Does the work that is due once a second: releases deleted segments, parks the readers that have
 * been idle, and checks the parked ones. Watcher lock held.
 */
void consumer_check_readers(struct bus_consumer *consumer);

/** Adds a new reader to those that polls visit. Watcher lock held. */
void consumer_add_awake(struct bus_consumer *consumer, struct partition_reader *reader);

/** Makes polls visit the reader again, if it is parked. Watcher lock held. */
void consumer_unpark(struct bus_consumer *consumer, struct partition_reader *reader);

/** Unparks the readers that the wait pool has reported. Watcher lock held. */
void consumer_unpark_reported(struct bus_consumer *consumer);

/**
 * Ends a poll that has found nothing and may not wait. It reads from any parked reader that the
 * pool has yet to report, or else uses the idle time. Returns what bus_poll() returns.
 */
int consumer_read_parked(struct bus_consumer *consumer, struct bus_record *records, int max);

/**
 * Uses idle time to map the segments that a roll will need, and to release those that are no longer
 * needed. Does not wait.
 */
void consumer_prefetch(struct bus_consumer *consumer);

/**
 * Prepares a sleep that ends when a reader becomes ready or `word` changes, and calls wait_begin().
 * The caller must then check consumer_ready(). Watcher lock held.
 */
void consumer_wait_begin(
    struct bus_consumer *consumer, const _Atomic uint32_t *word, struct wait_set *set);

/** Returns true if a poll may make progress. Otherwise lowers `next_ns` to the next retry. */
bool consumer_ready(const struct bus_consumer *consumer, int64_t now_ns, int64_t *next_ns);

/* ---- consumer_eventfd.c ---------------------------------------------------------------------- */

/** Locks out the watcher thread, if there is one. */
static inline void
fd_watcher_lock(struct bus_consumer *consumer)
{
    if (__builtin_expect(consumer->has_watcher, 0))
        pthread_mutex_lock(&consumer->lock);
}

/** Releases the lock taken by fd_watcher_lock(). */
static inline void
fd_watcher_unlock(struct bus_consumer *consumer)
{
    if (__builtin_expect(consumer->has_watcher, 0))
        pthread_mutex_unlock(&consumer->lock);
}

/** Releases the lock and wakes the watcher, because the readers or their positions changed. */
void fd_watcher_unlock_and_wake(struct bus_consumer *consumer);

/** Arms the watcher after an empty poll, so that it signals when records arrive. Lock held. */
void fd_watcher_arm(struct bus_consumer *consumer);

/** Stops the watcher thread, if there is one. */
void fd_watcher_stop(struct bus_consumer *consumer);

#endif
