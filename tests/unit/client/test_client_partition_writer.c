/* SPDX-License-Identifier: Apache-2.0
 * Tests for partition writers: when the topic is recreated or gains partitions, when busd is down,
 * when one partition of several fails, and when the producer closes.
 */
#include "base/clock.h"
#include "base/err.h"
#include "lib/fake_busd.h"
#include "producer/partition_writer.h"
#include "shm/append.h"
#include "shm/flush.h"
#include "shm/lock.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static struct fake_busd fake;
static struct bus *bus;
static struct bus_producer *producer;
static struct bus_topic *topic;

static const struct shm_fixture_options flushed = {
    .flags = SHM_FLAG_FLUSH_ON_ACK, .segment_bytes = 1 << 20, .max_message_bytes = 1 << 18};

static void
open_bus(const char *const *pairs)
{
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "socket.path", fake.path), 0);
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "reconnect.backoff.ms", "1"), 0);
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "reconnect.backoff.max.ms", "500"), 0);
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "retry.backoff.ms", "1"), 0);
    for (; pairs && *pairs; pairs += 2)
        CU_ASSERT_EQUAL_FATAL(bus_config_set(config, pairs[0], pairs[1]), 0);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, config, &producer), 0);
    bus_config_free(&config);
}

static void
set_up(const char *const *pairs)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    open_bus(pairs);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
}

static void
tear_down(void)
{
    bus_producer_close(&producer, 0);
    bus_close(&bus);
    fake_busd_fini(&fake);
}

static int64_t
test_deadline(void)
{
    return clock_mono_ns() + INT64_C(10000000000);
}

static struct bus_message
message_to(int32_t partition)
{
    return (struct bus_message){.partition = partition,
        .has_partition = true,
        .timestamp_ms = 1234,
        .value = "value",
        .value_size = 5};
}

static int
send_to(int32_t partition, int64_t *offset)
{
    struct bus_message message = message_to(partition);
    struct bus_delivery delivery;
    int rc = bus_send(topic, &message, &delivery);
    if (offset)
        *offset = delivery.offset;
    return rc;
}

/* ---- the topic is recreated ------------------------------------------------------------------ */

/*
 * Deletes and recreates the topic: the old page is marked deleted, and the names, id and pages are
 * new. The new shm generation has the same number as the old one.
 */
static void
recreate_topic_with(uint32_t flags)
{
    struct shm_fixture_options options = flushed;
    options.flags |= flags;
    options.topic_id[0] = (uint8_t)(fake.topic_id[0] + 7);

    fake_busd_stop(&fake);
    shm_fence(&fake.mapping, SHM_STATE_DELETED);
    shm_partition_fini(&fake.mapping);
    shm_fixture_fini(&fake.fixture);

    memcpy(fake.topic_id, options.topic_id, sizeof fake.topic_id);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_init(&fake.fixture, &options), 0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fake.fixture, true, &fake.mapping), 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
}

static void
recreate_topic(void)
{
    recreate_topic_with(0);
}

static void
test_recreated(void)
{
    int64_t offset;
    set_up((const char *const[]){"acks", "all", NULL});
    for (int i = 0; i < 5; i++)
        CU_ASSERT_EQUAL(send_to(0, NULL), 0);

    /* The first send may still fail because of the deletion. The second must succeed. */
    recreate_topic();
    int rc = send_to(0, &offset);
    CU_ASSERT(rc == 0 || rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    int64_t next = rc == 0 ? 1 : 0;

    CU_ASSERT_EQUAL_FATAL(send_to(0, &offset), 0);
    CU_ASSERT_EQUAL(offset, next);
    /* The old log's durable offset must not carry over to the new one. */
    CU_ASSERT_EQUAL(shm_durable_offset(&fake.mapping), next + 1);

    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);
    CU_ASSERT_EQUAL(bus_producer_close(&producer, 10000), 0);
    tear_down();
}

