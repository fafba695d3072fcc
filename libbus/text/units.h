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
 * Parses a decimal integer, which may be negative, and converts it to `unit`. Suffixes may be in
 * either case, and a number without one is in `unit` already.
 *
 *   "bytes"                     B; k, m, g, t and KiB, MiB, GiB, TiB (powers of 1024); kB, MB, GB,
 *                               TB (powers of 1000)
 *   "us", "ms", "s", "minutes"  us, ms, s, m, h, d, w, also combined as in 1h30m
 *   any other unit              no suffix
 *
 * Returns false, and leaves *value unchanged, if the text is malformed, or if the result is not a
 * whole number of units or overflows. Thread: any.
 */
bool units_parse(const char *text, const char *unit, int64_t *value);

/** Returns a remark on the suffixes of `unit`, to be appended to an error; "" if it has none. */
const char *units_hint(const char *unit);

/** Returns UNITS_UNLIMITED if `value` is the text of INT64_MAX, else `value` (may be NULL). */
const char *units_display(const char *value);

#endif
