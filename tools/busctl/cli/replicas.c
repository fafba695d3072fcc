/* SPDX-License-Identifier: Apache-2.0
 * Summaries of the leaders and in-sync replicas of a topic.
 */
#include "busctl/cli/replicas.h"

#include <string.h>

/* Inserts a broker into the sorted set of leaders. */
static void
add_leader(struct replica_summary *summary, int32_t leader)
{
    size_t at = 0;
    while (at < summary->leader_count && summary->leaders[at] < leader)
        at++;
    if (summary->leader_count == REPLICA_SUMMARY_LEADERS_MAX ||
        (at < summary->leader_count && summary->leaders[at] == leader))
        return;

    memmove(&summary->leaders[at + 1], &summary->leaders[at],
        (summary->leader_count++ - at) * sizeof leader);
    summary->leaders[at] = leader;
}

void
replicas_summarize(const struct bus_topics *topics, size_t index, struct replica_summary *summary)
{
    struct bus_partition_replicas partition;
    *summary = (struct replica_summary){0};
    for (int32_t i = 0; bus_topics_replicas(topics, index, i, &partition) == 0; i++) {
        if (partition.replica_count > summary->factor)
            summary->factor = partition.replica_count;
        if (i == 0 || partition.isr_count < summary->smallest_isr)
            summary->smallest_isr = partition.isr_count;

        summary->under_replicated += partition.isr_count < partition.replica_count;
        if (partition.leader < 0)
            summary->offline++;
        else
            add_leader(summary, partition.leader);
    }
}

bool
replicas_leader_is_up(
    const struct bus_cluster *cluster, const struct bus_partition_replicas *partition)
{
    struct bus_broker_state broker;
    for (size_t i = 0; cluster && bus_cluster_get(cluster, i, &broker) == 0; i++)
        if (broker.id == partition->leader)
            return broker.is_reachable;
    return partition->leader >= 0;
}

bool
replicas_are_in_memory(struct bus *bus, const char *topic)
{
    struct bus_settings *all = NULL;
    struct bus_setting_state setting;
    bool is_memory = false;

    int rc = bus_settings_fetch(bus, topic, &all);
    for (size_t i = 0; rc == 0 && bus_settings_get(all, i, &setting) == 0; i++)
        if (strcmp(setting.name, "storage.type") == 0)
            is_memory = strcmp(setting.value, "memory") == 0;

    bus_settings_free(&all);
    return is_memory;
}
