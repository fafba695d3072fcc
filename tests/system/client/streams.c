/* SPDX-License-Identifier: Apache-2.0
 * The producer of streams.py. It sends numbered records of 100 bytes (large: 1024) to the topic
 * "t".
 *
 *     streams COUNT plain|large|callback flush|crash [LINGER_MS]
 *     streams PARTITIONS overflow crash
 *     streams COUNT threads crash
 *     streams 1 cancel crash
 *     streams COUNT send|loan|paced sleeps
 */
#include <bus/bus.h>

#include <err.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>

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

static long
now_us(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

/* Sends a record, and returns a little after it is in the log, however slow busd is. */
static void
send_paced(struct bus_topic *topic, struct bus_consumer *consumer)
{
    struct bus_record record;
    int count;
    check(bus_send_async(topic, &(struct bus_message){.value = "x", .value_size = 1}));
    while ((count = bus_poll(consumer, &record, 1, -1)) == 0)
        continue;
    check(count);

    for (long until_us = now_us() + 50; now_us() < until_us;)
        continue;
}

static void
send_loan(struct bus_topic *topic)
{
    struct bus_loan loan;
    check(bus_loan_begin(topic, &(struct bus_message){.value_size = 1}, &loan));
    memcpy(loan.value, "x", 1);
    check(bus_loan_commit(&loan, NULL));
}

/* Sends one record at a time, and prints how often the threads of libbus have slept. */
static void
print_sleeps(struct bus *bus, struct bus_topic *topic, const char *kind, long count)
{
    struct bus_consumer *consumer;
    struct bus_assignment from = {.topic = "t", .offset = BUS_OFFSET_BEGINNING};
    check(bus_consumer_open(bus, NULL, &consumer));
    check(bus_assign(consumer, &from, 1));

    for (long i = 0; i < count; i++) {
        if (strcmp(kind, "paced") == 0)
            send_paced(topic, consumer);
        else if (strcmp(kind, "loan") == 0)
            send_loan(topic);
        else
            check(bus_send(topic, &(struct bus_message){.value = "x", .value_size = 1}, NULL));
    }

    struct rusage thread, process;
    getrusage(RUSAGE_THREAD, &thread);
    getrusage(RUSAGE_SELF, &process);
    printf("%ld\n", process.ru_nvcsw - thread.ru_nvcsw);
    check(bus_consumer_close(&consumer, -1));
}

struct thread_work {
    struct bus_topic *topic;
    _Atomic long remaining; /* records, for all threads together */
};

static void *
send_each(void *arg)
{
    struct thread_work *work = arg;
    while (atomic_fetch_sub_explicit(&work->remaining, 1, memory_order_relaxed) > 0)
        check(bus_send(work->topic, &(struct bus_message){.value = "x", .value_size = 1}, NULL));
    return NULL;
}

/* Calls bus_send() on eight threads, and ends the process without another flush. */
static void
send_on_threads(struct bus_topic *topic, long count)
{
    enum { THREADS = 8 };
    struct thread_work work = {topic, count};
    pthread_t threads[THREADS];
    for (int i = 0; i < THREADS; i++)
        if (pthread_create(&threads[i], NULL, send_each, &work) != 0)
            errx(1, "cannot start a thread");
    for (int i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    raise(SIGKILL);
}

static void *
send_when_cancelled(void *topic)
{
    pthread_cancel(pthread_self());
    int rc = bus_send(topic, &(struct bus_message){.value = "x", .value_size = 1}, NULL);
    return rc < 0 ? topic : NULL;
}

/* Sends on a cancelled thread after the end of the input, by when another one must be flushing. */
static void
cancel_waiter(struct bus_topic *topic)
{
    struct thread_work work = {topic, 1};
    pthread_t flusher, waiter;
    void *result = NULL;
    if (pthread_create(&flusher, NULL, send_each, &work) != 0 || getchar() != EOF ||
        pthread_create(&waiter, NULL, send_when_cancelled, topic) != 0)
        errx(1, "cannot start a thread");

    pthread_join(waiter, &result);
    if (result != topic)
        errx(1, "the send has not timed out");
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
    if (strcmp(argv[2], "cancel") == 0)
        check(bus_config_set(config, "delivery.timeout.ms", "2000"));
    check(bus_open(NULL, &bus));
    check(bus_producer_open(bus, config, &producer));
    if (strcmp(argv[2], "callback") == 0)
        bus_producer_on_delivery(producer, on_delivery, NULL);
    check(bus_producer_topic(producer, "t", &topic));
    long count = strtol(argv[1], NULL, 10);
    if (strcmp(argv[2], "overflow") == 0)
        overflow(topic, count);
    if (strcmp(argv[2], "threads") == 0)
        send_on_threads(topic, count);
    if (strcmp(argv[2], "cancel") == 0)
        cancel_waiter(topic);
    if (strcmp(argv[3], "sleeps") == 0) {
        print_sleeps(bus, topic, argv[2], count);
        count = 0;
    }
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
