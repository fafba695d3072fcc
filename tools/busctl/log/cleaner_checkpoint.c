/* SPDX-License-Identifier: Apache-2.0
 * An offline parser for the cleaner-checkpoint file.
 */
#include "busctl/log/cleaner_checkpoint.h"

#include "base/err.h"
#include "base/trusted_path.h"
#include "record/text_crc.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char file_name[] = "cleaner-checkpoint";

static void
skip_blanks(const char **at)
{
    *at += strspn(*at, " \n");
}

/** Parses `word` followed by a non-negative number. */
static bool
parse_field(const char **at, const char *word, int64_t *number)
{
    char *end;
    skip_blanks(at);
    if (strncmp(*at, word, strlen(word)) != 0)
        return false;
    *at += strlen(word);

    skip_blanks(at);
    if (**at < '0' || **at > '9')
        return false;
    errno = 0;
    *number = strtoll(*at, &end, 10);
    *at = end;
    return errno == 0;
}

static bool
parse_swap(const char **at, struct cleaner_checkpoint *file)
{
    return parse_field(at, "swap", &file->swap_base) && parse_field(at, "", &file->swap_end) &&
           parse_field(at, "", &file->swap_bytes) && file->swap_end > file->swap_base;
}

int
cleaner_checkpoint_parse(const char *text, struct cleaner_checkpoint *file)
{
    int64_t version, clean, left, purged;
    const char *at = text;
    *file = (struct cleaner_checkpoint){.swap_base = -1};

    bool good = parse_field(&at, "", &version) && version == 0 &&
                parse_field(&at, "clean", &clean) &&
                parse_field(&at, "rewritten", &file->rewritten);

    /* "left", "swap" and "purged" are optional, and come in this order. */
    if (good)
        (void)parse_field(&at, "left", &left);
    skip_blanks(&at);
    if (good && *at == 's')
        good = parse_swap(&at, file);
    skip_blanks(&at);
    if (good && *at)
        good = parse_field(&at, "purged", &purged);

    skip_blanks(&at);
    if (good && !*at)
        return 0;
    /* An invalid file does not say how far the log was compacted, so any gap may be valid. */
    *file = (struct cleaner_checkpoint){.rewritten = INT64_MAX, .swap_base = -1};
    return err_set(BUS_ERR_INVALID_FORMAT, "not a valid %s file", file_name);
}

static int
decode_file(char *text, struct cleaner_checkpoint *file)
{
    if (!text_crc_strip(text))
        return err_set(BUS_ERR_INVALID_FORMAT, "not a valid %s file: wrong checksum", file_name);

    long version = strtol(text, NULL, 10);
    if (version > 0)
        return err_set(BUS_ERR_DATA_VERSION, "format version %ld needs a newer busctl", version);

    return cleaner_checkpoint_parse(text, file);
}

bool
cleaner_checkpoint_path(const char *segment, char path[PATH_MAX])
{
    const char *slash = strrchr(segment, '/');
    int dir = slash ? (int)(slash + 1 - segment) : 0;
    int n = snprintf(path, PATH_MAX, "%.*s%s", dir, segment, file_name);
    return n > 0 && n < PATH_MAX;
}

int
cleaner_checkpoint_read(const char *segment, struct cleaner_checkpoint *file)
{
    char path[PATH_MAX], text[CLEANER_CHECKPOINT_TEXT_MAX] = {0};
    *file = (struct cleaner_checkpoint){.swap_base = -1};
    if (!cleaner_checkpoint_path(segment, path))
        return 0;

    int fd = trusted_path_open(path, TRUSTED_REGULAR);
    if (fd < 0 && (errno == ENOENT || errno == ENOTDIR))
        return 0;

    int rc;
    if (fd < 0)
        rc = fd;
    else if (read(fd, text, sizeof text - 1) < 0)
        rc = err_sys(errno, "cannot read the file");
    else
        rc = decode_file(text, file);
    if (rc < 0)
        *file = (struct cleaner_checkpoint){.rewritten = INT64_MAX, .swap_base = -1};

    if (fd >= 0)
        close(fd);
    return rc;
}
