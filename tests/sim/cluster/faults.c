/* SPDX-License-Identifier: Apache-2.0
 * Injects faults into the hosts, their disks and the network.
 */
#include "sim/cluster/faults.h"

#include "controller/controller.h"
#include "raft/quorum.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/machine/disk.h"
#include "sim/cluster/machine/network.h"
#include "sim/cluster/operator/members.h"

#include <inttypes.h>

static bool needs_restart[NODES]; /* a log whose flush has failed is offline until then */

/* ---- processes and hosts --------------------------------------------------------------------- */

static void
kill_busd(int32_t node, int64_t ms)
{
    sim_broker_crash(node, CRASH_KILL, ms);
}

static void
kill_in_flush(int32_t node, int64_t ms)
{
    sim_broker_crash_in_flush(node, CRASH_KILL, ms);
}

static void
lose_power(int32_t node, int64_t ms)
{
    sim_broker_crash(node, CRASH_POWER_LOSS, ms);
}

static void
lose_power_in_flush(int32_t node, int64_t ms)
{
    sim_broker_crash_in_flush(node, CRASH_POWER_LOSS, ms);
}

static void
lose_power_everywhere(int32_t node, int64_t ms)
{
    if (random_chance(30))
        for (node = 1; node <= cluster.size; node++)
            lose_power(node, random_between(1, ms));
}

/** As when containers restart. */
static void
lose_shm(int32_t node, int64_t ms)
{
    bool is_everywhere = random_chance(30);
    for (int32_t other = 1; other <= cluster.size; other++)
        if (other == node || is_everywhere)
            sim_broker_crash(other, CRASH_NEW_SHM, random_between(1, ms));
}

static void
pause_busd(int32_t node, int64_t ms)
{
    if (sim_broker(node))
        sim_host(node)->paused_until_ms = sim_now() + ms;
}

static void
stall_loop(int32_t node, int64_t ms)
{
    sim_broker_stall(node, sim_now() + ms);
}

/** Always strikes the same host, because two wrong clocks can outvote the right one. */
static void
set_wrong_clock(int32_t node, int64_t ms)
{
    (void)node, (void)ms;
    sim_host_set_wrong_clock(sim_host(cluster.size));
}

/* ---- disks ----------------------------------------------------------------------------------- */

static void
slow_disk(int32_t node, int64_t ms)
{
    sim_disk_set_fault(sim_host(node), DISK_SLOW, sim_now() + ms);
}

static void
fail_commits(int32_t node, int64_t ms)
{
    sim_disk_set_fault(sim_host(node), DISK_FAILS_COMMITS, sim_now() + ms);
}

static void
fail_flushes(int32_t node, int64_t ms)
{
    sim_disk_set_fault(sim_host(node), DISK_FAILS_FLUSHES, sim_now() + ms);
    needs_restart[node] = true;
}

static void
lose_disk(int32_t node, int64_t ms)
{
    (void)ms;
    if (!sim_members_can_lose_disk(node))
        return;

    SIM_TRACE("node %d loses its disk", node);
    sim_broker_wipe(node);
    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++)
        sim_history_add_loss(topic, node);
}

/** The hardest case is a leader that returns before another is elected. */
static void
lose_tail(int32_t node, int64_t ms)
{
    int topic = (int)random_below(TOPICS);
    const struct partition_info *p = sim_partition(sim_topic_name(topic));
    if (p && p->leader > 0 && (p->isr_count == 1 || random_chance(30))) {
        node = p->leader;
        ms = 1;
    }
    if (!p || !sim_broker(node))
        return;

    kill_busd(node, ms);
    if (!sim_disk_lose_tail(sim_host(node), sim_topic_name(topic)))
        return;

    SIM_TRACE("%s: node %d loses the end of its log", sim_topic_name(topic), node);
    sim_host(node)->client_epoch++;
    sim_history_add_loss(topic, node);
}

/** Strikes an unreplicated log, which no other broker can give a new leader epoch. */
static void
lose_unflushed_in_same_boot(int32_t node, int64_t ms)
{
    const struct partition_info *p = sim_partition(sim_topic_name((int)random_below(TOPICS)));
    if (!p || p->replica_count > 1 || !sim_broker(node = p->leader))
        return;

    sim_broker_crash(node, CRASH_SAME_BOOT, ms);
    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++)
        sim_history_add_loss(topic, node);
}

/* ---- the network ----------------------------------------------------------------------------- */

static void
block_both_ways(int32_t a, int32_t b, int64_t ms)
{
    sim_network_block(a, b, sim_now() + ms);
    sim_network_block(b, a, sim_now() + ms);
}

/** Separates one or two hosts from the others. */
static void
split(int32_t node, int64_t ms)
{
    int32_t second = random_node();
    for (int32_t other = 1; other <= cluster.size; other++)
        if (other != node && other != second) {
            block_both_ways(node, other, ms);
            block_both_ways(second, other, ms);
        }
}

static void
block_one_link(int32_t node, int64_t ms)
{
    block_both_ways(node, random_node(), ms);
}

/** Disturbs all that a host sends, or all that it receives. */
static void
disturb_one_way(
    void (*disturb)(int32_t from, int32_t to, int64_t until_ms), int32_t node, int64_t ms)
{
    bool is_inbound = random_chance(50);
    for (int32_t other = 1; other <= cluster.size; other++)
        disturb(is_inbound ? other : node, is_inbound ? node : other, sim_now() + ms);
}

