/* SPDX-License-Identifier: Apache-2.0
 * The faults in which busd stops, or the whole host falls silent.
 */
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/machine/network.h"

static const char silent[] = "not respond"; /* of one broker, or of several */

static void
kill_busd(int32_t node)
{
    sim_broker_crash(node, CRASH_KILL, WHOLE_FAULT_MS);
}

static void
lose_power(int32_t node)
{
    if (sim_broker(node))
        sim_broker_crash(node, CRASH_POWER_LOSS, WHOLE_FAULT_MS);
}

static void
pause_busd(int32_t node)
{
    if (sim_broker(node))
        sim_host(node)->paused_until_ms = sim_now() + WHOLE_FAULT_MS;
}

/* As on a host that swaps. The pauses are shorter or longer than the session timeout. */
static void
pause_repeatedly(int32_t node)
{
    static int64_t pause_ms, next_ms;
    if (pause_ms == 0)
        pause_ms = random_between(cluster.session_ms / 2, 2 * cluster.session_ms);

    if (!sim_broker(node) || sim_now() < next_ms)
        return;
    sim_host(node)->paused_until_ms = sim_now() + pause_ms;
    next_ms = sim_now() + pause_ms + random_between(100, 500);
}

static void
stall_loop(int32_t node)
{
    sim_broker_stall(node, sim_now() + WHOLE_FAULT_MS);
}

static void
isolate(int32_t node)
{
    for (int32_t other = 1; other <= cluster.size; other++) {
        sim_network_block(node, other, sim_now() + WHOLE_FAULT_MS);
        sim_network_block(other, node, sim_now() + WHOLE_FAULT_MS);
    }
}

HOST_FAULT(none, .name = "none", .is_harmless = true)
/* A restart of all hosts would end the next four, so they strike in every step. */
HOST_FAULT(kill, .name = "kill", .step = kill_busd, .health_words = silent)
HOST_FAULT(power_loss, .name = "power-loss", .step = lose_power, .health_words = silent)
HOST_FAULT(pause, .name = "pause", .step = pause_busd, .health_words = silent)
HOST_FAULT(stalled_loop, .name = "stalled-loop", .step = stall_loop, .health_words = "")
HOST_FAULT(pauses, .name = "repeated-pauses", .step = pause_repeatedly)
HOST_FAULT(isolation, .name = "isolation", .begin = isolate, .health_words = silent)
