/* SPDX-License-Identifier: Apache-2.0
 * What the programs of this folder that run two pinned processes have in common.
 */
#ifndef BENCH_LIB_RESULTS_H
#define BENCH_LIB_RESULTS_H

#include <stdint.h>
#include <sys/types.h>

/** Keeps this process on one CPU. Where there is no such CPU it stays where it is. */
void pin_to_cpu(int cpu);

/** Returns when a process sleeps; ends the program when there is none. */
void wait_until_asleep(pid_t pid);

/** Prints median, 99th and 99.9th percentile of `count` > 0 times in ns; sorts them. */
void results_report(const char *name, int64_t *ns, int count);

/** The median of `count` > 0 figures; sorts them. */
double results_median(double *values, int count);

#endif
