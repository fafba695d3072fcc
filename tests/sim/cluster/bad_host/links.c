/* SPDX-License-Identifier: Apache-2.0
 * The faults in which the heartbeats of a host still reach some or all of the others.
 */
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/bad_host/promise.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/machine/network.h"

static void
block_inbound_dials(int32_t node)
{
    for (int32_t other = 1; other <= cluster.size; other++)
        sim_network_block_dials(other, node, sim_now() + WHOLE_FAULT_MS);
}

static void
block_outbound_dials(int32_t node)
{
    for (int32_t other = 1; other <= cluster.size; other++)
        sim_network_block_dials(node, other, sim_now() + WHOLE_FAULT_MS);
}

static int32_t
choose_other_replica(int32_t node)
{
    const struct partition_info *p = sim_partition(sim_topic_name(bad_host_topic()));
    int32_t other = node;
    while (other == node)
        other = p->replicas[random_below((uint32_t)p->replica_count)];
    return other;
}

static void
block_one_dialer(int32_t node)
{
    sim_network_block_dials(choose_other_replica(node), node, sim_now() + WHOLE_FAULT_MS);
}

static void
break_link(int32_t node)
{
    int32_t other = choose_other_replica(node);
    sim_network_block(node, other, sim_now() + WHOLE_FAULT_MS);
    sim_network_block(other, node, sim_now() + WHOLE_FAULT_MS);
}

/* A third broker reaches both ends of the link, and so must be the controller. */
static void
check_none_fenced(int32_t node)
{
    const struct metadata_image *image = sim_metadata();
    (void)node;
    for (size_t i = 0; promise_elapsed_ms() > 15000 && i < image->node_count; i++)
        SIM_MUST(!image->nodes[i].is_fenced, "node %d stays fenced", image->nodes[i].id);
}

/** Strikes what a host sends, what it receives, or both; in half of the runs also Raft entries. */
static void
stall_large(int32_t node, unsigned stalls)
{
    uint32_t directions = 1 + random_below(3);
    stalls |= random_chance(50) ? STALL_ENTRIES : 0;
    for (int32_t other = 1; other <= cluster.size; other++) {
        sim_network_stall(node, other, directions & 1 ? stalls : 0);
        sim_network_stall(other, node, directions & 2 ? stalls : 0);
    }
}

static void
drop_large_packets(int32_t node)
{
    stall_large(node, STALL_RECORDS | STALL_PADDING);
}

static void
drop_jumbo_packets(int32_t node)
{
    stall_large(node, STALL_RECORDS);
}

static void
trickle(int32_t node)
{
    stall_large(node, STALL_RECORDS | STALL_TRICKLES);
}

static void
lose_packets(int32_t node)
{
    uint32_t percent = (uint32_t)random_between(10, 50);
    for (int32_t other = 1; other <= cluster.size; other++) {
        sim_network_lose(node, other, percent);
        sim_network_lose(other, node, percent);
    }
}

/* ---- the return of a leader ------------------------------------------------------------------ */

/* More than twice leader.imbalance.check.interval.ms, but not if it counts from the end of the
 * fault. */
enum { DEPOSED_MS = 70000 };

static int32_t
count_ended_runs(void)
{
    int32_t ended = 0;
    for (int32_t node = 1; node <= cluster.size; node++)
        ended += sim_broker_starts(node) - (sim_broker(node) != NULL);
    return ended;
}

static void
block_dials_for_a_while(int32_t node)
{
    int64_t until_ms = sim_now() + (random_chance(50) ? 10000 : WHOLE_FAULT_MS);
    for (int32_t other = 1; other <= cluster.size; other++)
        sim_network_block_dials(other, node, until_ms);
}

/* After a restart of all hosts, any replica may be elected. */
static void
check_stays_deposed(int32_t node)
{
    static bool was_deposed;
    bool leads = sim_partition(sim_topic_name(bad_host_topic()))->leader == node;
    SIM_MUST(
        !leads || !was_deposed || count_ended_runs() > 0, "node %d leads again too soon", node);
    was_deposed = was_deposed || !leads;
}

static const char unreachable[] = "cannot be reached";

HOST_FAULT(
    inbound, .name = "firewall-inbound", .begin = block_inbound_dials, .health_words = unreachable)
HOST_FAULT(one, .name = "firewall-one-host", .begin = block_one_dialer, .health_words = unreachable)
HOST_FAULT(outbound, .name = "firewall-outbound", .begin = block_outbound_dials,
    .health_words = "cannot keep a connection")
HOST_FAULT(link, .name = "broken-link", .begin = break_link, .step = check_none_fenced,
    .health_words = "broken link")
HOST_FAULT(mtu, .name = "small-mtu", .begin = drop_large_packets,
    .health_words = "cannot keep a connection")
/* The next two may not show any more once the host has stopped leading. */
HOST_FAULT(jumbo, .name = "no-jumbo-frames", .begin = drop_jumbo_packets)
HOST_FAULT(trickle, .name = "records-trickle", .begin = trickle)
HOST_FAULT(loss, .name = "packet-loss", .begin = lose_packets)
HOST_FAULT(deposed, .name = "firewall-then-wait", .begin = block_dials_for_a_while,
    .step = check_stays_deposed, .min_duration_ms = DEPOSED_MS, .strikes_leader = true)
