/* SPDX-License-Identifier: Apache-2.0
 * CPU pinning, waiting and statistics for the benchmarks.
 */
#include "bench/lib/results.h"

#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void
pin_to_cpu(int cpu)
{
    cpu_set_t set;
    CPU_ZERO(&set);
    CPU_SET((size_t)cpu, &set);
    sched_setaffinity(0, sizeof set, &set);
}

void
wait_until_asleep(pid_t pid)
{
    char path[64], line[256], state = 0;
    snprintf(path, sizeof path, "/proc/%d/stat", (int)pid);
    while (state != 'S') {
        FILE *file = fopen(path, "r");
        if (!file || !fgets(line, sizeof line, file) || !strrchr(line, ')'))
            exit(1);
        state = strrchr(line, ')')[2];
        fclose(file);
    }
}

static int
compare_times(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

void
results_report(const char *name, int64_t *ns, int count)
{
    qsort(ns, (size_t)count, sizeof *ns, compare_times);
    printf("%-28s p50 %6lld ns  p99 %6lld ns  p99.9 %6lld ns\n", name, (long long)ns[count / 2],
        (long long)ns[count - count / 100 - 1], (long long)ns[count - count / 1000 - 1]);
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
