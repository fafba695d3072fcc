/* SPDX-License-Identifier: Apache-2.0
 * The clients of the cluster model, and what busd answers them. A writer appends through busd, or
 * in place as in libbus/producer/commit.c. Clients try brokers at random, so they also find those
 * that only believe that they lead.
 */
#include "producer/append_outcome.h"
#include "sim/cluster/cluster.h"

#include <inttypes.h>

enum answer { ANSWER_YES, ANSWER_WAIT, ANSWER_ERROR };

/* ---- busd, as in replication/replica.c and api/data/resolve_appends.c ------------------------ */

static bool
is_unreplicated(const struct sim_replica *r)
{
    const struct partition_info *p = r->topic->partitions;
    return p->replica_count == 1 && r->log->role == SIM_LOG_UNREPLICATED &&
           r->log->epoch == image_leader_epoch(&r->broker->process.image, p);
}

static bool
check_leader(const struct sim_replica *r)
{
    return sim_broker_is_serving(r->broker) && r->topic &&
           (is_unreplicated(r) || (sim_replica_is(r, SIM_LEADING) && !r->isr.is_handing_over &&
                                      r->log->role == SIM_LOG_LEADER));
}

static bool
check_append(const struct sim_replica *r, bool acks_all)
{
    return check_leader(r) &&
           (is_unreplicated(r) ||
               (r->broker->cluster->sim->now_ms < r->broker->process.lease_ms &&
                   (!acks_all || image_has_min_isr(r->topic, r->topic->partitions))));
}

static enum answer
check_commit(struct sim_replica *r, int32_t epoch, int64_t end_offset)
{
    bool flushes = r->broker->cluster->topics[r->number].flushes;
    if (r->topic && is_unreplicated(r)) {
        sim_log_flush(r->broker, r->log, flushes ? end_offset : 0);
        return !flushes || r->log->durable >= end_offset ? ANSWER_YES : ANSWER_WAIT;
    }
    if (r->isr.leader_epoch == epoch && r->isr.committed_offset >= end_offset)
        return ANSWER_YES;
    if (r->isr.leader_epoch != epoch || !sim_replica_is(r, SIM_LEADING) ||
        !image_has_min_isr(r->topic, r->topic->partitions))
        return ANSWER_ERROR;
    if (end_offset > r->flush_wanted)
        r->flush_wanted = end_offset;
    if (flushes)
        sim_log_flush(r->broker, r->log, end_offset);
    return ANSWER_WAIT;
}

static bool
resolve_appends(
    struct sim_replica *r, int32_t epoch, int64_t end_offset, struct epoch_resolution *out)
{
    if (epoch == r->log->epoch) {
        *out = (struct epoch_resolution){end_offset, epoch};
        return check_commit(r, epoch, end_offset) == ANSWER_YES;
    }
    if (epoch > r->log->epoch || !check_append(r, true) ||
        (!is_unreplicated(r) && !isr_is_epoch_committed(&r->isr, r->topic->partitions)))
        return false;
    out->end_offset = sim_log_epoch_end(r->log, epoch).end_offset;
    out->last_epoch =
        out->end_offset > r->log->start ? sim_log_epoch_before(r->log, out->end_offset) : -1;
    return check_commit(r, r->log->epoch, out->end_offset) == ANSWER_YES;
}

/** Returns the replica of any broker that serves as the leader, or NULL. */
static struct sim_replica *
find_leader(struct sim_cluster *c, int t)
{
    struct sim_broker *b = &c->brokers[sim_between(c->sim, 1, c->size)];
    return b->process.quorum && check_leader(&b->process.replicas[t]) ? &b->process.replicas[t]
                                                                      : NULL;
}

/* ---- writers --------------------------------------------------------------------------------- */

static int64_t
offset_of(const struct sim_writer *w, int32_t sequence)
{
    return w->offsets[sequence % WRITER_WINDOW];
}

/** Acknowledges the oldest batch of a writer with acks=all, on the word of `broker`. */
static void
acknowledge(struct sim_broker *broker, int t, struct sim_writer *w)
{
    struct sim_topic *topic = &broker->cluster->topics[t];
    const struct sim_records *log = &broker->logs[t].records;
    int64_t offset = offset_of(w, w->done);
    /* A request may be answered after the log has been cut. */
    if (offset >= topic->committed.end && offset < log->end)
        sim_check_commit(broker, t, offset + 1);
    sim_must(broker->cluster->sim,
        topic->may_lose_committed ||
            (offset < topic->committed.end && topic->committed.at[offset].sequence == w->done &&
                topic->committed.at[offset].writer == w - topic->writers),
        "%s: a batch of epoch %d is acknowledged at offset %" PRId64 ", where it is not",
        topic->name, w->epoch, offset);
    w->done++;
}

/** Gives up the batches that have been sent, whose outcome stays unknown. */
static void
abandon(struct sim_writer *w)
{
    w->done = w->sent;
    w->goal = 0;
    w->broker = NULL;
    w->is_in_doubt = false;
}

static void
await_response(int t, struct sim_writer *w)
{
    enum answer answer = w->run == w->broker->runs ? ANSWER_YES : ANSWER_ERROR;
    while (answer == ANSWER_YES && w->done < w->sent && sim_broker_is_serving(w->broker)) {
        answer = check_commit(&w->broker->process.replicas[t], w->epoch, offset_of(w, w->done) + 1);
        if (answer == ANSWER_YES)
            acknowledge(w->broker, t, w);
    }
    if (answer == ANSWER_ERROR)
        abandon(w);
}

