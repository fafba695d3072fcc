/* SPDX-License-Identifier: Apache-2.0
 * Parsing, validation and formatting of setting values, by type and unit.
 */
#include "config/setting_value.h"

#include "base/err.h"
#include "config/endpoint.h"
#include "text/units.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

static int
reject_number(const struct setting_def *def, const char *text)
{
    if (strcmp(def->unit, "octal") == 0)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s=%s: expected permissions in octal, 0000 to %04" PRIo64, def->name, text,
            (uint64_t)def->max);

    char range[64];
    if (def->max == INT64_MAX)
        snprintf(range, sizeof range, "from %" PRId64 " to " UNITS_UNLIMITED,
            def->min == INT64_MIN ? -1 : def->min);
    else
        snprintf(range, sizeof range, "from %" PRId64 " to %" PRId64, def->min, def->max);

    return err_set(BUS_ERR_INVALID_CONFIG, "%s=%s: expected a number %s%s%s%s", def->name, text,
        range, *def->unit ? ", in " : "", def->unit, units_hint(text, def->unit));
}

static int
parse_number(const struct setting_def *def, const char *text, int64_t *number)
{
    bool is_valid = true;
    if (strcmp(def->unit, "octal") == 0) {
        char *end;
        *number = strtoll(text, &end, 8);
        is_valid = end != text && *end == '\0';
    } else if (def->max == INT64_MAX && strcasecmp(text, UNITS_UNLIMITED) == 0) {
        /* As in Kafka, a setting that may be negative uses -1 for "no limit". */
        *number = def->min < 0 ? -1 : INT64_MAX;
    } else {
        is_valid = units_parse(text, def->unit, number);
    }
    return is_valid && *number >= def->min && *number <= def->max ? 0 : reject_number(def, text);
}

static int
parse_real(const struct setting_def *def, const char *text, double *real)
{
    char *end;
    *real = strtod(text, &end); /* ERANGE is no error: it is also set for subnormal numbers */
    /* The comparisons are negated so that NaN, which fails both, is rejected. */
    if (end == text || *end != '\0' || !(*real >= def->min_real) || !(*real <= def->max_real))
        return err_set(BUS_ERR_INVALID_CONFIG, "%s=%s: expected a number from %g to %g", def->name,
            text, def->min_real, def->max_real);
    return 0;
}

static int
parse_bool(const struct setting_def *def, const char *text, int64_t *number)
{
    *number = strcasecmp(text, "true") == 0;
    if (*number == 0 && strcasecmp(text, "false") != 0)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s=%s: expected true or false", def->name, text);
    if (*number > def->max)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s=%s is not supported. %s", def->name, text,
            def->description);
    return 0;
}

/** Returns the index of `word` among the '|'-separated `choices`, or -1. */
static int64_t
find_choice(const char *choices, const char *word, size_t n)
{
    for (int64_t i = 0;; i++) {
        size_t length = strcspn(choices, "|");
        if (length == n && strncasecmp(choices, word, n) == 0)
            return i;
        if (choices[length] == '\0')
            return -1;
        choices += length + 1;
    }
}

/** Returns the start of the choice with this index. */
static const char *
choice_at(const char *choices, int64_t index)
{
    for (int64_t i = 0; i < index; i++)
        choices += strcspn(choices, "|") + 1;
    return choices;
}

static int
parse_enum(const struct setting_def *def, const char *text, int64_t *number)
{
    *number = find_choice(def->unit, text, strlen(text));
    if (*number < 0)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s=%s: expected one of %s. %s", def->name, text,
            def->unit, def->description);
    return 0;
}

static int
parse_string(const struct setting_def *def, const char *text, char **string)
{
    size_t n = strlen(text);
    if ((int64_t)n < def->min || (int64_t)n > def->max)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s=%.40s%s: expected a string of %" PRId64 " to %" PRId64 " bytes, got %zu", def->name,
            text, n > 40 ? "…" : "", def->min, def->max, n);
    *string = strdup(text);
    return *string ? 0 : err_no_memory();
}

/**
 * If `item` is the prefix `kind` ("user:") followed by a name, copies the name and returns true.
 */
static bool
parse_item(const char *item, size_t n, const char *kind, char name[ACCESS_NAME_BYTES_MAX + 1])
{
    size_t head = strlen(kind);
    if (n <= head || n - head > ACCESS_NAME_BYTES_MAX || memcmp(item, kind, head) != 0)
        return false;
    memcpy(name, item + head, n - head);
    name[n - head] = '\0';
    return true;
}

static bool
item_equals(const char *item, size_t n, const char *text)
{
    return n == strlen(text) && memcmp(item, text, n) == 0;
}

