/* SPDX-License-Identifier: Apache-2.0
 * The lag of a reader, as the tools and the metrics show it.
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

#endif
