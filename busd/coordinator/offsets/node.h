/* SPDX-License-Identifier: Apache-2.0
 * Topics, groups and offsets as nodes of the state log's snapshot.
 * Private to coordinator/offsets.
 */
#ifndef COORDINATOR_OFFSETS_NODE_H
#define COORDINATOR_OFFSETS_NODE_H

#include "coordinator/state_log/cache.h"

/** Implements state_log_cache_ops.key_of. */
struct snapshot_key offsets_node_key(const struct snapshot_node *node);

/** Implements state_log_cache_ops.pack. */
void offsets_node_pack(const struct snapshot_node *node, struct buf *out);

/** Implements state_log_cache_ops.unpack; `context` is the struct offsets. */
int offsets_node_unpack(void *context, const struct metastore_entry *stored);

#endif
