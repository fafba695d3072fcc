/* SPDX-License-Identifier: Apache-2.0
 * Hash tables: uthash, with a keyed hash function and without exit() when memory runs out.
 *
 * Clients choose many of the keys (group ids, topic names, producer ids). With an unkeyed function
 * they could make all keys collide. Tables iterate in insertion order, so no behaviour depends on
 * the hash key.
 *
 * Adding an item can fail. Check it with hash_added():
 *
 *     HASH_ADD_KEYPTR(hh, table, item->name, strlen(item->name), item);
 *     if (!hash_added(&item->hh))
 *         return err_no_memory();
 *
 * Thread: a table is not synchronized; the functions may be called from any thread.
 */
#ifndef BASE_HASH_H
#define BASE_HASH_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define HASH_NONFATAL_OOM 1
#define HASH_FUNCTION(key, bytes, hash) ((hash) = (unsigned)hash_bytes(key, bytes))

#include <uthash.h>

/** Computes SipHash-2-4 (Aumasson and Bernstein, 2012) with a result of 128 bits. */
void siphash128(const uint64_t secret[2], const void *data, size_t bytes, uint64_t out[2]);

/** Returns a hash of `data` that other processes cannot predict. It differs after each exec. */
uint64_t hash_bytes(const void *data, size_t bytes);

/**
 * Returns true if the HASH_ADD macro that was just applied to this handle succeeded. If it ran out
 * of memory, the table is unchanged and the caller still owns the item.
 */
static inline bool
hash_added(const UT_hash_handle *handle)
{
    return handle->tbl != NULL;
}

#endif
