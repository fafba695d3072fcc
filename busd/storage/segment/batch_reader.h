/* SPDX-License-Identifier: Apache-2.0
 * From batch to batch through a segment file, by pread(): the pages may belong to a hostile writer,
 * so they are copied out first and never mapped for this.
 */
#ifndef STORAGE_SEGMENT_BATCH_READER_H
#define STORAGE_SEGMENT_BATCH_READER_H

#include "record/batch.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    READER_WINDOW_BYTES = 64 * 1024,
    READER_LARGE_BATCH_BYTES = 8192, /* behind a batch of this size only a header is read ahead */
};

struct batch_reader {
    int fd;                    /* borrowed */
    int64_t position;          /* of the batch that walk_next() gives next */
    int64_t batch_position;    /* of the batch given last */
    int64_t end;               /* bytes of the file that may be looked at */
    int64_t expected_offset;   /* base offset of the next batch; -1 not known */
    bool allow_gaps;           /* offsets may be missing: the log was compacted */
    uint8_t *window;           /* owned */
    int64_t window_position;   /* where its bytes lie in the file */
    size_t window_bytes;       /* valid */
    struct batch_header batch; /* given last */
    size_t checked_bytes;      /* of batches whose CRC was computed; see log_verified() */
};

/** Outcomes of walk_next(). */
enum { READER_END = 0, READER_BATCH = 1 };

/** Starts at `position`, which must be the start of a batch. 0 or NO_MEMORY. */
int batch_reader_init(struct batch_reader *reader, int fd, int64_t position, int64_t end);

/** Releases the window. Also for a zeroed walk. */
void batch_reader_fini(struct batch_reader *reader);

/**
 * Gives the next batch in walk->batch; only its header was looked at. WALK_END: `end` is reached,
 * or zeros lie here. CORRUPT_MESSAGE: this is no batch, or not the one expected, or it does not end
 * before `end`; the position stays. SYSTEM: reading failed.
 */
int batch_reader_next(struct batch_reader *reader);

/** Whether the CRC of the batch given last is right: 1 or 0, or a failure to read it. */
int batch_reader_crc_ok(struct batch_reader *reader);

/** What walk_skip() goes by. */
struct offset_bounds {
    int64_t min_offset; /* offsets before the damage are below this, if no batch told */
    int64_t end_offset; /* of the segment */
};

/**
 * After damage, or after a batch whose CRC is wrong: looks byte by byte for the next batch with a
 * good CRC and an offset that may follow. When the batch given last is itself not right, its length
 * is not believed either. WALK_BATCH: it is in walk->batch. WALK_END: there is none, and the
 * position is the end. *from is the first offset that was lost. SYSTEM: reading failed.
 */
int batch_reader_resync(
    struct batch_reader *reader, const struct offset_bounds *range, int64_t *first_lost);

/** Goes to another batch, whose base offset is `expected` if that is not -1. */
void batch_reader_seek(struct batch_reader *reader, int64_t position, int64_t expected_offset);

/** pread() until all of it came; a short file is a failure (CORRUPT_MESSAGE). */
int pread_exact(int fd, void *to, size_t bytes, int64_t position);

#endif
