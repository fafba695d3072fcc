/* SPDX-License-Identifier: Apache-2.0
 * RecordBatch v2: header, iteration and validation. See record/builder.h for building batches.
 */
#ifndef RECORD_BATCH_H
#define RECORD_BATCH_H

#include "base/buf.h"
#include "record/batch_header.h"
#include "record/batch_iter.h"

#include <stddef.h>

/** Flags of batch_verify(). */
enum {
    BATCH_VERIFY_PRODUCE = 1,  /* apply the rules for a batch from a producer */
    BATCH_VERIFY_KEYS = 2,     /* require keys, as a compacted topic does */
    BATCH_VERIFY_SKIP_CRC = 4, /* the CRC was already verified and the bytes are private */
};

/**
 * Validates a whole batch. Checks the CRC, and for the records: that the lengths nest, that offset
 * deltas increase and stay within last_offset_delta, that the count matches, that no timestamp
 * exceeds max_timestamp (CreateTime), and that headers are well formed. BATCH_VERIFY_PRODUCE also
 * requires base offset 0, at least one record, contiguous deltas from 0, no control batch, and a
 * sequence number with any producer id, and allows at most BATCH_HEADERS_MAX headers.
 *
 * `h` is the result of batch_header_read() for the same bytes. The caller's `scratch` is cleared
 * and receives the decompressed records, at most `decompressed_max` bytes. The batch must not
 * change during the call, so make a private copy of shared memory first.
 *
 * Returns 0, or fails with CORRUPT_MESSAGE, INVALID_RECORD (a PRODUCE or KEYS rule is violated),
 * INVALID_TIMESTAMP (with PRODUCE, a timestamp exceeds max_timestamp), MESSAGE_TOO_LARGE (over
 * `decompressed_max`), UNSUPPORTED_CODEC or NO_MEMORY. The message includes the index of the
 * record. Thread: any. Blocks: no.
 */
int batch_verify(const void *p, size_t bytes, const struct batch_header *h, struct buf *scratch,
    size_t decompressed_max, unsigned flags);

/** What batch_verify_produced() finds on its way, which saves most batches a second pass. */
struct batch_summary {
    /* Set by the caller: the start of the key of a header. */
    const char *prefix;
    int32_t prefix_bytes;
    /* The results. */
    bool has_prefix;       /* a record has such a header */
    int64_t max_timestamp; /* of the records */
};

/**
 * Like batch_verify() with BATCH_VERIFY_PRODUCE and `flags`, but ignores the header's
 * max_timestamp, which some clients omit or get wrong. Completes `summary`.
 */
int batch_verify_produced(const void *p, size_t bytes, const struct batch_header *h,
    struct buf *scratch, size_t decompressed_max, unsigned flags, struct batch_summary *summary);

#endif
