/* SPDX-License-Identifier: Apache-2.0
 * The repair of corruption that the scrubber has found: asks the other replicas in turn for the
 * batches, and answers their requests.
 *
 * If a copy cannot be written in place, as after compaction, a leader hands over to the replica
 * that has it. A follower is copied again, but only from a leader that has just verified its log.
 * If every replica answers that it lacks a range, the leader lets its followers pass that range.
 *
 * A *round* requests one offset from each replica, in the order of the assignment. A new round
 * starts when a part of the range has been repaired, or has turned out to be lost. A replica that
 * gives no answer counts as one that may have the records.
 *
 * The NextOffset of a response says where the sender's records resume: at the requested offset if
 * it has that batch, at a later one if it lacks those in between, and at INT64_MAX if its log ends
 * before the request. It is -1 if the sender does not know. See docs/design/replication.md.
 */
#include "replication/scrub/repair.h"

#include "base/array.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "record/batch_header.h"
#include "replication/component.h"
#include "replication/leader.h"
#include "replication/replica_state.h"
#include "replication/roles.h"
#include "replication/scrub/scrub.h"
#include "storage/log/transactions.h"
#include "transport/transport.h"

#include <inttypes.h>
#include <stdlib.h>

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

/* Returns the NextOffset of a response for `offset`, at which a read has found no batch. */
static int64_t
find_next_offset(struct log *log, int64_t offset, int read_rc, const struct log_slice *slice)
{
    struct log_bounds bounds;
    if (read_rc == -BUS_ERR_CORRUPT_MESSAGE && slice->next_offset > offset)
        return slice->next_offset;

    if (log_bounds(log, &bounds) < 0)
        return -1;
    if (offset >= bounds.end_offset)
        return INT64_MAX;
    return offset < bounds.start_offset ? bounds.start_offset : -1;
}

/*
 * Appends batches to r->records, up to the first that reaches the end of the request. They need not
 * be below the high watermark, which may be waiting for this repair. Returns the NextOffset of the
 * response.
 */
static int64_t
read_range(struct replica *replica, const struct peer_repair_request *request, size_t bytes_max)
{
    struct buf *records = &replica->owner->records;
    struct log_read_options options = {
        .offset = request->offset, .isolation = LOG_READ_END, .at_least_one = true};
    struct batch_header first;

    while (options.offset < request->end_offset && records->length < bytes_max) {
        struct log_slice slice;
        options.max_bytes = bytes_max - records->length;
        int rc = log_read(replica->log->log, &options, &slice);
        bool is_copied =
            rc == LOG_READ_OK && slice.bytes > 0 && log_slice_copy(&slice, records) == 0;
        options.offset = slice.next_offset;
        options.at_least_one = false;
        log_slice_release(&slice);

        if (records->length == 0)
            return find_next_offset(replica->log->log, request->offset, rc, &slice);
        if (!is_copied)
            break;
    }

    /* A placeholder is sent like any batch, but means that this replica lacks the records too. */
    if (batch_header_read(records->data, records->length, &first) != BATCH_OK)
        return -1;
    return batch_is_placeholder(&first) && first.base_offset <= request->offset
               ? batch_next_offset(&first)
               : request->offset;
}

/*
 * Adds the log's open transactions to a response. After an error it adds none, and the leader
 * repeats its request. The caller frees response->open_txns.
 */
static void
add_open_txns(struct log *log, struct peer_repair_response *response)
{
    struct txn_summary summary;
    size_t count = 0, capacity = 0;
    int rc = log_summarize_txns(log, &summary);
    const struct open_txn *txn = open_txns_first(&summary.open);
    struct peer_repair_response_open_txn *found = nullptr;
    for (; txn && ARRAY_RESERVE(found, capacity, count + 1); txn = open_txns_next(txn))
        found[count++] = (struct peer_repair_response_open_txn){
            .producer_id = txn->producer_id, .first_offset = txn->first_offset};

    response->open_txns = found;
    if (rc == 0 && !txn) {
        response->log_end_offset = summary.end_offset;
        response->open_txns_count = (int32_t)count;
        response->has_unknown_txns = summary.is_incomplete;
    }
    open_txns_clear(&summary.open);
}

void
repair_on_request(
    struct replication *r, struct replication_peer *peer, const struct peer_repair_request *request)
{
    struct replica *replica = replication_find(r, &request->topic_id, request->partition);
    struct peer_repair_response response = {.request_id = request->request_id, .next_offset = -1};
    buf_clear(&r->records);

