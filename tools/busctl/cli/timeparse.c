/* SPDX-License-Identifier: Apache-2.0
 * Parsers for times, start positions and ranges.
 */
#include "busctl/cli/timeparse.h"

#include "base/err.h"
#include "busctl/cli/number.h"
#include "text/units.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

/* Unix times from this value on are milliseconds; as seconds they would be in the year 5138. */
#define EPOCH_MS_MIN INT64_C(100000000000)

#define DAY_MS INT64_C(86400000)

enum { YEAR_MAX = 9999, DIGITS_MAX = 15 };

/** Parses `min` to `max` digits. Returns false if there are fewer than `min`. */
static bool
parse_digits(const char **at, int min, int max, int64_t *value)
{
    int count = 0;
    for (*value = 0; isdigit((unsigned char)**at) && count < max; (*at)++, count++)
        *value = *value * 10 + (**at - '0');
    return count >= min;
}

/** Parses ".25" as 250 milliseconds. Digits after the third are dropped. */
static bool
parse_fraction(const char **at, int64_t *ms)
{
    *ms = 0;
    if (**at != '.' && **at != ',')
        return true;
    (*at)++;
    int64_t scale = 100;
    if (!isdigit((unsigned char)**at))
        return false;
    for (; isdigit((unsigned char)**at); (*at)++, scale /= 10)
        *ms += (**at - '0') * scale;
    return true;
}

/** Parses "14:00" or "14:00:05.250". */
static bool
parse_clock_time(const char **at, struct tm *tm, int64_t *ms)
{
    int64_t hour, minute, second = 0;
    if (!parse_digits(at, 1, 2, &hour) || *(*at)++ != ':' || !parse_digits(at, 2, 2, &minute))
        return false;

    *ms = 0;
    if (**at == ':') {
        (*at)++;
        if (!parse_digits(at, 2, 2, &second) || !parse_fraction(at, ms))
            return false;
    }

    tm->tm_hour = (int)hour;
    tm->tm_min = (int)minute;
    tm->tm_sec = (int)second;
    return hour < 24 && minute < 60 && second <= 60;
}

/** Parses "2026-08-01". */
static bool
parse_date(const char **at, struct tm *tm)
{
    static const int days[] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    int64_t year, month, day;
    if (!parse_digits(at, 4, 4, &year) || *(*at)++ != '-' || !parse_digits(at, 2, 2, &month) ||
        *(*at)++ != '-' || !parse_digits(at, 2, 2, &day))
        return false;
    if (year > YEAR_MAX || month < 1 || month > 12 || day < 1)
        return false;

    bool leap = month == 2 && year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    tm->tm_year = (int)year - 1900;
    tm->tm_mon = (int)month - 1;
    tm->tm_mday = (int)day;
    return day <= days[month - 1] + leap;
}

/** Parses "Z", "UTC", "+02:00" or "-0530" as seconds east of UTC. */
static bool
parse_zone(const char **at, int64_t *east)
{
    *east = 0;
    if (strcasecmp(*at, "Z") == 0 || strcasecmp(*at, "UTC") == 0) {
        *at += strlen(*at);
        return true;
    }
    if (**at != '+' && **at != '-')
        return false;

    bool west = **at == '-';
    int64_t hours, minutes;
    (*at)++;
    if (!parse_digits(at, 2, 2, &hours))
        return false;
    *at += **at == ':';
    if (!parse_digits(at, 2, 2, &minutes))
        return false;

    *east = (hours * 3600 + minutes * 60) * (west ? -1 : 1);
    return hours < 24 && minutes < 60;
}

static bool
parse_date_time(const char *at, int64_t *time_ms)
{
    struct tm tm = {.tm_isdst = -1};
    int64_t ms = 0, east;
    if (!parse_date(&at, &tm))
        return false;
    if (*at == 'T' || *at == 't' || *at == ' ') {
        at++;
        if (!parse_clock_time(&at, &tm, &ms))
            return false;
    }

    /* A time without a zone is local. */
    if (*at == '\0') {
        *time_ms = (int64_t)mktime(&tm) * 1000 + ms;
        return true;
    }

    at += *at == ' ';
    if (!parse_zone(&at, &east) || *at != '\0')
        return false;
    *time_ms = ((int64_t)timegm(&tm) - east) * 1000 + ms;
    return true;
}

