/* SPDX-License-Identifier: Apache-2.0
 * Removes expired offsets, and those of deleted topics.
 * Private to coordinator/offsets.
 */
#ifndef COORDINATOR_OFFSETS_EXPIRATION_H
#define COORDINATOR_OFFSETS_EXPIRATION_H

#include "coordinator/offsets/offsets_internal.h"

/** Queues tombstones for expired offsets and groups, if a check is due. */
void offsets_expire_run(struct offsets *offsets);

/** Queues tombstones for the offsets of dead topics and drops them from the cache. */
void offsets_purge_dead_topics(struct offsets *offsets);

/** Removes the offsets of a deleted topic. A single broker waits for the tombstones' flush. */
void offsets_topic_deleted(struct offsets *offsets, const struct topic_image *topic);

#endif
