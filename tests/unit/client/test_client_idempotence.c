/* SPDX-License-Identifier: Apache-2.0
 * Tests for the idempotent producer, against a fake busd that checks sequence numbers with the real
 * code and loses some batches and responses.
 */
#include "lib/fake_busd.h"
#include "partition/producer_state.h"
#include "producer/partition_writer.h"
#include "record/batch_header.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <pthread.h>
#include <string.h>

enum { RECORDS = 40 };

enum fault {
    FAULT_NONE,
    FAULT_FIRST,    /* the first batch is rejected once, then its response is lost */
    FAULT_RESPONSE, /* the third batch is appended, but reported as timed out */
    FAULT_REPAIR,   /* likewise, and the log is under repair during the retry */
    FAULT_REJECT,   /* the third batch is rejected permanently */
    FAULT_FORGET,   /* busd's producer state changes before the third batch */
};

static struct fake_busd fake;
static enum fault fault;
static struct producer_state state;
static int64_t end_offset, producer_id;
static int batches, appended, rejected, duplicates, last_epoch;
static int delivered, failed;
static int64_t last_delivered;
/* Held while records are queued, so that more batches follow the one that gets the fault. */
static pthread_mutex_t queueing = PTHREAD_MUTEX_INITIALIZER;

static void
check_sequence(const struct fake_request *request, struct batch_metadata *batch)
{
    struct batch_metadata known;
    int rc = producer_state_check(&state, batch, &known);
    if (rc == PRODUCER_STATE_DUPLICATE) {
        bool offline = fault == FAULT_REPAIR && duplicates == 0;
        duplicates++;
        fake_respond_produce(
            request, offline ? BUS_ERR_PARTITION_OFFLINE : 0, offline ? -1 : known.base_offset);
        return;
    }
    if (rc < 0) {
        rejected++;
        fake_respond_produce(request, -rc, -1);
        return;
    }

    batch->base_offset = end_offset;
    end_offset += batch->last_delta + 1;
    last_epoch = batch->epoch;
    appended++;
    CU_ASSERT_EQUAL(producer_state_update(&state, batch, 0), 0);

    bool late = appended == (fault == FAULT_FIRST ? 1 : 3) &&
                (fault == FAULT_FIRST || fault == FAULT_RESPONSE || fault == FAULT_REPAIR);
    fake_respond_produce(request, late ? BUS_ERR_REQUEST_TIMED_OUT : 0, batch->base_offset);
}

static bool
on_produce(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key != API_PRODUCE)
        return false;

    const struct produce_request *message = request->message;
    const struct bytes *records = &message->topic_data[0].partition_data[0].records;
    struct batch_header header;
    CU_ASSERT_EQUAL(batch_header_read(records->data, (size_t)records->len, &header), BATCH_OK);
    CU_ASSERT_TRUE(batch_crc_ok(records->data, (size_t)records->len));

    pthread_mutex_lock(&queueing);
    pthread_mutex_unlock(&queueing);

    producer_id = header.producer_id;
    struct batch_metadata batch = {.producer_id = header.producer_id,
        .epoch = header.producer_epoch,
        .first_sequence = header.base_sequence,
        .last_delta = header.last_offset_delta};

    if (++batches == 1 && fault == FAULT_FIRST) {
        fake_respond_produce(request, BUS_ERR_NOT_LEADER_OR_FOLLOWER, -1);
        return true;
    }
    if (batches == 3 && fault == FAULT_REJECT) {
        fake_respond_produce(request, BUS_ERR_MESSAGE_TOO_LARGE, -1);
        return true;
    }
    if (batches == 3 && fault == FAULT_FORGET) {
        struct batch_metadata unexpected = batch;
        unexpected.first_sequence = 1000;
        unexpected.base_offset = end_offset++;
        CU_ASSERT_EQUAL(producer_state_update(&state, &unexpected, 0), 0);
    }

    check_sequence(request, &batch);
    return true;
}

static void
on_delivered(void *context, void *opaque, const struct bus_delivery *delivery)
{
    (void)context;
    (void)opaque;
    delivered++;
    if (delivery->error < 0) {
        failed++;
        return;
    }
    CU_ASSERT_TRUE(delivery->offset > last_delivered);
    last_delivered = delivery->offset;
}

static struct bus_config *config;
static struct bus *bus;
static struct bus_producer *producer;
static struct bus_topic *topic;

static void
set_up(enum fault selected)
{
    fault = selected;
    batches = appended = rejected = duplicates = last_epoch = delivered = failed = 0;
    end_offset = 0;
    last_delivered = -1;
    producer_state_init(&state);

    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    fake.via_broker = true;
    fake.hook = on_produce;

    config = bus_config_new();
    CU_ASSERT_EQUAL(bus_config_set(config, "socket.path", fake.path), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "retry.backoff.ms", "1"), 0);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, config, &producer), 0);
    bus_producer_on_delivery(producer, on_delivered, NULL);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
}

