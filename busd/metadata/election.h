/* SPDX-License-Identifier: Apache-2.0
 * The changes that records make to the leaders and ISRs of partitions. Internal to metadata/.
 *
 * Every committed record is on each member of the ISR and on each eligible replica. These functions
 * preserve that, and elect no other replica unless unclean.leader.election.enable is set. One that
 * may have lost records since is elected only by a comparison of the logs; see comparison.h.
 *
 * Each adds its changes to delta->changes, and returns 0 or NO_MEMORY. They see delta->node,
 * delta->next and delta->settings in place of the state that those will replace.
 */
#ifndef METADATA_ELECTION_H
#define METADATA_ELECTION_H

#include "metadata/image.h"

/** Removes the node that the delta fences from all ISRs, and elects other leaders. */
int election_fence(struct metadata_image *image, struct metadata_delta *delta);

/**
 * Gives the leaderships of delta->node to healthy members of the ISRs, and removes it from ISRs as
 * its fault requires. Does nothing if it has no fault.
 */
int election_depose(struct metadata_image *image, struct metadata_delta *delta);

/** Elects the leaders that have become possible, after an unfencing or a change of settings. */
int election_settle(struct metadata_image *image, struct metadata_delta *delta);

/**
 * Applies the registration of delta->node. After a reboot, its replicas are recovering.
 * `epochs` is the number of leader epochs that it has used without the controller.
 */
int election_register(
    struct metadata_image *image, struct metadata_delta *delta, bool has_rebooted, int32_t epochs);

/**
 * Gives up all replicas of delta->node, which is fenced. Where no other replica is known to have
 * all committed records, another one is elected nonetheless. Where there is none, the partition
 * starts again, empty: on another broker if the node is draining, and else on its replacement.
 */
int election_discard(struct metadata_image *image, struct metadata_delta *delta);

/** Applies a PARTITION_ELECT to delta->topic. A partition may remain without a leader. */
int election_force(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Applies a PARTITION_CHANGE or a REPLICA_LOST. Partitions that do not exist are ignored. */
int election_change(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Applies a REPLICA_REPORT of a known node. Outdated reports are ignored. */
int election_report(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Returns the delta's copy of a topic's partitions, creating it if needed; NULL without memory. */
struct partition_info *election_edit(struct metadata_delta *delta, struct topic_image *topic);

#endif
