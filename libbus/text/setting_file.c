/* SPDX-License-Identifier: Apache-2.0
 * Splits a file of settings into lines; see setting_file.h.
 */
#include "text/setting_file.h"

#include "base/err.h"
#include "text/encoding.h"

#include <ctype.h>
#include <errno.h>
#include <string.h>
#include <strings.h>

#define NO_BREAK_SPACE "\xc2\xa0"

int
setting_file_read(struct setting_file *file, FILE *stream)
{
    *file = (struct setting_file){0};
    char block[4096];
    for (size_t size; (size = fread(block, 1, sizeof block, stream)) > 0;) {
        if (file->text.length + size > SETTING_FILE_MIB_MAX << 20)
            return err_set(BUS_ERR_INVALID_CONFIG, "the file is larger than the limit of %d MiB",
                SETTING_FILE_MIB_MAX);
        buf_put(&file->text, block, size);
        if (buf_failed(&file->text))
            return err_no_memory();
    }
    if (ferror(stream))
        return err_sys(errno, "cannot read the file");

    /* The last line may lack its line feed. */
    buf_put(&file->text, "\n", 1);
    return buf_failed(&file->text) ? err_no_memory() : 0;
}

void
setting_file_fini(struct setting_file *file)
{
    buf_fini(&file->text);
}

/** Removes the blanks around `text` in place, and returns its new start. */
static char *
trim(char *text)
{
    for (size_t n = strlen(text); n > 0 && isblank((unsigned char)text[n - 1]); n--)
        text[n - 1] = '\0';
    return text + strspn(text, SETTING_FILE_BLANKS);
}

char *
setting_file_split(char *text, const char *separators, char **value)
{
    char *name = strsep(&text, separators);
    *value = text ? trim(text) : NULL;
    return trim(name);
}

static int
reject_control(char c)
{
    return err_set(BUS_ERR_INVALID_CONFIG,
        "unexpected control character 0x%02x: save the file as UTF-8, with LF or CRLF at the end "
        "of each line",
        c);
}

/**
 * Rejects what could hide settings, even in a comment. A NUL would hide the remainder of its line.
 * In a file whose lines end with CR alone, the first comment would hide all that follows.
 */
static int
check_line_end(const char *text, const char *end)
{
    const char *at = text + strcspn(text, "\r");
    if (at == end)
        return 0;
    return *at == '\0' ? encoding_check(at, 1) : reject_control(*at);
}

/** An escape would invisibly change a value, or reach the terminal in an error message. */
static int
check_controls(const char *text)
{
    for (const char *at = text; *at; at++)
        if ((unsigned char)*at < ' ' && *at != '\t')
            return reject_control(*at);
    return 0;
}

/** Text from a web page may have no-break spaces, which would invisibly extend a value. */
static int
check_spaces(const char *text)
{
    for (const char *at = text; (at = strstr(at, NO_BREAK_SPACE)); at++) {
        char after = at[strlen(NO_BREAK_SPACE)];
        if (at == text || strchr("=: \t", at[-1]) || after == '\0' || strchr("=#; \t", after))
            return err_set(BUS_ERR_INVALID_CONFIG,
                "the line has a no-break space (U+00A0): replace it with an ordinary one");
    }
    return 0;
}

static bool
may_hide_user(const char *comment)
{
    const char *entry = comment + strspn(comment, ";," SETTING_FILE_BLANKS);
    const char *colon = strchr(entry, ':');
    bool has_kind = strncasecmp(entry, "user:", strlen("user:")) == 0 ||
                    strncasecmp(entry, "group:", strlen("group:")) == 0;
    return *comment == ';' && has_kind && (unsigned char)colon[1] > ' ';
}

/** Parses the line that ends at `end`, which is overwritten. Returns 1, 0 to skip it, or < 0. */
static int
parse_line(char *text, char *end, setting_file_span *span, struct setting_line *line)
{
    /* A file that was joined from several can have a mark on any line. */
    int mark = encoding_skip_mark(text, (size_t)(end - text));
    if (mark < 0)
        return mark;
    text += mark;

    while (end > text && isspace((unsigned char)end[-1]))
        end--;
    *end = '\0';
    int rc = check_line_end(text, end);

    const char *start = text + strspn(text, SETTING_FILE_BLANKS);
    if (rc < 0 || *start == '\0' || strchr("#;", *start))
        return rc;

    /* A comment in an older encoding, or with a control character, does no harm. */
    size_t length = span ? span(text) : strlen(text);
    rc = encoding_check(text, length);
    if (rc < 0)
        return rc;

    *line = (struct setting_line){
        .is_indented = start > text, .may_hide_user = may_hide_user(text + length)};
    text[length] = '\0';
    line->text = trim(text);
    rc = check_controls(line->text);
    if (rc == 0)
        rc = check_spaces(line->text);
    return rc < 0 ? rc : 1;
}

int
setting_file_next(struct setting_file *file, setting_file_span *span, struct setting_line *line)
{
    int rc = 0;
    while (rc == 0 && file->position < file->text.length) {
        char *text = (char *)file->text.data + file->position;
        char *end = memchr(text, '\n', file->text.length - file->position);
        file->position += (size_t)(end - text) + 1;
        file->line++;
        rc = parse_line(text, end, span, line);
    }
    return rc < 0 ? -BUS_ERR_INVALID_CONFIG : rc;
}
