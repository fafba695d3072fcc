/* SPDX-License-Identifier: Apache-2.0
 * A leader of the cluster model, as in busd/replication/leader.c.
 */
#include "sim/cluster/cluster.h"

#include <inttypes.h>

static int64_t
max64(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static struct isr_input
input_of(const struct sim_replica *r)
{
    const struct sim_process *p = &r->broker->process;
    return (struct isr_input){.image = &p->image,
        .partition = r->topic->partitions,
        .min_isr = image_min_isr(r->topic, r->topic->partitions),
        .lag_max_ms = settings_int(&p->image.settings, BROKER_REPLICA_LAG_TIME_MAX_MS),
        .imbalance_ms = settings_int(&p->image.settings, BROKER_LEADER_IMBALANCE_CHECK_INTERVAL_MS),
        .now_ms = p->clock.running_ms,
        .end_offset = r->log->records.end,
        .durable_offset = r->log->durable,
        .flush_wanted = max64(r->log->flush_wanted, r->flush_wanted),
        .flushes = r->broker->cluster->topics[r->number].flushes,
        .is_sealed = r->log->role == SIM_LOG_FOLLOWER,
        .is_stopping = p->is_stopping};
}

void
sim_leader_start(struct sim_replica *r)
{
    r->flush_wanted = 0;
    struct isr_input input = input_of(r);
    isr_init(&r->isr, &input, r->log->high_watermark, r->log->replicated,
        r->led_epoch == r->leader_epoch);
    r->led_epoch = r->leader_epoch;
}

void
sim_leader_close_stream(struct sim_replica *r, int32_t node, bool tells)
{
    int64_t fetch_id = r->streams[node].fetch_id;
    if (fetch_id == 0)
        return;
    if (tells)
        sim_replica_send(r, node, (struct sim_fetch){.type = SIM_REFUSED, .fetch_id = fetch_id});
    r->streams[node].fetch_id = 0;
    isr_forget(&r->isr, isr_find_follower(&r->isr, node));
}

static void
send_news(struct sim_replica *r, int32_t node)
{
    struct sim_stream *stream = &r->streams[node];
    const struct sim_records *records = &r->log->records;
    if (stream->next_offset < r->log->start) {
        sim_leader_close_stream(r, node, true);
        return;
    }
    if (stream->next_offset == records->end && stream->start >= r->log->start &&
        stream->high_watermark >= r->isr.high_watermark &&
        stream->committed >= r->isr.committed_offset && stream->flush_wanted >= r->isr.flush_wanted)
        return;
    struct sim_fetch out = {.type = SIM_DATA, .fetch_id = stream->fetch_id};
    out.previous = sim_records_id_before(records, stream->next_offset);
    out.start = stream->start = r->log->start;
    out.high_watermark = stream->high_watermark = r->isr.high_watermark;
    out.committed = stream->committed = r->isr.committed_offset;
    out.flush_wanted = stream->flush_wanted = max64(r->log->flush_wanted, r->isr.flush_wanted);
    while (out.count < MESSAGE_RECORDS && stream->next_offset < records->end)
        out.records[out.count++] = records->at[stream->next_offset++];
    sim_replica_send(r, node, out);
}

void
sim_leader_step(struct sim_replica *r)
{
    struct sim *sim = r->broker->cluster->sim;
    struct isr_state *isr = &r->isr;
    struct isr_input input = input_of(r);
    if (isr_step(isr, &input)) {
        struct partition_change change = isr->proposal;
        change.topic_id = r->topic->id;
        const struct metadata_record record = {.type = METADATA_PARTITION_CHANGE,
            .node = r->broker->node,
            .partitions = &change,
            .partition_count = 1};
        sim_broker_propose(r->broker, &record, sim->now_ms + ISR_PROPOSAL_TIMEOUT_MS);
    }
    sim_must(sim,
        isr->high_watermark >= r->log->high_watermark && isr->high_watermark <= input.end_offset,
        "R3: %s: node %d moves the HW from %" PRId64 " to %" PRId64, r->topic->name,
        r->broker->node, r->log->high_watermark, isr->high_watermark);
    sim_log_set_watermarks(r->log, isr->high_watermark, isr->replicated_offset);
    r->log->is_below_min_isr = !image_has_min_isr(r->topic, input.partition);
    sim_check_commit(r->broker, r->number, isr->committed_offset);
    if (input.flushes)
        sim_log_flush(r->broker, r->log,
            max64(input.is_sealed ? input.flush_wanted : 0, isr->first_end_offset));
    for (int32_t node = 1; node < NODES; node++)
        if (r->streams[node].fetch_id != 0)
            send_news(r, node);
}

/* Checks the follower's log, and opens its stream or says why not. */
static void
start_stream(struct sim_replica *r, int32_t from, const struct sim_fetch *in)
{
    int32_t epoch = in->last_epoch < in->leader_epoch ? in->last_epoch : in->leader_epoch;
    sim_leader_close_stream(r, from, false);
    const struct follower_log follower = {in->report.end_offset, in->last_epoch, false, false};
    const struct leader_log leader = {.start_offset = r->log->start,
        .high_watermark = r->log->high_watermark,
        .end_offset = r->log->records.end,
        .epoch_end = sim_log_epoch_end(r->log, epoch),
        .is_electable = isr_is_electable(&r->isr, r->topic->partitions, from)};
    enum divergence divergence = divergence_check(&follower, &leader);
    if (divergence != DIVERGENCE_NONE) {
        sim_replica_send(r, from,
            (struct sim_fetch){
                .type = divergence == DIVERGENCE_RESTART ? SIM_RESTART : SIM_DIVERGING,
                .start = leader.start_offset,
                .previous = sim_records_id_before(&r->log->records, leader.start_offset),
                .fetch_id = in->fetch_id,
                .diverging = leader.epoch_end});
        return;
    }
    r->streams[from] = (struct sim_stream){
        .fetch_id = in->fetch_id, .next_offset = follower.end_offset, .high_watermark = -1};
}

void
sim_leader_receive(struct sim_replica *r, int32_t from, const struct sim_fetch *in)
{
    int index = sim_replica_is(r, SIM_LEADING) ? isr_find_follower(&r->isr, from) : -1;
    if (in->type == SIM_START && index >= 0 && in->leader_epoch == r->leader_epoch)
        start_stream(r, from, in);
    else if (in->type == SIM_START)
        sim_replica_send(
            r, from, (struct sim_fetch){.type = SIM_REFUSED, .fetch_id = in->fetch_id});
    if (index < 0 || r->streams[from].fetch_id != in->fetch_id)
        return;
    if (in->type == SIM_STOP)
        sim_leader_close_stream(r, from, false);
    else
        isr_report(&r->isr, index, &in->report, r->broker->process.clock.running_ms);
}
