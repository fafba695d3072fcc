/* SPDX-License-Identifier: Apache-2.0
 * Measures how continuous retention and compaction affect the latency of an unrelated local stream.
 * A producer sends a 100-byte record every 100 us to a sleeping consumer. Meanwhile, load
 * generators write 1 KiB records at a fixed rate to two other topics. In the "alone" phases these
 * topics keep everything; in the "beside" phases one is compacted and the other trimmed by
 * retention, repeatedly.
 *
 *     bench_maintenance [-r ROUNDS] [-s SECONDS] [-m MB_PER_SECOND] [-p PERIOD_US]
 *                       [-c pinned|apart] [-k KEYS] [-f DATA] SOCKET
 *
 * A round consists of the phases alone, beside, beside, alone, of SECONDS (2) each. There are 15
 * rounds by default and at least 10. With two CPUs, the p99 of one phase is dominated by whatever
 * else was running, so the result is the geometric mean over all rounds with its 95% confidence
 * interval. The same ratio of alone to alone is the control, which would be 1 on a perfectly stable
 * machine. Run busd with --set log.retention.check.interval.ms=100 --set log.cleaner.backoff.ms=0.
 *
 * Records in flight while the host stalled a CPU (stall_detector.h) say nothing about this machine,
 * but the load itself may cause such stalls. The result is therefore reported three times: for all
 * records, excluding those in long stalls, and excluding those in any stall.
 *
 * Each compaction rewrites the latest record of all KEYS (5000); with 100000, the cleaner is almost
 * never idle.
 *
 * -f measures the baseline: busd does no maintenance, and the benchmark itself unlinks old segments
 * in busd's data directory DATA. That is the minimum work for retention or compaction.
 *
 * By default, the kernel places the producer and consumer. "pinned" binds each to one CPU, where it
 * may have to wait although the other CPU is idle. "apart" reserves CPU 0 for both and puts the
 * load generators on CPU 1; start busd with taskset -c 1 for that.
 */
#include "bench/lib/stall_detector.h"

#include <bus/bus.h>
#include <glob.h>
#include <inttypes.h>
#include <limits.h>
#include <math.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    VALUE_BYTES = 100,
    LOAD_BYTES = 1024,
    LOAD_RECORDS = 32,
    SAMPLES_MIN = 1000, /* a filter that leaves fewer in a phase drops the round */
    SAMPLES_MAX = 1 << 20,
    ROUNDS_MIN = 10,
    ROUNDS_MAX = 999,
    SETTLE_NS = 500000000,
    SETTLED_RUNS = 2, /* compactions needed to clear the backlog of an alone phase */
    POLL_NS = 20000000,
    TIMEOUT_S = 30,             /* for busd's cleaner */
    CATCH_UP_NS_MAX = 10000000, /* the stream catches up by at most this much */
    WARM_BYTES = 1 << 20,
    WARM_CHUNKS = 3000,
    BASELINE_INTERVAL_NS = 100000000, /* between scans for old segments */
    BASELINE_SEGMENTS = 9,            /* kept; more than busd and the producers can have open */
};

static const char stream[] = "beside-stream";
static const struct placement {
    const char *name;
    int producer, consumer, load; /* CPUs; -1: any */
} placements[] = {{"", -1, -1, -1}, {"pinned", 0, 1, -1}, {"apart", 0, 0, 1}};
static const struct placement *placement;
static const char *const load_topics[] = {"beside-compact", "beside-delete"};

static struct {
    int rounds, seconds, megabytes, period_us, keys;
    const char *baseline_dir; /* busd's data directory, or NULL */
} options = {.rounds = 15, .seconds = 2, .megabytes = 20, .period_us = 100, .keys = 5000};

/* Selects the records that count, by the longest stall that they overlap. */
static const struct sample_filter {
    const char *name;
    int64_t stall_ns_max;
} filters[] = {{"all records", INT64_MAX}, {"no stalls over 20 ms", 20000000}, {"no stalls", 0}};
enum { FILTERS = sizeof filters / sizeof filters[0] };

struct shared {
    _Atomic bool stopping;
    _Atomic bool measuring; /* samples are being recorded */
    _Atomic bool ready;
    _Atomic int count;
    int64_t sent_ns[SAMPLES_MAX];
    int64_t took_ns[SAMPLES_MAX];
};

