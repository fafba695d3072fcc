/* SPDX-License-Identifier: Apache-2.0
 * Publish/subscribe with each system, for the device. A process has one subscriber, or one wait
 * set, for all its topics.
 */
#include "bench/compare/device.h"

#include <bus/bus.h>
#include <hiredis/hiredis.h>
#include <iceoryx_binding_c/log.h>
#include <iceoryx_binding_c/publisher.h>
#include <iceoryx_binding_c/runtime.h>
#include <iceoryx_binding_c/subscriber.h>
#include <iceoryx_binding_c/wait_set.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <zmq.h>

/* ---- shmbus, with the default settings ---- */

static struct bus_topic *shmbus_topics[TOPICS_MAX];
static struct bus_consumer *shmbus_consumer;

static int
shmbus_check(int rc)
{
    if (rc < 0)
        require(false, bus_error());
    return rc;
}

static void
shmbus_open(const struct node *node)
{
    struct bus *bus;
    setenv("BUS_SOCKET", node->address, 1);
    shmbus_check(bus_open(NULL, &bus));

    struct bus_producer *producer;
    shmbus_check(bus_producer_open(bus, NULL, &producer));
    for (int i = 0; i < node->publication_count; i++)
        shmbus_check(bus_producer_topic(producer, node->publications[i].topic, &shmbus_topics[i]));

    struct bus_assignment assignments[TOPICS_MAX];
    for (int i = 0; i < node->subscription_count; i++)
        assignments[i] = (struct bus_assignment){
            .topic = node->subscriptions[i].topic, .offset = BUS_OFFSET_END};
    shmbus_check(bus_consumer_open(bus, NULL, &shmbus_consumer));
    shmbus_check(bus_assign(shmbus_consumer, assignments, (size_t)node->subscription_count));
}

static void
shmbus_publish(int publication, const char *message, size_t bytes)
{
    const struct bus_message record = {.value = message, .value_size = bytes};
    shmbus_check(bus_send_async(shmbus_topics[publication], &record));
}

static void
shmbus_receive(void)
{
    enum { POLL_RECORDS = 64 };
    struct bus_record records[POLL_RECORDS];
    int count = shmbus_check(bus_poll(shmbus_consumer, records, POLL_RECORDS, -1));

    for (int i = 0; i < count; i++)
        on_message(records[i].value);
}

/* ---- ZeroMQ: a PUB and a SUB for each process, on Unix sockets and without a proxy ---- */

static void *zeromq_publisher, *zeromq_subscriber;

static void
zeromq_check(int rc)
{
    if (rc < 0)
        require(false, zmq_strerror(zmq_errno()));
}

static void
zeromq_open(const struct node *node)
{
    char url[256];
    void *context = zmq_ctx_new();
    zeromq_publisher = zmq_socket(context, ZMQ_PUB);
    snprintf(url, sizeof url, "ipc://%s-%d", node->address, node->number);
    zeromq_check(zmq_bind(zeromq_publisher, url));

    /* A SUB ignores a second connection to the same publisher. */
    zeromq_subscriber = zmq_socket(context, ZMQ_SUB);
    for (int i = 0; i < node->subscription_count; i++) {
        const struct subscription *each = &node->subscriptions[i];
        zeromq_check(zmq_setsockopt(zeromq_subscriber, ZMQ_SUBSCRIBE, each->topic, NAME_BYTES));
        snprintf(url, sizeof url, "ipc://%s-%d", node->address, each->publisher);
        zeromq_check(zmq_connect(zeromq_subscriber, url));
    }
}

static void
zeromq_publish(int publication, const char *message, size_t bytes)
{
    (void)publication;
    zeromq_check(zmq_send(zeromq_publisher, message, bytes, 0));
}

static void
zeromq_receive(void)
{
    zmq_msg_t message;
    zmq_msg_init(&message);
    zeromq_check(zmq_msg_recv(&message, zeromq_subscriber, 0));
    on_message(zmq_msg_data(&message));
    zmq_msg_close(&message);
}

/* ---- Redis: plain pub/sub. The messages of a tick go in one write, and get no reply. ---- */

static redisContext *redis_publisher, *redis_subscriber;

static redisContext *
redis_connect(const char *path)
{
    redisContext *redis = redisConnectUnix(path);
    require(redis && !redis->err, "cannot connect to Redis");
    return redis;
}

