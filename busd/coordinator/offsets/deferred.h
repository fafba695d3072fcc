/* SPDX-License-Identifier: Apache-2.0
 * Deferred commits. Some clients commit after every batch. For a topic in memory, those commits
 * would be the only writes, and would wear out flash memory for records that no power loss spares.
 *
 * So if a group has offsets only for unreplicated memory topics, a commit that follows another
 * within five seconds is confirmed at once, and stored when five seconds have passed since the last
 * write. Until then it is kept beside the cached entry, which still equals the log, as the snapshot
 * requires. Readers see the deferred position. A crash loses it, and so repeats records.
 *
 * Private to coordinator/offsets. Thread: event loop. No function blocks.
 */
#ifndef COORDINATOR_OFFSETS_DEFERRED_H
#define COORDINATOR_OFFSETS_DEFERRED_H

#include "coordinator/offsets/offsets_internal.h"

/** Defers a valid commit, and returns true; or returns false if the caller must write it now. */
bool offsets_defer(struct offsets *offsets, const struct offsets_commit *commit);

/** Queues the deferred commits that are due. */
void offsets_deferred_run(struct offsets *offsets);

/** Queues all deferred commits of a partition of __consumer_offsets or, with -1, of every one. */
void offsets_deferred_store(struct offsets *offsets, int32_t partition);

/** Discards the deferred commits of the groups that now have another coordinator. */
void offsets_deferred_follow_leaders(struct offsets *offsets);

#endif
