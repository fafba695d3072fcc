/* SPDX-License-Identifier: Apache-2.0
 * `bench transaction`: the time of a commit in a consume-transform-produce loop, and the throughput
 * of a transactional producer next to that of an idempotent one.
 */
#include "base/clock.h"
#include "base/err.h"
#include "busctl/bench/bench.h"

#include <limits.h>
#include <stdlib.h>

enum {
    CHUNK_RECORDS = 1000, /* for one call that sends */
    COMMIT_INTERVAL_MS = 100,
    TIMEOUT_MS = 60000,
    SAMPLES_MAX = 1 << 20,
};

enum phase { COMMITS, TRANSACTIONAL, IDEMPOTENT, PHASES };

struct txn_bench {
    struct bench bench;       /* must be first: the workers' context */
    struct bench_topic input; /* the group and the transactional id have the same name */
    struct bench_topic output;
    char directory[PATH_MAX];
    enum phase phase;
    double results[PHASES][BENCH_RUNS_MAX]; /* the median in microseconds, or records per second */
    double commit_p99[BENCH_RUNS_MAX], flush_p50[BENCH_RUNS_MAX];
};

/** The process of one phase. */
struct txn_client {
    struct bench_worker *worker;
    const struct txn_bench *self;
    struct bench_client source; /* writes the input */
    struct bench_client client; /* reads the input, and writes the output */
    struct bus_message messages[CHUNK_RECORDS];
};

