/* SPDX-License-Identifier: Apache-2.0
 * A run of the cluster model. One broker grows to three or five while an operator creates and moves
 * topics and removes brokers, clients use the topics and faults strike. Then the faults end, and
 * the cluster must recover in full.
 */
#include "sim/cluster/cluster.h"

#include "base/check.h"
#include "base/trace.h"
#include "metadata/planner.h"
#include "metadata/reassignment.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { RECOVERY_MS = 60000, NUMBER_BYTES = 24 };

/* ---- the operator ---------------------------------------------------------------------------- */

static void
propose(struct sim_broker *b, struct metadata_record record)
{
    sim_broker_propose(b, &record, b->cluster->sim->now_ms + 1000);
}

static struct setting_change
number_setting(const char *name, int64_t value, char text[NUMBER_BYTES])
{
    snprintf(text, NUMBER_BYTES, "%" PRId64, value);
    return (struct setting_change){name, text, SETTING_OP_SET};
}

static void
configure(struct sim_broker *b)
{
    struct sim_cluster *c = b->cluster;
    char text[4][NUMBER_BYTES];
    const struct setting_change settings[] = {
        number_setting("broker.session.timeout.ms", c->session_ms, text[0]),
        number_setting(
            "replica.lag.time.max.ms", c->session_ms << sim_pick(c->sim, 4) >> 1, text[1]),
        number_setting(
            "leader.imbalance.check.interval.ms", c->session_ms * sim_pick(c->sim, 4), text[2]),
        number_setting("cluster.voters", sim_chance(c->sim, 50) ? 3 : 5, text[3])};
    propose(b,
        (struct metadata_record){
            .type = METADATA_BROKER_ALTER, .node = -1, .settings = settings, .setting_count = 4});
}

static void
add_broker(struct sim_broker *b)
{
    const struct sim_cluster *c = b->cluster;
    const struct metadata_image *image = &c->image;
    int32_t node = (int32_t)image->node_count + 1;
    const struct node_addresses addresses = {.key = {(uint8_t)node},
        .host = "host",
        .port = node,
        .omitted_roles = node == c->special_node ? c->omitted_roles : 0};
    struct metadata_record record = {
        .type = image->admission.invitation_count > 0 ? METADATA_NODE_JOIN : METADATA_NODE_INVITE,
        .invitation = {1},
        .invite.uses = NODES,
        .addresses = &addresses};
    if (settings_is_set(&image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS))
        propose(b, record);
    else
        configure(b);
}

static bool
has_grown(const struct sim_cluster *c)
{
    return c->brokers[c->size].raft_id != 0;
}

/** Limits a replication factor to the brokers that are left for replicas. */
static int32_t
possible_factor(const struct sim_cluster *c, int32_t factor)
{
    int32_t brokers = image_replica_node_count(&c->image);
    return has_grown(c) && brokers < factor ? brokers : factor;
}

static void
manage_topic(struct sim_broker *b, int t)
{
    struct sim_cluster *c = b->cluster;
    const struct sim_topic *topic = &c->topics[t];
    const struct partition_info *p = sim_partition(c, t);
    int32_t factor = p ? reassignment_result(p).count : 0;
    char text[NUMBER_BYTES];
    struct setting_change settings[] = {
        {"flush.on.ack", topic->flushes ? "true" : "false", SETTING_OP_SET},
        {"unclean.leader.election.enable", topic->allows_unclean ? "true" : "false",
            SETTING_OP_SET},
        number_setting("min.insync.replicas", topic->min_isr, text)};
    struct metadata_record record = {
        .name = topic->name, .id = {{(uint8_t)(t + 1)}}, .topic.partition_count = 1};
    if (!p && image_replica_node_count(&c->image) >= possible_factor(c, topic->first_factor)) {
        record.type = METADATA_TOPIC_CREATE;
        record.factor = possible_factor(c, topic->first_factor);
        record.settings = settings;
        record.setting_count = topic->min_isr > 0 ? 3 : 2;
    } else if (p && factor < possible_factor(c, topic->factor) &&
               (c->is_calm || sim_chance(c->sim, 3))) {
        sim_plan(b, t, possible_factor(c, topic->factor));
        return;
    } else if (p && !c->is_calm && sim_pick(c->sim, 200) == 0) {
        settings[2] = number_setting(settings[2].name,
            sim_between(c->sim, 1, factor < topic->factor ? factor : topic->factor), text);
        record.type = METADATA_TOPIC_ALTER;
        record.settings = &settings[2];
        record.setting_count = 1;
    } else {
        sim_operate_moves(b, t);
        return;
    }
    propose(b, record);
}

