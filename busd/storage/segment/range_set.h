/* SPDX-License-Identifier: Apache-2.0
 * Which bytes of a file something was done to: a few stretches of it. Some may be forgotten, none
 * is made up.
 */
#ifndef STORAGE_SEGMENT_RANGE_SET_H
#define STORAGE_SEGMENT_RANGE_SET_H

#include <stdbool.h>
#include <stdint.h>

enum { SPANS = 8 };

/** All zero: none. */
struct spans {
    struct span {
        int64_t from, to; /* without `to` */
    } list[SPANS];
};

/** Whether all from `from` up to `to` is there. */
bool spans_have(const struct spans *spans, int64_t from, int64_t to);

/** Up to where all is there from `from` on; `from` itself when nothing is. */
int64_t spans_reach(const struct spans *spans, int64_t from);

/** Adds a stretch, and joins what it touches. Without a place for it the shortest one is forgotten.
 */
void spans_add(struct spans *spans, int64_t from, int64_t to);

#endif
