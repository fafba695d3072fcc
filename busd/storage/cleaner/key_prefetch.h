/* SPDX-License-Identifier: Apache-2.0
 * The records of a batch with the hashes of their keys. A large map misses every cache, and the
 * TLB, once for each key: so some records are read ahead, and their slots are fetched side by side.
 *
 * Thread: one at a time. Blocks: no.
 */
#ifndef STORAGE_CLEANER_KEY_PREFETCH_H
#define STORAGE_CLEANER_KEY_PREFETCH_H

#include "record/batch_iter.h"
#include "storage/cleaner/offset_map.h"

enum { KEY_PREFETCH_COUNT = 16 };

struct hashed_record {
    struct record record;
    struct key_hash hash; /* of its key, if it has one */
};

struct key_prefetcher {
    struct batch_iter iter;
    const struct offset_map *map; /* borrowed */
    int at, count;                /* of `ahead`: the next to give, and how many it has */
    int rc;                       /* of the last batch_iter_next() */
    struct hashed_record ahead[KEY_PREFETCH_COUNT];
};

/** Begins where `iter` is, which does not move. */
void key_prefetcher_init(
    struct key_prefetcher *keys, const struct batch_iter *iter, const struct offset_map *map);

/** As batch_iter_next(); *next is borrowed until the next call. */
int key_prefetcher_next(struct key_prefetcher *keys, const struct hashed_record **next);

#endif
