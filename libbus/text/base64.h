/* SPDX-License-Identifier: Apache-2.0
 * Strict Base64 (RFC 4648, section 4): only the canonical encoding is accepted.
 */
#ifndef TEXT_BASE64_H
#define TEXT_BASE64_H

#include <stddef.h>

struct buf;

/**
 * Writes the encoding of `n` bytes, with padding and without a NUL, to `text`, which holds four
 * characters for every three bytes, rounded up. Returns its length. Thread: any.
 */
size_t base64_format(char *text, const void *bytes, size_t n);

/** Appends the encoding of `n` bytes, with padding. Thread: any. */
void base64_encode(struct buf *out, const void *bytes, size_t n);

/**
 * Decodes `n` characters and appends the bytes. Returns 0, INVALID_REQUEST if the input is not
 * canonical Base64, or NO_MEMORY. Thread: any.
 */
int base64_decode(struct buf *out, const char *text, size_t n);

#endif
