/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/cleaner/key_prefetch.h"

void
clean_keys_init(struct clean_keys *keys, const struct batch_iter *iter, const struct clean_map *map)
{
    keys->iter = *iter;
    keys->map = map;
    keys->at = keys->count = 0;
    keys->rc = 1;
}

static void
read_ahead(struct clean_keys *keys)
{
    keys->at = keys->count = 0;
    while (keys->rc == 1 && keys->count < CLEAN_KEYS_AHEAD) {
        struct clean_keyed *one = &keys->ahead[keys->count];
        keys->rc = batch_iter_next(&keys->iter, &one->record);
        if (keys->rc != 1)
            return;
        keys->count++;
        if (one->record.key_bytes >= 0)
            one->hash = clean_map_hash(
                keys->map, CLEAN_KEY_RECORD, one->record.key, (size_t)one->record.key_bytes);
    }
}

int
clean_keys_next(struct clean_keys *keys, const struct clean_keyed **next)
{
    if (keys->at == keys->count)
        read_ahead(keys);
    if (keys->count == 0)
        return keys->rc;
    *next = &keys->ahead[keys->at++];
    return 1;
}