enum access_word
access_word_parse(const char *word, size_t n, char name[ACCESS_NAME_BYTES_MAX + 1])
{
    if (item_equals(word, n, "*"))
        return ACCESS_WORD_ANY;
    if (item_equals(word, n, "self"))
        return ACCESS_WORD_SELF;
    if (parse_item(word, n, "user:", name))
        return ACCESS_WORD_USER;
    return parse_item(word, n, "group:", name) ? ACCESS_WORD_GROUP : ACCESS_WORD_INVALID;
}

bool
topic_access_item_is_valid(const char *item, size_t n)
{
    char name[ACCESS_NAME_BYTES_MAX + 1] = "";
    return access_word_parse(item, n, name) != ACCESS_WORD_INVALID && !strpbrk(name, ":/ \t");
}

/** Returns true for PARTITION:NODE, or for *, which means all replicas. */
static bool
is_replica_item(const char *word, size_t n)
{
    size_t partition = strspn(word, "0123456789");
    size_t node = word[partition] == ':' ? strspn(word + partition + 1, "0123456789") : 0;
    return (n == 1 && word[0] == '*') || (partition > 0 && node > 0 && partition + 1 + node == n);
}

static bool
item_is_allowed(const struct setting_def *def, const char *word, size_t n)
{
    struct endpoint endpoint;
    if (strcmp(def->unit, "access") == 0)
        return topic_access_item_is_valid(word, n);
    if (strcmp(def->unit, "topic") == 0 || strcmp(def->unit, "group") == 0)
        return true; /* it need not exist */
    if (strcmp(def->unit, "replica") == 0)
        return is_replica_item(word, n);
    if (strcmp(def->unit, "listener") == 0)
        return endpoint_parse(word, n, &endpoint) == 0;
    return find_choice(def->unit, word, n) >= 0;
}

/** Returns a description of the valid items of a list, for error messages. */
static const char *
allowed_items(const struct setting_def *def)
{
    if (strcmp(def->unit, "access") == 0)
        return "self, user:NAME, group:NAME, *";
    return strcmp(def->unit, "replica") == 0 ? "PARTITION:NODE, *" : def->unit;
}

static int
reject_item(const struct setting_def *def, const char *word, size_t n)
{
    if (strcmp(def->unit, "listener") == 0)
        /* endpoint_parse() set the text. */
        return err_prefix(-BUS_ERR_INVALID_CONFIG, "%s", def->name);
    return err_set(BUS_ERR_INVALID_CONFIG, "%s: \"%.*s\" is not one of %s", def->name,
        n > 100 ? 100 : (int)n, word, allowed_items(def));
}

bool
setting_list_has(const char *list, const char *word, size_t n)
{
    while (*list) {
        size_t length = strcspn(list, ",");
        if (length == n && memcmp(list, word, n) == 0)
            return true;
        list += length + (list[length] == ',');
    }
    return false;
}

/** Appends an item to a list of `*used` bytes, which must be zeroed and large enough. */
static void
list_add(char *list, size_t *used, const char *word, size_t n)
{
    if (*used > 0)
        list[(*used)++] = ',';
    memcpy(list + *used, word, n);
    *used += n;
}

/**
 * Validates the items of `text`, and writes them to `list` in canonical form: without blanks, empty
 * items or duplicates.
 */
static int
parse_items(const struct setting_def *def, const char *text, char *list)
{
    /* The search for duplicates takes quadratic time. A list of replicas can have thousands of
     * items, so it keeps its duplicates. */
    bool keeps_duplicates = strcmp(def->unit, "replica") == 0;
    int64_t count = 0;
    size_t used = 0;

    while (*text) {
        text += strspn(text, " \t");
        size_t length = strcspn(text, ",");
        size_t n = length;
        while (n > 0 && strchr(" \t", text[n - 1]))
            n--;

        if (n > 0 && !item_is_allowed(def, text, n))
            return reject_item(def, text, n);

        /* A unit of the form "a|b" lists the choices. They may be given in any case, but
         * settings_list_has() compares exactly, so store the spelling of the unit. */
        int64_t choice = strchr(def->unit, '|') ? find_choice(def->unit, text, n) : -1;
        const char *item = choice >= 0 ? choice_at(def->unit, choice) : text;
        if (n > 0 && (keeps_duplicates || !setting_list_has(list, item, n))) {
            list_add(list, &used, item, n);
            count++;
        }

        text += length + (text[length] == ',');
    }

    if (count < def->min || count > def->max)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "%s: expected %" PRId64 " to %" PRId64 " items, got %" PRId64, def->name, def->min,
            def->max, count);
    return 0;
}

static int
parse_list(const struct setting_def *def, const char *text, char **string)
{
    char *list = calloc(strlen(text) + 2, 1);
    if (!list)
        return err_no_memory();
    int rc = parse_items(def, text, list);
    if (rc < 0)
        free(list);
    else
        *string = list;
    return rc;
}

