/* SPDX-License-Identifier: Apache-2.0
 * Entries and objects: how a coordinator keeps its own state in the state log.
 *
 * An entry is an opaque value under a key. Every replica caches the bytes. On the coordinator, the
 * owner of the key's type decodes each entry into its own state, and opens an object for it.
 *
 * The owner changes its state in memory and calls state_log_touch(). The state log encodes the
 * state when no write of that object is in flight, so a burst of changes costs two writes. A value
 * is always the whole state, so a write that fails or times out is repeated, with a backoff, and
 * nothing is ever undone. Whatever must not happen before a change is stored waits for the owner's
 * `stored` callback.
 *
 * A deposed coordinator may not know it for up to a lease. An answer on which safety depends must
 * therefore touch its object even if nothing has changed: only the leader can commit the write.
 *
 * Thread: event loop, including the callbacks.
 */
#ifndef COORDINATOR_STATE_LOG_OBJECT_H
#define COORDINATOR_STATE_LOG_OBJECT_H

#include "coordinator/state_log/state_log.h"
#include "protocol/schema.h"

struct buf;
struct state_log_job;
struct state_log_object;

/** The types of entries. Kafka's key versions are lower. A released value must never change. */
enum state_log_type {
    STATE_LOG_TYPE_FIRST = 1000,
    STATE_LOG_GROUP = 1000,       /* a consumer group; the name is its id, and there is no suffix */
    STATE_LOG_SHARE_GROUP = 1002, /* the same for a share group */
    STATE_LOG_SHARE_PARTITION = 1003, /* the name is the group's id; see share/entry.c */
    STATE_LOG_TRANSACTION = 1004,     /* the name is the transactional id, and there is no suffix */
    STATE_LOG_PENDING_OFFSETS = 1005, /* see coordinator/txn/pending_offsets.c */
    STATE_LOG_BARRIER = 1006,         /* only tombstones; see struct state_log_barrier */
    STATE_LOG_UNUSABLE_RECORD = 1007, /* only in the cache; the suffix is the record's key */
    STATE_LOG_SHARE_LAYER = 1008,     /* has no owner; see share/entry.c */
};

/** The key of an entry. Everything is borrowed. */
struct state_log_key {
    int16_t type;        /* enum state_log_type */
    const char *name;    /* at most INT16_MAX bytes; selects the partition */
    struct bytes suffix; /* distinguishes the entries of one name; may be zeroed */
};

/* ---- owners ---------------------------------------------------------------------------------- */

enum { STATE_LOG_TOMBSTONE = 1 };

/** The coordinator of one type of entry. */
struct state_log_owner {
    int16_t type;
    /**
     * Called for each entry of a partition when this broker becomes its coordinator, before
     * offsets_ops.on_groups_moved. The arguments are valid during the call. May open and touch
     * objects. Returns CORRUPT_MESSAGE or UNUSABLE_STATE, with nothing loaded, to mark the entry as
     * unusable (unusable.h). After another error, the partition is unloaded, stays unavailable and
     * is loaded again later.
     */
    int (*load)(void *context, const struct state_log_key *key, struct bytes value);
    /**
     * Called when this broker ceases to be the coordinator of a partition, and by state_log_stop().
     * Must close all the owner's objects in it; see state_log_partition_for().
     */
    void (*unload)(void *context, int32_t partition);
    /**
     * Appends the whole of `state`, which was passed to state_log_open(), to the empty `value`; see
     * state_log_encode(). May add other records of the same partition to `job`, which are stored
     * atomically with the entry, or not at all. Must not touch or close an object. Returns 0,
     * STATE_LOG_TOMBSTONE to delete the entry, or a negative error. A write that fails, here or
     * later, is retried with another call.
     */
    int (*encode)(void *context, void *state, struct buf *value, struct state_log_job *job);
    /**
     * Called when the result of the last call of `encode` for `state` is committed. The state may
     * have changed since; see state_log_is_stored(). May touch, close or delete any object.
     */
    void (*stored)(void *context, void *state);
    void *context;
    struct state_log_owner *next; /* private */
};

