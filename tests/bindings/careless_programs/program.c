/* SPDX-License-Identifier: Apache-2.0
 * The careless programs in C; see ../careless.py. None of them flushes or closes its producer.
 */
#define _DEFAULT_SOURCE
#include <bus/bus.h>

#include <err.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

static struct bus *bus;
static struct bus_topic *results;
static struct bus_consumer *consumer;

static void
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
}

static void
stop(int number)
{
    (void)number;
    bus_consumer_stop(consumer);
}

/* Returns the next line of standard input, or an empty one at its end. */
static const char *
read_line(void)
{
    static char *line;
    static size_t capacity;
    return getline(&line, &capacity, stdin) < 0 ? "" : line;
}

static bool
store(const void *name, size_t name_size, const char *line)
{
    if (strcmp(line, "fail\n") == 0)
        return false;

    struct bus_message result = {
        .key = name, .key_size = name_size, .value = line, .value_size = strlen(line)};
    check(bus_send_async(results, &result));
    printf("done %.*s\n", (int)name_size, (const char *)name);
    return true;
}

static bool
handle(const struct bus_record *input)
{
    printf("start %.*s\n", (int)input->value_size, (const char *)input->value);
    return store(input->value, input->value_size, read_line());
}

static void
run_sender(void)
{
    const char *line;
    for (int number = 0; *(line = read_line()); number++) {
        char name[16];
        snprintf(name, sizeof name, "%d", number);
        if (!store(name, strlen(name), line))
            errx(1, "bad input");
    }
}

static void
open_consumer(void)
{
    struct bus_config *config = bus_config_new();
    check(bus_config_set(config, "group.id", "inputs"));
    check(bus_consumer_open(bus, config, &consumer));
    signal(SIGTERM, stop);
}

static void
run_pipeline(void)
{
    open_consumer();
    check(bus_subscribe(consumer, (const char *[]){"inputs"}, 1));

    int count;
    for (struct bus_record inputs[100]; (count = bus_poll(consumer, inputs, 100, -1)) > 0;)
        for (int i = 0; i < count; i++)
            if (!handle(&inputs[i]))
                errx(1, "bad input");

    check(count);
    check(bus_consumer_close(&consumer, -1));
}

static void
run_worker(void)
{
    open_consumer();
    check(bus_subscribe_shared(consumer, (const char *[]){"inputs"}, 1));

    int count;
    for (struct bus_record job; (count = bus_poll(consumer, &job, 1, -1)) > 0;) {
        if (handle(&job))
            bus_ack(consumer, &job, BUS_ACCEPT);
        else
            bus_retry(consumer, &job, 0, "bad input");
    }

    check(count);
    check(bus_consumer_close(&consumer, -1));
}

static void
run_server(void)
{
    struct bus_responder *responder;
    check(bus_responder_open(bus, "inputs", NULL, &responder));
    open_consumer();
    check(bus_subscribe_shared(consumer, (const char *[]){"inputs"}, 1));

    int count;
    for (struct bus_record request; (count = bus_poll(consumer, &request, 1, -1)) > 0;) {
        struct bus_message reply = {.value = request.value, .value_size = request.value_size};
        if (handle(&request))
            bus_reply(responder, &request, &reply);
        else
            bus_reply_error(responder, &request, "bad input");
        bus_ack(consumer, &request, BUS_ACCEPT);
    }

    check(count);
    check(bus_consumer_close(&consumer, -1));
}

int
main(int argc, char **argv)
{
    setvbuf(stdout, NULL, _IOLBF, 0);
    struct bus_config *config = bus_config_new();
    for (int i = 2; i < argc; i += 2)
        check(bus_config_set(config, argv[i], argv[i + 1]));

    struct bus_producer *producer;
    check(bus_open(config, &bus));
    check(bus_producer_open(bus, NULL, &producer));
    check(bus_producer_topic(producer, "results", &results));

    if (strcmp(argv[1], "sender") == 0)
        run_sender();
    else if (strcmp(argv[1], "pipeline") == 0)
        run_pipeline();
    else if (strcmp(argv[1], "worker") == 0)
        run_worker();
    else
        run_server();
}
