/* SPDX-License-Identifier: Apache-2.0
 * The roles and the loss reports of the cluster model, as in roles.c and proposals.c of
 * busd/replication.
 */
#include "sim/cluster/cluster.h"

#include <inttypes.h>

enum { LOSS_TIMEOUT_MS = 5000 };

static int32_t
current_epoch(const struct sim_replica *r)
{
    return image_leader_epoch(&r->broker->process.image, r->topic->partitions);
}

static enum sim_role
wanted_role(const struct sim_replica *r)
{
    const struct partition_info *p = r->topic->partitions;
    if (p->replica_count == 1 || r->loss != SIM_INTACT || p->leader < 0 ||
        !r->broker->process.is_registered || current_epoch(r) != p->leader_epoch)
        return SIM_IDLE;
    return p->leader == r->broker->node ? SIM_LEADING : SIM_FOLLOWING;
}

static bool
has_wanted_role(const struct sim_replica *r)
{
    const struct partition_info *p = r->topic->partitions;
    return r->role == wanted_role(r) &&
           (r->role == SIM_IDLE || (r->leader == p->leader && r->leader_epoch == p->leader_epoch));
}

static enum sim_log_role
wanted_log_role(const struct sim_replica *r)
{
    const struct partition_info *p = r->topic->partitions;
    bool is_handing_over = r->role == SIM_LEADING && r->isr.is_handing_over;
    if (p->replica_count == 1)
        return SIM_LOG_UNREPLICATED;
    return p->leader == r->broker->node && r->loss == SIM_INTACT && !is_handing_over
               ? SIM_LOG_LEADER
               : SIM_LOG_FOLLOWER;
}

static bool
has_wanted_log_role(const struct sim_replica *r)
{
    return r->log->role == wanted_log_role(r) && r->log->epoch == current_epoch(r);
}

bool
sim_replica_is(const struct sim_replica *r, enum sim_role role)
{
    return r->role == role && has_wanted_role(r) && !r->log->has_loss;
}

void
sim_replica_send(const struct sim_replica *r, int32_t to, struct sim_fetch message)
{
    message.topic = r->number;
    sim_net_send(r->broker, to, PEER_REPLICATION, &message, sizeof message);
}

static void
stop_role(struct sim_replica *r)
{
    for (int32_t node = 1; r->role == SIM_LEADING && node < NODES; node++)
        sim_leader_close_stream(r, node, r->leader_epoch == r->topic->partitions->leader_epoch);
    r->fetcher = (struct sim_fetcher){0};
    r->cut_offset = -1;
    r->role = SIM_IDLE;
}

void
sim_replica_report_loss(struct sim_replica *r)
{
    if (r->loss != SIM_INTACT)
        return;
    r->loss = SIM_LOSS_FOUND;
    r->log->is_failed = true;
    stop_role(r);
}

static void
propose_loss(struct sim_replica *r)
{
    int64_t now_ms = r->broker->cluster->sim->now_ms;
    if (r->loss != SIM_LOSS_FOUND && (r->loss != SIM_LOSS_PROPOSED || now_ms < r->loss_deadline_ms))
        return;
    const struct metadata_record record = {.type = METADATA_REPLICA_LOST,
        .node = r->broker->node,
        .partitions = &(struct partition_change){.topic_id = r->topic->id},
        .partition_count = 1};
    r->loss = SIM_LOSS_PROPOSED;
    r->loss_deadline_ms = now_ms + LOSS_TIMEOUT_MS;
    r->loss_sequence = sim_broker_propose(r->broker, &record, r->loss_deadline_ms);
}

