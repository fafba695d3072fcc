/* SPDX-License-Identifier: Apache-2.0
 * CPU pinning and statistics for the benchmarks.
 */
#include "bench/lib/results.h"

#include <sched.h>
#include <stdio.h>
#include <stdlib.h>

void
pin_to_cpu(int cpu)
{
    cpu_set_t set;
    CPU_ZERO(&set);
    CPU_SET((size_t)cpu, &set);
    sched_setaffinity(0, sizeof set, &set);
}

static int
compare_values(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;
    return (x > y) - (x < y);
}

double
results_median(double *values, int count)
{
    qsort(values, (size_t)count, sizeof *values, compare_values);
    return values[count / 2];
}

void
results_print_json(const char *name, const char *metric, double *values, int count)
{
    double median = results_median(values, count);
    printf("{\"case\":\"%s\",\"metric\":\"%s\",\"median\":%g,\"min\":%g,\"max\":%g,\"runs\":%d}\n",
        name, metric, median, values[0], values[count - 1], count);
}