static const struct opt_def options[] = {
    {'s', "size", "BYTES", "value size; default: 100", OPT_NOTHING},
    {'t', "seconds", "N", "duration of each of a run's three parts; default: 1", OPT_NOTHING},
    {'n', "count", "N", "instead, make N commits, and send 1000 times as many records",
        OPT_NOTHING},
    {'r', "replication-factor", "N", "replicas of the temporary topics; default: 1", OPT_NOTHING},
    {'c', "config", "NAME=VALUE", "set a setting of the temporary topics", OPT_TOPIC_SETTING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs; default: 5", OPT_NOTHING},
    BENCH_TIME_LIMIT_OPTION,
    {BENCH_DIRECTORY, "directory", "PATH",
        "directory for the disk baseline; default: busd's data directory", OPT_FILE},
    {0},
};

static const char *const examples[] = {
    "$0 bench transaction",
    "$0 bench transaction -c flush.on.ack=false --json",
    NULL,
};

static int
open_client(struct txn_client *c)
{
    struct bench_client *client = &c->client;
    const char *name = c->self->input.name;
    /* The first two are what transactional.id implies. */
    const struct bus_setting settings[] = {{"direct", "never"}, {"linger.ms", "10"},
        {"transactional.id", c->self->phase == IDEMPOTENT ? "" : name}, {"group.id", name},
        {"isolation.level", "read_committed"}, {"enable.auto.commit", "false"}};

    struct bus_config *config = bus_config_new();
    int rc = config ? bench_client_connect(client, c->self->bench.ctl->socket) : err_no_memory();
    for (size_t i = 0; rc == 0 && i < sizeof settings / sizeof *settings; i++)
        rc = bus_config_set(config, settings[i].name, settings[i].value);
    if (rc == 0)
        rc = bus_producer_open(client->bus, config, &client->producer);
    if (rc == 0)
        rc = bus_consumer_open(client->bus, config, &client->consumer);
    bus_config_free(&config);

    if (rc == 0 && c->self->phase != IDEMPOTENT)
        rc = bus_transaction_init(client->producer, TIMEOUT_MS);
    return rc < 0 ? rc : bus_producer_topic(client->producer, c->self->output.name, &client->topic);
}

static int
send_chunk(const struct txn_client *c, struct bus_topic *topic)
{
    int rc = 0;
    for (int sent = 0; rc >= 0 && sent < CHUNK_RECORDS; sent += rc)
        rc = bus_send_many(topic, c->messages + sent, CHUNK_RECORDS - sent);
    return rc < 0 ? rc : 0;
}

/** Copies one record in a transaction. The sample includes the send. */
static int
copy_record(struct txn_client *c)
{
    struct bench_client *client = &c->client;
    struct bus_record record;
    int rc = bus_poll(client->consumer, &record, 1, TIMEOUT_MS);
    if (rc <= 0)
        return rc < 0 ? rc : err_set(BUS_ERR_TIMED_OUT, "the input has not arrived");

    const struct bus_message copy = {.value = record.value, .value_size = record.value_size};
    int64_t start_ns = clock_mono_ns();
    rc = bus_transaction_begin(client->producer);
    if (rc == 0)
        rc = bus_send_async(client->topic, &copy);
    if (rc == 0)
        rc = bus_transaction_commit(client->producer, client->consumer, TIMEOUT_MS);
    worker_add_sample(c->worker, clock_mono_ns() - start_ns);
    return rc;
}

static int
measure_commits(struct txn_client *c)
{
    const struct bench *bench = &c->self->bench;
    int rc = bus_subscribe(c->client.consumer, (const char *[]){c->self->input.name}, 1);

    int64_t end_ns = bench_end_ns(bench, clock_mono_ns());
    for (int64_t i = 0; rc == 0 && i < bench->count && clock_mono_ns() < end_ns; i++) {
        /* Refill the input between the samples. */
        if (i % CHUNK_RECORDS == 0 && (rc = send_chunk(c, c->source.topic)) == 0)
            rc = bus_flush(c->source.producer, TIMEOUT_MS);
        if (rc == 0)
            rc = copy_record(c);
    }
    return rc;
}

static int
measure_rate(struct txn_client *c)
{
    struct worker_report *report = c->worker->report;
    struct bus_producer *producer = c->client.producer;
    bool commits = c->self->phase == TRANSACTIONAL;
    int64_t left = c->self->bench.count;
    int64_t end_ns = bench_end_ns(&c->self->bench, report->start_ns = clock_mono_ns());
    int rc = 0;

    while (rc == 0 && left > 0 && clock_mono_ns() < end_ns) {
        int64_t commit_ns = clock_mono_ns() + COMMIT_INTERVAL_MS * NS_PER_MS;
        rc = commits ? bus_transaction_begin(producer) : 0;
        for (; rc == 0 && left > 0 && clock_mono_ns() < commit_ns; left--) {
            rc = send_chunk(c, c->client.topic);
            report->records += CHUNK_RECORDS;
        }
        if (rc == 0 && commits)
            rc = bus_transaction_commit(producer, NULL, TIMEOUT_MS);
    }

    if (rc == 0)
        rc = bus_flush(producer, TIMEOUT_MS);
    report->end_ns = clock_mono_ns();
    return rc;
}

static int
run_worker(struct bench_worker *worker)
{
    static struct txn_client c;
    c.worker = worker;
    c.self = worker->context;
    c.client.report = worker->report;

    const struct bench_producer_options source = {.topic = c.self->input.name, .acks = "all"};
    size_t size = (size_t)c.self->bench.size;
    char *value = calloc(1, size);
    for (int i = 0; i < CHUNK_RECORDS; i++)
        c.messages[i] = (struct bus_message){.value = value, .value_size = size};

    int rc = bench_client_open(&c.source, worker, &source, NULL);
    if (rc == 0)
        rc = value ? open_client(&c) : err_no_memory();
    if (rc == 0 && worker_wait_for_start(worker))
        rc = c.self->phase == COMMITS ? measure_commits(&c) : measure_rate(&c);
    if (rc < 0)
        worker_fail(worker, c.self->output.name);

    bench_client_close(&c.source);
    bench_client_close(&c.client);
    free(value);
    return rc;
}

static int
run_phase(struct txn_bench *self, int64_t run)
{
    const struct workers_options workers_options = {
        .count = 1, .samples_max = SAMPLES_MAX, .run_worker = run_worker, .context = self};
    struct workers workers;
    int code = bench_run(&self->bench, &workers, &workers_options);
    if (code == CTL_OK && self->phase == COMMITS) {
        uint32_t *sorted;
        size_t count = workers_sort_samples(&workers, 0, &sorted);
        self->results[COMMITS][run] = bench_percentile(sorted, count, 0.5) / 1e3;
        self->commit_p99[run] = bench_percentile(sorted, count, 0.99) / 1e3;
    } else if (code == CTL_OK) {
        const struct worker_report *report = workers.shared->reports;
        self->results[self->phase][run] =
            (double)report->records * 1e9 / (double)(report->end_ns - report->start_ns);
    }

    workers_fini(&workers);
    return code;
}

/** Each phase has a new topic, so that both producers find the same preallocated space. */
static int
run_once(struct bench *bench, int64_t run)
{
    static const char *const names[PHASES] = {"commits", "transactional", "idempotent"};
    struct txn_bench *self = (struct txn_bench *)bench;
    struct bench_topic outputs[PHASES] = {0};
    struct bench_disk disk = {0};

    int code = CTL_OK;
    for (int i = 0; i < PHASES && code == CTL_OK; i++)
        code = bench_topic_open(bench, names[i], &outputs[i]);

    if (code == CTL_OK)
        code = bench_baseline_disk(bench, self->directory, (size_t)bench->size, &disk);
    self->flush_p50[run] = disk.p50_us;

    for (self->phase = COMMITS; self->phase < PHASES && code == CTL_OK; self->phase++) {
        self->output = outputs[self->phase];
        code = run_phase(self, run);
    }

    for (int i = 0; i < PHASES; i++)
        bench_topic_close(bench, &outputs[i]);
    return code;
}

static void
print_results(struct txn_bench *self)
{
    struct out *out = self->bench.ctl->out;
    size_t runs = (size_t)self->bench.runs;
    double medians[PHASES], flush_us = bench_median(self->flush_p50, runs);
    for (int i = 0; i < PHASES; i++)
        medians[i] = bench_median(self->results[i], runs);

    out_object(out, NULL);
    out_text(out, "bench", "transaction");
    out_integer(out, "size", self->bench.size);
    out_real(out, "commit_p50_us", medians[COMMITS]);
    out_real(out, "commit_p99_us", bench_median(self->commit_p99, runs));
    out_real(out, "floor_fdatasync_p50_us", flush_us);
    out_real(out, "commit_p50_flushes", flush_us > 0 ? medians[COMMITS] / flush_us : 0);
    out_integer(out, "transactional_msgs_per_s", (int64_t)medians[TRANSACTIONAL]);
    out_integer(out, "idempotent_msgs_per_s", (int64_t)medians[IDEMPOTENT]);
    out_real(out, "throughput_percent",
        medians[IDEMPOTENT] > 0 ? 100 * medians[TRANSACTIONAL] / medians[IDEMPOTENT] : 0);
    out_end(out);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct txn_bench self = {
        .bench = {.ctl = ctl, .size = 100, .seconds = 1, .partitions = 1, .runs = 5}};
    struct bench *bench = &self.bench;
    int code = bench_parse(bench, opts);
    if (bench->count == 0)
        bench->count = BENCH_ANY_COUNT;

    if (code == CTL_OK)
        code = bench_find_directory(bench, self.directory, sizeof self.directory);
    if (code == CTL_OK)
        code = bench_topic_open(bench, "input", &self.input);
    if (code == CTL_OK)
        code = bench_repeat(bench, run_once, &bench->runs);
    if (code == CTL_OK)
        print_results(&self);

    bench_delete_group(bench, &self.input);
    bench_topic_close(bench, &self.input);
    bench_fini(bench);
    return code;
}

const struct command command_bench_transaction = {
    .group = "bench",
    .name = "transaction",
    .arguments = "",
    .text = "Measure the commit of a transaction, and the throughput with a commit every 100 ms.",
    .options = options,
    .examples = examples,
    .run = run,
};
