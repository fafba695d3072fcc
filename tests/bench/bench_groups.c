/* SPDX-License-Identifier: Apache-2.0
 * Measures the time from the start, the exit or the death of a group member until the new owner of
 * a partition has read its first record. Two processes share two partitions, and commit when they
 * revoke one.
 *
 *     bench_groups SOCKET
 */
#include <bus/bus.h>

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { PARTITIONS = 2, ROUNDS = 21, POLL_MS = 1000, TIMEOUT_MS = 60000 };

static const char topic[] = "bench-groups";
static struct bus_config *config;
static int reads[2]; /* a pipe with the time at which each record was read */
static volatile sig_atomic_t stopping;
static struct bus_consumer *consumer; /* of this member */

static int64_t
now_us(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

static void
check(int rc, const char *what)
{
    if (rc >= 0)
        return;
    fprintf(stderr, "bench_groups: %s failed: %s\n", what, bus_error());
    exit(1);
}

/* ---- Member ---------------------------------------------------------------------------------- */

static void
on_term(int number)
{
    (void)number;
    stopping = 1;
    bus_consumer_wakeup(consumer);
}

/* Each new owner reads the last record of its partition again. */
static void
on_rebalance(void *context, struct bus_consumer *from, enum bus_rebalance what,
    const struct bus_assignment *list, size_t count)
{
    (void)context;
    if (what == BUS_REVOKED)
        check(bus_commit_offsets(from, list, count, -1), "commit");
    for (size_t i = 0; what == BUS_ASSIGNED && i < count; i++)
        check(bus_seek(from, topic, list[i].partition, list[i].offset - 1), "seek");
}

_Noreturn static void
run_member(void)
{
    const char *const topics[] = {topic};
    struct bus *bus;
    check(bus_open(config, &bus), "open");
    check(bus_consumer_open(bus, config, &consumer), "open");
    signal(SIGTERM, on_term);
    bus_consumer_on_rebalance(consumer, on_rebalance, NULL);
    check(bus_subscribe(consumer, topics, 1), "subscribe");
    while (!stopping) {
        struct bus_record record;
        int count = bus_poll(consumer, &record, 1, POLL_MS);
        int64_t at_us = now_us();
        check(count, "poll");
        if (count > 0)
            check((int)write(reads[1], &at_us, sizeof at_us), "write");
    }
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    exit(0);
}

/* ---- Group ----------------------------------------------------------------------------------- */

static pid_t
start_member(void)
{
    pid_t process = fork();
    check(process, "fork");
    if (process == 0)
        run_member();
    return process;
}

/* Returns the time at which a member reads the next record. */
static int64_t
wait_for_record(void)
{
    int64_t at_us;
    struct pollfd readable = {.fd = reads[0], .events = POLLIN};
    if (poll(&readable, 1, TIMEOUT_MS) == 1 && read(reads[0], &at_us, sizeof at_us) > 0)
        return at_us;
    fprintf(stderr, "bench_groups: timed out waiting for a rebalance\n");
    exit(1);
}

static int
compare_times(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static void
report(const char *event, int64_t *us)
{
    qsort(us, ROUNDS, sizeof *us, compare_times);
    int64_t median_us = us[ROUNDS / 2];
    printf("%-6s min %6.1f ms   median %6.1f ms   max %6.1f ms\n", event, (double)us[0] / 1000,
        (double)median_us / 1000, (double)us[ROUNDS - 1] / 1000);
    fflush(stdout);
}

/* Starts a second member and ends it with this signal, many times. */
static void
measure(const char *event, int signal_number)
{
    int64_t join_us[ROUNDS], end_us[ROUNDS];
    for (int i = 0; i < ROUNDS; i++) {
        int64_t from_us = now_us();
        pid_t process = start_member();
        join_us[i] = wait_for_record() - from_us;
        from_us = now_us();
        kill(process, signal_number);
        end_us[i] = wait_for_record() - from_us;
        waitpid(process, NULL, 0);
    }
    report("join", join_us);
    report(event, end_us);
}

/* Creates the topic, with one record in each partition. */
static void
create_topic(void)
{
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *handle;
    check(bus_open(config, &bus), "open");
    int rc = bus_topic_create(bus, topic, &(struct bus_topic_options){.partitions = PARTITIONS});
    if (rc != -BUS_ERR_TOPIC_ALREADY_EXISTS) {
        check(rc, "create");
        check(bus_producer_open(bus, NULL, &producer), "open");
        check(bus_producer_topic(producer, topic, &handle), "open");
        struct bus_message message = {.has_partition = true, .timestamp_ms = BUS_TIME_NOW};
        for (; message.partition < PARTITIONS; message.partition++)
            check(bus_send(handle, &message, NULL), "send");
        check(bus_producer_close(&producer, TIMEOUT_MS), "send");
    }
    bus_close(&bus);
}

int
main(int argc, char **argv)
{
    if (argc != 2) {
        fprintf(stderr, "usage: bench_groups SOCKET\n");
        return 2;
    }
    config = bus_config_new();
    check(bus_config_set(config, "socket.path", argv[1]), "socket.path");
    check(bus_config_set(config, "group.id", topic), "group.id");
    check(bus_config_set(config, "enable.auto.commit", "false"), "enable.auto.commit");
    check(bus_config_set(config, "auto.offset.reset", "latest"), "auto.offset.reset");
    check(pipe(reads), "pipe");
    create_topic();
    pid_t first = start_member();
    for (int i = 0; i < PARTITIONS; i++)
        wait_for_record();
    measure("leave", SIGTERM);
    measure("kill", SIGKILL);
    kill(first, SIGTERM);
    waitpid(first, NULL, 0);
    bus_config_free(&config);
    return 0;
}
