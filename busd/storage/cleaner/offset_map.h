/* SPDX-License-Identifier: Apache-2.0
 * The offset map of a compaction: for each key the offset of its last record, in memory that was
 * fixed before.
 *
 * Of a key its hash is kept, 128 bits of SipHash with a secret that is drawn for each map. To
 * compare the keys themselves would take a random read of the log for each record, or all keys in
 * memory. Two of the 5 million keys of a default map have the same hash once in 2^84 maps, and
 * nobody who does not know the secret can make it happen.
 */
#ifndef STORAGE_CLEANER_OFFSET_MAP_H
#define STORAGE_CLEANER_OFFSET_MAP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** What a map knows a key by. */
struct key_hash {
    uint64_t words[2];
};

struct offset_map_slot {
    struct key_hash hash;
    int64_t offset; /* + 1; 0: the slot is free */
};

struct offset_map {
    struct offset_map_slot *slots; /* owned */
    size_t capacity;
    size_t used;
    size_t limit; /* no more than so many are used, so that searches stay short */
    uint64_t secret[2];
};

/** What a key stands for. */
enum offset_map_key_kind {
    OFFSET_MAP_KEY_RECORD = 0,
    OFFSET_MAP_KEY_PRODUCER = 1, /* the bytes are a producer id */
};

/** A map of at most `bytes`, not larger than `keys` need. 0, NO_MEMORY or SYSTEM. */
int offset_map_init(struct offset_map *map, size_t bytes, int64_t keys);

/** Releases the memory. Also for a zeroed map. */
void offset_map_fini(struct offset_map *map);

/** The hash of a key in this map. Starts to fetch its slot, without waiting for it. */
struct key_hash offset_map_hash(
    const struct offset_map *map, enum offset_map_key_kind kind, const void *key, size_t bytes);

/** The same of a producer. */
static inline struct key_hash
offset_map_hash_producer(const struct offset_map *map, int64_t producer_id)
{
    return offset_map_hash(map, OFFSET_MAP_KEY_PRODUCER, &producer_id, sizeof producer_id);
}

/** Notes that the key's last record is at `offset`. False: the map is full, nothing was noted. */
bool offset_map_put(struct offset_map *map, struct key_hash key, int64_t offset);

/** The offset of the key's last record, -1 when the map does not have it. */
int64_t offset_map_get(const struct offset_map *map, struct key_hash key);

/** SipHash-2-4 with a result of 128 bits. */
void offset_map_siphash(const uint64_t secret[2], enum offset_map_key_kind kind, const void *key,
    size_t bytes, uint64_t out[2]);

#endif
