/* SPDX-License-Identifier: Apache-2.0
 * A run of the model "mixed". Transactions, share groups and consumer groups use one partition of
 * __consumer_offsets, and the queues read the topics that the transactions write and the cleaner
 * compacts. Each workload brings its own faults and checks. The faults of the model "cluster" and
 * those of mixed/faults.h strike too. Two hosts always have each committed record, and only one
 * host corrupts any, so nothing excuses a loss.
 */
#include "base/trace.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/consumer_group/consumer_group.h"
#include "sim/cluster/faults.h"
#include "sim/cluster/mixed/faults.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/share_group/plan.h"
#include "sim/cluster/share_group/share_group.h"
#include "sim/cluster/transaction/ledger.h"
#include "sim/cluster/transaction/logs.h"
#include "sim/cluster/transaction/workload.h"

enum { RECOVERY_MS = 40000, OPERATOR_TURNS = 3 };

static bool has_recovered; /* all replicas have been in sync after the faults */

static void
begin_step(void)
{
    cluster.sim->now_ms += has_recovered ? cluster.step_ms : random_between(1, cluster.step_ms);
    cluster.sim->step++;
    /* During the faults, the operator would leave some records with a single copy. */
    for (int i = 0; i < OPERATOR_TURNS && cluster.is_calm; i++)
        sim_operator_step();
}

static void
step_without_clients(void)
{
    begin_step();
    sim_cluster_step_brokers();
}

/** A new leader starts its own wait for orphans, also when it is only the preferred one. */
static void
check_age(void)
{
    static int32_t epochs[TOPICS];
    static int64_t stable_ms;
    for (int topic = 0; topic < TOPICS; topic++) {
        int32_t epoch = sim_partition(sim_topic_name(topic))->leader_epoch;
        if (epoch != epochs[topic] || stable_ms == 0)
            stable_ms = sim_now();
        epochs[topic] = epoch;
    }
    logs_check_age(stable_ms);
}

static void
step(void)
{
    begin_step();
    sim_faults_step();
    mixed_faults_step();
    sim_share_groups_begin_step();
    sim_cluster_step_brokers();
    sim_share_groups_step();
    sim_txn_workload.step();
    sim_consumer_groups_step();
    if (has_recovered)
        check_age();
}

static const char *
replica_problem(void)
{
    sim_history_step(); /* the clients may have appended */
    return sim_history_problem();
}

static void
choose_parameters(void)
{
    cluster.is_mixed = cluster.keeps_records = true;
    cluster.workload = &sim_txn_workload;
    cluster.size = random_chance(90) ? 3 : 5;
    cluster.step_ms = 40;
    cluster.session_ms = 300 + cluster.step_ms * random_between(10, 20);
    cluster.write_percent = 1U << random_below(2);
    /* Compaction would remove dead letters, which have the keys of their records. */
    cluster.compacted_topics = 1U << TOPIC_OFFSETS | 1U << random_below(JOB_TOPICS);
}

static void
recover(void)
{
    SIM_TRACE("the faults end");
    cluster.is_calm = true;
    sim_cluster_run_until_solved(step, sim_cluster_leader_problem, "no recovery", RECOVERY_MS);

    SIM_TRACE("the cluster has recovered");
    has_recovered = true;
    sim_share_groups_finish(step);
    sim_consumer_groups_finish(step);
    sim_cluster_run_until_solved(step, sim_txn_workload.find_problem, "no recovery", RECOVERY_MS);
    sim_share_groups_finish(step); /* with the records of the last transactions */
    sim_cluster_run_until_solved(step, replica_problem, "no recovery", RECOVERY_MS);
}

static void
run_workloads(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    choose_parameters();
    sim_cluster_init();
    cluster.is_calm = true;
    sim_cluster_run_until_solved(
        step_without_clients, sim_cluster_leader_problem, "no cluster", RECOVERY_MS);
    if (sim->failed)
        return;

    sim_faults_init();
    mixed_faults_init();
    sim_share_groups_init();
    sim_consumer_groups_init();

    cluster.is_calm = false;
    for (int64_t i = 0; i < sim->steps && !sim->failed; i++)
        step();

    recover();
    SIM_MUST(ledger_is_strict(), "the faults have excused a loss, so that rules were not checked");
    sim_cluster_finish();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_workloads);
}

const struct sim_model sim_mixed = {
    .name = "mixed",
    .invariant = "groups, queues and transactions keep their rules under all faults at once",
    .steps = 600,
    .seeds = 3,
    .run = run,
};