struct results {
    double p99_us[FILTERS];
    int excluded[FILTERS];
    int64_t stolen_ms;
};

static int64_t
now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static void
fail(const char *what)
{
    fprintf(stderr, "bench_maintenance: %s: %s\n", what, bus_error());
    exit(1);
}

/** Sleeps until `when_ns`, using one timer per process. */
static void
wait_until(int64_t when_ns)
{
    static int timer = -1;
    static pid_t owner;
    struct itimerspec when = {
        .it_value = {.tv_sec = when_ns / 1000000000, .tv_nsec = when_ns % 1000000000}};
    uint64_t times;
    if (owner != getpid()) {
        timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC);
        owner = getpid();
    }
    if (timer < 0 || timerfd_settime(timer, TFD_TIMER_ABSTIME, &when, NULL) < 0 ||
        read(timer, &times, sizeof times) < 0) {
        perror("timer");
        exit(1);
    }
}

static void
pin(int cpu)
{
    cpu_set_t set;
    if (cpu < 0)
        return;
    CPU_ZERO(&set);
    CPU_SET((size_t)cpu, &set);
    sched_setaffinity(0, sizeof set, &set);
}

static struct bus *
connect_to_busd(const char *socket)
{
    struct bus *bus = NULL;
    struct bus_config *config = bus_config_new();
    if (!config || bus_config_set(config, "socket.path", socket) < 0 || bus_open(config, &bus) < 0)
        fail(socket);
    bus_config_free(&config);
    return bus;
}

static struct bus_producer *
open_producer(struct bus *bus, const char *name, struct bus_topic **topic)
{
    struct bus_producer *producer = NULL;
    struct bus_config *config = bus_config_new();
    if (!config || bus_config_set(config, "acks", "1") < 0 ||
        bus_producer_open(bus, config, &producer) < 0 ||
        bus_producer_topic(producer, name, topic) < 0)
        fail("produce");
    bus_config_free(&config);
    return producer;
}

/* ---- Processes ------------------------------------------------------------------------------- */

static void
consume(struct shared *shared, const char *socket)
{
    struct bus *bus = connect_to_busd(socket);
    struct bus_consumer *consumer;
    struct bus_assignment assignment = {.topic = stream, .offset = BUS_OFFSET_END};
    struct bus_record record;
    pin(placement->consumer);
    if (bus_consumer_open(bus, NULL, &consumer) < 0 || bus_assign(consumer, &assignment, 1) < 0 ||
        bus_poll(consumer, &record, 1, 0) < 0)
        fail("consume");
    atomic_store(&shared->ready, true);
    while (!atomic_load(&shared->stopping)) {
        int64_t sent_ns;
        int got = bus_poll(consumer, &record, 1, 100);
        if (got < 0)
            fail("poll");
        if (got == 0 || !atomic_load(&shared->measuring))
            continue;
        memcpy(&sent_ns, record.value, sizeof sent_ns);
        int at = atomic_load(&shared->count);
        if (at < SAMPLES_MAX) {
            shared->sent_ns[at] = sent_ns;
            shared->took_ns[at] = now_ns() - sent_ns;
            atomic_store(&shared->count, at + 1);
        }
    }
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
}

static void
send_stream(struct shared *shared, const char *socket)
{
    struct bus *bus = connect_to_busd(socket);
    struct bus_topic *topic;
    struct bus_producer *producer = open_producer(bus, stream, &topic);
    char value[VALUE_BYTES] = {0};
    struct bus_message message = {
        .timestamp_ms = BUS_TIME_NOW, .value = value, .value_size = sizeof value};
    pin(placement->producer);
    prctl(PR_SET_TIMERSLACK, 1UL);
    for (int64_t next_ns = now_ns(); !atomic_load(&shared->stopping);
         next_ns += options.period_us * INT64_C(1000)) {
        wait_until(next_ns);
        int64_t sent_ns = now_ns();
        memcpy(value, &sent_ns, sizeof sent_ns);
        if (bus_send(topic, &message, NULL) < 0)
            fail("send");
        if (sent_ns - next_ns > CATCH_UP_NS_MAX)
            next_ns = sent_ns;
    }
    bus_producer_close(&producer, 1000);
    bus_close(&bus);
}

