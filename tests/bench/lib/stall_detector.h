/* SPDX-License-Identifier: Apache-2.0
 * Sees when the host stops a CPU of this virtual machine: a process on each CPU that sleeps for a
 * millisecond at a time, with real-time priority. A stop is when its timer comes more than a
 * millisecond late. What it then waits for the CPU, behind a long system call of busd perhaps, is
 * this machine's own doing and no stop.
 */
#ifndef BENCH_LIB_STALL_DETECTOR_H
#define BENCH_LIB_STALL_DETECTOR_H

#include <stdint.h>

struct stall_detector;

/** Starts to watch CPUs 0 … `cpus` - 1; ends the program when that cannot be. Needs root. */
struct stall_detector *stall_detector_start(int cpus);

/** The longest stop of a CPU within these times of CLOCK_MONOTONIC, in ns; 0: there was none. */
int64_t stall_detector_longest_ns(
    const struct stall_detector *detector, int64_t from_ns, int64_t until_ns);

/**
 * How many stops there were. *aligned: how many of them ended within the same 2 ms of every 100, as
 * they do when the host holds this machine to a quota of CPU time; by chance one in 50 does.
 */
int stall_detector_count(const struct stall_detector *detector, int *aligned);

/** The time that the host has kept CPUs of this machine waiting since it started, in ms. */
int64_t stall_detector_stolen_ms(void);

/** Ends the processes. */
void stall_detector_stop(struct stall_detector **detector);

#endif
