/* SPDX-License-Identifier: Apache-2.0
 * Starts and supervises the worker processes of a benchmark.
 */
#include "busctl/bench/workers.h"

#include "base/check.h"
#include "base/err.h"

#include <errno.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* Each wake-up of the parent may take a CPU from a worker, which would show in its percentiles. */
enum { SUPERVISE_EVERY_NS = 50000000 };

static void *
map_shared(size_t bytes)
{
    void *p = mmap(
        NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    return p == MAP_FAILED ? NULL : p;
}

static size_t
samples_bytes(const struct workers *workers)
{
    return (size_t)workers->count * workers->samples_max * sizeof *workers->samples;
}

static int
workers_init(struct workers *workers, const struct workers_options *options)
{
    MUST(options->count > 0 && options->count <= WORKERS_MAX);
    *workers = (struct workers){.count = options->count, .samples_max = options->samples_max};
    workers->shared = map_shared(sizeof *workers->shared);
    if (workers->shared && workers->samples_max)
        workers->samples = map_shared(samples_bytes(workers));
    if (!workers->shared || (workers->samples_max && !workers->samples))
        return err_sys(errno, "cannot map shared memory for the benchmark");
    return 0;
}

void
workers_fini(struct workers *workers)
{
    if (workers->samples)
        munmap(workers->samples, samples_bytes(workers));
    if (workers->shared)
        munmap(workers->shared, sizeof *workers->shared);
    *workers = (struct workers){0};
}

static void
sleep_briefly(void)
{
    nanosleep(&(struct timespec){.tv_nsec = 50000}, NULL);
}

bool
worker_wait_for_start(struct bench_worker *worker)
{
    struct workers_shared *shared = worker->shared;
    atomic_fetch_add_explicit(&shared->ready, 1, memory_order_acq_rel);
    /* Acquire: pairs with the release of `go` in supervise(). */
    while (!atomic_load_explicit(&shared->go, memory_order_acquire)) {
        if (worker_should_stop(worker))
            return false;
        sleep_briefly();
    }
    return true;
}

void
worker_pin(const struct bench_worker *worker)
{
    cpu_set_t set;
    if (worker->cpu < 0)
        return;
    CPU_ZERO(&set);
    CPU_SET((size_t)worker->cpu, &set);
    sched_setaffinity(0, sizeof set, &set);
}

int
worker_fail(struct bench_worker *worker, const char *what)
{
    int expected = 0;
    /* Only the first worker to fail writes the text. The parent reads it after that worker exits.
     */
    if (atomic_compare_exchange_strong(&worker->shared->failed, &expected, 1))
        snprintf(worker->shared->error, sizeof worker->shared->error, "%s: %s", what, bus_error());
    return -1;
}

bool
worker_should_stop(const struct bench_worker *worker)
{
    return atomic_load_explicit(&worker->shared->failed, memory_order_relaxed) != 0;
}

void
worker_add_sample(struct bench_worker *worker, int64_t ns)
{
    if (worker->report->samples < worker->samples_max)
        worker->samples[worker->report->samples++] = ns < UINT32_MAX ? (uint32_t)ns : UINT32_MAX;
}

static _Noreturn void
worker_main(struct workers *workers, const struct workers_options *options, int index)
{
    signal(SIGINT, SIG_DFL);
    signal(SIGTERM, SIG_DFL);
    prctl(PR_SET_PDEATHSIG, SIGKILL);

    struct bench_worker worker = {.shared = workers->shared,
        .context = options->context,
        .index = index,
        .cpu = options->cpus ? options->cpus[index] : -1,
        .samples =
            workers->samples ? workers->samples + (size_t)index * workers->samples_max : NULL,
        .samples_max = workers->samples_max,
        .report = &workers->shared->reports[index]};
    _exit(options->run_worker(&worker) < 0 ? 1 : 0);
}

/** Reaps one worker. Returns false if none has exited. */
static bool
reap(struct workers *workers, pid_t *pids, int *left, int flags)
{
    int status;
    pid_t pid = waitpid(-1, &status, flags);
    if (pid <= 0)
        return false;

    for (int i = 0; i < workers->count; i++) {
        if (pids[i] != pid)
            continue;
        pids[i] = 0;
        --*left;

        /* A worker that has crashed has not called worker_fail(), so record its failure here. */
        int expected = 0;
        if (status != 0 && atomic_compare_exchange_strong(&workers->shared->failed, &expected, 1))
            snprintf(workers->shared->error, sizeof workers->shared->error,
                "a benchmark process exited early (status %d)", status);
    }
    return true;
}

static void
kill_all(struct workers *workers, pid_t *pids, int left)
{
    for (int i = 0; i < workers->count; i++)
        if (pids[i] > 0)
            kill(pids[i], SIGKILL);
    while (left > 0 && (reap(workers, pids, &left, 0) || errno == EINTR)) {
    }
}

/** Waits until all workers are ready, releases them, and waits for them to exit. */
static int
supervise(struct workers *workers, pid_t *pids, bool (*may_continue)(void))
{
    struct workers_shared *shared = workers->shared;
    int left = workers->count;
    bool is_cancelled = false;

    /* Relaxed: the text of a failure is read only after its worker has been reaped. */
    while (left > 0 && !atomic_load_explicit(&shared->failed, memory_order_relaxed)) {
        if (reap(workers, pids, &left, WNOHANG))
            continue;
        if ((is_cancelled = !may_continue()))
            break;

        /* Acquire and release: pair with those in worker_wait_for_start(). */
        if (atomic_load_explicit(&shared->ready, memory_order_acquire) == workers->count)
            atomic_store_explicit(&shared->go, 1, memory_order_release);
        nanosleep(&(struct timespec){.tv_nsec = SUPERVISE_EVERY_NS}, NULL);
    }

    kill_all(workers, pids, left);
    if (is_cancelled)
        return err_set(BUS_ERR_TIMED_OUT, "cancelled");
    if (atomic_load(&shared->failed))
        return err_set(BUS_ERR_SYSTEM, "%s", shared->error);
    return 0;
}

int
workers_run(
    struct workers *workers, const struct workers_options *options, bool (*may_continue)(void))
{
    pid_t pids[WORKERS_MAX] = {0};
    int rc = workers_init(workers, options);
    for (int i = 0; i < workers->count && rc == 0; i++) {
        pids[i] = fork();
        if (pids[i] == 0)
            worker_main(workers, options, i);
        if (pids[i] < 0) {
            rc = err_sys(errno, "cannot start benchmark process %d", i);
            pids[i] = 0;
            kill_all(workers, pids, i);
        }
    }

    return rc < 0 ? rc : supervise(workers, pids, may_continue);
}

static int
by_value(const void *a, const void *b)
{
    uint32_t left = *(const uint32_t *)a, right = *(const uint32_t *)b;
    return left < right ? -1 : left > right;
}

size_t
workers_sort_samples(struct workers *workers, int first, uint32_t **sorted)
{
    /* Close the gaps between the workers' samples in place. */
    uint32_t *to = workers->samples + (size_t)first * workers->samples_max;
    size_t count = 0;
    for (int i = first; i < workers->count; i++) {
        size_t samples = workers->shared->reports[i].samples;
        memmove(
            to + count, workers->samples + (size_t)i * workers->samples_max, samples * sizeof *to);
        count += samples;
    }

    qsort(to, count, sizeof *to, by_value);
    *sorted = to;
    return count;
}