static void
test_recreated_for_loans(void)
{
    struct bus_loan loan;
    struct bus_delivery delivery;
    set_up((const char *const[]){"acks", "1", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_loan_begin(topic, loan_message(NULL, 10), &loan), 0);
    CU_ASSERT_EQUAL(bus_loan_commit(&loan, NULL), 0);

    recreate_topic();
    int rc = bus_loan_begin(topic, loan_message(NULL, 10), &loan);
    CU_ASSERT(rc == 0 || rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    if (rc == 0)
        bus_loan_abort(&loan);

    CU_ASSERT_EQUAL_FATAL(bus_loan_begin(topic, loan_message(NULL, 10), &loan), 0);
    memset(loan.value, 'x', 10);
    CU_ASSERT_EQUAL(bus_loan_commit(&loan, &delivery), 0);
    CU_ASSERT_EQUAL(delivery.offset, 0);
    tear_down();
}

static int
send_without_key(void)
{
    return send_to(0, NULL);
}

static int
loan_without_key(void)
{
    struct bus_loan loan;
    int rc = bus_loan_begin(topic, loan_message(NULL, 0), &loan);
    return rc < 0 ? rc : bus_loan_commit(&loan, NULL);
}

static void
await_busd(void)
{
    struct bus_status status;
    int64_t until_ns = test_deadline();
    while (bus_status_fetch(bus, &status) < 0)
        CU_ASSERT_FATAL(clock_mono_ns() < until_ns);
}

/* When the record is sent, the producer still has the previous topic's control page. */
static void
check_key_policy(int (*without_key)(void))
{
    set_up((const char *const[]){"acks", "1", NULL});
    CU_ASSERT_EQUAL(without_key(), 0);

    recreate_topic_with(SHM_FLAG_COMPACTED);
    await_busd();
    CU_ASSERT_EQUAL(without_key(), -BUS_ERR_INVALID_RECORD);
    CU_ASSERT_EQUAL(without_key(), -BUS_ERR_INVALID_RECORD);
    CU_ASSERT_EQUAL(fake.mapping.control->slots[0].published, 0);

    recreate_topic();
    await_busd();
    CU_ASSERT_EQUAL(without_key(), 0);
    tear_down();
}

static void
test_recreated_compacted(void)
{
    check_key_policy(send_without_key);
    check_key_policy(loan_without_key);
}

static void
check_new_partition(const char *direct)
{
    set_up((const char *const[]){"acks", "1", "metadata.max.age.ms", "1", "direct", direct, NULL});
    CU_ASSERT_EQUAL(bus_topic_partitions(topic), 1);

    CU_ASSERT_EQUAL_FATAL(fake_busd_add_partition(&fake), 0);
    struct bus_status status;
    int64_t deadline_ns = test_deadline();
    while (bus_topic_partitions(topic) == 1 && clock_mono_ns() < deadline_ns) {
        CU_ASSERT_EQUAL_FATAL(send_to(0, NULL), 0);
        CU_ASSERT_EQUAL(bus_status_fetch(bus, &status), 0); /* lets the refresh complete */
    }

    CU_ASSERT_EQUAL(bus_topic_partitions(topic), 2);
    CU_ASSERT_EQUAL(send_to(1, NULL), 0);
    tear_down();
}

static void
test_partitions_added(void)
{
    check_new_partition("auto");
    check_new_partition("never");
}

/* ---- busd is down ---------------------------------------------------------------------------- */

static void
test_attached_early(void)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_add_partition(&fake), 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_add_partition(&fake), 0);
    open_bus((const char *const[]){"acks", "all", "max.block.ms", "0", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    fake_busd_stop(&fake);
    for (int32_t partition = 0; partition < 3; partition++)
        CU_ASSERT_EQUAL(send_to(partition, NULL), 0);
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);
    tear_down();
}

static bool
reject_attach(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    struct attach_partition_response response = {.error_code = BUS_ERR_LIMIT_REACHED};
    if (request->api->key != API_ATTACH_PARTITION)
        return false;
    fake_respond(request, &response, NULL, 0);
    return true;
}

/* With max.block.ms=0, a send does not wait for busd to come back either. */
static void
test_does_not_block(void)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    fake.hook = reject_attach;
    open_bus((const char *const[]){"max.block.ms", "0", "request.timeout.ms", "900000", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
    CU_ASSERT_EQUAL(send_to(0, NULL), -BUS_ERR_LIMIT_REACHED);

    fake_busd_stop(&fake);
    struct bus_message message = message_to(0);
    int rc = bus_send_async(topic, &message);
    CU_ASSERT(rc == -BUS_ERR_DAEMON_UNAVAILABLE || rc == -BUS_ERR_NETWORK_EXCEPTION);
    tear_down();
}

/* ---- one of several partitions fails --------------------------------------------------------- */

struct seen {
    int callbacks;
    int failed;
    int last_error;
    int resent_rc; /* result of the send inside the callback */
    bool resend;
    char text[ERR_TEXT_BYTES_MAX];
};

static void
on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    struct seen *seen = context;
    (void)opaque;
    seen->callbacks++;
    if (delivery->error) {
        seen->failed++;
        seen->last_error = delivery->error;
        memcpy(seen->text, bus_error(), strlen(bus_error()) + 1);
    }

    if (seen->resend) {
        struct bus_message message = message_to(0);
        seen->resend = false;
        seen->resent_rc = bus_send_async(topic, &message);
    }
}

/* Sends partition 1 via the broker, and drops the connection on its first batch. */
static bool
lose_first(struct fake_busd *busd, const struct fake_request *request)
{
    if (request->api->key == API_ATTACH_PARTITION) {
        const struct attach_partition_request *body = request->message;
        struct attach_partition_response response = {.via_broker = true};
        if (body->partition != 1)
            return false;
        fake_respond(request, &response, NULL, 0);
        return true;
    }

    if (request->api->key != API_PRODUCE || busd->context)
        return false;
    busd->context = busd;
    shutdown(request->fd, SHUT_RDWR);
    return true;
}

static void
test_flush_goes_on(void)
{
    struct seen seen = {0};
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_add_partition(&fake), 0);
    fake.hook = lose_first;
    open_bus((const char *const[]){"acks", "all", "linger.ms", "900000", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    struct bus_message message = message_to(0);
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);
    message.partition = 1;
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);

    shm_fence(&fake.mapping, SHM_STATE_OFFLINE);
    CU_ASSERT_EQUAL(bus_producer_close(&producer, 10000), -BUS_ERR_PARTITION_OFFLINE);

    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "t-0"));
    CU_ASSERT_EQUAL(seen.callbacks, 2);
    CU_ASSERT_EQUAL(seen.failed, 1);
    CU_ASSERT_PTR_NOT_NULL(strstr(seen.text, "offline"));
    tear_down();
}

