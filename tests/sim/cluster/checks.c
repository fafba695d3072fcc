/* SPDX-License-Identifier: Apache-2.0
 * The invariants of the cluster model: the safety of Raft, the bound of the lease, and these rules.
 *
 * R1  A leader epoch and an offset name one record, on every replica and for ever.
 * R2  A committed record is on every replica that a clean election can choose.
 * R3  Consumers see only what is below the high watermark, which does not fall.
 * R4  The metadata is a function of the Raft log alone.
 */
#include "base/array.h"
#include "base/check.h"
#include "controller/image_store.h"
#include "raft/raft_node.h"
#include "record/crc32c.h"
#include "sim/cluster/cluster.h"

#include <inttypes.h>

const struct partition_info *
sim_partition(const struct sim_cluster *c, int t)
{
    const struct topic_image *topic = image_find_topic(&c->image, c->topics[t].name);
    return topic ? topic->partitions : NULL;
}

static struct sim_epoch *
get_epoch(struct sim_topic *topic, int32_t epoch)
{
    MUST(ARRAY_RESERVE(topic->epochs, topic->epoch_capacity, (size_t)epoch + 1));
    while (topic->epoch_count <= (size_t)epoch)
        topic->epochs[topic->epoch_count++] = (struct sim_epoch){0};
    return &topic->epochs[epoch];
}

/* ---- Raft and the metadata ------------------------------------------------------------------- */

void
sim_check_raft_message(struct sim_broker *from, int32_t to, const struct peer_raft *m)
{
    struct sim_cluster *c = from->cluster;
    if (from->process.is_dying)
        return;
    if (m->type == RAFT_APPEND_ENTRIES || m->type == RAFT_INSTALL_SNAPSHOT) {
        MUST(ARRAY_RESERVE(c->term_leaders, c->term_capacity, (size_t)m->term + 1));
        while (c->term_count <= (size_t)m->term)
            c->term_leaders[c->term_count++] = 0;
        int64_t *leader = &c->term_leaders[m->term];
        sim_must(c->sim, *leader == 0 || *leader == m->raft_id,
            "Raft ids %" PRId64 " and %" PRId64 " both lead term %" PRId64, *leader, m->raft_id,
            m->term);
        if (*leader == 0)
            sim_trace(c->sim, "node %d leads term %" PRId64, from->node, m->term);
        *leader = m->raft_id;
        return;
    }
    struct metadata_log log = {.store = sim_broker_store(from)};
    MUST(metadata_log_load(&log) == 0);
    /* If the recipient is a replacement, the vote may be for its predecessor. */
    if (m->type == RAFT_REQUEST_VOTE_RESULT && m->is_granted && !m->is_pre_vote)
        sim_must(c->sim,
            log.state.term == m->term && log.state.vote > 0 &&
                (log.state.vote == c->brokers[to].raft_id || c->brokers[to].raft_id != to),
            "node %d sends a vote in term %" PRId64 " that it has not stored", from->node, m->term);
    if (m->type == RAFT_APPEND_ENTRIES_RESULT && m->rejected_index == 0)
        sim_must(c->sim, log.state.last_index >= m->index,
            "node %d confirms index %" PRId64 ", which it has not stored", from->node, m->index);
    metadata_log_fini(&log);
}

static uint32_t
image_crc(const struct metadata_image *image)
{
    struct buf bytes = {0};
    MUST(snapshot_encode(image, &bytes) == 0);
    uint32_t crc = crc32c(bytes.data, bytes.length);
    buf_fini(&bytes);
    return crc;
}

static int
as_digits(const int32_t *nodes, int32_t count)
{
    return count == 0 ? 0 : as_digits(nodes, count - 1) * 10 + nodes[count - 1];
}

