/* SPDX-License-Identifier: Apache-2.0
 * `bench latency`: the round trip time of one record between two processes.
 */
#include "base/clock.h"
#include "base/err.h"
#include "busctl/bench/bench.h"

#include <stdlib.h>
#include <string.h>

enum {
    ROUNDS = 200000,
    WARM_ROUNDS = 20000,   /* lets threads start and pages fault in before pinning */
    REMOTE_SLOWDOWN = 100, /* divides both if the records pass through brokers */
    WAIT_MS = 100,         /* poll timeout when spinning would starve the other side */
};

struct latency {
    struct bench bench; /* must be first: the workers' context */
    struct bench_topic ping;
    struct bench_topic pong;
    int64_t warm_rounds;
};

static const struct opt_def options[] = {
    {'s', "size", "BYTES", "value size; default: 32", OPT_NOTHING},
    {'n', "count", "N", "round trips per run; default: 200000, or 2000 between brokers",
        OPT_NOTHING},
    {'r', "replication-factor", "N", "replicas of the temporary topics; default: 1", OPT_NOTHING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs; default: 5", OPT_NOTHING},
    {BENCH_PIN, "pin", "none|CPU,CPU",
        "pin the two processes to these CPUs; default: the first two", OPT_NOTHING},
    {'T', "topic", "TOPIC", "send to an existing topic instead of a temporary one", OPT_TOPIC},
    {'c', "config", "NAME=VALUE", "set a setting of the temporary topics", OPT_TOPIC_SETTING},
    {BENCH_BASELINE_ONLY, "floor-only", NULL,
        "measure only the hardware baseline; busd is not needed", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 bench latency",
    "$0 bench latency --size 1k --runs 9 --json",
    "$0 bench latency --floor-only",
    NULL,
};

/** Waits for the next record and checks that it belongs to round `round`. */
static int
receive(struct bench_worker *worker, struct bench_client *client, int64_t round, int wait_ms)
{
    struct bus_record record;
    for (int64_t polls = 1;; polls++) {
        int got = bus_poll(client->consumer, &record, 1, wait_ms);
        if (got < 0)
            return worker_fail(worker, "poll");
        if (got == 0) {
            if (polls % 4096 == 0 && worker_should_stop(worker))
                return -1;
            continue;
        }
        int64_t seen = -1;
        if (record.value_size >= sizeof seen)
            memcpy(&seen, record.value, sizeof seen);
        if (seen == round)
            return 0;
        err_set(BUS_ERR_CORRUPT_MESSAGE, "received round %lld, expected %lld", (long long)seen,
            (long long)round);
        return worker_fail(worker, "unexpected record (use a topic without other producers)");
    }
}

static int
send_round(struct bench_worker *worker, struct bench_client *client, char *value, int64_t round)
{
    const struct latency *latency = worker->context;
    memcpy(value, &round, sizeof round);
    struct bus_message message = {
        .timestamp_ms = BUS_TIME_NOW, .value = value, .value_size = (size_t)latency->bench.size};
    return bus_send(client->topic, &message, NULL) < 0 ? worker_fail(worker, "send") : 0;
}

static int
run_round_trips(struct bench_worker *worker, struct bench_client *client, char *value, int wait_ms)
{
    const struct latency *latency = worker->context;
    bool first = worker->index == 0;
    int rc = 0;
    int64_t before = clock_mono_ns();
    for (int64_t i = 0; i < latency->warm_rounds + latency->bench.count && rc == 0; i++) {
        if (i == latency->warm_rounds / 2)
            worker_pin(worker);
        if (first)
            rc = send_round(worker, client, value, i);
        if (rc == 0)
            rc = receive(worker, client, i, wait_ms);
        if (rc == 0 && !first)
            rc = send_round(worker, client, value, i);
        int64_t now = clock_mono_ns();
        if (first && i >= latency->warm_rounds)
            worker_add_sample(worker, now - before);
        before = now;
    }
    return rc;
}

static int
run_worker(struct bench_worker *worker)
{
    const struct latency *latency = worker->context;
    const struct bench_topic *to = worker->index == 0 ? &latency->ping : &latency->pong;
    const struct bench_topic *from = worker->index == 0 ? &latency->pong : &latency->ping;
    struct bench_producer_options producer_options = {.topic = to->name, .acks = "1"};
    struct bench_client client;
    char *value = calloc(1, (size_t)latency->bench.size);
    int rc = value ? bench_client_open(&client, worker, &producer_options, from->name) : -1;
    if (rc == 0 && !worker_wait_for_start(worker))
        rc = -1;
    if (rc == 0)
        rc = run_round_trips(
            worker, &client, value, bench_may_spin(&latency->bench, 2) ? 0 : WAIT_MS);
    if (value)
        bench_client_close(&client);
    free(value);
    return rc;
}

struct results {
    double p50[BENCH_RUNS_MAX], p99[BENCH_RUNS_MAX], p999[BENCH_RUNS_MAX], baseline[BENCH_RUNS_MAX];
};

static int
measure(struct latency *latency, struct results *results, int64_t run)
{
    struct bench *bench = &latency->bench;
    struct workers workers;
    uint32_t *sorted;
    int code = bench_locate(bench, &latency->ping);
    if (code != CTL_OK)
        return code;
    const struct bench_placement *placement = &bench->placement;
    bool is_local = placement->replicas <= 1 && placement->leaders[run] == placement->local_broker;
    int divisor = is_local ? 1 : REMOTE_SLOWDOWN;
    latency->warm_rounds = WARM_ROUNDS / divisor;
    if (bench->count == 0)
        bench->count = ROUNDS / divisor;
    struct workers_options workers_options = {.count = 2,
        .cpus = bench_cpus(bench, 2),
        .samples_max = (size_t)bench->count,
        .run_worker = run_worker,
        .context = latency};
    code = bench_run(bench, &workers, &workers_options);
    if (code == CTL_OK) {
        size_t count = workers_sort_samples(&workers, 0, &sorted);
        results->p50[run] = bench_percentile(sorted, count, 0.5);
        results->p99[run] = bench_percentile(sorted, count, 0.99);
        results->p999[run] = bench_percentile(sorted, count, 0.999);
        bench_count_run(bench, &workers);
    }
    workers_fini(&workers);
    return code;
}

static int
measure_on_topics(struct latency *latency, struct results *results, int64_t run)
{
    struct bench *bench = &latency->bench;
    const char *user_topic = bench->topic;
    int code = bench_topic_open(bench, "ping", &latency->ping);
    bench->topic = NULL; /* the return path always uses a temporary topic */
    if (code == CTL_OK) {
        code = bench_topic_open(bench, "pong", &latency->pong);
        if (code == CTL_OK)
            code = measure(latency, results, run);
        bench_topic_close(bench, &latency->pong);
    }
    bench->topic = user_topic;
    bench_topic_close(bench, &latency->ping);
    return code;
}

static void
print_results(struct bench *bench, struct results *results)
{
    struct out *out = bench->ctl->out;
    size_t runs = (size_t)bench->runs;
    out_object(out, NULL);
    out_text(out, "bench", "latency");
    out_integer(out, "size", bench->size);
    out_integer(out, "batch", bench->batch);
    if (!bench->baseline_only) {
        out_integer(out, "p50_ns", (int64_t)bench_median(results->p50, runs));
        out_integer(out, "p99_ns", (int64_t)bench_median(results->p99, runs));
        out_integer(out, "p999_ns", (int64_t)bench_median(results->p999, runs));
    }
    out_integer(out, "floor_p50_ns", (int64_t)bench_median(results->baseline, runs));
    bench_print_placement(bench);
    out_end(out);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    static struct results results;
    struct latency latency = {.bench = {.ctl = ctl, .size = 32, .batch = 1, .runs = 5}};
    struct bench *bench = &latency.bench;
    int code = bench_parse(bench, opts);
    if (code < 0)
        return opts->exit_code;
    for (int64_t i = 0; i < bench->runs && code == CTL_OK; i++) {
        code = bench_baseline_cache_line(bench, &results.baseline[i]);
        if (code == CTL_OK && !bench->baseline_only)
            code = measure_on_topics(&latency, &results, i);
    }
    if (code == CTL_OK)
        print_results(bench, &results);
    bench_fini(bench);
    return code;
}

const struct command command_bench_latency = {
    .group = "bench",
    .name = "latency",
    .arguments = "",
    .text = "Measure the round trip of a record between two busy-polling processes, compared with "
            "that of a cache line.",
    .options = options,
    .examples = examples,
    .run = run,
};
