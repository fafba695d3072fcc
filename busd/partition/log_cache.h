/* SPDX-License-Identifier: Apache-2.0
 * The open logs: opened at first use, at most max.open.partitions of them, the one that was not
 * used for longest closed when another wants its place.
 *
 * Thread: the loop, for every function here. A pointer to an open_log is good until control
 * returns to the loop, or as long as it is pinned; its `log` is NULL once the topic was deleted.
 */
#ifndef PARTITION_LOG_CACHE_H
#define PARTITION_LOG_CACHE_H

#include "base/hash.h"
#include "partition/topic_deletion.h"
#include "runtime/task.h"
#include "storage/log/data_dir.h"

#include <pthread.h>

struct metadata_image;
struct topic_image;
struct log;
struct loop;
struct loop_timer;
struct watch_item;
struct watcher;
struct worker;

enum { PARTITION_KEY_BYTES = STORAGE_ID_BYTES + 4 };

/** Where an acks=all of a log stands. */
struct flush_state {
    int64_t target;           /* somebody waits for all below this to be durable; 0 nobody */
    int64_t offset;           /* what the job that is out makes durable */
    bool running;             /* a job is out: the log may not be closed */
    bool ended;               /* the job has put the log into `flushed` */
    struct cached_log *next;  /* in logs.flushed */
    struct loop_timer *timer; /* of flush.ms; NULL: flush.interval.ms is enough */
};

struct cached_log {
    struct log *log; /* NULL: deleted; nothing is left but the pins */
    uint8_t topic_id[STORAGE_ID_BYTES];
    int32_t partition;
    int pins; /* attachments, waiting readers, and the flush that is out */
    struct topic_deletion
        *deletion; /* the topic is gone; the log goes as soon as no flush is out */
    struct flush_state flush;
    struct log_cache *cache;
    uint64_t revoked_in_pass; /* the last one that revoked it */
    int readers;              /* requests that wait for its records; each is a pin */
    struct watch_item *watch; /* NULL: nobody waits, or it cannot be watched */
    /* Both lists are also woken when the log is closed or its topic is deleted. */
    struct wait_list append_waiters; /* woken when the log may have new records */
    struct wait_list flush_waiters;  /* woken when a flush started by logs_flush() has ended */
    uint8_t key[PARTITION_KEY_BYTES];
    UT_hash_handle hh;                /* in logs.table */
    struct cached_log *newer, *older; /* by last use */
};

struct log_cache {
    struct log_manager *manager; /* borrowed */
    struct worker *flusher;      /* borrowed */
    struct loop *loop;           /* borrowed; NULL: flush.ms is not looked at */
    struct watcher *watcher;     /* borrowed; NULL: none */
    const struct metadata_image *image;
    struct topic_deletions deletions;
    struct task_queue *tasks; /* borrowed */
    struct task flush_task;   /* woken by the flusher; processes `flushed` */
    bool initialized;
    struct cached_log *table;  /* owned; hash table by partition key */
    struct cached_log *oldest; /* list of the same logs, least recently used first */
    int count;
    pthread_mutex_t lock;       /* guards `flushed`, which the flusher fills */
    struct cached_log *flushed; /* whose flush has ended */
};

/** Builds the key that identifies a partition in hash tables: its topic id and its index. */
void partition_key(const uint8_t *topic_id, int32_t partition, uint8_t key[PARTITION_KEY_BYTES]);

/** No logs. Returns 0 or -BUS_ERR_NO_MEMORY. The caller has filled the borrowed members. */
int log_cache_init(struct log_cache *cache);

/** Waits for the flusher and closes every log. */
void log_cache_fini(struct log_cache *cache);

/**
 * The log of a partition, opened if need be; `partition` exists in the topic. Returns 0,
 * -BUS_ERR_NOT_LEADER_OR_FOLLOWER, -BUS_ERR_LIMIT_REACHED when max.open.partitions are all in use,
 * or what log_open() fails with. Blocks: for the disk, to open.
 */
int log_cache_get(struct log_cache *cache, const struct topic_image *topic, int32_t partition,
    struct cached_log **log);

/** The log of a partition if it is open, else NULL. */
struct cached_log *log_cache_find(
    struct log_cache *cache, const uint8_t *topic_id, int32_t partition);

/** Whether a partition that is not open has something to retain. Blocks: for the disk. */
bool log_cache_needs_cleanup(
    const struct log_cache *cache, const struct topic_image *topic, int32_t partition);

/** Keeps an open_log from being closed (though not from being deleted). */
void log_cache_pin(struct cached_log *log);

/** Ends a pin. */
void log_cache_unpin(struct cached_log *log);

/** Hands the settings in force to the open logs of a topic; NULL: of every topic. */
void log_cache_configure(struct log_cache *cache, const struct topic_image *topic);

/** Whether the log can be used: its topic was not deleted. */
bool log_cache_is_live(const struct cached_log *log);

/** Ends every partition of a deleted topic, and has their files removed. */
void log_cache_delete_topic(struct log_cache *cache, const struct topic_image *topic);

/** Whether records of the log have to be on stable storage to count as acknowledged by all. */
bool log_cache_flushes_on_ack(const struct cached_log *log);

/** Has all below `offset` made durable; log->flush_waiters is woken when a flush has ended. */
void log_cache_request_flush(struct cached_log *log, int64_t offset);

/** Somebody waits for records of the log: pins it until logs_wait_end(). */
void log_cache_wait_begin(struct cached_log *log);

/**
 * Before each look at a log that is waited for: makes sure that its present generation is watched,
 * so that the loop hears of what comes after the look. False: it cannot be, look again by time.
 */
bool log_cache_ensure_watched(struct cached_log *log);

/** The end of logs_wait_begin(). */
void log_cache_wait_end(struct cached_log *log);

#endif
