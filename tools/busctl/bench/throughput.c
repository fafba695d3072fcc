/* SPDX-License-Identifier: Apache-2.0
 * `bench throughput`: the rate of records from producers to readers.
 *
 * Each producer and each reader is a process. After a warm-up, the time runs from the first
 * producer's start until the last reader has seen every record. On a memory topic, the producers
 * stay within a window of the readers, so that the rate counts no overwritten records.
 * See docs/design/tools-and-tests.md.
 */
#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "busctl/bench/bench.h"

#include <sched.h>
#include <stdlib.h>
#include <string.h>

enum {
    POLL_RECORDS_MAX = 1000,
    WAIT_MS = 20,              /* poll timeout for readers that share a CPU */
    CHUNK_RECORDS = 256,       /* between a producer's checks of the clock and the readers */
    HEADER_BYTES = 61,         /* of a batch */
    TRACE_ID_BYTES = 26,       /* the encoded header in make_messages() */
    RECORD_OVERHEAD_BYTES = 24 /* upper bound for a record's lengths and deltas */
};

static const int64_t default_bytes = INT64_C(1) << 28; /* value bytes per run */
static const int64_t default_count_max = 10000000;

struct throughput {
    struct bench bench; /* must be first: the workers' context */
    struct bench_topic topic;
    int64_t warm_records; /* sent by each producer to let a memory topic wrap */
    int64_t window;       /* records that the producers may be ahead of the readers; 0: any */
    int64_t chunk;        /* records that a producer sends without a check; whole batches */
    double rates[BENCH_RUNS_MAX], baselines[BENCH_RUNS_MAX];
};

