/* SPDX-License-Identifier: Apache-2.0
 * What the controller decides by itself: which brokers are fenced, and which vote. It makes each
 * decision on a state that includes its previous one.
 */
#include "base/err.h"
#include "base/trace.h"
#include "raft/quorum_internal.h"

#include <inttypes.h>

enum { REPLACE_VOTER_MS = 60000 }; /* how long a voter may be fenced before a standby replaces it */

static int
submit(struct quorum *q, enum log_entry_type type, const struct buf *data)
{
    struct log_entry entry = {.type = type, .data = log_bytes_of(data)};
    int rc = buf_failed(data) ? err_no_memory() : raft_node_submit(&q->raft, &entry, 1);
    q->decided_index = q->raft.log.state.last_index;
    return rc;
}

/* ---- fencing --------------------------------------------------------------------------------- */

/** Returns why an unfenced broker must be fenced, or NULL. */
static const char *
reason_to_fence(const struct quorum *q, const struct quorum_peer *peer)
{
    if (heartbeat_has_expired(q, peer->node))
        return peer->closed_ms >= 0 ? "its connections have closed" : "it is silent";
    if (heartbeat_state(q, peer->node) == BROKER_UNAVAILABLE)
        return "it is stopping, or cannot apply metadata";
    return NULL;
}

/** Returns true if a broker is ready, and has applied what was committed when it became so. */
static bool
has_caught_up(const struct quorum *q, struct quorum_peer *peer)
{
    if (peer->fenced_ms < 0 || !heartbeat_is_present(q, peer->node) ||
        heartbeat_state(q, peer->node) != BROKER_READY) {
        peer->catch_up_index = 0;
        return false;
    }
    if (peer->catch_up_index == 0)
        peer->catch_up_index = q->raft.commit_index;
    return heartbeat_applied_index(q, peer->node) >= peer->catch_up_index;
}

static int
fence_and_unfence(struct quorum *q)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < q->view.node_count; i++) {
        const struct quorum_node *node = &q->view.nodes[i];
        struct quorum_peer *peer = quorum_get_peer(q, node->node);
        const char *reason = peer && !node->is_fenced ? reason_to_fence(q, peer) : NULL;
        if (!peer || (!has_caught_up(q, peer) && !reason))
            continue;
        if (reason)
            trace(TRACE_NOTICE, "fencing broker %" PRId32 ": %s", node->node, reason);
        else
            trace(TRACE_NOTICE, "unfencing broker %" PRId32 ": it has caught up", node->node);
        peer->catch_up_index = 0;
        struct buf record = {0};
        rc = q->options.encode_fence(node->node, reason != NULL, &record);
        if (rc == 0)
            rc = submit(q, LOG_ENTRY_RECORD, &record);
        buf_fini(&record);
    }
    return rc;
}

/* ---- members and voters ---------------------------------------------------------------------- */

/**
 * Adds a broker that has joined as a standby. Entries from before the first invitation were applied
 * with the first broker's own settings, so a standby must start from a snapshot that includes them.
 */
static bool
add_standby(struct quorum *q, struct membership *next)
{
    for (size_t i = 0; i < q->view.node_count && next->count < QUORUM_NODES_MAX; i++) {
        const struct quorum_node *node = &q->view.nodes[i];
        if (membership_find(next, node->node))
            continue;
        if (next->count == 1 && q->join_snapshot_index == 0)
            q->join_snapshot_index = q->view.applied_index;
        if (q->raft.snapshot_index < q->join_snapshot_index)
            return false;
        next->members[next->count++] = (struct raft_member){node->raft_id, node->node, false};
        return true;
    }
    return false;
}

/** Returns how long a member has been fenced, or -1 if it is not. */
static int64_t
fenced_for_ms(const struct quorum *q, const struct raft_member *member)
{
    const struct quorum_peer *peer = quorum_find_peer(q, member->node);
    return peer && peer->fenced_ms >= 0 ? q->now_ms - peer->fenced_ms : -1;
}

static struct raft_member *
find_best_standby(const struct quorum *q, struct membership *membership)
{
    for (size_t i = 0; i < membership->count; i++) {
        struct raft_member *member = &membership->members[i];
        if (!member->is_voter && fenced_for_ms(q, member) < 0 &&
            heartbeat_is_present(q, member->node) &&
            heartbeat_state(q, member->node) == BROKER_READY &&
            raft_node_match_index(&q->raft, member) >= q->raft.membership_index)
            return member;
    }
    return NULL;
}

