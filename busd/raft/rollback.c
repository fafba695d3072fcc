/* SPDX-License-Identifier: Apache-2.0
 * Finds a broker that was rolled back to an earlier state: a snapshot of its virtual machine, an
 * image of its disk, or a copy of its data directory. Raft is not safe with such a member.
 *
 * Each broker has two counters that nothing else can lower. The others repeat to it the highest
 * values that they have heard, and it stops if one is above its own.
 *
 * - The revision of the metadata log rises with each write that Raft relies on. The others store
 *   what they have heard, so that a restart of all brokers hides nothing.
 * - The round finds a process that was resumed with its memory, even if the metadata has not
 *   changed. It rises when another broker has repeated it, so unlike a clock it cannot catch up
 *   while the broker is cut off.
 *
 * Raft stops at once. busd exits when another broker has stored the cause for its health report.
 *
 * See docs/design/cluster.md.
 */
#include "base/trace.h"
#include "raft/quorum_internal.h"

#include <inttypes.h>

/* What was heard usually reaches the disk with the next entry or commit index. */
enum { SAVE_DELAY_MS = 200 };

/** Returns the position of a node in log->peers, or log->peer_count. */
static size_t
find_position(const struct metadata_log *log, int32_t node)
{
    size_t i = 0;
    while (i < log->peer_count && log->peers[i].node != node)
        i++;
    return i;
}

/** Returns what was heard from the broker with these ids, or a record with nothing. */
static struct peer_revision
get_known(const struct quorum *q, int32_t node, int64_t raft_id)
{
    const struct metadata_log *log = &q->raft.log;
    size_t i = find_position(log, node);
    return i < log->peer_count && log->peers[i].raft_id == raft_id
               ? log->peers[i]
               : (struct peer_revision){.node = node, .raft_id = raft_id};
}

/** Records what was heard. If the table is full, it takes the place of a former member. */
static void
set_known(struct quorum *q, struct peer_revision known)
{
    struct metadata_log *log = &q->raft.log;
    struct peer_revision old = get_known(q, known.node, known.raft_id);
    if (known.revision == old.revision && known.rollback == old.rollback)
        return;

    size_t i = find_position(log, known.node);
    for (size_t j = 0; i == QUORUM_NODES_MAX && j < log->peer_count; j++)
        if (!quorum_find_peer(q, log->peers[j].node))
            i = j;
    if (i == QUORUM_NODES_MAX)
        return;

    log->peer_count += i == log->peer_count;
    log->peers[i] = known;
    log->has_unsaved = true;
    /* A broker that has stopped waits for this write before it exits. */
    if (known.rollback != ROLLBACK_NONE)
        q->save_revisions_ms = q->now_ms;
}

void
rollback_fill_heartbeat(
    const struct quorum *q, const struct quorum_peer *peer, struct peer_heartbeat *out)
{
    const struct metadata_log *log = &q->raft.log;
    size_t position = find_position(log, peer->node);
    out->revision = log->state.revision;
    out->round = q->round;
    out->rollback = (int8_t)log->rollback;
    out->echo_round = peer->last.round;

    if (position < log->peer_count) {
        out->echo_raft_id = log->peers[position].raft_id;
        out->echo_revision = log->peers[position].revision;
        /* The peer exits when it sees its rollback echoed, so echo it only once it is stored. */
        out->echo_rollback =
            (int8_t)(log->has_unsaved ? ROLLBACK_NONE : log->peers[position].rollback);
    }

    /* Pass a known rollback on, for the brokers that were down when it was found. */
    for (const struct quorum_node *at = q->view.nodes; at < q->view.nodes + q->view.node_count;
         at++)
        if (get_known(q, at->node, at->raft_id).rollback == ROLLBACK_OWN)
            out->rolled_back_raft_id = at->raft_id;
}

/* Compares this broker's counters with what another broker has heard from it. */
static void
check_self(struct quorum *q, int32_t node, const struct peer_heartbeat *in)
{
    struct metadata_log *log = &q->raft.log;
    bool is_same_run = in->echo_incarnation == q->options.incarnation;
    if (in->echo_raft_id == q->options.raft_id && in->echo_revision > log->state.revision) {
        trace(TRACE_ERROR,
            "this broker's metadata log has revision %" PRId64 ", but broker %" PRId32
            " has seen it with revision %" PRId64,
            log->state.revision, node, in->echo_revision);
        metadata_log_set_rollback(log, ROLLBACK_OWN);
    } else if (is_same_run && in->echo_round > q->round) {
        trace(TRACE_ERROR, "broker %" PRId32 " has heartbeats that this process has not sent yet",
            node);
        metadata_log_set_rollback(log, ROLLBACK_OWN);
    } else if (is_same_run && in->echo_round == q->round) {
        q->round++;
    }
}

