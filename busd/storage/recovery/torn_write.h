/* SPDX-License-Identifier: Apache-2.0
 * Tells a torn write, which was never acknowledged, from a batch that was corrupted after it was
 * written. A log on disk is written into zeros, so the missing part of a torn write is zeros.
 *
 * Each function moves the reader. Thread: any. Blocks: to read the file.
 */
#ifndef STORAGE_RECOVERY_TORN_WRITE_H
#define STORAGE_RECOVERY_TORN_WRITE_H

#include "storage/segment/batch_reader.h"

/** The first invalid batch after a run of valid ones. */
struct invalid_batch {
    struct batch_reader *reader; /* borrowed */
    int64_t position;
    int64_t offset; /* its expected base offset */
};

struct byte_correction {
    int64_t position; /* in the file */
    uint8_t value;
};

/**
 * Returns 1 and sets `*out` if the batch has one wrong bit in its base offset, length or magic
 * byte, or is a marker with one wrong byte. Otherwise returns 0 or a read error.
 */
int torn_write_find_correction(const struct invalid_batch *batch, struct byte_correction *out);

struct batch_boundary {
    int64_t position, offset;
};

enum torn_write_result {
    TORN_WRITE_POSSIBLE,
    TORN_WRITE_CORRUPT_END,   /* no sector is missing, but it is unknown where the log continues */
    TORN_WRITE_CORRUPT_RANGE, /* the log continues at `*next` */
};

/**
 * Classifies the batch, in a segment that ends at `end_offset`, or INT64_MAX if that is unknown.
 * Returns an enum torn_write_result or a read error.
 */
int torn_write_classify(
    const struct invalid_batch *batch, int64_t end_offset, struct batch_boundary *next);

#endif
