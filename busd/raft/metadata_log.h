/* SPDX-License-Identifier: Apache-2.0
 * The persistent state of Raft: term, vote, entries and the latest snapshot, encoded as the values
 * of a key-value store that the caller provides. shmbus-format(7) describes the encoding.
 */
#ifndef RAFT_METADATA_LOG_H
#define RAFT_METADATA_LOG_H

#include "base/buf.h"
#include "protocol/schema.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { QUORUM_NODES_MAX = 64 };

/** A change to the store. A value of length 0 deletes the key. */
struct log_store_change {
    int64_t key;
    struct bytes value;
};

enum { LOG_STORE_NONE = 1 };

/** A durable map from numbers to byte strings. */
struct log_store {
    /** Appends the value of `key` to `value`. Returns 0, LOG_STORE_NONE or a negative error. */
    int (*read)(void *context, int64_t key, struct buf *value);
    /** Makes all changes durable, or none. After an error, either may have happened. */
    int (*write)(void *context, const struct log_store_change *changes, size_t count);
    void *context;
};

/** A configuration of Raft. A node id occurs at most once. */
struct membership {
    size_t count;
    struct raft_member {
        int64_t raft_id;
        int32_t node;
        bool is_voter; /* otherwise a standby, which only receives the log */
    } members[QUORUM_NODES_MAX];
};

/** These values are stored on disk. */
enum log_entry_type { LOG_ENTRY_RECORD = 1, LOG_ENTRY_EMPTY = 2, LOG_ENTRY_MEMBERSHIP = 3 };

struct log_entry {
    int64_t term;
    enum log_entry_type type;
    /* The proposal: a run of a broker, and a number that rises within that run. Both are 0 for an
     * entry of the leader. */
    int64_t incarnation, sequence;
    struct bytes data; /* a metadata record, nothing, or a membership */
};

struct log_snapshot {
    int64_t index, term; /* of the last entry that it includes */
    int64_t membership_index;
    struct membership membership;
    struct bytes data; /* the state of the state machine */
};

struct metadata_log_state {
    int64_t term, vote;              /* 0 if none */
    int64_t commit_index;            /* may lag behind */
    int64_t first_index, last_index; /* of the stored entries; there are none if first > last */
    int64_t snapshot_bytes;          /* 0 if there is no snapshot */
    int64_t revision; /* counts the writes that have changed the term, the vote or the entries */
};

/** Why a broker must not take part in its cluster again. These values are stored on disk. */
enum rollback {
    ROLLBACK_NONE = 0,
    ROLLBACK_OWN = 1,   /* it has returned to an earlier state */
    ROLLBACK_OTHER = 2, /* the cluster has lost a committed entry that this broker has */
};

/** What this broker has heard from another. */
struct peer_revision {
    int64_t raft_id;
    int64_t revision; /* the highest */
    int32_t node;
    enum rollback rollback; /* as of its last heartbeat */
};

struct metadata_log {
    struct log_store store;
    struct metadata_log_state state;
    struct buf value; /* what was read last */

    /* Each write stores these too. While `has_unsaved` is set, a load keeps them. */
    enum rollback rollback;
    struct peer_revision peers[QUORUM_NODES_MAX];
    size_t peer_count;
    bool has_unsaved;
};

/** Appends the encoding of a membership. */
void membership_encode(const struct membership *membership, struct buf *out);

/** Decodes a membership. Returns false if it is malformed, has no voter or repeats an id. */
bool membership_decode(struct bytes bytes, struct membership *membership);

/** Returns the member with this node id (borrowed), or NULL. */
const struct raft_member *membership_find(const struct membership *membership, int32_t node);

/** Returns true if the member with this node id exists and has this Raft id. */
bool membership_contains(const struct membership *membership, int32_t node, int64_t raft_id);

/** Returns the number of voters. */
size_t membership_count_voters(const struct membership *membership);

/** Appends the encoding of an entry. */
void log_entry_encode(const struct log_entry *entry, struct buf *out);

/** Decodes an entry, whose data then points into `bytes`. Returns false if it is malformed. */
bool log_entry_decode(struct bytes bytes, struct log_entry *entry);

/** Appends the encoding of a snapshot. */
void log_snapshot_encode(const struct log_snapshot *snapshot, struct buf *out);

/** Decodes a snapshot, whose data then points into `bytes`. Returns false if it is malformed. */
bool log_snapshot_decode(struct bytes bytes, struct log_snapshot *snapshot);

/** Returns the contents of a buffer (borrowed). */
static inline struct bytes
log_bytes_of(const struct buf *buf)
{
    return (struct bytes){buf->data, (int32_t)buf->length};
}

/**
 * Reads the state from log->store; an empty store has term 0. Returns 0, CORRUPT_MESSAGE,
 * DATA_VERSION or an error of the store.
 */
int metadata_log_load(struct metadata_log *log);

/** Sets log->rollback, which the next write stores. */
void metadata_log_set_rollback(struct metadata_log *log, enum rollback rollback);

/** Frees the memory of the log. */
void metadata_log_fini(struct metadata_log *log);

/** Reads an entry into log->value, and decodes it. Fails like metadata_log_load(). */
int metadata_log_read(struct metadata_log *log, int64_t index, struct log_entry *entry);

/**
 * Reads the snapshot into log->value, and decodes it. Without `with_data`, its data is incomplete.
 * Fails like metadata_log_load().
 */
int metadata_log_read_snapshot(
    struct metadata_log *log, bool with_data, struct log_snapshot *snapshot);

/**
 * Atomically replaces the state, stores `count` encoded entries that end at next->last_index, and
 * deletes those outside the new range. An encoded `snapshot`, unless NULL, replaces the stored one.
 * Ignores next->revision. Returns 0, or a negative error after which the log must be loaded again.
 */
int metadata_log_write(struct metadata_log *log, const struct metadata_log_state *next,
    const struct bytes *entries, size_t count, const struct bytes *snapshot);

/**
 * Replaces the log with a snapshot of `data` at `index` in term 1, and makes `member` the only
 * member. Fails like metadata_log_write().
 */
int metadata_log_bootstrap(
    struct metadata_log *log, const struct raft_member *member, int64_t index, struct bytes data);

#endif
