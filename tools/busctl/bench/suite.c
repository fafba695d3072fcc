/* SPDX-License-Identifier: Apache-2.0
 * `bench suite`: a fixed set of cases. Each round runs every case once, so that a machine that
 * drifts affects them all alike.
 */
#include "busctl/bench/bench.h"

#include <sys/statvfs.h>

enum {
    MIB = 1 << 20,
    MEMORY_BYTES = 64 * MIB,
    DISK_BYTES = 512 * MIB,         /* about what a run writes, at most */
    PARTITION_DISK_BYTES = 2 * MIB, /* preallocated */
    BATCH_OVERHEAD_BYTES = 4096,    /* at most, for a loan */
    METRICS = 2,                    /* per case, at most */
    NAME_BYTES = 64,
};

enum kind { STREAM, HEADERS, CALLBACKS, BATCHES, FRAMES, PARTITIONS, ROUND_TRIP, CACHE_LINE, IDLE };

static const char *const metrics[][METRICS] = {
    [STREAM] = {"M records/s"},
    [HEADERS] = {"M records/s"},
    [CALLBACKS] = {"M records/s"},
    [BATCHES] = {"M records/s"},
    [FRAMES] = {"GB/s"},
    [PARTITIONS] = {"M records/s", "of one partition"},
    [ROUND_TRIP] = {"p50 ns", "p99.9 ns"},
    [CACHE_LINE] = {"p50 ns"},
    [IDLE] = {"wake-ups/s", "% of a CPU"},
};

static const struct suite_case {
    const char *name; /* the number of partitions is added, if there are many */
    enum kind kind;
    int size;
    bool in_memory, is_exclusive;
} cases[] = {
    {"100 B, memory, exclusive", STREAM, 100, true, true},
    {"100 B, memory, shared", STREAM, 100, true, false},
    {"100 B, memory, one header", HEADERS, 100, true, false},
    {"100 B, memory, delivery callback", CALLBACKS, 100, true, false},
    {"100 B, memory, batches of 100", BATCHES, 100, true, false},
    {"1 KiB, memory, exclusive", STREAM, 1024, true, true},
    {"1 KiB, memory, shared", STREAM, 1024, true, false},
    {"100 B, disk", STREAM, 100, false, false},
    {"100 B, disk", PARTITIONS, 100, false, false}, /* is compared with the case before it */
    {"4 MiB, memory, loans", FRAMES, 4 * MIB, true, false},
    {"round trip, memory, exclusive", ROUND_TRIP, 32, true, true},
    {"round trip, memory, shared", ROUND_TRIP, 32, true, false},
    {"round trip, disk", ROUND_TRIP, 32, false, false},
    {"round trip of a cache line", CACHE_LINE, 0, false, false},
    {"idle consumer", IDLE, 0, false, false},
};

enum { CASES = sizeof cases / sizeof cases[0] };

struct suite {
    struct bench bench; /* must be first: bench_repeat() passes it to run_once() */
    struct {
        char name[NAME_BYTES];
        bool is_skipped;
        size_t runs;
        double values[METRICS][BENCH_RUNS_MAX];
    } results[CASES];
};