static void
redis_open(const struct node *node)
{
    redis_publisher = redis_connect(node->address);
    redisAppendCommand(redis_publisher, "CLIENT REPLY OFF");

    redis_subscriber = redis_connect(node->address);
    for (int i = 0; i < node->subscription_count; i++) {
        void *reply = redisCommand(redis_subscriber, "SUBSCRIBE %s", node->subscriptions[i].topic);
        require(reply != NULL, redis_subscriber->errstr);
        freeReplyObject(reply);
    }
}

static void
redis_publish(int publication, const char *message, size_t bytes)
{
    (void)publication;
    const char *topic = message;
    redisAppendCommand(redis_publisher, "PUBLISH %s %b", topic, message, bytes);
}

static void
redis_end_tick(void)
{
    for (int is_written = 0; !is_written;)
        require(
            redisBufferWrite(redis_publisher, &is_written) == REDIS_OK, redis_publisher->errstr);
}

static void
redis_receive(void)
{
    void *received;
    require(redisGetReply(redis_subscriber, &received) == REDIS_OK, redis_subscriber->errstr);

    /* The reply is ["message", topic, message]. */
    redisReply *reply = received;
    on_message(reply->element[2]->str);
    freeReplyObject(reply);
}

/* ---- iceoryx 2.0, through its C binding ---- */

static iox_pub_t iceoryx_publishers[TOPICS_MAX];
static iox_sub_t iceoryx_subscribers[TOPICS_MAX];
static iox_ws_t iceoryx_wait_set;

static void
iceoryx_subscribe(int index, const char *topic)
{
    static iox_sub_storage_t storage[TOPICS_MAX];
    iox_sub_options_t options;
    iox_sub_options_init(&options);
    options.queueCapacity = 32; /* the pools in device.py are sized for this */
    iceoryx_subscribers[index] = iox_sub_init(&storage[index], "device", "device", topic, &options);

    enum iox_WaitSetResult result = iox_ws_attach_subscriber_state(iceoryx_wait_set,
        iceoryx_subscribers[index], SubscriberState_HAS_DATA, (uint64_t)index, NULL);
    require(result == WaitSetResult_SUCCESS, "cannot attach a subscriber to the wait set");
}

static void
iceoryx_open(const struct node *node)
{
    char name[32];
    snprintf(name, sizeof name, "shmbus-iceoryx-%d", (int)getpid());
    iox_set_loglevel(Iceoryx_LogLevel_Error);
    iox_runtime_init(name);

    static iox_pub_storage_t storage[TOPICS_MAX];
    iox_pub_options_t options;
    iox_pub_options_init(&options);
    for (int i = 0; i < node->publication_count; i++)
        iceoryx_publishers[i] =
            iox_pub_init(&storage[i], "device", "device", node->publications[i].topic, &options);

    static iox_ws_storage_t wait_storage;
    iceoryx_wait_set = iox_ws_init(&wait_storage);
    for (int i = 0; i < node->subscription_count; i++)
        iceoryx_subscribe(i, node->subscriptions[i].topic);
}

static void
iceoryx_publish(int publication, const char *message, size_t bytes)
{
    void *chunk;
    iox_pub_t publisher = iceoryx_publishers[publication];
    require(iox_pub_loan_chunk(publisher, &chunk, (uint32_t)bytes) == AllocationResult_SUCCESS,
        "cannot borrow a chunk");
    memcpy(chunk, message, bytes);
    iox_pub_publish_chunk(publisher, chunk);
}

static void
iceoryx_receive(void)
{
    iox_notification_info_t events[TOPICS_MAX];
    uint64_t missed;
    uint64_t count = iox_ws_wait(iceoryx_wait_set, events, TOPICS_MAX, &missed);

    for (uint64_t i = 0; i < count; i++) {
        const void *chunk;
        iox_sub_t subscriber =
            iceoryx_subscribers[iox_notification_info_get_notification_id(events[i])];
        while (iox_sub_take_chunk(subscriber, &chunk) == ChunkReceiveResult_SUCCESS) {
            on_message(chunk);
            iox_sub_release_chunk(subscriber, chunk);
        }
    }
}

const struct device_system *
find_device_system(const char *name)
{
    static const struct device_system systems[] = {
        {"shmbus", shmbus_open, shmbus_publish, NULL, shmbus_receive},
        {"zeromq", zeromq_open, zeromq_publish, NULL, zeromq_receive},
        {"redis", redis_open, redis_publish, redis_end_tick, redis_receive},
        {"iceoryx", iceoryx_open, iceoryx_publish, NULL, iceoryx_receive},
    };

    for (size_t i = 0; i < sizeof systems / sizeof systems[0]; i++) {
        if (strcmp(name, systems[i].name) == 0)
            return &systems[i];
    }
    return NULL;
}
