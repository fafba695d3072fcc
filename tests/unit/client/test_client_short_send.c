/* SPDX-License-Identifier: Apache-2.0
 * Tests of the short path and of the exclusive producer.
 */
#include "base/clock.h"
#include "lib/fake_busd.h"
#include "producer/direct/short_path.h"
#include "producer/partition_writer.h"
#include "shm/flush.h"
#include "shm/wait.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <unistd.h>

enum { WARM_UP_MAX = 50, THREADS = BIAS_THREADS_MAX + 2, RECORDS = 4000 };

static struct fake_busd fake;
static struct bus *bus;

struct client {
    struct bus_producer *producer;
    struct bus_topic *topic;
};

static const struct bus_message small = {.value = "value", .value_size = 5};

static void
set_up_with(uint32_t flags)
{
    struct shm_fixture_options options = {
        .flags = flags, .segment_bytes = 8 << 20, .max_message_bytes = 4096};
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &options), 0);
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "socket.path", fake.path), 0);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    bus_config_free(&config);
}

static void
set_up(void)
{
    set_up_with(SHM_FLAG_MEMORY | SHM_FLAG_BIAS);
}

static void
tear_down(void)
{
    bus_close(&bus);
    fake_busd_fini(&fake);
}

static struct client
open_client(bool is_exclusive)
{
    struct client client;
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "exclusive", is_exclusive ? "true" : "false"), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_open(bus, config, &client.producer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_producer_topic(client.producer, "t", &client.topic), 0);
    bus_config_free(&config);
    return client;
}

static struct shm_tail
tail(void)
{
    struct shm_tail found;
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&fake.mapping, &found), 0);
    return found;
}

/* Sends a record. Returns true if that left the window open, as only the short path does. */
static bool
sends_short(struct client client, const struct bus_message *message, struct bus_delivery *delivery)
{
    struct partition_writer *writer = topic_writer(client.topic, 0);
    CU_ASSERT_EQUAL_FATAL(bus_send(client.topic, message, delivery), 0);

    pthread_mutex_lock(&writer->lock.mutex);
    bool is_open = writer->tick.tv_nsec != WINDOW_CLOSED;
    pthread_mutex_unlock(&writer->lock.mutex);
    return is_open;
}

/* Sends until a record takes the short path. A few do not, because they prefault pages. */
static struct bus_delivery
send_until_short(struct client client, const struct bus_message *message)
{
    struct bus_delivery delivery;
    for (int i = 0; !sends_short(client, message, &delivery); i++)
        CU_ASSERT_FATAL(i < WARM_UP_MAX);
    return delivery;
}

/* Sends a record on the short path, and returns its batch. */
static struct batch_header
send_and_read(struct client client, const struct bus_message *message, int64_t *timestamp_ms)
{
    struct bus_delivery delivery = send_until_short(client, message);
    struct shm_segment *segment;
    struct batch_header header;
    CU_ASSERT_EQUAL_FATAL(shm_partition_segment(&fake.mapping, 0, &segment), 0);

    const uint8_t *at = segment->bytes;
    for (int64_t offset = 0; offset <= delivery.offset; offset++, at += batch_bytes(&header)) {
        CU_ASSERT_EQUAL_FATAL(batch_header_read(at, 4096, &header), BATCH_OK);
        CU_ASSERT(header.base_offset == offset && header.count == 1);
        CU_ASSERT(batch_crc_ok(at, batch_bytes(&header)));
    }
    CU_ASSERT_EQUAL(at - segment->bytes, tail().position);

    *timestamp_ms = delivery.timestamp_ms;
    return header;
}

