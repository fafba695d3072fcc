/* SPDX-License-Identifier: Apache-2.0
 * Compiles format strings and prints records with them.
 */
#include "busctl/records/format.h"

#include "base/err.h"
#include "base/hex.h"
#include "busctl/output/text.h"
#include "text/base64.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

enum {
    ENCODE_BYTES = 3 * 256, /* encoded at a time; a multiple of 3 needs no Base64 padding */
    DATE_BYTES = 256,
};

static const char tokens[] = "tpoksThKS";

/** Expands the escapes in `size` bytes at `from` and appends the result as a literal part. */
static int
add_plain(struct format *format, size_t *used, const char *from, size_t size)
{
    char *to = format->text + *used;
    memcpy(to, from, size);
    to[size] = '\0';
    size_t resolved;
    int rc = text_unescape(to, &resolved);
    if (rc < 0)
        return rc;

    format->parts[format->count++] = (struct format_part){.from = *used, .size = resolved};
    *used += resolved;
    return 0;
}

static int
add_token(struct format *format, size_t *used, const char *at)
{
    if (at[1] == '%')
        return add_plain(format, used, at, 1);
    if (at[1] == '\0' || !strchr(tokens, at[1]))
        return err_set(BUS_ERR_INVALID_FORMAT,
            "invalid token '%.2s': expected %%t %%p %%o %%k %%s %%h %%T %%K %%S or %%%%", at);
    format->parts[format->count++] = (struct format_part){.token = at[1]};
    return 0;
}

/** Adds the token %{STYLE}LETTER at `at`, and stores its length in *length. */
static int
add_styled_token(struct format *format, size_t *used, const char *at, size_t *length)
{
    size_t size = strcspn(at + 2, "}");
    char *style = format->text + *used;
    memcpy(style, at + 2, size);
    style[size] = '\0';

    /* Without the closing brace there is no letter, and the token is rejected below. */
    struct format_part part = {.token = at[2 + size] ? at[3 + size] : '\0', .from = *used};
    bool is_bytes = part.token == 'k' || part.token == 's' || part.token == 'h';
    *length = size + 4;
    /* A style of a timestamp without any % would print only itself, so it is taken for a
     * mistake. */
    if (is_bytes && strcmp(style, "hex") == 0)
        part.style = FORMAT_HEX;
    else if (is_bytes && strcmp(style, "base64") == 0)
        part.style = FORMAT_BASE64;
    else if (part.token == 'T' && strcmp(style, "date") == 0)
        part.style = FORMAT_DATE;
    else if (part.token == 'T' && strchr(style, '%'))
        part.style = FORMAT_STRFTIME;
    else
        return err_set(BUS_ERR_INVALID_FORMAT,
            "invalid token '%.*s': expected %%{hex} or %%{base64} before k, s or h, or %%{date} or "
            "a format such as %%{%%H:%%M} before T",
            (int)*length, at);

    format->parts[format->count++] = part;
    *used += size + 1;
    return 0;
}

static int
compile(struct format *format, const char *text)
{
    size_t used = 0;
    for (const char *at = text; *at;) {
        if (format->count == FORMAT_PARTS_MAX)
            return err_set(BUS_ERR_INVALID_FORMAT,
                "the format is too long: it has more than %d parts", FORMAT_PARTS_MAX);

        size_t plain = strcspn(at, "%"), length = plain ? plain : 2;
        int rc;
        if (plain > 0)
            rc = add_plain(format, &used, at, plain);
        else if (at[1] == '{')
            rc = add_styled_token(format, &used, at, &length);
        else
            rc = add_token(format, &used, at);
        if (rc < 0)
            return rc;
        at += length;
    }
    return 0;
}

int
format_init(struct format *format, const char *text)
{
    *format = (struct format){.text = malloc(strlen(text) + 1)};
    if (!format->text)
        return err_no_memory();
    int rc = compile(format, text);
    if (rc < 0)
        format_fini(format);
    return rc;
}

void
format_fini(struct format *format)
{
    free(format->text);
    *format = (struct format){0};
}

static void
put(FILE *to, const void *bytes, size_t size)
{
    if (size)
        fwrite_unlocked(bytes, 1, size, to);
}

/**
 * Returns the length of the control character at `at`, or 0. C1 controls are two bytes in UTF-8.
 */
static size_t
control_at(const uint8_t *at, size_t left)
{
    if ((*at < 0x20 && *at != '\n' && *at != '\t') || *at == 0x7f)
        return 1;
    return *at == 0xc2 && left > 1 && at[1] >= 0x80 && at[1] < 0xa0 ? 2 : 0;
}

