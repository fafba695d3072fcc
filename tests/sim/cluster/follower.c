/* SPDX-License-Identifier: Apache-2.0
 * A follower of the cluster model, as in busd/replication/follower.c.
 */
#include "sim/cluster/cluster.h"

#include <inttypes.h>

static int64_t
min64(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

void
sim_follower_retry(struct sim_replica *r)
{
    struct sim *sim = r->broker->cluster->sim;
    r->fetcher = (struct sim_fetcher){
        .was_accepted = r->fetcher.was_accepted, .retry_ms = sim->now_ms + sim_pick(sim, 50)};
}

static void
follow_watermarks(struct sim_replica *r)
{
    struct sim_log *log = r->log;
    int64_t high_watermark = min64(r->fetcher.high_watermark, log->records.end);
    int64_t committed = min64(r->fetcher.committed, high_watermark);
    if (r->broker->cluster->topics[r->number].flushes)
        committed = min64(committed, log->durable);
    sim_log_flush(r->broker, log, min64(r->fetcher.flush_wanted, log->records.end));
    sim_log_set_watermarks(log, high_watermark, committed);
    sim_check_commit(r->broker, r->number, committed);
}

void
sim_follower_step(struct sim_replica *r)
{
    struct sim_process *p = &r->broker->process;
    struct sim_fetcher *fetcher = &r->fetcher;
    const struct follower_report *old = &fetcher->report;
    if (!p->connections[PEER_REPLICATION][r->leader] || fetcher->state == SIM_FETCH_REQUESTED ||
        r->broker->cluster->sim->now_ms < fetcher->retry_ms)
        return;
    const struct follower_report report = {.end_offset = r->log->records.end,
        .durable_offset = r->log->durable,
        .node_epoch = image_find_node(&p->image, r->broker->node)->epoch,
        .is_stopping = p->is_stopping};
    bool is_first = fetcher->state == SIM_FETCH_NONE;
    if (is_first) {
        fetcher->state = SIM_FETCH_REQUESTED;
        fetcher->fetch_id = ++p->last_fetch_id;
    } else {
        follow_watermarks(r);
        if (report.end_offset == old->end_offset && report.durable_offset == old->durable_offset &&
            report.node_epoch == old->node_epoch && report.is_stopping == old->is_stopping)
            return;
    }
    fetcher->report = report;
    sim_replica_send(r, r->leader,
        (struct sim_fetch){.type = is_first ? SIM_START : SIM_REPORT,
            .fetch_id = fetcher->fetch_id,
            .leader_epoch = r->leader_epoch,
            .last_epoch = sim_log_epoch_before(r->log, report.end_offset),
            .report = report});
}

static void
request_cut(struct sim_replica *r, const struct sim_fetch *in)
{
    struct epoch_end leader = in->diverging;
    r->cut_restarts = in->type == SIM_RESTART;
    r->cut_previous = in->previous;
    r->cut_offset = r->cut_restarts
                        ? in->start
                        : divergence_offset(leader, sim_log_epoch_end(r->log, leader.epoch));
    r->fetcher = (struct sim_fetcher){0};
    sim_must(r->broker->cluster->sim, r->cut_restarts || r->cut_offset < r->log->records.end,
        "%s: node %d is told that epoch %d ends at %" PRId64 ", which explains no divergence",
        r->topic->name, r->broker->node, leader.epoch, leader.end_offset);
}

static void
on_data(struct sim_replica *r, const struct sim_fetch *in)
{
    struct sim_cluster *c = r->broker->cluster;
    struct sim_records *records = &r->log->records;
    const struct partition_info *p = r->topic->partitions;
    r->fetcher.state = SIM_FETCH_ACCEPTED;
    r->fetcher.was_accepted = true;
    r->fetcher.high_watermark = in->high_watermark;
    r->fetcher.committed = in->committed;
    r->fetcher.flush_wanted = in->flush_wanted;
    r->log->leader_start = in->start;
    if (records->end == r->log->restart)
        sim_records_copy_prefix(records, c, in->previous);
    sim_must(c->sim, in->previous == sim_records_id_before(records, records->end),
        "R1: %s: node %d differs from its leader below offset %" PRId64, r->topic->name,
        r->broker->node, records->end);
    if (in->count > 0 && !c->is_calm && c->sim->now_ms < r->broker->failing_until_ms) {
        sim_follower_retry(r);
        if (nodes_contain(p->isr, p->isr_count, r->broker->node))
            sim_replica_report_loss(r);
        return;
    }
    for (int i = 0; i < in->count; i++)
        sim_records_add(records, in->records[i]);
}

void
sim_follower_receive(struct sim_replica *r, int32_t from, const struct sim_fetch *in)
{
    if (r->fetcher.fetch_id != in->fetch_id) {
        if (in->type != SIM_REFUSED)
            sim_replica_send(
                r, from, (struct sim_fetch){.type = SIM_STOP, .fetch_id = in->fetch_id});
    } else if (!sim_replica_is(r, SIM_FOLLOWING) || in->type == SIM_REFUSED) {
        sim_follower_retry(r);
    } else if (in->type != SIM_DATA) {
        request_cut(r, in);
    } else {
        on_data(r, in);
    }
}
