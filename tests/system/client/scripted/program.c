/* SPDX-License-Identifier: Apache-2.0
 * A program without a log callback, which scripted_client.py controls.
 *
 * Its arguments are the names and values of settings. It reads one command from each line of its
 * input, and prints "result" and the return value of the call. The topic is always "t".
 */
#include <bus/bus.h>
#include <err.h>
#include <stdio.h>
#include <string.h>

static struct bus *bus;
static struct bus_producer *producer;
static struct bus_topic *topic;
static struct bus_consumer *consumer;

static int
send_record(int partition, int size, int64_t timestamp_ms)
{
    static char value[4 << 20];
    const struct bus_message message = {.value = value,
        .value_size = (size_t)size,
        .partition = partition,
        .has_partition = true,
        .timestamp_ms = timestamp_ms};
    return bus_send_async(topic, &message);
}

/* Sends records from the distant future, to each partition in turn. Returns how many failed. */
static int
send_invalid(int count)
{
    int failed = 0;
    for (int i = 0; i < count; i++)
        failed += send_record(i % bus_topic_partitions(topic), 1, INT64_MAX / 2) == 0 &&
                  bus_flush(producer, -1) < 0;
    return failed;
}

static int
poll_record(int timeout_ms)
{
    const char *name = "t";
    if (!consumer &&
        (bus_consumer_open(bus, NULL, &consumer) < 0 || bus_subscribe(consumer, &name, 1) < 0))
        errx(1, "%s", bus_error());

    struct bus_record record;
    return bus_poll(consumer, &record, 1, timeout_ms);
}

static int
run(const char *command, int first, int second)
{
    if (strcmp(command, "send") == 0)
        return send_record(first, second, 0);
    if (strcmp(command, "invalid") == 0)
        return send_invalid(first);
    if (strcmp(command, "flush") == 0)
        return bus_flush(producer, first);
    if (strcmp(command, "close") == 0)
        return bus_producer_close(&producer, first);
    if (strcmp(command, "poll") == 0)
        return poll_record(first);
    if (strcmp(command, "connected") == 0)
        return bus_connected(bus);
    if (strcmp(command, "silence") != 0)
        errx(1, "unknown command %s", command);

    bus_on_log(bus, NULL, NULL);
    return 0;
}

int
main(int argc, char **argv)
{
    struct bus_config *config = bus_config_new();
    for (int i = 1; i + 1 < argc; i += 2)
        if (bus_config_set(config, argv[i], argv[i + 1]) < 0)
            errx(1, "%s", bus_error());
    if (bus_open(config, &bus) < 0 || bus_producer_open(bus, NULL, &producer) < 0 ||
        bus_producer_topic(producer, "t", &topic) < 0)
        errx(1, "%s", bus_error());
    bus_config_free(&config);

    char line[100], command[100];
    while (fgets(line, sizeof line, stdin)) {
        int first = 0, second = 0;
        if (sscanf(line, "%99s %d %d", command, &first, &second) > 0)
            printf("result %d\n", run(command, first, second));
        fflush(stdout);
    }

    bus_consumer_close(&consumer, -1);
    bus_producer_close(&producer, 0);
    bus_close(&bus);
    return 0;
}
