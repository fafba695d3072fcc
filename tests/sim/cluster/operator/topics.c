/* SPDX-License-Identifier: Apache-2.0
 * Creates and moves the topics.
 */
#include "sim/cluster/operator/topics.h"

#include "coordinator/offsets/offsets.h"
#include "metadata/planner.h"
#include "metadata/reassignment.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/operator/members.h"
#include "sim/cluster/operator/proposal.h"

static struct topic_plan {
    int32_t first_factor, factor;
    int32_t min_isr; /* 0 for the default */
    int64_t segment_ms;
    bool flushes, allows_unclean;
} plans[TOPICS];

static uint32_t move_percent; /* how readily the operator starts a reassignment */
static bool creates_offsets_topic;

void
sim_topics_init(void)
{
    move_percent = random_chance(40) || cluster.size == 1 ? 0 : 1U << random_below(5);
    creates_offsets_topic = random_chance(90) || cluster.has_one_bad_host || cluster.workload;

    for (int t = 0; t < TOPICS; t++) {
        struct topic_plan *plan = &plans[t];
        if (random_chance(20))
            plan->factor = 2;
        else
            plan->factor = random_chance(60) ? 3 : cluster.size;
        plan->first_factor =
            random_chance(70) ? plan->factor : (int32_t)random_between(1, plan->factor);
        plan->min_isr = random_chance(40) ? 0 : (int32_t)random_between(1, plan->factor);
        plan->segment_ms =
            cluster.has_retention || sim_is_compacted(t) || random_chance(30) ? 1500 : INT32_MAX;
        plan->flushes = random_chance(70) || cluster.keeps_records;
        plan->allows_unclean = random_chance(10) && !cluster.keeps_records;

        /* Some models override parts of the random plan. */
        if ((cluster.has_unreplicated_topic && t == 0) || cluster.size == 1)
            plan->factor = plan->first_factor = plan->min_isr = 1;
        if (cluster.is_mixed) {
            plan->factor = plan->first_factor = sim_is_compacted(t) ? 2 : 3; /* it will move */
            plan->segment_ms = sim_is_compacted(t) ? 1000 : INT32_MAX;
            plan->min_isr = 2; /* so that the bad host never has the only copy */
        }
        if (cluster.has_one_bad_host) {
            *plan = (struct topic_plan){.first_factor = 3, .factor = 3, .flushes = true};
            if (cluster.has_retention)
                plan->segment_ms = 1500;
            else
                plan->segment_ms = random_chance(20) ? 5000 : INT32_MAX;
        }

        SIM_TRACE("%s: %d replicas, later %d; min.insync.replicas %d, flush.on.ack %d, unclean %d",
            sim_topic_name(t), plan->first_factor, plan->factor, plan->min_isr, plan->flushes,
            plan->allows_unclean);
    }
}

/** Limits a replication factor to the brokers that are left for replicas. */
static int32_t
possible_factor(int32_t factor)
{
    int32_t brokers = image_replica_node_count(sim_metadata());
    return sim_members_have_joined() && brokers < factor ? brokers : factor;
}

static void
create(int32_t via, int t)
{
    const struct topic_plan *plan = &plans[t];
    struct sim_settings s = {.count = 2,
        .changes = {{"flush.on.ack", plan->flushes ? "true" : "false", SETTING_OP_SET},
            {"unclean.leader.election.enable", plan->allows_unclean ? "true" : "false",
                SETTING_OP_SET}}};
    sim_settings_add(&s, "segment.bytes", 1 << 20);
    sim_settings_add(&s, "segment.preallocate.bytes", 1 << 16);
    sim_settings_add(&s, "segment.ms", plan->segment_ms);
    sim_settings_add(&s, "retention.ms", sim_retention_ms());
    if (sim_is_compacted(t)) {
        s.changes[s.count++] = (struct setting_change){"cleanup.policy", "compact", SETTING_OP_SET};
        sim_settings_add(&s, "min.cleanable.dirty.ratio", 0);
        sim_settings_add(&s, "delete.retention.ms", cluster.is_mixed ? 300 : 3000);
    }
    if (cluster.has_memory_topics) {
        s.changes[s.count++] = (struct setting_change){"storage.type", "memory", SETTING_OP_SET};
        sim_settings_add(&s, "retention.bytes", 16 << 20);
    }
    if (plan->min_isr > 0)
        sim_settings_add(&s, "min.insync.replicas", plan->min_isr);

    sim_propose(via, &(struct metadata_record){.type = METADATA_TOPIC_CREATE,
                         .name = sim_topic_name(t),
                         .id = {{(uint8_t)(t + 1)}},
                         .topic.partition_count = 1,
                         .factor = possible_factor(plan->first_factor),
                         .settings = s.changes,
                         .setting_count = s.count});
}

