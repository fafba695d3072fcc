/* SPDX-License-Identifier: Apache-2.0
 * The consumer of a transformer: a member of the group of its stage (KIP-848). It does not watch
 * its own session, so only the coordinator keeps it from committing after it has been replaced.
 */
#ifndef SIM_CLUSTER_TRANSACTION_MEMBER_H
#define SIM_CLUSTER_TRANSACTION_MEMBER_H

#include "sim/cluster/transaction/producer.h"
#include "sim/cluster/transaction/reader.h"

/** Fetches the offset of the group of a stage with RequireStable. Idle when zeroed. */
struct offset_query {
    struct link link;
    int64_t min_offset; /* that was known to be committed when the request was sent */
};

/** Continues a query, and checks its result. Returns the offset at which to resume, or else -1. */
int64_t offset_query_step(struct offset_query *query, int stage);

struct stage_member {
    char id[MEMBER_ID_BYTES];
    int32_t epoch, session_ms;
    int64_t heartbeat_ms; /* when the next is due */
    bool is_assigned, is_owner;
    struct link link;
    struct offset_query query;
    struct sim_reader reader; /* its position is -1 until the query has returned */
};

/** Starts a member that is zeroed or stopped. */
void stage_member_start(struct stage_member *m, int stage);

/** Closes the connections, without leaving the group. */
void stage_member_stop(struct stage_member *m);

/** Sends heartbeats unless `is_silent`. Follows the assignment and reads unless `is_in_txn`. */
void stage_member_step(struct stage_member *m, bool is_in_txn, bool is_silent);

/** Moves the records that the member has read to `txn`. Returns the offset to commit for them. */
struct sim_txn_offset stage_member_take_inputs(struct stage_member *m, struct sim_txn *txn);

/** Makes the member continue at the committed offset. */
void stage_member_rewind(struct stage_member *m);

#endif