static void
produce_load(struct shared *shared, const char *socket, const char *name)
{
    struct bus *bus = connect_to_busd(socket);
    struct bus_topic *topic;
    struct bus_producer *producer = open_producer(bus, name, &topic);
    static char value[LOAD_BYTES];
    struct bus_message messages[LOAD_RECORDS];
    char keys[LOAD_RECORDS][16];
    int64_t period_ns = (int64_t)LOAD_RECORDS * LOAD_BYTES * 1000 / options.megabytes;
    uint64_t random = 88172645463325252;
    pin(placement->load);
    for (int64_t next_ns = now_ns(); !atomic_load(&shared->stopping); next_ns += period_ns) {
        wait_until(next_ns);
        for (int i = 0; i < LOAD_RECORDS; i++) {
            random = random * 6364136223846793005 + 1442695040888963407;
            int n = snprintf(keys[i], sizeof keys[i], "k%d", (int)(random >> 33) % options.keys);
            messages[i] = (struct bus_message){.timestamp_ms = BUS_TIME_NOW,
                .key = keys[i],
                .key_size = (size_t)n,
                .value = value,
                .value_size = sizeof value};
        }
        if (bus_send_many(topic, messages, LOAD_RECORDS) < 0)
            fail("feed");
    }
    bus_producer_close(&producer, 1000);
    bus_close(&bus);
}

/* ---- Measurement ----------------------------------------------------------------------------- */

static int
by_value(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static void
evaluate(
    const struct shared *shared, const struct stall_detector *detector, struct results *results)
{
    static int64_t kept_ns[FILTERS][SAMPLES_MAX];
    int all = atomic_load(&shared->count), kept[FILTERS] = {0};
    for (int i = 0; i < all; i++) {
        int64_t sent_ns = shared->sent_ns[i], took_ns = shared->took_ns[i];
        int64_t stall_ns = stall_detector_longest_ns(detector, sent_ns, sent_ns + took_ns);
        for (int v = 0; v < FILTERS; v++)
            if (stall_ns <= filters[v].stall_ns_max)
                kept_ns[v][kept[v]++] = took_ns;
    }
    for (int v = 0; v < FILTERS; v++) {
        if (v == 0 && kept[v] < SAMPLES_MIN) {
            fprintf(stderr, "bench_maintenance: received only %d records\n", kept[v]);
            exit(1);
        }
        qsort(kept_ns[v], (size_t)kept[v], sizeof kept_ns[v][0], by_value);
        results->p99_us[v] =
            kept[v] < SAMPLES_MIN ? NAN : (double)kept_ns[v][(int64_t)kept[v] * 99 / 100] / 1e3;
        results->excluded[v] = all - kept[v];
    }
}

static void
unlink_old(void)
{
    for (size_t t = 0; t < sizeof load_topics / sizeof load_topics[0]; t++) {
        char pattern[PATH_MAX];
        glob_t found;
        snprintf(
            pattern, sizeof pattern, "%s/topics/%s-0/0*.log", options.baseline_dir, load_topics[t]);
        if (glob(pattern, 0, NULL, &found) != 0) {
            fprintf(stderr, "bench_maintenance: no files match %s\n", pattern);
            exit(1);
        }
        for (size_t i = 0; i + BASELINE_SEGMENTS < found.gl_pathc; i++)
            unlink(found.gl_pathv[i]);
        globfree(&found);
    }
}

static void
run_phase(int64_t ns, bool beside)
{
    int64_t until_ns = now_ns() + ns;
    while (beside && options.baseline_dir && now_ns() + BASELINE_INTERVAL_NS < until_ns) {
        unlink_old();
        wait_until(now_ns() + BASELINE_INTERVAL_NS);
    }
    wait_until(until_ns);
}

/*
 * During maintenance, the load generators reuse the pages that it frees. Without it they would get
 * pages that the host must first back, and maintenance would appear to speed up the stream. So
 * touch memory and free all but an occasional page: the fragments are too small to be returned to
 * the host, and the kernel allocates them first.
 */
static void
warm_memory(void)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE), bytes = (size_t)WARM_CHUNKS * WARM_BYTES;
    char *all = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (all == MAP_FAILED)
        abort();
    madvise(all, bytes, MADV_NOHUGEPAGE);
    memset(all, 1, bytes);
    for (size_t at = 0; at < bytes; at += WARM_BYTES)
        madvise(all + at, WARM_BYTES - page, MADV_DONTNEED);
}

