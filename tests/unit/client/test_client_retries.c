/* SPDX-License-Identifier: Apache-2.0
 * Tests for producer retries: the settings that limit them, and appends with an unknown result.
 */
#include "base/clock.h"
#include "lib/fake_busd.h"
#include "record/batch_header.h"
#include "shm/append.h"
#include "unit/fixture/write_spy.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <string.h>

#define SETTINGS(...) ((const char *const[]){__VA_ARGS__, NULL})

enum { BATCH_BYTES = 60000 }; /* a value that fills a batch by itself */

static struct fake_busd fake;
static struct bus *bus;
static struct bus_producer *producer;
static struct bus_topic *topic;
static _Atomic int batches; /* received by the fake busd */

static bool
keep_silent(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    batches += request->api->key == API_PRODUCE;
    return request->api->key == API_PRODUCE;
}

static bool
reject_retriably(struct fake_busd *busd, const struct fake_request *request)
{
    if (!keep_silent(busd, request))
        return false;
    fake_respond_produce(request, BUS_ERR_NOT_LEADER_OR_FOLLOWER, -1);
    return true;
}

static void
set_up(bool via_broker, fake_hook *hook, const char *const *pairs)
{
    const struct shm_fixture_options options = {
        .flags = SHM_FLAG_FLUSH_ON_ACK, .segment_bytes = 1 << 20, .max_message_bytes = 1 << 18};
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &options), 0);
    fake.via_broker = via_broker;
    fake.hook = hook;
    batches = 0;

    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "socket.path", fake.path), 0);
    for (; *pairs; pairs += 2)
        CU_ASSERT_EQUAL_FATAL(bus_config_set(config, pairs[0], pairs[1]), 0);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, config, &producer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
    bus_config_free(&config);
}

static void
tear_down(void)
{
    bus_producer_close(&producer, 0);
    bus_close(&bus);
    fake_busd_fini(&fake);
}

static int
send_one(struct bus_delivery *delivery)
{
    struct bus_message message = {
        .has_partition = true, .timestamp_ms = 1, .value = "value", .value_size = 5};
    return bus_send(topic, &message, delivery);
}

/** Returns the first failure. */
static int
queue_batches(int count)
{
    static char value[BATCH_BYTES];
    struct bus_message message = {
        .has_partition = true, .timestamp_ms = 1, .value = value, .value_size = sizeof value};
    int rc = 0;
    while (rc == 0 && count-- > 0)
        rc = bus_send_async(topic, &message);
    return rc;
}

static void
expect_timeout(void)
{
    CU_ASSERT_EQUAL(send_one(NULL), -BUS_ERR_REQUEST_TIMED_OUT);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "delivery.timeout.ms"));
}

/* ---- the settings --------------------------------------------------------------------------- */

static void
test_delivery_timeout(void)
{
    set_up(true, keep_silent, SETTINGS("delivery.timeout.ms", "50"));
    expect_timeout();
    tear_down();

    set_up(true, NULL, SETTINGS("delivery.timeout.ms", "1000", "acks", "1"));
    fake_busd_stop(&fake);
    expect_timeout();
    tear_down();
}

static void
test_retries(void)
{
    set_up(true, reject_retriably, SETTINGS("retries", "2", "retry.backoff.ms", "1"));
    CU_ASSERT_EQUAL(send_one(NULL), -BUS_ERR_NOT_LEADER_OR_FOLLOWER);
    CU_ASSERT_EQUAL(batches, 3);
    tear_down();
}

