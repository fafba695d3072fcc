/* SPDX-License-Identifier: Apache-2.0
 * The delays between attempts. Times are those of clock_mono_ns().
 */
#ifndef BASE_BACKOFF_H
#define BASE_BACKOFF_H

#include "base/clock.h"
#include "base/math.h"

#include <stdbool.h>

/**
 * Returns the delay that follows `delay`: twice as long, but between `min` and `max`. Pass 0 for
 * the first one. All values have the same unit, and `delay` must not exceed INT64_MAX / 2.
 */
static inline int64_t
backoff_next(int64_t delay, int64_t min, int64_t max)
{
    return min_i64(max_i64(2 * delay, min), max);
}

/** An exponential backoff. Zero it at first, and after a success. */
struct backoff {
    int64_t delay_ns; /* the last one */
    int64_t due_ns;   /* of the next attempt */
};

/** Sets `due_ns` after an attempt that has failed at `now_ns`, and returns the delay. */
static inline int64_t
backoff_fail(struct backoff *backoff, int64_t now_ns, int64_t min_ns, int64_t max_ns)
{
    backoff->delay_ns = backoff_next(backoff->delay_ns, min_ns, max_ns);
    backoff->due_ns = now_ns + backoff->delay_ns;
    return backoff->delay_ns;
}

/**
 * Sleeps for `delay_ns`, but not beyond the deadline or a signal. Returns true if time is left for
 * another attempt.
 */
static inline bool
backoff_sleep(int64_t delay_ns, int64_t deadline_ns)
{
    int64_t ns = min_i64(delay_ns, deadline_ns - clock_mono_ns());
    if (ns > 0)
        nanosleep(&(struct timespec){.tv_sec = ns / 1000000000, .tv_nsec = ns % 1000000000}, NULL);
    return clock_mono_ns() < deadline_ns;
}

/** Like backoff_sleep(), for the next delay of `backoff`. */
static inline bool
backoff_wait(struct backoff *backoff, int64_t min_ns, int64_t max_ns, int64_t deadline_ns)
{
    return backoff_sleep(backoff_fail(backoff, clock_mono_ns(), min_ns, max_ns), deadline_ns);
}

#endif