    /* Serve only a replica in the same leader epoch. Both logs are then prefixes of the same
     * leader's, so equal offsets hold the same records. */
    if (replica && repair_is_possible(replica) && replica->leader_epoch == request->leader_epoch) {
        /* A range of a compacted log cannot be repaired in parts, so send as much as is allowed,
         * even on a slow link. */
        size_t bytes_max =
            log_options(replica->log->log)->cleanup.compact
                ? RESPONSE_BYTES_MAX
                : transport_turn_bytes(r->transport, peer->inbound, RESPONSE_BYTES_MAX);
        response.next_offset = read_range(replica, request, bytes_max);

        if (request->wants_scrub)
            scrub_request_pass(replica);
        response.is_intact = scrub_is_intact(replica);

        /* If the range is lost, the leader needs the open transactions to rebuild its markers. */
        if (peer->node == replica->leader)
            add_open_txns(replica->log->log, &response);
    }

    response.records = (struct bytes){.data = r->records.data, .len = (int32_t)r->records.length};
    transport_send(r->transport, peer->inbound, PEER_REPAIR_RESPONSE, &response);
    free(response.open_txns);
}

/* ---- repairing the local replica ------------------------------------------------------------- */

/* Begins to ask all replicas for the batches from `offset` on. */
static void
start_round(struct repair *repair, int64_t offset)
{
    repair->offset = offset;
    repair->lost_end_offset = repair->corruption.end_offset;
    repair->source = 0;
}

void
repair_start(struct replication *r, const struct log_corruption *corruption)
{
    r->scrubber.repair = (struct repair){.corruption = *corruption,
        .first_offset = corruption->start.offset,
        .source_node = -1,
        .successor = -1,
        .reason = "no other replica has them"};
    start_round(&r->scrubber.repair, corruption->start.offset);
}

static void
trace_repair(
    const struct scrubber *s, enum trace_level level, const char *status, const char *detail)
{
    trace(level, "topic %s partition %d: offsets %" PRId64 " to %" PRId64 " %s%s",
        s->replica->topic->name, s->replica->index, s->repair.first_offset,
        s->repair.corruption.end_offset - 1, status, detail);
}

/* Returns true if a follower may leave the ISR in order to be copied again. */
static bool
may_leave_isr(const struct replica *replica, const struct repair *repair)
{
    const struct partition_info *p = replica_partition(replica);
    int32_t self = replica->owner->image->local_node;
    int others = p->isr_count - nodes_contain(p->isr, p->isr_count, self);
    /* The remaining ISR must be able to commit. If it has all other replicas and still cannot,
     * waiting would not help. */
    return repair->has_intact_source &&
           (others >= image_min_isr(replica->topic, p) || others == p->replica_count - 1);
}

/*
 * Ends a repair that has failed in place. A follower leaves the ISR to be copied again, if it may.
 * A leader hands over to a replica that has the range, if there is one.
 *
 * The leader does not wait until the ISR could do without it, because the replica that would
 * enlarge the ISR may be waiting for this very range. It stays in sync after the handover.
 */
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

    if (s->repair.successor >= 0 && s->repair.successor != replica->isr.requested_leader) {
        trace_repair(s, TRACE_WARNING, "cannot be repaired in place",
            "; handing the leadership over to a replica that has them");
        isr_request_handover(&replica->isr, s->repair.successor);
        task_wake(&replica->task);
        replica->health.backoff_ms = 0; /* as a follower, it can soon be copied again */
    }

    scrub_end_repair(r, true);
    if (leaves) {
        replica->health.backoff_ms = 0;
        replica->health.wants_copy = true;
        role_report_loss(replica);
    }
}

static int32_t
current_source(const struct scrubber *s)
{
    const struct partition_info *p = replica_partition(s->replica);
    return s->repair.source < p->replica_count ? p->replicas[s->repair.source] : -1;
}

/* Returns the peer of a broker that is expected to answer, or NULL. */
static struct replication_peer *
find_live_peer(struct replication *r, int32_t node)
{
    const struct node_info *info = image_find_node(r->image, node);
    struct replication_peer *peer = replication_find_peer(r, node);
    return info && !info->is_fenced && peer && peer->outbound ? peer : NULL;
}

