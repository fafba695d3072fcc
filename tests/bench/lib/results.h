/* SPDX-License-Identifier: Apache-2.0
 * Helpers shared by the benchmarks: CPU pinning and statistics.
 */
#ifndef BENCH_LIB_RESULTS_H
#define BENCH_LIB_RESULTS_H

/** Pins the calling process to `cpu`. Does nothing if there is no such CPU. */
void pin_to_cpu(int cpu);

/** Sorts `count` > 0 values and returns their median. */
double results_median(double *values, int count);

/** Sorts `count` > 0 values and prints them as a row of `busctl bench suite --json`. */
void results_print_json(const char *name, const char *metric, double *values, int count);

#endif
