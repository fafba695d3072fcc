/* SPDX-License-Identifier: Apache-2.0
 * The encoding of the text that users give us: UTF-8, with or without the byte-order mark that
 * Windows and spreadsheets write. Other encodings are rejected, and never guessed.
 */
#ifndef TEXT_ENCODING_H
#define TEXT_ENCODING_H

#include <stdbool.h>
#include <stddef.h>

/** The length of the longest byte-order mark. No mark contains a line feed. */
enum { ENCODING_MARK_BYTES_MAX = 4 };

/**
 * Examines the start of a text. The caller passes at least ENCODING_MARK_BYTES_MAX bytes, or the
 * whole first line. Returns the number of bytes to skip, which is 3 for the mark of UTF-8 and
 * otherwise 0, or INVALID_FORMAT for a mark of UTF-16 or UTF-32. Thread: any.
 */
int encoding_skip_mark(const void *bytes, size_t size);

/**
 * Separates text from binary data that happens to begin with a mark of UTF-16 or UTF-32. Returns
 * true if the bytes, read in the encoding of that mark, have the ASCII character `c` and no NUL.
 * Thread: any.
 */
bool encoding_is_wide_text_with(const void *bytes, size_t size, char c);

/**
 * Returns 0 if the bytes are UTF-8 without a NUL, and otherwise INVALID_FORMAT. This also finds
 * UTF-16 that has no mark. The message does not show the text, which may be a secret. Thread: any.
 */
int encoding_check(const void *bytes, size_t size);

#endif