static const struct opt_def options[] = {
    {'s', "size", "BYTES", "value size; default: 100", OPT_NOTHING},
    {'b', "batch", "N", "records per batch; default: 1000, or as many as fit in 1 MiB",
        OPT_NOTHING},
    {'n', "count", "N", "records per run; default: on disk, 256 MiB worth and at most 10000000",
        OPT_NOTHING},
    {'t', "seconds", "N", "end a run after N seconds; default: 2, or never with -n", OPT_NOTHING},
    {'m', "memory", "SIZE", "use a memory topic with this size per partition, as in 'topic create'",
        OPT_NOTHING},
    {'p', "partitions", "N", "send the batches to N partitions in turn; default: 1", OPT_NOTHING},
    {BENCH_EXCLUSIVE, "exclusive", NULL, "use an exclusive producer", OPT_NOTHING},
    {BENCH_LOAN, "loan", NULL, "write each value in place, through a loan", OPT_NOTHING},
    {'P', "producers", "N", "number of producer processes; default: 1", OPT_NOTHING},
    {'R', "readers", "N",
        "number of consumer processes, each reading every record; may be 0; default: 1",
        OPT_NOTHING},
    {BENCH_ACKS, "acks", "1|all", "when a record is acknowledged; default: 1", OPT_NOTHING},
    {'r', "replication-factor", "N", "replicas of the temporary topic; default: 1", OPT_NOTHING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs; default: 5", OPT_NOTHING},
    BENCH_TIME_LIMIT_OPTION,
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
    "$0 bench throughput --batch 1 --memory 16m --exclusive",
    "$0 bench throughput --size 4m --loan --memory 32m",
    NULL,
};

/** Returns an upper bound for the size of a batch. */
static int64_t
batch_bytes(const struct bench *bench)
{
    int64_t overhead = RECORD_OVERHEAD_BYTES + (bench->has_header ? TRACE_ID_BYTES : 0);
    return HEADER_BYTES + bench->batch * (bench->size + overhead);
}

/** Allocates the messages of one batch; their values lie in `*block`. */
static struct bus_message *
make_messages(const struct bench *bench, char **block)
{
    static const struct bus_header trace_id = {"trace-id", "0123456789abcdef", 16};
    struct bus_message *messages = calloc((size_t)bench->batch, sizeof *messages);
    *block = calloc((size_t)bench->batch, (size_t)bench->size);
    if (!messages || !*block) {
        free(messages);
        return NULL;
    }

    for (int64_t i = 0; i < bench->batch; i++)
        messages[i] = (struct bus_message){.has_partition = true,
            .timestamp_ms = BUS_TIME_NOW,
            .value = *block + i * bench->size,
            .value_size = (size_t)bench->size,
            .headers = &trace_id,
            .header_count = bench->has_header};
    return messages;
}

/** Fills a value in place. A producer that loses its CPU for long has its loan revoked. */
static int
send_loan(struct bus_topic *topic, const struct bus_message *message)
{
    struct bus_message request = *message;
    struct bus_loan loan;
    int rc;
    request.value = NULL;

    do {
        if ((rc = bus_loan_begin(topic, &request, &loan)) < 0)
            return rc;
        memset(loan.value, 1, loan.value_size);
    } while ((rc = bus_loan_commit(&loan, NULL)) == -BUS_ERR_EVICTED);
    return rc;
}

static int
send_batch(struct bus_topic *topic, struct bus_message *messages, int64_t count)
{
    /* The caller advances only the partition of the first message. */
    for (int64_t i = 1; i < count && messages[i].partition != messages[0].partition; i++)
        messages[i].partition = messages[0].partition;

    for (int64_t sent = 0; sent < count;) {
        int rc = bus_send_many(topic, messages + sent, (int)(count - sent));
        if (rc < 0)
            return rc;
        sent += rc;
    }
    return 0;
}

/** Sends `count` records. messages[0] holds the partition of the next batch. */
static int
send_chunk(
    const struct bench *bench, struct bus_topic *topic, struct bus_message *messages, int64_t count)
{
    for (; count > 0; count -= bench->batch) {
        int rc;
        if (bench->uses_loans)
            rc = send_loan(topic, messages);
        else if (bench->batch == 1)
            rc = bus_send_async(topic, messages);
        else
            rc = send_batch(topic, messages, min_i64(count, bench->batch));
        if (rc < 0)
            return rc;

        if (++messages->partition == bench->partitions)
            messages->partition = 0;
    }
    return 0;
}

/**
 * Waits until every reader has seen `records`. Returns the smallest number that one has seen, or -1
 * if a worker has failed.
 */
static int64_t
wait_for_readers(const struct bench_worker *worker, int64_t records)
{
    const struct bench *bench = worker->context;
    int64_t least = INT64_MAX;
    for (int64_t i = bench->producers; i < bench->producers + bench->readers; i++) {
        int64_t read;
        /* Relaxed: the count only delays the producer, and libbus protects the records. */
        while ((read = atomic_load_explicit(
                    &worker->shared->reports[i].read, memory_order_relaxed)) < records) {
            if (worker_should_stop(worker))
                return -1;
            sched_yield();
        }
        least = read < least ? read : least;
    }
    return least;
}

/** Sends `count` records, or fewer if `end_ns` passes. Returns their number, or -1. */
static int64_t
send_records(struct bench_worker *worker, struct bench_client *client, struct bus_message *messages,
    int64_t count, int64_t end_ns)
{
    const struct throughput *throughput = worker->context;
    int64_t sent = 0, read = 0;
    while (sent < count && clock_mono_ns() < end_ns) {
        int64_t chunk = count - sent < throughput->chunk ? count - sent : throughput->chunk;

        /* Add this chunk to the total of all producers, and wait if that would exceed the window.
         * `read` caches the readers' progress. Relaxed: the release of `finished` in produce()
         * publishes the sum. */
        int64_t before =
            atomic_fetch_add_explicit(&worker->shared->sent, chunk, memory_order_relaxed);
        if (throughput->window > 0 && before + chunk - throughput->window > read)
            read = wait_for_readers(worker, before + chunk - throughput->window);
        if (worker_should_stop(worker))
            return -1;

        if (send_chunk(&throughput->bench, client->topic, messages, chunk) < 0)
            return worker_fail(worker, "send");

        /* Pin only now, so that threads started by the first batch do not inherit our CPU. */
        if (sent == 0)
            worker_pin(worker);
        sent += chunk;
    }

    return bus_flush(client->producer, -1) < 0 ? worker_fail(worker, "flush") : sent;
}

static int
send_all(struct bench_worker *worker, struct bench_client *client, struct bus_message *messages)
{
    const struct throughput *throughput = worker->context;
    const struct bench *bench = &throughput->bench;
    struct worker_report *report = worker->report;

    /* The warm-up attaches every partition, however long that takes. */
    int64_t first =
        send_records(worker, client, messages, bench->partitions * bench->batch, INT64_MAX);
    if (first < 0)
        return -1;

    /* Let a memory topic wrap and the readers catch up, before the clock starts. */
    int64_t end_ns = bench_end_ns(bench, clock_mono_ns());
    int64_t warm = send_records(worker, client, messages, throughput->warm_records, end_ns);
    if (warm < 0 || wait_for_readers(worker, first + warm) < 0)
        return -1;

    report->start_ns = clock_mono_ns();
    end_ns = bench_end_ns(bench, report->start_ns);
    report->records =
        send_records(worker, client, messages, bench->count / bench->producers, end_ns);
    report->end_ns = clock_mono_ns();
    return report->records < 0 ? -1 : 0;
}

static void
count_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    int64_t *delivered = context;
    (void)opaque;
    *delivered += delivery->error == 0;
}

