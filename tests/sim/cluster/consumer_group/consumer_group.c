/* SPDX-License-Identifier: Apache-2.0
 * A run of the model "consumer-group". The cluster has the operator and the faults of the model
 * "cluster". Members of every protocol join, leave and fail, and their groups change between the
 * classic type and the new one. When the faults have ended, the groups must become stable. Then
 * they get one change at a time, whose duration and effects are checked.
 *
 *     member.c       what the protocols share
 *     classic.c, kafka.c, libbus.c   the protocols
 *     application.c  revokes, commits and fetches offsets
 *     partitions.c   the subscribed topics
 *     checks.c       checks what the members receive; checks.h lists the rules
 *     entries.c      checks what the brokers store
 */
#include "sim/cluster/consumer_group/consumer_group.h"

#include "base/trace.h"
#include "coordinator/state_log/state_log.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/consumer_group/application.h"
#include "sim/cluster/consumer_group/checks.h"
#include "sim/cluster/consumer_group/entries.h"
#include "sim/cluster/faults.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/operator/proposal.h"

#include <inttypes.h>

enum {
    RECOVERY_MS = 40000,
    CALM_SESSION_MS = 90000, /* outlasts a takeover; a parked heartbeat waits for 9 s */
    ROUND_STEPS = 15,        /* a round is a heartbeat interval, and a write of this length */
    CHANGES = 4,
};

static struct group_plan {
    const char *assignor;
    unsigned subscription;    /* of all members; 0 if each has its own */
    int64_t classic_until_ms; /* only classic members start */
} plans[GROUPS];

static uint32_t steps_per_event; /* for each member */
static uint32_t strike_percent;  /* of the new epochs, after which the coordinator fails */

/* ---- processes ------------------------------------------------------------------------------- */

static unsigned
choose_subscription(int group)
{
    return plans[group].subscription ? plans[group].subscription
                                     : (unsigned)random_between(1, ALL_TOPIC_NAMES);
}

/** Returns true if another process has the instance id, and if `must_replace`, can take it over. */
static bool
has_twin(const struct sim_member *m, const char *instance_id, bool must_replace)
{
    EACH_MEMBER(other, sim_member_group(m))
    if (other != m && other->protocol && instance_id && other->instance_id == instance_id &&
        (!must_replace || other->protocol->replaces || m->protocol->is_classic))
        return true;
    return false;
}

static const char *
choose_instance_id(const struct sim_member *m)
{
    static const char *const ids[] = {"one", "two"};
    const char *id = !cluster.is_calm && random_chance(35) ? ids[random_below(2)] : NULL;
    return has_twin(m, id, false) && random_chance(80) ? NULL : id;
}

static const struct sim_protocol *
choose_protocol(uint32_t classic_percent)
{
    if (random_chance(classic_percent))
        return random_chance(30) ? &sim_eager_protocol : &sim_cooperative_protocol;
    return random_chance(50) ? &sim_kafka_protocol : &sim_libbus_protocol;
}

static void
start_member(struct sim_member *m, uint32_t classic_percent)
{
    static int32_t last_process;
    int group = sim_member_group(m);
    *m = (struct sim_member){.index = m->index,
        .protocol = choose_protocol(classic_percent),
        .process = ++last_process,
        .assignor = plans[group].assignor,
        .renewed_ms = sim_now(),
        .rebalance_end_ms = INT64_MAX,
        .connection = m->connection};

    m->instance_id = choose_instance_id(m);
    m->subscription = choose_subscription(group);
    m->uses_pattern = random_chance(30);
    m->session_ms =
        cluster.is_calm ? CALM_SESSION_MS : (int32_t)(cluster.step_ms * random_between(40, 120));
    m->rebalance_ms = m->session_ms * (int32_t)random_between(2, 3);

    SIM_TRACE("member %d starts process %d: %s, instance %s, subscription %u, session %d ms",
        m->index, m->process, m->protocol->name, m->instance_id ? m->instance_id : "none",
        m->subscription, m->session_ms);
    m->protocol->start(m);
}

static void
close_member(struct sim_member *m)
{
    if (m->protocol)
        SIM_TRACE("member %d closes", m->index);
    m->is_closing = true;
}

/* ---- faults ---------------------------------------------------------------------------------- */

