/* SPDX-License-Identifier: Apache-2.0
 * A JSON scanner. An export checks every value, which is too slow with a parser that builds a tree.
 * Each skip_*() function returns the end of its element, or NULL if the element is invalid.
 */
#include "busctl/mcap/json_schema.h"

#include "base/check.h"
#include "base/utf8.h"

#include <float.h>
#include <stdlib.h>

enum { DEPTH_MAX = 64, NUMBER_BYTES_MAX = 200 };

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
    if (end - at >= 2 && at[1] != 0 && strchr("\"\\/bfnrt", at[1]))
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

/* Skips the name of a member, its colon and the space after that. */
static inline const uint8_t *
skip_name(const uint8_t *at, const uint8_t *end)
{
    at = skip_string(at, end);
    if (!at)
        return NULL;
    at = skip_space(at, end);
    return is_at(at, end, ':') ? skip_space(at + 1, end) : NULL;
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

static const uint8_t *
skip_container(const uint8_t *at, const uint8_t *end, int depth)
{
    int closing = *at == '{' ? '}' : ']';
    at = skip_space(at + 1, end);
    if (is_at(at, end, closing))
        return at + 1;

    for (;; at = skip_space(at + 1, end)) {
        at = skip_value(closing == '}' ? skip_name(at, end) : at, end, depth);
        if (!at)
            return NULL;
        at = skip_space(at, end);
        if (!is_at(at, end, ','))
            return is_at(at, end, closing) ? at + 1 : NULL;
    }
}

bool
json_schema_applies(struct slice value)
{
    const uint8_t *end = value.data + value.size, *at = skip_space(value.data, end);
    at = is_at(at, end, '{') ? skip_value(at, end, 0) : NULL;
    return at && skip_space(at, end) == end;
}

/* Skips a valid value. Returns the start of the next element, or the closing bracket. */
static const uint8_t *
next_element(const uint8_t *at, const uint8_t *end)
{
    at = skip_value(at, end, 0);
    MUST(at);
    at = skip_space(at, end);
    return *at == ',' ? skip_space(at + 1, end) : at;
}

static const char *
type_name(uint8_t first_byte)
{
    switch (first_byte) {
    case '{':
        return "object";
    case '[':
        return "array";
    case '"':
        return "string";
    case 't':
    case 'f':
        return "boolean";
    case 'n':
        return "null";
    default:
        return "number";
    }
}

/*
 * Returns false for the values whose schemas viewers reject: null, and arrays that are empty,
 * nested, of nulls or of several types.
 */
static bool
can_describe(const uint8_t *at, const uint8_t *end)
{
    if (*at != '[')
        return *at != 'n';

    const uint8_t *first = skip_space(at + 1, end);
    for (at = first; *at != ']'; at = next_element(at, end))
        if (strcmp(type_name(*at), type_name(*first)) != 0)
            return false;
    return *first != ']' && *first != '[' && *first != 'n';
}

static void
describe(const uint8_t *at, const uint8_t *end, struct buf *schema)
{
    buf_printf(schema, "{\"type\":\"%s\"", type_name(*at));
    if (*at == '[') {
        buf_printf(schema, ",\"items\":");
        describe(skip_space(at + 1, end), end, schema);
    } else if (*at == '{') {
        const char *separator = "";
        buf_printf(schema, ",\"properties\":{");
        for (at = skip_space(at + 1, end); *at != '}'; at = next_element(at, end)) {
            const uint8_t *name = at;
            at = skip_name(name, end);
            MUST(at);
            if (!can_describe(at, end))
                continue;
            buf_printf(schema, "%s%.*s", separator, (int)(at - name), (const char *)name);
            describe(at, end, schema);
            separator = ",";
        }
        buf_printf(schema, "}");
    }
    buf_printf(schema, "}");
}

void
json_schema_derive(struct slice value, struct buf *schema)
{
    const uint8_t *end = value.data + value.size;
    describe(skip_space(value.data, end), end, schema);
}
