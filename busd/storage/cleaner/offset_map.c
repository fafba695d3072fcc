/* SPDX-License-Identifier: Apache-2.0
 * The offset map: SipHash and an open-addressing hash table with linear probing.
 */
#include "storage/cleaner/offset_map.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/math.h"

#include <errno.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>

enum {
    SLOTS_MIN = 64,
    SLOTS_INITIAL = 1024,
    CHUNK_SLOTS = 8192, /* a whole number of pages of up to 64 KiB */
    CACHE_LINE_BYTES = 64,
};

/* The kind is mixed into the secret, so that a producer id never matches a record key. */
void
offset_map_siphash(const uint64_t secret[2], enum offset_map_key_kind kind, const void *key,
    size_t bytes, uint64_t out[2])
{
    siphash128((uint64_t[]){secret[0] ^ (uint64_t)kind, secret[1]}, key, bytes, out);
}

/* Unlike malloc(), a mapping returns its memory to the system at once, and in parts. */
static struct offset_map_slot *
allocate_slots(size_t count)
{
    void *slots = mmap(NULL, count * sizeof(struct offset_map_slot), PROT_READ | PROT_WRITE,
        MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    return slots == MAP_FAILED ? NULL : slots;
}

int
offset_map_init(struct offset_map *map, size_t max_bytes)
{
    *map =
        (struct offset_map){.max_capacity = min_size(max_bytes / sizeof *map->slots, UINT32_MAX)};
    if (map->max_capacity < SLOTS_MIN)
        map->max_capacity = SLOTS_MIN;
    map->capacity = min_size(map->max_capacity, SLOTS_INITIAL);

    if (getrandom(map->secret, sizeof map->secret, 0) != (ssize_t)sizeof map->secret)
        return err_sys(errno, "cannot generate a secret for the offset map");
    map->slots = allocate_slots(map->capacity);
    return map->slots ? 0 : err_no_memory();
}

void
offset_map_fini(struct offset_map *map)
{
    if (map->slots)
        munmap(map->slots, map->capacity * sizeof *map->slots);
    *map = (struct offset_map){0};
}

/*
 * Returns the slot at which the probing for a key starts. Scaling the hash, unlike a remainder,
 * gives the keys the same order at every capacity, on which grow_map() relies.
 */
static size_t
home_slot(const struct offset_map *map, struct key_hash key)
{
    return (size_t)((key.words[0] >> 32) * map->capacity >> 32);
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

/*
 * Doubles the capacity. The new table fills from its start while the old one is freed from its
 * start, so both together take little more memory than the new one.
 */
static void
grow_map(struct offset_map *map)
{
    size_t old_capacity = map->capacity, capacity = min_size(2 * old_capacity, map->max_capacity);
    struct offset_map_slot *old = map->slots, *slots = allocate_slots(capacity);
    if (!slots) {
        map->max_capacity = old_capacity; /* the compaction takes more passes */
        return;
    }

    map->slots = slots;
    map->capacity = capacity;
    for (size_t first = 0; first < old_capacity; first += CHUNK_SLOTS) {
        size_t count = min_size(old_capacity - first, CHUNK_SLOTS);
        for (size_t i = first; i < first + count; i++)
            if (old[i].offset != 0)
                *find_slot(map, old[i].hash) = old[i];
        munmap(old + first, count * sizeof *old);
    }
}

bool
offset_map_put(struct offset_map *map, struct key_hash key, int64_t offset)
{
    if (map->used >= map->capacity / 4 * 3 && map->capacity < map->max_capacity)
        grow_map(map);

    struct offset_map_slot *slot = find_slot(map, key);
    if (slot->offset == 0) {
        if (map->used >= map->capacity / 10 * 9) /* keeps probe sequences short */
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
