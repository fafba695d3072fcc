/* SPDX-License-Identifier: Apache-2.0
 * Human-readable formatting of bytes, sizes and times.
 */
#ifndef BUSCTL_OUTPUT_TEXT_H
#define BUSCTL_OUTPUT_TEXT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { TEXT_TIME_BYTES = 48, TEXT_SPAN_BYTES = 32, TEXT_SIZE_BYTES = 32 };

/**
 * Returns the bytes as one line of UTF-8, with unprintable characters escaped as \n, \t, \r or \xNN
 * and backslashes doubled. The caller frees the string. Returns NULL if memory runs out.
 */
char *text_visible(const void *bytes, size_t size);

/** Returns the number of characters in a UTF-8 string, counting each as one column. */
size_t text_columns(const char *text);

/** Formats a time as "2026-08-01T14:00:00.000+0200" in the local zone, or "-" for -1. */
void text_time(int64_t time_ms, char text[TEXT_TIME_BYTES]);

/** Formats a size as "999 B", "1.5 KiB" or "2.0 GiB", or "-" if it is negative. */
void text_size(double bytes, char text[TEXT_SIZE_BYTES]);

/** Formats a duration as "250 ms", "12.5 s", "4m 05s", "3h 20m" or "12d 4h". */
void text_span(int64_t span_ms, char text[TEXT_SPAN_BYTES]);

/**
 * Expands \n \t \r \0 \\ and \xNN in place and stores the resulting length in *size; the result may
 * contain NUL. Returns 0, or -BUS_ERR_INVALID_FORMAT with a message that names the invalid escape.
 */
int text_unescape(char *text, size_t *size);

/**
 * Formats integers as "1,2,3", or as "-" if there are none. If they need more than `bytes`, which
 * is at least 4, the text ends with "...".
 */
void text_integers(const int32_t *values, size_t count, char *text, size_t bytes);

#endif
