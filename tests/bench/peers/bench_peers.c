/* SPDX-License-Identifier: Apache-2.0
 * Compares shmbus with other message buses. For each, it measures pipelined publishing, reading
 * everything back, the latency of one acknowledged record, and the wake-up latency of a sleeping
 * reader. The other protocols are implemented by hand, so that their client libraries are not part
 * of the measurement. The output is JSON lines like those of `busctl bench suite --json`.
 *
 *     bench_peers BUS_SOCKET REDIS_SOCKET NATS_PORT [1k|jobs]
 *
 * "-" skips a bus. 1k: values of 1 KiB. jobs: instead, a worker takes and accepts jobs singly.
 */
#include "bench/lib/results.h"
#include "bench/peers/peers.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { RUNS = 5, SINGLES = 2000, WAKES = 300, VALUE_MAX = 1024 };

/* Shared by the two processes of the wake-up measurement. */
struct shared {
    _Atomic int64_t sent_ns;
    _Atomic int reads; /* records received by the reader */
    double took_us[WAKES];
};

static char value[VALUE_MAX];

static int64_t
now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static double
thousands_per_second(int count, int64_t since_ns)
{
    return (double)count / ((double)(now_ns() - since_ns) / 1e6);
}

static double
publish_single(const struct peer *peer, void *link, size_t size)
{
    static double took_us[SINGLES];
    for (int i = 0; i < SINGLES; i++) {
        int64_t since_ns = now_ns();
        peer->publish(link, value, size, 1);
        took_us[i] = (double)(now_ns() - since_ns) / 1e3;
    }
    return results_median(took_us, SINGLES);
}

static void
read_when_woken(const struct peer *peer, const char *address, struct shared *shared)
{
    void *link = peer->open(address, false);
    for (int i = 0; i <= WAKES; i++) {
        peer->read(link, 1);
        if (i > 0)
            shared->took_us[i - 1] = (double)(now_ns() - atomic_load(&shared->sent_ns)) / 1e3;
        atomic_store(&shared->reads, i + 1);
    }
    _exit(0);
}

/* Returns the median microseconds from before a send until a sleeping process has the record. */
static double
wake(const struct peer *peer, const char *address, size_t size)
{
    struct shared *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED)
        peer_fail("mmap", "out of memory");
    void *link = peer->open(address, true);
    pid_t child = fork();
    if (child == 0)
        read_when_woken(peer, address, shared);
    for (int i = 0; i <= WAKES; i++) {
        atomic_store(&shared->sent_ns, now_ns());
        peer->publish(link, value, size, 1);
        /* The reader exits after its last record, perhaps between these two checks. */
        while (atomic_load(&shared->reads) <= i)
            if (waitpid(child, NULL, WNOHANG) == child && atomic_load(&shared->reads) <= i)
                peer_fail(peer->name, "the reader has exited early");
        if (i < WAKES)
            wait_until_asleep(child);
    }
    waitpid(child, NULL, 0);
    peer->close(link);
    double median = results_median(shared->took_us, WAKES);
    munmap(shared, sizeof *shared);
    return median;
}

static void
measure(const struct peer *peer, const char *address, size_t size, int count)
{
    double published[RUNS], read[RUNS], single[RUNS], woken[RUNS];
    for (int i = 0; i < RUNS; i++) {
        void *link = peer->open(address, true);
        int64_t since_ns = now_ns();
        peer->publish(link, value, size, count);
        published[i] = thousands_per_second(count, since_ns);
        single[i] = publish_single(peer, link, size);
        since_ns = now_ns();
        peer->read(link, count);
        read[i] = thousands_per_second(count, since_ns);
        peer->close(link);
        woken[i] = wake(peer, address, size);
    }
    char name[64];
    snprintf(name, sizeof name, "%s, %zu B", peer->name, size);
    results_print_json(name, "k published/s", published, RUNS);
    results_print_json(name, "k read/s", read, RUNS);
    results_print_json(name, "us until acknowledged", single, RUNS);
    results_print_json(name, "us until woken", woken, RUNS);
}

static void
measure_jobs(const struct peer *peer, const char *address)
{
    double rates[RUNS];
    void *link = peer->open(address, true);
    for (int i = 0; i <= RUNS * SINGLES; i++)
        peer->publish(link, value, 100, 1);
    peer->work(link, 1); /* joins the group */
    for (int i = 0; i < RUNS; i++) {
        int64_t since_ns = now_ns();
        peer->work(link, SINGLES);
        rates[i] = thousands_per_second(SINGLES, since_ns);
    }
    peer->close(link);
    results_print_json(peer->name, "k single jobs/s", rates, RUNS);
}

int
main(int argc, char **argv)
{
    static const struct {
        const struct peer *peer;
        int count; /* records per run, sized for a few seconds at most */
    } peers[] = {{&peer_bus, 2000000}, {&peer_redis, 200000}, {&peer_nats, 200000}};
    bool is_jobs = argc == 5 && strcmp(argv[4], "jobs") == 0;
    if (argc != 4 && !is_jobs && (argc != 5 || strcmp(argv[4], "1k") != 0)) {
        fprintf(stderr,
            "usage: bench_peers BUS_SOCKET REDIS_SOCKET NATS_PORT [1k|jobs] ('-' skips one)\n");
        return 2;
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    memset(value, 'v', sizeof value);
    for (int i = 0; i < 3; i++) {
        if (strcmp(argv[i + 1], "-") == 0)
            continue;
        if (!is_jobs)
            measure(peers[i].peer, argv[i + 1], argc == 5 ? VALUE_MAX : 100, peers[i].count);
        else if (peers[i].peer->work)
            measure_jobs(peers[i].peer, argv[i + 1]);
    }
    return 0;
}
