/* SPDX-License-Identifier: Apache-2.0
 * An injectable clock, so that tests can control time.
 */
#ifndef RUNTIME_CLOCK_SOURCE_H
#define RUNTIME_CLOCK_SOURCE_H

#include <stdbool.h>
#include <stdint.h>

struct clock_source {
    int64_t (*mono_ms)(void *context);
    int64_t (*wall_ms)(void *context);
    void *context;
};

/** Wall clocks that differ by more than this disagree. */
enum { WALL_CLOCK_TOLERANCE_MS = 60000 };

/** The true time is in this range, in milliseconds since the Unix epoch. */
struct wall_range {
    int64_t earliest_ms, latest_ms;
};

/** The clocks of the operating system. */
extern const struct clock_source clock_source_system;

/**
 * Returns true if the kernel reports that NTP or the like keeps the wall clock right. Any other
 * clock may be stale, as on a host without a battery. Thread: any. Blocks: no.
 */
bool clock_source_is_synchronized(void);

/** Returns the monotonic time in milliseconds. Thread: any. */
static inline int64_t
clock_source_mono_ms(const struct clock_source *clock)
{
    return clock->mono_ms(clock->context);
}

/** Returns the wall-clock time in milliseconds since the Unix epoch. Thread: any. */
static inline int64_t
clock_source_wall_ms(const struct clock_source *clock)
{
    return clock->wall_ms(clock->context);
}

#endif
