/* SPDX-License-Identifier: Apache-2.0
 * The producer of streams.py. It sends numbered records of 100 bytes (large: 1024) to the topic
 * "t".
 *
 *     streams COUNT plain|large|callback flush|crash [LINGER_MS]
 *     streams PARTITIONS overflow crash
 */
#include <bus/bus.h>

#include <err.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

static long reported;

static void
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
}

static void
on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    (void)context;
    check(delivery->error);
    if ((long)opaque != reported || delivery->offset != reported)
        errx(1, "report %ld is out of order", reported);
    reported++;
}

/* Stops itself, and then exceeds the space of each partition. Prints how often it slept for each.
 */
static void
overflow(struct bus_topic *topic, long partitions)
{
    static char value[1000000];
    struct bus_message message = {.value = value, .has_partition = true};
    for (message.partition = 0; message.partition < partitions; message.partition++)
        check(bus_send_async(topic, &message));
    raise(SIGSTOP);
    message.value_size = sizeof value;
    for (message.partition = 0; message.partition < partitions; message.partition++) {
        struct rusage before, after;
        getrusage(RUSAGE_THREAD, &before);
        for (int i = 0; i < 5; i++)
            check(bus_send_async(topic, &message));
        getrusage(RUSAGE_THREAD, &after);
        printf("%ld\n", after.ru_nvcsw - before.ru_nvcsw);
    }
    fflush(stdout);
    raise(SIGKILL);
}

int
main(int argc, char **argv)
{
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_config *config = bus_config_new();
    if (argc > 4)
        check(bus_config_set(config, "linger.ms", argv[4]));
    check(bus_open(NULL, &bus));
    check(bus_producer_open(bus, config, &producer));
    if (strcmp(argv[2], "callback") == 0)
        bus_producer_on_delivery(producer, on_delivery, NULL);
    check(bus_producer_topic(producer, "t", &topic));
    long count = strtol(argv[1], NULL, 10);
    if (strcmp(argv[2], "overflow") == 0)
        overflow(topic, count);
    int size = strcmp(argv[2], "large") == 0 ? 1024 : 100;
    for (long i = 0; i < count; i++) {
        char value[1025];
        snprintf(value, sizeof value, "%0*ld", size, i);
        check(bus_send_async(
            topic, &(struct bus_message){
                       .value = value, .value_size = (size_t)size, .opaque = (void *)i}));
    }
    if (strcmp(argv[3], "crash") == 0)
        raise(SIGKILL);
    struct bus_producer_counters counters;
    check(bus_flush(producer, -1));
    bus_producer_get_counters(producer, &counters);
    printf("%llu %ld\n", (unsigned long long)counters.batches, reported);
    check(bus_producer_close(&producer, -1));
    bus_config_free(&config);
    bus_close(&bus);
}
