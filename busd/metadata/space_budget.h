/* SPDX-License-Identifier: Apache-2.0
 * The space that the brokers have for new replicas, and the sizes of the partitions.
 *
 * These figures are not part of the metadata. The brokers report them on request
 * (replication/moves/space_survey.h), and they only decide which moves are proposed. Applying a
 * record never depends on them.
 *
 * Thread: any. No function blocks.
 */
#ifndef METADATA_SPACE_BUDGET_H
#define METADATA_SPACE_BUDGET_H

#include "metadata/image.h"
#include "protocol/messages.h"

/** Where the replicas of a topic are stored. */
enum storage_medium { MEDIUM_DISK, MEDIUM_MEMORY, STORAGE_MEDIA };

/** Why a replica moves. That decides how much space the receiving broker must have left. */
enum move_reason {
    MOVE_REQUESTED, /* by a drain, a new replication factor or an explicit reassignment */
    MOVE_BALANCES,
    MOVE_REASONS
};

/** Empty when zeroed. All members are private. */
struct space_budget {
    size_t count;
    struct broker_budget {
        int32_t node;
        struct broker_space_result report; /* its array is borrowed, and sorted */
        int64_t claimed[STORAGE_MEDIA];    /* bytes that the broker has yet to copy */
    } brokers[CLUSTER_NODES_MAX];
};

/** Returns where a topic is stored. */
enum storage_medium topic_medium(const struct topic_image *topic);

/**
 * Adds the report of a broker, once for each. Its values need not have been checked. Its array is
 * modified, and is borrowed for as long as the budget is used.
 */
void space_budget_add_report(
    struct space_budget *budget, int32_t node, const struct broker_space_result *report);

/** Claims space for the copies that are in progress. Call it once, after the last report. */
void space_budget_claim_copies(struct space_budget *budget, const struct metadata_image *image);

/** Returns the bytes that a new replica would copy, or -1 if no in-sync replica has reported. */
int64_t space_budget_partition_bytes(
    const struct space_budget *budget, const struct topic_image *topic, int32_t partition);

/** Returns true if a broker has reported its space. */
bool space_budget_has_report(const struct space_budget *budget, int32_t node);

/** Returns the bytes that a broker can spare for new replicas; negative if it has not reported. */
int64_t space_budget_room(const struct space_budget *budget, int32_t node,
    enum storage_medium medium, enum move_reason reason);

/** Returns 0 if a broker is known to spare `bytes` for requested moves, and otherwise DISK_FULL. */
int space_budget_check(
    const struct space_budget *budget, int32_t node, enum storage_medium medium, int64_t bytes);

/**
 * Claims space for the replicas of `target` that a partition does not have yet. As in Kafka, it may
 * name a broker that is down. Returns 0, or DISK_FULL without claiming any.
 */
int space_budget_claim_move(struct space_budget *budget, const struct topic_image *topic,
    int32_t partition, const struct replica_assignment *target);

#endif