static struct results
measure(struct shared *shared, const struct stall_detector *detector, bool beside)
{
    run_phase(SETTLE_NS, beside);
    int64_t stolen_ms = stall_detector_stolen_ms();
    atomic_store(&shared->count, 0);
    atomic_store(&shared->measuring, true);
    run_phase(options.seconds * INT64_C(1000000000), beside);
    atomic_store(&shared->measuring, false);
    struct results results = {.stolen_ms = stall_detector_stolen_ms() - stolen_ms};
    wait_until(now_ns() + 10000000);
    evaluate(shared, detector, &results);
    return results;
}

/** Turns continuous retention and compaction on or off. */
static void
set_maintenance(struct bus *bus, bool on)
{
    const struct bus_setting compact[] = {{"cleanup.policy", on ? "compact" : "delete"},
        {"min.cleanable.dirty.ratio", "0"}, {"retention.ms", "-1"}};
    const struct bus_setting retention[] = {{"retention.bytes", on ? "16777216" : "-1"}};
    if (bus_topic_alter(bus, load_topics[0], compact, 3) < 0 ||
        bus_topic_alter(bus, load_topics[1], retention, 1) < 0)
        fail("alter");
}

/** Returns the number of completed compactions. */
static int64_t
compactions(struct bus *bus)
{
    struct bus_compactions *all;
    struct bus_compaction one = {0};
    if (bus_compactions_fetch(bus, load_topics[0], 0, &all) < 0)
        fail("compactions");
    if (bus_compactions_get(all, 0, &one) < 0)
        fail("compactions");
    bus_compactions_free(&all);
    return one.runs;
}

/**
 * Turns maintenance on or off. When turning it on, waits for the backlog to be compacted; otherwise
 * the throttled cleaner would spend the whole phase just reading it.
 */
static void
switch_maintenance(struct bus *bus, bool on)
{
    set_maintenance(bus, on);
    int64_t until = on ? compactions(bus) + SETTLED_RUNS : 0;
    if (on && bus_topic_compact(bus, load_topics[0], 0) < 0)
        fail("compact");
    int64_t deadline_ns = now_ns() + TIMEOUT_S * INT64_C(1000000000);
    while (on && compactions(bus) < until) {
        if (now_ns() > deadline_ns) {
            fprintf(
                stderr, "bench_maintenance: busd is not compacting: check its log and settings\n");
            exit(1);
        }
        wait_until(now_ns() + POLL_NS);
    }
}

static void
report(const char *name, const struct results *results)
{
    printf("%s  p99", name);
    for (int v = 0; v < FILTERS; v++)
        printf(" %8.1f us (%4d excluded)", results->p99_us[v], results->excluded[v]);
    printf("; steal time %" PRId64 " ms\n", results->stolen_ms);
    fflush(stdout);
}

/**
 * Returns the two-sided 95% quantile, from the first terms of Abramowitz and Stegun 26.7.5. It is
 * 2.26 for 9 degrees of freedom.
 */
static double
student_t(double degrees)
{
    return 1.960 + 2.372 / degrees + 2.823 / (degrees * degrees);
}

/** Prints the geometric mean and 95% confidence interval of ratios, given their logarithms. */
static void
report_ratio(const char *name, const double *logs, int count)
{
    double sum = 0, squares = 0;
    for (int i = 0; i < count; i++)
        sum += logs[i];
    double mean = sum / count;
    for (int i = 0; i < count; i++)
        squares += (logs[i] - mean) * (logs[i] - mean);
    double error = student_t(count - 1) * sqrt(squares / (count - 1) / count);
    printf("; %s %.2f (%.2f to %.2f)", name, exp(mean), exp(mean - error), exp(mean + error));
}

static void
report_filter(struct results rounds[][4], int filter)
{
    static double beside[ROUNDS_MAX], control[ROUNDS_MAX];
    double alone_sum = 0, beside_sum = 0;
    int count = 0;
    for (int i = 0; i < options.rounds; i++) {
        double logs[4];
        for (int k = 0; k < 4; k++)
            logs[k] = log(rounds[i][k].p99_us[filter]);
        beside[count] = (logs[1] + logs[2] - logs[0] - logs[3]) / 2;
        if (isnan(beside[count]))
            continue;
        control[count++] = logs[3] - logs[0];
        alone_sum += (logs[0] + logs[3]) / 2;
        beside_sum += (logs[1] + logs[2]) / 2;
    }
    printf("%-20s %d rounds, p99 %.1f -> %.1f us", filters[filter].name, count,
        exp(alone_sum / count), exp(beside_sum / count));
    report_ratio("beside / alone", beside, count);
    report_ratio("alone / alone", control, count);
    printf("\n");
}