static void
apply_to_cluster(struct sim_cluster *c, const struct quorum_item *item)
{
    struct partition_info before[TOPICS];
    for (int t = 0; t < TOPICS; t++)
        before[t] = sim_partition(c, t) ? *sim_partition(c, t)
                                        : (struct partition_info){.partition_epoch = -1};
    sim_apply_entry(&c->image, item);
    for (int t = 0; t < TOPICS; t++) {
        const struct partition_info *p = sim_partition(c, t);
        if (!p || p->partition_epoch == before[t].partition_epoch)
            continue;
        sim_trace(c->sim, "%s: leader %d in epoch %d; replicas %d, ISR %d, eligible %d, target %d",
            c->topics[t].name, p->leader, p->leader_epoch, as_digits(p->replicas, p->replica_count),
            as_digits(p->isr, p->isr_count), as_digits(p->eligible, p->eligible_count),
            as_digits(p->target.nodes, p->target.count));
        for (int32_t epoch = before[t].leader_epoch; epoch < p->leader_epoch; epoch++)
            get_epoch(&c->topics[t], epoch)->ended_ms = c->sim->now_ms;
    }
}

void
sim_check_entry(struct sim_broker *b, const struct quorum_item *item)
{
    struct sim_cluster *c = b->cluster;
    struct metadata_log log = {.store = sim_broker_store(b)};
    struct log_entry stored;
    MUST(metadata_log_load(&log) == 0 && metadata_log_read(&log, item->index, &stored) == 0);
    struct sim_entry entry = {.record_crc = crc32c(log.value.data, log.value.length),
        .incarnation = stored.incarnation,
        .sequence = stored.sequence};
    metadata_log_fini(&log);
    if (item->index <= c->index) {
        sim_must(c->sim, c->entries[item->index].record_crc == entry.record_crc,
            "node %d commits another entry at index %" PRId64, b->node, item->index);
        return;
    }
    MUST(item->index == ++c->index);
    for (int64_t i = 2; entry.incarnation != 0 && i < c->index; i++)
        if (c->entries[i].incarnation == entry.incarnation)
            sim_must(c->sim, c->entries[i].sequence < entry.sequence,
                "entry %" PRId64 " repeats or precedes the proposal at %" PRId64, c->index, i);
    sim_trace(c->sim, "node %d commits entry %" PRId64 " of term %" PRId64, b->node, c->index,
        stored.term);
    apply_to_cluster(c, item);
    entry.image_crc = image_crc(&c->image);
    MUST(ARRAY_RESERVE(c->entries, c->entry_capacity, (size_t)c->index + 1));
    c->entries[c->index] = entry;
}

void
sim_check_image(struct sim_broker *b)
{
    struct sim_cluster *c = b->cluster;
    int64_t index = b->process.applied_index;
    sim_must(c->sim,
        index <= c->index && c->entries[index].image_crc == image_crc(&b->process.image),
        "R4: node %d has other metadata at index %" PRId64, b->node, index);
}

/* ---- records --------------------------------------------------------------------------------- */

/*
 * A controller grants leases for one session timeout after it last heard from a majority, and a
 * lease lasts for two.
 */
void
sim_check_append(struct sim_broker *b, int t)
{
    struct sim_cluster *c = b->cluster;
    const struct sim_log *log = &b->logs[t];
    struct sim_epoch *epoch = get_epoch(&c->topics[t], log->epoch);
    sim_must(c->sim,
        epoch->leader == 0 || (epoch->leader == b->node && epoch->end_offset == log->records.end),
        "R1: %s: node %d appends at offset %" PRId64
        " of epoch %d, which node %d had led to %" PRId64,
        c->topics[t].name, b->node, log->records.end, log->epoch, epoch->leader, epoch->end_offset);
    sim_must(c->sim,
        log->role == SIM_LOG_UNREPLICATED || epoch->ended_ms == 0 ||
            c->sim->now_ms - epoch->ended_ms <= 3 * c->session_ms,
        "%s: node %d still has a lease, although epoch %d ended at %" PRId64 " ms",
        c->topics[t].name, b->node, log->epoch, epoch->ended_ms);
    epoch->leader = b->node;
    epoch->end_offset = log->records.end + 1;
}

/** Adds a log's records below `offset` to a history. Returns false if the two differ. */
static bool
extend_history(struct sim_records *history, const struct sim_records *log, int64_t offset)
{
    int64_t common = offset < history->end ? offset : history->end;
    if (offset > log->end ||
        sim_records_id_before(history, common) != sim_records_id_before(log, common))
        return false;
    while (history->end < offset)
        sim_records_add(history, log->at[history->end]);
    return true;
}

