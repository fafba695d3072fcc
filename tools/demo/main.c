/* SPDX-License-Identifier: Apache-2.0
 * The demo run by ./quickstart. It sends real input through a topic with four partitions and reads
 * it back, killing busd along the way. With --cluster, it runs the demo of cluster.c instead,
 * and with --keep that of traffic.c afterwards.
 *
 *     demo [--cluster [--keep]] BUSD FILE
 */
#include "base/clock.h"
#include "base/math.h"
#include "demo/clients.h"
#include "demo/cluster.h"
#include "demo/daemon.h"
#include "demo/process.h"
#include "demo/traffic.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    RECORDS_ENOUGH = 200000, /* the input is repeated until either limit is reached */
    BYTES_ENOUGH = 500000000,
};

static int
create_topic(const struct demo_daemon *daemon)
{
    struct bus *bus = NULL;
    int rc = demo_connect(daemon->socket, &bus);
    if (rc == 0)
        rc = bus_topic_create(
            bus, DEMO_TOPIC, &(struct bus_topic_options){.partitions = DEMO_PARTITIONS});
    if (rc < 0)
        fprintf(stderr, "demo: %s\n", bus_error());
    bus_close(&bus);
    return rc < 0 ? rc : 0;
}

typedef int demo_client(const char *, const struct stanzas *, struct demo_journal *);

static pid_t
start_client(demo_client *client, const struct demo_daemon *daemon, const struct stanzas *stanzas,
    struct demo_journal *journal)
{
    pid_t pid = demo_fork();
    if (pid == 0)
        _exit(client(daemon->socket, stanzas, journal));
    return pid;
}

/*
 * Waits until the producer has sent `goal` records, and returns false if it does not. Without busd,
 * it can only fill the space that is preallocated, and little may be left on a busy machine.
 */
static bool
wait_for_producer(struct demo_journal *journal, int64_t goal)
{
    enum { DOWN_MS_MAX = 2000 };
    const struct timespec pause = {.tv_nsec = 200000};
    int64_t deadline_ms = clock_mono_ms() + DOWN_MS_MAX;
    while (atomic_load(&journal->sent) < goal && clock_mono_ms() < deadline_ms)
        nanosleep(&pause, NULL);
    return atomic_load(&journal->sent) >= goal;
}

/* Kills busd a third of the way through. The consumer must read all that is sent without it. */
static bool
kill_and_restart(struct demo_daemon *daemon, struct demo_journal *journal)
{
    double ready_ms = 0;

    demo_step("busd killed with SIGKILL");
    if (!demo_wait_for(&journal->read, journal->total / 3, &journal->failed))
        return false;
    demo_daemon_stop(daemon, SIGKILL);
    int64_t sent = atomic_load(&journal->sent), read = atomic_load(&journal->read);
    printf("after %" PRId64 " records\n", read);

    demo_step("clients continue without busd");
    int64_t goal = min_i64(sent + journal->total / 20, journal->total);
    if (!wait_for_producer(journal, goal))
        goal = atomic_load(&journal->sent);
    if (!demo_wait_for(&journal->read, goal, &journal->failed))
        return false;
    printf("%" PRId64 " sent, %" PRId64 " read meanwhile\n", atomic_load(&journal->sent) - sent,
        atomic_load(&journal->read) - read);

    demo_step("busd restarted");
    if (demo_daemon_start(daemon, &ready_ms) < 0)
        return false;
    printf("ready after %.1f ms\n", ready_ms);
    return true;
}

