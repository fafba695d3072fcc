/* SPDX-License-Identifier: Apache-2.0
 * Test helper: counts the committed offsets of a group.
 */
#ifndef LIB_OFFSETS_COUNT_H
#define LIB_OFFSETS_COUNT_H

#include "coordinator/offsets/cache.h"
#include "coordinator/offsets/offsets_internal.h"

/** How many partitions the group has offsets for. */
static inline size_t
offsets_count(const struct offsets *o, const char *name)
{
    const struct offsets_group *group = offsets_group_find(o, name);
    return group ? group->entry_count : 0;
}

#endif
