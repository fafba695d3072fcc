/* SPDX-License-Identifier: Apache-2.0
 * The parser of sizes and durations. The suffixes of sizes mean what they do in GNU coreutils.
 */
#include "text/units.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define DIGITS "0123456789"
#define SECOND_US INT64_C(1000000)

/** A word and its multiplier. A table of them ends with a NULL word. */
struct factor {
    const char *word;
    int64_t value;
};

static const struct factor size_suffixes[] = {
    {"B", 1},
    {"k", INT64_C(1) << 10},
    {"m", INT64_C(1) << 20},
    {"g", INT64_C(1) << 30},
    {"t", INT64_C(1) << 40},
    {"KiB", INT64_C(1) << 10},
    {"MiB", INT64_C(1) << 20},
    {"GiB", INT64_C(1) << 30},
    {"TiB", INT64_C(1) << 40},
    {"kB", INT64_C(1000)},
    {"MB", INT64_C(1000000)},
    {"GB", INT64_C(1000000000)},
    {"TB", INT64_C(1000000000000)},
    {NULL, 0},
};

static const struct factor duration_suffixes[] = {
    {"us", 1},
    {"ms", 1000},
    {"s", SECOND_US},
    {"m", 60 * SECOND_US},
    {"h", 3600 * SECOND_US},
    {"d", 86400 * SECOND_US},
    {"w", 604800 * SECOND_US},
    {NULL, 0},
};

static const struct factor duration_units[] = {
    {"us", 1},
    {"ms", 1000},
    {"s", SECOND_US},
    {"minutes", 60 * SECOND_US},
    {NULL, 0},
};

/** Returns the multiplier of the `length` characters at `word`, or 0 if they are not in `table`. */
static int64_t
find_factor(const struct factor *table, const char *word, size_t length)
{
    while (table->word &&
           (strlen(table->word) != length || strncasecmp(table->word, word, length) != 0))
        table++;
    return table->value;
}

/** Parses an integer at *at and advances past it. Unlike strtoll(), accepts no leading blanks. */
static bool
parse_integer(const char **at, int64_t *number)
{
    char *end;
    if (strspn(*at + (**at == '-' || **at == '+'), DIGITS) == 0)
        return false;

    errno = 0;
    *number = strtoll(*at, &end, 10);
    *at = end;
    return errno == 0;
}

/** Parses pairs of a count and a suffix, and adds them up in units of `unit_us`. */
static bool
parse_duration(const char *at, int64_t unit_us, int64_t *sum)
{
    for (*sum = 0; *at;) {
        int64_t count;
        if (strspn(at, DIGITS) == 0 || !parse_integer(&at, &count))
            return false;
        size_t length = strcspn(at, DIGITS);
        int64_t each_us = find_factor(duration_suffixes, at, length);
        at += length;

        /* A suffix that is smaller than the unit must yield a whole number of units: in seconds,
         * 2000ms is valid and 1500ms is not. */
        if (each_us == 0 || (each_us < unit_us && count % (unit_us / each_us) != 0))
            return false;
        if (each_us < unit_us)
            count /= unit_us / each_us;
        else if (__builtin_mul_overflow(count, each_us / unit_us, &count))
            return false;
        if (__builtin_add_overflow(*sum, count, sum))
            return false;
    }
    return true;
}

bool
units_parse(const char *text, const char *unit, int64_t *value)
{
    int64_t number, unit_us = find_factor(duration_units, unit, strlen(unit));
    const char *suffix = text;
    bool is_valid = parse_integer(&suffix, &number);
    if (is_valid && *suffix && strcmp(unit, "bytes") == 0) {
        int64_t factor = find_factor(size_suffixes, suffix, strlen(suffix));
        is_valid = factor != 0 && !__builtin_mul_overflow(number, factor, &number);
    } else if (is_valid && *suffix) {
        is_valid = unit_us != 0 && parse_duration(text, unit_us, &number);
    }

    if (is_valid)
        *value = number;
    return is_valid;
}

const char *
units_hint(const char *unit)
{
    if (strcmp(unit, "bytes") == 0)
        return " (suffixes are allowed: 64k, 1m, 1GiB, 1GB)";
    if (find_factor(duration_units, unit, strlen(unit)) != 0)
        return " (suffixes are allowed: ms, s, m, h, d, w)";
    return "";
}

const char *
units_display(const char *value)
{
    return value && strcmp(value, "9223372036854775807") == 0 ? UNITS_UNLIMITED : value;
}
