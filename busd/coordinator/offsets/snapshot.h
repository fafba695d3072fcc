/* SPDX-License-Identifier: Apache-2.0
 * The snapshot of the cache in LMDB.
 * Private to coordinator/offsets.
 */
#ifndef COORDINATOR_OFFSETS_SNAPSHOT_H
#define COORDINATOR_OFFSETS_SNAPSHOT_H

#include "coordinator/offsets/offsets_internal.h"

/**
 * Loads the snapshot. A corrupt one is discarded, so that the whole topic is replayed. Returns 0,
 * NO_MEMORY or an LMDB error.
 */
int offsets_snapshot_load(struct offsets *offsets);

/** Drops all groups of a partition from the cache. The next save deletes them from LMDB. */
void offsets_discard_partition(struct offsets *offsets, int32_t partition);

/** Schedules a node to be written to the snapshot. */
void offsets_mark_dirty(struct offsets *offsets, struct cache_node *node);

/** Schedules a node's key to be deleted from the snapshot. Call it before freeing the node. */
void offsets_mark_deleted(struct offsets *offsets, struct cache_node *node);

/** Processes the result of a finished save, and starts the next one if it is due. */
void offsets_snapshot_run(struct offsets *offsets);

/** Saves all changes synchronously. Blocks on disk I/O. */
void offsets_snapshot_flush(struct offsets *offsets);

/** Frees the buffers of the snapshot. */
void offsets_snapshot_fini(struct offsets *offsets);

#endif
