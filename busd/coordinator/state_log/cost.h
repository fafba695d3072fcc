/* SPDX-License-Identifier: Apache-2.0
 * What an entry counts towards the limit of the state log: the memory that it needs on its
 * coordinator, which exceeds its size in the snapshot. The cost follows from the stored bytes, so
 * it is the same after a restart, and every replica has room to take over. Private to
 * coordinator/state_log. Thread: any. No function blocks.
 */
#ifndef COORDINATOR_STATE_LOG_COST_H
#define COORDINATOR_STATE_LOG_COST_H

#include "protocol/schema.h"

struct arena;

/** The properties of a value that determine its charge. */
struct value_summary {
    size_t bytes;
    size_t partition_count; /* of a transaction or of pending offsets; otherwise 0 */
    const char *user;       /* NULL unless the value names the user that pays for it */
};

/** Summarizes the value of an encoded key. The user is allocated in `arena`. */
struct value_summary state_log_summarize(struct bytes key, struct bytes value, struct arena *arena);

/** Returns the cost in bytes of the entry with an encoded key. */
int64_t state_log_cost(struct bytes key, const struct value_summary *value);

#endif
