/* SPDX-License-Identifier: Apache-2.0
 * The faults that accompany calls.
 */
#include "sim/cluster/transaction/calls.h"

#include "protocol/messages.h"
#include "replication/replica_state.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/machine/network.h"

#include <inttypes.h>

static uint32_t hold_percent;
static int64_t steps_per_strike; /* 0 for none */
static int64_t next_strike_step;
static int32_t victim; /* 0 if there is none */

/* Leaders return to this broker, so that a late call finds it leading again. */
static int32_t returning_node;
static int64_t return_step;

/*
 * Returns the delay of a call or a response, and sometimes chooses one of its ends to strike.
 * Messages are then more often late, so that they arrive after the strike.
 */
static int64_t
on_message(int32_t from, int32_t to, const struct peer_call_request *request)
{
    if (!sim_may_strike())
        return 0;

    bool strikes =
        steps_per_strike > 0 && cluster.sim->step >= next_strike_step && random_chance(20);
    if (strikes) {
        victim = random_chance(60) ? from : to;
        next_strike_step = cluster.sim->step + random_between(1, 2 * steps_per_strike);
    }

    if (!random_chance(victim != 0 ? 70 : hold_percent))
        return 0;
    int64_t ms = random_between(1, cluster.step_ms << random_between(victim != 0 ? 5 : 3, 7));
    SIM_TRACE("fault: %s from node %d reaches node %d at %" PRId64 " ms",
        request ? "a call" : "a response", from, to, sim_now() + ms);
    return ms;
}

void
txn_calls_init(void)
{
    if (cluster.has_one_bad_host)
        return;
    hold_percent = random_chance(20) ? 0 : 1U << random_below(4);
    steps_per_strike = random_chance(20) ? 0 : 80 << random_below(3);
    sim_network_hold_calls(on_message);
}

void
txn_calls_hand_over(int32_t node, const char *topic, int32_t partition, int32_t successor)
{
    const struct uuid *id = &image_find_topic(sim_metadata(), topic)->id;
    struct broker *broker = sim_broker_enter(node);
    struct cached_log *log = broker ? log_cache_find(&broker->cache, id->b, partition) : NULL;
    if (log && log->replica && log->replica->role == REPLICA_LEADING && node != successor) {
        isr_request_handover(&log->replica->isr, successor);
        task_wake(&log->replica->task);
    }
    sim_broker_leave();
}

/** Makes a broker offer most partitions that it leads to another. */
static void
hand_over(int32_t node, int32_t successor)
{
    const struct topic_image *topic;
    for (size_t t = 0; (topic = image_topic_at(sim_metadata(), t)); t++)
        for (int32_t i = 0; i < topic->partition_count; i++)
            if (random_chance(70))
                txn_calls_hand_over(node, topic->name, i, successor);
}

static void
strike(int32_t node)
{
    uint32_t kind = random_below(10);
    if (kind < 5) {
        SIM_TRACE("fault: node %d hands its partitions over", node);
        hand_over(node, 1 + (node + (int32_t)random_below(2)) % cluster.size);
        returning_node = random_chance(50) ? node : 0;
        return_step = cluster.sim->step + random_between(20, 60);
    } else if (kind < 8) {
        SIM_TRACE("fault: node %d is deposed without notice", node);
        sim_network_block_control(node, sim_now() + 2 * cluster.session_ms);
        next_strike_step += 4 * cluster.session_ms / cluster.step_ms;
    } else {
        SIM_TRACE("fault: node %d loses power after a call", node);
        sim_broker_crash(node, CRASH_POWER_LOSS, random_between(1, cluster.session_ms));
    }
}

void
txn_calls_step(void)
{
    if (victim != 0)
        strike(victim);
    victim = 0;

    if (returning_node != 0 && cluster.sim->step == return_step && !cluster.is_calm)
        for (int32_t node = 1; node <= cluster.size; node++)
            hand_over(node, returning_node);
}
