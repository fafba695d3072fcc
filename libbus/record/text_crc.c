/* SPDX-License-Identifier: Apache-2.0
 * Writes and checks the last line of a text file with a checksum.
 */
#include "record/text_crc.h"

#include "base/check.h"
#include "record/crc32c.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { LINE_LENGTH = sizeof "01234567\n" - 1 };

static void
format_line(const char *text, size_t length, char *line)
{
    snprintf(line, LINE_LENGTH + 1, "%08" PRIx32 "\n", crc32c(text, length));
}

size_t
text_crc_append(char *text, size_t capacity)
{
    size_t length = strlen(text);
    MUST(length + LINE_LENGTH < capacity);

    format_line(text, length, text + length);
    return length + LINE_LENGTH;
}

bool
text_crc_strip(char *text)
{
    if (strlen(text) < LINE_LENGTH)
        return false;

    char expected[LINE_LENGTH + 1];
    size_t length = strlen(text) - LINE_LENGTH;
    format_line(text, length, expected);
    if (strcmp(text + length, expected) != 0)
        return false;

    text[length] = '\0';
    return true;
}
