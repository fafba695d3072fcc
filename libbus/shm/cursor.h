/* SPDX-License-Identifier: Apache-2.0
 * Cursors: zero-copy reading of a partition, one batch at a time.
 */
#ifndef SHM_CURSOR_H
#define SHM_CURSOR_H

#include "record/batch.h"
#include "shm/partition.h"

/** Statuses of cursor_next(). */
enum cursor_status {
    CURSOR_EMPTY = 0, /* nothing is visible past the position */
    CURSOR_BATCH = 1,
    /* The shm generation ends here, or its page is corrupt: reattach and seek to `offset`. */
    CURSOR_FENCED = 2,
};

/** How far a reader may read. */
enum cursor_isolation {
    CURSOR_UNCOMMITTED = 0, /* up to the published end (high watermark when replicated) */
    CURSOR_DURABLE = 1,     /* and no further than the durable offset */
};

struct cursor {
    struct shm_partition *view;  /* borrowed */
    struct shm_segment *segment; /* holds a reference; NULL before the first read */
    int64_t offset;              /* next offset to deliver */
    uint32_t position;           /* in the segment */
    uint32_t end;                /* bytes of the segment known to be readable */
    uint32_t last_bytes;         /* size of the previous batch */
    int64_t end_offset;          /* the offset at `end` */
    int64_t required_offset;     /* visible end needed to return the batch at `position` */
    enum cursor_isolation isolation;
};

/** Initializes a cursor at `offset`. Nothing is opened until cursor_next(). */
void cursor_init(struct cursor *cursor, struct shm_partition *view, int64_t offset,
    enum cursor_isolation isolation);

/** Releases the cursor's segment. */
void cursor_fini(struct cursor *cursor);

/** Moves to `offset`. The next read locates it through the view's source. */
void cursor_seek(struct cursor *cursor, int64_t offset);

/**
 * Gets the batch that contains `cursor->offset`, or the next batch if compaction removed that
 * offset, and advances past it. `*bytes` points into the mapping and is valid until the next call
 * on this cursor. The batch may begin with records before the requested offset, which the caller
 * must skip.
 *
 * Returns an enum cursor_status, or fails with OFFSET_OUT_OF_RANGE, CORRUPT_MESSAGE (the cursor
 * does not move; the caller may seek past the corruption), or an error of the view's source.
 * Thread: one at a time per view and cursor. Blocks: only if the source must open a segment.
 */
int cursor_next(struct cursor *cursor, const uint8_t **bytes, struct batch_header *header);

/** Returns true if cursor_next() has work to do. Reads shared memory and makes no system call. */
bool cursor_ready(const struct cursor *cursor);

#endif