static int
produce(struct bench_worker *worker)
{
    const struct throughput *throughput = worker->context;
    const struct bench *bench = &throughput->bench;
    struct bench_producer_options producer_options = {.topic = throughput->topic.name,
        .acks = bench->acks,
        .batch_bytes = bench->uses_loans ? 0 : batch_bytes(bench),
        .is_exclusive = bench->is_exclusive};
    struct bench_client client;

    char *block = NULL;
    struct bus_message *messages = make_messages(bench, &block);
    int rc = messages ? bench_client_open(&client, worker, &producer_options, NULL) : -1;
    int64_t delivered = 0;
    if (rc == 0 && bench->has_callback)
        bus_producer_on_delivery(client.producer, count_delivery, &delivered);

    if (rc == 0 && !worker_wait_for_start(worker))
        rc = -1;
    if (rc == 0)
        rc = send_all(worker, &client, messages);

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
           atomic_load_explicit(&worker->shared->sent, memory_order_relaxed) <=
               worker->report->records;
}

/** Reads every whole word of a value, as an application would. */
static uint64_t
sum_words(const uint8_t *value, size_t size)
{
    uint64_t sum = 0, words[4];
    for (; size >= sizeof words; size -= sizeof words, value += sizeof words) {
        memcpy(words, value, sizeof words);
        sum += words[0] + words[1] + words[2] + words[3];
    }
    for (; size >= sizeof *words; size -= sizeof *words, value += sizeof *words) {
        memcpy(words, value, sizeof *words);
        sum += words[0];
    }
    return sum;
}

