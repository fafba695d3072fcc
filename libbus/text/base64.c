/* SPDX-License-Identifier: Apache-2.0
 * Base64, with the strict decoding that SCRAM needs and OpenSSL lacks.
 */
#include "text/base64.h"

#include "base/buf.h"
#include "base/err.h"

#include <string.h>

static const char alphabet[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

size_t
base64_format(char *text, const void *bytes, size_t n)
{
    const uint8_t *from = bytes;
    for (size_t i = 0; i < n; i += 3) {
        unsigned group = (unsigned)from[i] << 16;
        if (i + 1 < n)
            group |= (unsigned)from[i + 1] << 8;
        if (i + 2 < n)
            group |= from[i + 2];

        char chars[4] = {alphabet[group >> 18], alphabet[group >> 12 & 63],
            i + 1 < n ? alphabet[group >> 6 & 63] : '=', i + 2 < n ? alphabet[group & 63] : '='};
        memcpy(text + i / 3 * 4, chars, sizeof chars);
    }
    return (n + 2) / 3 * 4;
}

void
base64_encode(struct buf *out, const void *bytes, size_t n)
{
    uint8_t *text = n > 0 ? buf_extend(out, (n + 2) / 3 * 4) : NULL;
    if (text)
        base64_format((char *)text, bytes, n);
}

/** Returns the value of a Base64 character, or 64 if it is invalid. */
static unsigned
decode_char(char c)
{
    const char *at = c ? strchr(alphabet, c) : NULL;
    return at ? (unsigned)(at - alphabet) : 64;
}

/** Decodes four characters, of which the last `padding` are '='. Returns false if invalid. */
static bool
decode_group(struct buf *out, const char *chars, unsigned padding)
{
    unsigned group = 0;
    for (unsigned i = 0; i < 4; i++) {
        unsigned value = i < 4 - padding ? decode_char(chars[i]) : 0;
        if (value == 64)
            return false;
        group = group << 6 | value;
    }

    uint8_t bytes[3] = {(uint8_t)(group >> 16), (uint8_t)(group >> 8), (uint8_t)group};
    /* Unused bits must be zero, or the encoding would not be unique. */
    if ((padding == 1 && bytes[2] != 0) || (padding == 2 && (bytes[1] | bytes[2]) != 0))
        return false;

    buf_put(out, bytes, 3 - padding);
    return true;
}

int
base64_decode(struct buf *out, const char *text, size_t n)
{
    bool valid = n % 4 == 0;
    for (size_t i = 0; valid && i < n; i += 4) {
        unsigned padding = 0;
        if (i + 4 == n && text[n - 1] == '=')
            padding = text[n - 2] == '=' ? 2 : 1;
        valid = decode_group(out, text + i, padding);
    }

    if (!valid)
        return err_set(BUS_ERR_INVALID_REQUEST, "malformed Base64");
    return buf_failed(out) ? err_no_memory() : 0;
}
