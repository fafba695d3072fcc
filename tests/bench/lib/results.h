/* SPDX-License-Identifier: Apache-2.0
 * Helpers shared by the benchmarks: CPU pinning, waiting and statistics.
 */
#ifndef BENCH_LIB_RESULTS_H
#define BENCH_LIB_RESULTS_H

#include <stdint.h>
#include <sys/types.h>

/** Pins the calling process to `cpu`. Does nothing if there is no such CPU. */
void pin_to_cpu(int cpu);

/** Waits until process `pid` is asleep. Exits the program if it does not exist. */
void wait_until_asleep(pid_t pid);

/** Sorts `count` > 0 times in nanoseconds and prints their p50, p99 and p99.9. */
void results_report(const char *name, int64_t *ns, int count);

/** Sorts `count` > 0 values and returns their median. */
double results_median(double *values, int count);

/** Sorts `count` > 0 values and prints them as a row of `busctl bench suite --json`. */
void results_print_json(const char *name, const char *metric, double *values, int count);

#endif
