/* SPDX-License-Identifier: Apache-2.0
 * Measures how much the removal of default-size (1 GiB) segments delays clients. Every millisecond,
 * a producer appends 64 KiB to another topic, and a client requests the end offset of the topic
 * that is losing segments. Latency is measured from the scheduled time, so a stall counts against
 * every operation that it delays. The phases are: idle, deletion of the oldest segments, and
 * compaction of the others.
 *
 *     bench_deletion SOCKET
 *
 * Needs 10 GiB of disk space.
 */
#include "base/clock.h"

#include <bus/bus.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/timerfd.h>
#include <unistd.h>

enum {
    VALUE_BYTES = 64 * 1024,
    SEGMENT_RECORDS = (1 << 30) / VALUE_BYTES,
    DELETED_SEGMENTS = 3,
    COMPACTED_SEGMENTS = 3,
    KEY_RECORDS = 100, /* consecutive records per key, so no compacted segment is empty */
    PERIOD_NS = 1000000,
    SAMPLES = 10000,
};

static const char large[] = "removal-large", stream[] = "removal-stream";

/** A client with its own connection. */
struct probe {
    void (*act)(struct probe *probe);
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *topic;
    int64_t took_ns[SAMPLES];
};

static void
check(int rc, const char *what)
{
    if (rc >= 0)
        return;
    fprintf(stderr, "bench_deletion: %s: %s\n", what, bus_error());
    exit(1);
}

static void
probe_open(struct probe *probe, const char *socket)
{
    struct bus_config *config = bus_config_new();
    check(config ? bus_config_set(config, "socket.path", socket) : -1, socket);
    check(bus_open(config, &probe->bus), socket);
    bus_config_free(&config);
}

static void
probe_write_to(struct probe *probe, const char *topic)
{
    struct bus_config *config = bus_config_new();
    check(config ? bus_config_set(config, "acks", "1") : -1, topic);
    check(bus_topic_create(probe->bus, topic, &(struct bus_topic_options){.partitions = 1}), topic);
    check(bus_producer_open(probe->bus, config, &probe->producer), topic);
    check(bus_producer_topic(probe->producer, topic, &probe->topic), topic);
    bus_config_free(&config);
}

static void
send_key(struct probe *probe, int key)
{
    static const char value[VALUE_BYTES];
    struct bus_message message = {.timestamp_ms = BUS_TIME_NOW,
        .key = &key,
        .key_size = sizeof key,
        .value = value,
        .value_size = sizeof value};
    check(bus_send(probe->topic, &message, NULL), "send");
}

static void
append(struct probe *probe)
{
    send_key(probe, 0);
}

static void
query_end_offset(struct probe *probe)
{
    int64_t offset, found_ms;
    check(bus_offset_find(probe->bus, large, 0, BUS_OFFSET_END, &offset, &found_ms), "ask");
}

/** Sleeps until `when_ns`, to pace a probe. */
static void
wait_until(int timer, int64_t when_ns)
{
    struct itimerspec when = {
        .it_value = {.tv_sec = when_ns / 1000000000, .tv_nsec = when_ns % 1000000000}};
    uint64_t times;
    if (timerfd_settime(timer, TFD_TIMER_ABSTIME, &when, NULL) < 0 ||
        read(timer, &times, sizeof times) < 0) {
        perror("timer");
        exit(1);
    }
}

static void *
probe_run(void *context)
{
    struct probe *probe = context;
    int timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC);
    int64_t due_ns = clock_mono_ns();
    for (int i = 0; i < SAMPLES; i++, due_ns += PERIOD_NS) {
        wait_until(timer, due_ns);
        probe->act(probe);
        probe->took_ns[i] = clock_mono_ns() - due_ns;
    }
    close(timer);
    return NULL;
}

static int
by_value(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static void
report(const char *name, struct probe *probe)
{
    qsort(probe->took_ns, SAMPLES, sizeof probe->took_ns[0], by_value);
    printf("  %s p99 %7.2f ms, longest %7.1f ms", name,
        (double)probe->took_ns[SAMPLES * 99 / 100] / 1e6,
        (double)probe->took_ns[SAMPLES - 1] / 1e6);
}

static void
measure(const char *name, struct probe *writer, struct probe *requester)
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, probe_run, requester) != 0)
        abort();
    probe_run(writer);
    pthread_join(thread, NULL);
    printf("%-10s", name);
    report("append", writer);
    report("request", requester);
    printf("\n");
    fflush(stdout);
}

int
main(int argc, char **argv)
{
    static struct probe writer = {.act = append}, requester = {.act = query_end_offset};
    const struct bus_setting compact = {"cleanup.policy", "compact"};
    int64_t start;
    if (argc != 2) {
        fprintf(stderr, "usage: bench_deletion SOCKET\n");
        return 2;
    }
    probe_open(&writer, argv[1]);
    probe_open(&requester, argv[1]);
    probe_write_to(&writer, stream);
    probe_write_to(&requester, large);
    for (int i = 0; i < (DELETED_SEGMENTS + COMPACTED_SEGMENTS) * SEGMENT_RECORDS; i++)
        send_key(&requester, i / KEY_RECORDS);
    bus_producer_close(&requester.producer, 1000);
    measure("settling", &writer, &requester);
    measure("alone", &writer, &requester);
    check(bus_records_delete(requester.bus, large, 0, DELETED_SEGMENTS * SEGMENT_RECORDS, &start),
        "delete records");
    measure("deletion", &writer, &requester);
    check(bus_topic_alter(requester.bus, large, &compact, 1), "alter");
    check(bus_topic_compact(requester.bus, large, 0), "compact");
    measure("compaction", &writer, &requester);
    bus_producer_close(&writer.producer, 1000);
    check(bus_topic_delete(requester.bus, large), large);
    check(bus_topic_delete(requester.bus, stream), stream);
    bus_close(&writer.bus);
    bus_close(&requester.bus);
    return 0;
}
