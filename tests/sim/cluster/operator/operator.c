/* SPDX-License-Identifier: Apache-2.0
 * Configures the cluster, and gives the members and the topics their turns.
 */
#include "sim/cluster/operator/operator.h"

#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/operator/members.h"
#include "sim/cluster/operator/proposal.h"
#include "sim/cluster/operator/topics.h"

enum { OVERDUE_AFTER_MS = 8000 }; /* without faults */

static void
choose_timeouts(struct sim_settings *s)
{
    sim_settings_add(s, "broker.session.timeout.ms", cluster.session_ms);
    sim_settings_add(s, "replica.lag.time.max.ms", cluster.session_ms << random_below(4) >> 1);
    sim_settings_add(s, "leader.imbalance.check.interval.ms", cluster.session_ms * random_below(4));
    sim_settings_add(s, "flush.interval.ms", 250 << random_below(cluster.is_mixed ? 3 : 5));
}

static void
configure(int32_t via)
{
    struct sim_settings s = {0};
    if (!cluster.has_one_bad_host)
        choose_timeouts(&s);
    sim_settings_add(&s, "cluster.voters", random_chance(50) ? 3 : 5);
    sim_settings_add(&s, "log.retention.check.interval.ms", 500);
    sim_settings_add(&s, "log.initial.task.delay.ms", 0);

    sim_settings_add(&s, "log.cleaner.threads", cluster.compacted_topics != 0);
    if (cluster.compacted_topics != 0) {
        sim_settings_add(&s, "log.cleaner.backoff.ms", 500);
        sim_settings_add(&s, "log.cleaner.dedupe.buffer.size", 1 << 16);
        sim_settings_add(&s, "log.cleaner.io.busy.bytes.per.second", 0);
    }

    sim_settings_add(&s, "offsets.topic.num.partitions", 1);
    sim_settings_add(&s, "offsets.topic.segment.bytes", 1 << 20);
    sim_settings_add(&s, "message.max.bytes", 4096); /* keeps the preallocated files small */
    sim_settings_add(&s, "group.initial.rebalance.delay.ms", 0);
    sim_settings_add(&s, "group.min.session.timeout.ms", 1);

    sim_propose(via, &(struct metadata_record){.type = METADATA_BROKER_ALTER,
                         .node = -1,
                         .settings = s.changes,
                         .setting_count = s.count});
}

void
sim_operator_init(void)
{
    sim_topics_init();
    sim_members_init();
}

/** With few brokers left, random turns may be too rare to finish a change before the run ends. */
static bool
are_members_overdue(void)
{
    static int64_t faults_ms;
    if (!cluster.is_calm || faults_ms == 0)
        faults_ms = sim_now();
    return sim_now() - faults_ms >= OVERDUE_AFTER_MS && sim_members_problem();
}

void
sim_operator_step(void)
{
    int32_t via = random_node();
    bool grows_first = cluster.has_one_bad_host || cluster.is_mixed;
    sim_members_step();

    uint32_t percent = !grows_first && are_members_overdue() ? 90 : 40;
    if (!random_chance(percent) || !sim_broker_is_serving(via) ||
        !controller_is_registered(sim_broker(via)->controller))
        return;

    if (!settings_is_set(&sim_metadata()->cluster_settings, BROKER_CLUSTER_VOTERS))
        configure(via);
    else if (random_chance(percent) || (grows_first && !sim_members_have_joined()))
        sim_members_operate(via);
    else
        sim_topics_operate(via);
}

const char *
sim_operator_problem(void)
{
    const char *problem = sim_members_problem();
    return problem ? problem : sim_topics_problem();
}