/* A partition whose flush fails at once must not cut short the wait for the other. */
static void
test_flush_of_one_fails(void)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_add_partition(&fake), 0);
    fake.hook = lose_first;
    open_bus((const char *const[]){"acks", "all", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    struct bus_message message = message_to(0);
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0); /* in the log, not flushed */
    shm_fence(&fake.mapping, SHM_STATE_OFFLINE);
    message.partition = 1;
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);

    CU_ASSERT_EQUAL(bus_producer_close(&producer, 10000), -BUS_ERR_KAFKA_STORAGE_ERROR);
    struct shm_tail tail;
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&fake.others[0].mapping, &tail), 0);
    CU_ASSERT_EQUAL(tail.end_offset, 1);
    tear_down();
}

/* ---- memory --------------------------------------------------------------------------------- */

static int stall_pipe[2];

/* Simulates a hung busd: its thread reads nothing until the test releases it. */
static bool
hang(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    char byte;
    if (request->api->key == API_PRODUCE && read(stall_pipe[0], &byte, 1) < 0)
        return true;
    return false;
}

/* Unacknowledged batches count against buffer.memory, whatever acks is. */
static void
test_in_flight_is_bounded(void)
{
    static char value[60000];
    CU_ASSERT_EQUAL_FATAL(pipe(stall_pipe), 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    fake.via_broker = true;
    fake.hook = hang;
    open_bus(
        (const char *const[]){"acks", "0", "max.block.ms", "0", "buffer.memory", "256k", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    struct bus_message message = message_to(0);
    message.value = value;
    message.value_size = sizeof value;
    int rc = 0;
    for (int sent = 0; rc == 0 && sent < 100; sent++)
        rc = bus_send_async(topic, &message);
    CU_ASSERT_EQUAL(rc, -BUS_ERR_QUEUE_FULL);

    close(stall_pipe[1]);
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);
    tear_down();
    close(stall_pipe[0]);
}

static int held_pipe[2], release_pipe[2];

/* Holds the flush lock until the test closes its pipe. */
static void *
hold_flush_lock(void *arg)
{
    struct shm_partition *mapping = arg;
    char byte;
    atomic_store(&mapping->control->flush_timeout_ms, FLUSH_TIMEOUT_MS_MAX);
    shm_lock(&mapping->control->flush_lock, test_deadline());
    ssize_t n = write(held_pipe[1], "", 1);
    n += read(release_pipe[0], &byte, 1);
    shm_unlock(&mapping->control->flush_lock);
    return n < 0 ? arg : NULL;
}

/* Batches that await a flush use buffer.memory for their callbacks. */
static void
test_unflushed_is_bounded(void)
{
    struct seen seen = {0};
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    open_bus(
        (const char *const[]){"acks", "all", "max.block.ms", "0", "buffer.memory", "64k", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    /* No flush can complete while another thread holds the lock. */
    pthread_t holder;
    char byte;
    CU_ASSERT_EQUAL_FATAL(pipe(held_pipe) | pipe(release_pipe), 0);
    CU_ASSERT_EQUAL_FATAL(pthread_create(&holder, NULL, hold_flush_lock, &fake.mapping), 0);
    CU_ASSERT_EQUAL(read(held_pipe[0], &byte, 1), 1);

    struct bus_message message = message_to(0);
    int rc = 0, taken = 0;
    while (rc == 0 && taken < 5000)
        taken += (rc = bus_send_async(topic, &message)) == 0;
    CU_ASSERT_EQUAL(rc, -BUS_ERR_QUEUE_FULL);

    close(release_pipe[1]);
    pthread_join(holder, NULL);
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);
    CU_ASSERT_EQUAL(seen.callbacks, taken);
    CU_ASSERT_EQUAL(seen.failed, 0);

    tear_down();
    close(release_pipe[0]);
    close(held_pipe[0]);
    close(held_pipe[1]);
}

/* Preallocates the rest of the segment when a Produce request arrives. */
static bool
preallocate(struct fake_busd *busd, const struct fake_request *request)
{
    char path[128];
    if (request->api->key != API_PRODUCE)
        return false;
    snprintf(path, sizeof path, "%s/0.log", busd->fixture.dir);
    int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd >= 0 && fallocate(fd, 0, 0, busd->fixture.segment_bytes) == 0)
        atomic_store(&busd->mapping.control->slots[0].limit, busd->fixture.segment_bytes);
    close(fd);
    return false;
}

static void
test_log_full_without_acks(void)
{
    struct shm_fixture_options options = {
        .segment_bytes = 1 << 20, .limit = 4096, .max_message_bytes = 4000};
    static char value[900];
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &options), 0);
    fake.hook = preallocate;
    open_bus((const char *const[]){"acks", "0", "batch.size", "1000", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    struct bus_message message = message_to(0);
    message.value = value;
    message.value_size = sizeof value;
    for (int i = 0; i < 20; i++)
        CU_ASSERT_EQUAL_FATAL(bus_send_async(topic, &message), 0);
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);

    struct shm_tail tail;
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&fake.mapping, &tail), 0);
    CU_ASSERT_EQUAL(tail.end_offset, 20);
    tear_down();
}

