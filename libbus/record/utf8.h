/* SPDX-License-Identifier: Apache-2.0
 * UTF-8 validation (RFC 3629), for showing keys, values and names, which may have any bytes.
 */
#ifndef RECORD_UTF8_H
#define RECORD_UTF8_H

#include <stddef.h>
#include <stdint.h>

/**
 * Returns the length of the UTF-8 character at `bytes` (1 to 4), or 0 if it is invalid. `size` must
 * not be 0.
 */
static inline size_t
utf8_length(const uint8_t *bytes, size_t size)
{
    /* The smallest code point that may be encoded in each length; smaller ones are overlong. */
    static const uint32_t min_code_point[5] = {0, 0, 0x80, 0x800, 0x10000};
    if (bytes[0] < 0x80)
        return 1;

    size_t length = 2;
    if (bytes[0] >= 0xf0)
        length = 4;
    else if (bytes[0] >= 0xe0)
        length = 3;

    /* 0x80 to 0xbf only continue a character, 0xc0 and 0xc1 start an overlong one, and a byte above
     * 0xf4 starts one past U+10FFFF. */
    if (bytes[0] < 0xc2 || bytes[0] > 0xf4 || length > size)
        return 0;

    uint32_t point = bytes[0] & (0x7fU >> length);
    for (size_t i = 1; i < length; i++) {
        if ((bytes[i] & 0xc0) != 0x80)
            return 0;
        point = point << 6 | (bytes[i] & 0x3f);
    }

    /* U+D800 to U+DFFF are the surrogates of UTF-16, which are not characters. */
    if (point < min_code_point[length] || point > 0x10ffff || (point >= 0xd800 && point < 0xe000))
        return 0;
    return length;
}

#endif