static const struct opt_def options[] = {
    {'n', "count", "N", "records or round trips per run; default: as in the other benchmarks",
        OPT_NOTHING},
    {'t', "seconds", "N", "end a run after N seconds; default: 1, or never with -n", OPT_NOTHING},
    {'m', "memory", "SIZE",
        "size of the memory topics; default: 64m, or a third of the free space in /dev/shm",
        OPT_NOTHING},
    {'p', "partitions", "N", "partitions in the cases that have many; default: 1000", OPT_NOTHING},
    {BENCH_RUNS, "runs", "N", "report the median of N runs of each case; default: 3", OPT_NOTHING},
    BENCH_TIME_LIMIT_OPTION,
    {BENCH_PIN, "pin", "none|CPU,CPU",
        "pin the two processes to these CPUs; default: the first two", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 bench suite",
    "$0 bench suite --partitions 100 --time-limit 30 --json",
    NULL,
};

/** Leaves room for segments that readers pin, for the previous topic, and for other users. */
static int64_t
default_memory_bytes(void)
{
    struct statvfs shm;
    if (statvfs("/dev/shm", &shm) < 0 || shm.f_blocks == 0) /* 0: it has no limit */
        return MEMORY_BYTES;

    uint64_t third = (uint64_t)shm.f_bavail * shm.f_frsize / 3 / MIB * MIB;
    return third < MEMORY_BYTES ? (int64_t)third : MEMORY_BYTES;
}

/** Fetches the space that busd can use on its disk, or -1. Returns an exit code. */
static int
fetch_disk_bytes(const struct ctl *ctl, int64_t *usable_bytes)
{
    struct bus *bus;
    struct bus_sizes *sizes;
    int64_t total_bytes;
    int code = ctl_connect_new(ctl, &bus);
    if (code != CTL_OK)
        return code;

    *usable_bytes = -1;
    if (bus_sizes_fetch(bus, &sizes) == 0) {
        bus_sizes_disk(sizes, &total_bytes, usable_bytes);
        bus_sizes_free(&sizes);
    }
    bus_close(&bus);
    return CTL_OK;
}

/** Returns what a case lacks on this machine, or NULL. It may use half of the free disk space. */
static const char *
find_obstacle(const struct bench *bench, const struct suite_case *c, int64_t disk_bytes)
{
    /* Both sides of this case spin, so on one CPU it would measure the scheduler. */
    if (c->kind == CACHE_LINE && !bench_may_spin(bench, 2))
        return "it needs two CPUs";

    /* A round trip has a topic for each direction, and the two share the memory. A batch cannot
     * span segments, so a segment must hold at least one record. */
    int64_t topics = c->kind == ROUND_TRIP ? 2 : 1;
    if (c->in_memory) {
        bool fits =
            bench->memory_bytes / topics >= MEMORY_TOPIC_BYTES_MIN &&
            memory_topic_segment_bytes(bench->memory_bytes) >= c->size + BATCH_OVERHEAD_BYTES;
        return fits ? NULL : "it needs more memory: enlarge /dev/shm or --memory";
    }

    /* Cases with a size of 0 write no records. If the free space is unknown (-1), the case is
     * tried. */
    int64_t needed =
        DISK_BYTES + (c->kind == PARTITIONS ? bench->partitions * PARTITION_DISK_BYTES : 0);
    if (c->size > 0 && disk_bytes >= 0 && disk_bytes / 2 < needed)
        return "it needs more free disk space, or fewer --partitions";
    return NULL;
}

/** Names the cases, and marks those that this machine cannot run. Returns an exit code. */
static int
plan(struct suite *suite)
{
    struct bench *bench = &suite->bench;
    int64_t disk_bytes;
    int code = fetch_disk_bytes(bench->ctl, &disk_bytes);
    if (bench->memory_bytes == 0)
        bench->memory_bytes = default_memory_bytes();

    for (size_t i = 0; i < CASES && code == CTL_OK; i++) {
        const struct suite_case *c = &cases[i];
        char *name = suite->results[i].name;
        if (c->kind == PARTITIONS || c->kind == IDLE)
            snprintf(name, NAME_BYTES, "%s, %d partitions", c->name, (int)bench->partitions);
        else
            snprintf(name, NAME_BYTES, "%s", c->name);

        const char *obstacle = find_obstacle(bench, c, disk_bytes);
        if (obstacle)
            ctl_note(bench->ctl, "skipping '%s': %s", name, obstacle);
        suite->results[i].is_skipped = obstacle != NULL;
    }
    return code;
}

/** Runs a case once, and stores its metrics in `values`. Returns an exit code. */
static int
measure(struct bench bench, const struct suite_case *c, double values[METRICS])
{
    struct bench_latency latency = {0};
    struct bench_idle idle = {0};
    int code;

    bench.size = c->size;
    bench.is_exclusive = c->is_exclusive;
    bench.uses_loans = c->kind == FRAMES;
    bench.has_header = c->kind == HEADERS;
    bench.has_callback = c->kind == CALLBACKS;
    bench.batch = c->kind == BATCHES ? 100 : 1;
    bench.memory_bytes = c->in_memory ? bench.memory_bytes : 0;
    bench.partitions = c->kind == PARTITIONS || c->kind == IDLE ? bench.partitions : 1;
    if (!c->in_memory && bench.count == BENCH_ANY_COUNT)
        bench.count = 0; /* the default keeps a run within DISK_BYTES */

    switch (c->kind) {
    case CACHE_LINE:
        return bench_baseline_cache_line(&bench, &values[0]);
    case ROUND_TRIP:
        bench.memory_bytes /= 2; /* it takes two topics */
        code = bench_measure_latency(&bench, &latency);
        values[0] = latency.p50;
        values[1] = latency.p999;
        return code;
    case IDLE:
        bench.seconds = bench.seconds > 0 ? bench.seconds : 1;
        code = bench_measure_idle(&bench, &idle);
        values[0] = idle.wakeups_per_s;
        values[1] = idle.cpu_percent;
        return code;
    default:
        code = bench_measure_throughput(&bench, &values[0]);
        values[0] *= c->kind == FRAMES ? c->size / 1e9 : 1e-6;
        return code;
    }
}

static int
run_once(struct bench *bench, int64_t step)
{
    struct suite *suite = (struct suite *)bench;
    size_t index = (size_t)step % CASES, run = (size_t)step / CASES;
    double values[METRICS] = {0};
    if (suite->results[index].is_skipped)
        return CTL_OK;

    bench_name_run(suite->results[index].name);
    int code = measure(*bench, &cases[index], values);
    if (code != CTL_OK)
        return code;

    if (cases[index].kind == PARTITIONS)
        values[1] = values[0] / suite->results[index - 1].values[0][run];
    for (size_t i = 0; i < METRICS; i++)
        suite->results[index].values[i][run] = values[i];
    suite->results[index].runs++;
    return CTL_OK;
}

/** Prints a row for each metric of each case that has run. */
static void
print_results(struct suite *suite)
{
    struct out *out = suite->bench.ctl->out;
    out_list(out, NULL);
    for (size_t i = 0; i < CASES; i++) {
        size_t runs = suite->results[i].runs;
        for (size_t m = 0; runs > 0 && m < METRICS && metrics[cases[i].kind][m]; m++) {
            double *values = suite->results[i].values[m];
            out_object(out, NULL);
            out_text(out, "case", suite->results[i].name);
            out_text(out, "metric", metrics[cases[i].kind][m]);
            out_real(out, "median", bench_median(values, runs)); /* which sorts them */
            out_real(out, "min", values[0]);
            out_real(out, "max", values[runs - 1]);
            out_integer(out, "runs", (int64_t)runs);
            out_end(out);
        }
    }
    out_end(out);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    static struct suite suite;
    struct bench *bench = &suite.bench;
    *bench = (struct bench){.ctl = ctl,
        .batch = 1,
        .seconds = 1,
        .partitions = 1000,
        .producers = 1,
        .readers = 1,
        .runs = 3,
        .acks = "1"};

    int code = bench_parse(bench, opts);
    int64_t steps = bench->runs * CASES;
    if (code == CTL_OK)
        code = plan(&suite);
    if (code == CTL_OK) {
        code = bench_repeat(bench, run_once, &steps);
        print_results(&suite); /* also after an error or an interruption */
    }

    bench_fini(bench);
    return code;
}

const struct command command_bench_suite = {
    .group = "bench",
    .name = "suite",
    .arguments = "",
    .text = "Measure single records, round trips, large frames and many partitions, in memory and "
            "on disk.",
    .options = options,
    .examples = examples,
    .run = run,
};
