/* SPDX-License-Identifier: Apache-2.0
 * Sizes and durations as users write them, in settings and in options.
 */
#ifndef TEXT_UNITS_H
#define TEXT_UNITS_H

#include <stdbool.h>
#include <stdint.h>

/** The word that stands for INT64_MAX, which Kafka's settings use to mean "no limit". */
#define UNITS_UNLIMITED "unlimited"

/**
 * Parses a decimal number and converts it to `unit`. Without a suffix, it is an integer in `unit`,
 * and may be negative. With one, it may have a fraction, and blanks before the suffix. The case of
 * a suffix does not matter, except as units_may_mean_months() says.
 *
 *   "bytes"                     B; k, m, g, t and KiB, MiB, GiB, TiB (powers of 1024); kB, MB, GB,
 *                               TB (powers of 1000); rounded down to whole bytes
 *   "us", "ms", "s", "minutes"  us, ms, s, m, min, h, d, w, also combined as in 1h30m
 *   any other unit              no suffix
 *
 * Returns false, and leaves *value unchanged, if the text is malformed, if a duration is not a
 * whole number of units, or if the result overflows. Thread: any.
 */
bool units_parse(const char *text, const char *unit, int64_t *value);

/**
 * Returns true if `text` is a duration with the suffix M. Other programs take that for months, and
 * as minutes it would delete records that were meant to stay. So units_parse() rejects it.
 */
bool units_may_mean_months(const char *text, const char *unit);

/** Returns a remark to append to the error for `text`; "" if `unit` has no suffixes. */
const char *units_hint(const char *text, const char *unit);

/** Returns UNITS_UNLIMITED if `value` is the text of INT64_MAX, else `value` (may be NULL). */
const char *units_display(const char *value);

#endif
