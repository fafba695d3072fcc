/* SPDX-License-Identifier: Apache-2.0
 * Loads that happen exactly once. A hostile writer can modify a shared batch at any time, so the
 * value that is validated must be the value that is used. The compiler may neither repeat nor split
 * these loads.
 */
#ifndef RECORD_ONCE_H
#define RECORD_ONCE_H

#include <endian.h>
#include <stdint.h>

/* gcc 14 for arm64 crashes at -O0 if a value of such a type is the argument of a function. */
#define ONCE_UNALIGNED __attribute__((aligned(1), may_alias))

typedef uint16_t ONCE_UNALIGNED once_raw16;
typedef uint32_t ONCE_UNALIGNED once_raw32;
typedef uint64_t ONCE_UNALIGNED once_raw64;

/** Loads the byte at `p`. */
static inline uint8_t
once_u8(const void *p)
{
    return *(const volatile uint8_t *)p;
}

/** Loads a big-endian 16-bit integer. `p` need not be aligned. */
static inline int16_t
once_i16(const void *p)
{
    uint16_t raw = *(const volatile once_raw16 *)p;
    return (int16_t)be16toh(raw);
}

/** Loads a big-endian 32-bit integer. `p` need not be aligned. */
static inline int32_t
once_i32(const void *p)
{
    uint32_t raw = *(const volatile once_raw32 *)p;
    return (int32_t)be32toh(raw);
}

/** Loads a big-endian 64-bit integer. `p` need not be aligned. */
static inline int64_t
once_i64(const void *p)
{
    uint64_t raw = *(const volatile once_raw64 *)p;
    return (int64_t)be64toh(raw);
}

#endif