static void
block_one_way(int32_t node, int64_t ms)
{
    disturb_one_way(sim_network_block, node, ms);
}

static void
delay_one_way(int32_t node, int64_t ms)
{
    disturb_one_way(sim_network_delay, node, ms);
}

static void
reset_connection(int32_t node, int64_t ms)
{
    (void)ms;
    sim_network_reset(node, random_node());
}

/**
 * Now and then cuts a leader off, and stops it while it has records that are not committed. It then
 * saves state about records that it truncates on its return. Random faults rarely coincide so.
 */
static void
stop_isolated_leader(void)
{
    static int32_t node;
    static int64_t stop_ms;
    if (node != 0 && sim_now() >= stop_ms) {
        SIM_TRACE("fault: graceful stop at node %d, which is cut off", node);
        sim_broker_terminate(node, 1);
        node = 0;
    }

    const struct partition_info *p = sim_partition(sim_topic_name((int)random_below(TOPICS)));
    if (node != 0 || !p || p->leader <= 0 || random_below(200) != 0)
        return;

    node = p->leader;
    stop_ms = sim_now() + cluster.session_ms;
    for (int32_t other = 1; other <= cluster.size; other++)
        if (other != node)
            block_both_ways(node, other, 3 * cluster.session_ms);
}

/* ---- choosing -------------------------------------------------------------------------------- */

static const struct fault {
    const char *name;
    void (*inject)(int32_t node, int64_t ms);
} faults[] = {
    {"kill", kill_busd}, /* the first four also strike the controller while it is busy */
    {"power loss", lose_power},
    {"split", split},
    {"one-way partition", block_one_way},
    {"partial partition", block_one_link},
    {"delay", delay_one_way},
    {"reset", reset_connection},
    {"kill in a flush", kill_in_flush},
    {"power loss in a flush", lose_power_in_flush},
    {"power loss of all hosts", lose_power_everywhere},
    {"new shared memory", lose_shm},
    {"graceful stop", sim_broker_terminate},
    {"pause", pause_busd},
    {"stalled event loop", stall_loop},
    {"wrong clock", set_wrong_clock},
    {"slow disk", slow_disk},
    {"failing commits", fail_commits},
    {"failing flushes", fail_flushes},
    {"lost disk", lose_disk}, /* the last three destroy committed records */
    {"lost tail", lose_tail},
    {"lost tail within a boot", lose_unflushed_in_same_boot},
};

enum { FAULTS = sizeof faults / sizeof faults[0], CONTROLLER_FAULTS = 4, LOSS_FAULTS = 3 };

static bool is_used[FAULTS];
static uint32_t steps_per_fault;
static uint32_t controller_percent; /* the changes of members and moves that a fault interrupts */

static void
inject(const struct fault *fault, int32_t node)
{
    int64_t max_ms;
    if (random_chance(40))
        max_ms = 200;
    else
        max_ms = random_chance(90) ? 4 * cluster.session_ms : 8000;

    int64_t ms = random_between(1, max_ms);
    SIM_TRACE("fault: %s at node %d for %" PRId64 " ms", fault->name, node, ms);
    fault->inject(node, ms);
}

/**
 * Returns true if a broker is the controller, and its members, voters or moves have changed since
 * the last call. Such a change is committed within a few steps, so random faults rarely hit one.
 */
static bool
is_busy_controller(int32_t node)
{
    static uint32_t seen[NODES];
    const struct topic_image *topic;
    struct quorum_status status = {.controller = -1};
    uint32_t state = 0, before = seen[node];
    if (sim_broker(node))
        controller_status(sim_broker(node)->controller, &status);
    if (status.controller != node)
        return false;

    /* Two bits for each member, and the lowest bit for any move. */
    for (size_t i = 0; i < status.member_count; i++)
        state |= (status.members[i].is_voter ? 2U : 1U) << 2 * status.members[i].node;
    for (size_t t = 0; (topic = image_topic_at(sim_metadata(), t)); t++)
        state |= topic->partitions->target.count > 0 ? 1U : 0U;
    seen[node] = state;
    return before != 0 && state != before;
}

void
sim_faults_init(void)
{
    for (size_t i = 0; i < FAULTS; i++)
        is_used[i] = random_chance(50);
    is_used[random_below(FAULTS)] = true;
    steps_per_fault = cluster.is_mixed ? 15 : 15U << random_below(4);
    controller_percent = random_chance(50) ? 40 : 0;
}

void
sim_faults_step(void)
{
    for (int32_t node = 1; node <= cluster.size; node++) {
        if (needs_restart[node] && !sim_disk_is_failing(sim_host(node))) {
            needs_restart[node] = false;
            kill_busd(node, 0);
        }
        if (sim_may_strike() && controller_percent > 0 && is_busy_controller(node) &&
            random_chance(controller_percent))
            inject(&faults[random_below(CONTROLLER_FAULTS)], node);
    }

    if (cluster.has_memory_topics && sim_may_strike())
        stop_isolated_leader();

    uint32_t kind = random_below(cluster.keeps_records ? FAULTS - LOSS_FAULTS : FAULTS);
    if (sim_may_strike() && is_used[kind] && random_below(steps_per_fault) == 0)
        inject(&faults[kind], random_node());
}
