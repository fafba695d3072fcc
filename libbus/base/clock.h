/* SPDX-License-Identifier: Apache-2.0
 * Clocks. Timers use the monotonic clock, and record timestamps use the wall clock.
 */
#ifndef BASE_CLOCK_H
#define BASE_CLOCK_H

#include <stdint.h>
#include <time.h>

#define NS_PER_MS INT64_C(1000000)

/** Returns CLOCK_MONOTONIC in nanoseconds. Thread: any. Blocks: no (vDSO). */
static inline int64_t
clock_mono_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

/** Returns CLOCK_MONOTONIC in milliseconds. */
static inline int64_t
clock_mono_ms(void)
{
    return clock_mono_ns() / NS_PER_MS;
}

/** Returns the wall clock in milliseconds since the Unix epoch, Kafka's unit for timestamps. */
static inline int64_t
clock_wall_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / NS_PER_MS;
}

/** Returns the wall clock as of the last tick (1 to 4 ms ago), in milliseconds. Takes a few ns. */
static inline int64_t
clock_wall_coarse_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME_COARSE, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / NS_PER_MS;
}

#endif
