/* SPDX-License-Identifier: Apache-2.0
 * Loads and unloads the owners of a partition, and writes their objects.
 * Private to coordinator/state_log.
 */
#ifndef COORDINATOR_STATE_LOG_OBJECT_INTERNAL_H
#define COORDINATOR_STATE_LOG_OBJECT_INTERNAL_H

#include <stdint.h>

struct state_log_partition;

/**
 * Makes a replayed partition ready in leader epoch `epoch`, and passes its entries to their owners.
 * Returns 0, or the error of an owner; the partition is then not ready.
 */
int state_log_partition_load(struct state_log_partition *partition, int32_t epoch);

/** Makes a partition not ready, if it is, and has the owners close its objects. */
void state_log_partition_unload(struct state_log_partition *partition);

/** Queues a job for each object that has changed, unless it is in flight or in its backoff. */
void state_log_objects_write(struct state_log_partition *partition);

/** Returns when state_log_objects_write() is next due, or -1 if never. */
int64_t state_log_objects_deadline_ms(const struct state_log_partition *partition);

#endif
