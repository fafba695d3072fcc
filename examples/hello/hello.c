/* SPDX-License-Identifier: Apache-2.0
 * Sends a greeting, and prints all greetings so far.
 *
 *     cc hello.c $(pkg-config --cflags --libs libbus)
 */
#include <bus/bus.h>

#include <err.h>
#include <stdio.h>
#include <string.h>

static int
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
    return rc;
}

int
main(void)
{
    struct bus *bus;
    check(bus_open(NULL, &bus));
    const struct bus_topic_options options = {.partitions = 1, .if_not_exists = true};
    check(bus_topic_create(bus, "greetings", &options));

    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_delivery sent;
    const char *text = "hello from C";
    check(bus_producer_open(bus, NULL, &producer));
    check(bus_producer_topic(producer, "greetings", &topic));
    struct bus_message message = {.has_partition = true, .value = text, .value_size = strlen(text)};
    check(bus_send(topic, &message, &sent));
    check(bus_producer_close(&producer, -1));

    struct bus_consumer *consumer;
    struct bus_assignment from = {.topic = "greetings", .offset = BUS_OFFSET_BEGINNING};
    check(bus_consumer_open(bus, NULL, &consumer));
    check(bus_assign(consumer, &from, 1));
    for (int64_t last = -1; last < sent.offset;) {
        struct bus_record records[100]; /* they point into the log until the next poll */
        int count = check(bus_poll(consumer, records, 100, -1));
        for (int i = 0; i < count; i++) {
            printf("%.*s\n", (int)records[i].value_size, (const char *)records[i].value);
            last = records[i].offset;
        }
    }
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
}
