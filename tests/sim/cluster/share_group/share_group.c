/* SPDX-License-Identifier: Apache-2.0
 * A run of the model "share-group". The cluster has the operator, the producers and the faults of
 * the model "cluster", and the workers have faults of their own. When all have ended, the groups
 * must finish every record. Then one group is reset, and must do so again without new records.
 *
 *     plan.h      the groups and their settings
 *     worker.c    the workers
 *     admin.c     settings, resets, cancellations, and an unavailable dead-letter topic
 *     calls.c     late copies of the calls between brokers, and crashes at the worst times
 *     queue.c     checks all this; queue.h lists the rules
 *     schedule.c  jobs for later; schedule.h lists their rules
 */
#include "sim/cluster/share_group/share_group.h"

#include "base/check.h"
#include "base/trace.h"
#include "coordinator/state_log/state_log.h"
#include "metadata/group_settings.h"
#include "share/invariants.h"
#include "share/share.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/faults.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/share_group/admin.h"
#include "sim/cluster/share_group/calls.h"
#include "sim/cluster/share_group/queue.h"
#include "sim/cluster/share_group/schedule.h"
#include "sim/cluster/share_group/worker.h"

#include <inttypes.h>
#include <string.h>

enum { RECOVERY_MS = 40000 };

static const struct sim_client *const producers[] = {
    &sim_idempotent_producer, &sim_acks_one_producer, &sim_direct_writer};

enum { PRODUCERS = sizeof producers / sizeof producers[0] };

struct share_plan share_plans[SHARE_GROUPS] = {{.id = "mail"}, {.id = "print"}};

static bool are_workers_faulty = true;

bool
share_plan_is_in(const struct share_plan *plan, const struct metadata_image *image)
{
    struct settings settings = image_group_layer(image, plan->id);
    return settings_source(&settings, GROUP_SHARE_RECORD_LOCK_DURATION_MS) != SETTING_FROM_DEFAULT;
}

int
share_plan_find(const char *id)
{
    int group = 0;
    while (strcmp(share_plans[group].id, id) != 0)
        MUST(++group < SHARE_GROUPS);
    return group;
}

int
share_topic_index(const struct uuid *id)
{
    const char *name = image_find_topic_by_id(sim_metadata(), id)->name;
    int topic = 0;
    while (strcmp(sim_topic_name(topic), name) != 0)
        MUST(++topic < TOPICS);
    return topic;
}

void
sim_share_groups_begin_step(void)
{
    calls_inject_faults();
    queue_begin_step();
}

static void
check_leaders(void)
{
    for (int32_t node = 1; node <= cluster.size; node++)
        if (sim_broker(node))
            share_leaders_check_invariants(&sim_broker(node)->shares->leaders);
}

void
sim_share_groups_step(void)
{
    check_leaders(); /* after the tasks of the brokers */
    workers_observe();
    calls_report();
    admin_step();
    workers_step(are_workers_faulty);
    check_leaders(); /* after the requests */

    for (int topic = 0; topic < JOB_TOPICS; topic++)
        for (size_t i = 0; i < PRODUCERS && sim_partition(sim_topic_name(topic)); i++)
            producers[i]->step(topic);
}

static void
step(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    cluster.sim->step++;
    sim_faults_step();
    sim_operator_step();
    sim_share_groups_begin_step();
    sim_cluster_step_brokers();
    sim_share_groups_step();
    admin_cancel_jobs();
    schedule_step();
}

static const char *
cluster_problem(void)
{
    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++) {
        const struct partition_info *p =
            sim_partition(topic < TOPICS ? sim_topic_name(topic) : OFFSETS_TOPIC);
        if (!p || p->leader < 0 || p->isr_count < p->replica_count || p->target.count > 0)
            return "a partition lacks its leader or an in-sync replica, or is moving";
        for (size_t i = 0; i < PRODUCERS && topic < JOB_TOPICS; i++)
            if (!producers[i]->has_recovered(topic))
                return producers[i]->problem;
    }
    return sim_operator_problem();
}

static const char *
reset_problem(void)
{
    for (int group = 0; group < SHARE_GROUPS; group++)
        if (share_plans[group].is_stopped)
            return "a reset does not succeed";
    return NULL;
}

static const char *
record_problem(void)
{
    sim_history_step(); /* the producers may have appended */
    admin_read_letters();
    return queue_problem();
}

void
sim_share_groups_finish(void (*run_step)(void))
{
    sim_cluster_run_until_solved(run_step, cluster_problem, "no recovery", RECOVERY_MS);

    SIM_TRACE("the workers have no more faults");
    are_workers_faulty = false;
    sim_cluster_run_until_solved(run_step, reset_problem, "no recovery", RECOVERY_MS);
    sim_cluster_run_until_solved(run_step, record_problem, "completeness", RECOVERY_MS);
    sim_cluster_run_until_solved(run_step, admin_lag_problem, "completeness", RECOVERY_MS);
}

static void
choose_plan(struct share_plan *plan)
{
    plan->lock_ms = 100 + cluster.step_ms * random_between(5, 40);
    plan->session_ms = 100 + cluster.step_ms * random_between(20, 40);
    plan->backoff_ms = random_chance(60) ? 0 : cluster.step_ms * random_between(1, 10);
    plan->deliveries_max = (int32_t)random_between(1, 5);
    plan->unfinished_max = random_chance(50) ? 2000 : (int32_t)random_between(4, 20);
    plan->has_dead_letters = random_chance(70);
    plan->steps_per_reset = random_chance(60) ? 0 : 500U << random_below(2);

    SIM_TRACE("%s: locks of %" PRId64 " ms, a backoff of %" PRId64
              " ms, %d deliveries, %d unfinished records, dead letters %d",
        plan->id, plan->lock_ms, plan->backoff_ms, plan->deliveries_max, plan->unfinished_max,
        plan->has_dead_letters);
}

void
sim_share_groups_init(void)
{
    for (int group = 0; group < SHARE_GROUPS; group++)
        choose_plan(&share_plans[group]);
    calls_init();
}

static void
choose_parameters(void)
{
    cluster.step_ms = 10 << random_below(3);
    cluster.session_ms = 300 + cluster.step_ms * random_between(10, 40);
    cluster.write_percent = 2U << random_below(3);
    cluster.has_retention = random_chance(15);
    cluster.has_unreplicated_topic = random_chance(50);
    sim_share_groups_init();
    schedule_init();
}

static void
run_groups(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    choose_parameters();
    sim_faults_init();
    sim_cluster_init();

    while (sim->step < sim->steps && !sim->failed)
        step();

    SIM_TRACE("the faults of the cluster end");
    cluster.is_calm = true;
    sim_share_groups_finish(step);
    sim_cluster_run_until_solved(step, schedule_problem, "never lost", RECOVERY_MS);

    admin_reset((int)random_below(SHARE_GROUPS));
    sim_share_groups_finish(step);

    if (!sim->failed)
        sim_brokers_close();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_groups);
}

const struct sim_model sim_share_group = {
    .name = "share-group",
    .invariant = "a queue skips no record, and repeats none that it has confirmed",
    .steps = 2000,
    .seeds = 20,
    .run = run,
};
