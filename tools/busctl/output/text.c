/* SPDX-License-Identifier: Apache-2.0
 * Escaping, unescaping and formatting of text for the terminal.
 */
#include "busctl/output/text.h"

#include "base/buf.h"
#include "base/err.h"
#include "base/utf8.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

/* Appends one UTF-8 character of `length` bytes, or one invalid byte if `length` is 0. */
static void
put_visible(struct buf *to, const uint8_t *bytes, size_t length)
{
    static const char plain[] = "\n\t\r\\";
    static const char letters[] = "ntr\\";
    char escape[5] = {'\\'};
    const char *found = length == 1 && bytes[0] ? strchr(plain, bytes[0]) : NULL;

    if (found) {
        escape[1] = letters[found - plain];
        buf_put(to, escape, 2);
    } else if (length == 0 || utf8_is_control(bytes, length)) {
        for (size_t i = 0; i < (length ? length : 1); i++) {
            snprintf(escape, sizeof escape, "\\x%02x", bytes[i]);
            buf_put(to, escape, 4);
        }
    } else
        buf_put(to, bytes, length);
}

char *
text_visible(const void *bytes, size_t size)
{
    const uint8_t *at = bytes, *end = at + size;
    struct buf text;
    buf_init(&text);
    while (at < end) {
        size_t length = utf8_length(at, (size_t)(end - at));
        put_visible(&text, at, length);
        at += length ? length : 1;
    }

    buf_put(&text, "", 1);
    if (!buf_failed(&text))
        return (char *)text.data;
    buf_fini(&text);
    return NULL;
}

size_t
text_columns(const char *text)
{
    size_t columns = 0;
    for (; *text; text++)
        columns += ((unsigned char)*text & 0xc0) != 0x80;
    return columns;
}

void
text_time(int64_t time_ms, char text[TEXT_TIME_BYTES])
{
    /* Round down, so that the milliseconds of a time before 1970 are not negative. */
    int64_t seconds = time_ms / 1000 - (time_ms % 1000 < 0);
    time_t when = (time_t)seconds;
    struct tm local;
    char date[24], zone[8];
    if (time_ms == -1 || !localtime_r(&when, &local)) {
        snprintf(text, TEXT_TIME_BYTES, time_ms == -1 ? "-" : "%lld", (long long)time_ms);
        return;
    }

    if (strftime(date, sizeof date, "%Y-%m-%dT%H:%M:%S", &local) == 0)
        snprintf(date, sizeof date, "%lld", (long long)seconds);
    strftime(zone, sizeof zone, "%z", &local);
    snprintf(text, TEXT_TIME_BYTES, "%s.%03d%s", date, (int)(time_ms - seconds * 1000), zone);
}

void
text_size(double bytes, char text[TEXT_SIZE_BYTES])
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    size_t unit = 0;
    /* A value that would round to 1024.0 is shown as 1.0 of the next unit. */
    for (; bytes >= 1023.95 && unit + 1 < sizeof units / sizeof units[0]; unit++)
        bytes /= 1024;
    if (bytes < 0)
        snprintf(text, TEXT_SIZE_BYTES, "-");
    else
        snprintf(text, TEXT_SIZE_BYTES, unit ? "%.1f %s" : "%.0f %s", bytes, units[unit]);
}

void
text_span(int64_t span_ms, char text[TEXT_SPAN_BYTES])
{
    long long seconds = span_ms / 1000, minutes = seconds / 60, hours = minutes / 60;
    if (span_ms < 1000)
        snprintf(text, TEXT_SPAN_BYTES, "%lld ms", (long long)span_ms);
    else if (seconds < 60)
        snprintf(text, TEXT_SPAN_BYTES, "%lld.%lld s", seconds, (long long)span_ms % 1000 / 100);
    else if (minutes < 60)
        snprintf(text, TEXT_SPAN_BYTES, "%lldm %02llds", minutes, seconds % 60);
    else if (hours < 48)
        snprintf(text, TEXT_SPAN_BYTES, "%lldh %02lldm", hours, minutes % 60);
    else
        snprintf(text, TEXT_SPAN_BYTES, "%lldd %lldh", hours / 24, hours % 24);
}

static int
hex_of(char c)
{
    if (!isxdigit((unsigned char)c))
        return -1;
    return isdigit((unsigned char)c) ? c - '0' : tolower((unsigned char)c) - 'a' + 10;
}

/** Parses the escape after a backslash. Returns the characters consumed, or 0 if it is invalid. */
static size_t
unescape_one(const char *at, char *byte)
{
    static const char letters[] = "ntr0\\";
    static const char bytes[] = "\n\t\r\0\\";
    const char *found = *at ? strchr(letters, *at) : NULL;
    if (found) {
        *byte = bytes[found - letters];
        return 1;
    }

    if (*at != 'x' || hex_of(at[1]) < 0 || hex_of(at[2]) < 0)
        return 0;
    *byte = (char)(hex_of(at[1]) * 16 + hex_of(at[2]));
    return 3;
}

int
text_unescape(char *text, size_t *size)
{
    char *to = text;
    for (const char *at = text; *at; to++) {
        if (*at != '\\') {
            *to = *at++;
            continue;
        }

        size_t used = unescape_one(at + 1, to);
        if (used == 0)
            return err_set(BUS_ERR_INVALID_FORMAT,
                "invalid escape '%.2s': expected \\n \\t \\r \\0 \\\\ or \\xNN", at);
        at += 1 + used;
    }

    *to = '\0';
    *size = (size_t)(to - text);
    return 0;
}

void
text_integers(const int32_t *values, size_t count, char *text, size_t bytes)
{
    size_t at = 0;
    snprintf(text, bytes, "-");
    for (size_t i = 0; i < count && at < bytes; i++)
        at += (size_t)snprintf(text + at, bytes - at, i > 0 ? ",%d" : "%d", values[i]);
    if (at >= bytes)
        memcpy(text + bytes - sizeof "...", "...", sizeof "...");
}
