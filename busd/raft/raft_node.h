/* SPDX-License-Identifier: Apache-2.0
 * One server of Raft: drives C-Raft through raft_step(). Each step stores what it changed before
 * it sends a message. Internal to raft/.
 *
 * After any function has failed, the library's state may be ahead of the store. The caller must
 * then call raft_node_stop(), and may start the node again.
 */
#ifndef RAFT_RAFT_NODE_H
#define RAFT_RAFT_NODE_H

#include "raft/metadata_log.h"

#include <raft.h>

struct peer_raft;

enum {
    RAFT_BATCH_ENTRIES_MAX = 256,   /* per message, and per call of raft_node_submit() */
    RAFT_BATCH_BYTES_MAX = 1 << 20, /* a batch ends with the entry that reaches this */
};

struct raft_node {
    /* Set by the caller. */
    struct metadata_log log;
    int64_t raft_id;
    int32_t node;
    unsigned seed;
    int64_t now_ms; /* never falls */
    bool (*is_connected)(void *context, int32_t node);
    void (*send)(void *context, int32_t node, const struct peer_raft *message);
    void *context;

    /* Read by the caller. */
    bool is_running;
    int64_t commit_index; /* never falls */
    int64_t snapshot_index;
    int64_t last_term;            /* of the last entry */
    struct membership membership; /* the latest one in the log; empty on a new standby */
    int64_t membership_index;
    int64_t term_start_index; /* on a leader, an entry of its own term; otherwise 0 */

    /* Private. */
    struct raft raft;
    int64_t snapshot_term; /* of the last entry in the snapshot */
    struct membership snapshot_membership;
    int64_t election_timeout_ms, heartbeat_ms;
    struct follower {
        int64_t told_index;        /* the commit index that it was sent */
        int64_t next_snapshot_ms;  /* it is sent no snapshot before this time */
    } followers[QUORUM_NODES_MAX]; /* ordered like the membership */
};

/** Loads the log and starts as a follower, or as the leader if there is no other voter. */
int raft_node_start(struct raft_node *n);

/**
 * Outside the rules of Raft, appends `count` entries and a membership of this node alone in `term`,
 * which must be new, and commits the whole log. The node must be running, and is started again.
 */
int raft_node_force(
    struct raft_node *n, int64_t term, const struct log_entry *entries, size_t count);

/** Returns true on a leader whose snapshot is too old to be sent to one of the members. */
bool raft_node_needs_snapshot(const struct raft_node *n);

/** Frees the library's state, if the node is running. */
void raft_node_stop(struct raft_node *n);

/** Sets the election timeout, and the interval between a leader's empty messages. */
void raft_node_set_timeouts(struct raft_node *n, int64_t election_ms, int64_t heartbeat_ms);

/** Returns the time at which raft_node_tick() is due. */
int64_t raft_node_deadline_ms(const struct raft_node *n);

/** Handles timeouts. With `contact_all`, a leader sends to each follower now. */
int raft_node_tick(struct raft_node *n, bool contact_all);

/**
 * Handles a message from the broker `from`, or logs and ignores it if it is invalid. With
 * `has_leader`, which says that the leader is known to be alive, no vote is granted.
 */
int raft_node_receive(
    struct raft_node *n, int32_t from, const struct peer_raft *message, bool has_leader);

/** Returns true if this node is the leader. */
bool raft_node_is_leader(const struct raft_node *n);

/** Returns true if this node is the leader and is not transferring the leadership. */
bool raft_node_can_submit(const struct raft_node *n);

/**
 * Appends entries, and ignores their terms. Requires raft_node_can_submit(). A membership must be
 * submitted alone, and only when the previous one is committed.
 */
int raft_node_submit(struct raft_node *n, const struct log_entry *entries, size_t count);

/** Returns the last index that a member is known to have. Requires leadership. */
int64_t raft_node_match_index(const struct raft_node *n, const struct raft_member *member);

/** Makes another voter start an election. Requires raft_node_can_submit(). */
int raft_node_transfer(struct raft_node *n, const struct raft_member *member);

/**
 * Tells the followers the commit index, and stores it, so that a restart can apply whatever was
 * applied before it.
 */
int raft_node_publish_commit(struct raft_node *n);

/**
 * Stores a snapshot of a committed index, which is after the last snapshot and not before the
 * latest membership, and deletes all but `trailing` of the entries that it includes.
 */
int raft_node_compact(struct raft_node *n, int64_t index, struct bytes data, unsigned trailing);

#endif
