/* SPDX-License-Identifier: Apache-2.0
 * Code shared by the benchmarks: options, temporary topics, statistics and baselines.
 */
#ifndef BUSCTL_BENCH_BENCH_H
#define BUSCTL_BENCH_BENCH_H

#include "busctl/bench/workers.h"
#include "busctl/cli/command.h"
#include "busctl/cli/opt.h"
#include "text/memory_topic.h"

enum {
    BENCH_RUNS_MAX = 99,
    BENCH_TOPIC_BYTES = 64,
    BENCH_CPUS_MAX = 1024,
    BENCH_PARTITIONS_MAX = 10000,
};

/** A `count` that leaves it to `seconds` to end a run. */
#define BENCH_ANY_COUNT (INT64_MAX / 2)

/** Keys of the options that have no short form. */
enum {
    BENCH_PIN = OPT_LONG,
    BENCH_BASELINE_ONLY,
    BENCH_DIRECTORY,
    BENCH_RUNS,
    BENCH_ACKS,
    BENCH_EXCLUSIVE,
    BENCH_LOAN,
    BENCH_CALLERS,
    BENCH_TIME_LIMIT,
};

/** Returned in place of an exit code, and not yet reported, when the time limit has ended a run. */
enum { BENCH_TIME_IS_UP = CTL_USAGE + 1 };

/** The definition of --time-limit, for a table of options. */
#define BENCH_TIME_LIMIT_OPTION                                                                    \
    {                                                                                              \
        BENCH_TIME_LIMIT, "time-limit", "SECONDS",                                                 \
            "stop after this time, and report the finished runs; default: 120, or none with -n, "  \
            "-t or --runs",                                                                        \
            OPT_NOTHING                                                                            \
    }

/** Where the records of a benchmark went. */
struct bench_placement {
    int32_t brokers; /* in the cluster */
    int32_t local_broker;
    int32_t replicas;
    int32_t leaders[BENCH_RUNS_MAX]; /* in each run */
    size_t runs;                     /* that have ended */
    size_t direct_runs;              /* in which the first producer appended in place */
};

struct bench {
    struct ctl *ctl;
    int64_t size;         /* bytes per value */
    int64_t batch;        /* records per batch */
    int64_t count;        /* records or round trips per run; 0: the default */
    int64_t seconds;      /* per run; 0: limited by count */
    int64_t time_limit_s; /* of the whole command; 0: none */
    int64_t partitions;
    int64_t memory_bytes; /* the bound of each partition; 0: the topic is on disk */
    bool is_exclusive;    /* the producers set exclusive=true */
    bool uses_loans;
    bool has_header;   /* each record has a header, like a trace id */
    bool has_callback; /* the producers count their delivery reports */
    int64_t producers; /* processes */
    int64_t readers;   /* processes */
    int64_t callers;   /* processes */
    int64_t runs;
    int64_t replication_factor; /* of the temporary topic; 0: one replica */
    const char *acks;           /* of `bench throughput` */
    struct bench_placement placement;
    const char *topic;            /* an existing topic; NULL: use a temporary one */
    struct opt_settings settings; /* for the temporary topic */
    bool baseline_only;
    const char *directory; /* for the disk baseline; NULL: busd's data directory */
    bool pin;              /* --pin was specified */
    int cpus[BENCH_CPUS_MAX];
    int cpu_count; /* 0: do not pin */
    int cpus_allowed;
};

/** Parses the options into `bench`, which holds the defaults on entry. Returns an exit code. */
int bench_parse(struct bench *bench, struct opts *opts);

/** Frees the parsed options and restores the default signal handling. */
void bench_fini(struct bench *bench);

/** Performs run number `run`, from 0, of the benchmark that begins with `bench`. */
typedef int bench_run_fn(struct bench *bench, int64_t run);

/**
 * Performs `*runs` runs within the time limit, shows the progress, and sets `*runs` to the number
 * that have finished. Reports errors and returns an exit code; CTL_OK means at least one run.
 */
int bench_repeat(struct bench *bench, bench_run_fn *run_once, int64_t *runs);

/** Adds `text` to the progress line, until the next call. */
void bench_name_run(const char *text);

/** Returns the monotonic time at which a run that begins at `start_ns` must end, or INT64_MAX. */
int64_t bench_end_ns(const struct bench *bench, int64_t start_ns);

/** The percentiles of a round trip, in nanoseconds. */
struct bench_latency {
    double p50, p99, p999;
};

/** Performs one run of `bench latency`. Reports errors and returns an exit code. */
int bench_measure_latency(const struct bench *bench, struct bench_latency *result);

/** Performs one run of `bench throughput`. Reports errors and returns an exit code. */
int bench_measure_throughput(const struct bench *bench, double *records_per_s);

