/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/cleaner/offset_map.h"

#include "base/err.h"
#include "base/hash.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

enum { SLOTS_MIN = 64, CACHE_LINE_BYTES = 64 };

/* The kind goes into the secret, so that a producer id is never taken for a key. */
void
clean_siphash(
    const uint64_t secret[2], enum clean_key kind, const void *key, size_t bytes, uint64_t out[2])
{
    siphash128((uint64_t[]){secret[0] ^ (uint64_t)kind, secret[1]}, key, bytes, out);
}

int
clean_map_init(struct clean_map *map, size_t bytes, int64_t keys)
{
    *map = (struct clean_map){.capacity = bytes / sizeof *map->slots};
    size_t enough = (size_t)keys + (size_t)keys / 4 + SLOTS_MIN;
    if (map->capacity > enough)
        map->capacity = enough;
    if (map->capacity < SLOTS_MIN)
        map->capacity = SLOTS_MIN;
    map->limit = map->capacity / 10 * 9;
    if (getrandom(map->secret, sizeof map->secret, 0) != (ssize_t)sizeof map->secret)
        return err_sys(errno, "get random bytes");
    map->slots = calloc(map->capacity, sizeof *map->slots);
    return map->slots ? 0 : err_no_memory();
}

void
clean_map_fini(struct clean_map *map)
{
    free(map->slots);
    *map = (struct clean_map){0};
}

static size_t
home_of(const struct clean_map *map, struct clean_hash key)
{
    return (size_t)(key.words[0] % map->capacity);
}

struct clean_hash
clean_map_hash(const struct clean_map *map, enum clean_key kind, const void *key, size_t bytes)
{
    struct clean_hash hash;
    clean_siphash(map->secret, kind, key, bytes, hash.words);
    /* Most searches end within three slots, which lie in two cache lines. */
    const struct clean_slot *home = &map->slots[home_of(map, hash)];
    __builtin_prefetch(home);
    __builtin_prefetch((const void *)((uintptr_t)home + CACHE_LINE_BYTES));
    return hash;
}

/* The slot of a key, or the free one where it belongs; there is always a free one. */
static struct clean_slot *
find(const struct clean_map *map, struct clean_hash key)
{
    for (size_t at = home_of(map, key);; at = at + 1 < map->capacity ? at + 1 : 0) {
        struct clean_slot *slot = &map->slots[at];
        if (slot->offset == 0 || memcmp(&slot->hash, &key, sizeof key) == 0)
            return slot;
    }
}

bool
clean_map_put(struct clean_map *map, struct clean_hash key, int64_t offset)
{
    struct clean_slot *slot = find(map, key);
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
clean_map_get(const struct clean_map *map, struct clean_hash key)
{
    return find(map, key)->offset - 1;
}
