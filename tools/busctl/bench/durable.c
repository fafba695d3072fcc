/* SPDX-License-Identifier: Apache-2.0
 * `bench durable`: throughput and latency of producers that use acks=all.
 */
#include "base/clock.h"
#include "base/err.h"
#include "busctl/bench/bench.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>

enum { SAMPLES_MAX = 1 << 20 };

struct results {
    double rate[BENCH_RUNS_MAX], p50[BENCH_RUNS_MAX], p99[BENCH_RUNS_MAX];
    double baseline[BENCH_RUNS_MAX], baseline_p50[BENCH_RUNS_MAX], baseline_p99[BENCH_RUNS_MAX];
};

struct durable {
    struct bench bench; /* must be first: the workers' context */
    struct bench_topic topic;
    char directory[PATH_MAX];
    struct results results;
};

static const struct opt_def options[] = {
    {'s', "size", "BYTES", "value size; default: 1024", OPT_NOTHING},
    {'b', "batch", "N", "records per batch; default: 1", OPT_NOTHING},
    {'P', "producers", "N", "number of producer processes; default: 16", OPT_NOTHING},
    {'t', "seconds", "N", "duration of each run; default: 3", OPT_NOTHING},
    {'r', "replication-factor", "N", "replicas of the temporary topic; default: 1", OPT_NOTHING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs; default: 5", OPT_NOTHING},
    BENCH_TIME_LIMIT_OPTION,
    {BENCH_PIN, "pin", "none|CPU,CPU",
        "pin the producers to these CPUs, round-robin; default: none", OPT_NOTHING},
    {'T', "topic", "TOPIC", "use an existing topic instead of a temporary one", OPT_TOPIC},
    {'c', "config", "NAME=VALUE", "set a setting of the temporary topic", OPT_TOPIC_SETTING},
    {BENCH_DIRECTORY, "directory", "PATH",
        "directory for the disk baseline; default: busd's data directory", OPT_FILE},
    {BENCH_BASELINE_ONLY, "floor-only", NULL,
        "measure only the hardware baseline; with --directory, busd is not needed", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 bench durable",
    "$0 bench durable --producers 1 --size 4k --json",
    "$0 bench durable -r 3 --producers 1",
    "$0 bench durable --floor-only --directory .",
    NULL,
};

/** Sends one batch and waits until it is on stable storage. */
static int
send_group(struct bench_client *client, const struct bus_message *message, int64_t batch,
    const struct bus_message *messages)
{
    if (batch == 1)
        return bus_send(client->topic, message, NULL);

    for (int64_t sent = 0; sent < batch;) {
        int rc = bus_send_many(client->topic, messages + sent, (int)(batch - sent));
        if (rc < 0)
            return rc;
        sent += rc;
    }
    return bus_flush(client->producer, -1);
}

static int
send_all(
    struct bench_worker *worker, struct bench_client *client, const struct bus_message *messages)
{
    const struct bench *bench = worker->context;
    struct worker_report *report = worker->report;
    int64_t before = report->start_ns = clock_mono_ns();
    int64_t stop_ns = before + bench->seconds * 1000000000;

    while (before < stop_ns && !worker_should_stop(worker)) {
        if (send_group(client, messages, bench->batch, messages) < 0)
            return worker_fail(worker, "send");

        int64_t now = clock_mono_ns();
        worker_add_sample(worker, now - before);
        report->records += bench->batch;
        report->end_ns = before = now;
    }
    return 0;
}

static int
run_worker(struct bench_worker *worker)
{
    const struct durable *durable = worker->context;
    const struct bench *bench = &durable->bench;
    struct bench_producer_options producer_options = {.topic = durable->topic.name, .acks = "all"};
    struct bench_client client;

    char *value = calloc(1, (size_t)bench->size);
    struct bus_message *messages = calloc((size_t)bench->batch, sizeof *messages);
    int rc = value && messages ? 0 : -1;
    for (int64_t i = 0; rc == 0 && i < bench->batch; i++)
        messages[i] = (struct bus_message){
            .timestamp_ms = BUS_TIME_NOW, .value = value, .value_size = (size_t)bench->size};

    if (rc == 0) {
        rc = bench_client_open(&client, worker, &producer_options, NULL);
        if (rc == 0 && !worker_wait_for_start(worker))
            rc = -1;
        worker_pin(worker);
        if (rc == 0)
            rc = send_all(worker, &client, messages);
        bench_client_close(&client);
    }

    free(messages);
    free(value);
    return rc;
}

static void
evaluate(struct workers *workers, struct results *results, int64_t run)
{
    int64_t start = INT64_MAX, end = 0, records = 0;
    for (int i = 0; i < workers->count; i++) {
        const struct worker_report *report = &workers->shared->reports[i];
        records += report->records;
        start = report->start_ns < start ? report->start_ns : start;
        end = report->end_ns > end ? report->end_ns : end;
    }

    uint32_t *sorted;
    size_t count = workers_sort_samples(workers, 0, &sorted);
    results->rate[run] = end > start ? (double)records * 1e9 / (double)(end - start) : 0;
    results->p50[run] = bench_percentile(sorted, count, 0.5) / 1e3;
    results->p99[run] = bench_percentile(sorted, count, 0.99) / 1e3;
}

static int
measure(struct durable *durable, struct results *results, int64_t run)
{
    struct bench *bench = &durable->bench;
    struct workers workers = {0};
    struct workers_options workers_options = {.count = (int)bench->producers,
        .cpus = bench->pin ? bench_cpus(bench, (int)bench->producers) : NULL,
        .samples_max = SAMPLES_MAX,
        .run_worker = run_worker,
        .context = durable};

    int code = bench_topic_open(bench, "records", &durable->topic);
    if (code != CTL_OK)
        return code;

    code = bench_locate(bench, &durable->topic);
    if (code == CTL_OK)
        code = bench_run(bench, &workers, &workers_options);
    if (code == CTL_OK) {
        evaluate(&workers, results, run);
        bench_count_run(bench, &workers);
    }

    workers_fini(&workers);
    bench_topic_close(bench, &durable->topic);
    return code;
}

static void
print_results(struct bench *bench, struct results *results)
{
    struct out *out = bench->ctl->out;
    size_t runs = (size_t)bench->runs;
    double rate = bench_median(results->rate, runs);

    out_object(out, NULL);
    out_text(out, "bench", "durable");
    out_integer(out, "size", bench->size);
    out_integer(out, "batch", bench->batch);
    if (!bench->baseline_only) {
        out_integer(out, "msgs_per_s", (int64_t)rate);
        out_integer(out, "bytes_per_s", (int64_t)(rate * (double)bench->size));
    }
    out_integer(out, "floor_bytes_per_s", (int64_t)bench_median(results->baseline, runs));
    out_integer(out, "producers", bench->producers);
    if (!bench->baseline_only)
        out_real(out, "p99_us", bench_median(results->p99, runs));
    out_real(out, "floor_fdatasync_p99_us", bench_median(results->baseline_p99, runs));
    if (!bench->baseline_only)
        out_real(out, "p50_us", bench_median(results->p50, runs));
    out_real(out, "floor_fdatasync_p50_us", bench_median(results->baseline_p50, runs));
    bench_print_placement(bench);
    out_end(out);
}

static int
run_once(struct bench *bench, int64_t run)
{
    struct durable *durable = (struct durable *)bench;
    struct results *results = &durable->results;

    /* At best, one flush covers a batch of every producer. The baseline writes that much. */
    size_t group = (size_t)(bench->producers * bench->batch * bench->size);
    struct bench_disk disk;
    int code = bench_baseline_disk(bench, durable->directory, group, &disk);
    if (code != CTL_OK)
        return code;

    results->baseline[run] = disk.bytes_per_s;
    results->baseline_p50[run] = disk.p50_us;
    results->baseline_p99[run] = disk.p99_us;
    return bench->baseline_only ? CTL_OK : measure(durable, results, run);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    static struct durable durable;
    durable.bench = (struct bench){.ctl = ctl,
        .size = 1024,
        .batch = 1,
        .producers = 16,
        .seconds = 3,
        .partitions = 1,
        .runs = 5};

    int code = bench_parse(&durable.bench, opts);
    if (code == CTL_OK)
        code = bench_find_directory(&durable.bench, durable.directory, sizeof durable.directory);
    if (code == CTL_OK)
        code = bench_repeat(&durable.bench, run_once, &durable.bench.runs);
    if (code == CTL_OK)
        print_results(&durable.bench, &durable.results);

    bench_fini(&durable.bench);
    return code;
}

const struct command command_bench_durable = {
    .group = "bench",
    .name = "durable",
    .arguments = "",
    .text = "Measure producers that use acks=all, compared with plain writes and fdatasync() on "
            "the same file system.",
    .options = options,
    .examples = examples,
    .run = run,
};
