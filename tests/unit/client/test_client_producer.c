/* SPDX-License-Identifier: Apache-2.0
 * Tests for the producer, with direct appends and with Produce requests to a fake busd.
 */
#include "base/clock.h"
#include "lib/fake_busd.h"
#include "record/murmur2.h"
#include "shm/append.h"
#include "shm/lock.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static struct fake_busd fake;
static struct bus *bus;
static struct bus_producer *producer;
static struct bus_topic *topic;

static struct bus_config *
configure(const char *const *pairs)
{
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL(bus_config_set(config, "socket.path", fake.path), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "reconnect.backoff.ms", "1"), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "reconnect.backoff.max.ms", "500"), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "retry.backoff.ms", "1"), 0);
    for (; pairs && *pairs; pairs += 2)
        CU_ASSERT_EQUAL(bus_config_set(config, pairs[0], pairs[1]), 0);
    return config;
}

static void
set_up_with(const struct shm_fixture_options *options, bool via_broker, const char *const *pairs)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, options), 0);
    fake.via_broker = via_broker;
    struct bus_config *config = configure(pairs);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, config, &producer), 0);
    bus_config_free(&config);
}

static void
set_up(bool via_broker, const char *const *pairs)
{
    set_up_with(NULL, via_broker, pairs);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
}

static void
tear_down(void)
{
    CU_ASSERT_EQUAL(bus_producer_close(&producer, 10000), 0);
    bus_close(&bus);
    fake_busd_fini(&fake);
}

static struct bus_message
message_of(const char *value)
{
    return (struct bus_message){.partition = BUS_PARTITION_ANY,
        .timestamp_ms = 1234,
        .value = value,
        .value_size = strlen(value)};
}

static int64_t
end_offset_of(int32_t partition)
{
    struct shm_tail tail;
    const struct shm_partition *mapping =
        partition > 0 ? &fake.others[partition - 1].mapping : &fake.mapping;
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(mapping, &tail), 0);
    return tail.end_offset;
}

static int64_t
end_offset(void)
{
    return end_offset_of(0);
}

static void
send_one(const char *value, int64_t offset)
{
    struct bus_message message = message_of(value);
    struct bus_delivery delivery;
    CU_ASSERT_EQUAL_FATAL(bus_send(topic, &message, &delivery), 0);
    CU_ASSERT_EQUAL(delivery.error, 0);
    CU_ASSERT_EQUAL(delivery.partition, 0);
    CU_ASSERT_EQUAL(delivery.offset, offset);
    CU_ASSERT_EQUAL(delivery.timestamp_ms, 1234);
}

static void
send_three_ways(bool via_broker)
{
    static const char *const acks[] = {"0", "1", "all"};
    for (int i = 0; i < 3; i++) {
        set_up(via_broker, (const char *const[]){"acks", acks[i], NULL});

        send_one("a", 0);
        send_one("b", 1);

        struct bus_message messages[3] = {message_of("c"), message_of("d"), message_of("e")};
        CU_ASSERT_EQUAL(bus_send_async(topic, &messages[0]), 0);
        CU_ASSERT_EQUAL(bus_send_many(topic, messages, 3), 3);
        CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);
        CU_ASSERT_EQUAL(end_offset(), 6);

        send_one("f", 6);
        tear_down();
    }
}

static void
test_direct(void)
{
    send_three_ways(false);
}

static void
test_via_broker(void)
{
    send_three_ways(true);
}

struct seen {
    _Atomic int count; /* incremented after the other fields are written */
    int failed;
    int64_t next_offset;
    bool in_order;
    struct bus_topic *again; /* the callback sends one more record here */
};

static void
on_delivery(void *context, void *opaque, const struct bus_delivery *delivery)
{
    struct seen *seen = context;
    seen->failed += delivery->error != 0;
    seen->in_order = seen->in_order && delivery->offset == seen->next_offset &&
                     (intptr_t)opaque == seen->next_offset && delivery->timestamp_ms == 1234;
    seen->next_offset++;

    if (seen->again) {
        struct bus_message message = message_of("again");
        message.opaque = (void *)(intptr_t)(seen->next_offset);
        struct bus_topic *to = seen->again;
        seen->again = NULL;
        CU_ASSERT_EQUAL(bus_send_async(to, &message), 0);
    }
    seen->count++;
}

