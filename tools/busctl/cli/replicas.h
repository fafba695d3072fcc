/* SPDX-License-Identifier: Apache-2.0
 * The replicas of topics, as the commands that show topics need them.
 */
#ifndef BUSCTL_CLI_REPLICAS_H
#define BUSCTL_CLI_REPLICAS_H

#include <bus/cluster.h>

enum { REPLICA_SUMMARY_LEADERS_MAX = 64 }; /* as many as a cluster has brokers */

/** The replicas of all partitions of a topic. */
struct replica_summary {
    int32_t factor;           /* most replicas of a partition */
    int32_t smallest_isr;     /* fewest in-sync replicas of a partition */
    int32_t under_replicated; /* partitions with a replica that is not in sync */
    int32_t offline;          /* partitions without a leader */
    size_t leader_count;
    int32_t leaders[REPLICA_SUMMARY_LEADERS_MAX]; /* brokers that lead a partition; ascending */
};

/** Summarizes topic `index` of the snapshot. */
void replicas_summarize(
    const struct bus_topics *topics, size_t index, struct replica_summary *summary);

/**
 * Returns true if a partition has a leader that is not known to be unreachable. A request for any
 * other partition would only wait for its timeout. `cluster` is NULL if it could not be fetched.
 */
bool replicas_leader_is_up(
    const struct bus_cluster *cluster, const struct bus_partition_replicas *partition);

/** Returns false for a broker with empty node.roles, on which no other broker depends. */
static inline bool
broker_has_roles(const struct bus_broker_state *broker)
{
    return broker->has_replica_role || broker->has_voter_role;
}

/** Returns true for a memory topic, unless the user may not read its settings. Blocks: for busd. */
bool replicas_are_in_memory(struct bus *bus, const char *topic);

#endif
