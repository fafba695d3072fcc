/* SPDX-License-Identifier: Apache-2.0
 * The planner: decides which replicas move where. It is a pure function of the image.
 *
 * It starts from the result of the reassignments in progress, and moves as few replicas as it can.
 * Sizes are not part of the metadata, so all replicas count alike. Every plan also moves replicas
 * off the brokers that accept none, drops those of a draining broker that no other can take, and
 * gives the internal topics three replicas if it can.
 */
#ifndef METADATA_PLANNER_H
#define METADATA_PLANNER_H

#include "metadata/image.h"

/** What a plan is for. Zeroed, it asks only for what every plan does. */
struct plan_goal {
    /* Spread each partition over the racks, and make the counts of replicas and of leaders of the
     * unfenced brokers differ by at most one, as far as the racks allow. A partition with a single
     * replica counts, but stays with the programs of its host unless `moves_unreplicated`. */
    bool balances, moves_unreplicated;
    const struct topic_image *topic; /* if set, plan only for this one, to give it `factor` */
    int32_t factor;
};

/** The entries of PARTITION_REASSIGN records, ordered by topic name and partition. */
struct plan {
    struct partition_change *moves; /* owned */
    size_t count;
};

/**
 * Computes a plan, which the caller frees with plan_fini(). Returns 0, INVALID_REPLICATION_FACTOR
 * or NO_MEMORY.
 */
int planner_run(
    const struct metadata_image *image, const struct plan_goal *goal, struct plan *plan);

/** Returns an unfenced broker that awaits its NODE_BALANCED record (borrowed), or NULL. */
const struct node_info *planner_find_new_node(const struct metadata_image *image);

/**
 * Computes the plan that the controller carries out by itself. It balances while there is a new
 * node, if cluster.auto.rebalance is set. Once it is empty, that node's NODE_BALANCED is due.
 * Returns like planner_run(), and quickly if there is nothing to do.
 */
int planner_run_automatic(const struct metadata_image *image, struct plan *plan);

/** Fills in the record for the topic of move `first`, and returns the index of the next topic's. */
size_t plan_record(const struct plan *plan, size_t first, struct metadata_record *record);

/** Frees the moves. */
void plan_fini(struct plan *plan);

#endif
