/* SPDX-License-Identifier: Apache-2.0
 * Compares the leader epochs of a stored share-partition with those of the log. After a power loss
 * or an unclean election, the log may have other records at offsets that count as finished, and
 * those records must be delivered. See docs/design/queues.md.
 *
 * Thread: the event loop. Blocks: briefly.
 */
#ifndef SHARE_EPOCHS_H
#define SHARE_EPOCHS_H

#include <stdint.h>

struct log;
struct share_partition;

/** Sets p->epochs from the leader's log, or empties it if `log` is NULL. */
void share_epochs_update(struct share_partition *p, struct log *log);

enum { SHARE_EPOCHS_NONE_COMMON = 1 };

/**
 * Forgets the offsets at which `log` may have other records than when `p` was stored in `epoch`,
 * or all from `start_offset` on if the log has not reached that epoch. Returns 0, a log's error,
 * or SHARE_EPOCHS_NONE_COMMON if it forgot all because the stored epochs do not go back far enough.
 */
int share_epochs_truncate(
    struct share_partition *p, int32_t epoch, struct log *log, int64_t start_offset);

#endif
