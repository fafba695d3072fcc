/* SPDX-License-Identifier: Apache-2.0
 * A third-party program, valid as both C and C++, that uses only what `make install` installs. It
 * produces and consumes one record, and prints libbus's errors for a few invalid calls.
 */
#include <bus/bus.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { WAIT_MS = 10000, TOO_LARGE_BYTES = 8 << 20 };

static void
must(int rc, const char *what)
{
    if (rc >= 0)
        return;
    fprintf(stderr, "%s: %s\n", what, bus_error());
    exit(1);
}

static void
print_error(int rc, const char *what)
{
    printf("%s %s: %s\n", what, rc < 0 ? bus_err_name(rc) : "passed", bus_error());
}

static struct bus_message
message(const void *value, size_t value_size)
{
    struct bus_message result;
    memset(&result, 0, sizeof result);
    result.value = value;
    result.value_size = value_size;
    return result;
}

static void
produce(struct bus *bus, struct bus_config *config, const char *name)
{
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_delivery delivery;
    must(bus_producer_open(bus, config, &producer), "producer");
    must(bus_producer_topic(producer, name, &topic), "topic");
    struct bus_message hello = message("hello", 5);
    must(bus_send(topic, &hello, &delivery), "send");
    void *large_value = calloc(1, TOO_LARGE_BYTES);
    struct bus_message large = message(large_value, TOO_LARGE_BYTES);
    print_error(bus_send_async(topic, &large), "large");
    free(large_value);
    bus_producer_close(&producer, WAIT_MS);
}

static void
consume(struct bus *bus, struct bus_config *config, const char *name)
{
    struct bus_consumer *consumer;
    struct bus_assignment from;
    struct bus_record record;
    memset(&from, 0, sizeof from);
    from.topic = name;
    from.offset = BUS_OFFSET_BEGINNING;
    must(bus_consumer_open(bus, config, &consumer), "consumer");
    must(bus_assign(consumer, &from, 1), "assign");
    must(bus_poll(consumer, &record, 1, WAIT_MS) - 1, "poll");
    printf("read %.*s\n", (int)record.value_size, (const char *)record.value);
    bus_consumer_close(&consumer, -1);
}

int
main(int argc, char **argv)
{
    struct bus *bus;
    struct bus_config *config = bus_config_new();
    if (argc != 3)
        return 2;
    must(bus_config_set(config, "socket.path", argv[1]), "socket.path");
    must(bus_open(config, &bus), "open");
    must(bus_topic_create(bus, argv[2], NULL), "create");
    produce(bus, config, argv[2]);
    consume(bus, config, argv[2]);
    print_error(bus_topic_add_partitions(bus, argv[2], 1), "grow");
    print_error(bus_records_delete(bus, argv[2], 0, 9, NULL), "delete");
    bus_close(&bus);
    bus_config_free(&config);
    return 0;
}
