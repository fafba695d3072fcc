/* SPDX-License-Identifier: Apache-2.0
 * The worker processes of a benchmark. They start together, and each collects its own samples.
 */
#ifndef BUSCTL_BENCH_WORKERS_H
#define BUSCTL_BENCH_WORKERS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

enum {
    WORKERS_MAX = 128,        /* processes */
    WORKER_ERROR_BYTES = 640, /* a worker's error message */
    CACHE_LINE_BYTES = 64,
};

/** The results of one worker. */
struct worker_report {
    _Alignas(CACHE_LINE_BYTES) int64_t start_ns; /* monotonic */
    int64_t end_ns;
    int64_t records;
    int64_t cpu_ns, wakeups; /* of an idle consumer */
    size_t samples;          /* number collected */
    bool is_direct;          /* its producer appended in place at the end of the run */
    /* The records that a reader has seen so far, including the warm-up. Producers poll it. */
    _Alignas(CACHE_LINE_BYTES) _Atomic int64_t read;
};

/** State shared by all workers. Frequently written fields have their own cache line. */
struct workers_shared {
    _Alignas(CACHE_LINE_BYTES) _Atomic int ready;
    _Alignas(CACHE_LINE_BYTES) _Atomic int go;
    _Alignas(CACHE_LINE_BYTES) _Atomic int failed;
    _Alignas(CACHE_LINE_BYTES) _Atomic int finished; /* producers that have sent everything */
    _Alignas(CACHE_LINE_BYTES) _Atomic int64_t sent; /* records, summed over all producers */
    _Alignas(CACHE_LINE_BYTES) _Atomic int64_t ping; /* for the cache line baseline */
    _Alignas(CACHE_LINE_BYTES) _Atomic int64_t pong;
    _Alignas(CACHE_LINE_BYTES) struct worker_report reports[WORKERS_MAX];
    char error[WORKER_ERROR_BYTES]; /* from the first worker that failed */
};

/** The private state of a worker process. */
struct bench_worker {
    struct workers_shared *shared;
    void *context;
    int index;
    int cpu;           /* CPU to pin to; -1: none */
    uint32_t *samples; /* nanoseconds */
    size_t samples_max;
    struct worker_report *report;
};

/** The body of a worker. Returns 0, or a negative value after calling worker_fail(). */
typedef int worker_fn(struct bench_worker *worker);

struct workers_options {
    int count;          /* processes, at most WORKERS_MAX */
    const int *cpus;    /* one per worker; NULL: do not pin */
    size_t samples_max; /* per worker */
    worker_fn *run_worker;
    void *context; /* passed to the workers; borrowed */
};

struct workers {
    struct workers_shared *shared;
    uint32_t *samples; /* of all workers */
    size_t samples_max;
    int count;
};

/**
 * Forks the workers, releases them together when all are ready, and waits for them to exit. Calls
 * `may_continue` many times a second, and kills the workers if it returns false. Returns 0 or a
 * negative error (see bus_error()); no worker is left running. The caller reads the reports and
 * must call workers_fini() in either case. Blocks: until all workers have exited.
 */
int workers_run(
    struct workers *workers, const struct workers_options *options, bool (*may_continue)(void));

/** Unmaps the shared memory. */
void workers_fini(struct workers *workers);

/** Merges the samples of workers `first` and above into one sorted array. Returns their number. */
size_t workers_sort_samples(struct workers *workers, int first, uint32_t **sorted);

/**
 * Marks the calling worker as ready and waits for the others. Returns false if another worker
 * failed.
 */
bool worker_wait_for_start(struct bench_worker *worker);

/** Pins the calling thread to the worker's CPU, if it has one. */
void worker_pin(const struct bench_worker *worker);

/** Records the failure of the calling worker as `what` followed by bus_error(). Returns -1. */
int worker_fail(struct bench_worker *worker, const char *what);

/** Returns true if a worker has failed, so that the others must stop waiting for it. */
bool worker_should_stop(const struct bench_worker *worker);

/** Adds a sample for the calling worker, unless its sample array is full. */
void worker_add_sample(struct bench_worker *worker, int64_t ns);

#endif