static void
operate(struct sim_cluster *c)
{
    struct sim_broker *b = &c->brokers[sim_between(c->sim, 1, c->size)];
    if (!sim_broker_is_serving(b) || !b->process.is_registered)
        return;
    if (c->image.node_count < (size_t)c->size && !has_grown(c) && sim_chance(c->sim, 30))
        add_broker(b);
    else if (sim_chance(c->sim, 30))
        sim_operate_members(b);
    else
        manage_topic(b, (int)sim_pick(c->sim, TOPICS));
}

/* ---- faults ---------------------------------------------------------------------------------- */

#define FAULTS(X)                                                                                  \
    X(KILL)                                                                                        \
    X(KILL_CONTROLLER_IN_MOVE)                                                                     \
    X(KILL_IN_WRITE)                                                                               \
    X(POWER_LOSS)                                                                                  \
    X(POWER_LOSS_OF_ALL)                                                                           \
    X(LOST_DISK)                                                                                   \
    X(STOP)                                                                                        \
    X(GRACEFUL_STOP)                                                                               \
    X(STALL)                                                                                       \
    X(SLOW_DISK) X(FAILING_DISK) X(LOST_TAIL) X(SPLIT) X(ONE_WAY) X(PARTIAL) X(DELAY) X(RESET)
#define X(name) FAULT_##name,
enum fault { FAULTS(X) FAULT_COUNT };
#undef X
#define X(name) #name,
static const char *const fault_names[] = {FAULTS(X)};
#undef X

static void
cut_power(struct sim_broker *b, int64_t down_ms)
{
    if (!b->is_powered)
        return;
    b->is_powered = false;
    b->boots++;
    b->page_lease_ms = 0;
    sim_broker_kill(b, down_ms);
    sim_logs_lose_power(b);
}

/* Damage that storage finds and cuts off. It can take flushed records too. */
static void
lose_tail(struct sim_broker *b, int t)
{
    struct sim_cluster *c = b->cluster;
    struct sim_log *log = &b->logs[t];
    if (log->role != SIM_LOG_LEADER && log->role != SIM_LOG_FOLLOWER)
        return;
    int64_t end = log->records.end - sim_between(c->sim, 0, 30);
    sim_trace(c->sim, "%s: node %d loses its log from %" PRId64, c->topics[t].name, b->node, end);
    sim_log_truncate(log, end > log->start ? end : log->start);
    log->has_loss = log->is_damaged = c->topics[t].may_lose_consumed = true;
}

static void
disturb_network(struct sim_cluster *c, enum fault fault, int32_t node, int64_t until_ms)
{
    int32_t other = (int32_t)sim_between(c->sim, 1, c->size);
    bool is_inbound = sim_chance(c->sim, 50);
    if (fault == FAULT_RESET)
        sim_net_reset(c, (int)sim_pick(c->sim, CHANNELS), node, other);
    for (int32_t from = 1; from <= c->size; from++)
        for (int32_t to = 1; to <= c->size; to++) {
            int inside = (from == node || from == other) + (to == node || to == other);
            bool is_one_way = (is_inbound ? to : from) == node;
            if ((fault == FAULT_SPLIT && inside == 1) || (fault == FAULT_PARTIAL && inside == 2) ||
                (fault == FAULT_ONE_WAY && is_one_way))
                c->cut_until_ms[from][to] = until_ms;
            else if (fault == FAULT_DELAY && is_one_way)
                c->slow_until_ms[from][to] = until_ms;
        }
}

static void
inject(struct sim_broker *b, enum fault fault)
{
    struct sim_cluster *c = b->cluster;
    struct sim *sim = c->sim;
    int64_t longest_ms = sim_chance(sim, 40) ? 200 : sim_chance(sim, 90) ? 4 * c->session_ms : 8000;
    int64_t duration_ms = sim_between(sim, 1, longest_ms), until_ms = sim->now_ms + duration_ms;
    if (fault == FAULT_KILL_CONTROLLER_IN_MOVE && !(b = sim_controller_during_move(c)))
        return;
    sim_trace(sim, "%s at node %d for %" PRId64 " ms", fault_names[fault], b->node, duration_ms);
    if (fault == FAULT_KILL || fault == FAULT_KILL_CONTROLLER_IN_MOVE)
        sim_broker_kill(b, duration_ms);
    else if (fault == FAULT_KILL_IN_WRITE)
        b->dies_in_write_until_ms = until_ms;
    else if (fault == FAULT_POWER_LOSS)
        cut_power(b, duration_ms);
    else if (fault == FAULT_POWER_LOSS_OF_ALL && sim_chance(sim, 30))
        for (int32_t node = 1; node <= c->size; node++)
            cut_power(&c->brokers[node], sim_between(sim, 1, duration_ms));
    else if (fault == FAULT_LOST_DISK)
        sim_lose_disk(b);
    else if (fault == FAULT_STOP && b->process.quorum)
        b->process.stopped_until_ms = until_ms;
    else if (fault == FAULT_GRACEFUL_STOP && b->process.quorum)
        b->process.is_stopping = true;
    else if (fault == FAULT_STALL && b->process.quorum)
        b->process.stalled_until_ms = until_ms;
    else if (fault == FAULT_SLOW_DISK)
        b->slow_until_ms = until_ms;
    else if (fault == FAULT_FAILING_DISK)
        b->failing_until_ms = until_ms;
    else if (fault == FAULT_LOST_TAIL)
        lose_tail(b, (int)sim_pick(sim, TOPICS));
    else if (fault >= FAULT_SPLIT)
        disturb_network(c, fault, b->node, until_ms);
}

