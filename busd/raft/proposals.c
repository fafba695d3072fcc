/* SPDX-License-Identifier: Apache-2.0
 * Gets a broker's proposals into the log, each at most once and in order.
 *
 * The proposer sends its oldest pending proposals, one batch at a time, and repeats the batch until
 * it has seen them committed. Within a term, the leader recognizes repetitions by their sequence
 * numbers. In a later term, the proposer first waits for an entry of that term: a proposal that has
 * not been committed before it never will be.
 *
 * See docs/design/cluster.md.
 */
#include "base/array.h"
#include "base/err.h"
#include "base/list.h"
#include "raft/quorum_internal.h"

#include <stdlib.h>
#include <string.h>

enum { RESEND_MS = 250 };

struct quorum_item *
quorum_item_new(enum quorum_item_type type, const void *data, size_t size)
{
    /* A proposal has room for a message, so that reporting its failure cannot fail. */
    bool needs_room = type == QUORUM_PROPOSAL && size < ERR_TEXT_BYTES_MAX;
    struct quorum_item *item = malloc(sizeof *item + (needs_room ? ERR_TEXT_BYTES_MAX : size));
    if (!item)
        return NULL;

    *item = (struct quorum_item){.type = type, .deadline_ms = INT64_MAX, .size = size};
    if (size > 0)
        memcpy(item->data, data, size);
    return item;
}

void
quorum_propose(struct quorum *q, struct quorum_item *proposal)
{
    DL_APPEND(q->proposals, proposal);
}

/* ---- the leader ------------------------------------------------------------------------------ */

/** Returns what was accepted from a run of a broker in this term, or NULL if out of memory. */
static struct accepted_proposal *
find_accepted(struct quorum *q, int64_t incarnation)
{
    if (q->accepted_term != q->raft.log.state.term)
        q->accepted_count = 0;
    q->accepted_term = q->raft.log.state.term;

    for (size_t i = q->accepted_count; i-- > 0;)
        if (q->accepted[i].incarnation == incarnation)
            return &q->accepted[i];

    if (!ARRAY_RESERVE(q->accepted, q->accepted_capacity, q->accepted_count + 1))
        return NULL;
    q->accepted[q->accepted_count] = (struct accepted_proposal){incarnation, 0};
    return &q->accepted[q->accepted_count++];
}

int
proposals_accept(struct quorum *q, const struct peer_propose *message)
{
    /* Repetitions are recognized only within a term, so a message from another term is ignored. */
    if (!raft_node_can_submit(&q->raft) || message->term != q->raft.log.state.term)
        return 0;

    struct accepted_proposal *accepted = find_accepted(q, message->incarnation);
    if (!accepted)
        return -BUS_ERR_NO_MEMORY;

    struct log_entry entries[RAFT_BATCH_ENTRIES_MAX];
    size_t count = 0;
    for (int32_t i = 0; i < message->proposals_count && count < RAFT_BATCH_ENTRIES_MAX; i++) {
        const struct peer_propose_proposal *proposal = &message->proposals[i];
        if (proposal->sequence <= accepted->sequence || proposal->record.len <= 0)
            continue;
        accepted->sequence = proposal->sequence;
        entries[count++] = (struct log_entry){.type = LOG_ENTRY_RECORD,
            .incarnation = message->incarnation,
            .sequence = proposal->sequence,
            .data = proposal->record};
    }
    return count > 0 ? raft_node_submit(&q->raft, entries, count) : 0;
}

/* ---- the proposer ---------------------------------------------------------------------------- */

int
proposals_send(struct quorum *q)
{
    int64_t term = q->raft.log.state.term;
    /* Wait for an entry of the current term. Every proposal that an earlier leader has appended has
     * by then been delivered, or is lost and can safely be sent again. */
    if (!q->proposals || q->delivered_term != term)
        return 0;

    /* One batch is in flight at a time. Its message may have been dropped, so it is sent again
     * after RESEND_MS, or in a new term. Without a controller (-1), the proposals stay queued. */
    int32_t controller = heartbeat_controller(q);
    bool is_in_flight = q->proposals->sequence <= q->sent_sequence && q->sent_term == term;
    if (controller < 0 || (is_in_flight && q->now_ms < q->resend_ms))
        return 0;

    struct peer_propose_proposal batch[RAFT_BATCH_ENTRIES_MAX];
    struct peer_propose message = {
        .incarnation = q->options.incarnation, .term = term, .proposals = batch};
    size_t bytes = 0;
    for (struct quorum_item *item = q->proposals;
         item && message.proposals_count < RAFT_BATCH_ENTRIES_MAX && bytes < RAFT_BATCH_BYTES_MAX;
         item = item->next) {
        batch[message.proposals_count++] = (struct peer_propose_proposal){
            .sequence = item->sequence, .record = {item->data, (int32_t)item->size}};
        bytes += item->size;
        item->was_sent = true;
        q->sent_sequence = item->sequence;
    }
    q->sent_term = term;
    q->resend_ms = q->now_ms + RESEND_MS;

    int rc = 0;
    if (controller == q->options.node)
        rc = proposals_accept(q, &message);
    else
        q->options.send(q->options.context, controller, PEER_PROPOSE, &message);
    return rc < 0 ? rc : 1;
}

static void
drop(struct quorum *q, struct quorum_item *item)
{
    DL_DELETE(q->proposals, item);
    free(item);
}

void
proposals_settle(struct quorum *q, int64_t sequence)
{
    /* Proposals are delivered in order. If this one is not the first, it has expired or failed. */
    if (q->proposals && q->proposals->sequence == sequence)
        drop(q, q->proposals);
}

void
proposals_expire(struct quorum *q)
{
    for (struct quorum_item *item = q->proposals, *next; item; item = next) {
        next = item->next;
        if (item->deadline_ms <= q->real_ms)
            drop(q, item);
    }
}

void
proposals_fail(struct quorum *q, int rc, bool all)
{
    for (struct quorum_item *item; (item = q->proposals) && (all || item->was_sent);) {
        DL_DELETE(q->proposals, item);
        item->type = QUORUM_FAILURE;
        item->rc = rc;
        err_save((char *)item->data, ERR_TEXT_BYTES_MAX);
        q->options.deliver(q->options.context, item);
    }
}
