/* SPDX-License-Identifier: Apache-2.0
 * What is left of one batch after compaction. Kafka's rules: offsets, times, headers, producer and
 * epoch stay as they are; a record goes when a later one has its key, or when it is a deletion
 * whose horizon has passed, or has no key. The first pass that sees a deletion notes its horizon in
 * the header of the batch; a later one, after that time, removes it.
 *
 * Pure: bytes in, bytes out. Thread: one at a time per filter.
 */
#ifndef STORAGE_CLEANER_FILTER_H
#define STORAGE_CLEANER_FILTER_H

#include "base/buf.h"
#include "record/batch.h"
#include "storage/cleaner/offset_map.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    CLEANER_BATCH_BYTES_MAX = 256 * 1024 * 1024, /* larger ones, packed or not, are left alone */
};

/** What became of a batch. */
enum filter_result {
    FILTER_DROPPED = 0,   /* nothing is left */
    FILTER_UNCHANGED = 1, /* it stays as it is */
    FILTER_REWRITTEN = 2, /* filter->out holds what is left */
};

struct cleaner_filter {
    const struct offset_map *map; /* borrowed; last records of the keys below `end_offset` */
    int64_t end_offset;           /* records from here on stay */
    int64_t horizon_ms;           /* for deletions that are seen for the first time */
    int64_t horizon_cutoff_ms;    /* horizons up to here have passed */
    int64_t producer_cutoff_ms;   /* producers that were silent since then are forgotten */
    int64_t closed_ms;    /* when the segment was written last, whatever times records have */
    bool keep_tombstones; /* a segment before this one could not be cleaned */

    struct buf out;        /* the batch, when it was changed */
    struct buf records;    /* before they are packed */
    struct buf scratch;    /* unpacked */
    struct buf keep_flags; /* a byte for each record: whether it stays */
    int64_t dropped;       /* records, in all */
    int64_t kept;          /* records, in all */
};

/** Prepares the buffers; the caller fills the rest. */
void cleaner_filter_init(struct cleaner_filter *filter);

/** Releases the buffers. */
void cleaner_filter_fini(struct cleaner_filter *filter);

/** Empties the memory of buffers that one large batch has blown up. */
void cleaner_filter_shrink(struct cleaner_filter *filter);

/** A batch in private memory whose CRC is right. */
struct cleaner_batch {
    const uint8_t *bytes; /* borrowed */
    size_t size;
    struct batch_header header;
    bool last; /* of its segment: its header stays in any case, for it says where that ends */
};

/**
 * Decides on one batch. Returns enum clean_fate, or CORRUPT_MESSAGE, UNSUPPORTED_CODEC (its segment
 * is to be left alone), NO_MEMORY.
 */
int cleaner_filter_batch(struct cleaner_filter *filter, const struct cleaner_batch *batch);

#endif
