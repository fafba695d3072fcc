/* SPDX-License-Identifier: Apache-2.0
 * shmbus through libbus, with the same guarantee as the others: records survive a server crash, but
 * not a power loss.
 */
#include "bench/peers/peers.h"

#include <bus/bus.h>
#include <stdlib.h>

enum { BATCH_RECORDS = 1000, TIMEOUT_MS = 60000 };

struct link {
    struct bus *bus;
    struct bus_producer *producer;
    struct bus_topic *topic;
    struct bus_consumer *consumer, *worker;
};

static const char name[] = "bench-peers";

static void
need(int rc, const char *what)
{
    if (rc < 0)
        peer_fail(what, bus_error());
}

static void *
link_open(const char *address, bool recreate)
{
    struct link *link = calloc(1, sizeof *link);
    struct bus_config *config = bus_config_new();
    if (!link || !config)
        peer_fail(address, "out of memory");
    need(bus_config_set(config, "socket.path", address), address);
    need(bus_config_set(config, "acks", "1"), "acks");
    need(bus_open(config, &link->bus), address);
    if (recreate) {
        (void)bus_topic_delete(link->bus, name);
        need(bus_topic_create(link->bus, name, &(struct bus_topic_options){.partitions = 1}), name);
    }
    struct bus_assignment from = {.topic = name, .offset = BUS_OFFSET_BEGINNING};
    need(bus_producer_open(link->bus, config, &link->producer), "producer");
    need(bus_producer_topic(link->producer, name, &link->topic), name);
    need(bus_consumer_open(link->bus, config, &link->consumer), "consumer");
    need(bus_assign(link->consumer, &from, 1), name);
    bus_config_free(&config);
    return link;
}

static void
link_publish(void *context, const char *value, size_t size, int count)
{
    struct link *link = context;
    struct bus_message messages[BATCH_RECORDS];
    int per_batch = count < BATCH_RECORDS ? count : BATCH_RECORDS;
    for (int i = 0; i < per_batch; i++)
        messages[i] =
            (struct bus_message){.timestamp_ms = BUS_TIME_NOW, .value = value, .value_size = size};
    for (int sent = 0; sent < count; sent += per_batch)
        need(bus_send_many(link->topic, messages, per_batch), "send");
    need(bus_flush(link->producer, TIMEOUT_MS), "flush");
}

static void
link_read(void *context, int count)
{
    struct link *link = context;
    struct bus_record records[BATCH_RECORDS];
    while (count > 0) {
        int got = bus_poll(link->consumer, records,
            count < BATCH_RECORDS ? (int)count : BATCH_RECORDS, TIMEOUT_MS);
        need(got, "poll");
        count -= got;
    }
}

/* Each poll accepts the job of the previous one. */
static void
link_work(void *context, int count)
{
    struct link *link = context;
    struct bus_record job;
    if (!link->worker) {
        struct bus_config *config = bus_config_new();
        if (!config)
            peer_fail("worker", "out of memory");
        need(bus_config_set(config, "group.id", name), "group.id");
        need(bus_consumer_open(link->bus, config, &link->worker), "worker");
        need(bus_subscribe_shared(link->worker, (const char *[]){name}, 1), name);
        bus_config_free(&config);
    }
    for (int got; count > 0; count -= got) {
        need(got = bus_poll(link->worker, &job, 1, TIMEOUT_MS), "poll");
        if (got > 0)
            need(bus_ack(link->worker, &job, BUS_ACCEPT), "ack");
    }
    need(bus_commit_sync(link->worker, -1), "commit");
}

static void
link_close(void *context)
{
    struct link *link = context;
    bus_consumer_close(&link->consumer, -1);
    bus_consumer_close(&link->worker, -1);
    bus_producer_close(&link->producer, TIMEOUT_MS);
    bus_close(&link->bus);
    free(link);
}

const struct peer peer_bus = {"shmbus", link_open, link_publish, link_read, link_close, link_work};
