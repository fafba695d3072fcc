/* SPDX-License-Identifier: Apache-2.0
 * What the state log offers to the cache of the records in Kafka's formats, coordinator/offsets.
 * The state log applies records to that cache, and saves its nodes in the snapshot.
 * Thread: event loop.
 */
#ifndef COORDINATOR_STATE_LOG_CACHE_H
#define COORDINATOR_STATE_LOG_CACHE_H

#include "coordinator/state_log/job.h"
#include "protocol/schema.h"

struct fair_quota;
struct metadata_delta;
struct metastore_entry;

/* ---- nodes ----------------------------------------------------------------------------------- */

/** The first byte of a key in the snapshot. It determines the order in which keys are loaded. */
enum snapshot_kind {
    SNAPSHOT_UPTIME = '0',
    SNAPSHOT_PARTITION = '1',
    SNAPSHOT_TOPIC = '2',
    SNAPSHOT_GROUP = '3',
    SNAPSHOT_OFFSET = '4',
    SNAPSHOT_ENTRY = '5',
};

/** The first member of everything that has a key in the snapshot. Starts zeroed, but for `kind`. */
struct snapshot_node {
    enum snapshot_kind kind;
    bool dirty;                        /* on the dirty list, waiting to be saved */
    bool stored;                       /* in LMDB, or being saved to it */
    struct snapshot_node *prev, *next; /* links of the dirty list */
};

enum { SNAPSHOT_KEY_BYTES_MIN = 1 + 4, SNAPSHOT_KEY_BYTES_MAX = 1 + 4 + 4 + 4 };

struct snapshot_key {
    uint8_t bytes[SNAPSHOT_KEY_BYTES_MAX];
    size_t n;
};

/** Returns the key that consists of a kind and a number. */
struct snapshot_key snapshot_key_of(enum snapshot_kind kind, uint32_t number);

/** Schedules a node to be written to the snapshot. */
void snapshot_mark_dirty(struct state_log *log, struct snapshot_node *node);

/** Records that a node which was just loaded from the snapshot need not be written. */
void snapshot_mark_loaded(struct state_log *log, struct snapshot_node *node);

/** Schedules a node's key to be deleted from the snapshot. Call it before freeing the node. */
void snapshot_mark_deleted(struct state_log *log, struct snapshot_node *node);

/** Appends the value of a node. The caller checks buf_failed(). */
void snapshot_value_encode(const struct schema *schema, const void *value, struct buf *out);

/** Decodes the value of a node, which has no string and no array. Fails like stored_decode(). */
int snapshot_value_decode(
    const struct schema *schema, const struct metastore_entry *stored, void *value);

/** Sets the error for a key or a value that cannot be loaded, and returns CORRUPT_MESSAGE. */
int snapshot_fail_malformed(const struct metastore_entry *stored);

/** Returns a bound on the size, in LMDB and in memory, of a node with `text_bytes` of data. */
size_t snapshot_stored_bytes(size_t text_bytes);

/* ---- the cache ------------------------------------------------------------------------------- */

/** The callbacks of the cache. All are required. */
struct state_log_cache_ops {
    /** Applies a committed record, charged to `user` (may be NULL). Returns 0 or NO_MEMORY. */
    int (*apply)(void *context, const struct state_log_record *record, const char *user);
    /** Drops everything that belongs to a partition, with snapshot_mark_deleted(). */
    void (*discard_partition)(void *context, int32_t partition);
    /** Frees all nodes, without marking them. */
    void (*clear)(void *context);
    /** Returns the key of a node. */
    struct snapshot_key (*key_of)(const struct snapshot_node *node);
    /** Appends the value of a node, which must not be empty. The caller checks buf_failed(). */
    void (*pack)(const struct snapshot_node *node, struct buf *out);
    /** Loads a node from the snapshot, in key order. Fails like stored_decode(). */
    int (*unpack)(void *context, const struct metastore_entry *stored);
    /** Called when a partition has become ready. */
    void (*on_ready)(void *context);
    /** Called when the result of state_log_ready() has changed for some names. */
    void (*on_names_moved)(void *context);
    /** Called for each change of the metadata, before the state log follows it. */
    void (*on_metadata_changed)(void *context, const struct metadata_delta *delta);
    /** Called by each state_log_run(), before the snapshot is saved. */
    void (*run)(void *context);
    /** Returns the monotonic time by which `run` must be called, or -1. */
    int64_t (*deadline_ms)(const void *context);
};

/**
 * Loads the snapshot and replays the rest of the topic. A partition that cannot be read is retried
 * later; see state_log_ready(). Returns 0, NO_MEMORY or an LMDB error. Call state_log_stop() in
 * either case. Blocks on disk I/O.
 */
int state_log_start(struct state_log *log, const struct state_log_cache_ops *ops, void *context);

/**
 * Appends the queued changes, saves the snapshot, unloads the owners, fails the remaining jobs with
 * COORDINATOR_NOT_AVAILABLE, and clears the cache. Blocks on disk I/O.
 */
void state_log_stop(struct state_log *log);

/** Returns the options that the state log was created with (borrowed). */
const struct state_log_options *state_log_options(const struct state_log *log);

/**
 * Returns the uptime of busd in milliseconds, summed over all runs. Expiration uses this clock, so
 * neither wall-clock jumps nor downtime count toward it.
 */
int64_t state_log_uptime_ms(const struct state_log *log);

/**
 * Sets `*used_ms`, a field of `node`, to the uptime. To spare the disk of an idle broker, the
 * snapshot gets the new value only eight times in `lifetime_ms`.
 */
void state_log_renew_node(
    struct state_log *log, struct snapshot_node *node, int64_t *used_ms, int64_t lifetime_ms);

/** Returns true if this broker is the only one, and so the coordinator of every name. */
bool state_log_is_single_broker(const struct state_log *log);

/** Returns true if this broker has loaded a partition as its coordinator. */
bool state_log_partition_is_ready(const struct state_log *log, int32_t partition);

/** Returns the account of the snapshot's estimated size in LMDB, by user (borrowed). */
struct fair_quota *state_log_space(struct state_log *log);

/** Returns the number of bytes that the snapshot may have. */
int64_t state_log_space_limit(const struct state_log *log);

/** Returns 0 if `user` may add `growth` bytes to the snapshot, or INVALID_COMMIT_OFFSET_SIZE. */
int state_log_check_space(struct state_log *log, const char *user, size_t growth);

/** Receives a record, which is valid during the call. */
typedef void state_log_record_visit(void *context, const struct state_log_record *record);

/** Returns true if a partition has records that are queued or not yet committed. */
bool state_log_has_pending(const struct state_log *log, int32_t partition);

/**
 * Calls `visit` for each record that is queued or not yet committed, oldest first, in one partition
 * or, with -1, in all. `visit` may queue jobs, and is then called for their records too.
 */
void state_log_each_pending(
    struct state_log *log, int32_t partition, state_log_record_visit *visit, void *context);

/** Appends the queued jobs of a partition at once if it is ready, without running callbacks. */
void state_log_append_partition(struct state_log *log, int32_t partition);

/** Appends the queued jobs at once, without running their callbacks. Only for a single broker. */
void state_log_append_now(struct state_log *log);

/** Returns true until everything that state_log_append_now() has appended is durable. */
bool state_log_is_flushing(const struct state_log *log);

#endif