/** Parses a time of day as today's, or as yesterday's if today's is still in the future. */
static bool
parse_latest_clock_time(const char *at, int64_t now_ms, int64_t *time_ms)
{
    time_t now = (time_t)(now_ms / 1000);
    struct tm tm;
    int64_t ms;
    if (!localtime_r(&now, &tm) || !parse_clock_time(&at, &tm, &ms) || *at != '\0')
        return false;

    struct tm first = tm, day_before = tm;
    int hour = tm.tm_hour;
    tm.tm_isdst = day_before.tm_isdst = -1;
    day_before.tm_mday--;
    *time_ms = (int64_t)mktime(&tm) * 1000 + ms;
    if (*time_ms <= now_ms)
        return true;

    /* The time seems to be in the future. But when daylight saving time ends, an hour repeats, and
     * mktime() may have chosen its second occurrence. Try the first. If the time does not exist as
     * daylight saving time, mktime() changes the hour or the flag, and yesterday's is meant. */
    first.tm_isdst = 1;
    *time_ms = (int64_t)mktime(&first) * 1000 + ms;
    if (*time_ms > now_ms || first.tm_hour != hour || !first.tm_isdst)
        *time_ms = (int64_t)mktime(&day_before) * 1000 + ms;
    return true;
}

/**
 * Returns true for a date of this century without punctuation, as in 20270301 or 20270301080000.
 * As a Unix time, it would silently mean the 1970s or the 27th century.
 */
static bool
is_compact_date(const char *text)
{
    size_t length = strspn(text, "0123456789");
    bool has_length = length == 8 || length == 12 || length == 14;
    if (!has_length || text[length] != '\0' || strncmp(text, "20", 2) != 0)
        return false;

    char date[sizeof "2027-03-01"];
    const char *at = date;
    snprintf(date, sizeof date, "%.4s-%.2s-%.2s", text, text + 4, text + 6);
    return parse_date(&at, &(struct tm){0});
}

static bool
parse_epoch(const char *at, int64_t *time_ms)
{
    int64_t value, ms;
    if (is_compact_date(at) || !parse_digits(&at, 1, DIGITS_MAX, &value))
        return false;
    if (value >= EPOCH_MS_MIN) {
        *time_ms = value;
        return *at == '\0';
    }
    bool good = parse_fraction(&at, &ms) && *at == '\0';
    *time_ms = value * 1000 + ms;
    return good;
}

static bool
parse_any_form(const char *text, int64_t now_ms, int64_t *time_ms)
{
    int64_t before = 0;
    if (strcmp(text, "now") == 0) {
        *time_ms = now_ms;
        return true;
    }

    if (text[0] == '-') {
        /* A bare number could be meant in any unit, or as a number of records. */
        bool good =
            isalpha((unsigned char)text[strlen(text) - 1]) && units_parse(text + 1, "ms", &before);
        *time_ms = now_ms - before;
        return good;
    }

    return parse_epoch(text, time_ms) || parse_latest_clock_time(text, now_ms, time_ms) ||
           parse_date_time(text, time_ms);
}

static int
reject_time(const char *text, const char *examples)
{
    if (is_compact_date(text))
        return err_set(BUS_ERR_INVALID_FORMAT,
            "invalid time '%s', which could be a date or a Unix timestamp: write a date as "
            "2027-03-01 or 2027-03-01T08:00:00, or a timestamp in seconds with a decimal point",
            text);
    return err_set(BUS_ERR_INVALID_FORMAT, "invalid time '%s': expected %s or a Unix timestamp%s",
        text, examples, *text == '-' ? units_hint(text, "ms") : "");
}

int
time_parse(const char *text, int64_t now_ms, int64_t *time_ms)
{
    int64_t found = 0;
    if (!parse_any_form(text, now_ms, &found))
        return reject_time(text, "-1h30m, now, 14:00, 2026-08-01T14:00:00Z");
    *time_ms = found;
    return 0;
}

/** Parses a time of day as today's, or as tomorrow's if today's has passed. */
static bool
parse_next_clock_time(const char *at, int64_t now_ms, int64_t *time_ms)
{
    time_t now = (time_t)(now_ms / 1000);
    struct tm today;
    int64_t ms;
    if (!localtime_r(&now, &today) || !parse_clock_time(&at, &today, &ms) || *at != '\0')
        return false;

    today.tm_isdst = -1;
    struct tm tomorrow = today;
    tomorrow.tm_mday++;
    *time_ms = (int64_t)mktime(&today) * 1000 + ms;
    if (*time_ms < now_ms)
        *time_ms = (int64_t)mktime(&tomorrow) * 1000 + ms;
    return true;
}

int
time_parse_future(const char *text, int64_t now_ms, int64_t *time_ms)
{
    if (parse_next_clock_time(text, now_ms, time_ms) || time_parse(text, now_ms, time_ms) == 0)
        return 0;
    return reject_time(text, "14:00, 2027-03-01T08:00:00Z");
}

