/* SPDX-License-Identifier: Apache-2.0
 * A k-way merge by timestamp: selects the sequence whose next record has the lowest timestamp.
 * Records of one sequence keep their order, regardless of their timestamps.
 */
#ifndef BUSCTL_RECORDS_REPLAY_MERGE_H
#define BUSCTL_RECORDS_REPLAY_MERGE_H

#include "base/heap.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct merge_head {
    int64_t timestamp_ms; /* of the sequence's next record */
    size_t sequence;
    struct heap_node node;
};

/** A min-heap of the sequences that have a record. All zeros is an empty heap. */
struct merge {
    struct merge_head *heads; /* owned; indexed by sequence */
    size_t capacity;
    struct heap heap;
};

/** Allocates a heap for `sequences` sequences. Returns false if memory runs out. */
bool merge_init(struct merge *merge, size_t sequences);

/** Frees the heap. */
void merge_fini(struct merge *merge);

/** Adds a sequence whose first record has `timestamp_ms`. The heap must not be full. */
void merge_add(struct merge *merge, size_t sequence, int64_t timestamp_ms);

/**
 * Returns the head with the lowest timestamp (then the lowest sequence), or NULL if there is none.
 */
const struct merge_head *merge_first(const struct merge *merge);

/** Advances the sequence of merge_first() to its next record, which has `timestamp_ms`. */
void merge_next(struct merge *merge, int64_t timestamp_ms);

/** Removes the sequence of merge_first(), which has no more records. */
void merge_end(struct merge *merge);

#endif
