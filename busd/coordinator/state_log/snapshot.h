/* SPDX-License-Identifier: Apache-2.0
 * Loads and saves the snapshot in LMDB. The functions for its nodes are in cache.h.
 * Private to coordinator/state_log.
 */
#ifndef COORDINATOR_STATE_LOG_SNAPSHOT_H
#define COORDINATOR_STATE_LOG_SNAPSHOT_H

#include <stdint.h>

struct state_log;

/**
 * Loads the snapshot. A corrupt one is discarded, so that the whole topic is replayed. Returns 0,
 * NO_MEMORY, an LMDB error, or DATA_VERSION if a newer busd has written it.
 */
int snapshot_load(struct state_log *log);

/** Schedules the next save, after `appended_bytes` of the topic have been applied. */
void snapshot_schedule(struct state_log *log, int64_t appended_bytes);

/** Schedules an early save that deletes the position of a partition whose nodes are discarded. */
void snapshot_discard_position(struct state_log *log, int32_t partition);

/** Processes the result of a finished save, and starts the next one if it is due. */
void snapshot_run(struct state_log *log);

/** Saves all changes synchronously. Blocks on disk I/O. */
void snapshot_flush(struct state_log *log);

/** Frees all nodes without changing LMDB. */
void snapshot_clear_nodes(struct state_log *log);

#endif
