/* SPDX-License-Identifier: Apache-2.0
 * Cursors: zero-copy reading of a partition, one batch at a time.
 */
#ifndef SHM_CURSOR_H
#define SHM_CURSOR_H

#include "base/bytes.h"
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
    CURSOR_DURABLE = 1,     /* and no further than the durable and the replicated offset */
};

struct cursor {
    struct shm_partition *mapping; /* borrowed */
    struct shm_segment *segment;   /* holds a reference; NULL before the first read */
    int64_t offset;                /* next offset to deliver */
    uint32_t position;             /* in the segment */
    uint32_t end;                  /* bytes of the segment known to be readable */
    uint32_t last_bytes;           /* size of the previous batch */
    uint32_t segments_entered;     /* changes whenever `segment` may be another file */
    int64_t end_offset;            /* the offset at `end` */
    int64_t required_offset;       /* visible end needed to return the batch at `position` */
    int64_t seek_offset;           /* the last `offset` that need not be the end of a batch */
    enum cursor_isolation isolation;
    bool stops_after_zeros; /* fail instead of leaving a segment if cursor_has_shown_zeros() */
};

/** Initializes a cursor at `offset`. Nothing is opened until cursor_next(). */
void cursor_init(struct cursor *cursor, struct shm_partition *mapping, int64_t offset,
    enum cursor_isolation isolation);

/** Initializes `to` at the place of `from`, with its own reference to the segment. */
static inline void
cursor_copy(struct cursor *to, const struct cursor *from)
{
    *to = *from;
    to->stops_after_zeros = false;
    if (to->segment)
        shm_segment_ref(to->segment);
}

/** Releases the cursor's segment. */
void cursor_fini(struct cursor *cursor);

/** Moves to `offset`. The next read locates it through the mapping's source. */
void cursor_seek(struct cursor *cursor, int64_t offset);

/**
 * Moves to `offset`, whose batch busd has found at `position` of the segment that begins at
 * `segment_offset`. That needs no lookup if the cursor is in that segment. Otherwise, or if
 * `position` is -1, it works like cursor_seek().
 */
void cursor_move(struct cursor *cursor, int64_t offset, int64_t segment_offset, int64_t position);

/**
 * Moves forward to `offset`, which must not be past the published end. Unlike cursor_seek(), it
 * keeps the segment: the next read passes over the headers of the batches in between.
 */
static inline void
cursor_skip_to(struct cursor *cursor, int64_t offset)
{
    if (offset > cursor->offset)
        cursor->offset = cursor->seek_offset = offset;
}

/**
 * Gets the batch that contains `cursor->offset`, or the next batch if compaction removed that
 * offset, and advances past it. `*bytes` points into the mapping and is valid until the next call
 * on this cursor. The batch may begin with records before the requested offset, which the caller
 * must skip.
 *
 * Returns an enum cursor_status, or fails with OFFSET_OUT_OF_RANGE, CORRUPT_MESSAGE (the cursor
 * does not move; the caller may seek past the corruption), or an error of the mapping's source.
 * Thread: one at a time per mapping and cursor. Blocks: only if the source must open a segment.
 */
int cursor_next(struct cursor *cursor, const uint8_t **bytes, struct batch_header *header);

/** Moves back to `offset`, which is in the batch that cursor_next() has just returned. */
static inline void
cursor_unread(struct cursor *cursor, int64_t offset)
{
    cursor->position -= cursor->last_bytes;
    cursor->offset = cursor->seek_offset = offset;
}

/** Returns true if cursor_next() has work to do. Reads shared memory and makes no system call. */
bool cursor_ready(const struct cursor *cursor);

/**
 * Returns true if the file has lost the end of the batch that was returned last. The rest of the
 * page in which a truncated file ends shows zeros without a fault. Reads the mapping, and so may
 * cause a fault. Blocks: for a system call, if the batch is large, the newest, and ends in zeros.
 */
bool cursor_batch_is_truncated(const struct cursor *cursor);

/** Returns the first offset from `offset` on that is not in an intact batch before byte `end`. */
int64_t cursor_intact_end(const struct shm_segment *segment, int64_t offset, size_t end);

/**
 * Returns true if an earlier batch has lost its end: an append after a truncation makes the last
 * batch intact again. Makes a system call.
 */
bool cursor_has_passed_truncation(const struct cursor *cursor);

/**
 * Returns true if a caller that has finished with the batches of this segment may have read zeros
 * in their place. A page that was lost after its last use does not count. Makes a system call.
 */
bool cursor_has_shown_zeros(const struct cursor *cursor);

/* ---- the short path: inline, and within one segment ------------------------------------------ */

/** Returns the offset at which readers with an isolation level must stop, or INT64_MAX. */
static inline int64_t
cursor_isolation_end(const struct shm_partition *mapping, enum cursor_isolation isolation)
{
    const struct shm_control *control = mapping->control;
    int64_t end = INT64_MAX;
    uint32_t flags = atomic_load_explicit(&control->flags, memory_order_relaxed);
    bool is_replicated = mapping->is_replicated || (flags & SHM_FLAG_REPLICATED);
    if (is_replicated)
        /* Acquire: pairs with the leader's release store once the followers have the batch. */
        end = atomic_load_explicit(&control->high_watermark, memory_order_acquire);

    if (isolation == CURSOR_DURABLE && !(flags & SHM_FLAG_MEMORY)) {
        /* Acquire: pairs with flush.c's raise_durable(). */
        int64_t durable = atomic_load_explicit(&control->durable_offset, memory_order_acquire);
        if (durable < end)
            end = durable;
        /* Acquire: pairs with raise_watermarks() in busd. */
        int64_t replicated =
            is_replicated ? atomic_load_explicit(&control->replicated_offset, memory_order_acquire)
                          : INT64_MAX;
        if (replicated < end)
            end = replicated;
    }
    return end;
}