/** The cost of a consumer that waits on idle partitions, summed over its threads. */
struct bench_idle {
    double wakeups_per_s;
    double cpu_percent; /* of one CPU */
};

/** Measures an idle consumer for bench->seconds. Reports errors and returns an exit code. */
int bench_measure_idle(const struct bench *bench, struct bench_idle *result);

/** The topic that a benchmark runs on. */
struct bench_topic {
    char name[BENCH_TOPIC_BYTES];
    bool is_temporary; /* delete it afterwards */
};

/**
 * Creates a temporary topic, or uses the one named by --topic. Reports errors and returns an exit
 * code.
 */
int bench_topic_open(struct bench *bench, const char *purpose, struct bench_topic *topic);

/** Records the replicas and the leader of partition 0 before a run. Returns an exit code. */
int bench_locate(struct bench *bench, const struct bench_topic *topic);

/** Counts a run that bench_locate() has begun and that has succeeded. */
void bench_count_run(struct bench *bench, const struct workers *workers);

/** Adds the placement to the results, if the cluster has several brokers. */
void bench_print_placement(const struct bench *bench);

/** Deletes the topic if it is temporary. */
void bench_topic_close(struct bench *bench, struct bench_topic *topic);

/** Deletes the group that has the name of a temporary topic, if there is one. */
void bench_delete_group(const struct bench *bench, const struct bench_topic *topic);

/** Copies --directory, or else busd's data directory, for the disk baseline. Returns an exit code.
 */
int bench_find_directory(const struct bench *bench, char *directory, size_t size);

/**
 * Returns the CPUs for `count` workers, or NULL if they are not to be pinned. The array is valid
 * until the next call.
 */
const int *bench_cpus(const struct bench *bench, int count);

/** Returns true if `count` workers may busy-wait, because each has its own CPU, and no
 * broker needs one to replicate their records. */
bool bench_may_spin(const struct bench *bench, int count);

/** Runs the workers to completion. Reports errors and returns an exit code, or BENCH_TIME_IS_UP. */
int bench_run(struct bench *bench, struct workers *workers, const struct workers_options *options);

/**
 * Returns CTL_OK, or BENCH_TIME_IS_UP, or reports the interruption and returns CTL_FAILED after
 * SIGINT or SIGTERM. The caller then deletes its temporary topics.
 */
int bench_check_interrupt(const struct bench *bench);

/** Returns the value below which `fraction` (0.5, 0.99) of the sorted samples lie. */
double bench_percentile(const uint32_t *sorted, size_t count, double fraction);

/** Sorts `values` and returns their median. */
double bench_median(double *values, size_t count);

/** A worker's producer or consumer, with its own connection. */
struct bench_client {
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_consumer *consumer;
    struct worker_report *report; /* borrowed */
};

/** The producer settings that differ from the defaults. */
struct bench_producer_options {
    const char *topic;
    const char *acks;
    int64_t batch_bytes; /* 0: the default */
    bool is_exclusive;
};

/**
 * Connects, then opens a producer with `producer_options` and a consumer at the end of
 * `consume_topic` (partition 0, or all if bench->partitions > 1); either may be NULL. Returns 0, or
 * a negative value after calling worker_fail().
 */
int bench_client_open(struct bench_client *client, struct bench_worker *worker,
    const struct bench_producer_options *producer_options, const char *consume_topic);

/** Opens only the connection. `socket` may be NULL. Returns 0 or an error of bus_open(). */
int bench_client_connect(struct bench_client *client, const char *socket);

/** Closes the consumer, the producer and the connection. */
void bench_client_close(struct bench_client *client);

/**
 * Measures the median round trip of a cache line between two processes, in nanoseconds. Returns an
 * exit code.
 */
int bench_baseline_cache_line(struct bench *bench, double *p50_ns);

/**
 * Measures the rate of memcpy() of `block_bytes` blocks into uncached memory. Returns an exit code.
 */
int bench_baseline_memcpy(struct bench *bench, size_t block_bytes, double *bytes_per_s);

/**
 * Touches `bytes` of memory, at most half of what is free, and releases it. A hypervisor reclaims a
 * guest's free memory, and getting it back costs ten times as much as an ordinary first touch.
 */
void bench_prefault(int64_t bytes);

struct bench_disk {
    double bytes_per_s;
    double p50_us, p99_us; /* of fdatasync() */
};

/**
 * Measures writes of `group_bytes` to a file in `directory`, each followed by fdatasync(). Returns
 * an exit code.
 */
int bench_baseline_disk(
    struct bench *bench, const char *directory, size_t group_bytes, struct bench_disk *disk);

#endif
