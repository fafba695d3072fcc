/* SPDX-License-Identifier: Apache-2.0
 * read_committed in a mapped log: a second cursor reads ahead of the reader's, to the marker that
 * ends a transaction. It remembers the markers that it passes, so it reads each header only once,
 * however the transactions interleave. It has the visible end of the first cursor.
 *
 * Thread: the reader's.
 */
#ifndef READER_LOOKAHEAD_H
#define READER_LOOKAHEAD_H

#include "client/attachment.h"
#include "shm/cursor.h"

/** Idle when zeroed. */
struct lookahead {
    struct cursor cursor;
    uint32_t checked_segment; /* cursor.segments_entered when the first cursor was last reopened */
    struct producer_markers *producers; /* owned: the markers between the two cursors */
};

/** Statuses of lookahead_decide(), which differ from those of enum cursor_status. */
enum lookahead_status {
    LOOKAHEAD_DELIVER = CURSOR_FENCED + 1,
    LOOKAHEAD_SKIP,
    LOOKAHEAD_REOPEN, /* compaction may have removed the batch: cursor_seek() to it */
};

/**
 * Decides whether a read_committed reader gets the batch that `first`, a cursor over `attachment`,
 * has just returned. Call it for each transactional batch and each marker.
 *
 * Returns an enum lookahead_status. CURSOR_EMPTY means that the transaction is open: pass the batch
 * again when `lookahead->cursor` is ready. Otherwise returns CURSOR_FENCED, NO_MEMORY, or an error
 * of cursor_next() at `lookahead->cursor.offset`. Blocks: like cursor_next().
 */
int lookahead_decide(struct lookahead *lookahead, struct attachment *attachment,
    const struct cursor *first, const struct batch_header *header);

/** Frees everything and makes the look-ahead idle. Call it when the reader seeks or reattaches. */
void lookahead_reset(struct lookahead *lookahead);

#endif
