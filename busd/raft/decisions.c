/* SPDX-License-Identifier: Apache-2.0
 * What the controller decides by itself: which brokers are fenced or faulty, which vote, and when
 * one that is being removed may go. It makes each decision on a state that includes its previous
 * one.
 *
 * Decisions are entries of the metadata log, and follow from the view and the heartbeats alone, so
 * a new controller has nothing to recover. decisions_make() shows their order. The membership
 * changes by one member at a time, and only after the previous change is committed. The end of the
 * file recovers a cluster that has lost its majority. See docs/design/cluster.md.
 */
#include "base/err.h"
#include "base/trace.h"
#include "raft/quorum_internal.h"

#include <inttypes.h>
#include <string.h>

enum {
    REPLACE_VOTER_MS = 60000, /* how long a voter may be fenced before a standby replaces it */
    FAULT_HISTORY_MS =
        2 * 3600000, /* a broker's faults count until it has had none for this long */
};

/* Appends an entry, and makes the next round of decisions wait until it is applied. */
static int
submit(struct quorum *q, enum log_entry_type type, const struct buf *data)
{
    struct log_entry entry = {.type = type, .data = log_bytes_of(data)};
    int rc = buf_failed(data) ? err_no_memory() : raft_node_submit(&q->raft, &entry, 1);
    q->decided_index = q->raft.log.state.last_index;
    return rc;
}

static int
submit_decision(struct quorum *q, int32_t node, enum quorum_decision decision)
{
    struct buf record = {0};
    int rc = q->options.encode_decision(node, decision, &record);
    if (rc == 0)
        rc = submit(q, LOG_ENTRY_RECORD, &record);
    buf_fini(&record);
    return rc;
}

/* ---- fencing --------------------------------------------------------------------------------- */

/** Returns why an unfenced broker must be fenced, or NULL. */
static const char *
reason_to_fence(const struct quorum *q, const struct quorum_peer *peer)
{
    /* If the connections closed soon after a heartbeat, the process has ended, and the fail-over
     * need not wait for its lease. The transport also closes a connection that has been silent for
     * the session timeout. That broker may still be running, so it counts as silent. */
    bool has_ended =
        peer->closed_ms >= 0 && peer->closed_ms - peer->heard_ms < q->view.session_timeout_ms / 2;
    if (heartbeat_has_expired(q, peer->node) && has_ended)
        return "its connections have closed";

    /* A silent broker may still accept writes, so it is fenced only once its lease has ended,
     * including one that an earlier controller has granted. */
    if (heartbeat_is_silent(q, peer) && !lease_may_be_inherited(q))
        return "it is silent";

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

    /* Fix the goal once. Under load, the broker might never reach the latest commit index. */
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
        rc = submit_decision(q, node->node, reason ? DECISION_FENCE : DECISION_UNFENCE);

        /* The broker gets no further lease until it has applied this entry; see lease.c. */
        if (reason) {
            peer->fence_index = q->decided_index;
            peer->fence_term = q->raft.log.state.term;
        }
    }
    return rc;
}

/* ---- faults ---------------------------------------------------------------------------------- */

static bool
is_healthy(const struct quorum *q, int32_t node)
{
    return heartbeat_is_present(q, node) && diagnosis_recent_fault(q, node) == FAULT_NONE;
}

/**
 * Returns true if one broker has a confirmed fault and another is healthy. If all disks are slow or
 * full, no record would help, and writing one would hold up the heartbeats.
 */
static bool
can_act_on_faults(const struct quorum *q)
{
    bool has_faulty = false, has_healthy = false;
    for (size_t i = 0; i < q->view.node_count; i++) {
        const struct quorum_node *node = &q->view.nodes[i];
        if (node->lacks_roles)
            continue;
        has_faulty = has_faulty || diagnosis_confirmed_fault(q, node->node) != FAULT_NONE;
        has_healthy = has_healthy || (!node->is_fenced && is_healthy(q, node->node));
    }
    return has_faulty && has_healthy;
}

/**
 * Writes a broker's fault into the metadata, or clears it there. A fault that is not yet confirmed
 * is recorded too, so that no partition moves to a broker that is about to be deposed.
 */