/**
 * Writes record data. On a terminal, escapes control characters so that a producer cannot control
 * the reader's terminal.
 */
static void
put_bytes(const struct format *format, FILE *to, const void *bytes, size_t size)
{
    if (size == 0)
        return; /* `bytes` may be NULL */

    const uint8_t *at = bytes, *end = at + size, *plain = at;
    while (format->for_terminal && at < end) {
        size_t n = control_at(at, (size_t)(end - at));
        if (n > 0) {
            put(to, plain, (size_t)(at - plain));
            fprintf(to, "\\x%02x", at[n - 1]);
            plain = at + n;
        }
        at += n > 0 ? n : 1;
    }
    put(to, plain, (size_t)(end - plain));
}

/** Writes record data in a style. `bytes` may be NULL if `size` is 0. */
static void
put_styled(
    const struct format *format, FILE *to, enum format_style style, const void *bytes, size_t size)
{
    if (style == FORMAT_PLAIN) {
        put_bytes(format, to, bytes, size);
        return;
    }
    for (size_t at = 0; at < size; at += ENCODE_BYTES) {
        char text[HEX_BYTES(ENCODE_BYTES)];
        const uint8_t *from = (const uint8_t *)bytes + at;
        size_t n = size - at < ENCODE_BYTES ? size - at : ENCODE_BYTES;
        if (style == FORMAT_HEX)
            put(to, hex_format(text, from, n), 2 * n);
        else
            put(to, text, base64_format(text, from, n));
    }
}

static void
put_number(FILE *to, int64_t number)
{
    char text[24];
    char *at = text + sizeof text;
    uint64_t remaining = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    do
        *--at = (char)('0' + remaining % 10);
    while (remaining /= 10);
    if (number < 0)
        *--at = '-';
    put(to, at, (size_t)(text + sizeof text - at));
}

/** Writes a timestamp as a date in the local zone, or "-" if the record has none. */
static void
put_date(const struct format *format, FILE *to, const struct format_part *part, int64_t time_ms)
{
    char text[DATE_BYTES];
    time_t seconds = (time_t)(time_ms / 1000);
    struct tm local;
    if (part->style == FORMAT_DATE || time_ms < 0 || !localtime_r(&seconds, &local)) {
        text_time(time_ms, text);
        put(to, text, strlen(text));
        return;
    }
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral" /* any format is safe for strftime() */
    put(to, text, strftime(text, sizeof text, format->text + part->from, &local));
#pragma GCC diagnostic pop
}

static void
put_headers(
    const struct format *format, FILE *to, enum format_style style, const struct bus_record *record)
{
    struct bus_record copy = *record;
    struct bus_record_header header;
    for (int32_t i = 0; bus_record_next_header(&copy, &header) > 0; i++) {
        put(to, ",", i > 0);
        put_bytes(format, to, header.key, header.key_size);
        put(to, "=", 1);
        put_styled(format, to, style, header.value, header.value ? header.value_size : 0);
    }
}

static int64_t
size_of(const void *bytes, uint32_t size)
{
    return bytes ? (int64_t)size : -1;
}

static void
put_token(const struct format *format, FILE *to, const struct format_part *part,
    const struct bus_record *record)
{
    switch (part->token) {
    case 't':
        put(to, record->topic, strlen(record->topic));
        return;
    case 'p':
        put_number(to, record->partition);
        return;
    case 'o':
        put_number(to, record->offset);
        return;
    case 'k':
        put_styled(format, to, part->style, record->key, record->key ? record->key_size : 0);
        return;
    case 's':
        put_styled(format, to, part->style, record->value, record->value ? record->value_size : 0);
        return;
    case 'T':
        if (part->style == FORMAT_PLAIN)
            put_number(to, record->timestamp_ms);
        else
            put_date(format, to, part, record->timestamp_ms);
        return;
    case 'h':
        put_headers(format, to, part->style, record);
        return;
    case 'K':
        put_number(to, size_of(record->key, record->key_size));
        return;
    case 'S':
        put_number(to, size_of(record->value, record->value_size));
        return;
    default:
        return;
    }
}

void
format_write(const struct format *format, const struct bus_record *record, FILE *to)
{
    for (size_t i = 0; i < format->count; i++) {
        const struct format_part *part = &format->parts[i];
        if (part->token)
            put_token(format, to, part, record);
        else
            put(to, format->text + part->from, part->size);
    }
}