/** When busd creates the topic itself, it preallocates much more, which makes a run slow. */
static void
create_offsets_topic(int32_t via)
{
    struct sim_settings s = {
        .count = 1, .changes = {{"cleanup.policy", "compact", SETTING_OP_SET}}};
    sim_settings_add(&s, "segment.bytes", 1 << 20);
    sim_settings_add(&s, "segment.preallocate.bytes", 1 << 16);
    if (cluster.is_mixed) {
        sim_settings_add(&s, "min.insync.replicas", 2);
        sim_settings_add(&s, "min.cleanable.dirty.ratio", 0);
        sim_settings_add(&s, "segment.ms", random_chance(50) ? 4000 : INT32_MAX);
    }

    sim_propose(
        via, &(struct metadata_record){.type = METADATA_TOPIC_CREATE,
                 .name = OFFSETS_TOPIC,
                 .id = {{TOPICS + 1}},
                 /* checks/history.c would notice a loss only in the first. */
                 .topic.partition_count = cluster.keeps_records && !cluster.is_mixed ? 2 : 1,
                 .settings = s.changes,
                 .setting_count = s.count});
}

static void
set_min_isr(int32_t via, const struct topic_image *topic, int64_t min_isr)
{
    struct sim_settings s = {0};
    sim_settings_add(&s, "min.insync.replicas", min_isr);
    sim_propose(via, &(struct metadata_record){.type = METADATA_TOPIC_ALTER,
                         .id = topic->id,
                         .settings = s.changes,
                         .setting_count = s.count});
}

/** Plans on the image of `via`. The operator's command may end between any two records. */
static void
run_planner(int32_t via, const char *topic, int32_t factor)
{
    const struct metadata_image *image = &sim_broker(via)->controller->image;
    struct plan_goal goal = {.balances = !topic, .moves_unreplicated = true, .factor = factor};
    struct metadata_record record;
    struct plan plan;
    if ((topic && !(goal.topic = image_find_topic(image, topic))) ||
        planner_run(image, &goal, &plan) < 0)
        return;

    for (size_t at = 0; at < plan.count && (at == 0 || random_chance(80));) {
        at = plan_record(&plan, at, &record);
        sim_propose(via, &record);
    }
    plan_fini(&plan);
}

/** Starts, changes or cancels a reassignment. */
static void
reassign(int32_t via, const struct topic_image *topic, int32_t factor)
{
    struct partition_change change = {.partition_epoch = -1};
    struct replica_assignment *target = &change.isr;
    int32_t count = random_chance(60) ? factor : random_node();
    /* An empty target cancels the reassignment. */
    if (topic->partitions->target.count > 0 && random_chance(50))
        count = 0;

    while (target->count < count) {
        int32_t node = random_node();
        if (!nodes_contain(target->nodes, target->count, node))
            target->nodes[target->count++] = node;
    }

    sim_propose(via, &(struct metadata_record){.type = METADATA_PARTITION_REASSIGN,
                         .id = topic->id,
                         .partitions = &change,
                         .partition_count = 1});
}

/** Also moves the internal topic, whose name sorts first. */
static void
move(int32_t via, const struct topic_image *topic, int32_t factor)
{
    if (!random_chance(topic->partitions->target.count > 0 ? 10 : move_percent))
        return;
    if (random_chance(10))
        run_planner(via, NULL, 0);
    else if (random_chance(15))
        reassign(via, image_topic_at(sim_metadata(), 0), 3);
    else
        reassign(via, topic, factor);
}

void
sim_topics_operate(int32_t via)
{
    int t = (int)random_below(TOPICS);
    const struct topic_plan *plan = &plans[t];
    const struct topic_image *topic = image_find_topic(sim_metadata(), sim_topic_name(t));
    int32_t factor = topic ? reassignment_result(topic->partitions).count : 0;
    int32_t goal = possible_factor(plan->factor);

    /* A broker that is left alone creates that topic only at its first write. The members of the
     * model "consumer-group" wait for the topic, so they would never start. */
    if ((creates_offsets_topic || cluster.is_calm) && !sim_partition(OFFSETS_TOPIC))
        create_offsets_topic(via);
    else if (!topic)
        create(via, t);
    else if (factor < goal && (cluster.is_calm || random_chance(3)))
        run_planner(via, topic->name, goal);
    else if (!cluster.is_calm && random_below(200) == 0)
        set_min_isr(via, topic, random_between(1, factor < goal ? factor : goal));
    else if (!cluster.is_calm)
        move(via, topic, plan->factor);
}

void
sim_topics_resize(int32_t via, const struct topic_image *topic, int32_t count, int32_t kept)
{
    const struct partition_info *p = topic->partitions;
    struct partition_change change = {.partition_epoch = p->partition_epoch, .isr = {{kept}, 1}};
    struct replica_assignment *target = &change.isr;
    for (int32_t i = 0; target->count < count; i++) {
        int32_t node = i < p->replica_count ? p->replicas[i] : random_node();
        if (!nodes_contain(target->nodes, target->count, node))
            target->nodes[target->count++] = node;
    }

    sim_propose(via, &(struct metadata_record){.type = METADATA_PARTITION_REASSIGN,
                         .id = topic->id,
                         .partitions = &change,
                         .partition_count = 1});
}

const char *
sim_topics_problem(void)
{
    for (int t = 0; t < TOPICS; t++) {
        const struct partition_info *p = sim_partition(sim_topic_name(t));
        if (!p || p->replica_count < possible_factor(plans[t].factor))
            return "a topic is missing or has too few replicas";
    }
    return planner_find_new_node(sim_metadata()) ? "a new broker has not got its part" : NULL;
}
