/* SPDX-License-Identifier: Apache-2.0
 * Inside of a consumer.
 *
 * Each assigned partition is a *part*: an attachment for reading, a cursor over its batches and,
 * while a batch is being given out, an iterator over its records. A poll takes the parts in turn.
 */
#ifndef CONSUMER_CONSUMER_H
#define CONSUMER_CONSUMER_H

#include "client/attachment.h"
#include "consumer/commit_queue.h"
#include "record/batch.h"
#include "shm/cursor.h"
#include "shm/wait.h"

#include <bus/consumer.h>
#include <pthread.h>

enum {
    CONSUMER_RECORDS_MAX = 100000, /* of one poll */
    CONSUMER_PARTITIONS_MAX = 10000,
};

struct membership;

struct partition_reader {
    struct attachment attachment;
    struct cursor cursor;
    struct batch_iter iter;
    bool in_batch; /* `iter` has records to give */
    bool paused;
    bool corrupt;           /* `iter` met damage behind the records that it gave */
    bool deleted;           /* busd has said so, and nothing was read since */
    bool deletion_reported; /* of a member: the topic was deleted, which was told */
    bool lacks_position;    /* of a member with auto.offset.reset=none: nothing was committed */
    char *topic;            /* owned */
    int32_t partition;
    int64_t position;        /* the next offset to give */
    int64_t committed;       /* what the group has stored; -1: not known */
    int64_t sent;            /* what the last commit has of it, while that is under way; else -1 */
    uint64_t commit_seq;     /* the number of that one */
    int64_t batch_next;      /* behind the batch of `iter` */
    int64_t live_from;       /* what lies here or behind was published while we watched */
    int64_t retry_ns;        /* nothing to be had before this time; 0: look at once */
    int64_t next_refresh_ns; /* part_follow() does not ask busd before this time */
    struct buf compressed;   /* a private copy of a compressed batch */
    struct buf decompressed; /* its records */
};

struct bus_consumer {
    struct bus *bus;
    struct settings settings;
    enum cursor_isolation isolation;
    struct partition_reader **readers; /* owned, each too */
    size_t count;
    size_t next_index;     /* the part that is next */
    int64_t spin_ns;       /* how long the next wait spins */
    unsigned waits;        /* so far */
    _Atomic uint32_t wake; /* bumped by bus_wakeup() */
    uint32_t wake_seen;

    struct membership *membership; /* owned; NULL: not subscribed */
    struct commit_queue commits;
    bool auto_commit;            /* enable.auto.commit, with a group.id */
    int64_t next_commit_ms;      /* of the next such commit */
    _Atomic uint32_t group_word; /* bumped when the group, or a commit, wants the application */
    uint32_t group_seen;
    bus_rebalance_callback *rebalanced;
    void *rebalanced_context;

    /* bus_consumer_fd(): every call takes the lock once there is a watcher. */
    bool has_watcher;
    pthread_mutex_t lock;
    pthread_cond_t armed_cond;
    pthread_t watcher;
    int event_fd;
    bool armed;
    int64_t alarm_ns; /* the fd is readable then, though there is nothing to read */
    bool stopping;
    _Atomic uint32_t watch_word; /* wakes the watcher */
};

/** Whether group_word has moved since the last consumer_heard_call(). */
static inline bool
consumer_is_notified(const struct bus_consumer *consumer)
{
    /* Acquire: pairs with wait_word_wake(). */
    return atomic_load_explicit(&consumer->group_word, memory_order_acquire) !=
           consumer->group_seen;
}

/** Whether bus_wakeup() was called and no waiting poll has returned for it yet. */
static inline bool
consumer_is_woken(const struct bus_consumer *consumer)
{
    /* Acquire: pairs with wait_word_wake(). */
    return atomic_load_explicit(&consumer->wake, memory_order_acquire) != consumer->wake_seen;
}

/** When a poll is wanted for an automatic commit; INT64_MAX: never. Thread: owner. */
static inline int64_t
consumer_commit_ns(const struct bus_consumer *consumer)
{
    /* With an interval of 0 each poll commits, and none is made for it. */
    bool timed = consumer->auto_commit && consumer->settings.auto_commit_interval_ms > 0;
    return timed ? consumer->next_commit_ms * 1000000 : INT64_MAX;
}

