/* SPDX-License-Identifier: Apache-2.0
 * Finds the brokers that are running but cannot work, from the faults and the broken links that the
 * heartbeats report. Every broker does this, so that a new controller need not start again, and so
 * that the health checks need no controller.
 *
 * Each round derives at most one fault for each broker, and updates its struct suspicion. A fault
 * is *recent* for some seconds after it was last seen, which keeps partitions from moving to that
 * broker. It is *confirmed* once the broker has been suspected without interruption for
 * confirm_ms(), and decisions.c then deposes it. See docs/design/cluster.md.
 *
 * A broker without roles may have a firewall and a poor link. It can have faults, which its own
 * health reports, but is never evidence for or against another broker.
 */
#include "base/math.h"
#include "raft/quorum_internal.h"

enum { CONFIRM_MS_MIN = 4000 }; /* longer than an attempt to connect */

/** A set of brokers: bit i stands for view.nodes[i]. */
typedef uint64_t node_set;

/** The connections that the running brokers cannot keep, indexed by the broker that dials. */
struct link_graph {
    node_set broken[QUORUM_NODES_MAX];
    node_set unstable[QUORUM_NODES_MAX]; /* those of `broken` that open, and then fall silent */
};

static node_set
bit(size_t index)
{
    return UINT64_C(1) << index;
}

/** Returns how long a fault must last. A broker that has died stops being suspected before then. */
static int64_t
confirm_ms(const struct quorum *q)
{
    return max_i64(2 * q->view.session_timeout_ms, CONFIRM_MS_MIN);
}

/** Returns true if a time is so recent that a connection may have been silent since then. */
static bool
is_recent(const struct quorum *q, int64_t time_ms)
{
    return q->now_ms - time_ms < quorum_link_stable_ms(q->view.session_timeout_ms);
}

/** Returns what a node has recently reported about itself, or NULL. */
static const struct fault_report *
report_of(const struct quorum *q, int32_t node)
{
    const struct quorum_peer *peer = quorum_find_peer(q, node);
    if (node == q->options.node)
        return &q->view.report;
    return peer && peer->echo_ms >= 0 && is_recent(q, peer->heard_ms) ? &peer->report : NULL;
}

/** Like report_of(), for what a node reports about the others. */
static const struct fault_report *
evidence_of(const struct quorum *q, int32_t node)
{
    const struct quorum_peer *peer = quorum_find_peer(q, node);
    return peer && peer->lacks_roles ? NULL : report_of(q, node);
}

/** Returns false if this broker hears several others late or not at all, and none in time. */
static bool
hears_well(const struct quorum *q)
{
    size_t late = 0;
    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++) {
        if (!peer->is_connected || peer->lacks_roles)
            continue;
        if (q->real_ms - peer->echo_ms < q->view.session_timeout_ms / 2)
            return true;
        late++;
    }
    return late < 2;
}

/* Returns the fault that a broker reports about itself, or that its silence implies. */
static enum broker_fault
own_fault_of(const struct quorum *q, const struct quorum_peer *peer)
{
    if (peer->node == q->options.node)
        return heartbeat_own_fault(q);
    if (report_of(q, peer->node))
        return peer->report.fault;

    /* The broker sends no heartbeats, yet its connections have outlasted the timeout for silence.
     * Other threads keep them alive, so its consensus thread must be waiting for the disk. That
     * follows only if the problem is not this broker's own reception. */
    bool is_blocked = peer->is_connected && !is_recent(q, peer->connected_ms);
    return is_blocked && hears_well(q) ? FAULT_DISK_STALLED : FAULT_NONE;
}

/* ---- delays ---------------------------------------------------------------------------------- */

/**
 * Returns the broker whose heartbeats arrive here much later than those of all others, if any. If
 * this broker is slow itself, they are all late, and none stands out.
 */
static struct slow_node
observe_late_node(const struct quorum *q)
{
    struct slow_node latest = {0};
    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++) {
        int32_t delay_ms = delay_usual_ms(&peer->lateness, q->real_ms);
        if (delay_ms > latest.delay_ms && !peer->lacks_roles)
            latest = (struct slow_node){peer->node, delay_ms};
    }

    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++)
        if (peer->node != latest.node && !peer->lacks_roles &&
            !delay_stands_out(latest.delay_ms, delay_usual_ms(&peer->lateness, q->real_ms)))
            return (struct slow_node){0};
    return latest;
}

