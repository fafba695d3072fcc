/* SPDX-License-Identifier: Apache-2.0
 * `bench queue`: the latency and the rates of one worker of a share group, and how soon it gets the
 * job of another one that is killed.
 */
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "busctl/bench/bench.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    JOBS = 20000,
    BATCH_JOBS = 1000,
    BATCHED_FACTOR = 50,  /* times as many jobs are taken in batches */
    LATENCY_DIVISOR = 10, /* of the jobs, to those that a sleeping worker gets */
    KILLS_MAX = 10,
    PAUSE_NS = 300000, /* in which the worker falls asleep */
    WAIT_MS = 100,
    TIMEOUT_MS = 60000,
};

enum phase { LATENCY, SINGLY, BATCHED, KILL, PHASES };

struct queue_bench {
    struct bench bench;       /* must be first: the workers' context */
    struct bench_topic topic; /* the group has the same name */
    enum phase phase;
    double results[PHASES][BENCH_RUNS_MAX]; /* the median in ns, or jobs per second */
    double latency_p99[BENCH_RUNS_MAX];
};

/** A process of the benchmark. */
struct queue_client {
    struct bench_worker *worker;
    const struct queue_bench *self;
    struct bench_client client;
    char *value;
    struct bus_record jobs[BATCH_JOBS];
    int unanswered; /* of `jobs` */
};

