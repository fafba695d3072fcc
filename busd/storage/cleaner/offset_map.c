/* SPDX-License-Identifier: Apache-2.0
 * The offset map: SipHash and an open-addressing hash table with linear probing.
 */
#include "storage/cleaner/offset_map.h"

#include "base/err.h"
#include "base/hash.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

enum { SLOTS_MIN = 64, CACHE_LINE_BYTES = 64 };

/* The kind is mixed into the secret, so that a producer id never matches a record key. */
void
offset_map_siphash(const uint64_t secret[2], enum offset_map_key_kind kind, const void *key,
    size_t bytes, uint64_t out[2])
{
    siphash128((uint64_t[]){secret[0] ^ (uint64_t)kind, secret[1]}, key, bytes, out);
}

int
offset_map_init(struct offset_map *map, size_t bytes, int64_t keys)
{
    *map = (struct offset_map){.capacity = bytes / sizeof *map->slots};
    size_t needed = (size_t)keys + (size_t)keys / 4 + SLOTS_MIN;
    if (map->capacity > needed)
        map->capacity = needed;
    if (map->capacity < SLOTS_MIN)
        map->capacity = SLOTS_MIN;
    map->limit = map->capacity / 10 * 9;
    if (getrandom(map->secret, sizeof map->secret, 0) != (ssize_t)sizeof map->secret)
        return err_sys(errno, "cannot generate a secret for the offset map");
    map->slots = calloc(map->capacity, sizeof *map->slots);
    return map->slots ? 0 : err_no_memory();
}

void
offset_map_fini(struct offset_map *map)
{
    free(map->slots);
    *map = (struct offset_map){0};
}

static size_t
home_slot(const struct offset_map *map, struct key_hash key)
{
    return (size_t)(key.words[0] % map->capacity);
}

struct key_hash
offset_map_hash(
    const struct offset_map *map, enum offset_map_key_kind kind, const void *key, size_t bytes)
{
    struct key_hash hash;
    offset_map_siphash(map->secret, kind, key, bytes, hash.words);
    /* Most lookups end within three slots, which span two cache lines. */
    const struct offset_map_slot *home = &map->slots[home_slot(map, hash)];
    __builtin_prefetch(home);
    __builtin_prefetch((const void *)((uintptr_t)home + CACHE_LINE_BYTES));
    return hash;
}

/* Returns the slot of a key, or the free slot where it belongs. A free slot always exists. */
static struct offset_map_slot *
find_slot(const struct offset_map *map, struct key_hash key)
{
    for (size_t at = home_slot(map, key);; at = at + 1 < map->capacity ? at + 1 : 0) {
        struct offset_map_slot *slot = &map->slots[at];
        if (slot->offset == 0 || memcmp(&slot->hash, &key, sizeof key) == 0)
            return slot;
    }
}

bool
offset_map_put(struct offset_map *map, struct key_hash key, int64_t offset)
{
    struct offset_map_slot *slot = find_slot(map, key);
    if (slot->offset == 0) {
        if (map->used >= map->limit)
            return false;
        map->used++;
        slot->hash = key;
    }
    slot->offset = offset + 1;
    return true;
}

int64_t
offset_map_get(const struct offset_map *map, struct key_hash key)
{
    return find_slot(map, key)->offset - 1;
}
