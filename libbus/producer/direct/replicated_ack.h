/* SPDX-License-Identifier: Apache-2.0
 * acks=all for direct appends to a replicated partition. The functions require the writer lock.
 */
#ifndef PRODUCER_DIRECT_REPLICATED_ACK_H
#define PRODUCER_DIRECT_REPLICATED_ACK_H

#include "client/conn.h"

struct append_result;
struct partition_writer;
struct producer_batch;

/** A writer's batches in BATCH_UNCOMMITTED. */
struct replicated_ack {
    struct uuid topic_id;
    int32_t leader_epoch;
    int64_t end_offset;      /* of the last one */
    bool is_in_doubt;        /* see replicated_ack_is_in_doubt() */
    struct conn *conn;       /* on which ResolveAppends is in flight; NULL if it is not */
    uint64_t call;           /* its conn_start() handle */
    int64_t retry_ns;        /* earliest time of the next request */
    int64_t failed_route_ns; /* route.changed_ns when `retry_ns` was set */

    /* The result of the request, until the sender handles it. Protected by producer->lock. */
    int response_rc;
    struct conn_response *response; /* owned */
};

/** Returns true if there are uncommitted batches whose result only the leader knows. */
bool replicated_ack_is_in_doubt(const struct partition_writer *writer);

/**
 * Checks that the writer may append to its replicated log now. Returns 0, APPEND_FENCED,
 * NOT_ENOUGH_REPLICAS, or LEADER_NOT_AVAILABLE without a lease or with batches in doubt.
 */
int replicated_ack_check_append(struct partition_writer *writer, int64_t now_ns);

/** Records the direct append of a queued batch, which keeps its bytes until it is committed. */
void replicated_ack_add(struct producer_batch *batch, const struct append_result *result);

/** Records that the control page will not show the outcome of the uncommitted batches, if any. */
void replicated_ack_doubt(struct partition_writer *writer);

/** Returns the offset up to which the writer must flush its uncommitted batches, or 0. */
int64_t replicated_ack_flush_target(const struct partition_writer *writer);

/**
 * Completes the batches that are committed, and resolves those in doubt. Returns when to continue.
 * Thread: the sender, or one of the flush pool. Blocks: occasionally, for the local busd.
 */
int64_t replicated_ack_advance(struct partition_writer *writer, int64_t now_ns);

/** Sets and returns the error for an uncommitted batch whose delivery.timeout.ms has expired. */
int replicated_ack_timeout_error(const struct partition_writer *writer);

/** Cancels the ResolveAppends request, if one is in flight. */
void replicated_ack_cancel(struct partition_writer *writer);

#endif
