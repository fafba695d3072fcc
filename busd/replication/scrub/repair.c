/* SPDX-License-Identifier: Apache-2.0
 * The repair of corruption that the scrubber has found: asks the other replicas in turn for the
 * batches, and answers their requests. If a copy does not fit, as after compaction, the whole
 * replica is copied again, but only from a leader that has just verified its log.
 */
#include "replication/scrub/repair.h"

#include "base/err.h"
#include "base/trace.h"
#include "replication/component.h"
#include "replication/replica_state.h"
#include "replication/roles.h"
#include "replication/scrub/scrub.h"
#include "transport/transport.h"

#include <inttypes.h>

enum {
    RESPONSE_BYTES_MAX = 1 << 20, /* unless one batch is larger */
    RESPONSE_TIMEOUT_MS = 10000,
};

bool
repair_is_possible(const struct replica *replica)
{
    if (replica->truncation != TRUNCATION_NONE)
        return false;
    return role_is(replica, REPLICA_LEADING) ||
           (role_is(replica, REPLICA_FOLLOWING) && replica->fetcher.was_accepted);
}

/* ---- serving other replicas ------------------------------------------------------------------ */

/* Appends visible batches to r->records, up to the first that reaches the end of the request. */
static void
read_range(struct replica *replica, const struct peer_repair_request *request)
{
    struct buf *records = &replica->owner->records;
    struct log_read_options options = {.offset = request->offset, .at_least_one = true};
    while (options.offset < request->end_offset && records->length < RESPONSE_BYTES_MAX) {
        struct log_slice slice;
        options.max_bytes = RESPONSE_BYTES_MAX - records->length;
        bool is_copied = log_read(replica->log->log, &options, &slice) == LOG_READ_OK &&
                         slice.bytes > 0 && log_slice_copy(&slice, records) == 0;
        options.offset = slice.next_offset;
        options.at_least_one = false;
        log_slice_release(&slice);
        if (!is_copied)
            return;
    }
}

void
repair_on_request(
    struct replication *r, struct replication_peer *peer, const struct peer_repair_request *request)
{
    struct replica *replica = replication_find(r, &request->topic_id, request->partition);
    struct peer_repair_response response = {.request_id = request->request_id};
    buf_clear(&r->records);
    /* In one epoch, both logs are prefixes of the same leader's. */
    if (replica && repair_is_possible(replica) && replica->leader_epoch == request->leader_epoch) {
        read_range(replica, request);
        if (request->wants_scrub)
            scrub_request_pass(replica);
        response.is_intact = scrub_is_intact(replica);
    }
    response.records = (struct bytes){.data = r->records.data, .len = (int32_t)r->records.length};
    transport_send(r->transport, peer->inbound, PEER_REPAIR_RESPONSE, &response);
}

/* ---- repairing the local replica ------------------------------------------------------------- */

void
repair_start(struct replication *r, const struct log_corruption *corruption)
{
    r->scrubber.repair = (struct repair){.corruption = *corruption,
        .first_offset = corruption->start.offset,
        .reason = "no other replica has them"};
}

static void
trace_repair(
    const struct scrubber *s, enum trace_level level, const char *status, const char *detail)
{
    trace(level, "topic %s partition %d: offsets %" PRId64 " to %" PRId64 " %s%s",
        s->replica->topic->name, s->replica->index, s->repair.first_offset,
        s->repair.corruption.end_offset - 1, status, detail);
}

/*
 * Returns true if the replica may leave the ISR in order to be copied again. A leader first makes
 * way for another one, and then asks again as a follower.
 */
static bool
may_leave_isr(const struct replica *replica, const struct repair *repair)
{
    const struct partition_info *p = replica_partition(replica);
    int32_t self = replica->owner->image->local_node;
    int others = p->isr_count - nodes_contain(p->isr, p->isr_count, self);
    return repair->has_intact_source &&
           (others >= image_min_isr(replica->topic, p) || others == p->replica_count - 1);
}

static void
give_up(struct replication *r)
{
    struct scrubber *s = &r->scrubber;
    struct replica *replica = s->replica;
    bool leaves = may_leave_isr(replica, &s->repair);
    if (leaves)
        trace_repair(s, TRACE_WARNING, "are corrupt, and the other replicas store them differently",
            "; leaving the ISR in order to copy the replica again");
    else if (!scrub_has_failed_at(replica, s->repair.corruption.start.offset))
        trace_repair(s, TRACE_ERROR, "are corrupt, and cannot be repaired yet: ", s->repair.reason);
    if (leaves)
        replica->health.backoff_ms = 0; /* before it is the preferred leader again */
    scrub_end_repair(r, true);
    if (leaves) {
        replica->health.wants_copy = replica->role == REPLICA_FOLLOWING;
        role_report_loss(replica);
    }
}