/** The application looks now what it was called for. Thread: owner. */
void consumer_ack_notification(struct bus_consumer *consumer);

/** When a call of the consumer that begins now gives up on busd. Thread: owner. Blocks: no. */
int64_t consumer_deadline_ns(const struct bus_consumer *consumer);

/** The part of an assigned partition; WRONG_STATE when there is none. Thread: owner. */
int consumer_find_reader(const struct bus_consumer *consumer, const char *topic, int32_t partition,
    struct partition_reader **reader);

/* ---- part.c: one partition ---- */

/** A part without anything open. NULL: NO_MEMORY. */
struct partition_reader *reader_new(struct bus *bus, const char *topic, int32_t partition);

/** Closes and frees. Nulls the pointer. */
void reader_free(struct partition_reader **reader);

/**
 * Attaches and goes to `offset` (or to an end). Failures: those of attach_renew(), and
 * OFFSET_OUT_OF_RANGE when `strict`. Blocks: until `deadline_ns`.
 */
int reader_open(struct partition_reader *reader, const struct bus_consumer *consumer,
    int64_t offset, bool strict, int64_t deadline_ns);

/** Moves to an offset, an end included. Returns 0 or CORRUPT_MESSAGE (the page). */
int reader_seek(
    struct partition_reader *reader, const struct bus_consumer *consumer, int64_t offset);

/** The end that this consumer may read to. Returns 0 or CORRUPT_MESSAGE. */
int reader_end_offset(
    const struct partition_reader *reader, const struct bus_consumer *consumer, int64_t *end);

/** Up to `max` records of one batch: their number, 0 none now, or a failure. */
int reader_read(struct partition_reader *reader, const struct bus_consumer *consumer,
    struct bus_record *records, int max);

/**
 * In the place of part_read() while it is paused: attaches again when that is due, so that a commit
 * knows whether the topic is the same. Returns 0; what fails is told once the part is read again.
 */
int reader_refresh(struct partition_reader *reader);

/** The leader epoch of the log, for a commit; -1 not known. */
int32_t reader_leader_epoch(const struct partition_reader *reader);

/** Whether its topic was deleted. */
bool reader_is_deleted(const struct partition_reader *reader);

/** Whether the log may have got a new control page: this one does not tell its end any more. */
bool reader_is_fenced(const struct partition_reader *reader);

/** Whether part_read() is worth a try at `now_ns`. */
bool reader_ready(const struct partition_reader *reader, int64_t now_ns);

/* ---- consumer_wait.c ---- */

/** Waits for records up to the deadline: as bus_poll(). */
int consumer_wait(
    struct bus_consumer *consumer, struct bus_record *records, int max, int64_t deadline_ns);

/** One round over the parts without waiting: as bus_poll() with timeout 0. */
int consumer_read_next(struct bus_consumer *consumer, struct bus_record *records, int max);

/** What there is time for when nothing is to be read: maps what a roll will need, without waiting.
 */
void consumer_prefetch(struct bus_consumer *consumer);

/** Fills a wait set; false when it does not hold all the words, so that sleeps must be short. */
bool consumer_wait_set(const struct bus_consumer *consumer, struct wait_set *set);

/** Whether any part is worth a try; `next_ns` is when to look again anyway. */
bool consumer_ready(const struct bus_consumer *consumer, int64_t now_ns, int64_t *next_ns);

/* ---- consumer_watch.c ---- */

/** Takes the lock that keeps the watcher out, when there is one. */
static inline void
fd_watcher_lock(struct bus_consumer *consumer)
{
    if (__builtin_expect(consumer->has_watcher, 0))
        pthread_mutex_lock(&consumer->lock);
}

/** Gives it back. */
static inline void
fd_watcher_unlock(struct bus_consumer *consumer)
{
    if (__builtin_expect(consumer->has_watcher, 0))
        pthread_mutex_unlock(&consumer->lock);
}

/** Gives it back after a change of what there is to read: the watcher looks at once. */
void fd_watcher_unlock_and_wake(struct bus_consumer *consumer);

/** A poll found nothing: the watcher shall say when that changes. Lock held. */
void fd_watcher_arm(struct bus_consumer *consumer);

/** Ends the watcher, if there is one. */
void fd_watcher_stop(struct bus_consumer *consumer);

#endif
