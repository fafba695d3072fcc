/* SPDX-License-Identifier: Apache-2.0
 * The demo run by ./quickstart. It sends real input through a topic with four partitions and reads
 * it back, killing busd along the way.
 *
 *     demo BUSD FILE
 */
#include "demo/clients.h"
#include "demo/daemon.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    RECORDS_ENOUGH = 200000, /* the input is repeated until either limit is reached */
    BYTES_ENOUGH = 500000000,
    TIMEOUT_S = 120,
};

static void
step(const char *name)
{
    printf("  %-34s ", name);
    fflush(stdout);
}

/* Waits until `count` reaches `goal`. Returns false if a client fails or the wait times out. */
static bool
wait_for(struct demo_journal *journal, _Atomic int64_t *count, int64_t goal)
{
    struct timespec pause = {.tv_nsec = 200000};
    for (time_t end = time(NULL) + TIMEOUT_S; time(NULL) < end; nanosleep(&pause, NULL)) {
        if (atomic_load(count) >= goal)
            return true;
        if (atomic_load(&journal->failed))
            return false;
    }
    fprintf(stderr, "demo: timed out waiting for the producer and consumer\n");
    return false;
}

/*
 * Creates or deletes the topic. Deleting it frees its shared memory, which is outside the temporary
 * directory.
 */
static int
change_topic(const struct demo_daemon *daemon, bool make)
{
    struct bus_config *config = bus_config_new();
    struct bus *bus;
    int rc = -1;
    if (config && bus_config_set(config, "socket.path", daemon->socket) == 0 &&
        bus_open(config, &bus) == 0) {
        rc = make ? bus_topic_create(bus, DEMO_TOPIC, DEMO_PARTITIONS, NULL, 0)
                  : bus_topic_delete(bus, DEMO_TOPIC);
        bus_close(&bus);
    }
    if (rc < 0)
        fprintf(stderr, "demo: %s\n", bus_error());
    bus_config_free(&config);
    return rc;
}

typedef int demo_client(const char *, const struct stanzas *, struct demo_journal *);

static pid_t
start_client(demo_client *client, const struct demo_daemon *daemon, const struct stanzas *stanzas,
    struct demo_journal *journal)
{
    pid_t pid = fork();
    if (pid == 0)
        _exit(client(daemon->socket, stanzas, journal));
    return pid;
}

/* Kills busd a third of the way through. Both clients must make progress until it is restarted. */
static bool
kill_and_restart(struct demo_daemon *daemon, struct demo_journal *journal)
{
    double ready_ms = 0;
    step("busd killed with SIGKILL");
    if (!wait_for(journal, &journal->read, journal->total / 3))
        return false;
    demo_daemon_stop(daemon, SIGKILL);
    int64_t sent = atomic_load(&journal->sent), read = atomic_load(&journal->read);
    printf("after %" PRId64 " records\n", read);
    step("clients continue without busd");
    int64_t more = journal->total / 20;
    if (!wait_for(journal, &journal->sent, sent + more) ||
        !wait_for(journal, &journal->read, read + more))
        return false;
    printf("%" PRId64 " sent, %" PRId64 " read meanwhile\n", atomic_load(&journal->sent) - sent,
        atomic_load(&journal->read) - read);
    step("busd restarted");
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
    step("throughput");
    printf("%.0f records/s, %.1f MB/s, one record per batch\n", (double)journal->streamed / seconds,
        bytes / seconds / 1e6);
    step("latency, one record at a time");
    printf("p50 %.1f µs, p99 %.1f µs, p99.9 %.1f µs from send to verification\n",
        (double)took[count / 2] / 1e3, (double)took[count - 1 - count / 100] / 1e3,
        (double)took[count - 1 - count / 1000] / 1e3);
}

static bool
exited_ok(pid_t pid)
{
    int status;
    return waitpid(pid, &status, 0) == pid && WIFEXITED(status) && WEXITSTATUS(status) == 0;
}

static bool
stream(struct demo_daemon *daemon, const struct stanzas *stanzas, struct demo_journal *journal)
{
    if (change_topic(daemon, true) < 0)
        return false;
    pid_t consumer = start_client(demo_consume, daemon, stanzas, journal);
    pid_t producer = start_client(demo_produce, daemon, stanzas, journal);
    bool good = kill_and_restart(daemon, journal);
    if (!good)
        atomic_store(&journal->failed, 1);
    step("all read and verified, in order");
    good = exited_ok(producer) && good;
    good = exited_ok(consumer) && good;
    if (!good)
        return false;
    printf("%" PRId64 " records\n", atomic_load(&journal->read));
    step("lookups by offset and by time");
    int lookups = demo_check_lookups(daemon->socket, stanzas, journal);
    if (lookups < 0)
        return false;
    printf("%d records in %d partitions\n", lookups, DEMO_PARTITIONS);
    report(journal, stanzas);
    return change_topic(daemon, false) == 0;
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
    step("input");
    printf("%zu stanzas, %.1f MB, %" PRId64 " times\n", stanzas->count,
        (double)stanzas->bytes / 1e6, rounds);
    step("busd ready");
    if (demo_daemon_start(daemon, &ready_ms) < 0)
        return false;
    printf("after %.1f ms\n", ready_ms);
    bool good = stream(daemon, stanzas, journal);
    demo_daemon_stop(daemon, SIGTERM);
    return good;
}

int
main(int argc, char **argv)
{
    struct demo_daemon daemon;
    struct stanzas stanzas;
    if (argc != 3) {
        fprintf(stderr, "usage: demo BUSD FILE\n");
        return 2;
    }
    if (stanzas_read(argv[2], &stanzas) < 0 || demo_daemon_prepare(&daemon, argv[1]) < 0)
        return 1;
    bool good = run(&daemon, &stanzas, argv[2]);
    printf("%s\n", good ? "Success: the output matches the input." : "The demo FAILED; see above.");
    if (good)
        demo_daemon_clean(&daemon);
    else
        printf("The data and the busd log are in %s\n", daemon.dir);
    stanzas_free(&stanzas);
    return good ? 0 : 1;
}