static int
record_fault(struct quorum *q, const struct quorum_node *node, bool can_act)
{
    struct quorum_peer *peer = quorum_get_peer(q, node->node);

    /* A broker without roles has no partition to lose, so its faults concern only itself. */
    enum broker_fault fault =
        node->lacks_roles ? FAULT_NONE : diagnosis_recent_fault(q, node->node);

    /* No partition moves to a fenced broker, so its fault is recorded only when it is confirmed.
     * After a long time without any fault, a further record of FAULT_NONE clears the history. */
    bool is_due = fault != node->fault;
    if (fault != FAULT_NONE)
        is_due = is_due && can_act &&
                 (!node->is_fenced || diagnosis_confirmed_fault(q, node->node) != FAULT_NONE);
    else if (node->has_fault_history && peer)
        is_due = is_due || q->now_ms - peer->suspicion.last_ms >= FAULT_HISTORY_MS;
    if (!is_due)
        return 0;

    if (fault != FAULT_NONE)
        trace(TRACE_WARNING, "broker %" PRId32 " %s: %s", node->node, fault_info(fault)->cause,
            fault_info(fault)->hint);
    else if (node->fault != FAULT_NONE)
        trace(TRACE_NOTICE, "broker %" PRId32 " no longer reports a fault", node->node);
    return submit_decision(q, node->node, (enum quorum_decision)(DECISION_FAULT + (int)fault));
}

/**
 * Records all faults, and then deposes the faulty brokers. Elections and new topics ignore faults,
 * so a broker is deposed again whenever one of them has made it a leader.
 */
static int
handle_faults(struct quorum *q)
{
    bool can_act = can_act_on_faults(q);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < q->view.node_count; i++)
        rc = record_fault(q, &q->view.nodes[i], can_act);
    for (size_t i = 0; rc == 0 && can_act && i < q->view.node_count; i++) {
        const struct quorum_node *node = &q->view.nodes[i];
        if (node->can_be_deposed && diagnosis_confirmed_fault(q, node->node) != FAULT_NONE)
            rc = submit_decision(q, node->node, DECISION_DEPOSE);
    }
    return rc;
}

/* ---- members and voters ---------------------------------------------------------------------- */

/** Returns a member's node in the view, or NULL if the member has been removed or replaced. */
static const struct quorum_node *
find_node(const struct quorum *q, const struct raft_member *member)
{
    for (size_t i = 0; i < q->view.node_count; i++)
        if (q->view.nodes[i].raft_id == member->raft_id)
            return &q->view.nodes[i];
    return NULL;
}

static bool
may_vote(const struct quorum *q, const struct raft_member *member)
{
    const struct quorum_node *node = find_node(q, member);
    return node && !node->is_standby_only;
}

/** Adds a broker that has joined. A replacement waits until its predecessor has been dropped. */
static bool
add_standby(const struct quorum *q, struct membership *next)
{
    for (size_t i = 0; i < q->view.node_count && next->count < QUORUM_NODES_MAX; i++) {
        const struct quorum_node *node = &q->view.nodes[i];
        if (membership_find(next, node->node))
            continue;
        next->members[next->count++] = (struct raft_member){node->raft_id, node->node, false};
        return true;
    }
    return false;
}

