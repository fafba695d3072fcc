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
    struct log *log; /* NULL if not open */
    struct cached_log *handle;  /* pins `log` in the log cache */
    struct waiter flush_waiter; /* in a wait list of `handle` while records are not durable */
    int64_t applied;            /* offsets below this are in the cache; -1 replays from the start */
    int64_t round_applied;      /* `applied` at the start of the current snapshot round */
    int64_t retry_ms;           /* when to retry a failed load or append, or -1 */
    int64_t flush_check_ms;     /* when to poll the flush, while batches are pending */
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

/* ---- cache.c --------------------------------------------------------------------------------- */

/** Returns the estimated size in LMDB of an entry with `text_bytes` of variable-length data. */
size_t offsets_stored_bytes(size_t text_bytes);

/** Frees all groups, topics and entries. */
void offsets_cache_clear(struct offsets *offsets);

/** Returns the group with this name, or NULL. */
struct offsets_group *offsets_group_find(const struct offsets *offsets, const char *name);

/** Returns the group with this name, creating it if necessary, or NULL if out of memory. */
struct offsets_group *offsets_group_get(struct offsets *offsets, const char *name);

/**
 * Replaces a group's metadata with a copy of `value`, which may be NULL. Returns 0 or NO_MEMORY.
 */
int offsets_group_set_metadata(struct offsets *offsets, struct offsets_group *group,
    const uint8_t *value, size_t n, int64_t uptime_ms);

/** Frees a group if it has neither metadata nor offsets. Returns true if it was freed. */
bool offsets_group_drop(struct offsets *offsets, struct offsets_group *group);

/** Returns the cached topic that `name` currently refers to, or NULL. */
struct offsets_topic *offsets_topic_find(const struct offsets *offsets, const char *name);

/**
 * Returns the cached topic with this id, or if that is zero the one that `name` currently refers
 * to, creating it if necessary. It is dead if the cluster has no such topic. Returns NULL if out of
 * memory.
 */
struct offsets_topic *offsets_topic_get(
    struct offsets *offsets, const char *name, const struct uuid *id);

/** Decides again which topics are dead. A follower may read a commit before it knows the topic. */
void offsets_topics_refresh(struct offsets *offsets);

/**
 * Drops a group's entries for a partition of every topic that has ever had this name, except
 * `kept`, which may be NULL. They share one key in the log, so a later record replaces them all.
 */
void offsets_drop_superseded(struct offsets *offsets, struct offsets_group *group, const char *name,
    int32_t partition, const struct offsets_topic *kept);

/** Adds a topic with the given id and number. Returns it, or NULL if out of memory. */
struct offsets_topic *offsets_topic_add(
    struct offsets *offsets, const char *name, const struct uuid *id, uint32_t number);

/** Frees a topic if it has no entries. */
void offsets_topic_drop(struct offsets *offsets, struct offsets_topic *topic);

/** Returns the entry of a group for a partition, or NULL. */
struct offsets_entry *offsets_entry_find(const struct offsets *offsets,
    const struct offsets_group *group, const struct offsets_topic *topic, int32_t partition);

/** Returns the entry, creating it if necessary, or NULL if out of memory. */
struct offsets_entry *offsets_entry_get(struct offsets *offsets, struct offsets_group *group,
    struct offsets_topic *topic, int32_t partition);

/** Charges an entry, and the name of its group, to `user`. */
void offsets_entry_charge(struct offsets *offsets, struct offsets_entry *entry, const char *user);

/** Copies the client's metadata string, which may be empty, to an entry. Returns 0 or NO_MEMORY. */
int offsets_entry_set_metadata(
    struct offsets *offsets, struct offsets_entry *entry, const char *metadata, size_t n);

/** Frees an entry, and its topic if it was the last one. The group is kept. */
void offsets_entry_drop(struct offsets *offsets, struct offsets_entry *entry);

/** Returns the entry for a group name, topic name and partition, or NULL. */
struct offsets_entry *offsets_entry_lookup(
    const struct offsets *offsets, const char *group, const char *topic, int32_t partition);

/* ---- record.c -------------------------------------------------------------------------------- */

/** A decoded record of __consumer_offsets. */
struct offsets_record {
    enum { OFFSETS_RECORD_OTHER, OFFSETS_RECORD_COMMIT, OFFSETS_RECORD_GROUP } type;
    const char *group; /* allocated in the arena */
    const char *topic;
    int32_t partition;
    bool is_tombstone;
    struct offset_commit_value commit;
    struct group_metadata_value metadata;
};

/** Allocates an empty job for a partition. Returns NULL if out of memory. */
struct offsets_job *offsets_job_new(
    struct offsets_partition *partition, const struct offsets_waiter *waiter);

/** Frees a job and releases its reserved space. */
void offsets_job_free(struct offsets_job *job);

/** Adds an offset commit record to a job. Returns 0 or a negative error. */
int offsets_put_commit(struct offsets_job *job, const struct offsets_commit *commit,
    const struct offsets_item *item, int64_t wall_ms);

/** Adds a tombstone for an offset to a job. Returns 0 or a negative error. */
int offsets_put_tombstone(
    struct offsets_job *job, const char *group, const char *topic, int32_t partition);

/** Adds a group metadata record, or a tombstone for NULL. Returns 0 or a negative error. */
int offsets_put_group(
    struct offsets_job *job, const char *group, const struct group_metadata_value *metadata);

/** The encoded key and value of a record. */
struct offsets_raw_record {
    const uint8_t *key, *value;
    int32_t key_bytes, value_bytes; /* value_bytes is -1 for a tombstone */
};

