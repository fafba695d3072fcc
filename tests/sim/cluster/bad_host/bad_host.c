/* SPDX-License-Identifier: Apache-2.0
 * A run of the model "bad-host". A calm cluster with busd's default timeouts, and topics with three
 * replicas, gets one fault on one host. Often all hosts also restart, before the fault, as it
 * begins, or while it lasts. No acknowledged record may be lost, the clients on the other hosts may
 * wait 15 s, health must report the fault, and the broker must return after it.
 */
#include "base/check.h"
#include "base/trace.h"
#include "config/settings.h"
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/bad_host/promise.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/operator/members.h"
#include "sim/cluster/operator/operator.h"

#include <inttypes.h>
#include <string.h>

enum {
    FAULTS_MAX = 64,
    SHORT_STEP_MS = 20,
    LONG_STEP_MS = 100,
    BUSY_MS = 500, /* the steps are short for this long after a change */
    FAULT_MS = 20000,
    DOWN_MS_MAX = 3000,
    RECOVERY_MS = 60000,
};

enum restart_time { RESTART_NEVER, RESTART_BEFORE, RESTART_AT_BEGIN, RESTART_DURING };

static const struct host_fault *faults[FAULTS_MAX]; /* sorted by name */
static size_t fault_count;

static const struct host_fault *fault; /* of this run */
static const struct sim_workload *added_workload;
static bool is_fault_active;
static int chosen_topic;

/* ---- the table of faults --------------------------------------------------------------------- */

void
bad_host_add_fault(const struct host_fault *added)
{
    MUST(fault_count < FAULTS_MAX && !added->command == !added->run_command);
    size_t at = fault_count++;
    for (; at > 0 && strcmp(faults[at - 1]->name, added->name) > 0; at--)
        faults[at] = faults[at - 1];
    faults[at] = added;
}

const char *
bad_host_fault_name(size_t index)
{
    return index < fault_count ? faults[index]->name : NULL;
}

int
bad_host_topic(void)
{
    return chosen_topic;
}

void
bad_host_replace(int32_t node)
{
    sim_broker_wipe(node);
    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++)
        sim_history_add_loss(topic, node);
}

/* ---- steps ----------------------------------------------------------------------------------- */

/** Returns true shortly after a change of the metadata, or a start or an end of busd. */
static bool
is_busy(void)
{
    static int64_t last_state, changed_ms;
    /* The sum rises with each metadata record, each start and each end. */
    int64_t state = sim_metadata_index();
    for (int32_t node = 1; node <= cluster.size; node++)
        state += 2 * sim_broker_starts(node) - (sim_broker(node) != NULL);

    if (state != last_state)
        changed_ms = sim_now();
    last_state = state;
    return sim_now() - changed_ms < BUSY_MS;
}

static void
step(void)
{
    cluster.sim->now_ms += random_between(1, is_busy() ? SHORT_STEP_MS : LONG_STEP_MS);
    if (is_fault_active && fault->step)
        fault->step(cluster.bad_host);
    if (cluster.is_calm)
        sim_operator_step();

    sim_cluster_step();
    if (is_fault_active && fault->exceeds_promise)
        promise_restart_clock();
    promise_step();
}

static void
run_for(int64_t ms)
{
    for (int64_t end_ms = sim_now() + ms; sim_now() < end_ms && !cluster.sim->failed;)
        step();
}

/** Runs until `find_problem` returns NULL. Returns NULL, or the problem that does not end. */
static const char *
run_until_solved(const char *(*find_problem)(void))
{
    const char *problem = "the run has failed";
    for (int64_t end_ms = sim_now() + RECOVERY_MS;
         problem && sim_now() < end_ms && !cluster.sim->failed;) {
        step();
        sim_history_step(); /* the clients may have appended */
        problem = find_problem();
    }
    return problem;
}

/* ---- before the fault ------------------------------------------------------------------------ */

