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
    ROUNDS_MAX = 50000000, /* in a run that only time limits: each takes a sample */
    WARM_ROUNDS = 20000,
    PIN_ROUND = 100,           /* threads that have started by then do not inherit the CPU */
    LAST_ROUND = -1,           /* makes the second process exit */
    REMOTE_SLOWDOWN = 100,     /* divides the rounds if the records pass through brokers */
    BATCH_OVERHEAD_BYTES = 68, /* at least, for a batch of one record */
    WAIT_MS = 100,             /* poll timeout when spinning would starve the other side */
};

struct latency {
    struct bench bench; /* must be first: the workers' context */
    struct bench_topic ping;
    struct bench_topic pong;
    int64_t warm_rounds;
    struct bench_latency results[BENCH_RUNS_MAX];
    double baselines[BENCH_RUNS_MAX];
};

static const struct opt_def options[] = {
    {'s', "size", "BYTES", "value size; default: 32", OPT_NOTHING},
    {'n', "count", "N", "round trips per run; default: 200000, or 2000 between brokers",
        OPT_NOTHING},
    {'t', "seconds", "N", "end a run after N seconds; default: 2, or never with -n", OPT_NOTHING},
    {'m', "memory", "SIZE", "use two memory topics of this size, as in 'topic create'",
        OPT_NOTHING},
    {BENCH_EXCLUSIVE, "exclusive", NULL, "use exclusive producers", OPT_NOTHING},
    {'r', "replication-factor", "N", "replicas of the temporary topics; default: 1", OPT_NOTHING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs; default: 5", OPT_NOTHING},
    BENCH_TIME_LIMIT_OPTION,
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
    "$0 bench latency --memory 8m --exclusive",
    "$0 bench latency --floor-only",
    NULL,
};

/** Waits for the next record and checks that it belongs to round `round`. Returns 0, 1 after the
 * last round, or -1. */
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

        int64_t seen = INT64_MIN;
        if (record.value_size >= sizeof seen)
            memcpy(&seen, record.value, sizeof seen);
        if (seen == round || seen == LAST_ROUND)
            return seen == LAST_ROUND;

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
    struct bus_message message = {.has_partition = true,
        .timestamp_ms = BUS_TIME_NOW,
        .value = value,
        .value_size = (size_t)latency->bench.size};
    return bus_send(client->topic, &message, NULL) < 0 ? worker_fail(worker, "send") : 0;
}

/** Returns each record to the first process. */
static int
echo(struct bench_worker *worker, struct bench_client *client, char *value, int wait_ms)
{
    int rc = 0;
    for (int64_t round = 0; rc == 0; round++) {
        if (round == PIN_ROUND)
            worker_pin(worker);
        rc = receive(worker, client, round, wait_ms);
        if (rc == 0)
            rc = send_round(worker, client, value, round);
    }
    return rc < 0 ? rc : 0;
}

/** Performs the round trips of the warm-up, and then those that count. */
static int
run_round_trips(struct bench_worker *worker, struct bench_client *client, char *value, int wait_ms)
{
    const struct latency *latency = worker->context;
    int64_t round = 0, before = clock_mono_ns();

    for (int is_warm = 0; is_warm <= 1; is_warm++) {
        int64_t last = round + (is_warm ? latency->bench.count : latency->warm_rounds);
        int64_t end_ns = bench_end_ns(&latency->bench, before);
        for (; round < last && before < end_ns; round++) {
            if (round == PIN_ROUND)
                worker_pin(worker);
            if (send_round(worker, client, value, round) < 0 ||
                receive(worker, client, round, wait_ms) < 0)
                return -1;

            int64_t now = clock_mono_ns();
            if (is_warm)
                worker_add_sample(worker, now - before);
            before = now;
        }
    }

    return send_round(worker, client, value, LAST_ROUND);
}

static int
run_worker(struct bench_worker *worker)
{
    const struct latency *latency = worker->context;
    const struct bench_topic *to = worker->index == 0 ? &latency->ping : &latency->pong;
    const struct bench_topic *from = worker->index == 0 ? &latency->pong : &latency->ping;
    struct bench_producer_options producer_options = {
        .topic = to->name, .acks = "1", .is_exclusive = latency->bench.is_exclusive};
    struct bench_client client;

    char *value = calloc(1, (size_t)latency->bench.size);
    int rc = value ? bench_client_open(&client, worker, &producer_options, from->name) : -1;
    if (rc == 0 && !worker_wait_for_start(worker))
        rc = -1;

    int wait_ms = bench_may_spin(&latency->bench, 2) ? 0 : WAIT_MS;
    if (rc == 0)
        rc = worker->index == 0 ? run_round_trips(worker, &client, value, wait_ms)
                                : echo(worker, &client, value, wait_ms);

    if (value)
        bench_client_close(&client);
    free(value);
    return rc;
}

