/* SPDX-License-Identifier: Apache-2.0
 * Which topics a link reads, and the targets to which it writes them. Only the link's arguments
 * select a topic, whatever a cluster responds.
 */
#ifndef FORWARD_TOPICS_H
#define FORWARD_TOPICS_H

#include "forward/ends.h"

/** Checks the selectors, and sets link->patterns for the life of the process. */
int topics_check_selectors(struct link *link);

/** Finds the source's topics, partitions and leaders. Blocks: for one or two round trips. */
int topics_refresh(struct link *link);

/**
 * Looks up or creates the targets that waiting records need, and delays what cannot be written.
 * Blocks: for a fixed number of round trips, if there is such a target.
 */
void topics_prepare_targets(struct link *link);

/** Returns true if a source is known to be compacted. Blocks: for one request, unless it was. */
bool topics_is_compacted(struct link *link, struct topic *t);

/**
 * Returns 1 if a source is compacted, 0 if it is not or the link may not read its settings, or the
 * error of the request. Blocks: for one request, unless the settings are known.
 */
int topics_check_compacted(struct link *link, struct topic *t);

#endif