static int
read_all(struct bench_worker *worker, struct bench_client *client)
{
    static struct bus_record records[POLL_RECORDS_MAX];
    static int64_t next_offsets[BENCH_PARTITIONS_MAX]; /* 0: no record yet */
    const struct bench *bench = worker->context;
    struct worker_report *report = worker->report;
    bool spin = bench_may_spin(bench, (int)(bench->producers + bench->readers));
    uint64_t sum = 0;

    while (!has_read_all(worker)) {
        int got = bus_poll(client->consumer, records, POLL_RECORDS_MAX, spin ? 0 : WAIT_MS);
        if (got < 0)
            return worker_fail(worker, "poll");
        if (got == 0 && worker_should_stop(worker))
            return -1;
        if (got == 0)
            continue;

        if (report->records == 0)
            worker_pin(worker);

        for (int i = 0; i < got; i++) {
            int64_t *next = &next_offsets[records[i].partition];
            if (*next > 0 && records[i].offset != *next) {
                err_set(BUS_ERR_CORRUPT_MESSAGE, "received offset %lld, expected %lld",
                    (long long)records[i].offset, (long long)*next);
                return worker_fail(worker, "poll");
            }
            *next = records[i].offset + 1;
            sum += sum_words(records[i].value, records[i].value_size);
        }

        report->records += got;
        /* Relaxed: see wait_for_readers(). */
        atomic_store_explicit(&report->read, report->records, memory_order_relaxed);
    }

    report->end_ns = clock_mono_ns();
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

/* Computes the rate. The run ends with the last reader or, without readers, the last producer. */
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

/** Fills in the defaults that depend on other options, and plans the warm-up and the pacing. */
static void
prepare(struct throughput *throughput)
{
    struct bench *bench = &throughput->bench;
    bool in_memory = bench->memory_bytes > 0;
    int64_t segment = in_memory ? memory_topic_segment_bytes(bench->memory_bytes) : 0;

    /* By default, a batch has 1000 records, or as many as fit in 1 MiB and in a segment. A loan is
     * one record. */
    if (bench->batch == 0) {
        int64_t max_bytes = in_memory ? min_i64(segment, 1 << 20) : 1 << 20;
        int64_t fits = (max_bytes - HEADER_BYTES) / (bench->size + RECORD_OVERHEAD_BYTES);
        bench->batch = fits < 1 || bench->uses_loans ? 1 : min_i64(fits, 1000);
    }

    /* On disk, the default count limits the space of a run. A memory topic limits that itself. */
    if (bench->count == 0) {
        int64_t fits = default_bytes / bench->size;
        bench->count = in_memory ? BENCH_ANY_COUNT : min_i64(fits, default_count_max);
    }

    /* The warm-up fills each partition of a memory topic about one and a half times. */
    int64_t batches = bench->memory_bytes * 3 / 2 / batch_bytes(bench) / bench->producers;
    throughput->warm_records = min_i64(batches * bench->batch * bench->partitions, bench->count);

    /* A memory topic does not wait for its readers, so the producers must. Within half a segment,
     * or two batches, a reader is not overtaken and does not pin the segment that is recycled. */
    int64_t window_batches = segment / 2 / batch_bytes(bench) * bench->partitions;
    int64_t window = max_i64(window_batches, 2) * bench->batch;
    throughput->window = in_memory ? window : 0;

    /* A chunk has at most CHUNK_RECORDS, 1 MiB and a quarter of the window, but always consists of
     * whole batches. */
    int64_t chunk = min_i64((1 << 20) / bench->size, CHUNK_RECORDS);
    if (in_memory)
        chunk = min_i64(chunk, window / 4);
    throughput->chunk = chunk > bench->batch ? chunk - chunk % bench->batch : bench->batch;
}

static int
measure(struct throughput *throughput, double *rate)
{
    struct bench *bench = &throughput->bench;
    struct workers workers = {0};
    int count = (int)(bench->producers + bench->readers);
    struct workers_options workers_options = {
        .count = count, .run_worker = run_worker, .context = throughput};

    if (bench->memory_bytes == 0)
        bench_prefault(bench->count < default_count_max * 10
                           ? (bench->count / bench->batch + 1) * batch_bytes(bench)
                           : default_bytes);

    int code = bench_topic_open(bench, "records", &throughput->topic);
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

int
bench_measure_throughput(const struct bench *bench, double *records_per_s)
{
    struct throughput throughput = {.bench = *bench};
    prepare(&throughput);
    return measure(&throughput, records_per_s);
}

static void
print_results(struct throughput *throughput)
{
    struct bench *bench = &throughput->bench;
    struct out *out = bench->ctl->out;
    size_t runs = (size_t)bench->runs;
    double rate = bench_median(throughput->rates, runs);

    out_object(out, NULL);
    out_text(out, "bench", "throughput");
    out_integer(out, "size", bench->size);
    out_integer(out, "batch", bench->batch);
    if (!bench->baseline_only) {
        out_integer(out, "msgs_per_s", (int64_t)rate);
        out_integer(out, "bytes_per_s", (int64_t)(rate * (double)bench->size));
    }
    out_integer(out, "floor_bytes_per_s", (int64_t)bench_median(throughput->baselines, runs));
    bench_print_placement(bench);
    out_end(out);
}

static int
run_once(struct bench *bench, int64_t run)
{
    struct throughput *throughput = (struct throughput *)bench;
    int code = bench_baseline_memcpy(
        bench, (size_t)(bench->batch * bench->size), &throughput->baselines[run]);
    if (code == CTL_OK && !bench->baseline_only)
        code = measure(throughput, &throughput->rates[run]);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct throughput throughput = {.bench = {.ctl = ctl,
                                        .size = 100,
                                        .seconds = 2,
                                        .partitions = 1,
                                        .producers = 1,
                                        .readers = 1,
                                        .runs = 5,
                                        .acks = "1"}};
    struct bench *bench = &throughput.bench;

    int code = bench_parse(bench, opts);
    if (code == CTL_OK) {
        prepare(&throughput);
        code = bench_repeat(bench, run_once, &bench->runs);
    }
    if (code == CTL_OK)
        print_results(&throughput);
    bench_fini(bench);
    return code;
}

const struct command command_bench_throughput = {
    .group = "bench",
    .name = "throughput",
    .arguments = "",
    .text = "Measure end-to-end throughput between processes, compared with memcpy() of the "
            "same data.",
    .options = options,
    .examples = examples,
    .run = run,
};
