/* SPDX-License-Identifier: Apache-2.0
 * iceoryx 2.0 through its C binding, with subscribers that sleep in a wait set. Its daemon has a
 * fixed address.
 */
#include "bench/compare/systems.h"

#include <iceoryx_binding_c/log.h>
#include <iceoryx_binding_c/publisher.h>
#include <iceoryx_binding_c/runtime.h>
#include <iceoryx_binding_c/subscriber.h>
#include <iceoryx_binding_c/wait_set.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* The pools in run.py must have more chunks than a queue. 256 is the maximum of iceoryx. */
enum { QUEUE_FRAMES = 16, QUEUE_RECORDS = 256 };

static iox_pub_t publisher;
static iox_sub_t subscriber;
static iox_ws_t wait_set;

static void
open_publisher(bool waits)
{
    static iox_pub_storage_t storage;
    iox_pub_options_t options;
    iox_pub_options_init(&options);
    if (waits)
        options.subscriberTooSlowPolicy = ConsumerTooSlowPolicy_WAIT_FOR_CONSUMER;
    publisher = iox_pub_init(&storage, NAME, NAME, NAME, &options);

    while (waits && !iox_pub_has_subscribers(publisher))
        sched_yield();
}

static void
open_subscriber(bool is_awaited)
{
    static iox_sub_storage_t storage;
    static iox_ws_storage_t wait_storage;
    iox_sub_options_t options;
    iox_sub_options_init(&options);
    options.queueCapacity = is_awaited ? QUEUE_RECORDS : QUEUE_FRAMES;
    if (is_awaited)
        options.queueFullPolicy = QueueFullPolicy_BLOCK_PRODUCER;
    subscriber = iox_sub_init(&storage, NAME, NAME, NAME, &options);

    wait_set = iox_ws_init(&wait_storage);
    enum iox_WaitSetResult result =
        iox_ws_attach_subscriber_state(wait_set, subscriber, SubscriberState_HAS_DATA, 0, NULL);
    require(result == WaitSetResult_SUCCESS, "cannot attach the subscriber to a wait set");
}

static void
iceoryx_open(const char *address, enum role role)
{
    (void)address;
    char name[32];
    snprintf(name, sizeof name, "shmbus-iceoryx-%d", (int)getpid());
    iox_set_loglevel(Iceoryx_LogLevel_Error);
    iox_runtime_init(name);

    if (role == ROLE_CONSUMER || role == ROLE_SUBSCRIBER)
        open_subscriber(role == ROLE_SUBSCRIBER);
    else
        open_publisher(role == ROLE_PUBLISHER);
}

static void *
borrow_chunk(size_t size)
{
    void *chunk;
    require(iox_pub_loan_chunk(publisher, &chunk, (uint32_t)size) == AllocationResult_SUCCESS,
        "cannot borrow a chunk");
    return chunk;
}

static void
iceoryx_send(const char *value)
{
    void *chunk = borrow_chunk(VALUE_BYTES);
    memcpy(chunk, value, VALUE_BYTES);
    iox_pub_publish_chunk(publisher, chunk);
}

static void
iceoryx_send_frame(size_t size, void (*fill)(void *frame))
{
    void *frame = borrow_chunk(size);
    fill(frame);
    iox_pub_publish_chunk(publisher, frame);
}

static void
iceoryx_receive(void (*on_value)(const void *value))
{
    iox_notification_info_t event;
    uint64_t missed;
    iox_ws_wait(wait_set, &event, 1, &missed);

    const void *frame;
    while (iox_sub_take_chunk(subscriber, &frame) == ChunkReceiveResult_SUCCESS) {
        on_value(frame);
        iox_sub_release_chunk(subscriber, frame);
    }
}

const struct system iceoryx_system = {
    .name = "iceoryx",
    .can_wait = true,
    .open = iceoryx_open,
    .send = iceoryx_send,
    .send_frame = iceoryx_send_frame,
    .receive = iceoryx_receive,
};
