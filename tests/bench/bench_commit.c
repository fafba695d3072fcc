/* SPDX-License-Identifier: Apache-2.0
 * A textbook group commit, for comparison with `busctl bench durable`. Processes append 1 KiB to
 * one file and wait until it is on stable storage; one of them flushes on behalf of all waiters. It
 * uses only a mutex and a condition variable in shared memory, so any loss relative to the bare
 * disk is due to context switches.
 *
 *     bench_commit [DIR]        DIR holds the file (default: ".")
 */
#include "base/clock.h"
#include "bench/lib/results.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { RECORD_BYTES = 1024, FILE_BYTES = 256 << 20, PROCESSES_MAX = 32, RUN_MS = 2000, RUNS = 5 };

struct commit {
    pthread_mutex_t lock;
    pthread_cond_t flushed;
    int64_t end;     /* bytes written */
    int64_t durable; /* bytes on stable storage */
    int64_t stop_ms;
    int64_t records;
    bool flushing;
};

static void
must(bool good, const char *what)
{
    if (good)
        return;
    perror(what);
    exit(1);
}

/* Called with the lock held; releases it during the flush. */
static void
flush(struct commit *commit, int fd)
{
    int64_t end = commit->end;
    commit->flushing = true;
    pthread_mutex_unlock(&commit->lock);
    must(fdatasync(fd) == 0, "bench_commit: fdatasync");
    pthread_mutex_lock(&commit->lock);
    commit->flushing = false;
    commit->durable = end;
    pthread_cond_broadcast(&commit->flushed);
}

static void
produce(struct commit *commit, int fd)
{
    static const char record[RECORD_BYTES];
    while (clock_mono_ms() < commit->stop_ms) {
        pthread_mutex_lock(&commit->lock);
        must(pwrite(fd, record, sizeof record, commit->end % FILE_BYTES) == sizeof record,
            "bench_commit: write");
        int64_t end = commit->end += RECORD_BYTES;
        while (commit->durable < end)
            if (commit->flushing)
                pthread_cond_wait(&commit->flushed, &commit->lock);
            else
                flush(commit, fd);
        commit->records++;
        pthread_mutex_unlock(&commit->lock);
    }
}

static void
commit_init(struct commit *commit)
{
    pthread_mutexattr_t lock;
    pthread_condattr_t flushed;
    memset(commit, 0, sizeof *commit);
    pthread_mutexattr_init(&lock);
    pthread_mutexattr_setpshared(&lock, PTHREAD_PROCESS_SHARED);
    pthread_mutex_init(&commit->lock, &lock);
    pthread_condattr_init(&flushed);
    pthread_condattr_setpshared(&flushed, PTHREAD_PROCESS_SHARED);
    pthread_cond_init(&commit->flushed, &flushed);
    commit->stop_ms = clock_mono_ms() + RUN_MS;
}

/* Returns the records per second. */
static double
run(struct commit *commit, int fd, int processes)
{
    pid_t children[PROCESSES_MAX];
    commit_init(commit);
    for (int i = 0; i < processes; i++) {
        children[i] = fork();
        if (children[i] == 0) {
            produce(commit, fd);
            _exit(0);
        }
    }
    for (int i = 0; i < processes; i++)
        waitpid(children[i], NULL, 0);
    return (double)commit->records * 1000 / RUN_MS;
}

/* Creates a file whose blocks are allocated and written, as busd's log maintenance does. */
static int
make_file(const char *dir)
{
    static const char zeros[1 << 20];
    must(chdir(dir) == 0, "bench_commit: chdir");
    char name[] = "bench-commit-XXXXXX";
    int fd = mkstemp(name);
    must(fd >= 0, "bench_commit: cannot create the file");
    unlink(name);
    for (int at = 0; at < FILE_BYTES; at += (int)sizeof zeros)
        must(pwrite(fd, zeros, sizeof zeros, at) == sizeof zeros, "bench_commit: write");
    must(fsync(fd) == 0, "bench_commit: fsync");
    return fd;
}

int
main(int argc, char **argv)
{
    static const int processes[] = {1, 16, PROCESSES_MAX};
    int fd = make_file(argc > 1 ? argv[1] : ".");
    struct commit *commit =
        mmap(NULL, sizeof *commit, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    must(commit != MAP_FAILED, "bench_commit: mmap");
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (size_t i = 0; i < sizeof processes / sizeof *processes; i++) {
        double rate[RUNS];
        for (int j = 0; j < RUNS; j++)
            rate[j] = run(commit, fd, processes[i]);
        double median = results_median(rate, RUNS);
        printf("%2d processes, 1 KiB each      %6.0f records/s  %5.1f MB/s\n", processes[i], median,
            median * RECORD_BYTES / 1e6);
    }
    return 0;
}
