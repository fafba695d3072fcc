/* SPDX-License-Identifier: Apache-2.0
 * The check of the `reserved` field of the public structs that an application fills in.
 */
#ifndef CLIENT_RESERVED_H
#define CLIENT_RESERVED_H

#include "base/err.h"

/** Returns 0 if all `count` words are zero, or else fails with INVALID_ARGUMENT. */
static inline int
check_reserved(const uint64_t *words, size_t count)
{
    uint64_t any = 0;
    for (size_t i = 0; i < count; i++)
        any |= words[i];
    if (__builtin_expect(any == 0, 1))
        return 0;
    return err_set(BUS_ERR_INVALID_ARGUMENT,
        "the reserved field of an argument is not zero: zero the struct before filling it in, or "
        "upgrade libbus if the program was built with a newer version");
}

/** Calls check_reserved() for a pointer to a public struct. */
#define CHECK_RESERVED(pointer)                                                                    \
    check_reserved((pointer)->reserved, sizeof((pointer)->reserved) / sizeof(uint64_t))

#endif
