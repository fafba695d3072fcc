/* SPDX-License-Identifier: Apache-2.0
 * A fixed-size set of byte ranges.
 */
#include "storage/segment/range_set.h"

#include "base/check.h"

int64_t
range_set_covered_end(const struct range_set *set, int64_t from)
{
    for (const struct byte_range *range = set->ranges; range < set->ranges + RANGE_SET_CAPACITY;
         range++)
        if (from >= range->from && from < range->to)
            return range->to;
    return from;
}

bool
range_set_contains(const struct range_set *set, int64_t from, int64_t to)
{
    return range_set_covered_end(set, from) >= to;
}

void
range_set_add(struct range_set *set, int64_t from, int64_t to)
{
    MUST(from <= to);

    /* Absorb every range that touches the new one. That frees its slot, which is then the shortest,
     * so a range is dropped only if none was absorbed and no slot is free. */
    struct byte_range *shortest = set->ranges;
    for (struct byte_range *range = set->ranges; range < set->ranges + RANGE_SET_CAPACITY;
         range++) {
        if (range->to > range->from && range->from <= to && range->to >= from) {
            from = range->from < from ? range->from : from;
            to = range->to > to ? range->to : to;
            *range = (struct byte_range){0};
        }
        if (range->to - range->from < shortest->to - shortest->from)
            shortest = range;
    }

    *shortest = (struct byte_range){from, to};
}