/* ---- loans ---------------------------------------------------------------------------------- */

static void
test_loan_of_deleted(void)
{
    struct bus_loan loan;
    set_up((const char *const[]){"max.block.ms", "900000", NULL});
    shm_fence(&fake.mapping, SHM_STATE_DELETED);

    CU_ASSERT_EQUAL(
        bus_loan_begin(topic, loan_message(NULL, 10), &loan), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "t-0"));
    tear_down();
}

/* busd is slow to start the next shm generation. The producer retries, with a backoff. */
static void
test_loan_of_fenced(void)
{
    struct bus_loan loan;
    set_up((const char *const[]){"max.block.ms", "100", NULL});
    shm_fence(&fake.mapping, SHM_STATE_FENCED);

    int before = fake.requests;
    CU_ASSERT_EQUAL(bus_loan_begin(topic, loan_message(NULL, 10), &loan), -BUS_ERR_QUEUE_FULL);
    CU_ASSERT(fake.requests - before < 100);
    tear_down();
}

/* ---- closing --------------------------------------------------------------------------------- */

/* A callback that resends failed records cannot keep the producer from closing. */
static void
test_resends_at_close(void)
{
    struct seen seen = {.resend = true};
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    fake.via_broker = true;
    open_bus((const char *const[]){"acks", "1", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    struct bus_message message = message_to(0);
    fake_busd_stop(&fake);
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);

    CU_ASSERT_EQUAL(bus_producer_close(&producer, 5), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(seen.callbacks, 1);
    CU_ASSERT_EQUAL(seen.last_error, -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(seen.resent_rc, -BUS_ERR_WRONG_STATE);
    tear_down();
}

/* A record that a callback sends during the closing flush also gets a callback. */
static void
test_sends_during_close(void)
{
    struct seen seen = {.resend = true};
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    open_bus((const char *const[]){"acks", "1", "linger.ms", "900000", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    struct bus_message message = message_to(0);
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);

    CU_ASSERT_EQUAL(bus_producer_close(&producer, 10000), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(seen.resent_rc, 0);
    CU_ASSERT_EQUAL(seen.callbacks, 2);
    CU_ASSERT_EQUAL(seen.failed, 1);
    tear_down();
}

/* A callback that runs inside a failing call must not overwrite that call's error text. */
static void
test_text_is_kept(void)
{
    static char large[1 << 19];
    struct seen seen = {0};
    set_up((const char *const[]){"acks", "1", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);

    struct bus_message messages[2] = {message_to(0), message_to(0)};
    messages[0].partition = 5;
    CU_ASSERT_EQUAL(bus_send_many(topic, messages, 2), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    messages[0] = message_to(0);
    messages[1].value = large;
    messages[1].value_size = sizeof large;
    CU_ASSERT_EQUAL(bus_send_many(topic, messages, 2), 1);
    CU_ASSERT_EQUAL(seen.callbacks, 1);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "max.message.bytes"));
    tear_down();
}

/* ---- the topic is altered ------------------------------------------------------------------- */

enum { LARGE = 1 << 18 };

static int
send_sized(size_t size)
{
    static char value[LARGE];
    struct bus_message message = message_to(0);
    message.key = "key";
    message.key_size = 3;
    message.value = value;
    message.value_size = size;
    return bus_send(topic, &message, NULL);
}

static void
test_limit_changes(void)
{
    set_up((const char *const[]){"acks", "1", NULL});
    struct shm_control *control = fake.mapping.control;
    CU_ASSERT_EQUAL(send_sized(LARGE), -BUS_ERR_MESSAGE_TOO_LARGE);

    atomic_store_explicit(&control->max_message_bytes, 1 << 19, memory_order_relaxed);
    CU_ASSERT_EQUAL(send_sized(LARGE), 0);

    atomic_fetch_or_explicit(&control->flags, SHM_FLAG_COMPACTED, memory_order_relaxed);
    CU_ASSERT_EQUAL(send_to(0, NULL), -BUS_ERR_INVALID_RECORD);
    atomic_fetch_and_explicit(&control->flags, ~SHM_FLAG_COMPACTED, memory_order_relaxed);
    CU_ASSERT_EQUAL(send_to(0, NULL), 0);

    /* A recreated topic has its own limits, which the old control page does not show. */
    atomic_store_explicit(&control->max_message_bytes, 200, memory_order_relaxed);
    CU_ASSERT_EQUAL(send_sized(1000), -BUS_ERR_MESSAGE_TOO_LARGE);
    recreate_topic();
    int64_t until_ns = test_deadline();
    while (send_sized(1000) < 0 && clock_mono_ns() < until_ns) {
        /* Retry until the client has reconnected. */
    }
    CU_ASSERT_EQUAL(send_sized(1000), 0);
    tear_down();
}

/* The fake's limits for batches and requests, and whether it reports them. */
static _Atomic int32_t largest, largest_request;
static _Atomic bool reports_limits = true;
static _Atomic int closed; /* connections closed for oversized requests */

static void
report_limits(const struct fake_request *request)
{
    char values[2][16];
    snprintf(values[0], sizeof values[0], "%d", largest);
    snprintf(values[1], sizeof values[1], "%d", largest_request);
    struct describe_configs_response_result_config configs[] = {
        {.name = "max.message.bytes", .value = values[0]},
        {.name = "socket.request.max.bytes", .value = values[1]}};
    struct describe_configs_response_result results[] = {
        {.resource_name = "t", .configs = &configs[0], .configs_count = 1},
        {.resource_name = "", .configs = &configs[1], .configs_count = 1}};
    struct describe_configs_response response = {
        .results = results, .results_count = reports_limits ? 2 : 0};
    fake_respond(request, &response, NULL, 0);
}

static bool
enforce_limits(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key == API_DESCRIBE_CONFIGS)
        report_limits(request);
    if (request->api->key != API_PRODUCE)
        return request->api->key == API_DESCRIBE_CONFIGS;

    const struct produce_request *message = request->message;
    int32_t size = message->topic_data[0].partition_data[0].records.len;
    if (size > largest_request) {
        closed++;
        shutdown(request->fd, SHUT_RDWR);
        return true;
    }

    struct produce_response_topic_partition partition = {
        .error_code = size > largest ? BUS_ERR_MESSAGE_TOO_LARGE : 0, .log_append_time_ms = -1};
    struct produce_response_topic item = {
        .name = "t", .partition_responses = &partition, .partition_responses_count = 1};
    struct produce_response response = {.responses = &item, .responses_count = 1};
    fake_respond(request, &response, NULL, 0);
    return true;
}

/* Sends five records in as many batches as the limit requires. Returns the flush result. */
static int
send_batched(size_t size)
{
    static char value[LARGE];
    struct bus_message messages[5];
    for (int i = 0; i < 5; i++) {
        messages[i] = message_to(0);
        messages[i].value = value;
        messages[i].value_size = size;
    }
    CU_ASSERT_EQUAL(bus_send_many(topic, messages, 5), 5);
    return bus_flush(producer, 10000);
}

static void
test_limit_changes_via_broker(void)
{
    largest = 1 << 18;
    largest_request = 1 << 20;
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    fake.via_broker = true;
    fake.hook = enforce_limits;
    open_bus(NULL);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    CU_ASSERT_EQUAL(send_sized(LARGE), -BUS_ERR_MESSAGE_TOO_LARGE);
    largest = 1 << 19;
    CU_ASSERT_EQUAL(send_sized(LARGE), 0);

    /* The producer learns of a lower limit only from a rejected batch, which it splits. */
    largest = 3000;
    CU_ASSERT_EQUAL(send_batched(1000), 0);
    CU_ASSERT_EQUAL(send_sized(4000), -BUS_ERR_MESSAGE_TOO_LARGE);
    largest = 500;
    CU_ASSERT_EQUAL(send_batched(1000), -BUS_ERR_MESSAGE_TOO_LARGE);
    tear_down();
}

enum { SMALL_REQUEST = 65536, LARGER_THAN_THAT = 100000 };

/* A writer that started out direct has never fetched the request limit. */
static void
test_fetches_limit_on_fallback(void)
{
    struct bus_status status;
    largest = 1 << 18;
    largest_request = SMALL_REQUEST;
    closed = 0;
    set_up((const char *const[]){"batch.size", "200000", "delivery.timeout.ms", "10000", NULL});
    CU_ASSERT_EQUAL(send_sized(LARGER_THAN_THAT), 0);

    fake_busd_stop(&fake);
    fake.via_broker = true;
    fake.hook = enforce_limits;
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    CU_ASSERT_EQUAL(bus_status_fetch(bus, &status), 0); /* waits for the reconnect */

    CU_ASSERT_EQUAL(send_sized(LARGER_THAN_THAT), -BUS_ERR_MESSAGE_TOO_LARGE);
    CU_ASSERT_EQUAL(send_batched(30000), 0);
    CU_ASSERT_EQUAL(closed, 0);
    tear_down();
}

static void
keep_limit(const char *acks)
{
    largest = 1 << 18;
    largest_request = 1 << 20;
    closed = 0;
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    fake.via_broker = true;
    fake.hook = enforce_limits;
    open_bus((const char *const[]){
        "acks", acks, "batch.size", "200000", "delivery.timeout.ms", "10000", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    CU_ASSERT_EQUAL(send_sized(LARGER_THAN_THAT), 0);

    /* The lower limit shows only as a disconnect, which looks like a lost response. */
    largest_request = SMALL_REQUEST;
    CU_ASSERT_EQUAL(send_sized(LARGER_THAN_THAT), -BUS_ERR_REQUEST_TIMED_OUT);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "socket.request.max.bytes"));
    CU_ASSERT_EQUAL(closed, 1);
    CU_ASSERT_EQUAL(send_batched(30000), 0);

    /* The known limit still applies if busd stops reporting it. */
    reports_limits = false;
    CU_ASSERT_EQUAL(send_sized(LARGER_THAN_THAT), -BUS_ERR_MESSAGE_TOO_LARGE);
    CU_ASSERT_EQUAL(send_sized(LARGER_THAN_THAT), -BUS_ERR_MESSAGE_TOO_LARGE);
    CU_ASSERT_EQUAL(closed, 1);

    reports_limits = true;
    tear_down();
}

static void
test_keeps_limit(void)
{
    keep_limit("all");
    keep_limit("1"); /* no sequence numbers */
}

/* ---- switching between direct and via-broker writes ------------------------------------------ */

static _Atomic int attached; /* attach requests received */

/* Denies direct access to the first attach request and grants it to later ones. */
static bool
deny_first_attach(struct fake_busd *busd, const struct fake_request *request)
{
    if (request->api->key == API_ATTACH_PARTITION)
        busd->via_broker = attached++ == 0;
    return false;
}

/* Grants the writer's second attach request, but rejects the one for the flush mapping. */
static bool
reject_third(struct fake_busd *busd, const struct fake_request *request)
{
    struct attach_partition_response response = {.error_code = BUS_ERR_TOPIC_AUTHORIZATION_FAILED};
    if (request->api->key != API_ATTACH_PARTITION || attached < 2)
        return deny_first_attach(busd, request);
    attached++;
    fake_respond(request, &response, NULL, 0);
    return true;
}

static void
test_stays_with_busd(void)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    attached = 0;
    fake.hook = reject_third;
    open_bus((const char *const[]){"acks", "all", "metadata.max.age.ms", "1", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    int64_t until_ns = test_deadline();
    while (attached < 3 && clock_mono_ns() < until_ns)
        CU_ASSERT_EQUAL_FATAL(send_to(0, NULL), 0);
    CU_ASSERT(attached >= 3);

    CU_ASSERT_EQUAL(send_to(0, NULL), 0);
    tear_down();
}

/* Oversized records make the writer retry direct access without appending anything. */
static void
test_flushes_after_fallback(void)
{
    struct bus_status status;
    struct bus_message message = message_to(0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &flushed), 0);
    recreate_topic(); /* so that the topic id is not zero */
    open_bus((const char *const[]){"acks", "all", "metadata.max.age.ms", "1", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0); /* in the log, not flushed */

    /* After the restart, the writer falls back to the broker. */
    fake_busd_stop(&fake);
    attached = 0;
    fake.hook = deny_first_attach;
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    CU_ASSERT_EQUAL(bus_status_fetch(bus, &status), 0); /* waits for the reconnect */
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);
    CU_ASSERT_EQUAL(attached, 1);

    /* The second and third attach requests are for the writer and for its flush mapping. */
    int64_t until_ns = test_deadline();
    while (attached < 3 && clock_mono_ns() < until_ns)
        CU_ASSERT_EQUAL_FATAL(send_sized(LARGE), -BUS_ERR_MESSAGE_TOO_LARGE);

    CU_ASSERT_EQUAL(shm_durable_offset(&fake.mapping), 0);
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);
    CU_ASSERT_EQUAL(shm_durable_offset(&fake.mapping), 2);
    tear_down();
}

/* ---- waits and memory ------------------------------------------------------------------------ */

static void *
send_expecting_no_wait(void *message)
{
    CU_ASSERT_EQUAL(bus_send_async(topic, message), -BUS_ERR_WOULD_BLOCK);
    return NULL;
}

/* The send runs on another thread, because this one may hold a lock. */
static void
expect_would_block(int32_t partition)
{
    struct bus_message message = message_to(partition);
    message.no_wait = true;
    pthread_t thread;
    CU_ASSERT_EQUAL_FATAL(pthread_create(&thread, NULL, send_expecting_no_wait, &message), 0);
    pthread_join(thread, NULL);
}

static void
test_no_wait(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(send_to(0, NULL), 0);
    expect_would_block(100); /* for a lookup */

    CU_ASSERT_EQUAL(shm_lock_append(fake.mapping.control, test_deadline()), SHM_LOCK_TAKEN);
    expect_would_block(0);
    shm_unlock(&fake.mapping.control->append_lock);

    struct bus_loan loan;
    const struct bus_message lent = {.has_partition = true, .value_size = 1};
    CU_ASSERT_EQUAL_FATAL(bus_loan_begin(topic, &lent, &loan), 0);
    expect_would_block(0);
    bus_loan_abort(&loan);

    /* The failed sends have left neither a record nor an error. */
    int64_t offset;
    CU_ASSERT_EQUAL(send_to(0, &offset), 0);
    CU_ASSERT_EQUAL(offset, 1);
    CU_ASSERT_EQUAL(bus_flush(producer, -1), 0);
    tear_down();
}

static void
test_releases_large_buffer(void)
{
    static const char value[200000];
    set_up((const char *const[]){"compression.type", "zstd", NULL});
    const struct bus_message message = {
        .has_partition = true, .value = value, .value_size = sizeof value};
    struct partition_writer *writer = topic_writer(topic, 0);

    /* The test runs the periodic task itself. */
    conn_task_remove(bus->conn, &producer->release_task);
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    producer->release_task.run(producer);
    CU_ASSERT(writer->builder.allocated_bytes > sizeof value);
    producer->release_task.run(producer);
    CU_ASSERT_EQUAL(writer->builder.allocated_bytes, writer->builder.capacity_bytes);
    conn_task_add(bus->conn, &producer->release_task);

    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    tear_down();
}

static const struct unit_case cases[] = {
    {"writes to a recreated topic", test_recreated},
    {"loans work in a recreated topic", test_recreated_for_loans},
    {"applies the key requirement of a recreated topic", test_recreated_compacted},
    {"notices new partitions", test_partitions_added},
    {"attaches all partitions before busd goes down", test_attached_early},
    {"does not wait for busd with max.block.ms=0", test_does_not_block},
    {"flushes the other partitions when an append fails", test_flush_goes_on},
    {"flushes the other partitions when a flush fails", test_flush_of_one_fails},
    {"limits the memory of unacknowledged batches", test_in_flight_is_bounded},
    {"limits the memory of batches that await a flush", test_unflushed_is_bounded},
    {"continues in order after a full log with acks=0", test_log_full_without_acks},
    {"a loan fails in a deleted topic", test_loan_of_deleted},
    {"backs off while waiting for a new shm generation", test_loan_of_fenced},
    {"rejects sends while closing", test_resends_at_close},
    {"reports records that a callback sent during the close", test_sends_during_close},
    {"callbacks preserve the caller's error text", test_text_is_kept},
    {"applies changed topic limits", test_limit_changes},
    {"applies changed topic limits via the broker", test_limit_changes_via_broker},
    {"fetches the request limit when it falls back to the broker", test_fetches_limit_on_fallback},
    {"learns a new request limit and keeps a known one", test_keeps_limit},
    {"stays via the broker when it gets no flush mapping", test_stays_with_busd},
    {"flushes direct appends made before a fallback to the broker", test_flushes_after_fallback},
    {"with no_wait, fails instead of waiting", test_no_wait},
    {"frees a large buffer once it is idle", test_releases_large_buffer},
    {NULL, NULL},
};

void
register_client_partition_writer(void)
{
    unit_register("client_partition_writer", cases);
}
