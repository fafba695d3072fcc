/* SPDX-License-Identifier: Apache-2.0
 * The data structures of the state log: the changes that wait to be written to the topic, and those
 * not yet in the LMDB snapshot. Private to coordinator/state_log.
 */
#ifndef COORDINATOR_STATE_LOG_STATE_LOG_INTERNAL_H
#define COORDINATOR_STATE_LOG_STATE_LOG_INTERNAL_H

#include "base/buf.h"
#include "controller/controller.h"
#include "coordinator/state_log/cache.h"
#include "quota/fair_quota.h"
#include "replication/commit_wait.h"
#include "runtime/save_schedule.h"
#include "runtime/task.h"

struct log;
struct cached_log;

/** Records that are appended atomically, and their completion callback. */
struct state_log_job {
    struct state_log_job *prev, *next;
    struct state_log_partition *partition;
    struct state_log_callback callback; /* `done` is NULL if there is none or it was called */
    struct buf records;                 /* read with state_log_job_next_record() */
    struct quota_charge space;          /* the growth that it has reserved, and its user */
    int32_t count;                      /* number of records */
    bool continues;                     /* continues the previous job, and fails with it */
    size_t bytes_max;                   /* upper bound of the size in a batch */
    int rc;                             /* the error, if the job was rejected */
    int64_t deadline_ms;                /* when the callback gets a timeout */
};

/** The jobs of a batch that has been appended but not yet committed. */
struct pending_batch {
    struct pending_batch *prev, *next;
    struct commit_wait commit;
    struct state_log_job *jobs;
};

/** A partition of __consumer_offsets. */
struct state_log_partition {
    struct state_log *state_log;
    int32_t index;
    bool ready;      /* this broker leads, and has replayed the log to its end */
    int32_t epoch;   /* the leader epoch in which it became ready; -1 if it was unreplicated */
    bool failed;     /* a flush failed: offline until the next start */
    int load_error;  /* of the last attempt to open and replay the log, or 0 */
    struct log *log; /* NULL if not open */
    struct cached_log *handle;  /* pins `log` in the log cache */
    struct waiter load_waiter;  /* in handle->commit_waiters while a new leader takes over */
    int64_t applied;            /* offsets below this are in the cache; -1 replays from the start */
    int64_t round_applied;      /* `applied` at the start of the current snapshot round */
    int64_t retry_ms;           /* when to retry a failed load or append, or -1 */
    int64_t flush_check_ms;     /* when to poll the flush, while batches are pending */
    int64_t urgent_end;         /* the end offset after the last state_log_append_now() */
    struct state_log_job *jobs; /* waiting to be appended */
    struct state_log_job *finished; /* rejected or empty jobs whose callbacks have yet to run */
    struct pending_batch *pending;
    struct state_log_entry *entries;  /* hash table by key */
    struct state_log_entry *unusable; /* list of some of those; see unusable.h */
    struct state_log_object *objects; /* hash table by key; empty unless `ready` */
    struct state_log_object *touched; /* changed objects without a write in flight, oldest first */
};

/** Keys and values to be written to LMDB. */
struct snapshot_buffer {
    struct buf bytes; /* each entry: key length u8, value length u32, key, value */
    size_t count;
};

struct snapshot {
    struct snapshot_node *dirty_head; /* nodes to be saved, oldest first */
    size_t dirty_count;
    struct snapshot_buffer batch;     /* owned by the worker while `running` */
    struct snapshot_buffer deletions; /* keys of freed nodes; written first */
    struct save_schedule schedule;    /* of the next round */
    int64_t due_ms;                   /* time of the next save, or -1 */
    size_t round_left;                /* dirty nodes still to be collected in this round */
    bool running;                     /* a save is in progress */
    bool has_failed;                  /* the last save failed */
    bool broken;                      /* no more saves until the next start */
    /* The worker's result, or SAVING until it finishes. Its release store pairs with the event
     * loop's acquire load and hands `batch` back. */
    _Atomic int rc;
};

struct state_log {
    struct state_log_options options;
    const struct state_log_cache_ops *cache;
    void *cache_context;
    struct state_log_owner *owners; /* linked list */
    struct task task;               /* calls state_log_run() */
    struct controller_listener listener;
    struct buf scratch; /* for decompressing batches */

    uint64_t next_entry_number;
    size_t unusable_count;   /* of the entries in all partitions */
    struct fair_quota space; /* the cost in bytes of what is stored or pending, by user */

    struct proposal *proposal; /* creates __consumer_offsets; NULL if none */
    struct uuid topic_id;      /* of __consumer_offsets */
    struct state_log_partition *partitions;
    int32_t partition_count; /* 0 until the topic exists */

    struct snapshot snapshot;
    int64_t uptime_base_ms; /* uptime loaded from the snapshot */
    int64_t opened_ms;      /* monotonic time of state_log_new() */
    bool running;           /* inside state_log_run() */
    bool started;           /* from a successful state_log_start() until state_log_stop() */
};

/** Adds a record that is already encoded to a job. Returns 0 or NO_MEMORY. */
int state_log_job_add_record(struct state_log_job *job, const struct state_log_record *record);

/** Reads the job's record at position `*at` and advances past it. Returns false at the end. */
bool state_log_job_next_record(
    const struct state_log_job *job, size_t *at, struct state_log_record *record);

/** Returns the effective value of an integer broker setting. */
static inline int64_t
state_log_setting(const struct state_log *log, enum broker_setting id)
{
    return settings_int(&log->options.controller->image.settings, id);
}

#endif