void
sim_check_commit(struct sim_broker *b, int t, int64_t offset)
{
    struct sim_topic *topic = &b->cluster->topics[t];
    struct sim *sim = b->cluster->sim;
    int64_t old_end = topic->committed.end;
    if (topic->may_lose_committed)
        return;
    sim_must(sim, extend_history(&topic->committed, &b->logs[t].records, offset),
        "R2: %s: node %d commits other records below offset %" PRId64, topic->name, b->node,
        offset);
    for (int64_t i = old_end; i < topic->committed.end; i++) {
        const struct sim_record *record = &topic->committed.at[i];
        sim_must(sim, record->sequence >= topic->next_sequences[record->writer],
            "%s: the batch at offset %" PRId64 " is a duplicate or out of order", topic->name, i);
        topic->next_sequences[record->writer] = record->sequence + 1;
    }
}

void
sim_check_read(struct sim_broker *b, int t, int64_t offset)
{
    struct sim_topic *topic = &b->cluster->topics[t];
    if (topic->may_lose_committed || (topic->flushes && topic->may_lose_consumed))
        return;
    sim_must(b->cluster->sim, extend_history(&topic->consumed, &b->logs[t].records, offset),
        "R3: %s: a consumer on node %d reads other records below offset %" PRId64, topic->name,
        b->node, offset);
}

/** Returns true after a reboot that the controller will take for a loss, but does not know yet. */
static bool
has_rebooted(const struct sim_broker *b, int t)
{
    return !b->cluster->topics[t].flushes &&
           image_find_node(&b->cluster->image, b->node)->boots != b->boots;
}

/** Returns true if a replica has lost records, and the controller has yet to act on that. */
static bool
is_loss_unreported(const struct sim_broker *b, int t)
{
    return b->logs[t].has_loss || b->process.replicas[t].loss != SIM_INTACT || has_rebooted(b, t);
}

/* A partition survives the failure of fewer replicas at a time than min.insync.replicas. */
void
sim_check_electable(struct sim_cluster *c, int t)
{
    struct sim_topic *topic = &c->topics[t];
    const struct topic_image *image = image_find_topic(&c->image, topic->name);
    if (!image || topic->may_lose_committed)
        return;
    const struct partition_info *p = image->partitions;
    int32_t failed = 0, damaged = 0, min_isr = image_min_isr(image, p);
    int64_t end = topic->committed.end;
    /* A higher minimum protects the earlier records only once that many replicas have them. */
    if (min_isr < topic->lowest_min_isr)
        topic->lowest_min_isr = min_isr;
    for (int32_t i = 0; i < p->replica_count; i++) {
        struct sim_log *log = &c->brokers[p->replicas[i]].logs[t];
        log->is_damaged |= has_rebooted(&c->brokers[p->replicas[i]], t);
        failed += log->is_failed || log->is_damaged;
        damaged += log->is_damaged;
    }
    if (failed == 0 && p->isr_count >= min_isr)
        topic->lowest_min_isr = min_isr;
    if (damaged > 0 && failed >= topic->lowest_min_isr) {
        sim_trace(
            c->sim, "%s: %d replicas have failed, so records may be lost", topic->name, failed);
        topic->may_lose_committed = true;
        return;
    }
    for (int32_t i = 0; i < p->replica_count; i++) {
        struct sim_broker *b = &c->brokers[p->replicas[i]];
        struct sim_log *log = &b->logs[t];
        bool is_in_isr = nodes_contain(p->isr, p->isr_count, b->node);
        if ((!is_in_isr && !nodes_contain(p->eligible, p->eligible_count, b->node)) ||
            is_loss_unreported(b, t))
            continue;
        bool has_records = sim_records_id_before(&log->records, end) ==
                           sim_records_id_before(&topic->committed, end);
        sim_must(c->sim,
            end <= log->start || (has_records && (!topic->flushes || log->durable >= end)),
            "R2: %s: node %d can be elected, but lacks committed records below %" PRId64
            "; its log ends at %" PRId64 " and is durable below %" PRId64,
            topic->name, b->node, end, log->records.end, log->durable);
        if (is_in_isr)
            log->is_failed = log->is_damaged = false;
    }
}
