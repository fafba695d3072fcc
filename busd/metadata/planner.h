/* SPDX-License-Identifier: Apache-2.0
 * The planner: decides which replicas move where. It is a pure function of the image, and of
 * the space that the brokers have reported.
 *
 * It starts from the result of the reassignments in progress, and moves as few replicas as it can.
 * All replicas count alike as load, and their sizes only limit where they may go. Every plan also
 * moves replicas off the brokers that accept none, drops those of a draining broker that no other
 * can take, and gives the internal topics three replicas if it can.
 */
#ifndef METADATA_PLANNER_H
#define METADATA_PLANNER_H

#include "metadata/image.h"

struct space_budget;

/** What a plan is for. Zeroed, it asks only for what every plan does. */
struct plan_goal {
    /* Spread each partition over the racks, and make the counts of replicas and of leaders of the
     * unfenced brokers differ by at most one, as far as the racks allow. A partition with a single
     * replica counts, but stays with the programs of its host unless `moves_unreplicated`. */
    bool balances, moves_unreplicated;
    const struct topic_image *topic; /* if set, plan only for this one, to give it `factor` */
    int32_t factor;
    const struct node_info *drained;  /* if set, plan as if this broker were draining */
    const struct space_budget *space; /* NULL: every replica fits everywhere */
};

/** The entries of PARTITION_REASSIGN records, ordered by topic name and partition. */
struct plan {
    struct partition_change *moves; /* owned */
    size_t count;
    /* The brokers that would get more replicas if those were known to fit. Bit i stands for
     * image->nodes[i]. */
    uint64_t lacks_space;
    bool needs_space;  /* it has a move that a budget could rule out */
    bool awaits_space; /* it omits a replica that must leave its broker, but fits nowhere */
};

/**
 * Computes a plan, which the caller frees with plan_fini(). Returns 0, INVALID_REPLICATION_FACTOR,
 * DISK_FULL if the moves that do not merely balance do not fit, or NO_MEMORY.
 */
int planner_run(
    const struct metadata_image *image, const struct plan_goal *goal, struct plan *plan);

/** Returns an unfenced broker that awaits its NODE_BALANCED record (borrowed), or NULL. */
const struct node_info *planner_find_new_node(const struct metadata_image *image);

/**
 * Computes the plan that the controller carries out by itself. It balances while there is a new
 * node, if cluster.auto.rebalance is set. Once it is empty, that node's NODE_BALANCED is due.
 * It omits the moves that do not fit into `space`, which may be NULL. Returns 0 or NO_MEMORY.
 */
int planner_run_automatic(
    const struct metadata_image *image, const struct space_budget *space, struct plan *plan);

/** Returns false, at little cost, if there is neither an automatic move nor a new node. */
bool planner_has_automatic_work(const struct metadata_image *image);

/** Fills in the record for the topic of move `first`, and returns the index of the next topic's. */
size_t plan_record(const struct plan *plan, size_t first, struct metadata_record *record);

/** Frees the moves. */
void plan_fini(struct plan *plan);

#endif
