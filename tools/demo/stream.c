/* SPDX-License-Identifier: Apache-2.0
 * The producer and consumer of the cluster demo. Neither has any code for fail-overs.
 */
#include "demo/stream.h"

#include "base/clock.h"

#include <inttypes.h>
#include <stdio.h>

enum { POLL_RECORDS = 256, POLL_MS = 20 };

static void
advance(struct demo_progress *progress, int64_t records, int64_t *last_ns)
{
    int64_t now = clock_mono_ns();
    if (now - *last_ns > atomic_load(&progress->pause_ns))
        atomic_store(&progress->pause_ns, now - *last_ns);
    *last_ns = now;
    atomic_fetch_add(&progress->records, records);
}

int
demo_stream_produce(const char *socket, const struct stanzas *stanzas, struct demo_stream *stream)
{
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *topic;
    if (demo_connect(socket, &bus) < 0 || bus_producer_open(bus, NULL, &producer) < 0 ||
        bus_producer_topic(producer, DEMO_TOPIC, &topic) < 0)
        return demo_report_failure(&stream->failed, "producer");

    for (int64_t last_ns = clock_mono_ns(); !atomic_load(&stream->stop);) {
        int64_t first = atomic_load(&stream->sent.records);
        for (int64_t number = first; number < first + DEMO_WINDOW; number++) {
            struct demo_message message;
            demo_message_init(&message, stanzas, number);
            message.message.partition = (int32_t)(number % DEMO_PARTITIONS);
            message.message.has_partition = true;
            if (bus_send_async(topic, &message.message) < 0)
                return demo_report_failure(&stream->failed, "producer");
        }

        if (bus_flush(producer, -1) < 0)
            return demo_report_failure(&stream->failed, "producer");
        advance(&stream->sent, DEMO_WINDOW, &last_ns);
    }

    bus_producer_close(&producer, 0);
    bus_close(&bus);
    return 0;
}

static bool
is_next(const struct bus_record *record, const struct stanzas *stanzas, int64_t *next)
{
    int64_t expected = next[record->partition]++ * DEMO_PARTITIONS + record->partition;
    int64_t number = demo_verify(record, stanzas);
    if (number >= 0 && number != expected)
        fprintf(stderr,
            "demo: offset %" PRId64 " of partition %d has record %" PRId64 " instead of %" PRId64
            "\n",
            record->offset, (int)record->partition, number, expected);
    return number == expected;
}

int
demo_stream_consume(const char *socket, const struct stanzas *stanzas, struct demo_stream *stream)
{
    static struct bus_record records[POLL_RECORDS];
    struct bus *bus;
    struct bus_consumer *consumer;

    /* The previous consumer has stopped after a whole window, so all partitions continue at the
     * same offset. */
    int64_t next[DEMO_PARTITIONS];
    for (int i = 0; i < DEMO_PARTITIONS; i++)
        next[i] = atomic_load(&stream->read.records) / DEMO_PARTITIONS;
    if (demo_connect(socket, &bus) < 0 || bus_consumer_open(bus, NULL, &consumer) < 0 ||
        demo_assign_all(consumer, next[0]) < 0)
        return demo_report_failure(&stream->failed, "consumer");

    int64_t last_ns = clock_mono_ns();
    while (atomic_load(&stream->read.records) < atomic_load(&stream->end)) {
        int got = bus_poll(consumer, records, POLL_RECORDS, POLL_MS);
        if (got < 0)
            return demo_report_failure(&stream->failed, "consumer");

        for (int i = 0; i < got; i++)
            if (!is_next(&records[i], stanzas, next))
                return atomic_store(&stream->failed, 1), 1;
        if (got > 0)
            advance(&stream->read, got, &last_ns);
    }

    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    return 0;
}
