/* SPDX-License-Identifier: Apache-2.0
 * Detects when the host stalls a CPU of this virtual machine. A real-time process on each CPU
 * sleeps for one millisecond at a time, and a stall is a timer that fires more than a millisecond
 * late. Time that the process then spends on the run queue, perhaps during a long system call by
 * busd, is caused by the guest and does not count.
 */
#ifndef BENCH_LIB_STALL_DETECTOR_H
#define BENCH_LIB_STALL_DETECTOR_H

#include <stdint.h>

struct stall_detector;

/** Starts monitoring CPUs 0 to `cpus` - 1. Requires root; exits the program on failure. */
struct stall_detector *stall_detector_start(int cpus);

/** Returns the longest stall that overlaps this CLOCK_MONOTONIC interval, in nanoseconds, or 0. */
int64_t stall_detector_longest_ns(
    const struct stall_detector *detector, int64_t from_ns, int64_t until_ns);

/**
 * Returns the number of stalls. *aligned is how many ended in the same 2 ms window of every 100 ms,
 * as they do when the host enforces a CPU quota; by chance, one in 50 does.
 */
int stall_detector_count(const struct stall_detector *detector, int *aligned);

/** Returns the machine's total steal time since boot, in milliseconds. */
int64_t stall_detector_stolen_ms(void);

/** Stops the monitoring processes and frees the detector. */
void stall_detector_stop(struct stall_detector **detector);

#endif