static void
send_request(struct replication *r, const struct replication_peer *peer)
{
    struct replica *replica = r->scrubber.replica;
    struct repair *repair = &r->scrubber.repair;
    const struct peer_repair_request request = {.request_id = ++r->last_fetch_id,
        .topic_id = replica->topic->id,
        .partition = replica->index,
        .leader_epoch = replica->leader_epoch,
        .offset = repair->offset,
        .end_offset = repair->corruption.end_offset,
        .wants_scrub = replica->health.has_mismatch && peer->node == replica->leader};
    repair->request_id = request.request_id;
    repair->due_ms = replication_now_ms(r) + RESPONSE_TIMEOUT_MS;
    transport_send(r->transport, peer->outbound, PEER_REPAIR_REQUEST, &request);
}

/* Moves on from the current source, which has no record below `next_offset`; -1 if unknown. */
static void
pass_source(struct scrubber *s, int64_t next_offset)
{
    struct repair *repair = &s->repair;
    /* Remember the first replica that has the records, or may have them. */
    if (next_offset <= repair->offset && repair->source_node < 0) {
        repair->source_node = current_source(s);
        if (next_offset < 0)
            repair->reason = "a replica that may have them is not available";
    }

    repair->lost_end_offset = min_i64(repair->lost_end_offset, next_offset);
    repair->request_id = 0;
    repair->source++;
}

/* Sends a request to the next replica that can answer. Returns false if none is left. */
static bool
request_from_next_source(struct replication *r)
{
    struct scrubber *s = &r->scrubber;
    for (int32_t node; (node = current_source(s)) >= 0;) {
        const struct replication_peer *peer = find_live_peer(r, node);
        if (peer) {
            send_request(r, peer);
            return true;
        }

        /* A broker that is down may have the records, unless the operator has given it up. */
        bool has_none = node == r->image->local_node || image_find_node(r->image, node)->is_lost;
        pass_source(s, has_none ? INT64_MAX : -1);
    }
    return false;
}

void
repair_run(struct replication *r)
{
    struct replica *replica = r->scrubber.replica;
    struct repair *repair = &r->scrubber.repair;
    struct log_bounds bounds;

    /* Wait for the response, or for a busy log, unless the source has become unreachable. */
    if (replication_now_ms(r) < repair->due_ms && find_live_peer(r, current_source(&r->scrubber))) {
        task_set_deadline(&r->scrubber.task, repair->due_ms);
        return;
    }

    if (log_bounds(replica->log->log, &bounds) < 0) {
        scrub_abort(replica);
        return;
    }

    if (repair->corruption.end_offset <= bounds.start_offset) {
        /* The corrupt records have been deleted meanwhile, so the scan continues after them. */
        repair->corruption.start.offset = repair->corruption.end_offset;
        repair->corruption.start.position = repair->corruption.end_position;
        scrub_end_repair(r, false);
        return;
    }

    /* A request that is still pending has timed out, or has lost its connection. */
    if (repair->request_id != 0)
        pass_source(&r->scrubber, -1);

    /* If only the start of the range has been deleted, request just the records that remain. */
    if (repair->offset < bounds.start_offset)
        start_round(repair, bounds.start_offset);

    /* The body runs when a round has ended without a repair. If every replica has said that it
     * lacks the first offsets, those are lost. A later part of the range may still exist elsewhere,
     * and gets a round of its own. */
    while (!request_from_next_source(r)) {
        bool is_lost = repair->lost_end_offset > repair->offset;
        if (is_lost && replica->role == REPLICA_LEADING)
            leader_skip_range(replica, repair->offset, repair->lost_end_offset);
        if (!is_lost || repair->lost_end_offset == repair->corruption.end_offset) {
            give_up(r);
            return;
        }
        start_round(repair, repair->lost_end_offset);
    }
}

/*
 * Records that `node` has batches which cannot be written here. A follower that is corrupt too
 * would hand the partition back, which is worthwhile only while another follower waits for the
 * batches.
 */
static void
record_source(struct scrubber *s, int32_t node)
{
    const struct replica *replica = s->replica;
    const struct partition_info *p = replica_partition(replica);
    int index = replica->role == REPLICA_LEADING ? isr_find_follower(&replica->isr, node) : -1;
    s->repair.source_node = node;
    if (index >= 0 && nodes_contain(p->isr, p->isr_count, node) &&
        (!replica->isr.followers[index].report.is_corrupt ||
            (s->repair.successor < 0 && leader_is_blocked(replica))))
        s->repair.successor = node;
}

/* Returns the open stream of a leader to a follower, or NULL. */
static struct replica_stream *
find_stream(struct replica *replica, int32_t node)
{
    int index = replica->role == REPLICA_LEADING ? isr_find_follower(&replica->isr, node) : -1;
    return index >= 0 && replica->streams[index].peer ? &replica->streams[index] : NULL;
}