static void
test_fields(void)
{
    struct bus_message dated = small;
    struct bus_producer_counters counters;
    int64_t timestamp_ms;
    set_up();
    struct client client = open_client(false);

    fake.mapping.control->leader_epoch = 7;
    dated.has_timestamp = true;
    struct batch_header header = send_and_read(client, &dated, &timestamp_ms);
    CU_ASSERT(header.max_timestamp == 0 && timestamp_ms == 0 && header.leader_epoch == 7);

    int64_t before_ms = clock_wall_coarse_ms();
    header = send_and_read(client, &small, &timestamp_ms);
    CU_ASSERT(header.max_timestamp == timestamp_ms && timestamp_ms >= before_ms);
    CU_ASSERT_EQUAL(header.producer_id, topic_writer(client.topic, 0)->idempotence.producer_id);
    CU_ASSERT_EQUAL(header.base_sequence, header.producer_id < 0 ? -1 : header.base_offset);

    fake.mapping.control->flags |= SHM_FLAG_LOG_APPEND_TIME;
    header = send_and_read(client, &dated, &timestamp_ms);
    CU_ASSERT(header.attributes & BATCH_ATTR_LOG_APPEND);
    CU_ASSERT(header.max_timestamp == timestamp_ms && timestamp_ms >= before_ms);

    bus_producer_get_counters(client.producer, &counters);
    CU_ASSERT(counters.records == (uint64_t)tail().end_offset && counters.bytes == tail().position);

    bus_producer_close(&client.producer, 0);
    tear_down();
}

static void
test_default_send(void)
{
    set_up_with(SHM_FLAG_FLUSH_ON_ACK);
    struct client client = open_client(false);
    const struct partition_writer *writer = topic_writer(client.topic, 0);
    struct bus_delivery delivery;

    CU_ASSERT_FALSE(short_path_applies(writer, &small, true));
    CU_ASSERT(short_path_applies(writer, &small, false));

    /* The choice follows the topic's setting, and its first outdated use skips no flush. */
    fake.mapping.control->flags &= ~(uint32_t)SHM_FLAG_FLUSH_ON_ACK;
    send_until_short(client, &small);
    fake.mapping.control->flags |= SHM_FLAG_FLUSH_ON_ACK;
    CU_ASSERT_FALSE(sends_short(client, &small, &delivery));
    CU_ASSERT_EQUAL(shm_durable_offset(&fake.mapping), delivery.offset + 1);
    CU_ASSERT_FALSE(short_path_applies(writer, &small, true));

    CU_ASSERT_EQUAL(bus_producer_close(&client.producer, -1), 0);
    tear_down();
}

static void
test_rules(void)
{
    static const char large[200];
    set_up();
    struct client client = open_client(true);

    send_until_short(client, &small);
    CU_ASSERT_EQUAL(bus_send_async(client.topic, &(struct bus_message){.value_size = 1}),
        -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_send_async(client.topic, &(struct bus_message){.key_size = 1}),
        -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_send_async(client.topic, &(struct bus_message){.timestamp_ms = -2}),
        -BUS_ERR_INVALID_TIMESTAMP);

    send_until_short(client, &small);
    fake.mapping.control->max_message_bytes = sizeof large;
    CU_ASSERT_EQUAL(
        bus_send_async(client.topic, &(struct bus_message){.value = large, .value_size = 200}),
        -BUS_ERR_MESSAGE_TOO_LARGE);

    send_until_short(client, &small);
    fake.mapping.control->flags |= SHM_FLAG_COMPACTED;
    CU_ASSERT_EQUAL(bus_send_async(client.topic, &small), -BUS_ERR_INVALID_RECORD);
    send_until_short(client, &(struct bus_message){.key = "k", .key_size = 1});
    CU_ASSERT_EQUAL(bus_send_async(client.topic, &small), -BUS_ERR_INVALID_RECORD);

    bus_producer_close(&client.producer, 0);
    tear_down();
}

/* Returns true if the producer gets the bias at its next opportunity. */
static bool
gets_bias(struct client client)
{
    for (int i = 0; i < 2; i++) { /* a thread's first append takes the lock */
        CU_ASSERT_EQUAL(bus_topic_path(client.topic, 0, NULL), BUS_PATH_DIRECT); /* closes it */
        send_until_short(client, &small);
    }
    return shm_is_biased(fake.mapping.control);
}

