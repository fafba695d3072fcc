/* SPDX-License-Identifier: Apache-2.0
 * Growth of arrays.
 */
#include "base/array.h"

#include "base/err.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

enum { CAPACITY_MIN = 4 };

bool
array_reserve(void *items_address, size_t *capacity, size_t count, size_t item_bytes)
{
    if (count <= *capacity)
        return true;

    size_t new_capacity = *capacity ? 2 * *capacity : CAPACITY_MIN;
    if (new_capacity < count)
        new_capacity = count;

    /* The pointer has the caller's type, so accessing it as a void * would break aliasing rules. */
    void *items;
    memcpy(&items, items_address, sizeof items);
    items =
        new_capacity <= PTRDIFF_MAX / item_bytes ? realloc(items, new_capacity * item_bytes) : NULL;
    if (!items) {
        err_no_memory();
        return false;
    }

    memcpy(items_address, &items, sizeof items);
    *capacity = new_capacity;
    return true;
}