static void
tear_down(void)
{
    bus_producer_close(&producer, 60000);
    bus_close(&bus);
    bus_config_free(&config);
    fake_busd_fini(&fake);
    producer_state_fini(&state);
    CU_ASSERT_TRUE(producer_id >= 1000);
}

static struct bus_message
small(void)
{
    return (struct bus_message){
        .has_partition = true, .timestamp_ms = 1, .value = "v", .value_size = 1};
}

static void
run(enum fault selected)
{
    set_up(selected);

    pthread_mutex_lock(&queueing);
    for (int i = 0; i < RECORDS; i++) {
        struct bus_message message = small();
        CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);
    }
    pthread_mutex_unlock(&queueing);

    tear_down();
    CU_ASSERT_EQUAL(delivered, RECORDS);
}

static void
test_sequence_numbers(void)
{
    run(FAULT_NONE);
    CU_ASSERT_EQUAL(failed, 0);
    CU_ASSERT_EQUAL(end_offset, RECORDS);
    CU_ASSERT_EQUAL(rejected + duplicates, 0);
}

/* The second batch must not become the first that busd sees from this producer. */
static void
test_first_rejected(void)
{
    run(FAULT_FIRST);
    CU_ASSERT_EQUAL(failed, 0);
    CU_ASSERT_EQUAL(end_offset, RECORDS);
    CU_ASSERT_EQUAL(duplicates, 1);
    CU_ASSERT_EQUAL(last_epoch, 0);
}

static void
test_response_lost(void)
{
    run(FAULT_RESPONSE);
    CU_ASSERT_EQUAL(failed, 0);
    CU_ASSERT_EQUAL(end_offset, RECORDS);
    CU_ASSERT_EQUAL(duplicates, 1);
    CU_ASSERT_EQUAL(last_epoch, 0);
}

/* PARTITION_OFFLINE normally fails a batch at once, but not one that may already be in the log. */
static void
test_response_lost_in_repair(void)
{
    run(FAULT_REPAIR);
    CU_ASSERT_EQUAL(failed, 0);
    CU_ASSERT_EQUAL(end_offset, RECORDS);
    CU_ASSERT_EQUAL(duplicates, 2);
    CU_ASSERT_EQUAL(last_epoch, 0);
}

static void
test_rejected(void)
{
    run(FAULT_REJECT);
    CU_ASSERT_EQUAL(failed, RECORDS - (int)end_offset);
    CU_ASSERT_TRUE(failed > 0);
    CU_ASSERT_TRUE(rejected > 0);
    CU_ASSERT_EQUAL(duplicates, 0);
    CU_ASSERT_EQUAL(last_epoch, 1);
}

static void
test_forgotten(void)
{
    run(FAULT_FORGET);
    /* The batch that on_produce() has invented takes one more offset. */
    CU_ASSERT_EQUAL(failed, 0);
    CU_ASSERT_EQUAL(end_offset, RECORDS + 1);
    CU_ASSERT_EQUAL(last_epoch, 1);
}

/* A loan is sent via the broker like any other batch. */
static void
test_loans(void)
{
    set_up(FAULT_RESPONSE);

    for (int i = 0; i < 5; i++) {
        struct bus_message message = small();
        struct bus_delivery delivery;
        struct bus_loan loan;
        CU_ASSERT_EQUAL_FATAL(bus_loan_begin(topic, loan_message("key", 1), &loan), 0);
        memcpy(loan.value, "v", 1);
        CU_ASSERT_EQUAL(bus_loan_commit(&loan, &delivery), 0);
        CU_ASSERT_EQUAL(delivery.offset, 2 * i);

        CU_ASSERT_EQUAL(bus_send(topic, &message, &delivery), 0);
        CU_ASSERT_EQUAL(delivery.offset, 2 * i + 1);
    }

    tear_down();
    CU_ASSERT_EQUAL(duplicates, 1);
    CU_ASSERT_EQUAL(rejected, 0);
    CU_ASSERT_EQUAL(last_epoch, 0);
}

/* A batch that is never sent leaves no sequence gap. */
static void
test_not_sent(void)
{
    static char large[100000];
    struct bus_message message = small();
    set_up(FAULT_NONE);
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);

    struct partition_writer *writer = writer_get(topic, 0);
    writer_lock(writer);
    writer->limits.max_request = 65536;
    writer_unlock(writer);
    message.value = large;
    message.value_size = sizeof large;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_MESSAGE_TOO_LARGE);

    message = small();
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    tear_down();
    CU_ASSERT_EQUAL(rejected, 0);
    CU_ASSERT_EQUAL(appended, 2);
}

