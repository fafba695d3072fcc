/* SPDX-License-Identifier: Apache-2.0
 * Tests of the cleaner's offset map.
 */
#include "storage/cleaner/offset_map.h"

#include "unit/unit.h"

#include <stdio.h>
#include <string.h>

/*
 * The reference test vectors of SipHash: the secret and the input are the bytes 0, 1, 2, and so on.
 */
static void
test_vectors(void)
{
    const uint64_t secret[2] = {UINT64_C(0x0706050403020100), UINT64_C(0x0f0e0d0c0b0a0908)};
    const uint8_t input[1] = {0};
    uint64_t hash[2];

    offset_map_siphash(secret, OFFSET_MAP_KEY_RECORD, input, 0, hash);
    CU_ASSERT_EQUAL(hash[0], UINT64_C(0xe6a825ba047f81a3));
    CU_ASSERT_EQUAL(hash[1], UINT64_C(0x930255c71472f66d));

    offset_map_siphash(secret, OFFSET_MAP_KEY_RECORD, input, 1, hash);
    CU_ASSERT_EQUAL(hash[0], UINT64_C(0x44af996bd8c187da));
    CU_ASSERT_EQUAL(hash[1], UINT64_C(0x45fc229b11597634));

    uint64_t other[2];
    offset_map_siphash(secret, OFFSET_MAP_KEY_PRODUCER, input, 1, other);
    CU_ASSERT(other[0] != hash[0] && other[1] != hash[1]);
}

static bool
put(struct offset_map *map, int key, int64_t offset)
{
    char text[16];
    int n = snprintf(text, sizeof text, "%d", key);
    return offset_map_put(
        map, offset_map_hash(map, OFFSET_MAP_KEY_RECORD, text, (size_t)n), offset);
}

static int64_t
get(const struct offset_map *map, int key)
{
    char text[16];
    int n = snprintf(text, sizeof text, "%d", key);
    return offset_map_get(map, offset_map_hash(map, OFFSET_MAP_KEY_RECORD, text, (size_t)n));
}

static void
test_last_offset(void)
{
    struct offset_map map;
    CU_ASSERT_EQUAL_FATAL(offset_map_init(&map, 1 << 20), 0);
    CU_ASSERT_EQUAL(get(&map, 1), -1);

    CU_ASSERT_TRUE(put(&map, 1, 0));
    CU_ASSERT_EQUAL(get(&map, 1), 0);
    CU_ASSERT_TRUE(put(&map, 1, 77));
    CU_ASSERT_EQUAL(get(&map, 1), 77);

    /* A producer id and a record key with the same bytes are different keys. */
    CU_ASSERT_EQUAL(get(&map, 2), -1);
    CU_ASSERT_EQUAL(
        offset_map_get(&map, offset_map_hash(&map, OFFSET_MAP_KEY_PRODUCER, "1", 1)), -1);

    CU_ASSERT_EQUAL(offset_map_get(&map, offset_map_hash(&map, OFFSET_MAP_KEY_RECORD, "", 0)), -1);
    CU_ASSERT_TRUE(offset_map_put(&map, offset_map_hash(&map, OFFSET_MAP_KEY_RECORD, "", 0), 5));
    CU_ASSERT_EQUAL(offset_map_get(&map, offset_map_hash(&map, OFFSET_MAP_KEY_RECORD, "", 0)), 5);

    offset_map_fini(&map);
    offset_map_fini(&map);
}

static void
test_full(void)
{
    struct offset_map map;
    CU_ASSERT_EQUAL_FATAL(offset_map_init(&map, 24 * 1000), 0);
    CU_ASSERT_EQUAL(map.capacity, 1000);

    /* The map fills at most 90% of its entries. */
    int keys = 0;
    while (put(&map, keys, keys))
        keys++;
    CU_ASSERT_EQUAL(keys, 900);

    /* Existing keys can still be updated. */
    CU_ASSERT_TRUE(put(&map, 0, 5000));
    for (int i = 1; i < keys; i++)
        CU_ASSERT_EQUAL(get(&map, i), i);
    CU_ASSERT_EQUAL(get(&map, 0), 5000);
    CU_ASSERT_EQUAL(get(&map, keys), -1);

    offset_map_fini(&map);
}

/* The size of the map depends on the number of keys, not on their updates or on the limit. */
static void
test_size(void)
{
    struct offset_map map;
    CU_ASSERT_EQUAL_FATAL(offset_map_init(&map, 1 << 30), 0);

    enum { KEYS = 20000 };
    for (int i = 0; i < 5 * KEYS; i++)
        CU_ASSERT_TRUE(put(&map, i / 5, i));

    CU_ASSERT(map.capacity < 3 * KEYS);
    for (int i = 0; i < KEYS; i++)
        CU_ASSERT_EQUAL(get(&map, i), 5 * i + 4);

    offset_map_fini(&map);
}

void
register_offset_map(void)
{
    static const struct unit_case cases[] = {
        {"SipHash-2-4-128 matches the reference vectors", test_vectors},
        {"the map returns the latest offset of a key", test_last_offset},
        {"a full map rejects only new keys", test_full},
        {"the map is no larger than needed", test_size},
        {NULL, NULL},
    };
    unit_register("offset_map", cases);
}
