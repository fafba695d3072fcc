/* SPDX-License-Identifier: Apache-2.0
 * The processes of a benchmark: started together, each with room for its samples.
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
    WORKER_ERROR_BYTES = 640, /* of what a member says before it ends */
    CACHE_LINE_BYTES = 64,    /* a cache line */
};

/** What one process reports. */
struct worker_report {
    int64_t start_ns; /* monotonic */
    int64_t end_ns;
    int64_t records;
    size_t samples; /* taken */
};

/** In memory that all share. Lines that are written often stand alone. */
struct workers_shared {
    _Alignas(CACHE_LINE_BYTES) _Atomic int ready;
    _Alignas(CACHE_LINE_BYTES) _Atomic int go;
    _Alignas(CACHE_LINE_BYTES) _Atomic int failed;
    _Alignas(CACHE_LINE_BYTES) _Atomic int finished; /* producers that have sent everything */
    _Alignas(CACHE_LINE_BYTES) _Atomic int64_t sent; /* records, by all producers */
    _Alignas(CACHE_LINE_BYTES) _Atomic int64_t ping; /* lines for the floor */
    _Alignas(CACHE_LINE_BYTES) _Atomic int64_t pong;
    _Alignas(CACHE_LINE_BYTES) struct worker_report reports[WORKERS_MAX];
    char error[WORKER_ERROR_BYTES]; /* of the first that failed */
};

/** A process as it sees itself. */
struct bench_worker {
    struct workers_shared *shared;
    void *context;
    int index;
    int cpu;           /* to run on, -1: any */
    uint32_t *samples; /* nanoseconds */
    size_t samples_max;
    struct worker_report *report;
};

/** The work of a process; returns 0, or negative after member_fail(). */
typedef int worker_fn(struct bench_worker *worker);

struct workers_options {
    int count;          /* processes, at most TEAM_MAX */
    const int *cpus;    /* of the members; NULL: not pinned */
    size_t samples_max; /* each */
    worker_fn *run_worker;
    void *context; /* for the members; borrowed */
};

struct workers {
    struct workers_shared *shared;
    uint32_t *samples; /* all members' */
    size_t samples_max;
    int count;
};

/**
 * Runs the team: starts the processes, lets them go together when all are ready, waits for all.
 * Returns 0 or a failure (text in bus_error()); then no process is left. The caller looks at the
 * reports and calls team_fini() in any case. Blocks: until all have ended.
 */
int workers_run(struct workers *workers, const struct workers_options *options);

/** Releases the shared memory. */
void workers_fini(struct workers *workers);

/** Gathers the samples of members `first` and up in one sorted array; returns their number. */
size_t workers_sort_samples(struct workers *workers, int first, uint32_t **sorted);

/** In a member: says that it is ready and waits for the others. False: another one failed. */
bool worker_wait_for_start(struct bench_worker *worker);

/** In a member: pins the calling thread, when a CPU was given. */
void worker_pin(const struct bench_worker *worker);

/** In a member: keeps why it cannot go on (bus_error() behind `what`). Returns -1. */
int worker_fail(struct bench_worker *worker, const char *what);

/** In a member: whether another one failed, so that waiting has no end. */
bool worker_should_stop(const struct bench_worker *worker);

/** In a member: adds a sample, if there is room. */
void worker_add_sample(struct bench_worker *worker, int64_t ns);

#endif