/** Returns by how much at least two brokers find the heartbeats of a node late, or 0. */
static int32_t
lateness_ms(const struct quorum *q, int32_t node)
{
    /* Take the second largest report, since a single one may be the fault of its observer. */
    int32_t first = 0, second = 0;
    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++) {
        struct slow_node late = {peer->last.late_node_id, peer->last.late_ms};
        if (peer->node == q->options.node)
            late = q->late;
        if (late.node != node || late.delay_ms <= second || !evidence_of(q, peer->node))
            continue;

        second = (int32_t)min_i64(first, late.delay_ms);
        first = (int32_t)max_i64(first, late.delay_ms);
    }
    return second;
}

/** Returns how late the heartbeats are on this broker's best link. */
static int64_t
least_lateness_ms(const struct quorum *q)
{
    int64_t least_ms = INT32_MAX;
    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++)
        if (peer->is_connected && !peer->lacks_roles)
            least_ms = min_i64(least_ms, delay_usual_ms(&peer->lateness, q->real_ms));
    return least_ms;
}

/** Returns the longest time for which any broker usually waits for a node, or 0. */
static int32_t
delay_ms(const struct quorum *q, int32_t node)
{
    int32_t longest = lateness_ms(q, node);
    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++) {
        const struct slow_node *slow =
            peer->node == q->options.node ? &q->view.report.slow : &peer->report.slow;
        if (slow->node != node || slow->delay_ms <= longest || !evidence_of(q, peer->node))
            continue;

        /* A leader that blames itself cannot distinguish its own slow link from a network that is
         * slow for all. Believe it only if this broker has a link that is much faster. */
        if (peer->node != node || delay_stands_out(slow->delay_ms, least_lateness_ms(q)))
            longest = slow->delay_ms;
    }
    return longest;
}

/**
 * Returns the broker for which the others wait longest, if it stands out. If every broker holds up
 * some commits, they are under equal load, and none is returned.
 */
static struct slow_node
find_slow_node(const struct quorum *q)
{
    struct slow_node slowest = {0};
    int64_t least_ms = INT32_MAX;
    for (size_t i = 0; i < q->view.node_count; i++) {
        if (q->view.nodes[i].lacks_roles)
            continue;
        struct slow_node each = {q->view.nodes[i].node, delay_ms(q, q->view.nodes[i].node)};
        least_ms = min_i64(least_ms, each.delay_ms);
        if (each.delay_ms > slowest.delay_ms)
            slowest = each;
    }
    return delay_stands_out(slowest.delay_ms, least_ms) ? slowest : (struct slow_node){0};
}

/** Returns true if a node is so late that it keeps losing its lease, or is about to. */
static bool
is_too_late(const struct quorum *q, int32_t node)
{
    return lateness_ms(q, node) >= q->view.session_timeout_ms / 4;
}

/* ---- broken links ---------------------------------------------------------------------------- */

static void
add_links(const struct quorum *q, const struct fault_report *report, size_t from,
    struct link_graph *graph)
{
    for (int32_t k = 0; k < report->link_count; k++)
        for (size_t to = 0; to < q->view.node_count; to++)
            if (to != from && q->view.nodes[to].node == report->links[k].node_id) {
                graph->broken[from] |= bit(to);
                graph->unstable[from] |= report->links[k].is_unstable ? bit(to) : 0;
            }
}

/** Collects the broken links between the brokers that are running. */
static void
build_graph(const struct quorum *q, struct link_graph *graph)
{
    size_t count = q->view.node_count;
    node_set heard = 0, running = 0;
    for (size_t i = 0; i < count; i++) {
        const struct fault_report *report = report_of(q, q->view.nodes[i].node);
        if (!report)
            continue;
        add_links(q, report, i, graph);
        heard |= bit(i);
        if (heartbeat_state(q, q->view.nodes[i].node) == BROKER_READY &&
            !q->view.nodes[i].lacks_roles)
            running |= ~graph->broken[i];
    }

    /* A link to a broker that is down is no fault. A broker is running if this one hears it, or if
     * any broker that is ready reaches it. */
    running |= heard;
    for (size_t i = 0; i < count; i++)
        graph->broken[i] &= running;

    /* Without a broker's report, assume that its links are the same in both directions. */
    for (size_t from = 0; from < count; from++)
        for (size_t to = 0; (heard & bit(from)) && graph->broken[from] && to < count; to++)
            if (graph->broken[from] & ~heard & bit(to))
                graph->broken[to] |= bit(from);
}

