/* SPDX-License-Identifier: Apache-2.0
 * Comparing words without the program's locale. With a Turkish one, strncasecmp() does not take I
 * for the upper case of i. Thread: any.
 */
#ifndef TEXT_ASCII_H
#define TEXT_ASCII_H

#include <stddef.h>

/** Returns the lower case of an ASCII letter, and any other character unchanged. */
static inline int
ascii_lower(char c)
{
    return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c;
}

/** Returns true if `length` characters, which both texts must have, differ at most in case. */
static inline bool
ascii_equal_ignoring_case(const char *a, const char *b, size_t length)
{
    for (size_t i = 0; i < length; i++)
        if (ascii_lower(a[i]) != ascii_lower(b[i]))
            return false;
    return true;
}

#endif