/* A change of the members is committed within a few steps, so random faults rarely hit one. */
static void
disturb_member_change(struct sim_cluster *c)
{
    static const enum fault faults[] = {FAULT_KILL, FAULT_POWER_LOSS, FAULT_SPLIT, FAULT_ONE_WAY};
    struct sim_broker *controller = sim_controller_changing_members(c);
    if (controller && sim_chance(c->sim, c->member_fault_percent))
        inject(controller, faults[sim_pick(c->sim, sizeof faults / sizeof faults[0])]);
}

/* ---- a run ----------------------------------------------------------------------------------- */

static void
plan_topic(struct sim_cluster *c, int t)
{
    struct sim *sim = c->sim;
    struct sim_topic *topic = &c->topics[t];
    topic->name[0] = (char)('a' + t);
    topic->factor = sim_chance(sim, 20) ? 2 : sim_chance(sim, 60) ? 3 : c->size;
    topic->first_factor =
        sim_chance(sim, 70) ? topic->factor : (int32_t)sim_between(sim, 1, topic->factor);
    topic->min_isr = sim_chance(sim, 40) ? 0 : (int32_t)sim_between(sim, 1, topic->factor);
    topic->flushes = sim_chance(sim, 70);
    topic->may_lose_committed = topic->allows_unclean = sim_chance(sim, 10);
    sim_trace(sim, "%s: %d replicas, later %d; min.insync.replicas %d, flush.on.ack %d, unclean %d",
        topic->name, topic->first_factor, topic->factor, topic->min_isr, topic->flushes,
        topic->allows_unclean);
}

/* Each seed uses only some kinds of faults, so that no kind always hides the effects of another. */
static void
set_up(struct sim_cluster *c, struct sim *sim)
{
    c->sim = sim;
    c->size = sim_chance(sim, 60) ? 3 : 5;
    c->step_ms = 5 << sim_pick(sim, 4);
    c->session_ms = 300 + c->step_ms * sim_between(sim, 10, 40);
    c->faults = sim_pick(sim, 1 << FAULT_COUNT) | 1U << sim_pick(sim, FAULT_COUNT);
    c->move_percent = sim_chance(sim, 40) ? 0 : 1U << sim_pick(sim, 5);
    c->retire_permille = sim_chance(sim, 40) ? 0 : 8U << sim_pick(sim, 4);
    c->special_node = sim_chance(sim, 70) ? 0 : (int32_t)sim_between(sim, 2, c->size);
    c->omitted_roles = (uint8_t)sim_between(sim, 1, NODE_ROLES_ALL);
    c->has_retention = sim_chance(sim, 40);
    c->member_fault_percent = sim->seed % 2 == 1 ? 50 : 0; /* the regression seeds are even */
    sim_records_add(&c->appended, (struct sim_record){0});
    image_init(&c->image, NULL);
    int min_isr = settings_find(&setting_table_broker, "min.insync.replicas");
    for (int32_t node = 1; node <= c->size; node++) {
        struct sim_broker *b = &c->brokers[node];
        b->cluster = c;
        b->node = node;
        /* The busd.conf of a broker that joins must have no effect on the metadata. */
        settings_init(&b->static_settings, &setting_table_broker, SETTING_FROM_STATIC, NULL);
        if (node % 2 == 0)
            MUST(settings_set(&b->static_settings, (unsigned)min_isr, "3") == 0);
    }
    for (int t = 0; t < TOPICS; t++)
        plan_topic(c, t);
    sim_broker_bootstrap(&c->brokers[1]);
}

static void
tear_down(struct sim_cluster *c)
{
    for (struct sim_broker *b = c->brokers + 1; b <= c->brokers + c->size; b++) {
        sim_broker_kill(b, 0);
        settings_fini(&b->static_settings);
        buf_fini(&b->saved_image);
        for (size_t i = 0; i < b->value_count; i++)
            buf_fini(&b->values[i].value);
        free(b->values);
        for (int t = 0; t < TOPICS; t++)
            free(b->logs[t].records.at);
    }
    for (int t = 0; t < TOPICS; t++) {
        free(c->topics[t].committed.at);
        free(c->topics[t].consumed.at);
        free(c->topics[t].epochs);
    }
    image_fini(&c->image);
    free(c->appended.at);
    free(c->entries);
    free(c->term_leaders);
    free(c);
}