static void
blame(enum broker_fault *found, enum broker_fault fault)
{
    if (*found == FAULT_NONE || fault < *found) /* the table begins with the most severe */
        *found = fault;
}

/**
 * Takes the links of the brokers without roles out of the graph. Such a broker is to blame for a
 * link to one with a role, and two of them need no link.
 */
static void
blame_links_without_roles(
    const struct quorum *q, struct link_graph *graph, enum broker_fault *faults)
{
    const struct quorum_node *nodes = q->view.nodes;
    for (size_t from = 0; from < q->view.node_count; from++)
        for (size_t to = 0; graph->broken[from] && to < q->view.node_count; to++) {
            if (!(graph->broken[from] & bit(to)) ||
                (!nodes[from].lacks_roles && !nodes[to].lacks_roles))
                continue;

            graph->broken[from] &= ~bit(to);
            if (!nodes[to].lacks_roles)
                blame(&faults[from], FAULT_CANNOT_DIAL);
            else if (!nodes[from].lacks_roles)
                blame(&faults[to], FAULT_UNREACHABLE);
        }
}

/**
 * Blames each broken link on the end that has more of them. Between equals, a link that fails in
 * one direction is blamed on the listener if it cannot be opened, since another leader then solves
 * the problem. If it opens and stalls, the dialer may fail with the next leader too.
 */
static void
blame_links(
    const struct link_graph *graph, size_t count, enum broker_fault *faults, node_set *neighbors)
{
    /* Find with which brokers each has a broken link, in either direction. */
    for (size_t from = 0; from < count; from++) {
        neighbors[from] |= graph->broken[from];
        for (size_t to = 0; graph->broken[from] && to < count; to++)
            neighbors[to] |= graph->broken[from] & bit(to) ? bit(from) : 0;
    }

    for (size_t from = 0; from < count; from++)
        for (size_t to = 0; graph->broken[from] && to < count; to++) {
            if (!(graph->broken[from] & bit(to)))
                continue;

            /* A link between equals that fails in both directions is visited twice, so both ends
             * are blamed, and a third broker leads. */
            int excess =
                __builtin_popcountll(neighbors[from]) - __builtin_popcountll(neighbors[to]);
            if (excess == 0 && (graph->broken[to] & bit(from)))
                blame(&faults[from], FAULT_BROKEN_LINK);
            else if (excess > 0 || (excess == 0 && (graph->unstable[from] & bit(to))))
                blame(&faults[from], FAULT_CANNOT_DIAL);
            else
                blame(&faults[to], FAULT_UNREACHABLE);
        }
}

/* ---- blocked Kafka listeners ----------------------------------------------------------------- */

static bool
reports_blocked(const struct fault_report *report, int32_t node)
{
    for (int32_t i = 0; report && i < report->blocked.count; i++)
        if (report->blocked.nodes[i] == node)
            return true;
    return false;
}

/** Returns true if a node itself, or most other brokers, report its Kafka listener as blocked. */
static bool
has_blocked_listener(const struct quorum *q, int32_t node)
{
    size_t reports = 0, blocked = 0;
    for (size_t i = 0; i < q->view.node_count; i++) {
        const struct fault_report *report = evidence_of(q, q->view.nodes[i].node);
        reports += report && q->view.nodes[i].node != node;
        blocked += reports_blocked(report, node);
    }
    return blocked > reports / 2 || reports_blocked(report_of(q, node), node);
}

/**
 * Blames a blocked listener only if it is the one fault of the cluster. The broker does all other
 * work, and its clients may even reach it, so it must remain able to replace one that cannot work.
 */
static void
blame_listener(const struct quorum *q, const enum broker_fault *own, enum broker_fault *network)
{
    size_t faults = 0, blocked = SIZE_MAX;
    for (size_t i = 0; i < q->view.node_count; i++) {
        if (q->view.nodes[i].lacks_roles)
            continue;
        if (own[i] != FAULT_NONE || network[i] != FAULT_NONE) {
            faults++;
        } else if (has_blocked_listener(q, q->view.nodes[i].node)) {
            faults++;
            blocked = i;
        }
    }
    if (faults == 1 && blocked != SIZE_MAX)
        network[blocked] = FAULT_BLOCKED;
}

/* ---- suspicions ------------------------------------------------------------------------------ */