static int
measure(struct latency *latency, struct bench_latency *result)
{
    struct bench *bench = &latency->bench;
    struct workers workers;
    uint32_t *sorted;
    int code = bench_locate(bench, &latency->ping);
    if (code != CTL_OK)
        return code;

    /* A round trip through brokers is far slower, so the default run has fewer of them. */
    const struct bench_placement *placement = &bench->placement;
    bool is_local =
        placement->replicas <= 1 && placement->leaders[placement->runs] == placement->local_broker;
    int divisor = is_local ? 1 : REMOTE_SLOWDOWN;
    if (bench->count == 0)
        bench->count = ROUNDS / divisor;
    if (bench->count == BENCH_ANY_COUNT)
        bench->count = ROUNDS_MAX;

    /* A memory topic has no page faults once it has wrapped, so the warm-up includes one pass
     * through it. If no duration limits the warm-up, keep it in proportion to --count. */
    int64_t wrap = bench->memory_bytes / (bench->size + BATCH_OVERHEAD_BYTES);
    latency->warm_rounds = (WARM_ROUNDS + wrap) / divisor;
    if (bench->seconds == 0 && latency->warm_rounds > bench->count + PIN_ROUND)
        latency->warm_rounds = bench->count + PIN_ROUND;

    struct workers_options workers_options = {.count = 2,
        .cpus = bench_cpus(bench, 2),
        .samples_max = (size_t)bench->count,
        .run_worker = run_worker,
        .context = latency};
    code = bench_run(bench, &workers, &workers_options);
    if (code == CTL_OK) {
        size_t count = workers_sort_samples(&workers, 0, &sorted);
        result->p50 = bench_percentile(sorted, count, 0.5);
        result->p99 = bench_percentile(sorted, count, 0.99);
        result->p999 = bench_percentile(sorted, count, 0.999);
        bench_count_run(bench, &workers);
    }

    workers_fini(&workers);
    return code;
}

static int
measure_on_topics(struct latency *latency, struct bench_latency *result)
{
    struct bench *bench = &latency->bench;
    const char *user_topic = bench->topic;
    int code = bench_topic_open(bench, "records", &latency->ping);
    bench->topic = NULL; /* the return path always uses a temporary topic */
    if (code == CTL_OK) {
        code = bench_topic_open(bench, "replies", &latency->pong);
        if (code == CTL_OK)
            code = measure(latency, result);
        bench_topic_close(bench, &latency->pong);
    }

    bench->topic = user_topic;
    bench_topic_close(bench, &latency->ping);
    return code;
}

int
bench_measure_latency(const struct bench *bench, struct bench_latency *result)
{
    struct latency latency = {.bench = *bench};
    return measure_on_topics(&latency, result);
}

static void
print_results(struct latency *latency)
{
    struct bench *bench = &latency->bench;
    struct out *out = bench->ctl->out;
    size_t runs = (size_t)bench->runs;
    double p50[BENCH_RUNS_MAX], p99[BENCH_RUNS_MAX], p999[BENCH_RUNS_MAX];
    for (size_t i = 0; i < runs; i++) {
        p50[i] = latency->results[i].p50;
        p99[i] = latency->results[i].p99;
        p999[i] = latency->results[i].p999;
    }

    out_object(out, NULL);
    out_text(out, "bench", "latency");
    out_integer(out, "size", bench->size);
    out_integer(out, "batch", bench->batch);
    if (!bench->baseline_only) {
        out_integer(out, "p50_ns", (int64_t)bench_median(p50, runs));
        out_integer(out, "p99_ns", (int64_t)bench_median(p99, runs));
        out_integer(out, "p999_ns", (int64_t)bench_median(p999, runs));
    }
    out_integer(out, "floor_p50_ns", (int64_t)bench_median(latency->baselines, runs));
    bench_print_placement(bench);
    out_end(out);
}

static int
run_once(struct bench *bench, int64_t run)
{
    struct latency *latency = (struct latency *)bench;
    int code = bench_baseline_cache_line(bench, &latency->baselines[run]);
    if (code == CTL_OK && !bench->baseline_only)
        code = measure_on_topics(latency, &latency->results[run]);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct latency latency = {
        .bench = {.ctl = ctl, .size = 32, .batch = 1, .seconds = 2, .partitions = 1, .runs = 5}};
    struct bench *bench = &latency.bench;

    int code = bench_parse(bench, opts);
    if (code == CTL_OK)
        code = bench_repeat(bench, run_once, &bench->runs);
    if (code == CTL_OK)
        print_results(&latency);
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