static void
test_hand_over(void)
{
    set_up();
    struct client first = open_client(true), second = open_client(true);
    struct client shared = open_client(false);

    CU_ASSERT_FALSE(gets_bias(shared));
    CU_ASSERT_EQUAL(gets_bias(first), bias_is_supported());

    /* Other producers take the bias away, but only its owner gets it back, until the owner
     * closes. */
    CU_ASSERT_FALSE(gets_bias(shared));
    CU_ASSERT_FALSE(gets_bias(second));
    CU_ASSERT_EQUAL(gets_bias(first), bias_is_supported());

    bus_producer_close(&first.producer, 0);
    CU_ASSERT(fake.mapping.control->append_lock == 0 && fake.mapping.control->bias_owner == 0);
    CU_ASSERT_EQUAL(gets_bias(second), bias_is_supported());

    fake.mapping.control->flags &= ~(uint32_t)SHM_FLAG_BIAS; /* as after a downgrade of busd */
    CU_ASSERT_FALSE(gets_bias(second));

    bus_producer_close(&second.producer, 0);
    bus_producer_close(&shared.producer, 0);
    tear_down();
}

struct sender {
    pthread_t thread;
    struct client client;
    int32_t id;
    int failures;
    int reports;
};

/* Most records take the short path. A few are sent as a batch, or are followed by a flush. */
static void *
send_numbered(void *context)
{
    struct sender *sender = context;
    const struct bus_header header = {.key = "h"};
    for (int32_t n = 0; n < RECORDS; n++) {
        int32_t value[] = {sender->id, n};
        struct bus_message message = {.value = value,
            .value_size = sizeof value,
            .headers = &header,
            .header_count = n % 7 == 0,
            .opaque = sender};
        sender->failures += n % 97 == 0 ? bus_send_many(sender->client.topic, &message, 1) != 1
                                        : bus_send_async(sender->client.topic, &message) != 0;

        if (n % 501 == 0)
            sender->failures += bus_flush(sender->client.producer, -1) != 0;
        if (n % 50 == 0)
            sched_yield(); /* so that the threads alternate on one CPU too */
    }
    return NULL;
}

static void
test_threads(void)
{
    struct sender senders[THREADS + 1];
    struct bus_consumer *consumer;
    struct bus_record record;
    int32_t next[THREADS + 1] = {0};
    set_up();
    struct client exclusive = open_client(true), shared = open_client(false);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, NULL, &consumer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_assign(consumer, &(struct bus_assignment){.topic = "t"}, 1), 0);

    for (int32_t i = 0; i <= THREADS; i++) {
        senders[i] = (struct sender){.client = i < THREADS ? exclusive : shared, .id = i};
        CU_ASSERT_FATAL(pthread_create(&senders[i].thread, NULL, send_numbered, &senders[i]) == 0);
    }

    bool is_ordered = true;
    for (int offset = 0; offset < (THREADS + 1) * RECORDS && is_ordered; offset++) {
        int32_t value[2] = {-1};
        if (bus_poll(consumer, &record, 1, 60000) == 1 && record.value_size == sizeof value)
            memcpy(value, record.value, sizeof value);
        is_ordered = value[0] >= 0 && value[0] <= THREADS && value[1] == next[value[0]]++ &&
                     record.offset == offset;
    }
    CU_ASSERT(is_ordered);

    for (int i = 0; i <= THREADS; i++) {
        pthread_join(senders[i].thread, NULL);
        CU_ASSERT_EQUAL(senders[i].failures, 0);
    }
    CU_ASSERT_EQUAL(tail().end_offset, (THREADS + 1) * RECORDS);
    CU_ASSERT(fake.mapping.control->bias_count > 0 || !bias_is_supported());

    bus_consumer_close(&consumer, -1);
    bus_producer_close(&exclusive.producer, 0);
    bus_producer_close(&shared.producer, 0);
    tear_down();
}

/* What the delivery callback has seen. */
static struct {
    struct client client;
    _Atomic int depth;
    int64_t next_offset;
    int faults;
    int resends; /* records that the callback is still to send */
} reported;

