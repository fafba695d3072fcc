/* SPDX-License-Identifier: Apache-2.0
 * The faults from which the cluster cannot escape, because the operator has turned off the timeout
 * that would end them. Health must then report the result, on every broker that can know it.
 */
#include "base/math.h"
#include "coordinator/offsets/offsets.h"
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/bad_host/promise.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/operator/proposal.h"
#include "transport/transport.h"

#include <stdio.h>

/* 10 s, two checks by the leader at the pace of long steps, and its message to the followers. */
enum { REPORTED_AFTER_MS = 13000 };

static void
keep_slow_followers(int32_t node)
{
    struct sim_settings s = {0};
    sim_settings_add(&s, "replica.lag.time.max.ms", WHOLE_FAULT_MS);
    sim_propose(node, &(struct metadata_record){.type = METADATA_BROKER_ALTER,
                          .node = -1,
                          .settings = s.changes,
                          .setting_count = s.count});
}

/** Stands for any cause that no check knows: until it restarts, busd reads no replication message.
 */
static void
stop_reading(int32_t node)
{
    transport_subscribe(sim_broker(node)->controller->transport, PEER_REPLICATION, NULL, NULL);
}

static void
restart_busd(int32_t node)
{
    sim_broker_crash(node, CRASH_KILL, 0);
}

/** The last change of each leader during the fault. A new one measures the stall from its start. */
static struct election {
    int32_t leader;
    int64_t time_ms;
} elections[TOPIC_OFFSETS + 1];

static const char *
name_of(int topic)
{
    return topic == TOPIC_OFFSETS ? OFFSETS_TOPIC : sim_topic_name(topic);
}

/* Checks that the ISR reports a long wait. The bad host need not, if it is a follower. */
static void
check_wait(int index, struct sim_wait wait)
{
    const char *topic = name_of(index);
    const struct partition_info *p = sim_partition(topic);
    bool is_leader = p->leader == cluster.bad_host;
    char words[64];
    int64_t since_ms = max_i64(wait.since_ms, elections[index].time_ms);
    if (wait.since_ms == 0 || sim_now() - since_ms < REPORTED_AFTER_MS)
        return;

    snprintf(
        words, sizeof words, "%s-0 waits for its %s", topic, is_leader ? "leader" : "follower");
    for (int32_t i = 0; i < p->isr_count; i++)
        SIM_MUST((p->isr[i] == cluster.bad_host && !is_leader) ||
                     promise_is_reported_by(p->isr[i], words),
            "%s: the health of node %d does not name the broker that holds it up", topic,
            p->isr[i]);
}

/** A commit waits for the records that it confirms (read_wait.h), and only then is it appended. */
static void
check_commit_wait(int topic)
{
    static int64_t idle_ms; /* when all appended offsets were last committed */
    struct sim_wait wait = sim_commit_wait(topic);
    int64_t end = sim_history_end_offset(TOPIC_OFFSETS);
    if (end <= 0 || sim_history_is_committed(TOPIC_OFFSETS, end - 1)) {
        idle_ms = sim_now();
        check_wait(topic, wait);
    } else if (sim_now() - idle_ms >= REPORTED_AFTER_MS) {
        check_wait(TOPIC_OFFSETS, wait);
    }
}

static void
check_reports(int32_t node)
{
    (void)node;
    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++) {
        struct election *last = &elections[topic];
        int32_t leader = sim_partition(name_of(topic))->leader;
        if (leader != last->leader)
            *last = (struct election){leader, last->leader == 0 ? 0 : sim_now()};
    }

    /* A message names only the first three partitions, and that of the offsets is the first. */
    for (int topic = 0; topic < 2; topic++) {
        check_wait(topic, sim_producer_wait(topic));
        check_commit_wait(topic);
    }
}

HOST_FAULT(stuck_follower, .name = "stuck-follower", .prepare = keep_slow_followers,
    .begin = stop_reading, .step = check_reports, .end = restart_busd, .exceeds_promise = true)
