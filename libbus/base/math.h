/* SPDX-License-Identifier: Apache-2.0
 * Minimum and maximum.
 */
#ifndef BASE_MATH_H
#define BASE_MATH_H

#include <stddef.h>
#include <stdint.h>

/** Returns the smaller of two numbers. */
static inline int64_t
min_i64(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

/** Returns the smaller of two 32-bit numbers. */
static inline int32_t
min_i32(int32_t a, int32_t b)
{
    return a < b ? a : b;
}

/** Returns the smaller of two sizes. */
static inline size_t
min_size(size_t a, size_t b)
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
