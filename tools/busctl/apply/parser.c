/* SPDX-License-Identifier: Apache-2.0
 * Splits a file of definitions into sections and entries; see parser.h.
 */
#include "busctl/apply/parser.h"

#include "base/array.h"
#include "base/err.h"

#include <stdlib.h>
#include <string.h>

#define BLANKS " \t"
#define BYTE_ORDER_MARK "\xef\xbb\xbf"

/** Removes the blanks around `text` in place, and returns its new start. */
static char *
trim(char *text)
{
    text += strspn(text, BLANKS);
    size_t length = strlen(text);
    while (length > 0 && strchr(BLANKS, text[length - 1]))
        length--;
    text[length] = '\0';
    return text;
}

size_t
span_unquoted(const char *text, const char *stops)
{
    bool is_quoted = false;
    size_t length = 0;
    for (; text[length] && (is_quoted || !strchr(stops, text[length])); length++) {
        if (text[length] == '"')
            is_quoted = !is_quoted;
        else if (is_quoted && text[length] == '\\' && text[length + 1])
            length++;
    }
    return length;
}

static bool
is_word(const char *text)
{
    return *text && !strpbrk(text, BLANKS "[]");
}

static int
parse_header(struct section_list *list, char *text, unsigned line)
{
    char *last = text + strlen(text) - 1;
    bool is_closed = *last == ']';
    *last = '\0';

    char *name = is_closed ? trim(text + 1) : last;
    const char *kind = strsep(&name, BLANKS);
    name = name ? trim(name) : last;
    if (!is_word(kind) || !is_word(name))
        return err_set(BUS_ERR_INVALID_CONFIG, "expected [KIND NAME], as in [topic readings]");

    if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
        return -BUS_ERR_NO_MEMORY;
    list->items[list->count++] = (struct section){.kind = kind, .name = name, .line = line};
    return 0;
}

static int
parse_entry(struct section_list *list, char *text, unsigned line)
{
    char *value = text;
    const char *key = trim(strsep(&value, "="));
    bool is_malformed = !value || !is_word(key);

    /* A bad line is only a mistake of its section, unless it may have been meant as a header. */
    if (is_malformed && strpbrk(key, "[]"))
        return err_set(BUS_ERR_INVALID_CONFIG, "expected [KIND NAME] or KEY = VALUE");
    if (list->count == 0)
        return err_set(
            BUS_ERR_INVALID_CONFIG, "expected a section such as [topic NAME] before %.80s", key);

    struct section *section = &list->items[list->count - 1];
    if (!ARRAY_RESERVE(section->entries, section->entry_capacity, section->entry_count + 1))
        return -BUS_ERR_NO_MEMORY;
    section->entries[section->entry_count++] = (struct section_entry){
        .key = key, .value = value ? trim(value) : "", .line = line, .is_malformed = is_malformed};
    return 0;
}

/** Parses the line that ends at `end`, which may be overwritten. */
static int
parse_line(struct section_list *list, char *text, char *end, unsigned line)
{
    /* A NUL would hide the remainder of a list of users, and an escape would reach the terminal
     * in an error message. A carriage return is accepted only at the end of the line: in a file
     * whose lines end with nothing else, the first comment would hide all definitions. */
    if (end > text && end[-1] == '\r')
        end--;
    for (const char *at = text; at < end; at++)
        if ((unsigned char)*at < ' ' && *at != '\t')
            return err_set(BUS_ERR_INVALID_CONFIG, "unexpected control character 0x%02x", *at);
    *end = '\0';

    text[span_unquoted(text, "#;")] = '\0';
    text = trim(text);
    if (!*text)
        return 0;
    return *text == '[' ? parse_header(list, text, line) : parse_entry(list, text, line);
}

int
section_list_parse(struct section_list *list, const void *bytes, size_t size, unsigned *line)
{
    *line = 1;
    *list = (struct section_list){.text = calloc(size + 1, 1)};
    if (!list->text)
        return err_no_memory();
    if (size > 0)
        memcpy(list->text, bytes, size);

    char *text = list->text, *text_end = text + size;
    if (strncmp(text, BYTE_ORDER_MARK, strlen(BYTE_ORDER_MARK)) == 0)
        text += strlen(BYTE_ORDER_MARK);

    for (; text < text_end; ++*line) {
        char *end = memchr(text, '\n', (size_t)(text_end - text));
        end = end ? end : text_end;

        int rc = parse_line(list, text, end, *line);
        if (rc < 0) {
            section_list_fini(list);
            return rc;
        }
        text = end + 1;
    }
    return 0;
}

void
section_list_fini(struct section_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        free(list->items[i].entries);
    free(list->items);
    free(list->text);
    *list = (struct section_list){0};
}
