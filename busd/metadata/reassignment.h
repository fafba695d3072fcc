/* SPDX-License-Identifier: Apache-2.0
 * Reassignment: changing the replicas of a partition without losing a record (KIP-455).
 *
 * A PARTITION_REASSIGN stores the target and appends its new replicas to the old ones. They fetch
 * and join the ISR like any follower. The leader then stops appends, and hands the partition over
 * to the target's first replica, which may be itself. That PARTITION_CHANGE also removes the old
 * replicas. All state is in the image, so nothing has to be resumed after a change of controller.
 */
#ifndef METADATA_REASSIGNMENT_H
#define METADATA_REASSIGNMENT_H

#include "metadata/image.h"

/** Returns the replicas that a partition has once its reassignment, if any, is complete. */
struct replica_assignment reassignment_result(const struct partition_info *partition);

/** Returns the replicas that a partition had before its reassignment, if any, began. */
struct replica_assignment reassignment_origin(const struct partition_info *partition);

/** Returns true if two assignments have the same nodes in the same order. */
bool assignments_equal(const struct replica_assignment *a, const struct replica_assignment *b);

/**
 * Returns true if a partition is moving, and a cancellation would last. The controller would start
 * a move off a draining broker again, and likewise one that adds replicas to an internal topic.
 */
bool reassignment_can_be_cancelled(const struct metadata_image *image,
    const struct topic_image *topic, const struct partition_info *partition);

/**
 * Returns the broker that leads after the reassignment, or -1 if there is none in progress or the
 * target is not yet as safe as the old replicas. `min_isr` is image_min_isr().
 */
int32_t reassignment_next_leader(const struct partition_info *partition, int32_t min_isr);

/** Removes the old replicas. The caller starts a leader epoch. Internal to metadata/. */
void reassignment_complete(struct partition_info *partition);

/**
 * Applies a PARTITION_REASSIGN to `partitions`, a copy of those of delta->topic, and to
 * delta->next. Returns 0 or an error of image_prepare(). Internal to metadata/.
 */
int reassignment_prepare(const struct metadata_record *record, struct metadata_delta *delta,
    struct partition_info *partitions);

#endif