static void
call_back(bool via_broker, const char *acks, const char *linger_ms)
{
    struct seen seen = {.in_order = true};
    set_up(via_broker,
        (const char *const[]){"acks", acks, "linger.ms", linger_ms, "batch.size", "512", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);

    for (intptr_t i = 0; i < 1000; i++) {
        struct bus_message message = message_of("some value of a few bytes");
        message.opaque = (void *)i;
        CU_ASSERT_EQUAL_FATAL(bus_send_async(topic, &message), 0);
    }
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);

    CU_ASSERT_EQUAL(seen.count, 1000);
    CU_ASSERT_EQUAL(seen.failed, 0);
    CU_ASSERT(seen.in_order);

    /* The callback of the next record sends another one. */
    seen.again = topic;
    struct bus_message message = message_of("one");
    message.opaque = (void *)(intptr_t)1000;
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);
    while (seen.count < 1002)
        CU_ASSERT_EQUAL_FATAL(bus_flush(producer, 10000), 0);
    CU_ASSERT(seen.in_order);
    CU_ASSERT_EQUAL(end_offset(), 1002);
    tear_down();
}

static void
test_callbacks(void)
{
    call_back(false, "1", "0");
    call_back(false, "all", "0");
    call_back(false, "1", "5");
    call_back(false, "all", "5");
    call_back(true, "0", "0");
    call_back(true, "1", "0");
    call_back(true, "all", "5");
}

struct chain {
    pthread_t caller;
    int caller_callbacks;
    _Atomic int left;
};

static void
send_next(void *context, void *opaque, const struct bus_delivery *delivery)
{
    struct chain *chain = context;
    (void)opaque;
    if (pthread_equal(pthread_self(), chain->caller))
        chain->caller_callbacks++;
    struct bus_message message = message_of("next");
    if (delivery->error == 0 && atomic_fetch_sub(&chain->left, 1) > 1)
        bus_send_async(topic, &message); /* fails once the producer is closing */
}

/* Each callback sends the next record. The first send must not wait for the whole chain. */
static void
test_chain(void)
{
    struct chain chain = {.caller = pthread_self(), .left = 2000};
    set_up(false, (const char *const[]){"acks", "1", NULL});
    bus_producer_on_delivery(producer, send_next, &chain);

    struct bus_message message = message_of("first");
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);
    CU_ASSERT_EQUAL(chain.caller_callbacks, 1);

    while (atomic_load(&chain.left) > 0)
        CU_ASSERT_EQUAL_FATAL(bus_flush(producer, 10000), 0);
    CU_ASSERT_EQUAL(end_offset(), 2000);

    /* The chain must not block a close either. */
    atomic_store(&chain.left, INT_MAX);
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);
    bus_producer_close(&producer, 10000);
    CU_ASSERT(atomic_load(&chain.left) > 0);

    bus_close(&bus);
    fake_busd_fini(&fake);
}

/* With acks=0, a rejection by busd is still reported. */
static void
test_rejected_without_acks(void)
{
    static char large[1 << 19];
    struct seen seen = {.in_order = true};
    set_up(true, (const char *const[]){"acks", "0", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);

    struct bus_message message = message_of("");
    message.value = large;
    message.value_size = sizeof large;
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);

    CU_ASSERT_EQUAL(bus_flush(producer, 10000), -BUS_ERR_MESSAGE_TOO_LARGE);
    CU_ASSERT_EQUAL(seen.failed, 1);
    tear_down();
}

