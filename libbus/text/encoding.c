/* SPDX-License-Identifier: Apache-2.0
 * Recognizes byte-order marks and text that is not UTF-8; see encoding.h.
 */
#include "text/encoding.h"

#include "base/err.h"
#include "base/utf8.h"

#define HINT "save the file as UTF-8"
#define STARTS_WITH(bytes, size, mark)                                                             \
    ((size) >= sizeof(mark) - 1 && memcmp(bytes, mark, sizeof(mark) - 1) == 0)

/* The mark of little-endian UTF-32 begins with that of UTF-16, so check for this one first. */
static bool
has_utf32_mark(const void *bytes, size_t size)
{
    return STARTS_WITH(bytes, size, "\xff\xfe\0\0") || STARTS_WITH(bytes, size, "\0\0\xfe\xff");
}

int
encoding_skip_mark(const void *bytes, size_t size)
{
    if (has_utf32_mark(bytes, size))
        return err_set(BUS_ERR_INVALID_FORMAT, "the text is in UTF-32: " HINT);
    if (STARTS_WITH(bytes, size, "\xff\xfe") || STARTS_WITH(bytes, size, "\xfe\xff"))
        return err_set(BUS_ERR_INVALID_FORMAT, "the text is in UTF-16: " HINT);
    return STARTS_WITH(bytes, size, "\xef\xbb\xbf") ? 3 : 0;
}

bool
encoding_is_wide_text_with(const void *bytes, size_t size, char c)
{
    size_t width = has_utf32_mark(bytes, size) ? 4 : 2;
    bool is_little_endian = STARTS_WITH(bytes, size, "\xff\xfe");
    char nul[4] = {0}, padded[4] = {0};
    padded[is_little_endian ? 0 : width - 1] = c;

    bool is_found = false;
    for (size_t at = 0; at + width <= size; at += width) {
        const char *code_unit = (const char *)bytes + at;
        if (memcmp(code_unit, nul, width) == 0)
            return false;
        is_found |= memcmp(code_unit, padded, width) == 0;
    }
    return is_found;
}

int
encoding_check(const void *bytes, size_t size)
{
    const uint8_t *text = bytes;
    for (size_t at = 0, length; at < size; at += length) {
        if (text[at] == '\0')
            return err_set(BUS_ERR_INVALID_FORMAT, "the text has a NUL byte, as in UTF-16: " HINT);

        length = utf8_length(text + at, size - at);
        if (length == 0)
            return err_set(BUS_ERR_INVALID_FORMAT, "the text is not valid UTF-8: " HINT);
    }
    return 0;
}