static const struct opt_def options[] = {
    {'s', "size", "BYTES", "value size; default: 32", OPT_NOTHING},
    {'n', "count", "N", "jobs that a run takes singly; default: 20000", OPT_NOTHING},
    {'m', "memory", "SIZE", "use a memory topic of this size, which must hold 50 times N jobs",
        OPT_NOTHING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs; default: 5", OPT_NOTHING},
    BENCH_TIME_LIMIT_OPTION,
    {0},
};

static const char *const examples[] = {
    "$0 bench queue",
    "$0 bench queue --size 1k --count 2000 --json",
    NULL,
};

static int
subscribe(struct bench_client *client, const char *name)
{
    struct bus_config *config = bus_config_new();
    int rc = config ? bus_config_set(config, "group.id", name) : -BUS_ERR_NO_MEMORY;
    if (rc == 0)
        rc = bus_consumer_open(client->bus, config, &client->consumer);
    bus_config_free(&config);
    return rc < 0 ? rc : bus_subscribe_shared(client->consumer, &name, 1);
}

/** Sends `count` jobs, which begin with the time, in batches of `batch`. */
static int
send_jobs(struct queue_client *c, int64_t count, int batch)
{
    static struct bus_message messages[BATCH_JOBS];
    for (int i = 0; i < batch; i++)
        messages[i] =
            (struct bus_message){.value = c->value, .value_size = (size_t)c->self->bench.size};

    int rc = 0;
    for (; rc >= 0 && count > 0; count -= rc) {
        memcpy(c->value, &(int64_t){clock_mono_ns()}, sizeof(int64_t));
        rc = bus_send_many(c->client.topic, messages, (int)min_i64(batch, count));
    }
    return rc < 0 ? rc : bus_flush(c->client.producer, TIMEOUT_MS);
}

/** Accepts the jobs of the last poll. */
static int
accept_jobs(struct queue_client *c)
{
    int rc = 0;
    for (int i = 0; rc == 0 && i < c->unanswered; i++)
        rc = bus_ack(c->client.consumer, &c->jobs[i], BUS_ACCEPT);
    c->unanswered = 0;
    return rc;
}

/** Takes `count` jobs, at most `batch` at a time. Those of the last poll remain unanswered. */
static int
take_jobs(struct queue_client *c, int64_t count, int batch)
{
    while (count > 0) {
        int rc = accept_jobs(c);
        if (rc == 0)
            rc = bus_poll(c->client.consumer, c->jobs, (int)min_i64(batch, count), WAIT_MS);
        if (rc < 0)
            return rc;

        c->unanswered = rc;
        count -= rc;
    }
    return 0;
}

/** Accepts the jobs of the last poll, and waits until all acceptances are stored. */
static int
finish_jobs(struct queue_client *c)
{
    int rc = accept_jobs(c);
    return rc < 0 ? rc : bus_commit_sync(c->client.consumer, -1);
}

/** Process 0 sends a job whenever process 1 has received the last one, and sleeps again. */
static int
measure_latency(struct queue_client *c)
{
    struct bench_worker *worker = c->worker;
    _Atomic int64_t *received = &worker->shared->reports[1].read; /* relaxed: it is only a count */
    int rc = 0;

    for (int64_t i = 0; rc == 0 && i <= c->self->bench.count / LATENCY_DIVISOR; i++) {
        if (worker->index == 0) {
            do
                nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
            while (atomic_load_explicit(received, memory_order_relaxed) < i);
            rc = send_jobs(c, 1, 1);
        } else if ((rc = take_jobs(c, 1, 1)) == 0) {
            int64_t sent_ns;
            memcpy(&sent_ns, c->jobs->value, sizeof sent_ns);
            worker_add_sample(worker, clock_mono_ns() - sent_ns);
            atomic_store_explicit(received, i + 1, memory_order_relaxed);
        }
    }
    return rc < 0 ? rc : accept_jobs(c);
}

/** The time includes the confirmation of the last job, but not the opening of the session. */
static int
measure_rate(struct queue_client *c, int64_t count, int batch)
{
    struct worker_report *report = c->worker->report;
    /* One extra job opens the session before the clock starts. */
    int rc = send_jobs(c, count + 1, batch);
    if (rc == 0)
        rc = take_jobs(c, 1, 1);

    report->records = count;
    report->start_ns = clock_mono_ns();
    if (rc == 0)
        rc = take_jobs(c, count, batch);
    if (rc == 0)
        rc = finish_jobs(c);
    report->end_ns = clock_mono_ns();
    return rc;
}

/** Takes a job and stops, so that the parent can kill it. */
static _Noreturn void
run_victim(struct queue_client *c)
{
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (bench_client_connect(&c->client, c->self->bench.ctl->socket) == 0 &&
        subscribe(&c->client, c->self->topic.name) == 0 && take_jobs(c, 1, 1) == 0)
        raise(SIGSTOP);
    worker_fail(c->worker, "the worker to be killed");
    _exit(1);
}

/* Measures the time from killing a worker that holds a job until this process gets that job. */
static int
measure_kill(struct queue_client *c)
{
    int status, rc = send_jobs(c, 1, 1);
    if (rc < 0)
        return rc;

    pid_t pid = fork();
    if (pid == 0)
        run_victim(c);
    if (pid < 0 || waitpid(pid, &status, WUNTRACED) < 0)
        return err_sys(errno, "cannot run a second worker");
    if (!WIFSTOPPED(status))
        return err_set(BUS_ERR_SYSTEM, "the second worker has ended early");

    rc = bus_poll(c->client.consumer, c->jobs, 1, 1); /* it now waits at the leader */
    int64_t start_ns = clock_mono_ns();
    kill(pid, SIGKILL);
    if (rc == 0)
        rc = take_jobs(c, 1, 1);
    worker_add_sample(c->worker, clock_mono_ns() - start_ns);

    waitpid(pid, NULL, 0);
    return rc < 0 ? rc : finish_jobs(c);
}

static int
run_phase(struct queue_client *c)
{
    int64_t count = c->self->bench.count;
    if (c->self->phase == LATENCY)
        return measure_latency(c);
    if (c->self->phase == SINGLY)
        return measure_rate(c, count, 1);
    if (c->self->phase == BATCHED)
        return measure_rate(c, count * BATCHED_FACTOR, BATCH_JOBS);

    int rc = measure_rate(c, 0, 1); /* opens the session */

    /* With a retry backoff, the result would only show that setting. */
    const struct bus_setting no_backoff = {"share.retry.backoff.ms", "0"};
    if (rc == 0)
        rc = bus_group_settings_alter(c->client.bus, c->self->topic.name, &no_backoff, 1);

    for (int64_t i = 0; rc == 0 && i < min_i64(count, KILLS_MAX); i++)
        rc = measure_kill(c);
    return rc;
}

static int
run_worker(struct bench_worker *worker)
{
    static struct queue_client c;
    c.worker = worker;
    c.self = worker->context;
    const struct bench_producer_options producer = {.topic = c.self->topic.name, .acks = "1"};
    /* The latency is measured between two workers, of which the first only sends. If it joined the
     * group, it could be given jobs too. */
    bool only_sends = c.self->phase == LATENCY && worker->index == 0;

    int rc = bench_client_open(&c.client, worker, &producer, NULL);
    if (rc == 0 && !(c.value = calloc(1, (size_t)c.self->bench.size)))
        rc = err_no_memory();
    if (rc == 0 && !only_sends)
        rc = subscribe(&c.client, c.self->topic.name);

    if (rc == 0 && worker_wait_for_start(worker))
        rc = run_phase(&c);
    if (rc == 0 && !only_sends)
        rc = bus_commit_sync(c.client.consumer, -1);
    if (rc < 0)
        worker_fail(worker, c.self->topic.name);

    bench_client_close(&c.client);
    free(c.value);
    return rc;
}

static int
run_once(struct bench *bench, int64_t run)
{
    struct queue_bench *self = (struct queue_bench *)bench;
    int code = CTL_OK;
    for (self->phase = LATENCY; self->phase < PHASES && code == CTL_OK; self->phase++) {
        const struct workers_options workers_options = {.count = self->phase == LATENCY ? 2 : 1,
            .samples_max = (size_t)bench->count,
            .run_worker = run_worker,
            .context = self};
        struct workers workers;
        uint32_t *sorted;

        code = bench_run(bench, &workers, &workers_options);
        if (code == CTL_OK) {
            const struct worker_report *report = workers.shared->reports;
            size_t count = workers_sort_samples(&workers, 0, &sorted);
            /* The phases that measure a time collect samples. The others measure a rate. */
            self->results[self->phase][run] =
                count > 0
                    ? bench_percentile(sorted, count, 0.5)
                    : (double)report->records * 1e9 / (double)(report->end_ns - report->start_ns);
            if (self->phase == LATENCY)
                self->latency_p99[run] = bench_percentile(sorted, count, 0.99);
        }
        workers_fini(&workers);
    }
    return code;
}

static void
print_results(struct queue_bench *self)
{
    struct out *out = self->bench.ctl->out;
    size_t runs = (size_t)self->bench.runs;

    out_object(out, NULL);
    out_text(out, "bench", "queue");
    out_integer(out, "size", self->bench.size);
    out_integer(out, "sleeping_p50_ns", (int64_t)bench_median(self->results[LATENCY], runs));
    out_integer(out, "sleeping_p99_ns", (int64_t)bench_median(self->latency_p99, runs));
    out_integer(out, "single_jobs_per_s", (int64_t)bench_median(self->results[SINGLY], runs));
    out_integer(out, "batch", BATCH_JOBS);
    out_integer(out, "batched_jobs_per_s", (int64_t)bench_median(self->results[BATCHED], runs));
    out_integer(out, "redelivery_p50_ns", (int64_t)bench_median(self->results[KILL], runs));
    out_end(out);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct queue_bench self = {.bench = {.ctl = ctl, .size = 32, .partitions = 1, .runs = 5}};
    struct bench *bench = &self.bench;

    int code = bench_parse(bench, opts);
    if (bench->count == 0)
        bench->count = JOBS;
    if (code == CTL_OK && bench->count > INT32_MAX)
        code = ctl_usage(ctl, "invalid --count: expected at most %d", INT32_MAX);

    if (code == CTL_OK)
        code = bench_topic_open(bench, "jobs", &self.topic);
    if (code == CTL_OK)
        code = bench_repeat(bench, run_once, &bench->runs);
    if (code == CTL_OK)
        print_results(&self);

    bench_delete_group(bench, &self.topic);
    bench_topic_close(bench, &self.topic);
    bench_fini(bench);
    return code;
}

const struct command command_bench_queue = {
    .group = "bench",
    .name = "queue",
    .arguments = "",
    .text =
        "Measure how soon a worker gets a job, how many it accepts, and how soon it gets that of "
        "a killed worker.",
    .options = options,
    .examples = examples,
    .run = run,
};