static void
test_linger_alone(void)
{
    struct seen seen = {.in_order = true};
    set_up(false, (const char *const[]){"acks", "1", "linger.ms", "1", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);

    struct bus_message message = message_of("a");
    message.opaque = (void *)0;
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);

    /* There is no flush: the sender sends the batch when linger.ms expires. */
    int64_t deadline_ns = clock_mono_ns() + INT64_C(10000000000);
    while (end_offset() == 0 && clock_mono_ns() < deadline_ns) {
    }
    CU_ASSERT_EQUAL(end_offset(), 1);
    tear_down();
}

static void
test_partitions(void)
{
    set_up(false, NULL);
    struct bus_message message = message_of("a");
    CU_ASSERT_EQUAL(bus_topic_partitions(topic), 1);

    message.partition = 1;
    message.has_partition = true;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "partition 1"));

    message.partition = -2;
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), -BUS_ERR_INVALID_ARGUMENT);

    message.partition = 0;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    message.key = "k";
    message.key_size = 1;
    message.partition = BUS_PARTITION_ANY;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);

    struct bus_topic *other;
    CU_ASSERT_EQUAL(bus_producer_topic(producer, "t", &other), 0);
    CU_ASSERT_PTR_EQUAL(other, topic);

    CU_ASSERT_EQUAL(
        bus_producer_topic(producer, "nix", &other), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "shmbusctl topic create nix"));
    tear_down();
}

/* ---- several partitions --------------------------------------------------------------------- */

enum { PARTITIONS = 3 };

static void
set_up_partitions(
    const struct shm_fixture_options *options, bool via_broker, const char *const *pairs)
{
    set_up_with(options, via_broker, pairs);
    for (int i = 1; i < PARTITIONS; i++)
        CU_ASSERT_EQUAL_FATAL(fake_busd_add_partition(&fake), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
    CU_ASSERT_EQUAL_FATAL(bus_topic_partitions(topic), PARTITIONS);
}

static void
test_keys(void)
{
    /* As in Kafka's Java client: the hash without its sign bit, modulo the partition count. */
    static const struct {
        const char *key;
        int32_t partition;
    } known[] = {
        {"21", 0},                         /* -973932308 */
        {"foobar", 0},                     /* -790332482 */
        {"a-little-bit-long-string", 2},   /* -985981536 */
        {"a-little-bit-longer-string", 2}, /* -1486304829 */
        {"abc", 0},                        /* 479470107 */
        {"kafka", 1},                      /* -798503068 */
        {"", 0},                           /* 275646681 */
    };
    set_up_partitions(NULL, false, NULL);

    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++) {
        struct bus_message message = message_of("a");
        struct bus_delivery delivery;
        message.key = known[i].key;
        message.key_size = strlen(known[i].key);
        CU_ASSERT_EQUAL(bus_send(topic, &message, &delivery), 0);
        CU_ASSERT_EQUAL(delivery.partition, known[i].partition);
    }
    tear_down();
}

static void
test_sticky(void)
{
    enum { BATCH = 5 };
    struct bus_message messages[BATCH];
    for (int i = 0; i < BATCH; i++)
        messages[i] = message_of("a");
    set_up_partitions(NULL, false, NULL);

    for (int batches = 1; batches <= PARTITIONS; batches++) {
        CU_ASSERT_EQUAL(bus_send_many(topic, messages, BATCH), BATCH);
        int with_one = 0;
        for (int32_t i = 0; i < PARTITIONS; i++)
            with_one += end_offset_of(i) == BATCH;
        CU_ASSERT_EQUAL(with_one, batches);
    }
    tear_down();
}

enum { WRITERS = 4, WRITES = 600, WAIT_EVERY = 7, FLUSH_EVERY = 50 };

struct writing {
    int32_t writer;
    int32_t number;
};