/* A full disk can exhaust an id's 32768 epochs. The producer then gets a new id. */
static void
test_epochs_exhausted(void)
{
    struct bus_message message = small();
    set_up(FAULT_REJECT);
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    int64_t first_id = producer_id;

    struct partition_writer *writer = writer_get(topic, 0);
    writer_lock(writer);
    writer->idempotence.epoch = INT16_MAX;
    writer->idempotence.sequence = 0;
    writer_unlock(writer);
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    CU_ASSERT_EQUAL(last_epoch, INT16_MAX);

    /* The third batch is rejected, which calls for an epoch beyond the last. */
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_MESSAGE_TOO_LARGE);
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    CU_ASSERT_TRUE(producer_id > first_id);
    CU_ASSERT_EQUAL(last_epoch, 0);

    tear_down();
    CU_ASSERT_EQUAL(rejected, 0);
}

static void
test_sequences_wrap(void)
{
    struct writer_idempotence idempotence = {.sequence = INT32_MAX - 1};
    idempotence_advance(&idempotence, 5);
    CU_ASSERT_EQUAL(idempotence.sequence, sequence_add(INT32_MAX - 1, 5));
    CU_ASSERT_EQUAL(idempotence.sequence, 3);
}

/* Fails the first batch with DISK_FULL, and rejects later ones of that epoch as out of order. */
static bool
full_at_first(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key != API_PRODUCE)
        return false;
    const struct produce_request *message = request->message;
    const struct bytes *records = &message->topic_data[0].partition_data[0].records;
    struct batch_header header;
    CU_ASSERT_EQUAL(batch_header_read(records->data, (size_t)records->len, &header), BATCH_OK);
    if (++batches == 1)
        fake_respond_produce(request, BUS_ERR_DISK_FULL, -1);
    else if (header.producer_epoch == 0)
        fake_respond_produce(request, BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER, -1);
    else
        fake_respond_produce(request, 0, header.base_sequence);
    return true;
}

/*
 * A direct producer runs out of preallocated space. The batch after the failed one is sent via the
 * broker with a new epoch.
 */
static void
test_log_full(void)
{
    struct shm_fixture_options options = {
        .segment_bytes = 1 << 20, .limit = 4096, .max_message_bytes = 4000};
    static char value[900];
    struct bus_delivery delivery;
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &options), 0);
    fake.hook = full_at_first;
    batches = 0;

    config = bus_config_new();
    CU_ASSERT_EQUAL(bus_config_set(config, "socket.path", fake.path), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "retry.backoff.ms", "1"), 0);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, config, &producer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    struct bus_message message = {
        .has_partition = true, .timestamp_ms = 1, .value = value, .value_size = sizeof value};
    int rc = 0;
    for (int i = 0; i < 10 && rc == 0; i++)
        rc = bus_send(topic, &message, &delivery);
    CU_ASSERT_EQUAL(rc, -BUS_ERR_DISK_FULL);

    CU_ASSERT_EQUAL(bus_send(topic, &message, &delivery), 0);
    CU_ASSERT_EQUAL(delivery.offset, 0);
    CU_ASSERT_EQUAL(batches, 2);

    bus_producer_close(&producer, 60000);
    bus_close(&bus);
    bus_config_free(&config);
    fake_busd_fini(&fake);
}

static void
test_settings(void)
{
    static const char *const bad[][2] = {
        {"acks", "1"}, {"max.in.flight.requests.per.connection", "6"}, {"retries", "0"}};
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        config = bus_config_new();
        CU_ASSERT_EQUAL(bus_config_set(config, "socket.path", fake.path), 0);
        CU_ASSERT_EQUAL(bus_config_set(config, bad[i][0], bad[i][1]), 0);
        CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);

        /* The setting is an error only if idempotence is requested explicitly. */
        CU_ASSERT_EQUAL(bus_producer_open(bus, config, &producer), 0);
        CU_ASSERT_EQUAL(bus_producer_close(&producer, 1000), 0);

        CU_ASSERT_EQUAL(bus_config_set(config, "enable.idempotence", "true"), 0);
        CU_ASSERT_EQUAL(bus_producer_open(bus, config, &producer), -BUS_ERR_INVALID_CONFIG);
        CU_ASSERT_PTR_NULL(producer);

        bus_close(&bus);
        bus_config_free(&config);
    }
    fake_busd_fini(&fake);
}

static const struct unit_case cases[] = {
    {"batches carry sequence numbers", test_sequence_numbers},
    {"a lost response causes no duplicate", test_response_lost},
    {"retrying the first batch causes no duplicate", test_first_rejected},
    {"a retry during log repair causes no duplicate", test_response_lost_in_repair},
    {"resequences after a rejected batch", test_rejected},
    {"resequences after a batch that was never sent", test_not_sent},
    {"resequences when busd has lost the producer state", test_forgotten},
    {"resequences when a direct append finds the log full", test_log_full},
    {"loans are idempotent", test_loans},
    {"gets a new id when the epochs are exhausted", test_epochs_exhausted},
    {"sequences wrap around as busd expects", test_sequences_wrap},
    {"rejects incompatible settings", test_settings},
    {NULL, NULL},
};

void
register_client_idempotence(void)
{
    unit_register("client_idempotence", cases);
}
