/* SPDX-License-Identifier: Apache-2.0
 * Finds out whether the positions of --to were restored. That leaves a gap in the target partition,
 * between the last known batch and the next one. But so do other producers, retries and aborted
 * transactions. Once a partition has had a gap, the end of its last batch is therefore stored as a
 * bookmark, and then committed to a remote group. Only a restore puts that commit after the
 * bookmark.
 */
#ifndef FORWARD_BOOKMARKS_H
#define FORWARD_BOOKMARKS_H

#include "forward/partition.h"

/** Compares the offset that the target has returned for p->batch with that of its predecessor. */
void bookmarks_check_batch(struct link *link, const struct partition *p);

/**
 * Compares and replaces the commits, at most once in remote_refresh_ms() and at a stop. Fails like
 * store_save(), and only logs remote errors. Blocks: for two queries, and for busd.
 */
int bookmarks_exchange(struct link *link);

/** Frees link->bookmarks, which may be NULL. */
void bookmarks_close(struct link *link);

#endif
