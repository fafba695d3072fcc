/* SPDX-License-Identifier: Apache-2.0
 * The lag of a reader and the age of a record, as the tools and the metrics show them.
 */
#ifndef BASE_LAG_H
#define BASE_LAG_H

#include "base/math.h"

/** Returns the number of offsets from `position` to the end of a log, without the deleted ones. */
static inline int64_t
lag_in_log(int64_t position, int64_t start_offset, int64_t end_offset)
{
    int64_t first = max_i64(position, max_i64(start_offset, 0));

    return end_offset > first ? end_offset - first : 0;
}

/** Returns the smaller of two ages. A negative one is unknown, and does not count. */
static inline int64_t
age_of_newer(int64_t a_ms, int64_t b_ms)
{
    return a_ms < 0 || b_ms < 0 ? max_i64(a_ms, b_ms) : min_i64(a_ms, b_ms);
}

#endif
