/* SPDX-License-Identifier: Apache-2.0
 * The offset map of a compaction: the latest offset of each key, in memory that grows with the
 * keys, up to a limit.
 *
 * The map stores a 128-bit SipHash of each key, with a random secret per map. Comparing the keys
 * themselves would need a random read per record, or all keys in memory. With the 5 million keys of
 * a default-sized map, a collision occurs once in 2^84 maps, and a client cannot provoke one
 * without the secret.
 */
#ifndef STORAGE_CLEANER_OFFSET_MAP_H
#define STORAGE_CLEANER_OFFSET_MAP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** The hash that identifies a key in a map. */
struct key_hash {
    uint64_t words[2];
};

struct offset_map_slot {
    struct key_hash hash;
    int64_t offset; /* offset + 1; 0 marks a free slot */
};

struct offset_map {
    struct offset_map_slot *slots; /* owned */
    size_t capacity, max_capacity;
    size_t used;
    uint64_t secret[2];
};

/** The namespace of a key. */
enum offset_map_key_kind {
    OFFSET_MAP_KEY_RECORD = 0,
    OFFSET_MAP_KEY_PRODUCER = 1, /* the key is a producer id */
};

/**
 * Allocates a small map, which may grow to `max_bytes`. Returns 0, NO_MEMORY or SYSTEM.
 */
int offset_map_init(struct offset_map *map, size_t max_bytes);

/** Frees the map's memory. Safe to call on a zeroed map. */
void offset_map_fini(struct offset_map *map);

/** Returns the hash of a key in this map, and prefetches its slot. */
struct key_hash offset_map_hash(
    const struct offset_map *map, enum offset_map_key_kind kind, const void *key, size_t bytes);

/** Returns the hash of a producer id in this map, and prefetches its slot. */
static inline struct key_hash
offset_map_hash_producer(const struct offset_map *map, int64_t producer_id)
{
    return offset_map_hash(map, OFFSET_MAP_KEY_PRODUCER, &producer_id, sizeof producer_id);
}

/**
 * Records `offset` as the latest offset of a key. Returns false if the key is new and the map
 * cannot grow.
 */
bool offset_map_put(struct offset_map *map, struct key_hash key, int64_t offset);

/** Returns the latest offset of a key, or -1 if the key is not in the map. */
int64_t offset_map_get(const struct offset_map *map, struct key_hash key);

/** Computes SipHash-2-4 with 128-bit output. */
void offset_map_siphash(const uint64_t secret[2], enum offset_map_key_kind kind, const void *key,
    size_t bytes, uint64_t out[2]);

#endif
