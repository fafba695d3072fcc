/* SPDX-License-Identifier: Apache-2.0
 * Minimum and maximum.
 */
#ifndef BASE_MATH_H
#define BASE_MATH_H

#include <stdint.h>

/** Returns the smaller of two numbers. */
static inline int64_t
min_i64(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

/** Returns the larger of two numbers. */
static inline int64_t
max_i64(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

#endif
