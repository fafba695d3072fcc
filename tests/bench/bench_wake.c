/* SPDX-License-Identifier: Apache-2.0
 * Measures the wake-up latency of a sleeping consumer, from before the send to after the poll, in
 * microseconds. The baseline is a bare futex between the same two processes. Each side has its own
 * process and CPU, and each record is sent only once the consumer is asleep.
 *
 *     bench_wake SOCKET
 */
#include "bench/lib/results.h"

#include <bus/bus.h>

#include <limits.h>
#include <linux/futex.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { ROUNDS = 500, RUNS = 5 };

struct shared {
    _Atomic uint32_t word;
    _Atomic int64_t sent_ns;
    _Atomic int waiter; /* its pid, once it is ready */
    int64_t took_ns[ROUNDS];
};

static const char topic[] = "bench-wake";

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
    fprintf(stderr, "bench_wake: %s: %s\n", what, bus_error());
    exit(1);
}

static int
by_value(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

/* ---- Baseline -------------------------------------------------------------------------------- */

static void
baseline_wait(struct shared *shared, const char *socket)
{
    (void)socket;
    atomic_store(&shared->waiter, getpid());
    for (uint32_t seen = 0; seen < ROUNDS; seen++) {
        while (atomic_load(&shared->word) == seen)
            syscall(SYS_futex, &shared->word, FUTEX_WAIT, seen, NULL, NULL, 0);
        shared->took_ns[seen] = now_ns() - atomic_load(&shared->sent_ns);
    }
}

static void
baseline_send(struct shared *shared, const char *socket)
{
    (void)socket;
    while (!atomic_load(&shared->waiter))
        sched_yield();
    for (int i = 0; i < ROUNDS; i++) {
        wait_until_asleep(atomic_load(&shared->waiter));
        atomic_store(&shared->sent_ns, now_ns());
        atomic_fetch_add(&shared->word, 1);
        syscall(SYS_futex, &shared->word, FUTEX_WAKE, INT_MAX, NULL, NULL, 0);
    }
}

/* ---- Through the log ------------------------------------------------------------------------- */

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

static void
bus_wait(struct shared *shared, const char *socket)
{
    struct bus *bus = connect_to_busd(socket);
    struct bus_consumer *consumer;
    struct bus_assignment assignment = {.topic = topic, .offset = BUS_OFFSET_END};
    struct bus_record record;
    if (bus_consumer_open(bus, NULL, &consumer) < 0 || bus_assign(consumer, &assignment, 1) < 0 ||
        bus_poll(consumer, &record, 1, 0) < 0)
        fail("consume");
    atomic_store(&shared->waiter, getpid());
    for (int i = 0; i < ROUNDS; i++) {
        int got;
        while ((got = bus_poll(consumer, &record, 1, 1000)) == 0) {
        }
        if (got < 0)
            fail("poll");
        shared->took_ns[i] = now_ns() - atomic_load(&shared->sent_ns);
    }
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
}

static void
bus_produce(struct shared *shared, const char *socket)
{
    struct bus *bus = connect_to_busd(socket);
    struct bus_producer *producer;
    struct bus_topic *to;
    struct bus_config *config = bus_config_new();
    struct bus_message message = {.timestamp_ms = BUS_TIME_NOW, .value = "wake", .value_size = 4};
    if (!config || bus_config_set(config, "acks", "1") < 0 ||
        bus_producer_open(bus, config, &producer) < 0 ||
        bus_producer_topic(producer, topic, &to) < 0)
        fail("produce");
    bus_config_free(&config);
    while (!atomic_load(&shared->waiter))
        sched_yield();
    for (int i = 0; i < ROUNDS; i++) {
        wait_until_asleep(atomic_load(&shared->waiter));
        atomic_store(&shared->sent_ns, now_ns());
        if (bus_send(to, &message, NULL) < 0)
            fail("send");
    }
    bus_producer_close(&producer, 1000);
    bus_close(&bus);
}

/* Runs both sides; returns the median in microseconds. */
static double
measure(void (*waiter)(struct shared *, const char *),
    void (*sender)(struct shared *, const char *), const char *socket)
{
    struct shared *shared =
        mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED) {
        perror("mmap");
        exit(1);
    }
    pid_t child = fork();
    if (child == 0) {
        pin_to_cpu(1);
        waiter(shared, socket);
        _exit(0);
    }
    pin_to_cpu(0);
    sender(shared, socket);
    waitpid(child, NULL, 0);
    qsort(shared->took_ns, ROUNDS, sizeof shared->took_ns[0], by_value);
    double p50_us = (double)shared->took_ns[ROUNDS / 2] / 1e3;
    munmap(shared, sizeof *shared);
    return p50_us;
}

int
main(int argc, char **argv)
{
    if (argc != 2) {
        fprintf(stderr, "usage: bench_wake SOCKET (busd must have the topic %s)\n", topic);
        return 2;
    }
    for (int i = 0; i < RUNS; i++) {
        double baseline = measure(baseline_wait, baseline_send, argv[1]);
        double bus = measure(bus_wait, bus_produce, argv[1]);
        printf("sleeping consumer: p50 %.1f us, raw futex %.1f us, ratio %.2f\n", bus, baseline,
            bus / baseline);
    }
    return 0;
}
