/* SPDX-License-Identifier: Apache-2.0
 * Splits a file of definitions into sections and entries; see parser.h.
 */
#include "busctl/apply/parser.h"

#include "base/array.h"
#include "base/err.h"

#include <stdlib.h>
#include <string.h>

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
    return *text && !strpbrk(text, SETTING_FILE_BLANKS "[]");
}

static int
parse_header(struct section_list *list, char *text)
{
    char *last = text + strlen(text) - 1;
    bool is_closed = *last == ']';
    *last = '\0';

    char *name;
    const char *kind = setting_file_split(
        text + 1 + strspn(text + 1, SETTING_FILE_BLANKS), SETTING_FILE_BLANKS, &name);
    if (!is_closed || !name || !is_word(kind) || !is_word(name))
        return err_set(BUS_ERR_INVALID_CONFIG, "expected [KIND NAME], as in [topic readings]");

    if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
        return -BUS_ERR_NO_MEMORY;
    list->items[list->count++] =
        (struct section){.kind = kind, .name = name, .line = list->file.line};
    return 0;
}

static int
parse_entry(struct section_list *list, const struct setting_line *line)
{
    char *value;
    const char *key = setting_file_split(line->text, "=", &value);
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
    section->entries[section->entry_count++] = (struct section_entry){.key = key,
        .value = value ? value : "",
        .line = list->file.line,
        .is_malformed = is_malformed,
        .may_hide_user = line->may_hide_user};
    return 0;
}

static size_t
span_value(const char *line)
{
    return span_unquoted(line, "#;");
}

int
section_list_parse(struct section_list *list, FILE *stream, unsigned *line)
{
    *list = (struct section_list){0};
    struct setting_line next;

    int rc = setting_file_read(&list->file, stream);
    while (rc == 0 && (rc = setting_file_next(&list->file, span_value, &next)) > 0)
        rc = *next.text == '[' ? parse_header(list, next.text) : parse_entry(list, &next);

    *line = list->file.line;
    if (rc < 0)
        section_list_fini(list);
    return rc;
}

void
section_list_fini(struct section_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        free(list->items[i].entries);
    free(list->items);
    setting_file_fini(&list->file);
    *list = (struct section_list){0};
}