/** Drops a standby that has been removed or replaced. */
static bool
drop_standby(const struct quorum *q, struct membership *next)
{
    for (size_t i = 0; i < next->count; i++) {
        struct raft_member *member = &next->members[i];
        if (member->is_voter || find_node(q, member))
            continue;

        memmove(member, member + 1, (--next->count - i) * sizeof *member);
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

/*
 * Returns a standby that can be promoted, or NULL. It must be working and have the log up to the
 * current membership, since majorities will depend on it from then on.
 */
static struct raft_member *
find_best_standby(const struct quorum *q, struct membership *membership)
{
    for (size_t i = 0; i < membership->count; i++) {
        struct raft_member *member = &membership->members[i];
        if (member->is_voter || !may_vote(q, member))
            continue;

        bool is_working = fenced_for_ms(q, member) < 0 && heartbeat_is_member_present(q, member) &&
                          heartbeat_state(q, member->node) == BROKER_READY;
        if (is_working && raft_node_match_index(&q->raft, member) >= q->raft.membership_index)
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
        /* An unfenced voter ranks at -1 if it is absent, and at -2 if it is present. */
        int64_t rank = fenced_for_ms(q, member) - heartbeat_is_member_present(q, member);
        if (member->is_voter && member->node != q->options.node && rank >= worst_rank) {
            worst = member;
            worst_rank = rank;
        }
    }
    return worst;
}

/**
 * Returns true if a majority of the other voters is present, so that they could go on. The leader
 * never demotes itself.
 */
static bool
can_demote(const struct quorum *q, struct membership *membership, struct raft_member *voter)
{
    voter->is_voter = false;
    bool has_majority = heartbeat_has_majority(q, membership);
    voter->is_voter = true;
    return has_majority && voter->node != q->options.node;
}

static size_t
count_wanted_voters(const struct quorum *q)
{
    size_t wanted = 0;
    for (size_t i = 0; i < q->view.node_count && wanted < (size_t)q->view.voters; i++)
        wanted += !q->view.nodes[i].is_standby_only;

    /* With an even number above two, one voter fewer tolerates as many failures. */
    return wanted > 2 && wanted % 2 == 0 ? wanted - 1 : wanted;
}

/** Returns the member that must be promoted or demoted next, or NULL. */
static struct raft_member *
choose_change(const struct quorum *q, struct membership *membership)
{
    size_t wanted = count_wanted_voters(q), staying = 0;
    if (wanted == 0) /* no broker has the role, so the voters keep their votes */
        return NULL;

    /* First demote a voter that must not vote: it has lost the role, or is leaving the cluster. */
    for (size_t i = 0; i < membership->count; i++) {
        struct raft_member *member = &membership->members[i];
        if (member->is_voter && may_vote(q, member))
            staying++;
        else if (member->is_voter && can_demote(q, membership, member))
            return member;
    }

    struct raft_member *standby = find_best_standby(q, membership);
    struct raft_member *voter = find_worst_voter(q, membership);
    if (voter && can_demote(q, membership, voter)) {
        /* One of two voters gives up its vote before it stops, so that the other can go on. */
        bool is_stopping = membership_count_voters(membership) == 2 &&
                           heartbeat_state(q, voter->node) == BROKER_UNAVAILABLE;

        /* A voter that stays fenced makes way for a standby, which the next change promotes. If
         * there are too few voters, the standby is promoted first, without any demotion. */
        bool is_dead = staying == wanted && standby && fenced_for_ms(q, voter) >= REPLACE_VOTER_MS;
        if (staying > wanted || is_stopping || is_dead)
            return voter;
    }

    return staying < wanted ? standby : NULL;
}

/** Promotes or demotes at most one member, so that old and new majorities overlap. */
static bool
change_voter(const struct quorum *q, struct membership *next)
{
    struct raft_member *changed = choose_change(q, next);
    if (!changed)
        return false;
    changed->is_voter = !changed->is_voter;
    trace(TRACE_NOTICE, "making broker %" PRId32 " a %s", changed->node,
        changed->is_voter ? "voter" : "standby");
    return true;
}

/** A removal revokes the broker's key, so it must wait until no majority needs that broker. */
static int
finish_removals(struct quorum *q)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < q->view.node_count; i++) {
        const struct quorum_node *node = &q->view.nodes[i];
        const struct raft_member *member = membership_find(&q->raft.membership, node->node);
        if (!node->is_removing || (member && member->is_voter))
            continue;
        trace(TRACE_NOTICE, "removing broker %" PRId32 " from the cluster", node->node);
        rc = submit_decision(q, node->node, DECISION_REMOVE);
    }
    return rc;
}

static int
change_membership(struct quorum *q)
{
    struct membership next = q->raft.membership;
    if (!drop_standby(q, &next) && !add_standby(q, &next) && !change_voter(q, &next))
        return 0;

    struct buf encoded = {0};
    membership_encode(&next, &encoded);
    int rc = submit(q, LOG_ENTRY_MEMBERSHIP, &encoded);
    buf_fini(&encoded);
    return rc;
}

