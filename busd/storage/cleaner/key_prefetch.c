/* SPDX-License-Identifier: Apache-2.0
 * Record iterator that hashes keys ahead of time to prefetch their offset map slots.
 */
#include "storage/cleaner/key_prefetch.h"

void
key_prefetcher_init(
    struct key_prefetcher *keys, const struct batch_iter *iter, const struct offset_map *map)
{
    keys->iter = *iter;
    keys->map = map;
    keys->at = keys->count = 0;
    keys->rc = 1;
}

static void
read_ahead(struct key_prefetcher *keys)
{
    keys->at = keys->count = 0;
    while (keys->rc == 1 && keys->count < KEY_PREFETCH_COUNT) {
        struct hashed_record *entry = &keys->ahead[keys->count];
        keys->rc = batch_iter_next(&keys->iter, &entry->record);
        if (keys->rc != 1)
            return;
        keys->count++;
        if (entry->record.key_bytes >= 0)
            entry->hash = offset_map_hash(keys->map, OFFSET_MAP_KEY_RECORD, entry->record.key,
                (size_t)entry->record.key_bytes);
    }
}

int
key_prefetcher_next(struct key_prefetcher *keys, const struct hashed_record **next)
{
    if (keys->at == keys->count)
        read_ahead(keys);
    if (keys->count == 0)
        return keys->rc;
    *next = &keys->ahead[keys->at++];
    return 1;
}