/* An application thread. Returns the number of failed calls, since CUnit is not thread-safe. */
static void *
write_many(void *writer)
{
    intptr_t failed = 0;
    for (int32_t i = 0; i < WRITES; i++) {
        struct writing writing = {(int32_t)(intptr_t)writer, i};
        struct bus_message message = {.partition = i % PARTITIONS,
            .has_partition = true,
            .timestamp_ms = 1234,
            .value = &writing,
            .value_size = sizeof writing};
        int rc =
            i % WAIT_EVERY == 0 ? bus_send(topic, &message, NULL) : bus_send_async(topic, &message);
        failed += rc < 0;
        if (i % FLUSH_EVERY == 0)
            failed += bus_flush(producer, 10000) < 0;
    }
    return (void *)failed;
}

/* Each thread writes round-robin, so within a partition its numbers increase by PARTITIONS. */
static void
read_all_writings(void)
{
    struct bus_consumer *consumer;
    struct bus_assignment assignments[PARTITIONS];
    struct bus_record records[100];
    int32_t next[WRITERS][PARTITIONS];
    for (int32_t i = 0; i < PARTITIONS; i++) {
        assignments[i] =
            (struct bus_assignment){.topic = "t", .partition = i, .offset = BUS_OFFSET_BEGINNING};
        for (int writer = 0; writer < WRITERS; writer++)
            next[writer][i] = i;
    }

    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, NULL, &consumer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_assign(consumer, assignments, PARTITIONS), 0);

    int read = 0, wrong = 0;
    for (int n; read < WRITERS * WRITES && (n = bus_poll(consumer, records, 100, 5000)) > 0;
         read += n)
        for (int i = 0; i < n; i++) {
            struct writing writing;
            memcpy(&writing, records[i].value, sizeof writing);
            wrong += writing.number != next[writing.writer][records[i].partition];
            next[writing.writer][records[i].partition] = writing.number + PARTITIONS;
        }

    CU_ASSERT_EQUAL(read, WRITERS * WRITES);
    CU_ASSERT_EQUAL(wrong, 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 100, 0), 0);
    bus_consumer_close(&consumer, -1);
}

static void
count_delivered(void *context, void *opaque, const struct bus_delivery *delivery)
{
    (void)opaque;
    *(int *)context += delivery->error == 0;
}

static void
write_together(bool via_broker, bool with_callback, const char *linger_ms)
{
    struct shm_fixture_options flushed = {
        .flags = SHM_FLAG_FLUSH_ON_ACK, .segment_bytes = 1 << 20, .max_message_bytes = 1 << 18};
    pthread_t threads[WRITERS];
    int delivered = 0;
    set_up_partitions(&flushed, via_broker, (const char *const[]){"linger.ms", linger_ms, NULL});
    if (with_callback)
        bus_producer_on_delivery(producer, count_delivered, &delivered);

    for (intptr_t i = 0; i < WRITERS; i++)
        CU_ASSERT_EQUAL_FATAL(pthread_create(&threads[i], NULL, write_many, (void *)i), 0);
    for (int i = 0; i < WRITERS; i++) {
        void *failed;
        pthread_join(threads[i], &failed);
        CU_ASSERT_PTR_NULL(failed);
    }
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);

    /* The records of bus_send() get no callback. */
    int waited = (WRITES + WAIT_EVERY - 1) / WAIT_EVERY;
    CU_ASSERT_EQUAL(delivered, with_callback ? WRITERS * (WRITES - waited) : 0);
    read_all_writings();
    tear_down();
}

static void
test_threads(void)
{
    write_together(false, false, "0");
    write_together(false, true, "1");
    write_together(true, true, "1");
}

/* ---- other features and failures ------------------------------------------------------------- */

static int32_t
outside(void *context, const char *name, int32_t partitions, const void *key, size_t key_size)
{
    (void)key;
    (void)key_size;
    CU_ASSERT_STRING_EQUAL(name, "t");
    return partitions + *(int32_t *)context;
}

static void
test_partitioner(void)
{
    int32_t add = -1;
    set_up(false, NULL);
    bus_producer_set_partitioner(producer, outside, &add);

    /* The partitioner returns the last partition, and then one that does not exist. */
    struct bus_message message = message_of("a");
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);

    add = 0;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "partitioner"));
    tear_down();
}

