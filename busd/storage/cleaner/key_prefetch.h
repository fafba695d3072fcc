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

enum { CLEAN_KEYS_AHEAD = 16 };

struct clean_keyed {
    struct record record;
    struct clean_hash hash; /* of its key, if it has one */
};

struct clean_keys {
    struct batch_iter iter;
    const struct clean_map *map; /* borrowed */
    int at, count;               /* of `ahead`: the next to give, and how many it has */
    int rc;                      /* of the last batch_iter_next() */
    struct clean_keyed ahead[CLEAN_KEYS_AHEAD];
};

/** Begins where `iter` is, which does not move. */
void clean_keys_init(
    struct clean_keys *keys, const struct batch_iter *iter, const struct clean_map *map);

/** As batch_iter_next(); *next is borrowed until the next call. */
int clean_keys_next(struct clean_keys *keys, const struct clean_keyed **next);

#endif
