/* SPDX-License-Identifier: Apache-2.0
 * Reassignments in the cluster model: those of an operator, who also changes and cancels them, and
 * those of the controller, as in busd/controller/balancer.c.
 */
#include "base/check.h"
#include "metadata/planner.h"
#include "sim/cluster/cluster.h"

static void
propose(struct sim_broker *b, const struct metadata_record *record)
{
    sim_broker_propose(b, record, b->cluster->sim->now_ms + 1000);
}

/* The controller may die between any two records of a plan. */
static void
propose_plan(struct sim_broker *b, struct plan *plan)
{
    struct metadata_record record;
    for (size_t at = 0; at < plan->count && (at == 0 || sim_chance(b->cluster->sim, 80));) {
        at = plan_record(plan, at, &record);
        propose(b, &record);
    }
    plan_fini(plan);
}

static bool
is_controller(const struct sim_broker *b)
{
    struct quorum_status status = {.controller = -1};
    if (b->process.quorum)
        quorum_get_status(b->process.quorum, &status);
    return status.controller == b->node;
}

void
sim_balancer_step(struct sim_broker *b)
{
    const struct metadata_image *image = &b->process.image;
    struct plan plan;
    if (!sim_chance(b->cluster->sim, 10) || !is_controller(b))
        return;
    MUST(planner_run_automatic(image, &plan) == 0);
    const struct node_info *node = planner_find_new_node(image);
    if (plan.count == 0 && node)
        propose(b, &(struct metadata_record){.type = METADATA_NODE_BALANCED, .node = node->id});
    propose_plan(b, &plan);
}

void
sim_plan(struct sim_broker *b, int t, int32_t factor)
{
    const struct metadata_image *image = &b->process.image;
    struct plan_goal goal = {.balances = t < 0, .factor = factor};
    struct plan plan;
    if (t >= 0 && !(goal.topic = image_find_topic(image, b->cluster->topics[t].name)))
        return;
    if (planner_run(image, &goal, &plan) == 0)
        propose_plan(b, &plan);
}

static struct replica_assignment
pick_target(struct sim_cluster *c, int32_t count)
{
    struct replica_assignment target = {0};
    while (target.count < count) {
        int32_t node = (int32_t)sim_between(c->sim, 1, c->size);
        if (!nodes_contain(target.nodes, target.count, node))
            target.nodes[target.count++] = node;
    }
    return target;
}

void
sim_operate_moves(struct sim_broker *b, int t)
{
    struct sim_cluster *c = b->cluster;
    const struct partition_info *p = sim_partition(c, t);
    struct partition_change change = {.partition_epoch = -1};
    if (!p || c->is_calm || !sim_chance(c->sim, p->target.count > 0 ? 10 : c->move_percent))
        return;
    if (sim_chance(c->sim, 10)) {
        sim_plan(b, -1, 0);
        return;
    }
    if (p->target.count == 0 || sim_chance(c->sim, 50)) /* otherwise it cancels */
        change.isr =
            pick_target(c, sim_chance(c->sim, 60) ? c->topics[t].factor
                                                  : (int32_t)sim_between(c->sim, 1, c->size));
    propose(b, &(struct metadata_record){.type = METADATA_PARTITION_REASSIGN,
                   .id = {{(uint8_t)(t + 1)}},
                   .partitions = &change,
                   .partition_count = 1});
}

struct sim_broker *
sim_controller_during_move(struct sim_cluster *c)
{
    bool is_moving = planner_find_new_node(&c->image) != NULL;
    for (int t = 0; t < TOPICS; t++)
        is_moving = is_moving || (sim_partition(c, t) && sim_partition(c, t)->target.count > 0);
    for (int32_t node = 1; is_moving && node <= c->size; node++)
        if (is_controller(&c->brokers[node]))
            return &c->brokers[node];
    return NULL;
}