static void
await_control_page(int t, struct sim_writer *w)
{
    struct sim_log *log = &w->broker->logs[t];
    bool flushes = w->broker->cluster->topics[t].flushes;
    w->is_in_doubt = log->generation != w->generation;
    if (w->is_in_doubt)
        return;
    if (flushes)
        sim_log_flush(w->broker, log, offset_of(w, w->sent - 1) + 1);
    while (w->done < w->sent && offset_of(w, w->done) < log->replicated &&
           (!flushes || offset_of(w, w->done) < log->durable))
        acknowledge(w->broker, t, w);
}

static void
resolve_doubt(struct sim_cluster *c, int t, struct sim_writer *w)
{
    struct sim_replica *leader = find_leader(c, t);
    struct epoch_resolution resolution;
    if (!leader || !resolve_appends(leader, w->epoch, offset_of(w, w->sent - 1) + 1, &resolution))
        return;
    sim_trace(c->sim, "%s: node %d says that epoch %d ends at %" PRId64, c->topics[t].name,
        leader->broker->node, w->epoch, resolution.end_offset);
    while (w->done < w->sent) {
        int64_t offset = offset_of(w, w->done);
        enum append_outcome outcome = append_outcome(&resolution, w->epoch, offset, offset + 1);
        sim_must(c->sim, outcome != OUTCOME_UNKNOWN || c->has_retention,
            "an outcome is unknown without retention");
        if (outcome == OUTCOME_COMMITTED)
            acknowledge(leader->broker, t, w);
        else if (outcome == OUTCOME_LOST)
            w->sent = w->done;
        else
            w->done++;
    }
    w->is_in_doubt = false;
    w->broker = NULL;
}

static bool
may_append(struct sim_cluster *c, int t, struct sim_writer *w, bool acks_all)
{
    struct sim_replica *leader =
        w->done == w->sent && (!w->broker || sim_chance(c->sim, 5)) ? find_leader(c, t) : NULL;
    if (leader) {
        w->broker = leader->broker;
        w->is_direct = sim_chance(c->sim, 70);
        w->generation = leader->log->generation;
        w->run = w->broker->runs;
    }
    if (!w->broker)
        return false;
    const struct sim_log *log = &w->broker->logs[t];
    bool is_attached = log->generation == w->generation;
    if (w->is_direct ? is_attached && (log->role == SIM_LOG_UNREPLICATED ||
                                          (c->sim->now_ms < w->broker->page_lease_ms &&
                                              !(acks_all && log->is_below_min_isr)))
                     : is_attached && w->broker->process.quorum && w->run == w->broker->runs &&
                           check_append(&w->broker->process.replicas[t], acks_all))
        return true;
    if (w->done == w->sent && (!is_attached || sim_chance(c->sim, 5)))
        w->broker = NULL;
    return false;
}

static void
append(struct sim_cluster *c, int t, struct sim_writer *w, bool acks_all)
{
    struct sim_log *log = &w->broker->logs[t];
    struct sim_records *records = &log->records;
    sim_check_append(w->broker, t);
    w->epoch = log->epoch;
    w->offsets[w->sent % WRITER_WINDOW] = records->end;
    sim_records_add(records, (struct sim_record){.id = (int32_t)c->appended.end,
                                 .previous = sim_records_id_before(records, records->end),
                                 .epoch = log->epoch,
                                 .writer = (int32_t)(w - c->topics[t].writers),
                                 .sequence = w->sent++});
    sim_records_add(&c->appended, records->at[records->end - 1]);
    if (log->role == SIM_LOG_UNREPLICATED)
        log->high_watermark = records->end;
    if (!acks_all) {
        w->done = w->sent;
    } else if (log->role == SIM_LOG_UNREPLICATED) {
        if (c->topics[t].flushes)
            log->durable = records->end;
        acknowledge(w->broker, t, w);
    } else if (w->is_direct && c->topics[t].flushes) {
        log->flush_wanted = records->end;
    }
}

static void
step_writer(struct sim_cluster *c, int t, struct sim_writer *w, bool acks_all)
{
    /* A broker that is gone for good leaves its clients without an answer. */
    if (w->broker && ((w->is_direct && !w->broker->is_powered) || w->broker->is_wiped ||
                         w->broker->knows_revocation))
        abandon(w);
    if (w->is_in_doubt)
        resolve_doubt(c, t, w);
    else if (w->done < w->sent)
        (w->is_direct ? await_control_page : await_response)(t, w);
    if (c->is_calm && w->goal == 0)
        w->goal = w->created + 1;
    if (w->created - w->done < WRITER_WINDOW &&
        (c->is_calm ? w->created < w->goal : sim_chance(c->sim, 10)))
        w->created++;
    if (!w->is_in_doubt && w->sent < w->created && may_append(c, t, w, acks_all))
        append(c, t, w, acks_all);
}

/* ---- consumers ------------------------------------------------------------------------------- */

/* A consumer that has attached reads in place, whatever happens to busd, so any page will do. */
static void
consume(struct sim_cluster *c, int t)
{
    struct sim_broker *b = &c->brokers[sim_between(c->sim, 1, c->size)];
    if (b->is_powered && b->logs[t].high_watermark > b->logs[t].start)
        sim_check_read(b, t, b->logs[t].high_watermark);
}

void
sim_clients_step(struct sim_cluster *c, int t)
{
    for (int i = 0; i < WRITERS; i++)
        step_writer(c, t, &c->topics[t].writers[i], i < WRITERS - 1);
    consume(c, t);
}
