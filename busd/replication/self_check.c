/* SPDX-License-Identifier: Apache-2.0
 * Finds the faults of this broker's storage, and the connections that it cannot keep.
 *
 * raft/diagnosis.c evaluates the reports of all brokers. See docs/design/cluster.md.
 */
#include "replication/self_check.h"

#include "replication/component.h"
#include "replication/replica_state.h"
#include "storage/log/log.h"
#include "storage/manager/manager.h"
#include "transport/transport.h"

enum {
    CHECK_INTERVAL_MS = 500,
    STALL_MS = 3000, /* the controller acts only if the stall continues for some seconds more */
};

/** Returns true if a replica has waited for the same flush or for maintenance for too long. */
static bool
is_stalled(struct replica *replica, const struct log_bounds *bounds, int64_t now_ms)
{
    struct cached_log *log = replica->log;
    struct disk_progress *progress = &replica->disk_progress;
    bool has_flushed = bounds->durable_offset != progress->durable_offset;
    bool awaits_flush = bounds->flush_wanted > bounds->durable_offset;

    /* A direct writer flushes for itself. Only busd's own flush shows that the disk is the cause,
     * and not a writer that has stopped. */
    if (awaits_flush && !has_flushed)
        log_cache_request_flush(log, bounds->flush_wanted);

    progress->durable_offset = bounds->durable_offset;
    if (has_flushed || !log->flush.running)
        progress->flush_ms = now_ms;
    if (!log_is_waiting_for_maintenance(log->log))
        progress->maintenance_ms = now_ms;
    return now_ms - progress->flush_ms >= STALL_MS || now_ms - progress->maintenance_ms >= STALL_MS;
}

/**
 * Returns true during a long time without a controller, and while the followers reconnect after it.
 * When a switch fails, no leader reaches its followers, and each would blame its own host.
 */
static bool
track_outage(struct replication *r, int64_t now_ms)
{
    const struct settings *settings = &r->image->settings;
    int64_t session_ms = settings_int(settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    int64_t lease_ms = controller_lease_ms(r->options.controller);

    /* Short gaps do not count, since a host with a bad link has them all the time. */
    if (lease_ms > 0 && lease_ms < now_ms - session_ms)
        r->self_check.outage_end_ms =
            now_ms + settings_int(settings, BROKER_REPLICA_LAG_TIME_MAX_MS) / 2;
    return now_ms < r->self_check.outage_end_ms;
}

/* Returns this broker's own fault. A heartbeat has room for one, so the first that applies wins. */
static enum broker_fault
find_fault(struct replication *r, int64_t now_ms)
{
    bool has_stall = false, has_failure = false, is_isolated = false;
    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        struct log_bounds bounds;
        if (!replica->log || log_bounds(replica->log->log, &bounds) < 0)
            continue;
        /* A log goes offline when a flush has failed. */
        if (bounds.state == SHM_STATE_OFFLINE)
            has_failure = true;
        else if (is_stalled(replica, &bounds, now_ms))
            has_stall = true;
        /* Isolation counts only while records are waiting for the followers. */
        if (replica->role == REPLICA_LEADING && replica->isr.is_isolated &&
            replica->isr.high_watermark < bounds.end_offset)
            is_isolated = true;
    }
    if (track_outage(r, now_ms))
        is_isolated = false;

    struct log_manager *manager = r->options.cache->manager;
    if (has_stall)
        return FAULT_DISK_STALLED;
    if (log_manager_is_full(manager, false))
        return FAULT_DISK_FULL;
    if (log_manager_is_full(manager, true))
        return FAULT_SHM_FULL;
    if (has_failure)
        return FAULT_DISK_FAILS;
    return is_isolated ? FAULT_NOT_REPLICATING : FAULT_NONE;
}

/**
 * Lists the brokers to which this one cannot keep a connection. Only the replication channel is
 * checked. It stands for the tunnels too, which use the same address.
 */
static void
find_broken_links(struct replication *r, struct fault_report *report)
{
    for (size_t i = 0; i < r->image->node_count; i++) {
        int32_t node = r->image->nodes[i].id;
        const struct replication_peer *peer = replication_find_peer(r, node);
        bool is_unstable = peer && peer_is_unstable(peer, replication_now_ms(r));
        if (node != r->image->local_node && (!peer || !peer->outbound || is_unstable))
            report->links[report->link_count++] =
                (struct peer_heartbeat_broken_link){.node_id = node, .is_unstable = is_unstable};
    }
}

/**
 * A broker that has missed a join does not accept the new broker, and gets no metadata if that is
 * the controller. Only the Hello of a new connection can give it the key.
 */
static void
repeat_hellos(struct replication *r, int64_t now_ms)
{
    struct self_check *check = &r->self_check;
    struct quorum_status status;

    if (check->join_raft_id != r->image->admission.last_raft_id) {
        check->join_raft_id = r->image->admission.last_raft_id;
        check->join_ms = now_ms;
        check->join_index = r->options.controller->applied_index;
    }

    /* Give the others time to apply the join. A connection that is closed after this wait has also
     * lasted long enough not to count as unstable. */
    int64_t session_ms = settings_int(&r->image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    if (now_ms - check->join_ms < quorum_link_stable_ms(session_ms))
        return;

    /* Only a connection from before the join is closed, so each broker is dialed again once. */
    for (size_t i = 0; i < r->image->node_count; i++) {
        const struct replication_peer *peer = replication_find_peer(r, r->image->nodes[i].id);
        bool is_older = peer && peer->outbound && peer->opened_ms <= check->join_ms;
        if (!is_older || !r->image->nodes[i].is_fenced)
            continue;

        controller_status(r->options.controller, &status);
        if (status.members[i].is_connected && status.members[i].applied_index < check->join_index)
            transport_close(r->transport, peer->outbound, "it may lack the key of a new broker");
    }
}

static struct slow_node
find_slowest(const struct replication *r, int64_t now_ms)
{
    struct slow_node slowest = {
        r->image->local_node, delay_usual_ms(&r->self_check.commit_delay, now_ms)};
    for (int i = 0; i < r->peer_count; i++) {
        int32_t delay_ms = delay_usual_ms(&r->peers[i].commit_delay, now_ms);
        if (delay_ms > slowest.delay_ms)
            slowest = (struct slow_node){r->peers[i].node, delay_ms};
    }
    return slowest;
}

void
self_check_run(void *context)
{
    struct replication *r = context;
    int64_t now_ms = replication_now_ms(r);
    if (now_ms >= r->self_check.next_ms) {
        struct fault_report report = {
            .fault = find_fault(r, now_ms), .slow = find_slowest(r, now_ms)};
        find_broken_links(r, &report);
        controller_report_faults(r->options.controller, &report);
        repeat_hellos(r, now_ms);
        r->self_check.next_ms = now_ms + CHECK_INTERVAL_MS;
    }

    if (r->image->node_count > 1)
        task_set_deadline(&r->self_check.task, r->self_check.next_ms);
}