/** Reads the job's record at position `*at` and advances past it. Returns false at the end. */
bool offsets_next_record(const struct offsets_job *job, size_t *at, struct offsets_raw_record *raw);

/** Decodes a record, with strings in `arena`. Returns 0, CORRUPT_MESSAGE or NO_MEMORY. */
int offsets_record_read(
    const struct offsets_raw_record *raw, struct offsets_record *record, struct arena *arena);

/** Decodes group metadata, with strings in `arena`. Returns 0, CORRUPT_MESSAGE or NO_MEMORY. */
int offsets_metadata_read(
    const uint8_t *value, size_t n, struct group_metadata_value *metadata, struct arena *arena);

/**
 * Applies a record to the cache and charges a commit to `user`, which may be NULL. An invalid
 * record is logged and skipped. Returns 0 or NO_MEMORY.
 */
int offsets_apply(struct offsets *offsets, const struct offsets_raw_record *raw, const char *user);

/* ---- log_writer.c ---------------------------------------------------------------------------- */

/** Returns the metadata of a partition (borrowed), or NULL if its topic was just deleted. */
const struct partition_info *offsets_partition_info(const struct offsets_partition *partition);

/** Allocates the partitions of the topic, none of them ready yet. Returns 0 or NO_MEMORY. */
int offsets_partitions_open(struct offsets *offsets, const struct topic_image *topic);

/** Closes the logs and fails all remaining jobs with `rc`. */
void offsets_partitions_close(struct offsets *offsets, int rc);

/**
 * Performs the pending work of a partition. If it is not ready, opens its log and replays it from
 * `applied`, which blocks on disk I/O and is retried later if it fails.
 */
void offsets_partition_run(struct offsets_partition *partition);

/**
 * Appends the queued jobs and waits for the flush, without notifying their waiters. Returns 0 or a
 * negative error. Blocks on disk I/O.
 */
int offsets_partition_flush_sync(struct offsets_partition *partition);

/**
 * Appends and flushes the queued jobs, applies them, and notifies their waiters. Blocks on disk
 * I/O.
 */
void offsets_partition_drain(struct offsets_partition *partition);

/** Returns when offsets_partition_run() is next due, or -1 if never. */
int64_t offsets_partition_deadline_ms(const struct offsets_partition *partition);

/** Returns the maximum batch size of a ready partition. */
size_t offsets_partition_bytes_max(const struct offsets_partition *partition);

/** Returns true if no more tombstones should be added to the job. */
bool offsets_job_is_full(const struct offsets_job *job);

/** Queues a job. Its partition takes ownership. */
void offsets_job_queue(struct offsets_job *job);

/** Fails the jobs of a partition, whether they are queued or appended, with `rc`. */
void offsets_partition_fail_jobs(struct offsets_partition *partition, int rc);

/**
 * Applies the records from `applied` up to `end_offset` to the cache. The log must be open. Returns
 * 0 or a negative error. Blocks on disk I/O.
 */
int offsets_partition_replay(struct offsets_partition *partition, int64_t end_offset);

/* ---- failover.c ------------------------------------------------------------------------------ */

/** Returns 0 if this broker may act as the partition's coordinator now, or else NOT_COORDINATOR. */
int offsets_check_leader(const struct offsets_partition *partition);

/**
 * Follows a replicated partition's role: gives up its groups, replays committed records, or makes
 * it ready. Blocks on disk I/O.
 */
void offsets_follow_role(struct offsets_partition *partition);

/**
 * Gives up the groups of a partition that has become unreplicated, to load them again. If it has
 * moved to other brokers, also forgets its offsets and releases the log, which is about to be
 * deleted.
 */
void offsets_follow_assignment(struct offsets_partition *partition);

/** Releases the log of a partition, if it is open. */
void offsets_partition_close_log(struct offsets_partition *partition);

/* ---- snapshot.c ------------------------------------------------------------------------------ */

/**
 * Loads the snapshot. A corrupt one is discarded, so that the whole topic is replayed. Returns 0,
 * NO_MEMORY or an LMDB error.
 */
int offsets_snapshot_load(struct offsets *offsets);

/** Drops all groups of a partition from the cache. The next save deletes them from LMDB. */
void offsets_discard_partition(struct offsets *offsets, int32_t partition);

/** Schedules a node to be written to the snapshot. */
void offsets_mark_dirty(struct offsets *offsets, struct cache_node *node);

/** Schedules a node's key to be deleted from the snapshot. Call it before freeing the node. */
void offsets_mark_deleted(struct offsets *offsets, struct cache_node *node);

/** Processes the result of a finished save, and starts the next one if it is due. */
void offsets_snapshot_run(struct offsets *offsets);

/** Saves all changes synchronously. Blocks on disk I/O. */
void offsets_snapshot_flush(struct offsets *offsets);

/** Frees the buffers of the snapshot. */
void offsets_snapshot_fini(struct offsets *offsets);

/* ---- expiration.c ---------------------------------------------------------------------------- */

/** Receives a pending commit record, which is valid during the call. */
typedef void offsets_record_visit(void *context, const struct offsets_record *record);

/**
 * Calls `visit` for each commit that is queued or unflushed, oldest first. `visit` may queue
 * tombstones.
 */
void offsets_each_pending(
    struct offsets_partition *partition, offsets_record_visit *visit, void *context);

/** Queues tombstones for expired offsets and groups, if a check is due. */
void offsets_expire_run(struct offsets *offsets);

/** Queues tombstones for the offsets of dead topics and drops them from the cache. */
void offsets_purge_dead_topics(struct offsets *offsets);

/** Removes the offsets of a deleted topic. A single broker waits for the tombstones' flush. */
void offsets_topic_deleted(struct offsets *offsets, const struct topic_image *topic);

#endif
