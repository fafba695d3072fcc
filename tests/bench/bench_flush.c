/* SPDX-License-Identifier: Apache-2.0
 * Measures how acks=all shares the disk: one record to each of 24 partitions, one record beside 100
 * quiet partitions, and a pipelined stream of 1 KiB records. "Via busd" is also the path of Kafka
 * clients. README.md says how to delay every flush, as on flash storage.
 *
 *     bench_flush SOCKET
 *
 * The topics bench-flush, bench-flush-24 and bench-flush-100 must have 1, 24 and 100 partitions.
 */
#include "base/clock.h"
#include "bench/lib/results.h"

#include <bus/bus.h>
#include <err.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

enum { ROUNDS = 21, QUIET_PAUSE_US = 200000, ROUND_PAUSE_US = 70000, STREAM_MS = 1000 };

static struct bus *bus;
static atomic_bool is_stopping;
static const char value[1024];

struct client {
    struct bus_producer *producer;
    struct bus_topic *topic;
};

static void
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
}

static void
on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    (void)context, (void)opaque;
    check(delivery->error);
}

static struct client
open_client(const char *topic, const char *setting, const char *choice, bool has_callback)
{
    struct client client;
    struct bus_config *config = bus_config_new();
    check(bus_config_set(config, setting, choice));
    check(bus_producer_open(bus, config, &client.producer));
    bus_config_free(&config);
    if (has_callback)
        bus_producer_on_delivery(client.producer, on_delivery, NULL);
    check(bus_producer_topic(client.producer, topic, &client.topic));
    return client;
}

static void
send_to_each(const struct client *client)
{
    struct bus_message message = {
        .value = value, .value_size = sizeof value, .has_partition = true};
    for (; message.partition < bus_topic_partitions(client->topic); message.partition++)
        check(bus_send_async(client->topic, &message));
}

static void
measure_rounds(const char *name, struct client client)
{
    double ms[ROUNDS];
    for (int i = 0; i < ROUNDS; i++) {
        usleep(ROUND_PAUSE_US);
        int64_t start_ns = clock_mono_ns();
        send_to_each(&client);
        check(bus_flush(client.producer, -1));
        ms[i] = (double)(clock_mono_ns() - start_ns) / NS_PER_MS;
    }
    printf("%-36s %7.1f ms\n", name, results_median(ms, ROUNDS));
    check(bus_producer_close(&client.producer, -1));
}

static void
measure_stream(const char *name, struct client client)
{
    int64_t start_ms = clock_mono_ms(), bytes = 0;
    for (; clock_mono_ms() - start_ms < STREAM_MS; bytes += (int64_t)sizeof value)
        send_to_each(&client);
    check(bus_producer_close(&client.producer, -1));
    printf("%-36s %7.1f MB/s\n", name, (double)bytes / (double)(clock_mono_ms() - start_ms) / 1e3);
}

static void *
send_quietly(void *client)
{
    /* Relaxed: it publishes no other data. Pairs with main(). */
    while (!atomic_load_explicit(&is_stopping, memory_order_relaxed)) {
        send_to_each(client);
        usleep(QUIET_PAUSE_US);
    }
    return NULL;
}

int
main(int argc, char **argv)
{
    if (argc != 2)
        errx(2, "usage: bench_flush SOCKET");
    struct bus_config *config = bus_config_new();
    check(bus_config_set(config, "socket.path", argv[1]));
    check(bus_open(config, &bus));
    bus_config_free(&config);
    measure_rounds("1 partition", open_client("bench-flush", "direct", "auto", false));
    measure_rounds("24 partitions", open_client("bench-flush-24", "direct", "auto", false));
    measure_rounds(
        "24 partitions, callback", open_client("bench-flush-24", "direct", "auto", true));
    measure_rounds(
        "24 partitions, via busd", open_client("bench-flush-24", "direct", "never", false));

    struct client quiet = open_client("bench-flush-100", "acks", "1", false);
    pthread_t thread;
    send_to_each(&quiet);
    if (pthread_create(&thread, NULL, send_quietly, &quiet) != 0)
        errx(1, "cannot start a thread");
    measure_rounds(
        "beside 100 partitions, via busd", open_client("bench-flush", "direct", "never", false));
    atomic_store_explicit(&is_stopping, true, memory_order_relaxed);
    pthread_join(thread, NULL);
    check(bus_producer_close(&quiet.producer, -1));

    measure_stream("stream", open_client("bench-flush", "linger.ms", "0", false));
    measure_stream("stream, callback", open_client("bench-flush", "linger.ms", "0", true));
    measure_stream(
        "stream, callback, linger.ms=5", open_client("bench-flush", "linger.ms", "5", true));
    bus_close(&bus);
    return 0;
}
