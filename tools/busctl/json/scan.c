/* SPDX-License-Identifier: Apache-2.0
 * The JSON scanner; see scan.h. Each skip_*() function returns the end of its element, or NULL if
 * the element is invalid.
 */
#include "busctl/json/scan.h"

#include "base/math.h"
#include "base/utf8.h"

#include <float.h>
#include <stdlib.h>

enum { DEPTH_MAX = 64, NUMBER_BYTES_MAX = 200 };

static const char escape_letters[] = "\"\\/bfnrt", escaped_bytes[] = "\"\\/\b\f\n\r\t";

static inline bool
is_at(const uint8_t *at, const uint8_t *end, int byte)
{
    return at < end && *at == byte;
}

static inline const uint8_t *
skip_space(const uint8_t *at, const uint8_t *end)
{
    for (; at < end && *at <= ' '; at++)
        if (*at != ' ' && *at != '\n' && *at != '\r' && *at != '\t')
            break;
    return at;
}

static inline const uint8_t *
skip_word(const uint8_t *at, const uint8_t *end, const char *word)
{
    size_t size = strlen(word);
    return (size_t)(end - at) >= size && memcmp(at, word, size) == 0 ? at + size : NULL;
}

/* Returns the UTF-16 code unit of the six-byte escape at `at`, or -1. */
static long
get_code_unit(const uint8_t *at, const uint8_t *end)
{
    char digits[5] = "";
    if (end - at < 6 || at[0] != '\\' || at[1] != 'u')
        return -1;
    memcpy(digits, at + 2, 4);
    return strspn(digits, "0123456789abcdefABCDEF") == 4 ? strtol(digits, NULL, 16) : -1;
}

static const uint8_t *
skip_escape(const uint8_t *at, const uint8_t *end)
{
    if (end - at >= 2 && at[1] != 0 && strchr(escape_letters, at[1]))
        return at + 2;

    long unit = get_code_unit(at, end);
    if (unit < 0xd800 || unit > 0xdfff)
        return unit < 0 ? NULL : at + 6;

    /* A surrogate is valid only as a high one that is directly followed by a low one. */
    long low = get_code_unit(at + 6, end);
    return unit < 0xdc00 && low >= 0xdc00 && low <= 0xdfff ? at + 12 : NULL;
}

static inline const uint8_t *
skip_string(const uint8_t *at, const uint8_t *end)
{
    if (!is_at(at, end, '"'))
        return NULL;

    for (at++; at && at < end;) {
        if (*at == '"')
            return at + 1;
        if (*at == '\\') {
            at = skip_escape(at, end);
        } else if (*at >= ' ' && *at < 0x80) {
            at++;
        } else {
            size_t length = utf8_length(at, (size_t)(end - at));
            at = length > 1 ? at + length : NULL;
        }
    }
    return NULL;
}

static inline const uint8_t *
skip_digits(const uint8_t *start, const uint8_t *end)
{
    const uint8_t *at = start;
    while (at < end && *at >= '0' && *at <= '9')
        at++;
    return at > start ? at : NULL;
}

static bool
fits_double(const uint8_t *number, size_t size)
{
    char text[NUMBER_BYTES_MAX + 1] = "";
    memcpy(text, number, size);
    return strtod(text, NULL) <= DBL_MAX;
}

static const uint8_t *
skip_number(const uint8_t *start, const uint8_t *end)
{
    start += is_at(start, end, '-');
    /* JSON allows no leading zeros, so a 0 is the whole integer part. */
    const uint8_t *at = is_at(start, end, '0') ? start + 1 : skip_digits(start, end);
    const uint8_t *exponent = NULL;

    if (at && is_at(at, end, '.'))
        at = skip_digits(at + 1, end);
    if (at && (is_at(at, end, 'e') || is_at(at, end, 'E'))) {
        at++;
        exponent = at + (is_at(at, end, '+') || is_at(at, end, '-'));
        at = skip_digits(exponent, end);
    }
    if (!at || at - start > NUMBER_BYTES_MAX)
        return NULL;

    /* With at most 200 digits and an exponent below 100, a number is within the range of a double.
     * Only a longer exponent needs the conversion. */
    bool may_overflow = exponent && at - exponent > 2;
    return may_overflow && !fits_double(start, (size_t)(at - start)) ? NULL : at;
}

static const uint8_t *skip_container(const uint8_t *at, const uint8_t *end, int depth);

