/* SPDX-License-Identifier: Apache-2.0
 * `bench throughput`: the rate of records through one partition.
 */
#include "base/clock.h"
#include "base/err.h"
#include "busctl/bench/bench.h"

#include <stdlib.h>
#include <string.h>

enum {
    POLL_RECORDS_MAX = 1000,
    WAIT_MS = 20,              /* poll timeout for readers that share a CPU */
    HEADER_BYTES = 61,         /* of a batch */
    RECORD_OVERHEAD_BYTES = 24 /* upper bound for a record's lengths and deltas */
};

static const int64_t default_bytes = INT64_C(1) << 28; /* value bytes per run */
static const int64_t default_count_max = 10000000;

struct throughput {
    struct bench bench; /* must be first: the workers' context */
    struct bench_topic topic;
};

static const struct opt_def options[] = {
    {'s', "size", "BYTES", "value size; default: 100", OPT_NOTHING},
    {'b', "batch", "N", "records per batch; default: 1000, or as many as fit in 1 MiB",
        OPT_NOTHING},
    {'n', "count", "N", "records per run; default: 256 MiB worth, at most 10000000", OPT_NOTHING},
    {'t', "seconds", "N", "run for N seconds instead of a fixed count", OPT_NOTHING},
    {'P', "producers", "N", "number of producer processes; default: 1", OPT_NOTHING},
    {'R', "readers", "N",
        "number of consumer processes, each reading every record; may be 0; default: 1",
        OPT_NOTHING},
    {BENCH_ACKS, "acks", "1|all", "when a record is acknowledged; default: 1", OPT_NOTHING},
    {'r', "replication-factor", "N", "replicas of the temporary topic; default: 1", OPT_NOTHING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs; default: 5", OPT_NOTHING},
    {BENCH_PIN, "pin", "none|CPU,CPU",
        "pin the producers, then the readers, to these CPUs; default: one CPU each, if there are "
        "enough",
        OPT_NOTHING},
    {'T', "topic", "TOPIC", "use an existing topic instead of a temporary one", OPT_TOPIC},
    {'c', "config", "NAME=VALUE", "set a setting of the temporary topic", OPT_TOPIC_SETTING},
    {BENCH_BASELINE_ONLY, "floor-only", NULL,
        "measure only the hardware baseline; busd is not needed", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 bench throughput",
    "$0 bench throughput --size 1k --json",
    "$0 bench throughput --batch 1 --producers 2",
    "$0 bench throughput -r 3 --acks all --size 1k",
    "$0 bench throughput --readers 4 -c storage.type=memory",
    NULL,
};

/** Allocates the messages of one batch; their values lie in `*block`. */
static struct bus_message *
make_messages(const struct bench *bench, char **block)
{
    struct bus_message *messages = calloc((size_t)bench->batch, sizeof *messages);
    *block = calloc((size_t)bench->batch, (size_t)bench->size);
    for (int64_t i = 0; messages && *block && i < bench->batch; i++)
        messages[i] = (struct bus_message){.timestamp_ms = BUS_TIME_NOW,
            .value = *block + i * bench->size,
            .value_size = (size_t)bench->size};
    return *block ? messages : NULL;
}

static int
send_batch(struct bench_worker *worker, struct bench_client *client,
    const struct bus_message *messages, int64_t count)
{
    for (int64_t sent = 0; sent < count;) {
        int rc = bus_send_many(client->topic, messages + sent, (int)(count - sent));
        if (rc < 0)
            return worker_fail(worker, "send");
        sent += rc;
    }
    worker->report->records += count;
    return 0;
}

static int
send_all(
    struct bench_worker *worker, struct bench_client *client, const struct bus_message *messages)
{
    const struct bench *bench = worker->context;
    int64_t records_per_producer = bench->count / bench->producers;
    int64_t stop_ns = worker->report->start_ns + bench->seconds * 1000000000;
    int rc = 0;
    while (rc == 0 && !worker_should_stop(worker)) {
        int64_t left = bench->count ? records_per_producer - worker->report->records : bench->batch;
        if (left <= 0 || (!bench->count && clock_mono_ns() >= stop_ns))
            break;
        bool first = worker->report->records == 0;
        rc = send_batch(worker, client, messages, left < bench->batch ? left : bench->batch);
        /* Pin only now, so that threads started by the first batch do not inherit our CPU. */
        if (first)
            worker_pin(worker);
    }
    if (rc == 0 && bus_flush(client->producer, -1) < 0)
        rc = worker_fail(worker, "flush");
    return rc;
}

static int
produce(struct bench_worker *worker)
{
    const struct throughput *throughput = worker->context;
    const struct bench *bench = &throughput->bench;
    struct bench_producer_options producer_options = {.topic = throughput->topic.name,
        .acks = bench->acks,
        .batch_bytes = HEADER_BYTES + bench->batch * (bench->size + RECORD_OVERHEAD_BYTES)};
    struct bench_client client;
    char *block = NULL;
    struct bus_message *messages = make_messages(bench, &block);
    int rc = messages ? bench_client_open(&client, worker, &producer_options, NULL) : -1;
    if (rc == 0 && !worker_wait_for_start(worker))
        rc = -1;
    if (rc == 0) {
        worker->report->start_ns = clock_mono_ns();
        rc = send_all(worker, &client, messages);
        worker->report->end_ns = clock_mono_ns();
    }
    atomic_fetch_add(&worker->shared->sent, worker->report->records);
    /* Release: pairs with the acquire in has_read_all(), and publishes our part of `sent`. */
    atomic_fetch_add_explicit(&worker->shared->finished, 1, memory_order_release);
    if (messages)
        bench_client_close(&client);
    free(messages);
    free(block);
    return rc;
}

/** Returns true if all producers have finished and this reader has seen every record. */
static bool
has_read_all(const struct bench_worker *worker)
{
    const struct bench *bench = worker->context;
    /* Acquire: pairs with the release in produce(). */
    return atomic_load_explicit(&worker->shared->finished, memory_order_acquire) ==
               (int)bench->producers &&
           atomic_load(&worker->shared->sent) <= worker->report->records;
}

static int
read_all(struct bench_worker *worker, struct bench_client *client)
{
    static struct bus_record records[POLL_RECORDS_MAX];
    const struct bench *bench = worker->context;
    bool spin = bench_may_spin(bench, (int)(bench->producers + bench->readers));
    int64_t next = -1;
    uint64_t sum = 0;
    while (!has_read_all(worker)) {
        int got = bus_poll(client->consumer, records, POLL_RECORDS_MAX, spin ? 0 : WAIT_MS);
        if (got < 0)
            return worker_fail(worker, "poll");
        if (got == 0 && worker_should_stop(worker))
            return -1;
        if (got > 0 && next < 0)
            worker_pin(worker);
        for (int i = 0; i < got; i++) {
            if (next >= 0 && records[i].offset != next) {
                err_set(BUS_ERR_CORRUPT_MESSAGE, "received offset %lld, expected %lld",
                    (long long)records[i].offset, (long long)next);
                return worker_fail(worker, "poll");
            }
            next = records[i].offset + 1;
            sum += *(const uint8_t *)records[i].value;
        }
        worker->report->records += got;
        if (got > 0)
            worker->report->end_ns = clock_mono_ns();
    }
    __asm__ volatile("" : : "r"(sum)); /* keeps the compiler from dropping the reads */
    return 0;
}

static int
run_worker(struct bench_worker *worker)
{
    const struct throughput *throughput = worker->context;
    struct bench_client client;
    if (worker->index < throughput->bench.producers)
        return produce(worker);
    int rc = bench_client_open(&client, worker, NULL, throughput->topic.name);
    if (rc == 0 && !worker_wait_for_start(worker))
        rc = -1;
    if (rc == 0)
        rc = read_all(worker, &client);
    bench_client_close(&client);
    return rc;
}

struct results {
    double rate[BENCH_RUNS_MAX], baseline[BENCH_RUNS_MAX];
};

static void
evaluate(const struct bench *bench, const struct workers *workers, double *rate)
{
    int64_t start = INT64_MAX, end = 0, records = 0;
    for (int i = 0; i < workers->count; i++) {
        const struct worker_report *report = &workers->shared->reports[i];
        if ((i >= bench->producers || bench->readers == 0) && report->end_ns > end)
            end = report->end_ns;
        if (i >= bench->producers)
            continue;
        records += report->records;
        if (report->start_ns < start)
            start = report->start_ns;
    }
    *rate = end > start ? (double)records * 1e9 / (double)(end - start) : 0;
}

static int
measure(struct throughput *throughput, double *rate)
{
    struct bench *bench = &throughput->bench;
    struct workers workers = {0};
    int count = (int)(bench->producers + bench->readers);
    struct workers_options workers_options = {
        .count = count, .run_worker = run_worker, .context = throughput};
    bench_prefault(
        bench->count ? bench->count * (bench->size + RECORD_OVERHEAD_BYTES) : default_bytes);
    int code = bench_topic_open(bench, "throughput", &throughput->topic);
    if (code != CTL_OK)
        return code;
    code = bench_locate(bench, &throughput->topic);
    workers_options.cpus = bench_cpus(bench, count);
    if (code == CTL_OK)
        code = bench_run(bench, &workers, &workers_options);
    if (code == CTL_OK) {
        evaluate(bench, &workers, rate);
        bench_count_run(bench, &workers);
    }
    workers_fini(&workers);
    bench_topic_close(bench, &throughput->topic);
    return code;
}

static void
print_results(struct bench *bench, struct results *results)
{
    struct out *out = bench->ctl->out;
    size_t runs = (size_t)bench->runs;
    double rate = bench_median(results->rate, runs);
    out_object(out, NULL);
    out_text(out, "bench", "throughput");
    out_integer(out, "size", bench->size);
    out_integer(out, "batch", bench->batch);
    if (!bench->baseline_only) {
        out_integer(out, "msgs_per_s", (int64_t)rate);
        out_integer(out, "bytes_per_s", (int64_t)(rate * (double)bench->size));
    }
    out_integer(out, "floor_bytes_per_s", (int64_t)bench_median(results->baseline, runs));
    bench_print_placement(bench);
    out_end(out);
}

/** Fills in the defaults that depend on other options. */
static void
apply_defaults(struct bench *bench)
{
    if (bench->batch == 0) {
        int64_t fits = ((1 << 20) - HEADER_BYTES) / (bench->size + RECORD_OVERHEAD_BYTES);
        bench->batch = fits < 1 ? 1 : fits < 1000 ? fits : 1000;
    }
    if (bench->count == 0 && bench->seconds == 0) {
        bench->count = default_bytes / bench->size;
        if (bench->count > default_count_max)
            bench->count = default_count_max;
    }
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    static struct results results;
    struct throughput throughput = {
        .bench = {.ctl = ctl, .size = 100, .producers = 1, .readers = 1, .runs = 5, .acks = "1"}};
    struct bench *bench = &throughput.bench;
    int code = bench_parse(bench, opts);
    if (code < 0)
        return opts->exit_code;
    apply_defaults(bench);
    for (int64_t i = 0; i < bench->runs && code == CTL_OK; i++) {
        code = bench_baseline_memcpy(
            bench, (size_t)(bench->batch * bench->size), &results.baseline[i]);
        if (code == CTL_OK && !bench->baseline_only)
            code = measure(&throughput, &results.rate[i]);
    }
    if (code == CTL_OK)
        print_results(bench, &results);
    bench_fini(bench);
    return code;
}

const struct command command_bench_throughput = {
    .group = "bench",
    .name = "throughput",
    .arguments = "",
    .text = "Measure end-to-end throughput through one partition, compared with memcpy() of the "
            "same data.",
    .options = options,
    .examples = examples,
    .run = run,
};
