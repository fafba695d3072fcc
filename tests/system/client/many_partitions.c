/* SPDX-License-Identifier: Apache-2.0
 * A producer and a consumer of all partitions of a topic, for many_partitions.py.
 *
 * Usage: many_partitions block|eventfd|calls TOPIC, with BUS_SOCKET set. The first two modes read a
 * number from each input line. They send that many records, each to another partition and only when
 * the consumer's thread has received the previous one, and then print "received". With a negative
 * number, the records all go to the same partition.
 */
#include "lib/client_check.h"

#include <bus/bus.h>

#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { WAIT_MS = 60000, STRIDE = 37 };

static const char *name;
static struct bus_topic *topic;
static struct bus_consumer *consumer;
static int event_fd = -1;
static _Atomic int32_t expected; /* the partition of the next record, or -1 after the last one */
static sem_t received;

static void
send_to(int32_t partition)
{
    const struct bus_message message = {
        .value = "x", .value_size = 1, .partition = partition, .has_partition = true};
    CHECK_EQUAL(bus_send(topic, &message, NULL), 0);
}

/* Returns the partition of the next record, or -1 if there is none. */
static int32_t
poll_one(int timeout_ms)
{
    struct bus_record record;
    int count = bus_poll(consumer, &record, 1, timeout_ms);
    CHECK(count >= 0);
    return count > 0 ? record.partition : -1;
}

static void *
receive_all(void *unused)
{
    for (;;) {
        int32_t partition = poll_one(event_fd < 0 ? WAIT_MS : 0);
        if (partition >= 0 && expected < 0)
            return unused;
        if (partition >= 0)
            CHECK(partition == expected && sem_post(&received) == 0);
        else if (event_fd >= 0)
            poll(&(struct pollfd){.fd = event_fd, .events = POLLIN}, 1, WAIT_MS);
    }
}

static void
follow_input(void)
{
    pthread_t thread;
    CHECK(sem_init(&received, 0, 0) == 0 && pthread_create(&thread, NULL, receive_all, NULL) == 0);
    for (int count; scanf("%d", &count) == 1; puts("received")) {
        int stride = count < 0 ? 0 : STRIDE;
        for (int i = 0; i < abs(count); i++) {
            expected = (expected + stride) % bus_topic_partitions(topic);
            send_to(expected);
            while (sem_wait(&received) < 0)
                continue;
        }
    }
    expected = -1;
    send_to(0);
    CHECK_EQUAL(pthread_join(thread, NULL), 0);
}

/* Each call acts on a partition that a blocking poll has just left idle. */
static void
check_calls(void)
{
    for (int32_t partition = 0; partition < 100; partition++) {
        int64_t position;
        CHECK(poll_one(1) < 0);
        send_to(partition);
        CHECK_EQUAL(poll_one(0), partition);
        CHECK_EQUAL(bus_position(consumer, name, partition + 100, &position), 0);
        CHECK_EQUAL(bus_seek(consumer, name, partition + 100, position - 1), 0);
        CHECK_EQUAL(poll_one(1), partition + 100);
        CHECK_EQUAL(bus_pause(consumer, name, partition + 200), 0);
        send_to(partition + 200);
    }
    CHECK(poll_one(1) < 0);
    for (int32_t partition = 200; partition < 300; partition++)
        CHECK(bus_resume(consumer, name, partition) == 0 && poll_one(1) == partition);
    const struct bus_assignment one = {.topic = name, .partition = 5, .offset = BUS_OFFSET_END};
    CHECK(poll_one(1) < 0 && bus_assign(consumer, &one, 1) == 0);
    send_to(6);
    send_to(5);
    CHECK(poll_one(WAIT_MS) == 5 && poll_one(1) < 0);
}

int
main(int argc, char **argv)
{
    struct bus *bus;
    struct bus_producer *producer;
    CHECK_EQUAL(argc, 3);
    name = argv[2];
    setvbuf(stdout, NULL, _IOLBF, 0);
    struct bus_config *config = bus_config_new();
    CHECK(bus_config_set(config, "spin.us", "0") == 0 && bus_open(NULL, &bus) == 0);
    CHECK_EQUAL(bus_producer_open(bus, NULL, &producer), 0);
    CHECK_EQUAL(bus_consumer_open(bus, config, &consumer), 0);
    bus_config_free(&config);
    CHECK_EQUAL(bus_producer_topic(producer, name, &topic), 0);
    for (int32_t partition = 0; partition < bus_topic_partitions(topic); partition++)
        send_to(partition);
    const struct bus_assignment all = {
        .topic = name, .partition = BUS_PARTITION_ALL, .offset = BUS_OFFSET_END};
    CHECK_EQUAL(bus_assign(consumer, &all, 1), 0);
    if (strcmp(argv[1], "eventfd") == 0)
        CHECK((event_fd = bus_consumer_fd(consumer)) >= 0);
    if (strcmp(argv[1], "calls") == 0)
        check_calls();
    else
        follow_input();
    bus_consumer_close(&consumer, -1);
    CHECK_EQUAL(bus_producer_close(&producer, WAIT_MS), 0);
    bus_close(&bus);
    return 0;
}