static void
compare(struct shared *shared, struct bus *bus)
{
    static const bool order[] = {false, true, true, false};
    static struct results rounds[ROUNDS_MAX][4];
    struct stall_detector *detector = stall_detector_start(2);
    /* Keep this process's own work from disturbing the measurement. */
    sched_setscheduler(0, SCHED_IDLE, &(struct sched_param){0});
    for (int i = 0; i < options.rounds; i++)
        for (int k = 0; k < 4; k++) {
            if (k == 0 || order[k] != order[k - 1])
                switch_maintenance(bus, order[k] && !options.baseline_dir);
            rounds[i][k] = measure(shared, detector, order[k]);
            report(order[k] ? "beside" : "alone ", &rounds[i][k]);
        }
    int aligned, stalls = stall_detector_count(detector, &aligned);
    stall_detector_stop(&detector);
    printf("%d CPU stalls, %d of them aligned with a CPU quota period\n", stalls, aligned);
    for (int v = 0; v < FILTERS; v++)
        report_filter(rounds, v);
}

static void
create(struct bus *bus)
{
    const struct bus_setting small[] = {{"segment.bytes", "8388608"}};
    const char *const names[] = {stream, load_topics[0], load_topics[1]};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        if (bus_topic_create(bus, names[i],
                &(struct bus_topic_options){
                    .partitions = 1, .settings = small, .setting_count = i == 0 ? 0 : 1}) < 0)
            fail(names[i]);
}

static void
drop(struct bus *bus)
{
    const char *const names[] = {stream, load_topics[0], load_topics[1]};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        (void)bus_topic_delete(bus, names[i]);
}

static const struct placement *
placement_named(const char *name)
{
    for (size_t i = 0; i < sizeof placements / sizeof placements[0]; i++)
        if (strcmp(placements[i].name, name) == 0)
            return &placements[i];
    return NULL;
}

static bool
parse(int argc, char **argv)
{
    placement = placement_named("");
    for (int option; (option = getopt(argc, argv, "r:s:m:p:k:c:f:")) != -1;) {
        if (option == 'r')
            options.rounds = (int)strtol(optarg, NULL, 10);
        else if (option == 's')
            options.seconds = (int)strtol(optarg, NULL, 10);
        else if (option == 'm')
            options.megabytes = (int)strtol(optarg, NULL, 10);
        else if (option == 'p')
            options.period_us = (int)strtol(optarg, NULL, 10);
        else if (option == 'k')
            options.keys = (int)strtol(optarg, NULL, 10);
        else if (option == 'c')
            placement = placement_named(optarg);
        else if (option == 'f')
            options.baseline_dir = optarg;
        else
            return false;
    }
    return optind == argc - 1 && placement && options.rounds >= ROUNDS_MIN &&
           options.rounds <= ROUNDS_MAX && options.seconds > 0 && options.megabytes > 0 &&
           options.period_us > 0 && options.keys > 0;
}

int
main(int argc, char **argv)
{
    if (!parse(argc, argv)) {
        fprintf(stderr, "usage: bench_maintenance [-r ROUNDS] [-s SECONDS] [-m MB_PER_SECOND] [-p "
                        "PERIOD_US] [-c pinned|apart] [-k KEYS] [-f DATA] SOCKET\n");
        return 2;
    }
    const char *socket = argv[optind];
    struct shared *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED)
        abort();
    struct bus *bus = connect_to_busd(socket);
    warm_memory();
    create(bus);
    for (int i = 0; i < 4; i++)
        if (fork() == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            if (i == 0)
                consume(shared, socket);
            else if (i == 1)
                send_stream(shared, socket);
            else
                produce_load(shared, socket, load_topics[i - 2]);
            _exit(0);
        }
    while (!atomic_load(&shared->ready))
        sched_yield();
    compare(shared, bus);
    atomic_store(&shared->stopping, true);
    while (wait(NULL) > 0)
        ;
    drop(bus);
    bus_close(&bus);
    return 0;
}