static int
parse_any(const struct setting_def *def, const char *text, struct setting_value *value)
{
    switch (def->type) {
    case SETTING_BOOL:
        return parse_bool(def, text, &value->number);
    case SETTING_INT:
    case SETTING_LONG:
        return parse_number(def, text, &value->number);
    case SETTING_DOUBLE:
        return parse_real(def, text, &value->real);
    case SETTING_ENUM:
        return parse_enum(def, text, &value->number);
    case SETTING_STRING:
        return parse_string(def, text, &value->string);
    case SETTING_LIST:
        return parse_list(def, text, &value->string);
    }
    return err_set(BUS_ERR_INVALID_CONFIG, "%s has an unknown type", def->name);
}

int
setting_value_parse(const struct setting_def *def, const char *text, struct setting_value *value)
{
    *value = (struct setting_value){0};
    if (!text)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s: missing value", def->name);

    size_t bytes_max =
        strcmp(def->unit, "replica") == 0 ? SETTING_REPLICAS_BYTES_MAX : SETTING_TEXT_BYTES_MAX;
    if (strnlen(text, bytes_max) == bytes_max)
        return err_set(BUS_ERR_INVALID_CONFIG, "%s: the value is longer than %zu bytes", def->name,
            bytes_max - 1);

    /* As in Kafka, spaces around a value are ignored, except that a string may need them. */
    char trimmed[SETTING_REPLICAS_BYTES_MAX];
    const char *start = text + strspn(text, " \t\r\n");
    size_t n = strlen(start);
    while (n > 0 && strchr(" \t\r\n", start[n - 1]))
        n--;
    memcpy(trimmed, start, n);
    trimmed[n] = '\0';

    int rc = parse_any(def, def->type == SETTING_STRING ? text : trimmed, value);
    value->set = rc == 0;
    return rc;
}

void
setting_value_fini(const struct setting_def *def, struct setting_value *value)
{
    if (value->set && (def->type == SETTING_STRING || def->type == SETTING_LIST))
        free(value->string);
    free(value->unusable);
    free(value->spelling);
    *value = (struct setting_value){0};
}

static const char *
format_enum(const struct setting_def *def, int64_t number, char buffer[SETTING_FORMAT_BYTES])
{
    const char *at = choice_at(def->unit, number);
    snprintf(buffer, SETTING_FORMAT_BYTES, "%.*s", (int)strcspn(at, "|"), at);
    return buffer;
}

/** Formats `real` with the fewest digits that parse back to the same number. */
static const char *
format_real(double real, char buffer[SETTING_FORMAT_BYTES])
{
    for (int digits = 1; digits <= 17; digits++) {
        snprintf(buffer, SETTING_FORMAT_BYTES, "%.*g", digits, real);
        if (!islessgreater(strtod(buffer, NULL), real))
            break;
    }
    return buffer;
}

const char *
setting_value_format(const struct setting_def *def, const struct setting_value *value,
    char buffer[SETTING_FORMAT_BYTES])
{
    switch (def->type) {
    case SETTING_BOOL:
        return value->number ? "true" : "false";
    case SETTING_INT:
    case SETTING_LONG:
        if (strcmp(def->unit, "octal") == 0)
            snprintf(buffer, SETTING_FORMAT_BYTES, "%04" PRIo64, (uint64_t)value->number);
        else
            snprintf(buffer, SETTING_FORMAT_BYTES, "%" PRId64, value->number);
        return buffer;
    case SETTING_DOUBLE:
        return format_real(value->real, buffer);
    case SETTING_ENUM:
        return format_enum(def, value->number, buffer);
    case SETTING_STRING:
    case SETTING_LIST:
        return value->string;
    }
    return "";
}

static bool
consists_of(const char *text, const char *characters)
{
    return text[strspn(text, characters)] == '\0';
}

bool
setting_spelling_is_portable(const struct setting_def *def, const char *text, const char *canonical)
{
    if (strlen(text) > 2 * strlen(canonical) + SETTING_FORMAT_BYTES)
        return false;

    switch (def->type) {
    case SETTING_BOOL:
        return strcasecmp(text, canonical) == 0;
    case SETTING_INT:
    case SETTING_LONG:
        /* Only a plus sign is kept. Leading zeros are not, since they mean octal in many
         * languages. */
        return text[0] == '+' && strcmp(text + 1, canonical) == 0;
    case SETTING_DOUBLE:
        return consists_of(text, "0123456789+-.eE");
    case SETTING_LIST:
        /* The text may differ from the canonical list only by spaces. */
        for (; *text; text++)
            if (*text == *canonical)
                canonical++;
            else if (*text != ' ')
                return false;
        return true;
    case SETTING_ENUM:
    case SETTING_STRING:
        break;
    }
    return false;
}
