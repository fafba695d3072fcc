/* SPDX-License-Identifier: Apache-2.0
 * Runs the quorum on a thread of its own, so that a busy event loop delays no heartbeat, and
 * connects it to the disk and the network. Without that thread, the caller runs it.
 *
 * Thread: event loop. No function blocks unless it says so.
 */
#ifndef RAFT_CONSENSUS_H
#define RAFT_CONSENSUS_H

#include "raft/quorum.h"

struct clock_source;
struct consensus;
struct raft_store;
struct task;
struct transport;

/** Returns the interface of a metadata log to an open store, which is borrowed. */
struct log_store consensus_log_store(struct raft_store *store);

struct consensus_options {
    struct raft_store *store; /* borrowed */
    int32_t node;
    int64_t raft_id;
    /* Thread: any. */
    int (*encode_decision)(int32_t node, enum quorum_decision decision, struct buf *out);
};

/** Starts Raft at view->applied_index, without a thread. Fails like quorum_new(). Blocks. */
int consensus_new(const struct consensus_options *options, const struct quorum_view *view,
    struct consensus **consensus);

/** Frees `*consensus`, which may be NULL and must be detached. */
void consensus_free(struct consensus **consensus);

/**
 * Sets the clock, and the task that the thread wakes for an item or a notice. Borrows
 * both until consensus_detach().
 */
void consensus_attach(struct consensus *c, const struct clock_source *clock, struct task *task);

/** Starts the thread. `transport` is borrowed and may be NULL. Returns 0 or a negative error. */
int consensus_start_thread(struct consensus *c, struct transport *transport);

/** Stops the thread, if any, and returns what was borrowed. Blocks. */
void consensus_detach(struct consensus *c);

/** Without a thread, does the pending work of the quorum, and blocks on disk I/O. */
void consensus_poll(struct consensus *c);

/** Passes on a proposal, which it then owns; see quorum_propose(). */
void consensus_propose(struct consensus *c, struct quorum_item *proposal);

/** Passes on a copy of the view; see quorum_set_view(). */
void consensus_set_view(struct consensus *c, const struct quorum_view *view);

/** Passes on a QUORUM_SNAPSHOT, which it then owns; see quorum_save_snapshot(). */
void consensus_save_snapshot(struct consensus *c, struct quorum_item *snapshot);

/** Passes on a copy of 1 to QUORUM_NODES_MAX node ids; see quorum_recover(). */
void consensus_recover(struct consensus *c, const int32_t *lost, size_t count);

/** Appends the delivered items to a list, whose owner must free them. */
void consensus_take_items(struct consensus *c, struct quorum_item **list);

/** Bits that consensus_take_notices() returns. */
enum { CONSENSUS_WANTS_SNAPSHOT = 1, CONSENSUS_LEASE_RENEWED = 2 };

/** Returns what has happened since the last call. */
unsigned consensus_take_notices(struct consensus *c);

/** Copies the latest status. Thread: any. */
void consensus_get_status(struct consensus *c, struct quorum_status *status);

/** Returns the lease of the latest status. */
int64_t consensus_lease_ms(struct consensus *c);

#endif