static inline const uint8_t *
skip_value(const uint8_t *at, const uint8_t *end, int depth)
{
    if (!at || at == end)
        return NULL;
    switch (*at) {
    case '{':
    case '[':
        return depth < DEPTH_MAX ? skip_container(at, end, depth + 1) : NULL;
    case '"':
        return skip_string(at, end);
    case 't':
        return skip_word(at, end, "true");
    case 'f':
        return skip_word(at, end, "false");
    case 'n':
        return skip_word(at, end, "null");
    default:
        return skip_number(at, end);
    }
}

/* Skips the name of a member, its colon and the space after that. */
static inline const uint8_t *
skip_name(const uint8_t *at, const uint8_t *end, struct json_span *name)
{
    *name = (struct json_span){at, at ? skip_string(at, end) : NULL};
    if (!name->end)
        return NULL;
    at = skip_space(name->end, end);
    return is_at(at, end, ':') ? skip_space(at + 1, end) : NULL;
}

static inline struct json_iter
enter_container(const uint8_t *at, const uint8_t *end, int depth)
{
    return (struct json_iter){
        .at = at + 1, .end = end, .closing = *at == '{' ? '}' : ']', .depth = depth};
}

static inline bool
next_item(struct json_iter *iter)
{
    const uint8_t *end = iter->end, *at = skip_space(iter->at, end);
    if (is_at(at, end, iter->closing)) {
        iter->at = at + 1;
        return false;
    }

    bool needs_comma = iter->value.at != NULL;
    if (needs_comma)
        at = is_at(at, end, ',') ? skip_space(at + 1, end) : NULL;
    if (iter->closing == '}')
        at = skip_name(at, end, &iter->name);

    iter->at = skip_value(at, end, iter->depth);
    iter->value = (struct json_span){at, iter->at};
    return iter->at != NULL;
}

static const uint8_t *
skip_container(const uint8_t *at, const uint8_t *end, int depth)
{
    struct json_iter iter = enter_container(at, end, depth);
    while (next_item(&iter))
        continue;
    return iter.at;
}

struct json_iter
json_iter_begin(struct json_span text, char opening)
{
    const uint8_t *at = skip_space(text.at, text.end);
    return is_at(at, text.end, opening) ? enter_container(at, text.end, 1) : (struct json_iter){0};
}

bool
json_iter_next(struct json_iter *iter)
{
    return iter->at && next_item(iter);
}

bool
json_iter_is_valid(const struct json_iter *iter)
{
    return iter->at && skip_space(iter->at, iter->end) == iter->end;
}

/* Writes the UTF-8 of the valid escape at `*at`, and skips the escape. Returns the length. */
static size_t
decode_escape(const uint8_t **at, const uint8_t *end, uint8_t to[4])
{
    const uint8_t *escape = *at;
    if (escape[1] != 'u') {
        to[0] = (uint8_t)escaped_bytes[strchr(escape_letters, escape[1]) - escape_letters];
        *at += 2;
        return 1;
    }

    long point = get_code_unit(escape, end);
    bool is_pair = point >= 0xd800 && point <= 0xdfff;
    if (is_pair)
        point = 0x10000 + ((point - 0xd800) << 10) + (get_code_unit(escape + 6, end) - 0xdc00);
    *at += is_pair ? 12 : 6;

    static const uint8_t first_bits[] = {0, 0, 0xc0, 0xe0, 0xf0}; /* by the length */
    size_t length = 1U + (point >= 0x80) + (point >= 0x800) + (point >= 0x10000);
    for (size_t i = length - 1; i > 0; i--, point >>= 6)
        to[i] = (uint8_t)(0x80 | (point & 0x3f));
    to[0] = (uint8_t)(first_bits[length] | point);
    return length;
}

size_t
json_decode_string(struct json_span string, char *to, size_t length_max)
{
    const uint8_t *at = string.at + 1, *end = string.end - 1;
    size_t length = 0;

    for (;;) {
        const uint8_t *escape = memchr(at, '\\', (size_t)(end - at));
        size_t size = min_size((size_t)((escape ? escape : end) - at), length_max - length);
        memcpy(to + length, at, size);
        length += size;
        if (!escape)
            break;

        uint8_t character[4];
        at = escape;
        size = decode_escape(&at, end, character);
        for (size_t i = 0; i < size && length < length_max; i++)
            to[length++] = (char)character[i];
    }

    to[length] = '\0';
    return length;
}
