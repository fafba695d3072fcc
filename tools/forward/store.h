/* SPDX-License-Identifier: Apache-2.0
 * The positions of a link, in the compacted local topic that has the link's name. The link's group
 * assigns that topic to one forwarder, and any other one waits.
 *
 * Blocks: for busd, up to LOCAL_TIMEOUT_MS for each step.
 */
#ifndef FORWARD_STORE_H
#define FORWARD_STORE_H

#include "forward/partition.h"

/**
 * Sets link->store, and joins the group. Blocks: until this process owns the link, or a stop is
 * requested. Call store_close() also after an error.
 */
int store_open(struct link *link);

/** Leaves the group, without saving. */
void store_close(struct link *link);

/** Serves the membership. Returns false once another process may have owned the link. */
bool store_is_owner(struct link *link);

/** Fences earlier writers, and replaces the positions in memory with the stored ones. */
int store_load(struct link *link);

/** Stores the partitions that have changed, durably. If a transaction fails, call store_load(). */
int store_save(struct link *link);

/** Adds a partition's state, with `position`, to the open transaction of a producer's `topic`. */
int store_put(const struct link *link, struct bus_topic *topic, const struct partition *p,
    const struct position *position);

/**
 * Moves the first record of a queue to the topic of --dead-letters. Returns 1, 0 if that topic has
 * not taken it (see err_text()), or an error like store_save().
 */
int store_dead_letter(struct link *link, struct partition *p, const char *reason);

#endif
