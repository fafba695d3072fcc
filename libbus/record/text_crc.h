/* SPDX-License-Identifier: Apache-2.0
 * The checksum of a small text file: a last line with the CRC-32C of all others, in 8 hex digits.
 * Every version of such a file ends with that line, so a newer version can be distinguished from a
 * flipped bit.
 *
 * Thread: any. No function blocks.
 */
#ifndef RECORD_TEXT_CRC_H
#define RECORD_TEXT_CRC_H

#include <stdbool.h>
#include <stddef.h>

/** Appends the line to a string, whose buffer must have space for it. Returns the new length. */
size_t text_crc_append(char *text, size_t capacity);

/** Removes the line from a string. Returns false, with no change, if it is missing or wrong. */
bool text_crc_strip(char *text);

#endif
