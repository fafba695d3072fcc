/* SPDX-License-Identifier: Apache-2.0
 * Streams records with default settings, through libbus and through librdkafka, to the same broker.
 * Each run has a new topic, and ends when all records are acknowledged. Prints JSON.
 *
 *     bench_defaults SOCKET HOST:PORT [RUNS]
 */
#include "bench/lib/results.h"

#include <bus/bus.h>
#include <err.h>
#include <librdkafka/rdkafka.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define TOPIC "bench-defaults"

enum { RUNS_MAX = 15, POLL_RECORDS = 1000 };

static const struct stream {
    const char *name;
    size_t size;
    int count, partitions;
    bool has_callback;
} streams[] = {
    {"100 B", 100, 2000000, 1, false},
    {"100 B, 24 partitions", 100, 2000000, 24, false},
    {"100 B, delivery callback", 100, 2000000, 1, true},
    {"1 KiB", 1024, 400000, 1, false},
    {"1 KiB, 24 partitions", 1024, 400000, 24, false},
};

static struct bus *bus;
static const char *address;
static char value[1024];

static double
now_s(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static void
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
}

static void
check_kafka(rd_kafka_resp_err_t error)
{
    if (error)
        errx(1, "librdkafka: %s", rd_kafka_err2str(error));
}

static void
on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    (void)context;
    (void)opaque;
    check(delivery->error);
}

static void
on_kafka_delivery(rd_kafka_t *producer, const rd_kafka_message_t *message, void *context)
{
    (void)producer;
    (void)context;
    check_kafka(message->err);
}

/* Returns the seconds that the stream takes, after a first record. So does run_librdkafka(). */
static double
run_libbus(const struct stream *stream)
{
    const struct bus_message message = {.value = value, .value_size = stream->size};
    struct bus_producer *producer;
    struct bus_topic *topic;
    check(bus_producer_open(bus, NULL, &producer));
    if (stream->has_callback)
        bus_producer_on_delivery(producer, on_delivery, NULL);
    check(bus_producer_topic(producer, TOPIC, &topic));
    check(bus_send(topic, &message, NULL));
    double start = now_s();
    for (int i = 0; i < stream->count; i++)
        check(bus_send_async(topic, &message));
    check(bus_flush(producer, -1));
    double seconds = now_s() - start;
    check(bus_producer_close(&producer, -1));
    return seconds;
}

static void
produce_and_flush(rd_kafka_t *producer, rd_kafka_topic_t *topic, size_t size, int count)
{
    for (int i = 0; i < count; i++) {
        while (rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, RD_KAFKA_MSG_F_COPY, value, size,
                   NULL, 0, NULL) < 0) {
            if (rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL)
                check_kafka(rd_kafka_last_error());
            rd_kafka_poll(producer, 1);
        }
        if (i % POLL_RECORDS == 0)
            rd_kafka_poll(producer, 0);
    }
    check_kafka(rd_kafka_flush(producer, 600000));
}

static double
run_librdkafka(const struct stream *stream)
{
    char text[256];
    rd_kafka_conf_t *config = rd_kafka_conf_new();
    if (rd_kafka_conf_set(config, "bootstrap.servers", address, text, sizeof text) != 0)
        errx(1, "%s", text);
    if (stream->has_callback)
        rd_kafka_conf_set_dr_msg_cb(config, on_kafka_delivery);
    rd_kafka_t *producer = rd_kafka_new(RD_KAFKA_PRODUCER, config, text, sizeof text);
    if (!producer)
        errx(1, "%s", text);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(producer, TOPIC, NULL);
    produce_and_flush(producer, topic, stream->size, 1);
    double start = now_s();
    produce_and_flush(producer, topic, stream->size, stream->count);
    double seconds = now_s() - start;
    rd_kafka_topic_destroy(topic);
    rd_kafka_destroy(producer);
    return seconds;
}

/* Returns millions of records a second. */
static double
measure(const struct stream *stream, double (*run)(const struct stream *))
{
    check(bus_topic_create(
        bus, TOPIC, &(struct bus_topic_options){.partitions = stream->partitions}));
    double seconds = run(stream);
    check(bus_topic_delete(bus, TOPIC));
    return stream->count / seconds / 1e6;
}

int
main(int argc, char **argv)
{
    long runs = argc > 3 ? strtol(argv[3], NULL, 10) : 5;
    if (argc < 3 || runs < 1 || runs > RUNS_MAX)
        errx(2, "usage: bench_defaults SOCKET HOST:PORT [RUNS], with 1 to %d runs", RUNS_MAX);
    setenv("BUS_SOCKET", argv[1], 1);
    address = argv[2];
    check(bus_open(NULL, &bus));
    for (size_t i = 0; i < sizeof streams / sizeof *streams; i++) {
        double local[RUNS_MAX], remote[RUNS_MAX];
        for (long run = 0; run < runs; run++) {
            local[run] = measure(&streams[i], run_libbus);
            remote[run] = measure(&streams[i], run_librdkafka);
        }
        char name[64];
        snprintf(name, sizeof name, "libbus, %s", streams[i].name);
        results_print_json(name, "M records/s", local, (int)runs);
        snprintf(name, sizeof name, "librdkafka, %s", streams[i].name);
        results_print_json(name, "M records/s", remote, (int)runs);
    }
    bus_close(&bus);
}
