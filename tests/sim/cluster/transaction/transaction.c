/* SPDX-License-Identifier: Apache-2.0
 * The runs of two models. "transaction" has the operator and the faults of the model "cluster", on
 * one, three or five brokers. "transaction-bad-host" adds the same applications to "bad-host".
 *
 *     workload.c  the applications, and their faults
 *     producer.c, member.c, reader.c   their clients
 *     link.c      lost responses and late requests
 *     calls.c     slow calls between brokers, and new leaders at the worst times
 *     races.c     a third model, with scripts in place of the workload
 *     logs.c      checks the log of each replica
 *     ledger.c    checks how the transactions end; ledger.h lists the rules
 */
#include "base/trace.h"
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/faults.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/transaction/logs.h"
#include "sim/cluster/transaction/workload.h"

enum { RECOVERY_MS = 40000 };

/* Otherwise only this directory injects faults, which leaves time for many more transactions. */
static bool has_cluster_faults;
static int64_t recovered_ms;

static void
step(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    cluster.sim->step++;
    if (has_cluster_faults)
        sim_faults_step();
    if (has_cluster_faults || cluster.is_calm)
        sim_operator_step();

    sim_cluster_step_brokers();
    sim_txn_workload.step();
    for (int topic = 0; topic < TOPICS && has_cluster_faults; topic++)
        if (sim_partition(sim_topic_name(topic)))
            sim_direct_writer.step(topic);
}

static void
run_until_solved(const char *(*find_problem)(void))
{
    sim_cluster_run_until_solved(step, find_problem, "no recovery", RECOVERY_MS);
}

static const char *
workload_problem(void)
{
    logs_check_age(recovered_ms);
    return sim_txn_workload.find_problem();
}

static void
choose_parameters(void)
{
    if (random_chance(15))
        cluster.size = 1;
    else
        cluster.size = random_chance(85) ? 3 : 5;
    cluster.step_ms = 20 << random_below(2);
    cluster.session_ms = 300 + cluster.step_ms * random_between(10, 30);
    cluster.write_percent = 2;

    has_cluster_faults = random_chance(50) || cluster.size == 1;
    cluster.keeps_records = !has_cluster_faults || random_chance(60);
    cluster.compacted_topics = random_chance(35) ? ~0U : 0;
    cluster.has_retention = cluster.compacted_topics == 0 && random_chance(15);
    cluster.has_unreplicated_topic = random_chance(20);
    SIM_TRACE("compaction %d, losses %d", sim_is_compacted(0), !cluster.keeps_records);
}

static void
run_transactions(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    cluster.workload = &sim_txn_workload;
    choose_parameters();
    sim_faults_init();
    sim_cluster_init();
    cluster.is_calm = true;
    run_until_solved(sim_cluster_leader_problem);

    cluster.is_calm = false;
    for (int64_t i = 0; i < sim->steps && !sim->failed; i++)
        step();

    SIM_TRACE("the faults end");
    cluster.is_calm = true;
    run_until_solved(sim_cluster_leader_problem);

    SIM_TRACE("the cluster has recovered");
    recovered_ms = sim_now();
    run_until_solved(workload_problem);
    if (!sim->failed)
        sim_brokers_close();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_transactions);
}

const struct sim_model sim_transaction = {
    .name = "transaction",
    .invariant = "transactions are atomic and end, and each input is processed once",
    .steps = 2000,
    .seeds = 8,
    .run = run,
};

static void
run_with_bad_host(struct sim *sim)
{
    bad_host_run(sim, &sim_txn_workload);
}

const struct sim_model sim_transaction_bad_host = {
    .name = "transaction-bad-host",
    .invariant = "one bad host breaks no rule of transactions",
    .steps = 400,
    .seeds = 4,
    .run = run_with_bad_host,
    .fault_name = bad_host_fault_name,
};