/**
 * Records the sender's counters, and returns whether it seems to be rolled back. It can also seem
 * so because its messages were reordered. Its next heartbeat corrects that, and only the sender
 * itself decides to stop.
 */
static enum rollback
check_sender(struct quorum *q, const struct quorum_peer *peer, const struct peer_heartbeat *in)
{
    struct peer_revision known = get_known(q, peer->node, in->raft_id);
    bool is_behind = in->revision < known.revision ||
                     (in->incarnation == peer->last.incarnation && in->round < peer->last.round);
    if (in->rollback == ROLLBACK_OTHER)
        known.rollback = ROLLBACK_OTHER;
    else if (in->rollback == ROLLBACK_OWN || is_behind)
        known.rollback = ROLLBACK_OWN;
    else
        known.rollback = ROLLBACK_NONE;

    if (in->revision > known.revision)
        known.revision = in->revision;
    set_known(q, known);
    return known.rollback;
}

bool
rollback_check_heartbeat(
    struct quorum *q, const struct quorum_peer *peer, const struct peer_heartbeat *in)
{
    if (q->raft.log.rollback == ROLLBACK_NONE)
        check_self(q, peer->node, in);
    else if (in->echo_rollback == (int8_t)q->raft.log.rollback)
        q->reported_rollback = q->raft.log.rollback;
    return check_sender(q, peer, in) == ROLLBACK_NONE && q->raft.log.rollback == ROLLBACK_NONE;
}

bool
rollback_trusts(const struct quorum *q, const struct quorum_peer *peer)
{
    return q->raft.log.rollback == ROLLBACK_NONE && peer->last.incarnation != 0 &&
           get_known(q, peer->node, peer->last.raft_id).rollback == ROLLBACK_NONE;
}

bool
rollback_check_raft(struct quorum *q, const struct quorum_peer *peer, const struct peer_raft *in)
{
    struct peer_revision known = get_known(q, peer->node, in->raft_id);
    if (!rollback_trusts(q, peer) || in->revision < known.revision)
        return false;

    /* Record the revision before Raft sees the message. If it is an acknowledgement that commits an
     * entry, the revision is then stored in the same write as the commit index. */
    known.revision = in->revision;
    set_known(q, known);
    return true;
}

int
rollback_tick(struct quorum *q)
{
    struct metadata_log *log = &q->raft.log;
    bool must_stop = log->rollback != ROLLBACK_NONE;
    if (must_stop) {
        raft_node_stop(&q->raft);
        q->lease_start = (struct lease_time){0};
    }

    /* A rollback is saved at once, and new revisions after SAVE_DELAY_MS. That delay starts again
     * as long as there is nothing to save. */
    bool is_due = must_stop || (q->raft.is_running && q->now_ms >= q->save_revisions_ms);
    if (is_due || !log->has_unsaved)
        q->save_revisions_ms = q->now_ms + SAVE_DELAY_MS;

    /* A broker that has just joined (term 0) has no stored state to which revisions could be
     * added. */
    if (!is_due || !log->has_unsaved || log->state.term == 0)
        return 0;

    /* If the last write has failed, the state in memory may differ from the stored one. A stopped
     * Raft node must save only the rollback, so read the stored state first. */
    int rc = must_stop ? metadata_log_load(log) : 0;
    return rc < 0 ? rc : metadata_log_write(log, &log->state, NULL, 0, NULL);
}

enum broker_fault
rollback_fault_of(const struct quorum *q, const struct quorum_node *node)
{
    enum rollback rollback = get_known(q, node->node, node->raft_id).rollback;
    /* This broker may have been down when that node stopped, so the others' reports count too. */
    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++)
        if (peer->last.rolled_back_raft_id == node->raft_id && heartbeat_is_present(q, peer->node))
            rollback = ROLLBACK_OWN;

    /* A broker that is present has passed the check since, so it was a false alarm. */
    if (rollback == ROLLBACK_NONE || heartbeat_is_present(q, node->node))
        return FAULT_NONE;
    return rollback == ROLLBACK_OWN ? FAULT_ROLLED_BACK : FAULT_DIVERGED;
}