static void
disturb_member(struct sim_member *m)
{
    int64_t until_ms = sim_now() + random_between(1, 2 * m->session_ms);
    switch (random_below(7)) {
    case 0:
        sim_member_end(m);
        break;
    case 1:
        close_member(m);
        break;
    case 2:
        SIM_TRACE("member %d is paused until %" PRId64, m->index, until_ms);
        m->paused_until_ms = until_ms;
        break;
    case 3:
        SIM_TRACE("member %d is unreachable until %" PRId64, m->index, until_ms);
        m->unreachable_until_ms = until_ms;
        break;
    case 4:
        m->subscription = choose_subscription(sim_member_group(m));
        SIM_TRACE("member %d has subscription %u", m->index, m->subscription);
        break;
    case 5:
        m->delayed_until_ms = sim_now() + random_between(1, m->session_ms);
        SIM_TRACE("member %d receives nothing until %" PRId64, m->index, m->delayed_until_ms);
        break;
    default:
        SIM_TRACE("member %d loses its connection", m->index);
        sim_disconnect(&m->connection);
    }
}

/** Only an empty group can become a classic one again. */
static void
return_to_classic(int group)
{
    SIM_TRACE("group %s starts again with classic members", sim_group_id(group));
    plans[group].classic_until_ms = sim_now() + cluster.step_ms * random_between(50, 300);
    EACH_MEMBER(m, group)
    close_member(m);
}

static bool
has_new_protocol(int group)
{
    EACH_MEMBER(m, group)
    if (m->protocol && !m->protocol->is_classic)
        return true;
    return false;
}

static void
disturb_group(int group)
{
    bool is_classic = sim_now() < plans[group].classic_until_ms;
    if (random_below(4 * steps_per_event) == 0 && !is_classic)
        return_to_classic(group);

    EACH_MEMBER(m, group)
    {
        if (m->protocol && random_below(steps_per_event) == 0)
            disturb_member(m);
        else if (!m->protocol && random_below(steps_per_event / 2) == 0 &&
                 !(is_classic && has_new_protocol(group)))
            start_member(m, is_classic ? 100 : 30);
    }
}

/** Random faults would rarely strike between a response and the next write. */
static void
strike_coordinator(const struct sim_member *m)
{
    if (!sim_may_strike() || m->assigned_step != cluster.sim->step ||
        !random_chance(strike_percent))
        return;
    SIM_TRACE("fault: power loss at node %d, after its response", m->connection.node);
    sim_broker_crash(m->connection.node, CRASH_POWER_LOSS, random_between(1, cluster.session_ms));
}

/* ---- steps ----------------------------------------------------------------------------------- */

static void
step_member(struct sim_member *m)
{
    if (sim_fault_lasts(m->paused_until_ms))
        return;
    if (m->protocol) {
        m->protocol->step(m);
        check_owners(sim_member_group(m));
    }
    application_step(m);
    strike_coordinator(m);
}

void
sim_consumer_groups_step(void)
{
    partitions_step();
    entries_step();

    /* Beside other workloads, one busy group keeps a run short. */
    for (int group = 0; group < (cluster.is_mixed ? 1 : GROUPS); group++)
        if (!cluster.is_calm && sim_partition(OFFSETS_TOPIC))
            disturb_group(group);

    /* A deposed coordinator may still answer a member that has been replaced. */
    for (struct sim_member *m = sim_members; m < sim_members + MEMBERS; m++)
        if (m->protocol && has_twin(m, m->instance_id, true))
            m->replaced_until_ms = sim_now() + m->session_ms + 3 * cluster.session_ms;

    check_stored();
    for (uint32_t i = 0, first = random_below(MEMBERS); i < MEMBERS; i++)
        step_member(&sim_members[(first + i) % MEMBERS]);
}

static void
step(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    cluster.sim->step++;
    sim_faults_step();
    sim_operator_step();
    sim_cluster_step_brokers();
    sim_consumer_groups_step();
}

static void
run_until_solved(const char *(*find_problem)(void), const char *rule, int64_t limit_ms)
{
    sim_cluster_run_until_solved(step, find_problem, rule, limit_ms);
}

/* ---- after the faults ------------------------------------------------------------------------ */

/** Keeps the coordinator from moving to the preferred leader while a rebalance is timed. */
static const char *
imbalance_problem(void)
{
    int32_t via = random_node();
    if (settings_int(&sim_metadata()->settings, BROKER_LEADER_IMBALANCE_CHECK_INTERVAL_MS) == 0)
        return NULL;
    if (sim_broker_is_serving(via) && controller_is_registered(sim_broker(via)->controller))
        sim_propose_setting(via, "leader.imbalance.check.interval.ms", 0);
    return "leaders are still being balanced";
}

static const char *
cluster_problem(void)
{
    const char *problem = sim_operator_problem();
    const struct partition_info *p = sim_partition(OFFSETS_TOPIC);
    if (!problem && (!p || p->leader < 0 || p->isr_count < p->replica_count || p->target.count > 0))
        return OFFSETS_TOPIC " has not recovered";
    return problem ? problem : imbalance_problem();
}

static const char *
calm_problem(void)
{
    return cluster_problem() ? cluster_problem() : check_stable();
}

