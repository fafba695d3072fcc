/* SPDX-License-Identifier: Apache-2.0
 * Sequential reader for the batches of a segment file. It copies with pread() and never maps the
 * file, because an untrusted writer may modify the pages at any time.
 */
#ifndef STORAGE_SEGMENT_BATCH_READER_H
#define STORAGE_SEGMENT_BATCH_READER_H

#include "record/batch_header.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    READER_WINDOW_BYTES = 64 * 1024,
    READER_LARGE_BATCH_BYTES = 8192, /* after a batch this large, read ahead only a header */
};

struct batch_reader {
    int fd;                    /* borrowed */
    int64_t position;          /* position of the next batch */
    int64_t batch_position;    /* position of the current batch */
    int64_t end;               /* the reader stops at this position */
    int64_t expected_offset;   /* base offset of the next batch; -1 if unknown */
    bool allow_gaps;           /* accept offset gaps (compacted logs) */
    int64_t end_offset;        /* no batch after a gap ends later; INT64_MAX if unknown */
    uint8_t *window;           /* read buffer; owned */
    int64_t window_position;   /* file position of window[0] */
    size_t window_bytes;       /* valid bytes in the window */
    struct batch_header batch; /* header of the current batch */
    int64_t corrupt_position;  /* where the data that batch_reader_resync() skipped begins; or -1 */
    size_t checked_bytes;      /* bytes checksummed by log_verify_batch() */
};

/** Results of batch_reader_next(). */
enum { READER_END = 0, READER_BATCH = 1 };

/** Initializes a reader at `position`, which must be a batch boundary. Returns 0 or NO_MEMORY. */
int batch_reader_init(struct batch_reader *reader, int fd, int64_t position, int64_t end);

/** Frees the read buffer. Safe to call on a zeroed reader. */
void batch_reader_fini(struct batch_reader *reader);

/**
 * Reads the next batch header into reader->batch, without verifying the CRC. Returns:
 * - READER_BATCH on success;
 * - READER_END at `end` or at zero-filled space;
 * - CORRUPT_MESSAGE if the header is invalid, has an unexpected base offset or extends past `end`
 *   (the position does not advance);
 * - SYSTEM if the read fails.
 */
int batch_reader_next(struct batch_reader *reader);

/** Returns the current batch if the read buffer has all of it, or else NULL. */
const uint8_t *batch_reader_buffered(const struct batch_reader *reader);

/** Computes the CRC of a batch that lies in [position, end). Returns 0 or a read error. */
int batch_reader_crc(struct batch_reader *reader, int64_t position, int64_t end, uint32_t *crc);

/** Verifies the CRC of the current batch. Returns 1 if it matches, 0 if not, or a read error. */
int batch_reader_crc_ok(struct batch_reader *reader);

/**
 * Returns true if the current batch, which has more offsets than records, evidently has those of
 * later batches.
 */
bool batch_reader_claims_later_offsets(const struct batch_reader *reader);

/** The offsets that batch_reader_resync() accepts. */
struct offset_bounds {
    int64_t min_offset; /* lower bound, used if no batch has been read yet */
    int64_t end_offset; /* end offset of the segment */
};

/**
 * Skips corrupt data: searches byte by byte for the next batch with a valid CRC and a plausible
 * offset. If the current batch fails its CRC, its length is not trusted either. Sets *first_lost to
 * the first offset that was lost.
 *
 * Returns READER_BATCH with the batch in reader->batch, READER_END with the reader at `end` if
 * there is no such batch, or SYSTEM if a read fails.
 */
int batch_reader_resync(
    struct batch_reader *reader, const struct offset_bounds *range, int64_t *first_lost);

/** Moves to the batch at `position`. `expected_offset` is its base offset, or -1 if unknown. */
void batch_reader_seek(struct batch_reader *reader, int64_t position, int64_t expected_offset);

/**
 * Reads exactly `bytes` with pread(). Returns 0, CORRUPT_MESSAGE at end of file, or an I/O error.
 */
int pread_exact(int fd, void *to, size_t bytes, int64_t position);

/**
 * Corrects the length, the magic byte and one later byte in the BATCH_MARKER_BYTES at `batch`.
 * Returns true if they are a valid marker now, and otherwise leaves them undefined. Thread: any.
 */
bool batch_correct_marker(uint8_t *batch);

#endif
