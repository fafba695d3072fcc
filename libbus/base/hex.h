/* SPDX-License-Identifier: Apache-2.0
 * Bytes as lower-case hexadecimal text.
 */
#ifndef BASE_HEX_H
#define BASE_HEX_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#define HEX_DIGITS "0123456789abcdef"

/** The size of the text for `bytes` bytes, including its NUL. */
#define HEX_BYTES(bytes) (2 * (bytes) + 1)

/** Writes `bytes` bytes into `text`, which holds HEX_BYTES(bytes). Returns `text`. */
static inline char *
hex_format(char *text, const void *data, size_t bytes)
{
    const uint8_t *from = data;
    for (size_t i = 0; i < bytes; i++) {
        text[2 * i] = HEX_DIGITS[from[i] >> 4];
        text[2 * i + 1] = HEX_DIGITS[from[i] & 15];
    }
    text[2 * bytes] = '\0';
    return text;
}

/**
 * Decodes `bytes` bytes from the start of the string `text`. Returns false if it does not begin
 * with that many pairs of lower-case hexadecimal digits.
 */
static inline bool
hex_parse(uint8_t *data, const char *text, size_t bytes)
{
    if (strspn(text, HEX_DIGITS) < 2 * bytes)
        return false;
    for (size_t i = 0; i < 2 * bytes; i++) {
        int digit = text[i] <= '9' ? text[i] - '0' : text[i] - 'a' + 10;
        data[i / 2] = (uint8_t)(i % 2 ? data[i / 2] | digit : digit << 4);
    }
    return true;
}

#endif
