/* SPDX-License-Identifier: Apache-2.0
 * Duplicate detection with a sorted array.
 */
#include "api/request/duplicates.h"

#include "base/err.h"
#include "protocol/arena.h"

#include <stdlib.h>
#include <string.h>

int
duplicates_init(struct duplicates *duplicates, struct arena *arena, size_t max)
{
    *duplicates = (struct duplicates){.sorted = arena_array(arena, max, sizeof(const char *))};
    return duplicates->sorted ? 0 : -BUS_ERR_NO_MEMORY;
}

void
duplicates_add(struct duplicates *duplicates, const char *name)
{
    if (name)
        duplicates->sorted[duplicates->count++] = name;
}

static int
compare_names(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

void
duplicates_sort(struct duplicates *duplicates)
{
    if (duplicates->count > 1)
        qsort(duplicates->sorted, duplicates->count, sizeof duplicates->sorted[0], compare_names);
}

bool
duplicates_contain(const struct duplicates *duplicates, const char *name)
{
    if (!name || duplicates->count < 2)
        return false;
    const char **at = bsearch(
        &name, duplicates->sorted, duplicates->count, sizeof duplicates->sorted[0], compare_names);
    if (!at)
        return false;
    bool before = at > duplicates->sorted && strcmp(at[-1], name) == 0;
    bool after = at + 1 < duplicates->sorted + duplicates->count && strcmp(at[1], name) == 0;
    return before || after;
}
