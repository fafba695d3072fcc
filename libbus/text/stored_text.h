/* SPDX-License-Identifier: Apache-2.0
 * Numbers that are stored as a line of text, such as in the metadata of a commit:
 *
 *     version=0 start=1785585600000 next=42
 *
 * A reader skips the fields that it does not know, so most additions need no new version.
 * docs/design/formats.md has the rules.
 *
 * Thread: any. No function blocks.
 */
#ifndef TEXT_STORED_TEXT_H
#define TEXT_STORED_TEXT_H

#include <stdint.h>

/**
 * Checks the version of untrusted text, which the error calls `what`. Returns 0, CORRUPT_MESSAGE if
 * it has no version, or DATA_VERSION if that is above `supported`. After DATA_VERSION, the caller
 * must neither discard nor replace what is stored.
 */
int stored_text_check(const char *text, const char *what, int supported);

/**
 * Returns the field `name` of the first line, or `fallback` if that is missing or is no decimal
 * number of at most 18 digits. Sums of a few such numbers cannot overflow.
 */
int64_t stored_text_get(const char *text, const char *name, int64_t fallback);

#endif
