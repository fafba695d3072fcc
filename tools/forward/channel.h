/* SPDX-License-Identifier: Apache-2.0
 * Sends the queues of the partitions to the target, and decides what a failure is attributed to.
 * A channel is one producer. A partition has at most one batch on its way, on either channel.
 */
#ifndef FORWARD_CHANNEL_H
#define FORWARD_CHANNEL_H

#include "forward/ends.h"

/**
 * Sets link->channels. With --from, it also fences earlier producers, so call it before
 * store_load(). Call channels_close() also after an error.
 */
int channels_open(struct link *link);

/** Abandons the batches that are on their way. */
void channels_close(struct link *link);

/**
 * Handles the results of batches, and sends new ones. Returns 1 if it has more to do soon, 0 if
 * not, or an error that ends the session. Blocks: for a commit, and for a probe after a failure.
 */
int channels_serve(struct link *link);

/** Returns the failure that keeps a channel from opening. */
const struct failure *channels_failure(const struct link *link, enum channel_kind kind);

#endif