static void
step(struct sim_cluster *c)
{
    struct sim *sim = c->sim;
    sim->now_ms += sim_between(sim, 1, c->step_ms);
    for (int t = 0; t < TOPICS; t++) /* a fault may have exceeded what a topic survives */
        sim_check_electable(c, t);
    if (sim_chance(sim, 40))
        operate(c);
    sim_recover_quorum(c);
    sim_net_step(c);
    for (int32_t i = 0, first = (int32_t)sim_pick(sim, NODES); i < c->size; i++)
        sim_broker_step(&c->brokers[1 + (first + i) % c->size]);
    for (int t = 0; t < TOPICS; t++)
        sim_clients_step(c, t);
    sim->step++;
}

/** Returns what a topic still lacks for a full recovery, or NULL. */
static const char *
topic_problem(const struct sim_cluster *c, int t)
{
    const struct sim_topic *topic = &c->topics[t];
    const struct partition_info *p = sim_partition(c, t);
    if (!p || p->leader < 0 || p->isr_count < possible_factor(c, topic->factor) ||
        p->isr_count < p->replica_count)
        return "a partition lacks its leader or an in-sync replica";
    if (p->target.count > 0)
        return "a reassignment has not ended";
    for (int32_t node = 1; node <= c->size; node++)
        if (c->brokers[node].logs[t].records.end > 0 && image_find_node(&c->image, node) &&
            !nodes_contain(p->replicas, p->replica_count, node))
            return "a replica that has moved away is not deleted";
    for (const struct sim_writer *w = topic->writers; w < topic->writers + WRITERS; w++)
        if (w->goal == 0 || w->done < w->goal)
            return "a writer is stuck";
    const struct sim_records *leader = &c->brokers[p->leader].logs[t].records;
    for (int32_t i = 0; i < p->replica_count; i++) {
        const struct sim_log *log = &c->brokers[p->replicas[i]].logs[t];
        if (log->has_loss || log->high_watermark != leader->end ||
            sim_records_id_before(&log->records, log->records.end) !=
                sim_records_id_before(leader, leader->end))
            return "a replica differs from its leader";
    }
    return NULL;
}

/** Returns what the cluster still lacks for a full recovery, or NULL. */
static const char *
cluster_problem(const struct sim_cluster *c)
{
    const char *problem = NULL;
    for (int32_t node = 1; node <= c->size; node++) {
        const struct node_info *info = image_find_node(&c->image, node);
        const struct sim_process *p = &c->brokers[node].process;
        if (info && (info->is_fenced || !p->is_registered || p->is_stopping ||
                        p->applied_index < c->index || p->lease_ms <= c->sim->now_ms))
            return "a broker is absent, fenced, behind or without a lease";
    }
    if (planner_find_new_node(&c->image))
        return "a new broker has not got its share";
    problem = sim_members_problem(c);
    for (int t = 0; !problem && t < TOPICS; t++)
        problem = topic_problem(c, t);
    return problem;
}

static void
run(struct sim *sim)
{
    struct sim_cluster *c = calloc(1, sizeof *c);
    MUST(c);
    if (sim->verbose)
        trace_open(TRACE_INFO);
    set_up(c, sim);
    uint32_t steps_per_fault = 15U << sim_pick(sim, 4);
    while (sim->step < sim->steps && !sim->failed) {
        enum fault fault = (enum fault)sim_pick(sim, FAULT_COUNT);
        int64_t last_node = has_grown(c) ? c->size : (int64_t)c->image.node_count;
        if (c->faults & 1U << fault && sim_pick(sim, steps_per_fault) == 0)
            inject(&c->brokers[sim_between(sim, 1, last_node)], fault);
        if (c->member_fault_percent > 0)
            disturb_member_change(c);
        step(c);
    }
    sim_trace(sim, "the faults end");
    c->is_calm = true;
    for (int64_t end_ms = sim->now_ms + RECOVERY_MS;
         !sim->failed && sim->now_ms < end_ms && cluster_problem(c);)
        step(c);
    sim_must(sim, !cluster_problem(c), "no recovery: %s", cluster_problem(c));
    tear_down(c);
}

const struct sim_model sim_cluster = {
    .name = "cluster",
    .invariant = "replicas agree, committed records survive, and the cluster recovers",
    .steps = 4000,
    .seeds = 60,
    .run = run,
};