int
start_parse(const char *text, int64_t now_ms, struct start_spec *start)
{
    int64_t number = 0;
    if (text[0] == '@') {
        start->kind = START_TIME;
        return time_parse(text + 1, now_ms, &start->value);
    }

    if (strcmp(text, "beginning") == 0 || strcmp(text, "earliest") == 0)
        *start = (struct start_spec){.kind = START_BEGINNING};
    else if (strcmp(text, "end") == 0 || strcmp(text, "latest") == 0)
        *start = (struct start_spec){.kind = START_END};
    else if (strcmp(text, "last") == 0)
        *start = (struct start_spec){.kind = START_TAIL, .value = 1};
    else if (number_parse(text, -INT64_MAX, INT64_MAX, &number) < 0)
        return err_set(BUS_ERR_INVALID_FORMAT,
            "invalid position '%s': expected beginning, end, N, -N, @TIME or @-1h", text);
    else if (text[0] == '-')
        *start = (struct start_spec){.kind = START_TAIL, .value = -number};
    else
        *start = (struct start_spec){.kind = START_OFFSET, .value = number};
    return 0;
}

/**
 * Returns the start of TO in FROM:TO, or NULL. After a time, only ":@", ":end" and ":latest"
 * separate the two, since a time of day contains colons itself.
 */
static const char *
find_range_end(const char *text)
{
    const char *colon = text[0] == '@' ? strstr(text, ":@") : strchr(text, ':');
    const char *last = strrchr(text, ':');
    if (!colon && last && (strcmp(last, ":end") == 0 || strcmp(last, ":latest") == 0))
        colon = last;
    return colon ? colon + 1 : NULL;
}

/** Returns true if `to` precedes `from` regardless of the partition's contents. */
static bool
is_reversed(const struct start_spec *from, const struct start_spec *to)
{
    if (from->kind == START_END || to->kind == START_BEGINNING)
        return from->kind != to->kind;
    if (from->kind != to->kind)
        return false;
    /* A tail counts back from the end, so the larger value is the earlier position. */
    return from->kind == START_TAIL ? from->value < to->value : from->value > to->value;
}

/** Parses a time of day, "@14:00" or "14:00", as milliseconds since midnight. */
static bool
parse_time_of_day(const char *text, int64_t *ms)
{
    struct tm tm = {0};
    const char *at = text + (text[0] == '@');
    if (!parse_clock_time(&at, &tm, ms) || *at != '\0')
        return false;
    *ms += ((tm.tm_hour * 60 + tm.tm_min) * INT64_C(60) + tm.tm_sec) * 1000;
    return true;
}

/** Returns the same local time on the next day, which may be 23 or 25 hours later. */
static int64_t
next_day(int64_t time_ms)
{
    time_t seconds = (time_t)(time_ms / 1000);
    struct tm tm;
    if (!localtime_r(&seconds, &tm))
        return time_ms + DAY_MS;
    tm.tm_mday++;
    tm.tm_isdst = -1;
    return (int64_t)mktime(&tm) * 1000 + time_ms % 1000;
}

int
range_check_order(struct range_spec *spec, const char *from, const char *to)
{
    int64_t from_ms, to_ms;
    if (!spec->has_end || !is_reversed(&spec->from, &spec->to))
        return 0;

    /* Each time of day was taken as its most recent occurrence, so an end that has not come yet was
     * put a day too early. Correct that for 14:00 to 15:00, and for 23:00 to 01:00, which spans
     * midnight. A range such as 15:00 to 14:00 is probably a mistake. */
    if (parse_time_of_day(from, &from_ms) && parse_time_of_day(to, &to_ms) &&
        (from_ms < to_ms || from_ms - to_ms > DAY_MS / 2)) {
        spec->to.value = next_day(spec->to.value);
        return 0;
    }

    return err_set(
        BUS_ERR_INVALID_FORMAT, "invalid range: the end %s is before the start %s", to, from);
}

static int
parse_both(char *from, const char *to, int64_t now_ms, struct range_spec *spec)
{
    spec->has_end = true;
    from[to - from - 1] = '\0';
    int rc = start_parse(from, now_ms, &spec->from);
    if (rc == 0)
        rc = start_parse(to, now_ms, &spec->to);
    return rc < 0 ? rc : range_check_order(spec, from, to);
}

/*
 * @TIME:N is not supported because @14:00:30 would be ambiguous. Add a hint for users who try it.
 */
static int
parse_one(const char *text, int64_t now_ms, struct start_spec *start)
{
    int rc = start_parse(text, now_ms, start);
    return strchr(text, ':')
               ? err_hint(rc, "a range that starts at a time ends with :@TIME or :end")
               : rc;
}

int
range_parse(const char *text, int64_t now_ms, struct range_spec *spec)
{
    const char *to = find_range_end(text);
    *spec = (struct range_spec){0};
    if (!to)
        return parse_one(text, now_ms, &spec->from);

    char *copy = strdup(text);
    if (!copy)
        return err_no_memory();
    int rc = parse_both(copy, copy + (to - text), now_ms, spec);
    free(copy);
    return rc;
}
