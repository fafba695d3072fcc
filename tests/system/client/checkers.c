/* SPDX-License-Identifier: Apache-2.0
 * A correct program with several threads, for ThreadSanitizer and valgrind. Usage: checkers MODE
 * [SETTING VALUE]. The mode "race" adds a real race, and "exit" closes nothing.
 */
#include <bus/bus.h>
#include <err.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

enum {
    THREADS = 3,
    RECORDS = 200,       /* per thread */
    LARGE_BYTES = 20000, /* half of the records have this size, so that a file grows */
};

static struct bus_topic *topic;
static bool has_race;
static int deliveries; /* the callbacks of one producer never overlap */
static int unprotected;

static int
check(int rc)
{
    if (rc < 0)
        errx(1, "%s", bus_error());
    return rc;
}

static void
on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    (void)context;
    check(delivery->error);
    free(opaque);
    deliveries++;
}

/* Each key is a pointer, so that only the bus orders the accesses to its memory. */
static void *
produce(void *unused)
{
    static const char value[LARGE_BYTES];
    for (int i = 0; i < RECORDS; i++) {
        char *text = strdup("intact");
        struct bus_message message = {.has_partition = true,
            .partition = i % 2 ? 0 : i / 2 % bus_topic_partitions(topic),
            .key = &text,
            .key_size = sizeof text,
            .value = value,
            .value_size = i % 2 ? sizeof value : 1,
            .opaque = i % 10 ? malloc(1) : NULL};
        check(message.opaque ? bus_send_async(topic, &message) : bus_send(topic, &message, NULL));
    }
    if (has_race)
        unprotected++;
    return unused;
}

static void *
release(void *argument)
{
    struct bus_hold *hold = argument;
    bus_hold_release(&hold);
    return NULL;
}

static void
consume(struct bus_consumer *consumer)
{
    pthread_t releasers[THREADS];
    for (int i = 0; i < THREADS * RECORDS; i++) {
        struct bus_record record;
        char *text;
        check(bus_poll(consumer, &record, 1, -1));
        memcpy(&text, record.key, sizeof text);
        if (strcmp(text, "intact") != 0)
            errx(1, "a record is wrong");
        free(text);
        if (i % RECORDS == 0) {
            struct bus_hold *hold;
            check(bus_record_hold(consumer, &record, &hold));
            pthread_create(&releasers[i / RECORDS], NULL, release, hold);
            check(bus_commit_async(consumer, NULL, 0, NULL, NULL));
        }
    }
    for (int i = 0; i < THREADS; i++)
        pthread_join(releasers[i], NULL);
}

int
main(int argc, char **argv)
{
    static struct bus *bus;
    static struct bus_producer *producer;
    static struct bus_consumer *consumer;
    struct bus_config *config = bus_config_new();
    has_race = strcmp(argv[1], "race") == 0;
    if (argc == 4)
        check(bus_config_set(config, argv[2], argv[3]));
    check(bus_config_set(config, "group.id", "g"));
    check(bus_config_set(config, "enable.auto.commit", "true"));
    check(bus_config_set(config, "auto.offset.reset", "earliest"));
    check(bus_open(config, &bus));
    check(bus_producer_open(bus, config, &producer));
    bus_producer_on_delivery(producer, on_delivery, NULL);
    check(bus_producer_topic(producer, "t", &topic));
    check(bus_consumer_open(bus, config, &consumer));
    check(bus_subscribe(consumer, (const char *[]){"t"}, 1));
    bus_config_free(&config);
    /* The consumer maps the files while they are small. */
    for (int64_t position; bus_position(consumer, "t", 0, &position) < 0;)
        check(bus_poll(consumer, &(struct bus_record){0}, 1, 100));
    pthread_t threads[THREADS];
    for (int i = 0; i < THREADS; i++)
        pthread_create(&threads[i], NULL, produce, NULL);
    consume(consumer);
    for (int i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    check(bus_flush(producer, -1));
    if (deliveries != THREADS * RECORDS * 9 / 10)
        errx(1, "%d deliveries", deliveries);
    if (strcmp(argv[1], "exit") == 0)
        return 0;
    bus_consumer_close(&consumer, -1);
    check(bus_producer_close(&producer, -1));
    bus_close(&bus);
    return 0;
}