/** Also gives each group a member of the new protocol, which converts it. */
static const char *
recovery_problem(void)
{
    for (int group = 0; group < GROUPS; group++) {
        struct sim_member *first = &sim_members[group * GROUP_MEMBERS];
        if (!has_new_protocol(group) && first->protocol)
            first->is_closing = true;
        else if (!has_new_protocol(group))
            start_member(first, 0);
    }
    return calm_problem();
}

void
sim_consumer_groups_finish(void (*run_step)(void))
{
    sim_cluster_run_until_solved(run_step, cluster_problem, "no recovery", RECOVERY_MS);
    sim_cluster_run_until_solved(run_step, recovery_problem, "convergence", RECOVERY_MS);
    if (!cluster.sim->failed)
        check_balance();
}

static bool
has_short_session(const struct sim_member *m)
{
    return m->protocol && m->session_ms < CALM_SESSION_MS;
}

/** Replaces the members by ones with long sessions. */
static const char *
restart_problem(void)
{
    for (struct sim_member *m = sim_members; m < sim_members + MEMBERS; m++)
        if (has_short_session(m))
            m->is_closing = true;
        else if (!m->protocol && m->index % GROUP_MEMBERS < 3)
            start_member(m, m->index % GROUP_MEMBERS == 0 ? 0 : 30);

    /* Its creation would otherwise be a second change during run_change(). */
    for (int name = 0; name < TOPIC_NAMES; name++)
        if (partitions_existing(1U << name) == 0)
            return "a deleted topic has not been created again";
    return recovery_problem();
}

/** Starts or ends one member of each group, other than its first. */
static void
change_members(void)
{
    for (int group = 0; group < GROUPS; group++) {
        struct sim_member *m =
            &sim_members[group * GROUP_MEMBERS + random_between(1, GROUP_MEMBERS - 1)];
        if (!m->protocol)
            start_member(m, 30);
        else if (m->protocol == &sim_libbus_protocol && random_chance(50))
            sim_member_end(m);
        else
            close_member(m);
    }
}

/*
 * Makes one change to stable groups, a crash of the coordinator or a change of members, and checks
 * what it has moved.
 */
static void
run_change(bool is_takeover)
{
    int64_t rounds_ms = 3 * (HEARTBEAT_MS_MAX + ROUND_STEPS * cluster.step_ms);
    int32_t coordinator = sim_partition(OFFSETS_TOPIC)->leader;
    for (struct sim_member *m = sim_members; m < sim_members + MEMBERS; m++)
        m->withdrawn = 0;

    if (is_takeover) {
        SIM_TRACE("node %d loses power while the groups are stable", coordinator);
        sim_broker_crash(coordinator, (enum sim_crash)random_below(CRASH_KINDS), 0);
        run_until_solved(calm_problem, "no recovery", RECOVERY_MS);
        for (int64_t end_ms = sim_now() + 2 * HEARTBEAT_MS_MAX; sim_now() < end_ms;)
            step();
        run_until_solved(calm_problem, "no recovery", RECOVERY_MS);
    } else {
        change_members();
        run_until_solved(check_stable, "convergence", rounds_ms);
    }

    if (cluster.sim->failed || (is_takeover && sim_history_may_lose(TOPIC_OFFSETS)))
        return;
    check_balance();
    check_withdrawn(is_takeover);
}

void
sim_consumer_groups_init(void)
{
    for (int i = 0; i < MEMBERS; i++)
        sim_members[i].index = i;
    steps_per_event = 100U << random_below(3);
    strike_percent = random_chance(50) ? 0 : 1U << random_below(3);

    for (int group = 0; group < GROUPS; group++) {
        plans[group].assignor = random_chance(25) ? "range" : NULL;
        plans[group].subscription = random_chance(50) ? ALL_TOPIC_NAMES : 0;
        return_to_classic(group);
    }
}

static void
run_groups(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    cluster.step_ms = 10 << random_below(3);
    cluster.session_ms = 300 + cluster.step_ms * random_between(10, 40);
    sim_faults_init();
    sim_cluster_init();
    sim_consumer_groups_init();

    while (sim->step < sim->steps && !sim->failed)
        step();

    SIM_TRACE("the faults end");
    cluster.is_calm = true;
    sim_consumer_groups_finish(step);

    SIM_TRACE("all members restart");
    run_until_solved(restart_problem, "convergence", RECOVERY_MS);
    for (uint32_t i = 0, takeover = random_below(CHANGES); i < CHANGES && !sim->failed; i++)
        run_change(i == takeover);

    if (!sim->failed)
        sim_brokers_close();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_groups);
}

const struct sim_model sim_consumer_group = {
    .name = "consumer-group",
    .invariant = "a partition has one owner, which reads its last commit, with every protocol",
    .steps = 2000,
    .seeds = 20,
    .run = run,
};
