/* SPDX-License-Identifier: Apache-2.0
 * The C program of tests/bindings/exchange.py.
 */
#include <bus/bus.h>

#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
}

static void
write_records(struct bus *bus)
{
    static unsigned char bytes[70000];
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (unsigned char)i;
    struct bus_header headers[] = {{"a", "1", 1}, {"a", "2", 1}, {"empty", "", 0}, {"null", 0, 0}};
    struct bus_message messages[] = {
        {.timestamp_ms = 1700000000000,
            .key = "k\0y",
            .key_size = 3,
            .value = bytes,
            .value_size = 256,
            .headers = headers,
            .header_count = 4},
        {.has_timestamp = true, .value = ""},
        {.timestamp_ms = 1, .key = ""},
        {.timestamp_ms = 1700000000003,
            .key = "loan",
            .key_size = 4,
            .value_size = sizeof bytes,
            .headers = headers,
            .header_count = 1},
    };
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_delivery sent;
    struct bus_loan loan;
    check(bus_producer_open(bus, NULL, &producer));
    check(bus_producer_topic(producer, "exchange", &topic));
    for (int i = 0; i < 3; i++) {
        check(bus_send(topic, &messages[i], &sent));
        printf("%lld\n", (long long)sent.offset);
    }
    check(bus_loan_begin(topic, &messages[3], &loan));
    memcpy(loan.value, bytes, sizeof bytes);
    check(bus_loan_commit(&loan, &sent));
    printf("%lld\n", (long long)sent.offset);
    check(bus_producer_close(&producer, -1));
}

static void
print(const void *data, size_t size)
{
    printf(data ? " x" : " -");
    for (size_t i = 0; i < size; i++)
        printf("%02x", ((const unsigned char *)data)[i]);
}

static void
read_records(struct bus *bus, long count)
{
    struct bus_consumer *consumer;
    struct bus_assignment from = {.topic = "exchange", .offset = BUS_OFFSET_BEGINNING};
    check(bus_consumer_open(bus, NULL, &consumer));
    check(bus_assign(consumer, &from, 1));
    while (count-- > 0) {
        struct bus_record record;
        struct bus_record_header header;
        check(bus_poll(consumer, &record, 1, -1));
        printf("%lld %lld", (long long)record.offset, (long long)record.timestamp_ms);
        print(record.key, record.key_size);
        print(record.value, record.value_size);
        for (int i = 0; i < record.header_count; i++) {
            check(bus_record_get_header(&record, i, &header));
            print(header.key, header.key_size);
            print(header.value, header.value_size);
        }
        printf("\n");
    }
    bus_consumer_close(&consumer, -1);
}

static void
stream_and_crash(struct bus *bus)
{
    static const char value[100];
    struct bus_producer *producer;
    struct bus_topic *topic;
    check(bus_producer_open(bus, NULL, &producer));
    check(bus_producer_topic(producer, "crash", &topic));
    for (int i = 0; i < 20000; i++)
        check(bus_send_async(topic, &(struct bus_message){.value = value, .value_size = 100}));
    abort();
}

int
main(int argc, char **argv)
{
    struct bus *bus;
    check(bus_open(NULL, &bus));
    if (argc > 2)
        read_records(bus, strtol(argv[2], NULL, 10));
    else if (strcmp(argv[1], "crash") == 0)
        stream_and_crash(bus);
    else
        write_records(bus);
    bus_close(&bus);
}
