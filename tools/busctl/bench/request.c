/* SPDX-License-Identifier: Apache-2.0
 * `bench request`: the time of bus_request() to one server in another process, and the rate of
 * all callers together. The server is worker 0.
 */
#include "base/clock.h"
#include "base/math.h"
#include "busctl/bench/bench.h"

#include <stdlib.h>
#include <unistd.h>

enum {
    ROUNDS = 200000,
    ROUNDS_MAX = 50000000, /* in a run that only time limits: each takes a sample */
    WARM_ROUNDS = 40000,   /* enough for the topics to wrap, after which they have no page faults */
    PIN_ROUND = 100,       /* threads that have started by then do not inherit the CPU */
    TIMEOUT_MS = 60000,
    WAIT_MS = 100,
};

enum wait_mode { SLEEPING, SPINNING, WAIT_MODES };

struct request_bench {
    struct bench bench; /* must be first: the workers' context */
    struct bench_topic requests, replies;
    enum wait_mode mode;
    double requests_per_s[BENCH_RUNS_MAX]; /* of sleeping callers */
    double p50[WAIT_MODES][BENCH_RUNS_MAX], p99[WAIT_MODES][BENCH_RUNS_MAX];
};

static const struct opt_def options[] = {
    {'s', "size", "BYTES", "size of a request and of a reply; default: 32", OPT_NOTHING},
    {BENCH_CALLERS, "callers", "N", "processes that send requests; default: 1", OPT_NOTHING},
    {'n', "count", "N", "requests per run, of all callers; default: 200000", OPT_NOTHING},
    {'t', "seconds", "N", "end a run after N seconds; default: 2, or never with -n", OPT_NOTHING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs; default: 5", OPT_NOTHING},
    BENCH_TIME_LIMIT_OPTION,
    {BENCH_PIN, "pin", "none|CPU,CPU",
        "pin the processes to these CPUs; default: one CPU each, if there are enough", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 bench request",
    "$0 bench request --callers 64",
    "$0 bench request --size 1k --json",
    NULL,
};

/** Echoes the requests, until each caller has sent one without a value. */
static int
serve(struct bench_worker *worker, struct bus_consumer *consumer, struct bus_responder *responder)
{
    const struct bench *bench = worker->context;
    for (int64_t round = 0, callers = bench->callers; callers > 0 && !worker_should_stop(worker);) {
        struct bus_record request;
        int rc = bus_poll(consumer, &request, 1, WAIT_MS);
        if (rc > 0 && ++round == PIN_ROUND)
            worker_pin(worker);

        if (rc > 0)
            rc = bus_reply(responder, &request,
                &(struct bus_message){.value = request.value, .value_size = request.value_size});
        else if (rc == 0)
            continue;
        if (rc < 0)
            return rc;
        callers -= !request.value;
    }
    return 0;
}

static int
run_server(
    struct bench_worker *worker, struct bench_client *client, const struct bus_config *config)
{
    const struct request_bench *self = worker->context;
    const struct bus_assignment first = {.topic = self->requests.name, .offset = BUS_OFFSET_END};
    struct bus_responder *responder;

    int rc = bus_responder_open(client->bus, self->requests.name, config, &responder);
    if (rc == 0)
        rc = bus_consumer_open(client->bus, config, &client->consumer);
    if (rc == 0)
        rc = bus_assign(client->consumer, &first, 1);

    if (rc == 0 && worker_wait_for_start(worker))
        rc = serve(worker, client->consumer, responder);
    if (rc < 0)
        worker_fail(worker, "server");
    bus_responder_close(&responder, TIMEOUT_MS);
    return rc;
}

/** Returns each caller's part of `count` requests, which is at least one. */
static int64_t
count_per_caller(const struct bench *bench, int64_t count)
{
    return max_i64(count / bench->callers, 1);
}

/** Sends the requests of the warm-up, and then those that count. */
static int
send_requests(struct bench_worker *worker, struct bus_requester *requester, const char *value)
{
    const struct bench *bench = worker->context;
    const struct bus_message last = {.has_partition = true};
    const struct bus_message request = {
        .has_partition = true, .value = value, .value_size = (size_t)bench->size};
    struct bus_record reply;
    int64_t round = 0, before = clock_mono_ns();

    for (int is_warm = 0; is_warm <= 1; is_warm++) {
        int64_t count = is_warm ? bench->count : min_i64(bench->count, WARM_ROUNDS);
        int64_t end = round + count_per_caller(bench, count);
        worker->report->start_ns = before;
        for (int64_t end_ns = bench_end_ns(bench, before); round < end && before < end_ns;) {
            if (++round == PIN_ROUND)
                worker_pin(worker);
            int rc = bus_request(requester, &request, &reply, TIMEOUT_MS);
            if (rc < 0)
                return rc;

            int64_t now = clock_mono_ns();
            if (is_warm)
                worker_add_sample(worker, now - before);
            before = now;
        }
    }

    worker->report->end_ns = before;

    /* A request without a value is the last of this caller. */
    return bus_request(requester, &last, &reply, TIMEOUT_MS);
}

static int
run_client(
    struct bench_worker *worker, struct bench_client *client, const struct bus_config *config)
{
    const struct request_bench *self = worker->context;
    struct bus_requester *requester = NULL;
    char *value = calloc(1, (size_t)self->bench.size);
    int rc = value ? bus_requester_open(client->bus, self->requests.name, config, &requester) : -1;
    if (rc == 0 && worker_wait_for_start(worker))
        rc = send_requests(worker, requester, value);
    if (rc < 0)
        worker_fail(worker, "request");

    bus_requester_close(&requester);
    free(value);
    return rc;
}

static int
run_worker(struct bench_worker *worker)
{
    const struct request_bench *self = worker->context;
    struct bench_client client = {.report = worker->report};
    struct bus_config *config = bus_config_new();
    const char *spin_us = self->mode == SPINNING ? "1000" : "0";
    int rc = config ? bus_config_set(config, "spin.us", spin_us) : -1;
    if (rc == 0)
        rc = bench_client_connect(&client, self->bench.ctl->socket);

    if (rc < 0)
        worker_fail(worker, "connect");
    else
        rc = (worker->index == 0 ? run_server : run_client)(worker, &client, config);

    bench_client_close(&client);
    bus_config_free(&config);
    return rc;
}

/** Returns the number of wait modes that the CPUs allow. */
static int
count_modes(const struct bench *bench)
{
    return bench_may_spin(bench, (int)bench->callers + 1) ? WAIT_MODES : SPINNING;
}

/** Returns the requests per second of all callers together. */
static double
measure_rate(const struct workers *workers)
{
    int64_t start_ns = INT64_MAX, end_ns = 0;
    size_t requests = 0;
    for (int i = 1; i < workers->count; i++) {
        const struct worker_report *report = &workers->shared->reports[i];
        start_ns = min_i64(start_ns, report->start_ns);
        end_ns = max_i64(end_ns, report->end_ns);
        requests += report->samples;
    }
    return (double)requests * 1e9 / (double)max_i64(end_ns - start_ns, 1);
}

static int
run_once(struct bench *bench, int64_t run)
{
    struct request_bench *self = (struct request_bench *)bench;
    int processes = (int)bench->callers + 1;
    const struct workers_options workers_options = {.count = processes,
        .cpus = bench_cpus(bench, processes),
        .samples_max = (size_t)count_per_caller(bench, bench->count),
        .run_worker = run_worker,
        .context = self};

    int code = CTL_OK;
    for (int mode = 0; mode < count_modes(bench) && code == CTL_OK; mode++) {
        struct workers workers;
        uint32_t *sorted;
        self->mode = (enum wait_mode)mode;
        code = bench_run(bench, &workers, &workers_options);
        if (code == CTL_OK && mode == SLEEPING)
            self->requests_per_s[run] = measure_rate(&workers);
        if (code == CTL_OK) {
            size_t count = workers_sort_samples(&workers, 1, &sorted);
            self->p50[mode][run] = bench_percentile(sorted, count, 0.5);
            self->p99[mode][run] = bench_percentile(sorted, count, 0.99);
        }
        workers_fini(&workers);
    }
    return code;
}

/** Creates the topics as a server does. */
static int
create_service(struct request_bench *self)
{
    struct bus *bus;
    struct bus_responder *responder;
    long pid = (long)getpid();
    snprintf(self->requests.name, sizeof self->requests.name, "busctl-bench-service-%ld", pid);
    snprintf(
        self->replies.name, sizeof self->replies.name, "busctl-bench-service-%ld.replies", pid);

    int code = ctl_connect_new(self->bench.ctl, &bus);
    if (code != CTL_OK)
        return code;

    int rc = bus_responder_open(bus, self->requests.name, NULL, &responder);
    if (rc < 0)
        code = ctl_fail_bus(self->bench.ctl, rc, self->requests.name);
    self->requests.is_temporary = self->replies.is_temporary = rc == 0;
    bus_responder_close(&responder, 0);
    bus_close(&bus);
    return code;
}

static void
print_results(struct request_bench *self)
{
    static const char *const keys[WAIT_MODES][2] = {
        {"sleeping_p50_ns", "sleeping_p99_ns"}, {"spinning_p50_ns", "spinning_p99_ns"}};
    struct out *out = self->bench.ctl->out;
    size_t runs = (size_t)self->bench.runs;

    out_object(out, NULL);
    out_text(out, "bench", "request");
    out_integer(out, "size", self->bench.size);
    out_integer(out, "callers", self->bench.callers);
    out_integer(out, "requests_per_s", (int64_t)bench_median(self->requests_per_s, runs));
    for (int mode = 0; mode < count_modes(&self->bench); mode++) {
        out_integer(out, keys[mode][0], (int64_t)bench_median(self->p50[mode], runs));
        out_integer(out, keys[mode][1], (int64_t)bench_median(self->p99[mode], runs));
    }
    out_end(out);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct request_bench self = {
        .bench = {.ctl = ctl, .size = 32, .callers = 1, .seconds = 2, .runs = 5}};
    struct bench *bench = &self.bench;
    int code = bench_parse(bench, opts);
    if (bench->count == 0 || bench->count == BENCH_ANY_COUNT)
        bench->count = bench->count == 0 ? ROUNDS : ROUNDS_MAX;

    if (code == CTL_OK)
        code = create_service(&self);
    if (code == CTL_OK)
        code = bench_repeat(bench, run_once, &bench->runs);
    if (code == CTL_OK)
        print_results(&self);

    bench_topic_close(bench, &self.requests);
    bench_topic_close(bench, &self.replies);
    bench_fini(bench);
    return code;
}

const struct command command_bench_request = {
    .group = "bench",
    .name = "request",
    .arguments = "",
    .text = "Measure the requests of one or more callers to a server in another process.",
    .options = options,
    .examples = examples,
    .run = run,
};
