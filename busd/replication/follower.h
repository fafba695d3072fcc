/* SPDX-License-Identifier: Apache-2.0
 * What a replica does while it follows.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_FOLLOWER_H
#define REPLICATION_FOLLOWER_H

#include "base/buf.h"
#include "replication/isr.h"

struct peer_replica_data;
struct replica;
struct replication;
struct replication_peer;

enum fetch_state {
    FETCH_NONE,      /* a fetch starts at retry_ms */
    FETCH_QUEUED,    /* its request is about to be sent */
    FETCH_REQUESTED, /* the leader has not answered yet */
    FETCH_ACCEPTED,  /* the log is a prefix of the leader's */
};

/** The follower's side of a fetch. */
struct replica_fetcher {
    enum fetch_state state;
    int64_t fetch_id;
    int64_t retry_ms, backoff_ms;
    bool was_accepted;                                                    /* in this leader epoch */
    int64_t high_watermark, committed_offset, start_offset, flush_wanted; /* the leader's */
    int32_t blocker;                 /* likewise; see struct stall */
    int64_t purged_offset;           /* the leader's; see struct purge_state */
    int64_t age_ms;                  /* of the last record that was received, or 0 */
    int64_t lazy_offset;             /* the last end that it reported without readers */
    int64_t lazy_until_ms;           /* a reader waits until then for that to become visible */
    struct follower_report report;   /* as last queued */
    struct buf backlog;              /* batches that wait for maintenance to release the log */
    struct replication_peer *queued; /* has the replica in its `reports`; may be NULL */
};

/** Abandons the current fetch. With `forget`, also resets what it knew about the leader. */
void follower_stop(struct replica *replica, bool forget);

/** Starts a fetch if it is due, applies what the leader has sent, and queues a report. */
void follower_run(struct replica *replica);

/** Handles a leader's message, whose entries number at most REPLICATION_BATCH_MAX. */
void follower_on_data(
    struct replication *r, struct replication_peer *peer, const struct peer_replica_data *data);

/** Sends one message from the peer's queue of reports. */
void follower_send(struct replication *r, struct replication_peer *peer);

#endif
