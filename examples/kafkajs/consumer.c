/* SPDX-License-Identifier: Apache-2.0
 * Prints the orders that producer.js sends over TCP, reading them in shared memory, until it is
 * interrupted. As a member of a group, it continues where it stopped.
 */
#define _POSIX_C_SOURCE 200809L
#include <bus/bus.h>

#include <err.h>
#include <signal.h>
#include <stdio.h>

static struct bus_consumer *consumer;

static void
stop(int number)
{
    (void)number;
    bus_consumer_stop(consumer);
}

static int
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
    return rc;
}

static void
handle_signals(void (*handler)(int))
{
    struct sigaction action = {.sa_handler = handler};
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
}

int
main(void)
{
    struct bus *bus;
    check(bus_open(NULL, &bus));
    const struct bus_topic_options options = {.partitions = 1, .if_not_exists = true};
    check(bus_topic_create(bus, "orders", &options));

    struct bus_config *config = bus_config_new();
    if (!config)
        errx(1, "out of memory");
    check(bus_config_set(config, "group.id", "kitchen"));
    check(bus_consumer_open(bus, config, &consumer));
    bus_config_free(&config);
    check(bus_subscribe(consumer, (const char *[]){"orders"}, 1));

    handle_signals(stop);
    while (!bus_consumer_is_stopped(consumer)) {
        struct bus_record records[100];
        int count = check(bus_poll(consumer, records, 100, -1));
        for (const struct bus_record *order = records; order < records + count; order++)
            printf("%.*s %.*s\n", (int)order->key_size, (const char *)order->key,
                (int)order->value_size, (const char *)order->value);
        fflush(stdout);
    }
    handle_signals(SIG_DFL);
    check(bus_consumer_close(&consumer, 5000)); /* commits the position */
    bus_close(&bus);
}
