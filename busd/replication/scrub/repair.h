/* SPDX-License-Identifier: Apache-2.0
 * The repair of a corrupt range with batches from the other replicas.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_SCRUB_REPAIR_H
#define REPLICATION_SCRUB_REPAIR_H

#include "storage/recovery/repair.h"

struct peer_repair_request;
struct peer_repair_response;
struct replica;
struct replication;
struct replication_peer;

/** The attempt to repair one range. */
struct repair {
    struct log_corruption corruption; /* what is left */
    int64_t first_offset;
    int64_t offset;          /* requested; past the start of the corruption if that is lost */
    int64_t lost_end_offset; /* the replicas asked so far have no record from `offset` to here */
    int32_t source_node;     /* one of them has the records, or may have them; else -1 */
    int32_t successor;       /* one of them has the records, and can lead; else -1 */
    int source;              /* the index, among the replicas, of the one that is asked */
    int64_t request_id;      /* 0 if no request is pending */
    int64_t due_ms;          /* the timeout of that request, or the time of the next */
    const char *reason;      /* why it has not succeeded; static */
    bool has_intact_source;  /* the whole replica could be copied again */
};

/** Returns true if the replica may exchange batches: its log is a prefix of the leader's. */
bool repair_is_possible(const struct replica *replica);

/** Begins to repair the scrubber's replica. */
void repair_start(struct replication *r, const struct log_corruption *corruption);

/** Sends the next request of the current repair if it is due, or ends the repair. */
void repair_run(struct replication *r);

/** Sends another replica the batches that it has asked for. Blocks: for the disk. */
void repair_on_request(struct replication *r, struct replication_peer *peer,
    const struct peer_repair_request *request);

/** Writes the batches of a response to the corrupt range. Blocks: for the disk. */
void repair_on_response(struct replication *r, struct replication_peer *peer,
    const struct peer_repair_response *response);

#endif