/* Sends the request to the replica at repair.source. Returns false if that cannot be asked. */
static bool
send_request(struct replication *r, int64_t start_offset)
{
    struct replica *replica = r->scrubber.replica;
    struct repair *repair = &r->scrubber.repair;
    struct replication_peer *peer =
        replication_find_peer(r, replica_partition(replica)->replicas[repair->source]);
    if (!peer || !peer->outbound)
        return false;
    int64_t offset = repair->corruption.start.offset;
    const struct peer_repair_request request = {.request_id = ++r->last_fetch_id,
        .topic_id = replica->topic->id,
        .partition = replica->index,
        .leader_epoch = replica->leader_epoch,
        .offset = offset > start_offset ? offset : start_offset,
        .end_offset = repair->corruption.end_offset,
        .wants_scrub = replica->health.has_mismatch &&
                       (replica->role == REPLICA_LEADING || peer->node == replica->leader)};
    repair->request_id = request.request_id;
    repair->due_ms = replication_now_ms(r) + RESPONSE_TIMEOUT_MS;
    transport_send(r->transport, peer->outbound, PEER_REPAIR_REQUEST, &request);
    return true;
}

void
repair_run(struct replication *r)
{
    struct replica *replica = r->scrubber.replica;
    struct repair *repair = &r->scrubber.repair;
    struct log_bounds bounds;
    if (replication_now_ms(r) < repair->due_ms) {
        task_set_deadline(&r->scrubber.task, repair->due_ms);
        return;
    }
    if (log_bounds(replica->log->log, &bounds) < 0) {
        scrub_abort(replica);
        return;
    }
    if (repair->corruption.end_offset <=
        bounds.start_offset) { /* those records have been deleted */
        repair->corruption.start.offset = repair->corruption.end_offset;
        repair->corruption.start.position = repair->corruption.end_position;
        scrub_end_repair(r, false);
        return;
    }
    if (repair->request_id != 0) /* it has timed out */
        repair->source++;
    for (; repair->source < replica_partition(replica)->replica_count; repair->source++)
        if (send_request(r, bounds.start_offset))
            return;
    give_up(r);
}

static void
record_mismatch(struct scrubber *s, int32_t node, bool is_intact)
{
    struct replica *replica = s->replica;
    const struct partition_info *p = replica_partition(replica);
    replica->health.has_mismatch = true;
    s->repair.reason = "the other replicas store them differently";
    s->repair.has_intact_source |=
        is_intact && (replica->role == REPLICA_LEADING ? nodes_contain(p->isr, p->isr_count, node)
                                                       : node == replica->leader);
}

void
repair_on_response(struct replication *r, struct replication_peer *peer,
    const struct peer_repair_response *response)
{
    struct scrubber *s = &r->scrubber;
    struct repair *repair = &s->repair;
    if (repair->request_id == 0 || repair->request_id != response->request_id ||
        !repair_is_possible(s->replica))
        return;
    size_t n = response->records.len > 0 ? (size_t)response->records.len : 0;
    int rc = log_repair(s->replica->log->log, &repair->corruption, response->records.data, n);
    repair->request_id = 0;
    repair->due_ms = rc == LOG_REPAIR_BUSY ? replication_now_ms(r) + LOG_RETRY_MS : 0;
    task_wake(&s->task);
    if (rc == LOG_REPAIRED)
        trace_repair(s, TRACE_WARNING, "were corrupt, and have been repaired from another replica",
            "; check the disk");
    if (rc == LOG_REPAIRED || rc == LOG_REPAIR_OBSOLETE) {
        scrub_end_repair(r, false);
    } else if (rc == LOG_REPAIR_PARTIAL) {
        repair->source = 0; /* a replica that lacked the first batch may have the next */
    } else if (rc == LOG_REPAIR_MISMATCH) {
        record_mismatch(s, peer->node, response->is_intact);
        repair->source++;
    } else if (rc == -BUS_ERR_CORRUPT_MESSAGE) {
        repair->source++;
    } else if (rc < 0) {
        role_trace_error(s->replica, "repair the replica");
        repair->reason = "the segment cannot be written";
        give_up(r);
    }
}