static int32_t
by_digit(void *context, const char *name, int32_t partitions, const void *key, size_t key_size)
{
    (void)context;
    (void)name;
    CU_ASSERT_EQUAL(partitions, PARTITIONS);
    return key_size == 1 ? *(const char *)key - '0' : -1;
}

static void
test_partitioner_decides(void)
{
    struct bus_message message = message_of("a");
    struct bus_delivery delivery;
    set_up_partitions(NULL, false, NULL);
    bus_producer_set_partitioner(producer, by_digit, NULL);

    for (int32_t i = 0; i < PARTITIONS; i++) {
        char digit = (char)('0' + i);
        message.key = &digit;
        message.key_size = 1;
        CU_ASSERT_EQUAL(bus_send(topic, &message, &delivery), 0);
        CU_ASSERT_EQUAL(delivery.partition, i);
        CU_ASSERT_EQUAL(end_offset_of(i), 1);
    }
    tear_down();
}

static void
test_bad_records(void)
{
    static char large[1 << 19];
    set_up(false, NULL);

    struct bus_message message = message_of("a");
    message.timestamp_ms = -2;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_INVALID_TIMESTAMP);

    message = message_of("");
    message.value = large;
    message.value_size = sizeof large;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_MESSAGE_TOO_LARGE);
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), -BUS_ERR_MESSAGE_TOO_LARGE);
    struct bus_message messages[2] = {message_of("fits"), message};
    CU_ASSERT_EQUAL(bus_send_many(topic, messages, 2), 1);

    message = message_of("a");
    struct bus_header header = {0};
    message.headers = &header;
    message.header_count = 1;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_INVALID_ARGUMENT);

    CU_ASSERT_EQUAL(end_offset(), 1);
    tear_down();
}

static void
test_keys_of_compacted(void)
{
    struct shm_fixture_options options = {
        .flags = SHM_FLAG_COMPACTED, .segment_bytes = 1 << 20, .max_message_bytes = 1 << 18};
    set_up_with(&options, false, NULL);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);

    struct bus_message message = message_of("a");
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_INVALID_RECORD);

    message.key = "k";
    message.key_size = 1;
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), 0);
    tear_down();
}

static void
check_loans(bool via_broker)
{
    set_up(via_broker, (const char *const[]){"acks", "1", NULL});
    struct bus_loan loan;
    struct bus_delivery delivery;

    CU_ASSERT_EQUAL_FATAL(bus_loan_begin(topic, loan_message("key", 100), &loan), 0);
    CU_ASSERT_EQUAL(loan.value_size, 100);
    memset(loan.value, 'v', 100);
    CU_ASSERT_EQUAL(bus_loan_commit(&loan, &delivery), 0);
    CU_ASSERT_EQUAL(delivery.offset, 0);
    CU_ASSERT_PTR_NULL(loan.value);
    CU_ASSERT_EQUAL(bus_loan_commit(&loan, &delivery), -BUS_ERR_WRONG_STATE);

    /* An aborted loan takes no offset, and a second abort is harmless. */
    CU_ASSERT_EQUAL_FATAL(bus_loan_begin(topic, loan_message(NULL, 10), &loan), 0);
    bus_loan_abort(&loan);
    bus_loan_abort(&loan);
    send_one("after", 1);
    tear_down();
}

static void
test_loans(void)
{
    check_loans(false);
    check_loans(true);
}

static void
test_busd_down(void)
{
    set_up(false, (const char *const[]){"acks", "all", NULL});
    send_one("a", 0);

    fake_busd_stop(&fake);
    for (int i = 1; i < 100; i++)
        send_one("b", i);
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);

    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    for (int i = 100; i < 200; i++)
        send_one("c", i);
    tear_down();
}

static void
test_via_broker_busd_down(void)
{
    set_up(true, (const char *const[]){"acks", "1", "linger.ms", "1", NULL});
    send_one("a", 0);

    fake_busd_stop(&fake);
    struct bus_message message = message_of("b");
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);
    CU_ASSERT_EQUAL(bus_flush(producer, 5), -BUS_ERR_TIMED_OUT);

    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    CU_ASSERT_EQUAL(bus_flush(producer, 10000), 0);
    CU_ASSERT_EQUAL(end_offset(), 2);
    tear_down();
}

