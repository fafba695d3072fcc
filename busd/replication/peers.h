/* SPDX-License-Identifier: Apache-2.0
 * The connections to the other brokers.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_PEERS_H
#define REPLICATION_PEERS_H

#include "protocol/schema.h"
#include "raft/delay.h"
#include "replication/throttle.h"

#include <stdbool.h>
#include <stdint.h>

struct replication;

/** Another broker. */
struct replication_peer {
    int32_t node;
    uint64_t inbound;                /* it fetches from this broker on this connection; 0 if none */
    uint64_t outbound;               /* this broker fetches from it; 0 if none */
    struct replica_stream *streams;  /* queue of the streams that have something new for it */
    struct replica_stream *backlogs; /* queue of those that need more than one turn */
    bool mirrors_go_first;           /* when `inbound` is next writable */
    struct replica *reports;         /* queue of the replicas that have something to tell it */
    int64_t rights_epoch;            /* that it enforces, as of its last fetch */
    int64_t sent_rights_epoch;       /* in the last fetch from this broker */
    int64_t opened_ms;               /* when `outbound` was last opened */
    struct uuid incarnation;         /* of the peer's process at that time */
    int64_t closed_ms;               /* when it was last closed, or 0 */
    int64_t unstable_until_ms;       /* see peer_is_unstable() */
    struct delay_history commit_delay; /* that it causes as a follower */
    struct throttle_bucket throttle;   /* for its rate as a follower */
};

/** Returns true if the outbound connections to a broker open, but have recently not lasted. */
bool peer_is_unstable(const struct replication_peer *peer, int64_t now_ms);

/**
 * Records that the outbound connection has opened to the process `incarnation` or, if that is NULL,
 * has closed. A connection has lasted after `stable_ms`.
 */
void peer_track_stability(struct replication_peer *peer, const struct uuid *incarnation,
    int64_t now_ms, int64_t stable_ms);

/** Handles the events of the transport for one time slice. This is receive_task. */
void peers_receive(void *context);

/** Sends what is queued, as far as the connections allow. This is send_task. */
void peers_send(void *context);

#endif
