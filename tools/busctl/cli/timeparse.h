/* SPDX-License-Identifier: Apache-2.0
 * Parsing of times, start positions and ranges on the command line.
 */
#ifndef BUSCTL_CLI_TIMEPARSE_H
#define BUSCTL_CLI_TIMEPARSE_H

#include <stdbool.h>
#include <stdint.h>

/**
 * Parses a point in time; `now_ms` is the current time. The accepted forms are:
 *   -1h30m            relative to now; units ms s m h d w
 *   now
 *   14:00, 14:00:05   the most recent occurrence of that local time
 *   2026-08-01, 2026-08-01T14:00, 2026-08-01 14:00:05.250
 *                     local time, unless followed by Z, UTC, +02:00 or +0200
 *   1754049600, 1754049600.5, 1754049600000
 *                     Unix time: seconds below 100000000000, otherwise milliseconds; but not
 *                     a number that looks like a date, such as 20260801
 * Returns 0, or -BUS_ERR_INVALID_FORMAT with a message that lists the forms.
 */
int time_parse(const char *text, int64_t now_ms, int64_t *time_ms);

/** Like time_parse(), but a time of day is its next occurrence. */
int time_parse_future(const char *text, int64_t now_ms, int64_t *time_ms);

enum start_kind {
    START_BEGINNING,
    START_END,
    START_OFFSET, /* `value` is the offset */
    START_TAIL,   /* `value` records before the end */
    START_TIME,   /* `value` is a Unix time in milliseconds */
};

/** A position to start reading at. */
struct start_spec {
    enum start_kind kind;
    int64_t value;
};

/**
 * Parses beginning (or earliest), end (or latest), N, -N or @TIME. Returns 0 or
 * -BUS_ERR_INVALID_FORMAT.
 */
int start_parse(const char *text, int64_t now_ms, struct start_spec *start);

/** The records to read: a start position and an optional end. */
struct range_spec {
    struct start_spec from;
    struct start_spec to; /* exclusive; valid if `has_end` */
    bool has_end;
    const char *isolation_level; /* at which START_TAIL counts; borrowed; set after parsing */
};

/** Returns the smallest timestamp in a range, or INT64_MIN if it does not start at a time. */
static inline int64_t
range_first_ms(const struct range_spec *spec)
{
    return spec->from.kind == START_TIME ? spec->from.value : INT64_MIN;
}

/** Returns the largest timestamp in a range, or INT64_MAX if it does not end at a time. */
static inline int64_t
range_last_ms(const struct range_spec *spec)
{
    return spec->has_end && spec->to.kind == START_TIME ? spec->to.value - 1 : INT64_MAX;
}

/**
 * Returns true if a timestamp is in a range. Every command selects each record by its own
 * timestamp, so that a wrong one hides no other record.
 */
static inline bool
range_has_time(const struct range_spec *spec, int64_t timestamp_ms)
{
    return timestamp_ms >= range_first_ms(spec) && timestamp_ms <= range_last_ms(spec);
}

/**
 * Parses a start position, or two of them as FROM:TO; a time as TO is written ":@TIME". Returns 0
 * or -BUS_ERR_INVALID_FORMAT, which includes a TO that precedes FROM if the text alone shows that.
 */
int range_parse(const char *text, int64_t now_ms, struct range_spec *spec);

/**
 * Checks the order of the two ends of a range, as range_parse() does; `from` and `to` are their
 * texts. If both are times of day, TO moves to the next day where that is evidently meant: 14:00 to
 * 14:30 is half an hour even at 14:10, when the most recent 14:30 was yesterday. The same applies
 * to a range of less than twelve hours that spans midnight. Returns 0, or -BUS_ERR_INVALID_FORMAT
 * if TO precedes FROM.
 */
int range_check_order(struct range_spec *spec, const char *from, const char *to);

#endif
