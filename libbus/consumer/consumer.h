/* SPDX-License-Identifier: Apache-2.0
 * Consumer internals.
 *
 * Each assigned partition has a partition reader (libbus/reader). Polls visit the readers in turn,
 * except those that are parked: a consumer of many partitions leaves idle readers to a wait pool.
 */
#ifndef CONSUMER_CONSUMER_H
#define CONSUMER_CONSUMER_H

#include "client/local_broker.h"
#include "consumer/commit_queue.h"
#include "reader/partition_reader.h"
#include "shm/wait.h"

#include <bus/consumer.h>
#include <pthread.h>

enum {
    CONSUMER_RECORDS_MAX = 100000, /* per poll */
    CONSUMER_PARTITIONS_MAX = 10000,
    METADATA_CHECK_MS = 500, /* between checks for new topics and partitions */
};

struct membership;
struct whole_topic;

/** The group's part of struct bus_consumer_counters. Only the owner's thread writes them. */
struct consumer_counters {
    _Atomic uint64_t rebalances, lost_partitions, commits, failed_commits;
};

struct bus_consumer {
    unsigned fork_depth; /* of the process that opened the handle */
    struct bus *bus;
    struct settings settings;
    struct reader_context context;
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
    struct consumer_counters counters;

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

/** Returns the deadline for a consumer call that starts now. Thread: owner. Blocks: no. */
static inline int64_t
consumer_deadline_ns(const struct bus_consumer *consumer)
{
    return reader_api_deadline_ns(&consumer->context);
}

/** Acknowledges the notification in group_word, before handling it. Thread: owner. */
void consumer_ack_notification(struct bus_consumer *consumer);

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