/**
 * Registers `owner`, which must not move, and loads its entries of the partitions that are ready.
 * Returns 0 or the first error of `load`; the owner is registered in both cases.
 */
int state_log_add_owner(struct state_log *log, struct state_log_owner *owner);

/** Unregisters an owner, if it is registered. The owner must close its objects itself. */
void state_log_remove_owner(struct state_log *log, struct state_log_owner *owner);

/* ---- objects --------------------------------------------------------------------------------- */

/**
 * Opens the object for `key`, which must have an owner and must not be open, and sets `*object`.
 * Writes nothing: a new entry exists once the object has been touched and stored. `state` is passed
 * to `encode`. On a single broker, the first call creates __consumer_offsets, and blocks.
 *
 * Returns 0, NO_MEMORY, an error of state_log_ready(), or UNUSABLE_STATE if the entry is unusable.
 */
int state_log_open(struct state_log *log, const struct state_log_key *key, void *state,
    struct state_log_object **object);

/**
 * Closes `*object`, which may be NULL, and sets it to NULL; the owner may then free its state. The
 * entry remains. A write in flight continues but is not retried, and later changes are dropped.
 */
void state_log_close(struct state_log_object **object);

/**
 * Admits a change after which the value will have at most `value_bytes`. Charges the growth to
 * `user` (quota/fair_quota.h), who also pays for the entry from then on. Call it before a change
 * that a client requests; a value that does not grow is always admitted. Returns 0, or
 * INVALID_COMMIT_OFFSET_SIZE if the value would exceed state_log_value_bytes_max() or the user's
 * allowance of metadata.map.bytes.
 */
int state_log_reserve(struct state_log_object *object, const char *user, size_t value_bytes);

/** Like state_log_reserve(), for a transaction or pending offsets, whose partitions cost more. */
int state_log_reserve_partitions(
    struct state_log_object *object, const char *user, size_t value_bytes, size_t partition_count);

/** Returns the user that pays for the entry, or NULL. Valid until the entry or object changes. */
const char *state_log_user(const struct state_log_object *object);

/** Returns the size of the largest value that fits in a batch, with one more small record. */
size_t state_log_value_bytes_max(const struct state_log_object *object);

/**
 * Records that the object's state has changed, and schedules a write. That write follows every job
 * of the partition that is already queued, such as an offset commit. Takes constant time.
 */
void state_log_touch(struct state_log_object *object);

/** Returns true if every change that state_log_touch() has recorded is stored. */
bool state_log_is_stored(const struct state_log_object *object);

/**
 * Names the counter, a part of the object's state, with which the owner numbers its changes. A
 * response can then wait for one change, although later ones keep state_log_is_stored() false.
 */
void state_log_track_version(struct state_log_object *object, const uint64_t *version);

/** Returns that counter as of the last committed write since the object was opened, or 0. */
uint64_t state_log_stored_version(const struct state_log_object *object);

/**
 * Returns the milliseconds for which busd has run since the object's entry was last used, also
 * before a restart or as a follower. No wall clock takes part.
 */
int64_t state_log_idle_ms(const struct state_log_object *object);

/** Counts as a use of the entry, which expires after `lifetime_ms`, if this broker has it. */
void state_log_renew(struct state_log *log, const struct state_log_key *key, int64_t lifetime_ms);

/**
 * Deletes the entry, closes `*object` and sets it to NULL; the owner may then free its state. The
 * tombstone is written and retried like any change. The key may be opened again at once.
 */
void state_log_delete(struct state_log_object **object);

/**
 * Sets `*value` to the committed value of a key, which is borrowed until the caller returns to the
 * event loop. Its length is -1 if there is none. Returns 0 or NO_MEMORY.
 */
int state_log_get(
    const struct state_log *log, const struct state_log_key *key, struct bytes *value);

/**
 * Adds an entry whose type has no owner to the job of `encode`, or its tombstone if the length of
 * `value` is -1. Returns 0 or NO_MEMORY.
 */
int state_log_put(struct state_log_job *job, const struct state_log_key *key, struct bytes value);

/** Returns true if the last write of some object in a partition has failed, and is being retried.
 */
bool state_log_is_unwritable(const struct state_log *log, int32_t partition);

#endif
