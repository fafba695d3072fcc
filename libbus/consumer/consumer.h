/* SPDX-License-Identifier: Apache-2.0
 * Consumer internals.
 *
 * Each assigned partition has a partition reader: a read-only attachment, a cursor over the batches
 * and, while a batch is being returned, an iterator over its records. Polls visit the readers
 * round-robin.
 */
#ifndef CONSUMER_CONSUMER_H
#define CONSUMER_CONSUMER_H

#include "base/clock.h"
#include "client/attachment.h"
#include "consumer/commit_queue.h"
#include "record/batch.h"
#include "shm/cursor.h"
#include "shm/wait.h"

#include <bus/consumer.h>
#include <pthread.h>

enum {
    CONSUMER_RECORDS_MAX = 100000, /* per poll */
    CONSUMER_PARTITIONS_MAX = 10000,
};

struct membership;

struct partition_reader {
    struct attachment attachment;
    struct cursor cursor;
    struct batch_iter iter;
    bool in_batch; /* `iter` has more records */
    bool paused;
    bool corrupt;           /* `iter` hit corruption after the records returned */
    bool deleted;           /* reported by busd; cleared by the next read */
    bool deletion_reported; /* members only: a poll returned the deletion */
    bool lacks_position;    /* members only: no committed offset, and auto.offset.reset=none */
    char *topic;            /* owned */
    int32_t partition;
    int64_t position;         /* the next offset to return */
    int64_t committed;        /* the group's committed offset; -1: unknown */
    int64_t sent;             /* offset in the latest commit while in flight, or -1 */
    uint64_t commit_seq;      /* sequence number of that commit */
    int64_t batch_next;       /* end offset of the batch in `iter` */
    int64_t live_from;        /* records from here on were appended after we attached */
    int64_t retry_ns;         /* back off until this time; 0: no backoff */
    int64_t offline_since_ns; /* when reattaching began to fail with PARTITION_OFFLINE, or 0 */
    int64_t next_refresh_ns;  /* reader_refresh() backs off until this time */
    struct buf compressed;    /* a private copy of a compressed batch */
    struct buf decompressed;  /* its records */
};

struct bus_consumer {
    unsigned fork_depth; /* of the process that opened the handle */
    struct bus *bus;
    struct settings settings;
    enum cursor_isolation isolation;
    struct partition_reader **readers; /* owned, as is each reader */
    size_t count;
    size_t next_index;     /* the reader to try next */
    int64_t spin_ns;       /* how long the next wait spins */
    unsigned waits;        /* number of waits so far */
    _Atomic uint32_t wake; /* bumped by bus_wakeup() */
    uint32_t wake_seen;

    /* The reader that the records of the last poll came from, or NULL. Never dereferenced. */
    const struct partition_reader *last_read;
    unsigned polls;         /* number of polls so far */
    int64_t release_second; /* wall-clock second of the last consumer_release_deleted() */

    struct membership *membership; /* owned; NULL: not subscribed */
    struct commit_queue commits;
    bool auto_commit;            /* enable.auto.commit, with a group.id */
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

/** Acknowledges the notification in group_word, before handling it. Thread: owner. */
void consumer_ack_notification(struct bus_consumer *consumer);

/** Returns the deadline for a consumer call that starts now. Thread: owner. Blocks: no. */
int64_t consumer_deadline_ns(const struct bus_consumer *consumer);

/**
 * Finds the reader of a partition. Fails with WRONG_STATE if it is not assigned, or in a forked
 * child. Thread: owner.
 */
int consumer_find_reader(const struct bus_consumer *consumer, const char *topic, int32_t partition,
    struct partition_reader **reader);

/* ---- partition_reader.c ---------------------------------------------------------------------- */

/** Returns a new, unattached reader, or NULL if out of memory. */
struct partition_reader *reader_new(struct bus *bus, const char *topic, int32_t partition);

/** Closes and frees the reader, and sets the pointer to NULL. */
void reader_free(struct partition_reader **reader);

/**
 * Attaches and seeks to `offset`, which may be BUS_OFFSET_BEGINNING or BUS_OFFSET_END. Fails as
 * attachment_attach() does or, if `strict`, with OFFSET_OUT_OF_RANGE. Blocks: until `deadline_ns`.
 */
int reader_open(struct partition_reader *reader, const struct bus_consumer *consumer,
    int64_t offset, bool strict, int64_t deadline_ns);

/**
 * Seeks to an offset, BUS_OFFSET_BEGINNING or BUS_OFFSET_END. Returns 0, INVALID_ARGUMENT, or
 * CORRUPT_MESSAGE if the control page is corrupt.
 */
int reader_seek(
    struct partition_reader *reader, const struct bus_consumer *consumer, int64_t offset);

/** Gets the offset up to which this consumer may read. Returns 0 or CORRUPT_MESSAGE. */
int reader_end_offset(
    const struct partition_reader *reader, const struct bus_consumer *consumer, int64_t *end);

/**
 * Reads up to `max` records from one batch. Returns the count (0 if none is available) or a
 * negative error.
 */
int reader_read(struct partition_reader *reader, const struct bus_consumer *consumer,
    struct bus_record *records, int max);

/**
 * Reattaches a paused reader when needed, so that a commit knows whether the topic is still the
 * same. Called instead of reader_read(). Returns 0; errors surface when reading resumes.
 */
int reader_refresh(struct partition_reader *reader);

/**
 * Releases the reader's deleted segments without changing its position. If `has_live_records`, the
 * application may still use records of this reader, so the cursor keeps its segment. Watcher lock
 * held.
 */
void reader_release_deleted(struct partition_reader *reader, bool has_live_records);

/** Returns the log's leader epoch, for a commit, or -1 if it is unknown. */
int32_t reader_leader_epoch(const struct partition_reader *reader);

/** Returns true if the reader's topic was deleted. */
bool reader_is_deleted(const struct partition_reader *reader);

/** Returns true if the control page is fenced, so that it may no longer show the log's end. */
bool reader_is_fenced(const struct partition_reader *reader);

/** Returns true if reader_read() may make progress at `now_ns`. */
bool reader_ready(const struct partition_reader *reader, int64_t now_ns);

/* ---- consumer_wait.c ------------------------------------------------------------------------- */

/** Waits for records until the deadline. Returns what bus_poll() returns. */
int consumer_wait(
    struct bus_consumer *consumer, struct bus_record *records, int max, int64_t deadline_ns);

/** Tries each reader at most once, without waiting. Returns what bus_poll() returns. */
int consumer_read_next(struct bus_consumer *consumer, struct bus_record *records, int max);

/** Releases the deleted segments of all readers, at most once a second. Watcher lock held. */
void consumer_release_deleted(struct bus_consumer *consumer);

/**
 * Uses idle time to map the segments that a roll will need, and to release those that are no longer
 * needed. Does not wait.
 */
void consumer_prefetch(struct bus_consumer *consumer);

/** Fills a wait set. Returns false if some words did not fit; sleeps must then be short. */
bool consumer_wait_set(const struct bus_consumer *consumer, struct wait_set *set);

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
