/* SPDX-License-Identifier: Apache-2.0
 * Arrays that grow, and binary search. The owner keeps the pointer, the count and the capacity, and
 * releases the array with free().
 */
#ifndef BASE_ARRAY_H
#define BASE_ARRAY_H

#include <stdbool.h>
#include <stddef.h>

/**
 * Ensures that the array `items` (a pointer, NULL at first) can hold `count` items, and updates
 * `items` and `capacity` (a size_t). The capacity grows geometrically; new items are not
 * initialized. Evaluates to false, with the array unchanged and the error text set, if memory runs
 * out.
 */
#define ARRAY_RESERVE(items, capacity, count)                                                      \
    array_reserve(&(items), &(capacity), (count), sizeof *(items))

/** Implements ARRAY_RESERVE(). `items_address` is the address of the pointer to the items. */
bool array_reserve(void *items_address, size_t *capacity, size_t count, size_t item_bytes);

/**
 * Returns the index of the first item that is not less than `key` in a sorted array, or `count` if
 * all are less. `compare` is called as by bsearch(), with the key and the address of an item.
 */
static inline size_t
array_lower_bound(const void *key, const void *items, size_t count, size_t item_bytes,
    int (*compare)(const void *key, const void *item))
{
    size_t low = 0, high = count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (compare(key, (const char *)items + middle * item_bytes) > 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

#endif
