/* SPDX-License-Identifier: Apache-2.0
 * The throttle for copies to new replicas.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_THROTTLE_H
#define REPLICATION_THROTTLE_H

#include "metadata/record.h"
#include "quota/token_bucket.h"
#include "replication/stream.h"

#include <stdbool.h>
#include <stddef.h>

struct replication;

/** The rates that can apply to a copy: the first, or one or both of Kafka's. */
enum throttle_limit { THROTTLE_CLUSTER, THROTTLE_LEADER, THROTTLE_FOLLOWER, THROTTLE_LIMITS };

/** What has been sent under one limit. */
struct throttle_bucket {
    struct token_bucket tokens;
    int64_t charged_window_bytes; /* the rate at which it was last charged */
    int64_t resume_ms;            /* nothing is sent before this time */
    uint64_t served_round;        /* in which a stream under this limit last got its turn */
};

/** The limits on what this broker copies to new replicas. Each peer has its follower's bucket. */
struct throttle {
    struct replica_stream *waiting; /* queue; those whose copying has begun are first */
    struct throttle_bucket cluster, leader;
    uint64_t round;          /* counts the calls of throttle_release() */
    uint64_t settings_count; /* counts the calls of throttle_on_configure() */
    /* The brokers that share the cluster's rate, and each broker's rate as a follower. Indexes and
     * bits are positions in the image's nodes. */
    uint64_t senders, senders_to[CLUSTER_NODES_MAX];
    int64_t counted_index; /* of the image in which they were found */
};

/** Decides whether a stream that starts with the leader's log at `end_offset` is throttled. */
void throttle_start(struct replica_stream *stream, int64_t end_offset);

/** Returns true if the next batches of a stream count against the rate. */
bool throttle_applies(const struct replica_stream *stream);

/** Returns how many bytes a throttled stream may send in one turn, at most `bytes_max`. */
size_t throttle_turn_bytes(struct replica_stream *stream, size_t bytes_max);

/** Counts the bytes that a throttled stream has sent while the log ended at `end_offset`. */
void throttle_charge(struct replica_stream *stream, size_t bytes, int64_t end_offset);

/** Forgives the debt of each rate that has changed, so that a higher one takes effect at once. */
void throttle_on_configure(struct replication *r);

/** Gives one waiting stream of each limit its turn, or has send_task run when one is due. */
void throttle_release(struct replication *r);

#endif