static void
test_log_full(void)
{
    struct shm_fixture_options options = {
        .segment_bytes = 1 << 20, .limit = 4096, .max_message_bytes = 4000};
    struct seen seen = {.in_order = true};
    set_up_with(&options, false,
        (const char *const[]){
            "acks", "1", "max.block.ms", "0", "buffer.memory", "64k", "batch.size", "1000", NULL});
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(producer, "t", &topic), 0);
    bus_producer_on_delivery(producer, on_delivery, &seen);

    static char value[900];
    struct bus_message message = message_of("");
    message.value = value;
    message.value_size = sizeof value;
    int rc = 0, taken = 0;
    for (; taken < 1000 && rc == 0; taken += rc == 0)
        rc = bus_send_async(topic, &message);
    /* With max.block.ms=0, each batch fails on the sender's first attempt, or the buffer fills. */
    CU_ASSERT(rc == 0 || rc == -BUS_ERR_QUEUE_FULL);

    int flushed = bus_flush(producer, 10000);
    CU_ASSERT_EQUAL(flushed, -BUS_ERR_DISK_FULL);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "no preallocated log space"));
    CU_ASSERT_EQUAL(seen.count, taken);
    CU_ASSERT_EQUAL(seen.count - seen.failed, (int)end_offset());
    tear_down();
}

/* Simulates an eviction: the page is fenced, and the next attach gets a new shm generation. */
static bool
next_generation(struct fake_busd *busd, const struct fake_request *request)
{
    if (request->api->key != API_ATTACH_PARTITION || busd->context == NULL)
        return false;

    struct shm_fixture *next = busd->context;
    struct shm_tail tail;
    shm_partition_tail(&busd->mapping, &tail);
    shm_partition_fini(&busd->mapping);
    shm_fixture_fini(&busd->fixture);
    busd->fixture = *next;
    shm_fixture_map(&busd->fixture, true, &busd->mapping);
    shm_slot_prepare(busd->mapping.control, 0, tail.end_offset, 0, 0, next->limit);
    busd->fixture.segments[0].base_offset = tail.end_offset;
    busd->generation++;
    busd->context = NULL;
    return false;
}

static void
test_fenced(void)
{
    struct shm_fixture next;
    struct shm_fixture_options options = {.segment_bytes = 1 << 20, .max_message_bytes = 1 << 18};
    set_up(false, (const char *const[]){"acks", "all", NULL});
    send_one("a", 0);

    CU_ASSERT_EQUAL_FATAL(shm_fixture_init(&next, &options), 0);
    fake.context = &next;
    fake.hook = next_generation;
    shm_fence(&fake.mapping, SHM_STATE_FENCED);

    send_one("b", 1);
    send_one("c", 2);
    CU_ASSERT_EQUAL(fake.generation, 2);
    tear_down();
}

/* Evicts on a stall report, as busd does. */
static bool
evict_on_report(struct fake_busd *busd, const struct fake_request *request)
{
    if (request->api->key == API_REPORT_STALL)
        shm_fence(&busd->mapping, SHM_STATE_FENCED);
    return next_generation(busd, request);
}

static int zombie_pipe[2];

/* Holds the append lock until the test ends. */
static void *
hold_lock(void *arg)
{
    struct shm_partition *mapping = arg;
    char byte;
    shm_lock(&mapping->control->append_lock, INT64_MAX);
    ssize_t n = write(zombie_pipe[1], "", 1);
    n += read(zombie_pipe[0], &byte, 1);
    return (void *)n;
}

