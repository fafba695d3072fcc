/* SPDX-License-Identifier: Apache-2.0
 * The data structures of the offsets store: the cache, the changes waiting to be written to the
 * topic, and those not yet in the LMDB snapshot. Internal to coordinator/offsets/.
 */
#ifndef COORDINATOR_OFFSETS_OFFSETS_INTERNAL_H
#define COORDINATOR_OFFSETS_OFFSETS_INTERNAL_H

#include "base/buf.h"
#include "base/hash.h"
#include "controller/controller.h"
#include "coordinator/offsets/offsets.h"
#include "protocol/arena.h"
#include "protocol/messages.h"
#include "quota/fair_share.h"
#include "runtime/task.h"

struct log;
struct cached_log;

enum {
    OFFSETS_PARTITIONS_MAX = 1000,       /* same limit as offsets.topic.num.partitions */
    OFFSETS_JOB_RECORDS_MAX = 500,       /* tombstones per job */
    OFFSETS_ARENA_BYTES_MAX = 256 << 20, /* limit for one decoded record */
};

/* ---- the cache ------------------------------------------------------------------------------- */

enum cache_node_kind { OFFSETS_GROUP, OFFSETS_TOPIC_NAME, OFFSETS_ENTRY };

/** The first member of every cached object. Each has one key in the snapshot. */
struct cache_node {
    enum cache_node_kind kind;
    bool dirty;                     /* on the dirty list, waiting to be saved */
    bool stored;                    /* in LMDB, or being saved to it */
    struct cache_node *prev, *next; /* links of the dirty list */
};

struct offsets_group {
    struct cache_node node;
    UT_hash_handle hh; /* in offsets.groups */
    char *name;        /* owned */
    uint32_t number;   /* used in snapshot keys; never reused */
    int32_t partition; /* of __consumer_offsets */
    uint8_t *metadata; /* owned; the encoded record value, or NULL */
    size_t metadata_bytes;
    bool simple;                /* no metadata or no protocol type: offsets expire individually */
    bool has_members;           /* according to the metadata */
    int64_t metadata_uptime_ms; /* when the metadata was last set */
    uint64_t expiration_passes; /* up to the last one that has checked it */
    struct offsets_entry *entries; /* linked list */
    size_t entry_count;
    struct share_charge space; /* for the name, while the group has entries */
};

/** A topic that has committed offsets. */
struct offsets_topic {
    struct cache_node node;
    UT_hash_handle hh; /* in offsets.topics or offsets.unknown_topics */
    char *name;        /* owned */
    struct uuid id;
    uint32_t number;
    size_t entry_count;       /* committed offsets for this topic */
    uint64_t subscribed_scan; /* the last scan_id that found a subscriber */
    bool dead;                /* deleted or unknown: its offsets are to be removed */
};

/** A committed offset. */
struct offsets_entry {
    struct cache_node node;
    UT_hash_handle hh; /* in offsets.entries; the key is `group`, `topic` and `partition` */
    struct offsets_entry *prev, *next; /* links of the group's list */
    struct offsets_group *group;
    struct offsets_topic *topic;
    int32_t partition;
    int32_t leader_epoch;
    int32_t read_epoch; /* see offsets_position */
    int64_t offset;
    int64_t commit_ms;         /* wall clock */
    int64_t uptime_ms;         /* time of the commit; see offsets_uptime_ms() */
    int64_t retention_ms;      /* requested by the client, or -1 */
    char *metadata;            /* owned; NULL means "" */
    struct share_charge space; /* charged to the user of the last commit */
};

/* ---- pending changes ------------------------------------------------------------------------- */

/** Records that are appended atomically, and their completion callback. */
struct offsets_job {
    struct offsets_job *prev, *next;
    struct offsets_partition *partition;
    struct offsets_waiter waiter; /* `done` is NULL if there is none or it was called */
    struct buf records;           /* read with offsets_next_record() */
    struct share_charge space;    /* the growth that a commit has reserved, and its user */
    int32_t count;                /* number of records */
    bool has_commits;             /* at least one record is a commit */
    bool continues;               /* continues the previous job, and fails with it */
    size_t bytes_max;             /* upper bound of the size in a batch */
    int rc;                       /* the error, if the job was rejected */
    int64_t deadline_ms;          /* when the waiter gets a timeout */
};

