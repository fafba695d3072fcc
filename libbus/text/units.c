/* SPDX-License-Identifier: Apache-2.0
 * The parser of sizes and durations. The suffixes of sizes mean what they do in GNU coreutils.
 */
#include "text/units.h"

#include "text/ascii.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#define DIGITS "0123456789"
#define SECOND_US INT64_C(1000000)
#define SCALE INT64_C(1000000) /* a fraction may have six digits */

/** Bytes or microseconds, times SCALE. The largest number with the largest suffix fits. */
__extension__ typedef __int128 amount;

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
    {"min", 60 * SECOND_US},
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
           (strlen(table->word) != length || !ascii_equal_ignoring_case(table->word, word, length)))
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

/** Parses a number and its suffix at *at, such as "90s" or "1.5 GB", and advances past them. */
static bool
parse_term(const char **at, const struct factor *suffixes, amount *term)
{
    int64_t whole, fraction = 0;
    if (strspn(*at, DIGITS) == 0 || !parse_integer(at, &whole))
        return false;

    if (**at == '.' && strspn(*at + 1, DIGITS) > 0) {
        ++*at;
        for (int64_t place = SCALE / 10; place > 0 && strspn(*at, DIGITS) > 0; place /= 10)
            fraction += (*(*at)++ - '0') * place;
    }

    *at += strspn(*at, " ");
    size_t length = strcspn(*at, DIGITS " ");
    int64_t factor = find_factor(suffixes, *at, length);
    *at += length;

    *term = ((amount)whole * SCALE + fraction) * factor;
    return factor > 1 || (factor == 1 && fraction == 0);
}

static bool
parse_size(const char *text, int64_t *bytes)
{
    const char *at = text + (*text == '-' || *text == '+');
    amount size;
    if (!parse_term(&at, size_suffixes, &size) || *at != '\0' || size / SCALE > INT64_MAX)
        return false;

    /* Sizes such as 1.1g are rounded down, but not to 0, which often means "no limit" or "off". */
    *bytes = (int64_t)(size / SCALE) * (*text == '-' ? -1 : 1);
    return *bytes != 0 || size == 0;
}

/** Adds up the terms of a duration, in units of `unit_us`. */
static bool
parse_duration(const char *at, int64_t unit_us, int64_t *units)
{
    amount unit = (amount)unit_us * SCALE, sum = 0, term;
    do {
        if (!parse_term(&at, duration_suffixes, &term))
            return false;
        sum += term;
        at += at[0] == ' ' && at[1] != '\0';
    } while (*at != '\0' && sum / unit <= INT64_MAX);

    /* The result must be a whole number of units: in seconds, 2000ms is valid and 1500ms is not. */
    *units = (int64_t)(sum / unit);
    return sum / unit <= INT64_MAX && sum % unit == 0;
}

static int64_t
microseconds_in(const char *unit)
{
    return find_factor(duration_units, unit, strlen(unit));
}

bool
units_may_mean_months(const char *text, const char *unit)
{
    for (const char *at = text; microseconds_in(unit) != 0 && (at = strchr(at, 'M')); at++)
        if (!isalpha((unsigned char)at[1]))
            return true;
    return false;
}

bool
units_parse(const char *text, const char *unit, int64_t *value)
{
    int64_t number, unit_us = microseconds_in(unit);
    const char *end = text;
    bool is_valid = parse_integer(&end, &number) && *end == '\0';
    if (!is_valid && strcmp(unit, "bytes") == 0)
        is_valid = parse_size(text, &number);
    else if (!is_valid && unit_us != 0)
        is_valid = !units_may_mean_months(text, unit) && parse_duration(text, unit_us, &number);

    if (is_valid)
        *value = number;
    return is_valid;
}

const char *
units_hint(const char *text, const char *unit)
{
    if (strcmp(unit, "bytes") == 0)
        return " (suffixes are allowed: 64k, 1m, 1.5GiB; but 1kB, 1MB and 1GB are powers of 1000)";
    if (units_may_mean_months(text, unit))
        return " (M would mean minutes, not months: write m for minutes, or d for days)";
    return microseconds_in(unit) != 0 ? " (suffixes are allowed: ms, s, m, h, d, w)" : "";
}

const char *
units_display(const char *value)
{
    return value && strcmp(value, "9223372036854775807") == 0 ? UNITS_UNLIMITED : value;
}
