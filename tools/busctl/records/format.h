/* SPDX-License-Identifier: Apache-2.0
 * The format strings of `consume -f`. They use kcat's tokens and are compiled once.
 */
#ifndef BUSCTL_RECORDS_FORMAT_H
#define BUSCTL_RECORDS_FORMAT_H

#include <bus/consumer.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>

enum { FORMAT_PARTS_MAX = 64 };

/** How a token is printed; selected by the text in braces. */
enum format_style { FORMAT_PLAIN, FORMAT_HEX, FORMAT_BASE64, FORMAT_DATE, FORMAT_STRFTIME };

struct format_part {
    char token; /* the letter of the token; '\0': literal text */
    enum format_style style;
    size_t from; /* literal text and FORMAT_STRFTIME: offset into `text` */
    size_t size; /* literal text: length */
};

struct format {
    char *text; /* owned; the literal text, with escapes expanded */
    struct format_part parts[FORMAT_PARTS_MAX];
    size_t count;
    bool for_terminal; /* show control characters other than \n and \t as \xNN */
};

/**
 * Compiles `text`. The tokens are %t topic, %p partition, %o offset, %k key, %s value, %h headers,
 * %T timestamp in milliseconds, %K and %S key and value size in bytes (-1: null), and %% a percent
 * sign. %k, %s and %h take {hex} or {base64}, as in %{hex}s, and %T takes {date} or a format of
 * strftime(3). The escapes are \n \t \r \0 \\ \xNN. Returns 0, -BUS_ERR_INVALID_FORMAT with a
 * message that names the token, or -BUS_ERR_NO_MEMORY.
 */
int format_init(struct format *format, const char *text);

/** Frees the compiled format. */
void format_fini(struct format *format);

/** Writes a record to `to`. The caller checks ferror(). */
void format_write(const struct format *format, const struct bus_record *record, FILE *to);

#endif
