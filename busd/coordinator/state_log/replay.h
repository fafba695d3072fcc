/* SPDX-License-Identifier: Apache-2.0
 * Applies committed records to the caches.
 * Private to coordinator/state_log.
 */
#ifndef COORDINATOR_STATE_LOG_REPLAY_H
#define COORDINATOR_STATE_LOG_REPLAY_H

#include "coordinator/state_log/state_log_internal.h"

/** Applies a record of either kind, charged to `user` (may be NULL). Returns 0 or NO_MEMORY. */
int state_log_apply(struct state_log *log, const struct state_log_record *record, const char *user);

enum { STATE_LOG_AWAITS_REPAIR = 1 };

/**
 * Applies the records from `applied` up to `end_offset` to the cache. The log must be open. Returns
 * 0, STATE_LOG_AWAITS_REPAIR if it has stopped at a corrupt batch that another replica may have, or
 * a negative error. Blocks on disk I/O.
 */
int state_log_partition_replay(struct state_log_partition *partition, int64_t end_offset);

/** Drops what a partition has put in the caches. The next save deletes it from LMDB. */
void state_log_partition_discard(struct state_log_partition *partition);

#endif
