/* SPDX-License-Identifier: Apache-2.0
 * Reads a segment file offline, batch by batch, tolerating any corruption.
 */
#ifndef BUSCTL_LOG_SEGMENT_FILE_H
#define BUSCTL_LOG_SEGMENT_FILE_H

#include "base/buf.h"
#include "record/batch.h"

enum { SEGMENT_FILE_DECOMPRESSED_MAX = 1 << 30 };

struct segment_file {
    int fd;
    int64_t size;        /* of the file in bytes */
    struct buf window;   /* the buffered part of the file */
    int64_t window_at;   /* file position of the window */
    struct buf scratch;  /* decompressed records */
    const char *path;    /* borrowed */
    int64_t base_offset; /* from the file name; -1 for a spare segment */
    bool is_recycled;    /* old batches may follow the end of the segment */
};

/** Statuses returned by segment_file_read_batch(). */
enum {
    SEGMENT_FILE_BATCH = 0,
    SEGMENT_FILE_END = 1, /* end of file, or the start of unwritten space */
};

/**
 * Sets and returns the error for a log file or directory that cannot be opened. For a permission
 * error, adds a hint about which user can read it.
 */
int segment_file_open_error(const char *path, int errnum);

/** Opens `path` (borrowed), and keeps busd from recycling it. Returns 0 or a negative error. */
int segment_file_open(struct segment_file *file, const char *path);

/** Forgets the buffered bytes and the size, so that later reads see what was appended since. */
void segment_file_refresh(struct segment_file *file);

/** Closes the file and frees its buffers. */
void segment_file_close(struct segment_file *file);

/**
 * Returns true if the bytes from `position` on are left over from an earlier use of a recycled
 * file. `offset` is the end offset of the batches before them.
 */
bool segment_file_is_leftover(const struct segment_file *file, int64_t position, int64_t offset);

/**
 * Reads the batch at byte `position`, validating only its header. *bytes is valid until the next
 * call. Returns a status, -BUS_ERR_CORRUPT_MESSAGE if there is no valid header or the batch is
 * truncated, or a read error. Blocks: on disk I/O.
 */
int segment_file_read_batch(struct segment_file *file, int64_t position, const uint8_t **bytes,
    struct batch_header *header);

/**
 * Validates the CRC and records of the batch just returned by segment_file_read_batch(). Returns 0
 * or a negative error.
 */
int segment_file_verify(
    struct segment_file *file, const uint8_t *bytes, const struct batch_header *header);

/**
 * Skips corrupt data: finds the first batch at or after `position` that has a valid CRC and a base
 * offset of at least `offset`. Returns its position, -1 if there is none, or a negative error.
 */
int64_t segment_file_resync(struct segment_file *file, int64_t position, int64_t offset);

/**
 * Returns the position of the first nonzero byte at or after `position`, -1 if there is none, or a
 * negative error.
 */
int64_t segment_file_find_nonzero(struct segment_file *file, int64_t position);

/** Returns the base offset in a file name (42 for "…/00000000000000000042.log"), or -1. */
int64_t segment_file_base_of_name(const char *path);

#endif