/** Returns the other voter that has been fenced longest, or else an absent one, or any, or NULL. */
static struct raft_member *
find_worst_voter(const struct quorum *q, struct membership *membership)
{
    struct raft_member *worst = NULL;
    int64_t worst_rank = INT64_MIN;
    for (size_t i = 0; i < membership->count; i++) {
        struct raft_member *member = &membership->members[i];
        int64_t rank = fenced_for_ms(q, member) - heartbeat_is_present(q, member->node);
        if (member->is_voter && member->node != q->options.node && rank >= worst_rank) {
            worst = member;
            worst_rank = rank;
        }
    }
    return worst;
}

/** Promotes or demotes at most one member, so that old and new majorities overlap. */
static bool
change_voter(const struct quorum *q, struct membership *next)
{
    size_t voters = membership_count_voters(next);
    size_t wanted = next->count < (size_t)q->view.voters ? next->count : (size_t)q->view.voters;
    if (wanted > 2 && wanted % 2 == 0) /* one more voter would tolerate no more failures */
        wanted--;
    struct raft_member *standby = find_best_standby(q, next), *voter = find_worst_voter(q, next);
    /* One of two voters gives up its vote before it stops, so that the other can go on. */
    bool must_demote =
        voter && (voters > wanted ||
                     (voters == 2 && heartbeat_state(q, voter->node) == BROKER_UNAVAILABLE) ||
                     (voters == wanted && standby && fenced_for_ms(q, voter) >= REPLACE_VOTER_MS));
    struct raft_member *changed = must_demote ? voter : voters < wanted ? standby : NULL;
    if (!changed)
        return false;
    changed->is_voter = !changed->is_voter;
    trace(TRACE_NOTICE, "making broker %" PRId32 " a %s", changed->node,
        changed->is_voter ? "voter" : "standby");
    return true;
}

static int
change_membership(struct quorum *q)
{
    struct membership next = q->raft.membership;
    if (q->raft.membership_index > q->raft.commit_index ||
        (!add_standby(q, &next) && !change_voter(q, &next)))
        return 0;
    struct buf encoded = {0};
    membership_encode(&next, &encoded);
    int rc = submit(q, LOG_ENTRY_MEMBERSHIP, &encoded);
    buf_fini(&encoded);
    return rc;
}

/* ---- leaving --------------------------------------------------------------------------------- */

/** Returns a voter that could take over from this leader and has `index`, or NULL. */
static const struct raft_member *
find_successor(const struct quorum *q, int64_t index)
{
    for (size_t i = 0; i < q->raft.membership.count; i++) {
        const struct raft_member *member = &q->raft.membership.members[i];
        if (member->is_voter && member->node != q->options.node &&
            heartbeat_is_present(q, member->node) &&
            heartbeat_state(q, member->node) != BROKER_UNAVAILABLE &&
            raft_node_match_index(&q->raft, member) >= index)
            return member;
    }
    return NULL;
}

bool
decisions_has_left(const struct quorum *q)
{
    const struct raft_member *self = membership_find(&q->raft.membership, q->options.node);
    if (!self || !heartbeat_has_majority(q))
        return true;
    if (fenced_for_ms(q, self) < 0)
        return false;
    if (raft_node_is_leader(&q->raft))
        return !find_successor(q, 0);
    return !self->is_voter || membership_count_voters(&q->raft.membership) != 2;
}

int
decisions_make(struct quorum *q)
{
    if (!raft_node_is_leader(&q->raft))
        q->decided_index = 0;
    if (!raft_node_can_submit(&q->raft) || heartbeat_controller(q) != q->options.node)
        return 0;
    if (heartbeat_state(q, q->options.node) == BROKER_UNAVAILABLE) {
        const struct raft_member *successor = find_successor(q, q->raft.log.state.last_index);
        if (successor)
            return raft_node_transfer(&q->raft, successor);
    }
    if (q->view.applied_index < q->raft.term_start_index ||
        q->view.applied_index < q->decided_index)
        return 0;
    int rc = fence_and_unfence(q);
    return rc < 0 ? rc : change_membership(q);
}