static void
test_backoff(void)
{
    set_up(true, reject_retriably,
        SETTINGS("retry.backoff.ms", "60000", "delivery.timeout.ms", "120000"));
    CU_ASSERT_EQUAL(queue_batches(1), 0);
    while (batches == 0)
        CU_ASSERT_EQUAL_FATAL(bus_flush(producer, 10), -BUS_ERR_TIMED_OUT);

    /* With the default backoff, this flush would see ten retries. */
    CU_ASSERT_EQUAL(bus_flush(producer, 200), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(batches, 1);
    tear_down();
}

static void
test_in_flight(void)
{
    set_up(true, keep_silent, SETTINGS("acks", "1", "max.in.flight.requests.per.connection", "2"));

    CU_ASSERT_EQUAL(queue_batches(10), 0);
    int64_t until_ns = clock_mono_ns() + INT64_C(10000000000);
    do {
        CU_ASSERT_EQUAL(bus_flush(producer, 50), -BUS_ERR_TIMED_OUT);
    } while (batches < 2 && clock_mono_ns() < until_ns);

    tear_down();
    CU_ASSERT_EQUAL(batches, 2);
}

/* Buffer space is freed only by batches that time out. */
static void
test_blocks(void)
{
    set_up(true, keep_silent,
        SETTINGS("acks", "1", "buffer.memory", "256k", "delivery.timeout.ms", "100"));
    CU_ASSERT_EQUAL(queue_batches(12), 0);
    tear_down();

    set_up(true, keep_silent, SETTINGS("acks", "1", "buffer.memory", "256k", "max.block.ms", "20"));
    CU_ASSERT_EQUAL(queue_batches(12), -BUS_ERR_QUEUE_FULL);
    tear_down();
}

/* ---- an append in doubt ---------------------------------------------------------------------- */

enum { FOUND_AT = 77 };

static struct batch_header resent;

static void
fence(void)
{
    shm_fence(&fake.mapping, SHM_STATE_FENCED);
}

/* Acts like a busd that has repaired the log and found the batch in it. */
static bool
report_duplicate(struct fake_busd *busd, const struct fake_request *request)
{
    if (!keep_silent(busd, request))
        return false;

    const struct produce_request *message = request->message;
    const struct bytes *records = &message->topic_data[0].partition_data[0].records;
    CU_ASSERT_EQUAL(batch_header_read(records->data, (size_t)records->len, &resent), BATCH_OK);
    fake_respond_produce(request, 0, FOUND_AT);
    return true;
}

static void
test_append_in_doubt(void)
{
    struct bus_delivery delivery;
    set_up(false, report_duplicate, SETTINGS("acks", "all", "delivery.timeout.ms", "10000"));
    CU_ASSERT_EQUAL(send_one(NULL), 0);
    CU_ASSERT_EQUAL(batches, 0);

    /* The page is fenced just after the write, so the producer cannot know whether the batch is in
     * the log. */
    write_spy = (struct write_spy){.after_write = fence};
    CU_ASSERT_EQUAL(send_one(&delivery), 0);

    CU_ASSERT_EQUAL(delivery.offset, FOUND_AT);
    CU_ASSERT_EQUAL(write_spy.count, 1);
    CU_ASSERT_EQUAL(batches, 1);
    CU_ASSERT(resent.producer_id >= 0);
    CU_ASSERT_EQUAL(resent.producer_epoch, 0);
    CU_ASSERT_EQUAL(resent.base_sequence, 1);

    tear_down();
    write_spy.after_write = NULL;
}

static _Atomic int final_error;

static bool
time_out_then_reject(struct fake_busd *busd, const struct fake_request *request)
{
    if (!keep_silent(busd, request))
        return false;
    fake_respond_produce(request, batches == 1 ? BUS_ERR_REQUEST_TIMED_OUT : final_error, -1);
    return true;
}

static void
test_rejected_after_doubt(void)
{
    static const struct {
        const char *idempotence;
        int error, reported;
    } rows[] = {
        {"true", BUS_ERR_MESSAGE_TOO_LARGE, BUS_ERR_REQUEST_TIMED_OUT},
        {"true", BUS_ERR_DISK_FULL, BUS_ERR_DISK_FULL},
        {"false", BUS_ERR_DISK_FULL, BUS_ERR_REQUEST_TIMED_OUT},
    };

    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        final_error = rows[i].error;
        set_up(true, time_out_then_reject,
            (const char *[]){"enable.idempotence", rows[i].idempotence, NULL});

        CU_ASSERT_EQUAL(send_one(NULL), -rows[i].reported);
        CU_ASSERT_EQUAL(send_one(NULL), -rows[i].error); /* at its first attempt */
        tear_down();
    }
}

static const struct unit_case cases[] = {
    {"fails after delivery.timeout.ms", test_delivery_timeout},
    {"retries as often as configured", test_retries},
    {"waits retry.backoff.ms before a retry", test_backoff},
    {"limits the batches in flight", test_in_flight},
    {"waits for buffer space for at most max.block.ms", test_blocks},
    {"resends with the same sequence number when fenced during an append", test_append_in_doubt},
    {"a rejected retry does not deny the first attempt", test_rejected_after_doubt},
    {NULL, NULL},
};

void
register_client_retries(void)
{
    unit_register("client_retries", cases);
}