/* The producer is the only writer, so its reports must have consecutive offsets. */
static void
check_report(void *context, void *opaque, const struct bus_delivery *delivery)
{
    (void)context;
    reported.faults += reported.depth++ != 0;
    reported.faults += delivery->error != 0 || delivery->offset != reported.next_offset++;
    if (opaque)
        ((struct sender *)opaque)->reports++;

    if (reported.resends > 0) {
        reported.resends--;
        reported.faults += bus_send_async(reported.client.topic, &small) != 0;
    }

    if (delivery->offset % 41 == 0)
        sched_yield(); /* so that other threads send meanwhile on one CPU too */
    reported.depth--;
}

static struct client
open_reporting_client(void)
{
    memset(&reported, 0, sizeof reported);
    reported.client = open_client(false);
    bus_producer_on_delivery(reported.client.producer, check_report, NULL);
    return reported.client;
}

static void
test_callback(void)
{
    struct bus_message traced = small;
    traced.headers = &(struct bus_header){.key = "id", .value = "7", .value_size = 1};
    traced.header_count = 1;
    set_up();
    struct client client = open_reporting_client();
    const struct partition_writer *writer = topic_writer(client.topic, 0);

    for (int i = 1; i <= RECORDS; i++) {
        CU_ASSERT_EQUAL_FATAL(bus_send_async(client.topic, &traced), 0);
        CU_ASSERT_EQUAL_FATAL(reported.next_offset, i);
    }
    CU_ASSERT(writer->batches_created < RECORDS / 10);

    /* A record that the callback sends is reported too. */
    reported.resends = 1;
    CU_ASSERT_EQUAL(bus_send_async(client.topic, &traced), 0);
    CU_ASSERT_EQUAL(bus_flush(client.producer, -1), 0);
    CU_ASSERT_EQUAL(reported.next_offset, RECORDS + 2);

    int64_t timestamp_ms;
    send_and_read(client, &traced, &timestamp_ms); /* bus_send() makes no report */
    traced.headers = &(struct bus_header){.key = NULL};
    CU_ASSERT_EQUAL(bus_send_async(client.topic, &traced), -BUS_ERR_INVALID_ARGUMENT);
    traced.headers = NULL;
    CU_ASSERT_EQUAL(bus_send_async(client.topic, &traced), -BUS_ERR_INVALID_ARGUMENT);

    bus_producer_close(&client.producer, 0);
    CU_ASSERT(reported.next_offset == RECORDS + 2 && reported.faults == 0);
    tear_down();
}

static void
test_callback_threads(void)
{
    struct sender senders[THREADS];
    set_up();
    struct client client = open_reporting_client();

    for (int32_t i = 0; i < THREADS; i++) {
        senders[i] = (struct sender){.client = client, .id = i};
        CU_ASSERT_FATAL(pthread_create(&senders[i].thread, NULL, send_numbered, &senders[i]) == 0);
    }
    for (int i = 0; i < THREADS; i++)
        pthread_join(senders[i].thread, NULL);
    CU_ASSERT_EQUAL(bus_flush(client.producer, -1), 0);

    for (int i = 0; i < THREADS; i++)
        CU_ASSERT(senders[i].failures == 0 && senders[i].reports == RECORDS);
    CU_ASSERT_EQUAL(reported.faults, 0);

    bus_producer_close(&client.producer, 0);
    tear_down();
}

