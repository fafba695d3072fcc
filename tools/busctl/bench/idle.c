/* SPDX-License-Identifier: Apache-2.0
 * Measures the wake-ups and the CPU time of a consumer that waits on idle partitions.
 */
#include "base/clock.h"
#include "busctl/bench/bench.h"

#include <sys/resource.h>

enum { SETTLE_MS = 1000 }; /* the first poll attaches the partitions, and finds them idle */

struct idle {
    struct bench bench; /* must be first: the worker's context */
    struct bench_topic topic;
};

static int64_t
cpu_ns(const struct rusage *usage)
{
    return ((int64_t)usage->ru_utime.tv_sec + usage->ru_stime.tv_sec) * 1000000000 +
           ((int64_t)usage->ru_utime.tv_usec + usage->ru_stime.tv_usec) * 1000;
}

static int
wait_for_records(struct bench_worker *worker, struct bus_consumer *consumer)
{
    const struct bench *bench = worker->context;
    struct worker_report *report = worker->report;
    struct bus_record record;
    struct rusage before, after;

    if (bus_poll(consumer, &record, 1, SETTLE_MS) < 0)
        return worker_fail(worker, "poll");

    getrusage(RUSAGE_SELF, &before);
    report->start_ns = clock_mono_ns();
    if (bus_poll(consumer, &record, 1, (int)bench->seconds * 1000) < 0)
        return worker_fail(worker, "poll");
    report->end_ns = clock_mono_ns();
    getrusage(RUSAGE_SELF, &after);

    report->cpu_ns = cpu_ns(&after) - cpu_ns(&before);
    report->wakeups = after.ru_nvcsw - before.ru_nvcsw; /* each sleep is a voluntary switch */
    return 0;
}

static int
run_worker(struct bench_worker *worker)
{
    const struct idle *idle = worker->context;
    struct bench_client client;
    int rc = bench_client_open(&client, worker, NULL, idle->topic.name);
    if (rc == 0)
        rc = wait_for_records(worker, client.consumer);
    bench_client_close(&client);
    return rc;
}

int
bench_measure_idle(const struct bench *bench, struct bench_idle *result)
{
    struct idle idle = {.bench = *bench};
    struct workers workers;
    struct workers_options options = {.count = 1, .run_worker = run_worker, .context = &idle};
    int code = bench_topic_open(&idle.bench, "records", &idle.topic);
    if (code != CTL_OK)
        return code;

    code = bench_run(&idle.bench, &workers, &options);
    if (code == CTL_OK) {
        const struct worker_report *report = &workers.shared->reports[0];
        double ns = (double)(report->end_ns - report->start_ns);
        result->wakeups_per_s = (double)report->wakeups * 1e9 / ns;
        result->cpu_percent = (double)report->cpu_ns * 100 / ns;
    }

    workers_fini(&workers);
    bench_topic_close(&idle.bench, &idle.topic);
    return code;
}
