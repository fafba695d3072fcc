/* SPDX-License-Identifier: Apache-2.0
 * UTF-8 validation (RFC 3629), for showing keys, values and names, which may have any bytes.
 */
#ifndef BASE_UTF8_H
#define BASE_UTF8_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/** Returns the code point of a character whose `length` bytes have the form of UTF-8. */
static inline uint32_t
utf8_code_point(const uint8_t *bytes, size_t length)
{
    uint32_t point = length == 1 ? bytes[0] : bytes[0] & (0x7fU >> length);
    for (size_t i = 1; i < length; i++)
        point = point << 6 | (bytes[i] & 0x3f);
    return point;
}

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

    for (size_t i = 1; i < length; i++)
        if ((bytes[i] & 0xc0) != 0x80)
            return 0;

    /* U+D800 to U+DFFF are the surrogates of UTF-16, which are not characters. */
    uint32_t point = utf8_code_point(bytes, length);
    if (point < min_code_point[length] || point > 0x10ffff || (point >= 0xd800 && point < 0xe000))
        return 0;
    return length;
}

/**
 * Returns true if a valid character can change how the text around it is displayed: the C0 and C1
 * controls, DEL, the separators of lines and paragraphs, and the bidirectional controls.
 */
static inline bool
utf8_is_control(const uint8_t *bytes, size_t length)
{
    uint32_t point = utf8_code_point(bytes, length);
    if (point < 0xa0)
        return point < 0x20 || point >= 0x7f;
    if (point >= 0x2028 && point <= 0x202e)
        return true;
    if (point >= 0x2066 && point <= 0x2069)
        return true;
    return point == 0x61c || point == 0x200e || point == 0x200f;
}

/**
 * Makes `size` bytes of untrusted text safe for one line of a log or a terminal, in place. Each
 * control character and each invalid byte becomes `replacement`. Invalid bytes at the end are
 * removed instead, because truncation leaves them. Returns the new size, and writes no NUL.
 */
static inline size_t
utf8_replace_controls(void *text, size_t size, char replacement)
{
    uint8_t *bytes = text;
    size_t written = 0, valid_end = 0;
    for (size_t at = 0; at < size;) {
        size_t length = utf8_length(bytes + at, size - at);
        if (length == 0 || utf8_is_control(bytes + at, length)) {
            bytes[written++] = (uint8_t)replacement;
        } else {
            memmove(bytes + written, bytes + at, length);
            written += length;
        }

        if (length > 0)
            valid_end = written;
        at += length > 0 ? length : 1;
    }
    return valid_end;
}

#endif