static void
set_up(void)
{
    struct settings defaults;
    settings_init(&defaults, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    cluster.session_ms = settings_int(&defaults, BROKER_BROKER_SESSION_TIMEOUT_MS);
    settings_fini(&defaults);

    cluster.step_ms = SHORT_STEP_MS;
    cluster.write_percent = 2U << random_below(3);
    cluster.has_retention = fault->has_retention;
    cluster.has_one_bad_host = cluster.is_calm = true;
    cluster.workload = added_workload;

    sim_cluster_init();
    const char *problem = run_until_solved(sim_cluster_problem);
    SIM_MUST(!problem, "the cluster does not form: %s", problem ? problem : "");
}

/*
 * Chooses a topic and one of its replicas. Half of the runs take the leader, a quarter any replica,
 * and a quarter the controller, if it has a replica.
 */
static void
choose_host(void)
{
    struct quorum_status status;
    controller_status(sim_broker(1)->controller, &status);
    uint32_t kind = fault->strikes_leader ? 0 : random_below(4);
    chosen_topic = (int)random_below(TOPICS);
    const struct partition_info *p = sim_partition(sim_topic_name(chosen_topic));
    cluster.bad_host = kind < 2 ? p->leader : p->replicas[random_below((uint32_t)p->replica_count)];

    for (int topic = 0; kind == 3 && topic < TOPICS; topic++) {
        p = sim_partition(sim_topic_name(topic));
        if (nodes_contain(p->replicas, p->replica_count, status.controller)) {
            cluster.bad_host = status.controller;
            chosen_topic = topic;
        }
    }

    SIM_TRACE("node %d will be the bad host; node %d is the controller", cluster.bad_host,
        status.controller);
}

static void
write_records(void)
{
    for (int64_t i = random_between(cluster.sim->steps / 4, cluster.sim->steps / 2);
         i > 0 && !cluster.sim->failed; i--)
        step();
}

/* ---- the fault ------------------------------------------------------------------------------- */

static void
restart_host(int32_t node, enum sim_crash crash)
{
    static const char *const names[] = {[CRASH_KILL] = "is killed",
        [CRASH_NEW_SHM] = "is killed, and loses its shared memory",
        [CRASH_POWER_LOSS] = "loses power"};
    SIM_TRACE("node %d %s", node, names[crash]);
    sim_broker_crash(node, crash, random_between(1, DOWN_MS_MAX));
}

static void
restart_all_hosts(enum sim_crash crash)
{
    for (int32_t node = 1; node <= cluster.size; node++)
        restart_host(node, crash);
    promise_restart_clock();
    promise_extend(fault->slow_restart_ms);
}

/* Begins the fault and lets it last, with a restart of all hosts at the given time. */
static void
run_fault(enum restart_time restart)
{
    enum sim_crash crash = (enum sim_crash)random_below(CRASH_KINDS);
    bool is_short = random_chance(20); /* it ends while the cluster reacts to it */
    int64_t duration_ms = fault->min_duration_ms > FAULT_MS ? fault->min_duration_ms : FAULT_MS;

    if (restart == RESTART_BEFORE || restart == RESTART_AT_BEGIN)
        restart_all_hosts(crash);
    if (restart == RESTART_BEFORE)
        run_for(random_between(1, 2 * DOWN_MS_MAX));

    if (fault->strikes_while_down && sim_broker(cluster.bad_host))
        restart_host(cluster.bad_host, crash);

    SIM_TRACE("fault: %s at node %d", fault->name, cluster.bad_host);
    is_fault_active = true;
    promise_restart_clock();
    if (fault->begin)
        fault->begin(cluster.bad_host);

    if (restart == RESTART_DURING) {
        run_for(random_between(1, random_chance(50) ? DOWN_MS_MAX : FAULT_MS));
        restart_all_hosts(crash);
    }

    /* A fault of full length is timed by the clock of the promise, which starts again whenever a
     * healthy broker is down. */
    if (is_short || fault->exceeds_promise)
        run_for(is_short ? random_between(1, FAULT_MS) : duration_ms);
    for (int64_t end_ms = sim_now() + duration_ms + RECOVERY_MS;
         !is_short && !fault->exceeds_promise && promise_elapsed_ms() < duration_ms &&
         !cluster.sim->failed;) {
        SIM_MUST(sim_now() < end_ms, "busd does not keep running on a healthy host");
        step();
    }

    if (!is_short && fault->health_words)
        promise_check_report(fault->health_words, step);
}

/* ---- after the fault ------------------------------------------------------------------------- */

static const char *
find_lasting_effect(void)
{
    const char *problem = sim_members_problem();
    return problem ? problem : promise_health_problem();
}

/* Returns true if busd has exited on the bad host, and names the command that the fault expects. */
static bool
needs_command(void)
{
    const char *message = sim_broker_exit_message(cluster.bad_host);
    return fault->command && !sim_broker(cluster.bad_host) && strstr(message, fault->command);
}

static const char *
find_effect_or_exit(void)
{
    return needs_command() ? NULL : find_lasting_effect();
}

static void
recover(void)
{
    SIM_TRACE("the fault ends");
    is_fault_active = false;
    cluster.is_calm = true;
    if (fault->end)
        fault->end(cluster.bad_host);

    const char *problem = run_until_solved(find_effect_or_exit);
    if (!problem && needs_command()) {
        SIM_TRACE("the operator runs '%s' for node %d", fault->command, cluster.bad_host);
        fault->run_command(cluster.bad_host);
        problem = run_until_solved(find_lasting_effect);
    }

    cluster.keeps_writing = false;
    if (!problem)
        problem = run_until_solved(sim_cluster_problem);
    SIM_MUST(!problem, "no recovery: %s", problem ? problem : "");
}

/**
 * Returns a number that rises with each change of a leader. A return to the preferred leader may
 * still be due after the growth of the cluster, and is counted in advance.
 */
static int64_t
count_leader_changes(void)
{
    const struct topic_image *topic;
    int64_t sum = 0;
    for (size_t t = 0; (topic = image_topic_at(sim_metadata(), t)); t++) {
        const struct partition_info *p = topic->partitions;
        sum += p->leader_epoch + (p->leader != p->replicas[0]);
    }
    return sum;
}

static void
run_cluster(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    set_up();
    if (sim->failed)
        return;

    int64_t changes = count_leader_changes();
    enum restart_time restart = random_chance(50) || fault->exceeds_promise
                                    ? RESTART_NEVER
                                    : (enum restart_time)random_between(1, RESTART_DURING);
    choose_host();

    cluster.is_calm = false;
    cluster.keeps_writing = true;
    write_records();
    if (fault->prepare)
        fault->prepare(cluster.bad_host);
    write_records();

    if (!sim->failed)
        run_fault(restart);
    if (!sim->failed)
        recover();

    SIM_MUST(!fault->is_harmless || restart != RESTART_NEVER || count_leader_changes() == changes,
        "a leader has changed in a healthy cluster");
    sim_cluster_finish();
}

void
bad_host_run(struct sim *sim, const struct sim_workload *workload)
{
    added_workload = workload;
    fault = faults[sim->seed % fault_count];
    for (size_t i = 0; sim->fault && i < fault_count; i++)
        if (strcmp(faults[i]->name, sim->fault) == 0)
            fault = faults[i];
    sim->fault = fault->name;

    sim_run_in_child(sim, run_cluster);
}

static void
run(struct sim *sim)
{
    bad_host_run(sim, NULL);
}

const struct sim_model sim_bad_host = {
    .name = "bad-host",
    .invariant = "one bad host costs no record and at most 15 s, and health names it",
    .steps = 200, /* the most before the fault */
    .seeds = 30,
    .run = run,
    .fault_name = bad_host_fault_name,
};
