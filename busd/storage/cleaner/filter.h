/* SPDX-License-Identifier: Apache-2.0
 * Filters the records of one batch for compaction, by Kafka's rules. Offsets, timestamps, headers,
 * producer id and epoch are preserved. A record is removed if it has no key, if a later record has
 * the same key, or if it is a tombstone whose delete horizon has passed. The first run that sees a
 * tombstone stores the horizon in the batch header; a run after that time removes it.
 *
 * Aborted records are removed. A marker is treated like a tombstone once its transaction has
 * neither records nor an entry in the index.
 *
 * A batch that was copied from another replica may have a horizon from that broker's age clock. So
 * the tombstone must also be old enough here, and a horizon that is too far ahead is set again.
 *
 * Pure: does no I/O. Thread: one at a time per filter.
 */
#ifndef STORAGE_CLEANER_FILTER_H
#define STORAGE_CLEANER_FILTER_H

#include "base/buf.h"
#include "record/batch_header.h"
#include "storage/cleaner/txn_filter.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    CLEANER_BATCH_BYTES_MAX = 256 * 1024 * 1024, /* compressed or not; larger batches are skipped */
};

/** The result of filtering a batch. */
enum filter_result {
    FILTER_DROPPED = 0,   /* the whole batch is removed */
    FILTER_UNCHANGED = 1, /* the batch is kept as it is */
    FILTER_REWRITTEN = 2, /* the new batch is in filter->out */
};

struct cleaner_filter {
    const struct offset_map *map; /* borrowed; latest offset per key, below `end_offset` */
    int64_t end_offset;           /* records at or after this offset are kept */
    int64_t horizon_ms;           /* delete horizon for tombstones seen for the first time */
    int64_t now_ms; /* on the age clock, like horizon_ms; delete horizons up to it have passed */
    int64_t tombstone_offset; /* tombstones and markers below it may expire */
    int64_t producer_offset;  /* records below it are older than producer.id.expiration.ms */
    bool keep_tombstones;     /* an earlier segment could not be compacted */
    struct txn_filter txns;

    struct buf out;          /* the rewritten batch */
    struct buf records;      /* the kept records, before compression */
    struct buf scratch;      /* the decompressed input */
    struct buf keep_flags;   /* one byte per record: nonzero to keep it */
    int64_t dropped;         /* total records removed */
    int64_t purged_offset;   /* all tombstones and markers that have expired are below it */
    int64_t next_horizon_ms; /* the earliest of the tombstones that were kept, or INT64_MAX */
};

/** Initializes the buffers. The caller sets the other fields. */
void cleaner_filter_init(struct cleaner_filter *filter);

/** Frees the buffers. */
void cleaner_filter_fini(struct cleaner_filter *filter);

/** Frees any buffer that an unusually large batch has enlarged. */
void cleaner_filter_shrink(struct cleaner_filter *filter);

/** A CRC-verified batch in private memory. */
struct cleaner_batch {
    const uint8_t *bytes; /* borrowed */
    size_t size;
    struct batch_header header;
    bool last; /* last in its segment; its header is always kept to mark the end offset */
};

/**
 * Filters one batch. Returns an enum filter_result, NO_MEMORY, or CORRUPT_MESSAGE or
 * UNSUPPORTED_CODEC, in which case the segment must be skipped.
 */
int cleaner_filter_batch(struct cleaner_filter *filter, const struct cleaner_batch *batch);

#endif
