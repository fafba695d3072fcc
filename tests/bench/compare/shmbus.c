/* SPDX-License-Identifier: Apache-2.0
 * shmbus through libbus, with default settings, except for a publisher and one kind of server.
 */
#include "bench/compare/systems.h"

#include <bus/admin.h>
#include <bus/bus.h>
#include <bus/table.h>
#include <stdlib.h>

static struct bus *bus;
static struct bus_config *config; /* of the role; NULL for the defaults */
static struct bus_producer *producer;
static struct bus_topic *topic;
static struct bus_consumer *consumer;
static struct bus_requester *requester;
static struct bus_responder *responder;
static struct bus_table *table;

static int
check(int rc)
{
    if (rc < 0)
        require(false, bus_error());
    return rc;
}

static struct bus_message
message_of(const void *value)
{
    return (struct bus_message){.value = value, .value_size = value_bytes};
}

static void
open_producer(void)
{
    check(bus_producer_open(bus, config, &producer));
    check(bus_producer_topic(producer, NAME, &topic));
}

static void
open_assigned_consumer(void)
{
    struct bus_assignment from = {.topic = NAME, .offset = BUS_OFFSET_BEGINNING};
    check(bus_consumer_open(bus, NULL, &consumer));
    check(bus_assign(consumer, &from, 1));
}

static void
set(const char *name, const char *value)
{
    if (!config)
        config = bus_config_new();
    require(config != NULL, "out of memory");
    check(bus_config_set(config, name, value));
}

static void
open_publisher(void)
{
    set("when.full", "wait");
    open_producer();
    check(bus_topic_wait_readers(topic, 1, TIMEOUT_MS));
}

static void
open_subscriber(void)
{
    struct bus_assignment whole = {
        .topic = NAME, .partition = BUS_PARTITION_ALL, .offset = BUS_OFFSET_STORED};
    set("assign.start", "new");
    check(bus_consumer_open(bus, config, &consumer));
    check(bus_assign(consumer, &whole, 1));
}

static void
open_shared_consumer(void)
{
    check(bus_consumer_open(bus, config, &consumer));
    check(bus_subscribe_shared(consumer, (const char *[]){NAME}, 1));
}

static void
open_server(void)
{
    set("group.id", NAME);
    check(bus_responder_open(bus, NAME, config, &responder));
    open_shared_consumer();
}

static void
open_worker(void)
{
    check(bus_queue_ensure(bus, NAME, nullptr, nullptr));
    open_producer();
    set("group.id", NAME);
    open_shared_consumer();
}

/* A server joins its group during its first poll, and requests are rejected until then. */
static void
open_requester(void)
{
    struct bus_record reply;
    int rc;
    check(bus_requester_open(bus, NAME, NULL, &requester));

    do
        rc = bus_request(requester, &(struct bus_message){.value = ""}, &reply, TIMEOUT_MS);
    while (rc == -BUS_ERR_NO_RESPONDERS);
    check(rc);
}

static void
shmbus_open(const char *path, enum role role)
{
    setenv("BUS_SOCKET", path, 1);
    check(bus_open(NULL, &bus));

    switch (role) {
    case ROLE_SENDER:
    case ROLE_WRITER:
        open_producer();
        break;
    case ROLE_CONSUMER:
        open_assigned_consumer();
        break;
    case ROLE_PUBLISHER:
        open_publisher();
        break;
    case ROLE_SUBSCRIBER:
        open_subscriber();
        break;
    case ROLE_READER:
        open_producer();
        open_assigned_consumer();
        break;
    case ROLE_WORKER:
        open_worker();
        break;
    case ROLE_CALLER:
        open_requester();
        break;
    case ROLE_SERVER:
        open_server();
        break;
    case ROLE_TABLE:
        break;
    }
}

static void
shmbus_open_unreplicated(const char *path, enum role role)
{
    set("service.replicated", "false");
    shmbus_open(path, role);
}

