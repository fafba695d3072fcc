/* SPDX-License-Identifier: Apache-2.0
 * Iterates over the records of a batch together with their key hashes. In a large offset map, every
 * lookup misses the CPU caches and the TLB, so the iterator reads several records ahead and
 * prefetches their slots in parallel.
 *
 * Thread: one at a time. Blocks: never.
 */
#ifndef STORAGE_CLEANER_KEY_PREFETCH_H
#define STORAGE_CLEANER_KEY_PREFETCH_H

#include "record/batch_iter.h"
#include "storage/cleaner/offset_map.h"

enum { KEY_PREFETCH_COUNT = 16 };

struct hashed_record {
    struct record record;
    struct key_hash hash; /* valid only if the record has a key */
};

struct key_prefetcher {
    struct batch_iter iter;
    const struct offset_map *map; /* borrowed */
    int at, count;                /* next index in `ahead`, and its number of entries */
    int rc;                       /* result of the last batch_iter_next() */
    struct hashed_record ahead[KEY_PREFETCH_COUNT];
};

/** Starts at the position of `iter`, which is copied and not advanced. */
void key_prefetcher_init(
    struct key_prefetcher *keys, const struct batch_iter *iter, const struct offset_map *map);

/**
 * Returns the next record in *next, which is valid until the next call. The return value is that of
 * batch_iter_next().
 */
int key_prefetcher_next(struct key_prefetcher *keys, const struct hashed_record **next);

#endif
