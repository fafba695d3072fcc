/* SPDX-License-Identifier: Apache-2.0
 * The faults in which a host does all its work, but late.
 */
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/machine/network.h"

static void
slow_disk(int32_t node)
{
    sim_host(node)->job_delay_ms = random_between(1000, 2800);
}

static void
slow_link(int32_t node)
{
    int64_t ms = random_between(300, 1800);
    for (int32_t other = 1; other <= cluster.size; other++) {
        sim_network_set_latency(node, other, ms);
        sim_network_set_latency(other, node, ms);
    }
}

static void
slow_all_links(int32_t node)
{
    (void)node;
    for (int32_t from = 1; from <= cluster.size; from++)
        for (int32_t to = 1; to <= cluster.size; to++)
            sim_network_set_latency(from, to, 200);
}

static void
keep_pausing(int32_t node)
{
    static int64_t pause_ms, run_ms;
    if (pause_ms == 0) {
        /* The steps make healthy brokers up to 200 ms late; see delay_stands_out(). */
        pause_ms = random_between(900, 3000);
        run_ms = random_between(100, 1000);
    }

    if (sim_now() >= sim_host(node)->paused_until_ms + run_ms)
        sim_host(node)->paused_until_ms = sim_now() + pause_ms;
}

HOST_FAULT(disk, .name = "slow-disk", .begin = slow_disk, .health_words = "")
HOST_FAULT(link, .name = "slow-link", .begin = slow_link, .health_words = "")
HOST_FAULT(pauses, .name = "pauses", .step = keep_pausing, .health_words = "")
HOST_FAULT(all, .name = "all-links-slow", .begin = slow_all_links, .is_harmless = true)