/* Keeps a follower's open transactions, which decide the markers that replace a lost range. */
static void
store_open_txns(struct replica_stream *stream, const struct peer_repair_response *response)
{
    struct txn_summary *txns = &stream->txns;
    int64_t previous = -1;
    open_txns_clear(&txns->open);
    txns->end_offset = response->log_end_offset;
    txns->is_incomplete = response->has_unknown_txns;

    for (int32_t i = 0; i < response->open_txns_count; i++) {
        const struct open_txn txn = {.producer_id = response->open_txns[i].producer_id,
            .first_offset = response->open_txns[i].first_offset};
        /* An end offset of -1 keeps the search for markers from using an incomplete list. */
        bool is_valid = txn.first_offset > previous && txn.first_offset < txns->end_offset;
        if (!is_valid || open_txns_add(&txns->open, &txn) < 0)
            txns->end_offset = -1;
        previous = max_i64(previous, txn.first_offset);
    }
}

/* Returns the NextOffset of a response without usable batches, or -1 if that proves nothing. */
static int64_t
check_next_offset(const struct scrubber *s, int32_t node, int64_t next_offset)
{
    const struct replica *replica = s->replica;
    if (next_offset != INT64_MAX || replica->role != REPLICA_LEADING)
        return next_offset;

    /* The follower's log ends before the range. But batches that were sent before they became
     * corrupt may still be on their way, so that counts only if the stream has not passed it. */
    const struct replica_stream *stream = find_stream(s->replica, node);
    return stream && stream->next_offset <= s->repair.offset ? next_offset : -1;
}

/** Takes the next step after log_repair() has returned `rc` for the response of `source`. */
static void
continue_repair(
    struct replication *r, int32_t source, const struct peer_repair_response *response, int rc)
{
    struct scrubber *s = &r->scrubber;
    struct repair *repair = &s->repair;
    struct replica *replica = s->replica;

    if (rc == LOG_REPAIRED || rc == LOG_REPAIR_OBSOLETE) {
        leader_unblock(replica);
        scrub_end_repair(r, false);
    } else if (rc == LOG_REPAIR_PARTIAL) {
        /* A replica that lacked the first batch may have the next. */
        repair->source_node = repair->successor = -1;
        start_round(repair, repair->corruption.start.offset);
    } else if (rc == LOG_REPAIR_MISMATCH) {
        /* The source has the records in another form, as after compaction. Unless the batches of
         * another replica fit, give_up() arranges for a new copy of the log. */
        record_source(s, source);
        replica->health.has_mismatch = true;
        repair->reason = "the other replicas store them differently";
        repair->has_intact_source |= response->is_intact && source == replica->leader;
        pass_source(s, response->next_offset);
    } else if (rc == -BUS_ERR_CORRUPT_MESSAGE) {
        /* The response has no valid batch. */
        pass_source(s, check_next_offset(s, source, response->next_offset));
    } else if (rc < 0) {
        /* The fault is local, so the source can still take over as the leader. */
        role_trace_error(replica, "repair the replica");
        record_source(s, source);
        repair->reason = "the segment cannot be written";
        pass_source(s, response->next_offset);
    }
}

void
repair_on_response(struct replication *r, struct replication_peer *peer,
    const struct peer_repair_response *response)
{
    struct scrubber *s = &r->scrubber;
    struct repair *repair = &s->repair;
    struct replica *replica = s->replica;
    if (repair->request_id == 0 || repair->request_id != response->request_id ||
        !repair_is_possible(replica))
        return;

    struct replica_stream *stream = find_stream(replica, peer->node);
    if (stream)
        store_open_txns(stream, response);

    size_t n = response->records.len > 0 ? (size_t)response->records.len : 0;
    int rc = log_repair(replica->log->log, &repair->corruption, response->records.data, n);
    repair->request_id = 0;
    /* If the log is busy, the batches are dropped, and requested from the same source again. */
    repair->due_ms = rc == LOG_REPAIR_BUSY ? replication_now_ms(r) + LOG_RETRY_MS : 0;
    task_wake(&s->task);

    /* If the source lacks the records too, then what was written is its placeholder. */
    if (rc == LOG_REPAIRED && response->next_offset > repair->offset)
        trace_repair(s, TRACE_WARNING, "were corrupt on all replicas", "; consumers now skip them");
    else if (rc == LOG_REPAIRED)
        trace_repair(s, TRACE_WARNING, "were corrupt, and have been repaired from another replica",
            "; check the disk");

    continue_repair(r, peer->node, response, rc);
}
