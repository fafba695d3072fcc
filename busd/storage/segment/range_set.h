/* SPDX-License-Identifier: Apache-2.0
 * A small, fixed-size set of byte ranges. It may forget a range that was added, but never reports
 * one that was not.
 */
#ifndef STORAGE_SEGMENT_RANGE_SET_H
#define STORAGE_SEGMENT_RANGE_SET_H

#include <stdbool.h>
#include <stdint.h>

enum { RANGE_SET_CAPACITY = 8 };

/** A zeroed struct is the empty set. */
struct range_set {
    struct byte_range {
        int64_t from, to; /* `to` is exclusive */
    } ranges[RANGE_SET_CAPACITY];
};

/** Returns true if the set contains all of [from, to). */
bool range_set_contains(const struct range_set *set, int64_t from, int64_t to);

/** Returns the end of the range that contains `from`, or `from` if there is no such range. */
int64_t range_set_covered_end(const struct range_set *set, int64_t from);

/**
 * Adds [from, to), merging it with ranges that it overlaps or touches. If the set is full, the
 * shortest range is dropped.
 */
void range_set_add(struct range_set *set, int64_t from, int64_t to);

#endif
