/* SPDX-License-Identifier: Apache-2.0
 * Writes and parses the text of cleaner-checkpoint; see cleaner_file.h.
 */
#include "datadir/cleaner_file.h"

#include "base/err.h"
#include "protocol/stored.h"
#include "record/text_crc.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { FILE_VERSION = 0 };

size_t
cleaner_file_format(const struct cleaner_file *file, char text[CLEANER_FILE_BYTES])
{
    char *at = text, *end = text + CLEANER_FILE_BYTES;
    at += snprintf(at, (size_t)(end - at), "%d\nclean %" PRId64 "\nrewritten %" PRId64 "\n",
        FILE_VERSION, file->clean, file->rewritten);

    if (file->left >= 0)
        at += snprintf(at, (size_t)(end - at), "left %" PRId64 "\n", file->left);
    if (file->swap_base >= 0)
        at += snprintf(at, (size_t)(end - at), "swap %" PRId64 " %" PRId64 " %" PRId64 "\n",
            file->swap_base, file->swap_end, file->swap_bytes);
    if (file->purged >= 0)
        snprintf(at, (size_t)(end - at), "purged %" PRId64 "\n", file->purged);

    return text_crc_append(text, CLEANER_FILE_BYTES);
}

/* Parses `word` and a number that is not negative. Advances `*at` only if it returns true. */
static bool
parse_field(const char **at, const char *word, int64_t *number)
{
    if (strncmp(*at, word, strlen(word)) != 0)
        return false;

    char *end;
    const char *digits = *at + strlen(word);
    errno = 0;
    *number = strtoll(digits, &end, 10);
    if (end == digits || errno != 0 || *number < 0)
        return false;

    *at = end + strspn(end, " \n");
    return true;
}

/* Parses the lines after the version. An invalid optional line remains, and so fails the text. */
static bool
parse_lines(const char *at, struct cleaner_file *file)
{
    if (!parse_field(&at, "clean", &file->clean) ||
        !parse_field(&at, "rewritten", &file->rewritten))
        return false;

    (void)parse_field(&at, "left", &file->left);
    if (parse_field(&at, "swap", &file->swap_base) &&
        !(parse_field(&at, "", &file->swap_end) && parse_field(&at, "", &file->swap_bytes) &&
            file->swap_end > file->swap_base))
        return false;
    (void)parse_field(&at, "purged", &file->purged);
    return *at == '\0';
}

int
cleaner_file_parse(char *text, const char *path, struct cleaner_file *file)
{
    const char *at = text;
    int64_t version = 0;
    bool is_intact = text_crc_strip(text) && parse_field(&at, "", &version);

    *file = CLEANER_FILE_EMPTY;
    if (is_intact && version == FILE_VERSION && parse_lines(at, file))
        return 0;

    *file = CLEANER_FILE_EMPTY;
    file->rewritten = INT64_MAX;
    if (is_intact && version > FILE_VERSION)
        return stored_fail_too_new(path, version, FILE_VERSION);
    return err_set(BUS_ERR_INVALID_FORMAT, "not a valid " CLEANER_FILE_NAME " file%s",
        is_intact ? "" : ": wrong checksum");
}