static int
compare(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static void
report(struct demo_journal *journal, const struct stanzas *stanzas)
{
    double seconds = (double)(journal->ended_ns - journal->started_ns) / 1e9;
    double bytes = (double)stanzas->bytes / (double)stanzas->count * (double)journal->streamed;
    int64_t *took = demo_took_ns(journal, journal->streamed);
    size_t count = (size_t)(journal->total - journal->streamed);
    qsort(took, count, sizeof *took, compare);

    demo_step("throughput");
    printf("%.0f records/s, %.1f MB/s, one record per batch\n", (double)journal->streamed / seconds,
        bytes / seconds / 1e6);

    demo_step("latency, one record at a time");
    printf("p50 %.1f µs, p99 %.1f µs, p99.9 %.1f µs from send to verification\n",
        (double)took[count / 2] / 1e3, (double)took[count - 1 - count / 100] / 1e3,
        (double)took[count - 1 - count / 1000] / 1e3);
}

static bool
stream(struct demo_daemon *daemon, const struct stanzas *stanzas, struct demo_journal *journal)
{
    if (create_topic(daemon) < 0)
        return false;

    pid_t consumer = start_client(demo_consume, daemon, stanzas, journal);
    pid_t producer = start_client(demo_produce, daemon, stanzas, journal);
    bool good = kill_and_restart(daemon, journal);

    if (good)
        demo_step("all read and verified, in order");
    good = good && demo_wait_for(&journal->read, journal->total, &journal->failed);
    good = demo_reap(producer, good);
    if (!demo_reap(consumer, good))
        return false;
    printf("%" PRId64 " records\n", atomic_load(&journal->read));

    demo_step("lookups by offset and by time");
    int lookups = demo_check_lookups(daemon->socket, stanzas, journal);
    if (lookups < 0)
        return false;
    printf("%d records in %d partitions\n", lookups, DEMO_PARTITIONS);

    report(journal, stanzas);
    return true;
}

static int64_t
rounds_of(const struct stanzas *stanzas)
{
    int64_t by_records = 1 + RECORDS_ENOUGH / (int64_t)stanzas->count;
    int64_t by_bytes = 1 + BYTES_ENOUGH / (int64_t)stanzas->bytes;
    return by_records < by_bytes ? by_records : by_bytes;
}

static bool
run(struct demo_daemon *daemon, const struct stanzas *stanzas, const char *path)
{
    double ready_ms = 0;
    int64_t rounds = rounds_of(stanzas);
    struct demo_journal *journal = demo_journal_new(rounds * (int64_t)stanzas->count);
    if (!journal) {
        fprintf(stderr, "demo: out of memory\n");
        return false;
    }

    printf("shmbus: sending %s through a topic with %d partitions and reading it back\n", path,
        DEMO_PARTITIONS);
    demo_step("input");
    printf("%zu stanzas, %.1f MB, %" PRId64 " times\n", stanzas->count,
        (double)stanzas->bytes / 1e6, rounds);

    demo_step("busd ready");
    if (demo_daemon_start(daemon, &ready_ms) < 0)
        return false;
    printf("after %.1f ms\n", ready_ms);
    return stream(daemon, stanzas, journal);
}

/* Stops the daemons, and removes their files unless they can explain a failure. */
static void
finish(struct demo_daemon *daemons, int count, bool good)
{
    if (demo_signal() || !good)
        puts(demo_signal() ? "\nInterrupted." : "\nThe demo FAILED; see above.");

    for (int i = 0; i < count; i++) {
        bool keep = !good && !demo_signal();
        demo_daemon_stop(&daemons[i], keep ? SIGTERM : SIGKILL);
        if (keep)
            printf("The data and the busd log are in %s\n", daemons[i].dir);
        else
            demo_daemon_clean(&daemons[i]);
    }
}

/* Prepares `needed` daemons. Sets `*count` to those that need finish(), even after a failure. */
static bool
prepare_daemons(
    struct demo_daemon *daemons, const char *busd, int needed, bool serves_http, int *count)
{
    for (*count = 0; *count < needed; ++*count)
        if (demo_daemon_prepare(&daemons[*count], busd) != 0)
            return false;

    for (int i = 0; serves_http && i < needed; i++)
        if (demo_reserve_port(&daemons[i].http_port) != 0)
            return false;
    return true;
}

int
main(int argc, char **argv)
{
    struct demo_daemon daemons[DEMO_BROKERS];
    struct stanzas stanzas;

    bool is_cluster = argc > 1 && strcmp(argv[1], "--cluster") == 0;
    bool keeps = is_cluster && argc > 2 && strcmp(argv[2], "--keep") == 0;
    if (argc != 3 + is_cluster + keeps) {
        fprintf(stderr, "usage: demo [--cluster [--keep]] BUSD FILE\n");
        return 2;
    }

    const char *busd = argv[argc - 2], *path = argv[argc - 1];
    if (stanzas_read(path, &stanzas) < 0)
        return 1;

    demo_catch_signals();
    int count;
    bool good = prepare_daemons(daemons, busd, is_cluster ? DEMO_BROKERS : 1, keeps, &count);

    if (good)
        good = is_cluster ? demo_cluster(daemons, &stanzas, path) : run(daemons, &stanzas, path);
    if (good && !demo_signal())
        puts("Success: the output matches the input.");
    if (good && keeps)
        good = demo_traffic(daemons, &stanzas);

    finish(daemons, count, good);
    stanzas_free(&stanzas);
    /* As in a shell, the exit status after a signal is 128 plus its number. */
    return demo_signal() ? 128 + demo_signal() : !good;
}