static void
shmbus_send(const char *value)
{
    struct bus_message message = message_of(value);
    check(bus_send_async(topic, &message));
}

static void
shmbus_send_frame(size_t size, void (*fill)(void *frame))
{
    struct bus_loan loan;
    check(bus_loan_begin(topic, &(struct bus_message){.value_size = size}, &loan));
    fill(loan.value);
    check(bus_loan_commit(&loan, NULL));
}

static void
shmbus_write(const char *value, int count)
{
    struct bus_message message = message_of(value);
    if (count == 1) {
        check(bus_send(topic, &message, NULL));
        return;
    }

    for (int i = 0; i < count; i++)
        check(bus_send_async(topic, &message));
    check(bus_flush(producer, TIMEOUT_MS));
}

static void
shmbus_write_from_thread(const char *value, size_t size)
{
    check(bus_send(topic, &(struct bus_message){.value = value, .value_size = size}, NULL));
}

static void
shmbus_receive(void (*on_value)(const void *value))
{
    struct bus_record records[POLL_RECORDS];
    int count = check(bus_poll(consumer, records, POLL_RECORDS, -1));

    for (int i = 0; i < count; i++)
        on_value(records[i].value);
}

static void
shmbus_call(const char *value)
{
    struct bus_message request = message_of(value);
    struct bus_record reply;
    check(bus_request(requester, &request, &reply, TIMEOUT_MS));
}

static void
poll_one(struct bus_record *record)
{
    while (check(bus_poll(consumer, record, 1, -1)) == 0)
        continue;
}

static void
shmbus_work(void)
{
    struct bus_record job;
    poll_one(&job);
    check(bus_ack(consumer, &job, BUS_ACCEPT));
}

static void
shmbus_serve(void)
{
    struct bus_record request;
    poll_one(&request);

    struct bus_message reply = {.value = request.value, .value_size = request.value_size};
    check(bus_reply(responder, &request, &reply));
    check(bus_ack(consumer, &request, BUS_ACCEPT));
}

/* Each record is a batch of its own, as after bus_table_put(), which would wait for each flush. */
static void
shmbus_table_fill(const char *value, int count)
{
    check(bus_table_ensure(bus, NAME, 0, NULL));
    open_producer();

    for (int i = 0; i < count; i++) {
        char key[KEY_BYTES + 1];
        format_key(key, i);

        struct bus_message message = message_of(value);
        message.key = key;
        message.key_size = KEY_BYTES;
        check(bus_send_async(topic, &message));
    }

    check(bus_producer_close(&producer, TIMEOUT_MS));
    bus_close(&bus);
}

static void
shmbus_table_open(void)
{
    check(bus_open(NULL, &bus));
    check(bus_table_open(bus, NAME, NULL, &table));
}

static void
shmbus_table_get(const char *key)
{
    struct bus_entry entry;
    require(check(bus_table_get(table, key, KEY_BYTES, &entry)) == 1, "a key is missing");
}

static void
shmbus_table_close(void)
{
    check(bus_table_close(&table, TIMEOUT_MS));
    bus_close(&bus);
}

const struct system shmbus_system = {
    .name = "shmbus",
    .can_wait = true,
    .open = shmbus_open,
    .send = shmbus_send,
    .send_frame = shmbus_send_frame,
    .write = shmbus_write,
    .write_from_thread = shmbus_write_from_thread,
    .receive = shmbus_receive,
    .call = shmbus_call,
    .serve = shmbus_serve,
    .work = shmbus_work,
    .table_fill = shmbus_table_fill,
    .table_open = shmbus_table_open,
    .table_get = shmbus_table_get,
    .table_close = shmbus_table_close,
};

/* In a cluster, this server keeps its service on its own host. */
const struct system shmbus_unreplicated_system = {
    .name = "shmbus-unreplicated",
    .open = shmbus_open_unreplicated,
    .call = shmbus_call,
    .serve = shmbus_serve,
};