/** The jobs of a batch that has been appended but not yet flushed. */
struct pending_batch {
    struct pending_batch *prev, *next;
    int64_t end_offset; /* the offset after the batch */
    struct offsets_job *jobs;
};

/** A partition of __consumer_offsets. */
struct offsets_partition {
    struct offsets *offsets;
    int32_t index;
    bool ready;      /* this broker leads, and has replayed the log to its end */
    int32_t epoch;   /* the leader epoch in which it became ready; -1 if it was unreplicated */
    bool failed;     /* a flush failed: offline until the next start */
    int load_error;  /* of the last attempt to open and replay the log, or 0 */
    struct log *log; /* NULL if not open */
    struct cached_log *handle;  /* pins `log` in the log cache */
    struct waiter flush_waiter; /* in a wait list of `handle` while records are not durable */
    int64_t applied;            /* offsets below this are in the cache; -1 replays from the start */
    int64_t round_applied;      /* `applied` at the start of the current snapshot round */
    int64_t retry_ms;           /* when to retry a failed load or append, or -1 */
    int64_t flush_check_ms;     /* when to poll the flush, while batches are pending */
    int64_t tombstones_end;     /* end offset of the tombstones for the last deleted topic */
    struct offsets_job *jobs;   /* waiting to be appended */
    struct offsets_job
        *finished; /* rejected or empty jobs whose waiters are still to be notified */
    struct pending_batch *pending;
    struct offsets_job *tombstones; /* being filled by expiration.c, otherwise NULL */
};

/** Keys and values to be written to LMDB. */
struct snapshot_buffer {
    struct buf bytes; /* each entry: key length u8, value length u32, key, value */
    size_t count;
};

struct offsets_snapshot {
    struct snapshot_buffer batch;     /* owned by the worker while `running` */
    struct snapshot_buffer deletions; /* keys of freed nodes; written first */
    int64_t due_ms;                   /* time of the next save, or -1 */
    size_t round_left;                /* dirty nodes still to be collected in this round */
    bool running;                     /* a save is in progress */
    bool logged_failure;              /* the last save failed and the error was logged */
    bool broken;                      /* no more saves until the next start */
    /* The worker's result, or SAVING until it finishes. Its release store pairs with the event
     * loop's acquire load and hands `batch` back. */
    _Atomic int rc;
};

struct offsets {
    struct offsets_options options;
    struct task task; /* calls offsets_run() */
    struct controller_listener listener;
    struct buf scratch; /* for decoding records */
    struct arena arena; /* for decoding records */

    struct offsets_group *groups;         /* hash table by name */
    struct offsets_entry *entries;        /* hash table */
    struct offsets_topic *topics;         /* hash table by topic id; includes deleted topics */
    struct offsets_topic *unknown_topics; /* hash table by name: the topics whose id is zero */
    uint32_t next_number;                 /* for the next group or topic */
    struct cache_node *dirty_head;        /* nodes to be saved, oldest first */
    size_t dirty_count;
    struct fair_share space; /* estimated size in LMDB of committed and pending offsets, by user */
    bool logged_full;        /* the out-of-space warning was logged */

    bool has_dead_topics; /* false only if there is none */

    struct proposal *proposal; /* creates or replicates __consumer_offsets; NULL if none */
    struct uuid topic_id;      /* of __consumer_offsets */
    struct offsets_partition *partitions;
    int32_t partition_count; /* 0 until the topic exists */

    struct offsets_snapshot snapshot;
    int64_t uptime_base_ms;      /* uptime loaded from the snapshot */
    int64_t opened_ms;           /* monotonic time of offsets_open() */
    int64_t expiration_check_ms; /* time of the next expiration check */
    uint64_t expiration_passes;  /* completed checks of all groups */
    uint64_t scan_id;            /* incremented for each group checked */
    bool running;                /* inside offsets_run() */
    bool listening;
};

/**
 * Returns the uptime of busd in milliseconds, summed over all runs. Expiration uses this clock, so
 * neither wall-clock jumps nor downtime count toward it.
 */
int64_t offsets_uptime_ms(const struct offsets *offsets);

/** Returns the effective value of an integer broker setting. */
int64_t offsets_setting(const struct offsets *offsets, enum broker_setting id);

/** Returns true if this broker is the only one, and so the coordinator of every group. */
bool offsets_is_single_broker(const struct offsets *offsets);

/** Calls offsets_ops.on_groups_moved. */
void offsets_groups_moved(struct offsets *offsets);

#endif