static void
reconcile(struct sim_replica *r)
{
    struct sim *sim = r->broker->cluster->sim;
    const struct partition_info *p = r->topic->partitions;
    struct sim_log *log = r->log;
    if (!has_wanted_role(r))
        stop_role(r);
    if (!has_wanted_log_role(r))
        sim_log_set_role(log, wanted_log_role(r), current_epoch(r));
    if (r->cut_offset >= 0) {
        sim_trace(sim, "%s: node %d %s from %" PRId64 " to %" PRId64, r->topic->name,
            r->broker->node, r->cut_restarts ? "restarts" : "truncates", log->records.end,
            r->cut_offset);
        if (r->cut_restarts || r->cut_offset < log->start)
            sim_log_restart(log, r->cut_offset);
        else
            sim_log_truncate(log, r->cut_offset);
        if (r->cut_restarts)
            sim_records_copy_prefix(&log->records, r->broker->cluster, r->cut_previous);
        r->cut_offset = -1;
    }
    if (r->loss == SIM_LOSS_APPLIED) {
        log->has_loss = false;
        r->loss = SIM_INTACT;
    } else if (!has_wanted_role(r)) {
        r->role = wanted_role(r);
        r->leader = p->leader;
        r->leader_epoch = p->leader_epoch;
        sim_trace(sim,
            "%s: node %d has leader %d in epoch %d; end %" PRId64 ", durable %" PRId64
            ", HW %" PRId64,
            r->topic->name, r->broker->node, p->leader, p->leader_epoch, log->records.end,
            log->durable, log->high_watermark);
        if (r->role == SIM_LEADING)
            sim_leader_start(r);
    }
}

static bool
is_reconciled(const struct sim_replica *r)
{
    return has_wanted_role(r) && has_wanted_log_role(r) && r->cut_offset < 0 &&
           r->loss != SIM_LOSS_APPLIED;
}

/* Deletes a replica that has moved away. Returns false if that must wait, and with it the lease. */
static bool
delete_replica(struct sim_replica *r)
{
    struct sim_broker *b = r->broker;
    if (r->log->role == SIM_LOG_CLOSED && !r->topic)
        return true;
    if (!r->topic && b->process.lease_ms == 0) /* a stray from an earlier run */
        return false;
    sim_trace(b->cluster->sim, "%s: node %d deletes its replica",
        b->cluster->topics[r->number].name, b->node);
    if (r->topic)
        stop_role(r);
    sim_log_remove(r->log);
    *r = (struct sim_replica){.broker = b,
        .number = r->number,
        .log = r->log,
        .led_epoch = -1,
        .cut_offset = -1,
        .isr.leader_epoch = -1};
    return true;
}

/*
 * busd counts the loss of an unreplicated log like a reboot, which starts a leader epoch. The model
 * has one count for both, so it restarts the broker.
 */
static void
count_unreplicated_loss(struct sim_replica *r)
{
    r->log->has_loss = false;
    r->broker->boots++;
    r->broker->page_lease_ms = 0;
    r->broker->process.is_dying = true;
    sim_log_set_role(r->log, SIM_LOG_FOLLOWER, r->log->epoch); /* which stops its writers */
}

bool
sim_replica_step(struct sim_replica *r)
{
    struct sim_broker *b = r->broker;
    const struct topic_image *topic =
        r->topic ? r->topic
                 : image_find_topic(&b->process.image, b->cluster->topics[r->number].name);
    if (!topic)
        return true;
    if (!image_has_local_replica(&b->process.image, topic->partitions))
        return delete_replica(r);
    r->topic = topic;
    if (topic->partitions->replica_count == 1)
        r->loss = SIM_INTACT;
    if (r->log->has_loss && topic->partitions->replica_count == 1) {
        count_unreplicated_loss(r);
        return false;
    }
    if (r->log->has_loss)
        sim_replica_report_loss(r);
    propose_loss(r);
    /* It may wait in the queue, or for maintenance to release the log. */
    if (!is_reconciled(r) && sim_chance(b->cluster->sim, 50))
        reconcile(r);
    if (!is_reconciled(r))
        return r->log->role != SIM_LOG_LEADER ||
               (topic->partitions->leader == b->node && r->log->epoch == current_epoch(r));
    if (r->role == SIM_LEADING)
        sim_leader_step(r);
    else if (r->role == SIM_FOLLOWING)
        sim_follower_step(r);
    return true;
}