/** Returns since when the oldest of some brokers has been running, or 0 for the empty set. */
static int64_t
oldest_run_ms(const struct quorum *q, node_set nodes)
{
    int64_t oldest_ms = nodes ? q->now_ms : 0;
    for (size_t i = 0; i < q->view.node_count; i++) {
        const struct quorum_peer *peer =
            nodes & bit(i) ? quorum_find_peer(q, q->view.nodes[i].node) : nullptr;
        if (peer)
            oldest_ms = min_i64(oldest_ms, peer->run_ms);
    }
    return oldest_ms;
}

/** The fault counts from `earliest_ms` at the earliest. */
static void
update_suspicion(const struct quorum *q, struct suspicion *suspicion, enum broker_fault own,
    enum broker_fault network, int64_t earliest_ms)
{
    /* A broker's own report comes first, except that a broken link is the better explanation of why
     * its followers get no records. */
    bool is_network = network != FAULT_NONE && (own == FAULT_NONE || own == FAULT_NOT_REPLICATING);
    enum broker_fault fault = is_network ? network : own;
    if (fault == FAULT_NONE) {
        suspicion->is_active = false;
        return;
    }

    /* A slow disk also delays heartbeats, so the cause could alternate between the two. Each change
     * would be a metadata record, and so a write to that very disk. Keep the first cause. */
    if (fault == FAULT_LATE && suspicion->is_active && suspicion->fault == FAULT_DISK_STALLED)
        fault = FAULT_DISK_STALLED;

    if (!suspicion->is_active)
        suspicion->since_ms = q->now_ms;
    suspicion->is_active = true;
    suspicion->since_ms = max_i64(suspicion->since_ms, earliest_ms);

    /* While a broker starts or stops, the reports briefly disagree and may blame another. So a
     * fault of the network counts, even as a recent one, only after it has lasted for a while. That
     * is half of the time to confirm it, so that it is known as recent before it is confirmed. */
    if (is_network && q->now_ms - suspicion->since_ms < confirm_ms(q) / 2)
        return;
    suspicion->fault = fault;
    suspicion->last_ms = q->now_ms;
}

void
diagnosis_update(struct quorum *q)
{
    struct link_graph graph = {{0}, {0}};
    enum broker_fault own[QUORUM_NODES_MAX] = {FAULT_NONE};
    enum broker_fault network[QUORUM_NODES_MAX] = {FAULT_NONE};
    node_set neighbors[QUORUM_NODES_MAX] = {0};

    build_graph(q, &graph);
    blame_links_without_roles(q, &graph, network);
    blame_links(&graph, q->view.node_count, network, neighbors);
    q->late = observe_late_node(q);
    q->slow = find_slow_node(q);

    for (size_t i = 0; i < q->view.node_count; i++) {
        const struct quorum_peer *peer = quorum_get_peer(q, q->view.nodes[i].node);
        own[i] = peer ? own_fault_of(q, peer) : FAULT_NONE;
        if (is_too_late(q, q->view.nodes[i].node))
            blame(&network[i], FAULT_LATE);
    }
    blame_listener(q, own, network);

    for (size_t i = 0; i < q->view.node_count; i++) {
        /* A broker that keeps restarting never has its links, and would get a healthy one blamed.
         * So a link counts as broken only since the start of the run at its other end. */
        bool is_healthy = own[i] == FAULT_NONE && !is_too_late(q, q->view.nodes[i].node);
        struct quorum_peer *peer = quorum_get_peer(q, q->view.nodes[i].node);
        if (peer)
            update_suspicion(q, &peer->suspicion, own[i], network[i],
                is_healthy ? oldest_run_ms(q, neighbors[i]) : 0);
    }
}

enum broker_fault
diagnosis_confirmed_fault(const struct quorum *q, int32_t node)
{
    const struct quorum_peer *peer = quorum_find_peer(q, node);
    return peer && peer->suspicion.is_active &&
                   q->now_ms - peer->suspicion.since_ms >= confirm_ms(q)
               ? peer->suspicion.fault
               : FAULT_NONE;
}

enum broker_fault
diagnosis_recent_fault(const struct quorum *q, int32_t node)
{
    /* Longer than the time for which a disk that is always slow seems healthy between flushes. */
    int64_t recent_ms = confirm_ms(q) * 3 / 2;
    const struct quorum_peer *peer = quorum_find_peer(q, node);
    return peer && q->now_ms - peer->suspicion.last_ms < recent_ms ? peer->suspicion.fault
                                                                   : FAULT_NONE;
}
