/* SPDX-License-Identifier: Apache-2.0
 * What a replica does while it leads.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_LEADER_H
#define REPLICATION_LEADER_H

#include <stdbool.h>
#include <stdint.h>

struct log_bounds;
struct peer_replica_fetch;
struct replica;
struct replication;
struct replication_peer;

/** Begins to lead. The log has that role already. */
void leader_start(struct replica *replica, const struct log_bounds *bounds);

/** Ends all streams. */
void leader_stop(struct replica *replica);

/** Runs the rules of isr.h on the current bounds, and acts on their outputs. */
void leader_run(struct replica *replica, const struct log_bounds *bounds);

/** Handles a follower's message, whose entries number at most REPLICATION_BATCH_MAX. */
void leader_on_fetch(
    struct replication *r, struct replication_peer *peer, const struct peer_replica_fetch *fetch);

/** Ends the stream to a follower whose connection has closed, if there is one. */
void leader_on_disconnect(struct replica *replica, const struct replication_peer *peer);

/** Returns true if a follower waits for a batch that the leader cannot read. */
bool leader_is_blocked(const struct replica *replica);

/** Has the streams that wait for an unreadable batch try again at once. */
void leader_unblock(struct replica *replica);

/**
 * Lets the followers that need the corrupt offsets from `offset` to `end_offset` continue without
 * them. The caller must know that no replica has them. May do nothing, and is then called again.
 * Blocks: for the disk.
 */
void leader_skip_range(struct replica *replica, int64_t offset, int64_t end_offset);

/** Sends one message from the peer's queue of streams, and one from its queue of backlogs. */
void leader_send(struct replication *r, struct replication_peer *peer);

#endif
