/* SPDX-License-Identifier: Apache-2.0
 * A run of the cluster simulator. One real broker grows to three or five while an operator creates
 * and moves topics and removes brokers, clients use the topics, and faults strike. Then the faults
 * end, and the cluster and its clients must recover in full.
 *
 *     machine/   what busd runs on: clocks, disks, threads and the network
 *     busd.c     starts, runs and ends busd
 *     clients/   producers, direct writers, consumers, a group and counters
 *     operator/  changes the members and the topics
 *     faults.c   chooses the faults
 *     checks/    Raft, the rules of replication and the history of the clients
 *
 * Further models use these parts:
 *
 *     bad_host/        one faulty host in a calm cluster
 *     consumer_group/  consumer groups with members of every protocol
 *     share_group/     share groups and their workers
 *     solo.c           the sole writer of a memory topic, which is not trusted
 *     transaction/     transactions, and exactly-once processing
 *     mixed/           groups, queues and transactions at once, with corruption and slow moves
 */
#include "sim/cluster/cluster.h"

#include "base/trace.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/faults.h"
#include "sim/cluster/operator/operator.h"

#include <inttypes.h>

enum { START_MS = 100000, RECOVERY_MS = 20000 };

static const struct sim_client *const clients[] = {&sim_idempotent_producer, &sim_acks_one_producer,
    &sim_direct_writer, &sim_consumer, &sim_durable_consumer, &sim_group_member,
    &sim_offset_reader};

enum { CLIENTS = sizeof clients / sizeof clients[0] };

static void
choose_parameters(void)
{
    cluster.step_ms = 5 << random_below(4);
    cluster.session_ms = 300 + cluster.step_ms * random_between(10, 40);
    cluster.write_percent = 2U << random_below(3);
    cluster.has_retention = random_chance(30) && !cluster.workload; /* counters read from 0 */
}

void
sim_cluster_init(void)
{
    cluster.sim->now_ms = START_MS;
    if (cluster.size == 0)
        cluster.size = random_chance(60) ? 3 : 5;
    if (cluster.sim->brokers > 0)
        cluster.size = cluster.sim->brokers;
    SIM_TRACE("%d brokers, steps of up to %" PRId64 " ms, sessions of %" PRId64 " ms, retention %d",
        cluster.size, cluster.step_ms, cluster.session_ms, cluster.has_retention);

    sim_hosts_init();
    sim_history_init();
    sim_operator_init();
    sim_broker_step(1);
}

void
sim_cluster_step_brokers(void)
{
    for (int32_t i = 0, first = random_node(); i < cluster.size; i++) {
        int32_t node = 1 + (first + i) % cluster.size;
        sim_broker_step(node);
        if (sim_broker(node))
            sim_metadata_check_image(node, sim_broker(node)->controller);
    }
    sim_history_step();
}

void
sim_cluster_step(void)
{
    sim_cluster_step_brokers();
    if (cluster.workload)
        cluster.workload->step();
    for (int topic = 0; topic < TOPICS; topic++)
        for (size_t i = 0; i < CLIENTS && sim_partition(sim_topic_name(topic)); i++)
            clients[i]->step(topic);
    cluster.sim->step++;
}

const char *
sim_cluster_leader_problem(void)
{
    const struct topic_image *topic;
    for (size_t t = 0; (topic = image_topic_at(sim_metadata(), t)); t++)
        for (int32_t i = 0; i < topic->partition_count; i++) {
            const struct partition_info *p = &topic->partitions[i];
            if (p->leader < 0 || p->isr_count < p->replica_count || p->target.count > 0)
                return "a partition lacks its leader or an in-sync replica, or is moving";
        }
    return sim_operator_problem();
}

const char *
sim_cluster_problem(void)
{
    const char *problem = sim_operator_problem();
    if (!problem)
        problem = sim_history_problem();
    for (int topic = 0; topic < TOPICS; topic++)
        for (size_t i = 0; i < CLIENTS && !problem; i++)
            if (!clients[i]->has_recovered(topic))
                problem = clients[i]->problem;
    return problem || !cluster.workload ? problem : cluster.workload->find_problem();
}

void
sim_cluster_run_until_solved(
    void (*step)(void), const char *(*find_problem)(void), const char *rule, int64_t limit_ms)
{
    const char *problem = "";
    for (int64_t end_ms = sim_now() + limit_ms; problem && !cluster.sim->failed;) {
        SIM_MUST(sim_now() < end_ms, "%s: after %" PRId64 " ms, %s", rule, limit_ms, problem);
        step();
        problem = find_problem();
    }
}

void
sim_cluster_finish(void)
{
    if (!cluster.sim->failed)
        sim_history_finish();
    if (!cluster.sim->failed)
        sim_brokers_close();
}

static void
step(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    sim_faults_step();
    sim_operator_step();
    sim_cluster_step();
}

static void
run_cluster(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    choose_parameters();
    sim_faults_init();
    sim_cluster_init();

    while (sim->step < sim->steps && !sim->failed)
        step();

    /* After an earlier power cut, the clients may have filled the logs again before the faults end,
     * which hides state on the disks that is ahead of them. */
    for (int32_t node = 1; cluster.has_memory_topics && node <= cluster.size; node++)
        sim_broker_crash(node, CRASH_POWER_LOSS, random_between(1, 500));

    SIM_TRACE("the faults end");
    cluster.is_calm = true;
    const char *problem = "";
    for (int64_t end_ms = sim_now() + RECOVERY_MS; !sim->failed && problem && sim_now() < end_ms;) {
        step();
        sim_history_step(); /* the clients may have appended */
        problem = sim_cluster_problem();
    }

    SIM_MUST(!problem, "no recovery: %s", problem ? problem : "");
    sim_cluster_finish();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_cluster);
}

const struct sim_model sim_cluster = {
    .name = "cluster",
    .invariant = "replicas agree, committed records survive, and the cluster recovers",
    .steps = 2000,
    .seeds = 30,
    .run = run,
};

static void
run_with_counters(void)
{
    cluster.workload = &sim_counter_workload;
    run_cluster();
}

static void
run_counter(struct sim *sim)
{
    sim_run_in_child(sim, run_with_counters);
}

const struct sim_model sim_counter = {
    .name = "counter",
    .invariant = "a conditional append takes effect once, or after a conflict not at all",
    .steps = 1500,
    .seeds = 3,
    .run = run_counter,
};

static void
run_in_memory(void)
{
    cluster.has_memory_topics = true;
    cluster.has_unreplicated_topic = random_chance(30);
    run_cluster();
}

static void
run_memory(struct sim *sim)
{
    sim_run_in_child(sim, run_in_memory);
}

const struct sim_model sim_memory = {
    .name = "memory",
    .invariant = "memory topics serve all clients again after a power cut of all hosts",
    .steps = 1000,
    .seeds = 5,
    .run = run_memory,
};
