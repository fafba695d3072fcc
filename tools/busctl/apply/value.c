/* SPDX-License-Identifier: Apache-2.0
 * The canonical form of a setting's value; see value.h.
 *
 * busd validates each value again. It is done here too, so that a mistake is reported with its
 * line. The entries of an access list are left to role.c.
 */
#include "busctl/apply/value.h"

#include "base/check.h"
#include "base/err.h"
#include "text/units.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { ACCESS_ITEMS_MAX = 64 }; /* the limit of busd */

bool
value_find_setting(const char *name, struct setting *setting)
{
    const char *scope = strncmp(name, "share.", strlen("share.")) == 0 ? "group" : "topic";
    for (size_t i = 0; settings_at(i, setting); i++)
        if (strcmp(setting->scope, scope) == 0 && strcmp(setting->name, name) == 0)
            return true;
    return false;
}

/** Reads the range "MIN..MAX" of a numeric setting. */
static void
get_limits(const struct setting *setting, int64_t *min, int64_t *max)
{
    char *end;
    *min = strtoll(setting->range, &end, 10);
    MUST(strncmp(end, "..", 2) == 0);
    *max = strcmp(end + 2, UNITS_UNLIMITED) == 0 ? INT64_MAX : strtoll(end + 2, NULL, 10);
}

static int
normalize_integer(const struct setting *setting, const char *text, char value[VALUE_BYTES])
{
    int64_t min, max;
    get_limits(setting, &min, &max);

    /* A setting that may be negative uses -1 for "no limit". */
    int64_t number = min < 0 ? -1 : INT64_MAX;
    bool is_unlimited = max == INT64_MAX && strcasecmp(text, UNITS_UNLIMITED) == 0;
    bool is_number = is_unlimited || units_parse(text, setting->unit, &number);
    if (!is_number || number < min || number > max)
        return err_set(BUS_ERR_INVALID_CONFIG, "expected a number in %s%s%s%s", setting->range,
            *setting->unit ? ", in " : "", setting->unit, units_hint(text, setting->unit));

    snprintf(value, VALUE_BYTES, "%" PRId64, number);
    return 0;
}

static int
normalize_real(const struct setting *setting, const char *text, char value[VALUE_BYTES])
{
    int64_t min, max;
    get_limits(setting, &min, &max);

    char *end;
    double real = strtod(text, &end);
    bool is_in_range = real >= (double)min && real <= (double)max; /* false for NaN */
    if (end == text || *end || !is_in_range)
        return err_set(BUS_ERR_INVALID_CONFIG, "expected a number in %s", setting->range);

    snprintf(value, VALUE_BYTES, "%.15g", real);
    return 0;
}

/** Gives `word` the spelling that it has in `choices`, which are separated by '|'. */
static int
normalize_choice(const char *choices, char *word)
{
    for (const char *choice = choices; *choice;) {
        size_t length = strcspn(choice, "|");
        if (length == strlen(word) && strncasecmp(choice, word, length) == 0) {
            memcpy(word, choice, length);
            return 0;
        }
        choice += length + (choice[length] == '|');
    }
    return err_set(BUS_ERR_INVALID_CONFIG, "expected one of %s", choices);
}

static int
compare_items(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/** Sorts the items, removes duplicates, and joins the items with commas. */
static int
normalize_list(const struct setting *setting, const char *text, char value[VALUE_BYTES])
{
    char copy[VALUE_BYTES], *items[VALUE_BYTES / 2], *position;
    snprintf(copy, sizeof copy, "%s", text);
    bool is_access = strcmp(setting->unit, "access") == 0;

    size_t count = 0;
    for (char *item = strtok_r(copy, ", \t", &position); item;
         item = strtok_r(NULL, ", \t", &position)) {
        int rc = *setting->range ? normalize_choice(setting->range, item) : 0;
        if (rc < 0)
            return rc;
        items[count++] = item;
    }
    qsort(items, count, sizeof *items, compare_items);

    /* The result is no longer than the text, so it fits. */
    size_t used = 0, distinct = 0;
    value[0] = '\0';
    for (size_t i = 0; i < count; i++) {
        if (i > 0 && strcmp(items[i], items[i - 1]) == 0)
            continue;
        used += (size_t)snprintf(value + used, VALUE_BYTES - used, "%s%s", i ? "," : "", items[i]);
        distinct++;
    }

    if (is_access && distinct > ACCESS_ITEMS_MAX)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "a topic can list at most %d users and groups for one right: put the users into a "
            "group",
            ACCESS_ITEMS_MAX - 1);
    return 0;
}

int
value_normalize(const struct setting *setting, const char *text, char value[VALUE_BYTES])
{
    if (strlen(text) >= VALUE_BYTES)
        return err_set(BUS_ERR_INVALID_CONFIG, "expected at most %d bytes", VALUE_BYTES - 1);

    if (strcmp(setting->type, "int") == 0 || strcmp(setting->type, "long") == 0)
        return normalize_integer(setting, text, value);
    if (strcmp(setting->type, "double") == 0)
        return normalize_real(setting, text, value);
    if (strcmp(setting->type, "list") == 0)
        return normalize_list(setting, text, value);

    /* The range of a boolean or an enumeration lists its choices. A string has none. */
    snprintf(value, VALUE_BYTES, "%s", text);
    return *setting->range ? normalize_choice(setting->range, value) : 0;
}