/* Each message but one is like the first, and that one must still be checked. */
static void
test_similar(void)
{
    enum { COUNT = 300, ODD = 200 };
    static const struct {
        struct bus_message message;
        int accepted;
    } odd[] = {
        {{.value = "v", .value_size = 1, .key = "k", .key_size = 1}, COUNT},
        {{.value = "v", .value_size = 1, .timestamp_ms = 5}, COUNT},
        {{.value = "v", .value_size = 1, .has_timestamp = true}, COUNT},
        {{.value = NULL}, COUNT},
        {{.value_size = 1}, ODD},
        {{.value = "v", .key_size = 1}, ODD},
        {{.value = "v", .partition = 1}, ODD},
        {{.value = "v", .reserved = {1}}, ODD},
        {{.value = "v", .header_count = 1}, ODD},
        {{.value = "v", .value_size = SIZE_MAX}, ODD},
    };
    static struct bus_message messages[COUNT];
    struct bus_consumer *consumer;

    set_up();
    struct client client = open_reporting_client();
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, NULL, &consumer), 0);
    CU_ASSERT_EQUAL_FATAL(bus_assign(consumer, &(struct bus_assignment){.topic = "t"}, 1), 0);

    for (size_t k = 0; k < sizeof odd / sizeof odd[0]; k++) {
        for (int i = 0; i < COUNT; i++)
            messages[i] = i == ODD ? odd[k].message : small;
        CU_ASSERT_EQUAL_FATAL(bus_send_many(client.topic, messages, COUNT), odd[k].accepted);

        for (int i = 0; i < odd[k].accepted; i++) {
            const struct bus_message *sent = &messages[i];
            struct bus_record got;
            CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &got, 1, 60000), 1);
            CU_ASSERT(!got.key == !sent->key && got.key_size == sent->key_size);
            CU_ASSERT(!got.value == !sent->value && got.value_size == sent->value_size);
            CU_ASSERT_EQUAL(got.timestamp_ms == sent->timestamp_ms,
                sent->has_timestamp || sent->timestamp_ms > 0);
        }
    }
    CU_ASSERT(reported.next_offset == tail().end_offset && reported.faults == 0);

    bus_consumer_close(&consumer, -1);
    bus_producer_close(&client.producer, 0);
    tear_down();
}

static void
test_wakes(void)
{
    struct wait_set set;
    set_up();
    struct client client = open_client(true);
    CU_ASSERT_EQUAL(gets_bias(client), bias_is_supported());
    wait_init(&set);
    wait_add(&set, &fake.mapping);

    for (int i = 0; i < WARM_UP_MAX; i++) {
        wait_begin(&set);
        CU_ASSERT_EQUAL(bus_send_async(client.topic, &small), 0);
        CU_ASSERT_NOT_EQUAL(fake.mapping.control->wake_seq, set.entries[0].seen);
    }

    bus_producer_close(&client.producer, 0);
    tear_down();
}

/* A client that is short of descriptors closes those of its segments. */
static void
test_closed_descriptor(void)
{
    set_up();
    struct client client = open_client(false);
    send_until_short(client, &small);
    struct partition_writer *writer = topic_writer(client.topic, 0);
    struct shm_partition *mapping = &writer->attachment.mapping;

    writer_lock(writer);
    struct shm_segment *segment = mapping->segments[0];
    shm_segment_close_fd(segment);
    int fd = shm_partition_get_fd(mapping, segment);

    uint8_t bytes[64] = {0};
    CU_ASSERT_EQUAL(pread(fd, bytes, sizeof bytes, 0), (ssize_t)sizeof bytes);
    CU_ASSERT_EQUAL(memcmp(bytes, segment->bytes, sizeof bytes), 0);
    shm_segment_put_fd(segment, fd);
    writer_unlock(writer);

    bus_producer_close(&client.producer, 0);
    tear_down();
}

static const struct unit_case cases[] = {
    {"batches and reports have the same fields as on the general path", test_fields},
    {"a send that waits for a flush does not try the short path", test_default_send},
    {"the topic's rules apply at once", test_rules},
    {"the bias passes between producers", test_hand_over},
    {"threads and producers that share a partition lose and reorder nothing", test_threads},
    {"a record with a header and a callback needs no batch object", test_callback},
    {"reports to threads are in order, one at a time, and one for each record",
        test_callback_threads},
    {"bus_send_many() checks a message that differs from those before it", test_similar},
    {"every append wakes a sleeping reader", test_wakes},
    {"busd replaces the closed descriptor of a segment", test_closed_descriptor},
    {NULL, NULL},
};

void
register_client_short_send(void)
{
    unit_register("client_short_send", cases);
}