/* ---- leaving --------------------------------------------------------------------------------- */

/** Returns true if a member could take over from this leader, and has `index`. */
static bool
can_succeed(const struct quorum *q, const struct raft_member *member, int64_t index)
{
    if (!member->is_voter || member->node == q->options.node ||
        !heartbeat_is_member_present(q, member))
        return false;

    /* A voter that must give up its own vote would have to hand over again. It is accepted only if
     * this broker cannot go on at all. */
    if (!may_vote(q, member) && heartbeat_state(q, q->options.node) != BROKER_UNAVAILABLE)
        return false;

    return heartbeat_state(q, member->node) != BROKER_UNAVAILABLE &&
           raft_node_match_index(&q->raft, member) >= index;
}

/** Returns a voter that could take over from this leader and has `index`, or NULL. */
static const struct raft_member *
find_successor(const struct quorum *q, int64_t index)
{
    for (size_t i = 0; i < q->raft.membership.count; i++) {
        const struct raft_member *member = &q->raft.membership.members[i];
        if (can_succeed(q, member, index))
            return member;
    }
    return NULL;
}

/** Returns a healthy voter with the whole log and at least this ReceivesCount, or NULL. */
static const struct raft_member *
find_healthy_successor(const struct quorum *q, int32_t receives_count)
{
    for (size_t i = 0; i < q->raft.membership.count; i++) {
        const struct raft_member *member = &q->raft.membership.members[i];
        if (can_succeed(q, member, q->raft.log.state.last_index) && is_healthy(q, member->node) &&
            quorum_find_peer(q, member->node)->last.receives_count >= receives_count)
            return member;
    }
    return NULL;
}

/** Returns true if this broker blames another whose connection is open, but brings no heartbeat. */
static bool
misses_heartbeats(const struct quorum *q)
{
    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++)
        if (peer->is_connected && !peer->lacks_roles && !heartbeat_is_received(q, peer) &&
            diagnosis_confirmed_fault(q, peer->node) != FAULT_NONE)
            return true;
    return false;
}

/** Returns the voter to which the controller must hand over because of a fault, or NULL. */
static const struct raft_member *
find_better_controller(const struct quorum *q)
{
    /* A faulty controller may block in its next write, or fence a broker that the others hear. */
    if (diagnosis_confirmed_fault(q, q->options.node) != FAULT_NONE)
        return find_healthy_successor(q, 0);

    /* This broker gets no heartbeats from another, perhaps because they are behind a message that
     * it receives too slowly. It would keep their sender fenced. If another voter hears more
     * brokers, that sender works, and this host may be the bad one. */
    return misses_heartbeats(q) ? find_healthy_successor(q, heartbeat_receives_count(q) + 1) : NULL;
}

bool
decisions_has_left(const struct quorum *q)
{
    const struct raft_member *self = membership_find(&q->raft.membership, q->options.node);
    /* Without a majority, nothing could be decided, however long this broker waited. */
    if (!self || !heartbeat_has_majority(q, &q->raft.membership))
        return true;

    /* Wait to be fenced, which moves the partitions, and then to hand over the controller. */
    if (fenced_for_ms(q, self) < 0)
        return false;
    if (raft_node_is_leader(&q->raft))
        return !find_successor(q, 0);

    /* One of two voters waits to be demoted, or the other would be left without a majority. */
    return !self->is_voter || membership_count_voters(&q->raft.membership) != 2;
}