static void
test_evicts(void)
{
    struct shm_fixture next;
    struct shm_partition zombie_mapping;
    struct shm_fixture_options options = {.segment_bytes = 1 << 20, .max_message_bytes = 1 << 18};
    pthread_t zombie;
    int locked_pipe[2];
    char byte;
    set_up(false, (const char *const[]){"acks", "all", NULL});
    send_one("a", 0);

    /* Another writer stalls while it holds the append lock. */
    CU_ASSERT_EQUAL_FATAL(shm_fixture_map(&fake.fixture, true, &zombie_mapping), 0);
    CU_ASSERT_EQUAL_FATAL(shm_fixture_init(&next, &options), 0);
    CU_ASSERT_EQUAL_FATAL(pipe(locked_pipe), 0);
    int release_pipe[2];
    CU_ASSERT_EQUAL_FATAL(pipe(release_pipe), 0);
    zombie_pipe[0] = release_pipe[0];
    zombie_pipe[1] = locked_pipe[1];
    CU_ASSERT_EQUAL_FATAL(pthread_create(&zombie, NULL, hold_lock, &zombie_mapping), 0);
    CU_ASSERT_EQUAL_FATAL(read(locked_pipe[0], &byte, 1), 1);

    fake.context = &next;
    fake.hook = evict_on_report;
    send_one("b", 1);
    send_one("c", 2);
    CU_ASSERT_EQUAL(fake.generation, 2);

    CU_ASSERT_EQUAL(write(release_pipe[1], "", 1), 1);
    pthread_join(zombie, NULL);
    for (int i = 0; i < 2; i++) {
        close(locked_pipe[i]);
        close(release_pipe[i]);
    }
    shm_partition_fini(&zombie_mapping);
    tear_down();
}

static void
test_deleted(void)
{
    set_up(false, (const char *const[]){"acks", "1", NULL});
    send_one("a", 0);

    shm_fence(&fake.mapping, SHM_STATE_DELETED);
    struct bus_message message = message_of("b");
    CU_ASSERT_EQUAL(bus_send(topic, &message, NULL), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    tear_down();
}

static void
test_close_late(void)
{
    struct seen seen = {.in_order = true};
    set_up(true, (const char *const[]){"acks", "1", NULL});
    bus_producer_on_delivery(producer, on_delivery, &seen);
    send_one("a", 0); /* so that the writer is open */

    fake_busd_stop(&fake);
    struct bus_message message = message_of("b");
    CU_ASSERT_EQUAL(bus_send_async(topic, &message), 0);

    CU_ASSERT_EQUAL(bus_producer_close(&producer, 5), -BUS_ERR_TIMED_OUT);
    CU_ASSERT_EQUAL(seen.count, 1);
    CU_ASSERT_EQUAL(seen.failed, 1);

    bus_close(&bus);
    fake_busd_fini(&fake);
}

static const struct unit_case cases[] = {
    {"appends directly to the log", test_direct},
    {"sends via the broker", test_via_broker},
    {"reports each record once and in order", test_callbacks},
    {"a callback that keeps sending does not block the caller", test_chain},
    {"reports a rejection by busd with acks=0", test_rejected_without_acks},
    {"sends when linger.ms expires", test_linger_alone},
    {"chooses partitions", test_partitions},
    {"partitions keys as Kafka's Java client does", test_keys},
    {"keeps a batch of keyless records in one partition", test_sticky},
    {"supports concurrent sends", test_threads},
    {"calls the application's partitioner", test_partitioner},
    {"sends to the partition that the partitioner returns", test_partitioner_decides},
    {"rejects invalid records", test_bad_records},
    {"requires keys for a compacted topic", test_keys_of_compacted},
    {"loans can be committed and aborted", test_loans},
    {"keeps appending while busd is down", test_busd_down},
    {"via-broker sends wait for busd", test_via_broker_busd_down},
    {"reports a log without preallocated space", test_log_full},
    {"moves to the next shm generation", test_fenced},
    {"gets a stalled writer evicted", test_evicts},
    {"reports a deleted topic", test_deleted},
    {"fails undelivered records on close", test_close_late},
    {NULL, NULL},
};

void
register_client_producer(void)
{
    unit_register("client_producer", cases);
}
