/* SPDX-License-Identifier: Apache-2.0
 * The per-CPU monitoring processes of the stall detector.
 */
#include "bench/lib/stall_detector.h"

#include "base/clock.h"

#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    CPUS_MAX = 8,
    STALLS_MAX = 1 << 16,
    SLEEP_MS = 1,
    STALL_NS_MIN = 2000000, /* including the sleep */
    QUOTA_PERIOD_MS = 100,  /* the cgroup default */
    CATCH_UP_NS = 5000000,  /* time to clear the backlog after a stall */
};

struct stall_detector {
    int cpus;
    pid_t pids[CPUS_MAX];
    _Atomic int ready; /* monitoring processes that have started */
    _Atomic int count;
    struct stall {
        int64_t from_ns, until_ns;
    } stalls[STALLS_MAX];
};

/* Returns the total time that this process has spent on a run queue, from its schedstat file. */
static int64_t
queued_ns(int schedstat)
{
    char text[128] = {0};
    long long ns;
    if (pread(schedstat, text, sizeof text - 1, 0) < 0 || sscanf(text, "%*d %lld", &ns) != 1) {
        perror("/proc/self/schedstat");
        _exit(1);
    }
    return ns;
}

static void
monitor_cpu(struct stall_detector *detector, int cpu)
{
    const struct sched_param priority = {.sched_priority = 1};
    cpu_set_t set;
    CPU_ZERO(&set);
    CPU_SET((size_t)cpu, &set);
    if (sched_setaffinity(0, sizeof set, &set) < 0 ||
        sched_setscheduler(0, SCHED_FIFO, &priority) < 0) {
        perror("cannot start the stall detector");
        _exit(1);
    }
    int schedstat = open("/proc/self/schedstat", O_RDONLY | O_CLOEXEC);
    int64_t queued_before_ns = queued_ns(schedstat);
    atomic_fetch_add(&detector->ready, 1);
    for (int64_t before_ns = clock_mono_ns();;) {
        poll(NULL, 0, SLEEP_MS);
        int64_t now_ns = clock_mono_ns(), queued_now_ns = queued_ns(schedstat);
        if (now_ns - before_ns - (queued_now_ns - queued_before_ns) > STALL_NS_MIN) {
            /* Processes may write concurrently, so each reserves its own slot. */
            int at = atomic_fetch_add(&detector->count, 1);
            if (at < STALLS_MAX)
                detector->stalls[at] = (struct stall){before_ns, now_ns};
        }
        before_ns = now_ns;
        queued_before_ns = queued_now_ns;
    }
}

struct stall_detector *
stall_detector_start(int cpus)
{
    struct stall_detector *detector =
        mmap(NULL, sizeof *detector, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (detector == MAP_FAILED || cpus > CPUS_MAX) {
        perror("witness");
        exit(1);
    }
    detector->cpus = cpus;
    for (int cpu = 0; cpu < cpus; cpu++) {
        pid_t pid = fork();
        if (pid == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            monitor_cpu(detector, cpu);
        }
        detector->pids[cpu] = pid; /* the child shares this memory */
        while (pid > 0 && atomic_load(&detector->ready) == cpu && waitpid(pid, NULL, WNOHANG) == 0)
            sched_yield();
        if (atomic_load(&detector->ready) == cpu)
            exit(1);
    }
    return detector;
}

static int
count_of(const struct stall_detector *detector)
{
    int count = atomic_load(&detector->count);
    return count < STALLS_MAX ? count : STALLS_MAX;
}

int64_t
stall_detector_longest_ns(const struct stall_detector *detector, int64_t from_ns, int64_t until_ns)
{
    int64_t longest_ns = 0;
    for (int i = count_of(detector); i > 0; i--) {
        const struct stall *stall = &detector->stalls[i - 1];
        bool within = stall->from_ns < until_ns && stall->until_ns + CATCH_UP_NS > from_ns;
        if (within && stall->until_ns - stall->from_ns > longest_ns)
            longest_ns = stall->until_ns - stall->from_ns;
    }
    return longest_ns;
}

int
stall_detector_count(const struct stall_detector *detector, int *aligned)
{
    int count = count_of(detector), ends[QUOTA_PERIOD_MS] = {0};
    for (int i = 0; i < count; i++)
        ends[detector->stalls[i].until_ns / 1000000 % QUOTA_PERIOD_MS]++;
    *aligned = 0;
    for (int ms = 0; ms < QUOTA_PERIOD_MS; ms++) {
        int two = ends[ms] + ends[(ms + 1) % QUOTA_PERIOD_MS];
        *aligned = two > *aligned ? two : *aligned;
    }
    return count;
}

int64_t
stall_detector_stolen_ms(void)
{
    long long ticks = 0;
    FILE *stat = fopen("/proc/stat", "r");
    if (!stat || fscanf(stat, "cpu %*d %*d %*d %*d %*d %*d %*d %lld", &ticks) != 1)
        perror("/proc/stat");
    if (stat)
        fclose(stat);
    return ticks * 1000 / sysconf(_SC_CLK_TCK);
}

void
stall_detector_stop(struct stall_detector **detector)
{
    struct stall_detector *old = *detector;
    *detector = NULL;
    for (int cpu = 0; cpu < old->cpus; cpu++) {
        kill(old->pids[cpu], SIGKILL);
        waitpid(old->pids[cpu], NULL, 0);
    }
    munmap(old, sizeof *old);
}