int
decisions_make(struct quorum *q)
{
    /* The next leader may discard this broker's last decision, so do not wait for its index in a
     * later term. */
    if (!raft_node_is_leader(&q->raft))
        q->decided_index = 0;

    /* A Raft leader decides nothing while it transfers the leadership. It is also the controller
     * only with a committed entry of its term and recent contact with a majority. Without that
     * contact, it may have been replaced, or be the one that is cut off. */
    if (!raft_node_can_submit(&q->raft) || heartbeat_controller(q) != q->options.node)
        return 0;

    /* Hand over if this broker is stopping, or must give up its vote. A leader does not demote
     * itself; its successor does that. */
    if (heartbeat_state(q, q->options.node) == BROKER_UNAVAILABLE ||
        !may_vote(q, membership_find(&q->raft.membership, q->options.node))) {
        const struct raft_member *successor = find_successor(q, q->raft.log.state.last_index);
        if (successor)
            return raft_node_transfer(&q->raft, successor);
    }

    const struct raft_member *better = find_better_controller(q);
    if (better)
        return raft_node_transfer(&q->raft, better);

    /* Until the view includes the decisions of earlier controllers, and the last one of this
     * controller, the same decision would be made again. */
    if (q->view.applied_index < q->raft.term_start_index ||
        q->view.applied_index < q->decided_index)
        return 0;

    int rc = fence_and_unfence(q);
    if (rc == 0)
        rc = handle_faults(q);

    /* Raft allows only one uncommitted change of the membership. In a partial view, the other
     * brokers would seem to have been removed. */
    if (rc < 0 || q->view.is_partial || q->raft.membership_index > q->raft.commit_index)
        return rc;
    rc = finish_removals(q);
    return rc < 0 ? rc : change_membership(q);
}

/* ---- the loss of the quorum ------------------------------------------------------------------ */

/*
 * A change of the voters may have reached only standbys, which cannot be elected. The voters then
 * still need a majority of the previous membership, so a majority of the new one proves nothing.
 */
bool
decisions_has_quorum(const struct quorum *q)
{
    if (!heartbeat_has_majority(q, &q->raft.membership))
        return false;

    const struct raft_member *self = membership_find(&q->raft.membership, q->options.node);
    if ((self && self->is_voter) || q->raft.membership_index <= q->raft.commit_index)
        return true;

    /* This is a standby with an uncommitted membership. It takes the quorum for lost once no leader
     * has appeared for a session timeout. */
    return heartbeat_has_leader(q) || q->leaderless_real_ms < 0 ||
           q->real_ms - q->leaderless_real_ms < q->view.session_timeout_ms;
}

bool
decisions_may_be_removed(const struct quorum *q)
{
    const struct raft_member *self = membership_find(&q->raft.membership, q->options.node);
    const struct quorum_node *node = self ? find_node(q, self) : NULL;
    return node && node->is_removing && !self->is_voter &&
           q->raft.log.state.last_index > q->view.applied_index;
}

static bool
may_recover(const struct quorum *q, const int32_t *lost, size_t count)
{
    /* A broker whose log holds its own removal would commit it, and then exit as the only voter. */
    bool may = q->raft.membership.count > 0 && count <= QUORUM_NODES_MAX &&
               !decisions_has_quorum(q) && !decisions_may_be_removed(q);
    for (size_t i = 0; may && i < count; i++)
        may = !heartbeat_is_present(q, lost[i]);

    /* A survivor with a newer log could have applied entries that this one is about to
     * overwrite. */
    for (size_t i = 0; may && i < q->peer_count; i++)
        may = !heartbeat_has_newer_log(q, q->peers[i].node);
    return may;
}

/**
 * This broker becomes the only member. The other survivors are then added as standbys, like brokers
 * that have joined.
 */
int
decisions_recover(struct quorum *q, const int32_t *lost, size_t count)
{
    if (!may_recover(q, lost, count))
        return 0;

    /* The survivors follow only a leader whose term is not below their own. */
    int64_t term = q->raft.log.state.term;
    for (size_t i = 0; i < q->peer_count; i++)
        if (q->peers[i].last.term > term && q->peers[i].last.term < INT64_MAX / 4)
            term = q->peers[i].last.term;

    struct buf records[QUORUM_NODES_MAX] = {{0}};
    struct log_entry entries[QUORUM_NODES_MAX] = {{0}};
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        trace(TRACE_WARNING, "recovering the quorum without broker %" PRId32, lost[i]);
        rc = q->options.encode_decision(lost[i], DECISION_LOST, &records[i]);
        entries[i] =
            (struct log_entry){.type = LOG_ENTRY_RECORD, .data = log_bytes_of(&records[i])};
    }

    if (rc == 0)
        rc = raft_node_force(&q->raft, term + 1, entries, count);
    for (size_t i = 0; i < count; i++)
        buf_fini(&records[i]);
    return rc;
}
