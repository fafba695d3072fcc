/* SPDX-License-Identifier: Apache-2.0
 * Exponential backoff.
 */
#ifndef BASE_BACKOFF_H
#define BASE_BACKOFF_H

#include "base/math.h"

/**
 * Returns the delay that follows `delay`: twice as long, but between `min` and `max`. Pass 0 for
 * the first one. All values have the same unit, and `delay` must not exceed INT64_MAX / 2.
 */
static inline int64_t
backoff_next(int64_t delay, int64_t min, int64_t max)
{
    return min_i64(max_i64(2 * delay, min), max);
}

#endif