/** Returns cursor_isolation_end() for the cursor's mapping and isolation level. */
static inline int64_t
cursor_visible_end(const struct cursor *cursor)
{
    return cursor_isolation_end(cursor->mapping, cursor->isolation);
}

/** Returns true if compaction may have removed batches. */
static inline bool
cursor_has_gaps(const struct cursor *cursor)
{
    const struct shm_control *control = cursor->mapping->control;
    uint32_t flags = atomic_load_explicit(&control->flags, memory_order_relaxed);
    return (flags & (SHM_FLAG_COMPACTED | SHM_FLAG_OFFSET_GAPS)) != 0;
}

/**
 * Returns true if a batch at `at`, with its header before `end`, starts below `offset`. This shows
 * that the gap before the batch that ends at `offset` comes from a corrupt base offset.
 */
static inline bool
cursor_starts_below(const uint8_t *at, const uint8_t *end, int64_t offset)
{
    return end - at >= BATCH_HEADER_BYTES && at[BATCH_AT_MAGIC] == BATCH_MAGIC &&
           bytes_get_i64(at + BATCH_AT_BASE_OFFSET) < offset;
}

/** Makes the bytes readable that `tail` adds to the segment. Returns false if none, or corrupt. */
static inline bool
cursor_extend(struct cursor *cursor, const struct shm_tail *tail)
{
    if (tail->position <= cursor->position || tail->position > cursor->segment->capacity ||
        tail->position > tail->limit || tail->base_offset < 0)
        return false;

    /* The new data is in another CPU's cache. Prefetch the three lines of a short record together,
     * because loading them on demand would serialize the round trips. */
    const uint8_t *next = cursor->segment->bytes + cursor->position;
    __builtin_prefetch(next);
    __builtin_prefetch(next + 64);
    __builtin_prefetch(next + 128);

    cursor->end = tail->position;
    cursor->end_offset = tail->end_offset;
    return true;
}

/** Consecutive batches that have not been validated. */
struct batch_range {
    const uint8_t *at, *end;
    int64_t offset;     /* the first batch starts here or, after compaction, later */
    int64_t end_offset; /* no batch that ends after this offset may be read */
};

/**
 * Gets the published bytes after the position in the current segment, for a caller that validates
 * the batches itself. Returns false if there are none, or if cursor_next() has something else to
 * do or to report. Never changes the segment. Thread: as cursor_next(). Blocks: no.
 */
static inline __attribute__((always_inline)) bool
cursor_peek(struct cursor *cursor, struct batch_range *range)
{
    struct shm_segment *segment = cursor->segment;
    if (!segment)
        return false;

    const struct shm_control *control = cursor->mapping->control;
    struct shm_tail tail;
    /* When the known bytes are used up, only an active segment can have more. */
    if (cursor->position >= cursor->end &&
        (segment->next_offset >= 0 || !shm_slot_read(control, segment->seq, &tail) ||
            !cursor_extend(cursor, &tail)))
        return false;

    int64_t end_offset = cursor_visible_end(cursor);
    if (end_offset > cursor->end_offset)
        end_offset = cursor->end_offset;
    /* No header follows the last batch of a closed segment, so cursor_advance() cannot check it. */
    if (segment->next_offset >= 0 && end_offset >= segment->next_offset)
        end_offset = segment->next_offset - 1;

    *range = (struct batch_range){.at = segment->bytes + cursor->position,
        .end = segment->bytes + cursor->end,
        .offset = cursor->offset,
        .end_offset = end_offset};

    /* cursor_next() handles an offset before this segment, or one that retention has deleted. */
    return cursor->offset >= segment->base_offset &&
           cursor->offset >= atomic_load_explicit(&control->log_start_offset, memory_order_relaxed);
}

/**
 * Moves to the start of `range`, which is the rest of a result of cursor_peek(). `last_bytes` is
 * the size of the last batch that was read. Returns false, and does not move, if a page of the
 * segment was missing, or zeros are in place of the next batch; what was read must then be
 * discarded.
 */
static inline bool
cursor_advance(struct cursor *cursor, const struct batch_range *range, uint32_t last_bytes)
{
    uint32_t position = (uint32_t)(range->at - cursor->segment->bytes);
    /* After a truncation, the remainder of the file's last page reads as zeros without a fault. A
     * published batch without a magic byte reveals that. */
    if (position + BATCH_AT_MAGIC < cursor->end && range->at[BATCH_AT_MAGIC] == 0)
        return false;

    /* Relaxed: the signal handler that sets it runs on the thread that touched the page. */
    if (atomic_load_explicit(&cursor->segment->corrupt, memory_order_relaxed))
        return false;

    cursor->position = position;
    cursor->offset = range->offset;
    cursor->last_bytes = last_bytes;
    return true;
}

#endif
