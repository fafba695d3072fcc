/* SPDX-License-Identifier: Apache-2.0
 * Which bytes of a file something was done to: a few stretches of it. Some may be forgotten, none
 * is made up.
 */
#ifndef STORAGE_SEGMENT_RANGE_SET_H
#define STORAGE_SEGMENT_RANGE_SET_H

#include <stdbool.h>
#include <stdint.h>

enum { RANGE_SET_CAPACITY = 8 };

/** All zero: none. */
struct range_set {
    struct byte_range {
        int64_t from, to; /* without `to` */
    } ranges[RANGE_SET_CAPACITY];
};

/** Whether all from `from` up to `to` is there. */
bool range_set_contains(const struct range_set *set, int64_t from, int64_t to);

/** Up to where all is there from `from` on; `from` itself when nothing is. */
int64_t range_set_covered_end(const struct range_set *set, int64_t from);

/** Adds a stretch, and joins what it touches. Without a place for it the shortest one is forgotten.
 */
void range_set_add(struct range_set *set, int64_t from, int64_t to);

#endif
