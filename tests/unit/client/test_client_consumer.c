/* SPDX-License-Identifier: Apache-2.0
 * Tests for the consumer, against a fake busd.
 */
#include "base/clock.h"
#include "lib/fake_busd.h"
#include "reader/decode.h"
#include "reader/partition_reader.h"
#include "record/builder.h"
#include "record/codec.h"
#include "shm/append.h"
#include "shm/flush.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static struct fake_busd fake;
static struct bus *bus;
static struct bus_consumer *consumer;
static struct bus_record records[1000];

static struct bus_config *
configure(const char *const *pairs)
{
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL(bus_config_set(config, "socket.path", fake.path), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "reconnect.backoff.ms", "1"), 0);
    CU_ASSERT_EQUAL(bus_config_set(config, "reconnect.backoff.max.ms", "500"), 0);
    for (; pairs && *pairs; pairs += 2)
        CU_ASSERT_EQUAL(bus_config_set(config, pairs[0], pairs[1]), 0);
    return config;
}

static int
assign_at(int64_t offset)
{
    struct bus_assignment assignment = {.topic = "t", .partition = 0, .offset = offset};
    return bus_assign(consumer, &assignment, 1);
}

static void
set_up(const char *const *pairs)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    struct bus_config *config = configure(pairs);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, config, &consumer), 0);
    bus_config_free(&config);
}

static void
tear_down(void)
{
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    fake_busd_fini(&fake);
}

/* Appends a batch of `count` records whose values start with consecutive numbers from `number`. */
static void
append(int count, int number, int codec)
{
    struct batch_builder builder;
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    options.codec = codec;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 16), 0);
    builder_reset(&builder, &options);

    for (int i = 0; i < count; i++) {
        char value[32];
        int size = snprintf(value, sizeof value, "%d and some more", number + i);
        struct builder_header header = {"h", 1, value, size};
        struct builder_record record = {.ts = 1000 + number + i,
            .key = "key",
            .key_bytes = i % 2 ? 3 : -1,
            .value = value,
            .value_bytes = size,
            .headers = &header,
            .header_count = i % 3 == 0};
        CU_ASSERT_EQUAL_FATAL(builder_append(&builder, &record), BUILDER_OK);
    }

    struct append_batch batch = {.offset_count = (uint32_t)count};
    struct append_result result;
    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &batch.bytes, &batch.size_bytes), 0);
    CU_ASSERT_EQUAL_FATAL(
        shm_append(&fake.mapping, &batch, clock_mono_ns() + INT64_C(10000000000), &result),
        APPEND_DONE);
    builder_fini(&builder);
}

/* Polls for `count` records starting at offset `first`, and checks each one. */
static void
expect(int64_t first, int count, int max)
{
    int64_t next = first;
    while (next < first + count) {
        int n = bus_poll(consumer, records, max, 10000);
        CU_ASSERT_FATAL(n > 0 && n <= max);
        for (int i = 0; i < n; i++, next++) {
            char text[32];
            int size = snprintf(text, sizeof text, "%d and", (int)next);
            CU_ASSERT_EQUAL(records[i].offset, next);
            CU_ASSERT_EQUAL(records[i].timestamp_ms, 1000 + next);
            CU_ASSERT_EQUAL(records[i].partition, 0);
            CU_ASSERT_STRING_EQUAL(records[i].topic, "t");
            CU_ASSERT_EQUAL(memcmp(records[i].value, text, (size_t)size), 0);
            CU_ASSERT_EQUAL(records[i].key == NULL, records[i].key_size == 0);
        }
    }

    int64_t position;
    CU_ASSERT_EQUAL(bus_position(consumer, "t", 0, &position), 0);
    CU_ASSERT_EQUAL(position, first + count);
}

static void
test_read(void)
{
    set_up(NULL);
    append(10, 0, CODEC_NONE);
    append(7, 10, CODEC_ZSTD);

    CU_ASSERT_EQUAL_FATAL(assign_at(BUS_OFFSET_BEGINNING), 0);
    expect(0, 17, 1000);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);

    append(3, 17, CODEC_NONE);
    expect(17, 3, 1);
    tear_down();
}

static void
test_many_batches(void)
{
    set_up(NULL);
    for (int i = 0; i < 30; i += 3)
        append(3, i, CODEC_NONE);
    append(2, 30, CODEC_ZSTD);
    append(1, 32, CODEC_NONE);
    append(1, 33, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 3, 3);

    /* A poll adds further batches only if they fit whole, and the compressed batch is returned by a
     * poll of its own. */
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 9);
    CU_ASSERT_EQUAL(records[8].offset, 11);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1000, 0), 18);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1000, 0), 2);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1000, 0), 2);
    CU_ASSERT_EQUAL(records[1].timestamp_ms, 1033);

    struct bus_consumer_counters counters;
    bus_consumer_get_counters(consumer, &counters);
    CU_ASSERT_EQUAL(counters.direct_records, 34);
    tear_down();
}

static void
test_max_poll_records(void)
{
    set_up((const char *const[]){"max.poll.records", "3", NULL});
    append(10, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 3);
    expect(3, 7, 10);
    tear_down();
}

static int64_t
current_position(void)
{
    int64_t position = -1;
    CU_ASSERT_EQUAL(bus_position(consumer, "t", 0, &position), 0);
    return position;
}

static void
test_unhandled(void)
{
    set_up(NULL);
    append(10, 0, CODEC_NONE);
    append(10, 10, CODEC_ZSTD);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    for (int first = 0; first < 20; first += 10) {
        CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, records, 8, 10000), 8);
        CU_ASSERT_EQUAL(bus_mark_unhandled(consumer, &records[1]), 0);
        CU_ASSERT_EQUAL(current_position(), first + 1);
        CU_ASSERT_EQUAL(bus_mark_unhandled(consumer, NULL), 0);
        CU_ASSERT_EQUAL(current_position(), first + 8);
        CU_ASSERT_EQUAL(bus_mark_unhandled(consumer, &records[3]), 0);
        expect(first + 3, 7, 1);
    }

    /* A seek removes the mark, and a later mark does not undo the seek. */
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 0), 0);
    expect(0, 1, 1);
    CU_ASSERT_EQUAL(bus_mark_unhandled(consumer, records), 0);
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 5), 0);
    CU_ASSERT_EQUAL(bus_mark_unhandled(consumer, records), 0);
    expect(5, 1, 1);
    CU_ASSERT_EQUAL(bus_mark_unhandled(consumer, records), 0);
    expect(5, 1, 1);
    tear_down();
}

static void
count_repeat_warnings(void *context, enum bus_log_level level, const char *message)
{
    if (level == BUS_LOG_WARNING && strstr(message, "keep returning the record at offset 12"))
        ++*(int *)context;
}

/* Polls for the record at `offset`, and leaves it unhandled. */
static void
leave_unhandled(int64_t offset)
{
    expect(offset, 1, 1);
    CU_ASSERT_EQUAL(bus_mark_unhandled(consumer, records), 0);
}

static void
test_repeats(void)
{
    int warnings = 0;
    set_up(NULL);
    bus_on_log(bus, count_repeat_warnings, &warnings);
    append(20, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    /* Neither repeats of different records nor those that seeks separate add up. */
    for (int64_t offset = 0; offset <= 12; offset++) {
        leave_unhandled(offset);
        expect(offset, 1, 1);
    }
    for (int i = 0; i < 12; i++) {
        CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 12), 0);
        leave_unhandled(12);
        leave_unhandled(12);
    }
    CU_ASSERT_EQUAL(warnings, 0);

    for (int i = 0; i < 30; i++)
        leave_unhandled(12);
    CU_ASSERT_EQUAL(warnings, 1);
    tear_down();
}

static void *
stop_consumer(void *stopped)
{
    bus_consumer_stop(stopped);
    return NULL;
}

static void
test_stop(void)
{
    set_up(NULL);
    append(10, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 2, 1);
    CU_ASSERT_FALSE(bus_consumer_is_stopped(consumer));

    bus_consumer_stop(consumer);
    CU_ASSERT(bus_consumer_is_stopped(consumer));
    for (int i = 0; i < 4; i++)
        CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, i % 2 ? -1 : 0), 0);
    CU_ASSERT_EQUAL(current_position(), 2);
    tear_down();
}

static void
test_stop_from_another_thread(void)
{
    pthread_t thread;
    set_up(NULL);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    struct pollfd readable = {.fd = bus_consumer_fd(consumer), .events = POLLIN};
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, 0), 0);

    CU_ASSERT_EQUAL_FATAL(pthread_create(&thread, NULL, stop_consumer, consumer), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, -1), 0);
    CU_ASSERT_EQUAL(poll(&readable, 1, 10000), 1);

    tear_down(); /* the thread may still be in its call */
    pthread_join(thread, NULL);
}

static void
test_middle_of_a_batch(void)
{
    set_up(NULL);
    append(10, 0, CODEC_NONE);
    append(10, 10, CODEC_ZSTD);

    CU_ASSERT_EQUAL_FATAL(assign_at(5), 0);
    expect(5, 11, 3);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 13), 0);
    expect(13, 7, 1000);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, BUS_OFFSET_BEGINNING), 0);
    expect(0, 20, 7);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, BUS_OFFSET_END), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);

    CU_ASSERT_EQUAL(bus_seek_time(consumer, "t", 0, 1), 0);
    expect(0, 20, 7);

    int64_t end;
    CU_ASSERT_EQUAL(bus_end_offset(consumer, "t", 0, &end), 0);
    CU_ASSERT_EQUAL(end, 20);
    tear_down();
}

/* Record n has timestamp 1000 + n. */
static bool
find_by_time(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    const struct list_offsets_request *body = request->message;
    if (request->api->key != API_LIST_OFFSETS || body->topics[0].partitions[0].timestamp < 0)
        return false;

    int64_t offset = body->topics[0].partitions[0].timestamp - 1000;
    struct list_offsets_response_topic_partition partition = {.offset = offset < 20 ? offset : -1};
    struct list_offsets_response_topic topic = {
        .name = "t", .partitions = &partition, .partitions_count = 1};
    struct list_offsets_response response = {.topics = &topic, .topics_count = 1};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static void
test_seek_time(void)
{
    set_up(NULL);
    fake.hook = find_by_time;
    append(20, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    CU_ASSERT_EQUAL(bus_seek_time(consumer, "t", 0, 1013), 0);
    expect(13, 2, 2);

    /* No record is that recent, so the seek goes to the end. */
    CU_ASSERT_EQUAL(bus_seek_time(consumer, "t", 0, 5000), 0);
    append(3, 20, CODEC_NONE);
    expect(20, 3, 1000);
    tear_down();
}

static bool
report_end_of_log(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key != API_LIST_OFFSETS)
        return false;
    struct list_offsets_response_topic_partition partition = {.offset = 7};
    struct list_offsets_response_topic topic = {
        .name = "t", .partitions = &partition, .partitions_count = 1};
    struct list_offsets_response response = {.topics = &topic, .topics_count = 1};
    fake_respond(request, &response, NULL, 0);
    return true;
}

/* When busd replaces a corrupt control page it truncates it, so the state reads as 0. */
static void
test_seek_after_rebuild(void)
{
    int64_t offset = -1;
    set_up(NULL);
    fake.hook = report_end_of_log;
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    atomic_store(&fake.mapping.control->state, 0);

    CU_ASSERT_EQUAL(bus_end_offset(consumer, "t", 0, &offset), 0);
    CU_ASSERT_EQUAL(offset, 7);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, BUS_OFFSET_END), 0);
    CU_ASSERT_EQUAL(bus_position(consumer, "t", 0, &offset), 0);
    CU_ASSERT_EQUAL(offset, 7);
    tear_down();
}

static void
test_headers(void)
{
    set_up(NULL);
    append(2, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, records, 10, 10000), 2);

    struct bus_record_header header;
    CU_ASSERT_EQUAL(records[0].header_count, 1);
    CU_ASSERT_EQUAL(bus_record_get_header(&records[0], 0, &header), 0);
    CU_ASSERT_EQUAL(header.key_size, 1);
    CU_ASSERT_EQUAL(memcmp(header.key, "h", 1), 0);
    CU_ASSERT_EQUAL(memcmp(header.value, "0 and", 5), 0);

    CU_ASSERT_EQUAL(bus_record_get_header(&records[0], 1, &header), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_record_get_header(&records[1], 0, &header), -BUS_ERR_INVALID_ARGUMENT);
    tear_down();
}

static void
test_too_many_partitions(void)
{
    enum { COUNT = 10001 };
    static struct bus_assignment many[COUNT];
    for (int32_t i = 0; i < COUNT; i++)
        many[i] = (struct bus_assignment){.topic = "t", .partition = i};

    set_up(NULL);
    CU_ASSERT_EQUAL(bus_assign(consumer, many, COUNT), -BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "at most 10000 partitions"));
    tear_down();
}

static void
test_bad_calls(void)
{
    int64_t offset;
    set_up(NULL);

    CU_ASSERT_EQUAL(bus_poll(consumer, records, 0, 0), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 100001, 0), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, 0), 0);

    struct bus_assignment duplicates[2] = {
        {.topic = "t", .partition = 0, .offset = 0}, {.topic = "t", .partition = 0, .offset = 1}};
    CU_ASSERT_EQUAL(bus_assign(consumer, duplicates, 2), -BUS_ERR_INVALID_ARGUMENT);
    struct bus_assignment unknown = {.topic = "nix", .partition = 0, .offset = 0};
    CU_ASSERT_EQUAL(bus_assign(consumer, &unknown, 1), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(assign_at(-3), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_position(consumer, "t", 0, &offset), -BUS_ERR_WRONG_STATE);

    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, -3), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_seek_time(consumer, "t", 0, -1), -BUS_ERR_INVALID_ARGUMENT);

    CU_ASSERT_EQUAL(bus_assign(consumer, NULL, 0), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, 0), 0);
    tear_down();
}

static void
test_aligned_values(void)
{
    set_up((const char *const[]){"value.alignment", "16", NULL});
    append(100, 0, CODEC_NONE);
    append(100, 100, CODEC_ZSTD);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    for (int first = 0; first < 200; first += 50) {
        expect(first, 50, 50);
        for (int i = 0; i < 50; i++)
            CU_ASSERT_EQUAL((uintptr_t)records[i].value % 16, 0);
    }

    struct bus_consumer_counters counters;
    bus_consumer_get_counters(consumer, &counters);
    CU_ASSERT_EQUAL(counters.records, 200);
    /* Some values happen to be aligned in place. */
    CU_ASSERT(counters.copied_values > 0 && counters.copied_values < 200);
    tear_down();
}

static void
test_copy_alignment(void)
{
    enum { LINE_BYTES = 64 };
    struct partition_reader reader = {};
    uint8_t source[LINE_BYTES + BATCH_HEADER_BYTES] = {};

    for (size_t at = 0; at < LINE_BYTES; at++) {
        const uint8_t *bytes = source + at;
        batch_seal(source + at, BATCH_HEADER_BYTES);
        CU_ASSERT_EQUAL(reader_copy_batch(&reader, &bytes, BATCH_HEADER_BYTES, true), 0);
        CU_ASSERT_PTR_NOT_EQUAL(bytes, source + at);
        CU_ASSERT_EQUAL((uintptr_t)bytes % LINE_BYTES, (uintptr_t)(source + at) % LINE_BYTES);
    }
    buf_fini(&reader.copies);
}

static void
test_out_of_range(void)
{
    set_up((const char *const[]){"auto.offset.reset", "earliest", NULL});
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(100), 0);
    expect(0, 5, 10);
    tear_down();

    set_up((const char *const[]){"auto.offset.reset", "latest", NULL});
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(100), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);
    append(2, 5, CODEC_NONE);
    expect(5, 2, 10);
    tear_down();

    set_up((const char *const[]){"auto.offset.reset", "none", NULL});
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL(assign_at(6), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL_FATAL(assign_at(5), 0);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 6), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_STRING_EQUAL(bus_error(), "t-0: offset 6 is out of range: the log spans 0 to 5");
    tear_down();
}

static void
start_at(int64_t offset)
{
    struct shm_control *control = fake.mapping.control;
    atomic_store_explicit(&control->log_start_offset, offset, memory_order_relaxed);
}

/* Retention or DeleteRecords advances the log start while the consumer is reading. */
static void
test_start_moves_on(void)
{
    set_up((const char *const[]){"auto.offset.reset", "earliest", NULL});
    for (int i = 0; i < 10; i++)
        append(1, i, 0);
    CU_ASSERT_EQUAL(assign_at(0), 0);
    expect(0, 2, 1);

    start_at(8);
    expect(8, 2, 1);

    /* An impossible log start does not move the position. */
    append(2, 10, 0);
    start_at(INT64_MAX);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, 50), 0);

    start_at(8);
    expect(10, 2, 1);
    tear_down();
}

static void
test_pause(void)
{
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    CU_ASSERT_EQUAL(bus_pause(consumer, "t", 0), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 5), 0);

    CU_ASSERT_EQUAL(bus_resume(consumer, "t", 0), 0);
    expect(0, 5, 10);
    tear_down();
}

static void
test_durable(void)
{
    set_up((const char *const[]){"isolation.level", "read_durable", NULL});
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);
    int64_t end;
    CU_ASSERT_EQUAL(bus_end_offset(consumer, "t", 0, &end), 0);
    CU_ASSERT_EQUAL(end, 0);

    CU_ASSERT_EQUAL(
        shm_flush(&fake.mapping, 5, clock_mono_ns() + INT64_C(10000000000)), FLUSH_DONE);
    expect(0, 5, 10);
    tear_down();
}

static void
flip(uint32_t position)
{
    struct shm_segment *segment;
    CU_ASSERT_EQUAL_FATAL(shm_partition_segment(&fake.mapping, 0, &segment), 0);
    segment->bytes[position] ^= 1;
}

static void
test_corruption(void)
{
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    struct shm_tail tail;
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&fake.mapping, &tail), 0);
    append(5, 5, CODEC_NONE);
    append(5, 10, CODEC_NONE);
    flip(tail.position + BATCH_HEADER_BYTES + 20);

    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 5, 10);

    int64_t position;
    for (int i = 0; i < 2; i++) {
        int rc = 0;
        int64_t deadline_ns = clock_mono_ns() + INT64_C(10000000000);
        while (rc == 0 && clock_mono_ns() < deadline_ns)
            rc = bus_poll(consumer, records, 10, 10);
        CU_ASSERT_EQUAL(rc, -BUS_ERR_CORRUPT_MESSAGE);
        CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "t-0"));
        CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "offset 5"));
        CU_ASSERT_EQUAL(bus_position(consumer, "t", 0, &position), 0);
        CU_ASSERT_EQUAL(position, 5);
    }

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 10), 0);
    expect(10, 5, 10);
    tear_down();
}

/* A record that has arrived after the consumer can still wait long enough to be read from disk. */
static void
test_corruption_of_a_backlog(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);

    append(5, 0, CODEC_NONE);
    flip(BATCH_HEADER_BYTES + 10); /* in the first value */

    int rc = 0;
    int64_t deadline_ns = clock_mono_ns() + INT64_C(20000000000);
    while (rc >= 0 && clock_mono_ns() < deadline_ns)
        if ((rc = bus_poll(consumer, records, 10, 10)) == 0)
            CU_ASSERT_EQUAL_FATAL(bus_seek(consumer, "t", 0, 0), 0);

    CU_ASSERT_EQUAL(rc, -BUS_ERR_CORRUPT_MESSAGE);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "CRC mismatch"));
    tear_down();
}

/* In a compacted log, the neighbors of the last batch do not limit its offset from above. */
static void
test_unchecked_offset_after_gap(void)
{
    set_up(NULL);
    struct shm_tail tail;
    atomic_fetch_or(&fake.mapping.control->flags, SHM_FLAG_OFFSET_GAPS);
    append(2, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&fake.mapping, &tail), 0);
    append(2, 2, CODEC_NONE);

    /* The end of the log moves by one offset, as if the next batch followed a gap. */
    atomic_fetch_add(&fake.mapping.control->slots[0].published, SHM_PUBLISHED(0, 1));
    flip(tail.position + BATCH_AT_LENGTH - 1);

    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 10000), 2);

    int rc = 0;
    int64_t deadline_ns = clock_mono_ns() + INT64_C(10000000000);
    while (rc == 0 && clock_mono_ns() < deadline_ns)
        rc = bus_poll(consumer, records, 10, 10);
    CU_ASSERT_EQUAL(rc, -BUS_ERR_CORRUPT_MESSAGE);
    tear_down();
}

/* Reads from offset 0 up to the end or an error, and returns a hash of all that polls returned. */
static uint64_t
hash_of_log(int max)
{
    uint64_t hash = 0;
    int count;
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 0), 0);
    while ((count = bus_poll(consumer, records, max, 0)) > 0) {
        for (const struct bus_record *r = records; r < records + count; r++) {
            uint64_t fields[] = {(uint64_t)r->offset, (uint64_t)r->timestamp_ms, r->key_size,
                r->value_size, r->headers_size, (uint64_t)r->header_count, r->value == NULL};
            for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++)
                hash = hash * 1000003 + fields[i];
        }
    }
    return hash * 1000003 + (uint64_t)count;
}

/* A batch of two records fits no poll for one, so such polls never take the short path. */
static void
test_paths_agree(void)
{
    set_up((const char *const[]){"check.crcs", "false", NULL});
    struct shm_tail before, after;
    append(2, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&fake.mapping, &before), 0);
    append(2, 2, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(shm_partition_tail(&fake.mapping, &after), 0);
    append(2, 4, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    struct shm_segment *segment;
    CU_ASSERT_EQUAL_FATAL(shm_partition_segment(&fake.mapping, after.seq, &segment), 0);
    uint64_t intact = hash_of_log(1);
    int differing = 0;

    /* Flip each bit of the middle batch in turn. */
    for (uint32_t bit = before.position * 8; bit < after.position * 8; bit++) {
        segment->bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
        (void)hash_of_log(1); /* only the first error at an offset makes the reader query busd */
        uint64_t expected = hash_of_log(1);
        CU_ASSERT_EQUAL(hash_of_log(1000), expected);
        differing += expected != intact;
        segment->bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }

    /* The comparison means something only if many flips change what the polls return. */
    CU_ASSERT(differing > 200);
    tear_down();
}

static void *
wake_soon(void *arg)
{
    struct bus_consumer *sleeper = arg;
    bus_consumer_wakeup(sleeper);
    return NULL;
}

static void
test_wakeup(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    /* A wakeup that comes before the poll is not lost. */
    bus_consumer_wakeup(consumer);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, -1), 0);

    pthread_t thread;
    CU_ASSERT_EQUAL_FATAL(pthread_create(&thread, NULL, wake_soon, consumer), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, -1), 0);
    pthread_join(thread, NULL);
    tear_down();
}

static pid_t closing; /* the thread that closes the consumer */

static bool
is_asleep(pid_t thread)
{
    char path[64], text[256] = "";
    snprintf(path, sizeof path, "/proc/self/task/%d/stat", (int)thread);
    FILE *file = fopen(path, "r");
    size_t n = file ? fread(text, 1, sizeof text - 1, file) : 0;
    if (file)
        fclose(file);
    const char *state = n > 0 ? strrchr(text, ')') : NULL;
    return state && state[2] == 'S';
}

static void
handle_commit(const struct fake_request *request)
{
    struct offset_commit_response_topic_partition partition = {0};
    struct offset_commit_response_topic topic = {
        .name = "t", .partitions = &partition, .partitions_count = 1};
    struct offset_commit_response response = {.topics = &topic, .topics_count = 1};
    fake_respond(request, &response, NULL, 0);
}

/* Responds to a commit only once the closing thread is blocked waiting for it. */
static bool
respond_late(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key != API_OFFSET_COMMIT)
        return false;
    while (!is_asleep(closing))
        sched_yield();
    handle_commit(request);
    return true;
}

/* Responds to a commit long after request.timeout.ms (1 ms) has expired. */
static bool
respond_after_20_ms(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key != API_OFFSET_COMMIT)
        return false;
    for (int64_t until_ns = clock_mono_ns() + 20000000; clock_mono_ns() < until_ns;)
        sched_yield();
    handle_commit(request);
    return true;
}

static void
test_own_timeout(void)
{
    struct bus_assignment three = {.topic = "t", .partition = 0, .offset = 3};
    set_up((const char *const[]){"group.id", "g", "enable.auto.commit", "false",
        "request.timeout.ms", "1", "default.api.timeout.ms", "600000", NULL});
    fake.hook = respond_after_20_ms;

    CU_ASSERT_EQUAL(bus_commit_offsets(consumer, &three, 1, -1), 0);
    tear_down();
}

static void
test_commit_needs_choice(void)
{
    struct bus_assignment three = {.topic = "t", .partition = 0, .offset = 3};
    set_up((const char *const[]){"group.id", "g", NULL});
    CU_ASSERT_EQUAL(bus_commit_sync(consumer, -1), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(bus_commit_offsets(consumer, &three, 1, -1), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(bus_commit_async(consumer, NULL, 0, NULL, NULL), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(bus_commit_async(consumer, &three, 1, NULL, NULL), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "or to true to keep both kinds of commits"));

    /* The default value is a choice too, in the consumer's settings or in the connection's. */
    const char *const chosen[] = {"group.id", "g", "enable.auto.commit", "true", NULL};
    struct bus_config *config = configure(chosen);
    bus_consumer_close(&consumer, -1);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, config, &consumer), 0);
    CU_ASSERT_EQUAL(bus_commit_sync(consumer, -1), 0);
    bus_config_free(&config);
    tear_down();

    set_up(chosen);
    bus_consumer_close(&consumer, -1);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, NULL, &consumer), 0);
    CU_ASSERT_EQUAL(bus_commit_sync(consumer, -1), 0);
    tear_down();
}

static void
count_stored(void *context, struct bus_consumer *from, int rc, const struct bus_assignment *offsets,
    size_t count)
{
    (void)from;
    (void)offsets;
    CU_ASSERT_EQUAL(rc, 0);
    CU_ASSERT_EQUAL(count, 1);
    ++*(int *)context;
}

static void
test_close_waits_for_commits(void)
{
    struct bus_assignment three = {.topic = "t", .partition = 0, .offset = 3};
    int stored = 0;
    set_up((const char *const[]){"group.id", "g", "enable.auto.commit", "false", NULL});
    closing = gettid();
    fake.hook = respond_late;

    CU_ASSERT_EQUAL(bus_commit_async(consumer, &three, 1, count_stored, &stored), 0);
    bus_consumer_close(&consumer, -1);
    CU_ASSERT_EQUAL(stored, 1);
    tear_down();
}

static bool
readable(int fd, int timeout_ms)
{
    struct pollfd polled = {.fd = fd, .events = POLLIN};
    return poll(&polled, 1, timeout_ms) == 1;
}

static void
test_event_fd(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    int fd = bus_consumer_fd(consumer);
    CU_ASSERT_FATAL(fd >= 0);
    CU_ASSERT_EQUAL(bus_consumer_fd(consumer), fd);

    for (int i = 0; i < 20; i++) {
        append(5, 5 * i, CODEC_NONE);
        CU_ASSERT_FATAL(readable(fd, 10000));
        expect(5 * i, 5, 2);
        CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);
        CU_ASSERT_FALSE(readable(fd, 0));
    }
    tear_down();
}

static void
test_busd_down(void)
{
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 5, 10);

    fake_busd_stop(&fake);
    append(5, 5, CODEC_NONE);
    expect(5, 5, 10);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 5), 0);

    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    append(5, 10, CODEC_NONE);
    expect(10, 5, 10);
    tear_down();
}

/* Without busd's index, a seek scans the mapped segment from its start. */
static void
test_seek_while_busd_is_down(void)
{
    set_up(NULL);
    for (int i = 0; i < 20; i++)
        append(5, 5 * i, i % 2 ? CODEC_ZSTD : CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(BUS_OFFSET_END), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);
    fake_busd_stop(&fake);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 42), 0);
    expect(42, 58, 10);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 99), 0);
    expect(99, 1, 10);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, BUS_OFFSET_BEGINNING), 0);
    expect(0, 100, 1000);
    tear_down();
}

/* Non-blocking polls prefetch the spare segment, just as blocking ones do. */
static void
test_roll_while_busd_is_down(void)
{
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 5, 10);

    int before = fake.requests;
    CU_ASSERT_EQUAL_FATAL(shm_fixture_spare(&fake.fixture, &fake.mapping), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);

    /* This response arrives after the spare's, so the next poll maps the spare. */
    struct bus_status status;
    CU_ASSERT_EQUAL(bus_status_fetch(bus, &status), 0);
    CU_ASSERT_EQUAL(fake.requests - before, 2);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);

    fake_busd_stop(&fake);
    CU_ASSERT_EQUAL_FATAL(
        shm_roll(&fake.mapping, clock_mono_ns() + INT64_C(10000000000)), APPEND_DONE);
    append(5, 5, CODEC_NONE);

    int got = 0;
    int64_t deadline_ns = clock_mono_ns() + INT64_C(10000000000);
    while (got == 0 && clock_mono_ns() < deadline_ns)
        got = bus_poll(consumer, records, 10, 0);
    CU_ASSERT_EQUAL(got, 5);
    CU_ASSERT_EQUAL(records[0].offset, 5);
    tear_down();
}

/* The fd also signals records that a seek, resume or assignment makes available. */
static void
test_event_fd_after_changes(void)
{
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    int fd = bus_consumer_fd(consumer);
    CU_ASSERT_FATAL(readable(fd, 10000));
    CU_ASSERT(readable(fd, 10000)); /* stays readable until a poll is empty */
    expect(0, 5, 10);
    CU_ASSERT(readable(fd, 0));
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);
    CU_ASSERT_FALSE(readable(fd, 0));

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 2), 0);
    CU_ASSERT_FATAL(readable(fd, 10000));
    expect(2, 3, 10);

    CU_ASSERT_EQUAL(bus_pause(consumer, "t", 0), 0);
    append(5, 5, CODEC_NONE);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);
    CU_ASSERT_FALSE(readable(fd, 0));

    CU_ASSERT_EQUAL(bus_resume(consumer, "t", 0), 0);
    CU_ASSERT_FATAL(readable(fd, 10000));
    expect(5, 5, 10);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 10, 0), 0);

    CU_ASSERT_EQUAL(assign_at(0), 0);
    CU_ASSERT(readable(fd, 10000));
    expect(0, 10, 10);
    tear_down();
}

/* After a roll, the consumer gets the next segment from busd. */
static void
test_roll(void)
{
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 5, 10);

    CU_ASSERT_EQUAL_FATAL(shm_fixture_spare(&fake.fixture, &fake.mapping), 0);
    CU_ASSERT_EQUAL_FATAL(
        shm_roll(&fake.mapping, clock_mono_ns() + INT64_C(10000000000)), APPEND_DONE);
    append(5, 5, CODEC_NONE);
    expect(5, 5, 10);
    tear_down();
}

/* A writer overwrites the active segment number while the consumer waits. */
static void
test_invalid_active_seq(void)
{
    static const int64_t invalid[] = {INT64_MAX, INT64_MAX - 1, 77, -1, INT64_MIN};
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 5, 10);

    for (size_t i = 0; i < sizeof invalid / sizeof invalid[0]; i++) {
        atomic_store(&fake.mapping.control->active_seq, invalid[i]);
        int rc = bus_poll(consumer, records, 10, 1);
        CU_ASSERT(rc == 0 || rc == -BUS_ERR_CORRUPT_MESSAGE);

        atomic_store(&fake.mapping.control->active_seq, 0);
        append(5, 5 * (int)i + 5, CODEC_NONE);
        expect(5 * (int64_t)i + 5, 5, 10);
    }
    tear_down();
}

/* Rejects two attach requests, as busd does while it replaces a corrupt control page. */
static bool
reject_twice(struct fake_busd *busd, const struct fake_request *request)
{
    struct attach_partition_response response = {.error_code = BUS_ERR_PARTITION_OFFLINE};
    _Atomic int *rejected = busd->context;
    if (request->api->key != API_ATTACH_PARTITION || *rejected == 2)
        return false;
    (*rejected)++;
    fake_respond(request, &response, NULL, 0);
    return true;
}

static void
test_page_replaced(void)
{
    _Atomic int rejected = 0;
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    fake.context = &rejected;
    fake.hook = reject_twice;

    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 5, 10);
    CU_ASSERT_EQUAL(rejected, 2);

    /* A poll that has to attach again does not report the replacement either. */
    rejected = 0;
    atomic_store(&fake.mapping.control->state, SHM_STATE_FENCED);
    struct bus_record record;
    int polled = 0;
    while (polled == 0 && rejected < 2)
        polled = bus_poll(consumer, &record, 1, 10);
    CU_ASSERT_EQUAL(polled, 0);
    tear_down();
}

static void
test_deleted(void)
{
    set_up(NULL);
    append(5, 0, CODEC_NONE);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    /* The remaining records are returned before the error. */
    shm_fence(&fake.mapping, SHM_STATE_DELETED);
    expect(0, 5, 10);

    int rc = 0;
    int64_t deadline_ns = clock_mono_ns() + INT64_C(10000000000);
    while (rc == 0 && clock_mono_ns() < deadline_ns)
        rc = bus_poll(consumer, records, 10, 10);
    CU_ASSERT_EQUAL(rc, -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    tear_down();
}

enum { HELD_RECORDS = 9 };

/* Polls records one by one and holds each. Copies their values and headers. */
static void
hold_records(struct bus_hold **holds, char (*copies)[64])
{
    for (int i = 0; i < HELD_RECORDS; i++) {
        CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &records[i], 1, 10000), 1);
        CU_ASSERT_EQUAL_FATAL(bus_record_hold(consumer, &records[i], &holds[i]), 0);
        CU_ASSERT_FATAL(records[i].value_size + records[i].headers_size <= sizeof *copies);
        memcpy(copies[i], records[i].value, records[i].value_size);
        memcpy(copies[i] + records[i].value_size, records[i].headers, records[i].headers_size);
    }
}

static void
test_hold(void)
{
    for (int aligns = 0; aligns < 2; aligns++) {
        struct bus_hold *holds[HELD_RECORDS], *late;
        char copies[HELD_RECORDS][64];
        set_up((const char *const[]){"value.alignment", aligns ? "16" : "1", NULL});
        append(3, 0, CODEC_ZSTD);
        append(3, 3, CODEC_NONE);
        append(3, 6, CODEC_ZSTD);
        CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

        hold_records(holds, copies);
        CU_ASSERT_EQUAL(bus_poll(consumer, &records[HELD_RECORDS], 1, 0), 0);
        CU_ASSERT_EQUAL(bus_record_hold(consumer, &records[0], &late), -BUS_ERR_INVALID_ARGUMENT);
        CU_ASSERT_PTR_NULL(late);

        /* The held records outlive the consumer and the bus. */
        tear_down();
        for (int i = 0; i < HELD_RECORDS; i++) {
            uint32_t size = records[i].value_size;
            CU_ASSERT_EQUAL(memcmp(copies[i], records[i].value, size), 0);
            CU_ASSERT_EQUAL(
                memcmp(copies[i] + size, records[i].headers, records[i].headers_size), 0);
            bus_hold_release(&holds[i]);
            CU_ASSERT_PTR_NULL(holds[i]);
        }
    }
}

static const struct unit_case cases[] = {
    {"reads appended records", test_read},
    {"returns the records of many batches", test_many_batches},
    {"the short and the general path agree on every flipped bit", test_paths_agree},
    {"returns at most max.poll.records", test_max_poll_records},
    {"returns unhandled records again", test_unhandled},
    {"warns once if polls keep returning one record", test_repeats},
    {"returns nothing after a stop", test_stop},
    {"a stop ends a poll, and signals the descriptor", test_stop_from_another_thread},
    {"starts in the middle of a batch", test_middle_of_a_batch},
    {"seeks to a timestamp, or to the end if no record is that recent", test_seek_time},
    {"finds the end although its control page was replaced", test_seek_after_rebuild},
    {"returns record headers", test_headers},
    {"rejects invalid calls", test_bad_calls},
    {"rejects too many partitions", test_too_many_partitions},
    {"aligns values on request", test_aligned_values},
    {"a hold keeps a record past later polls and the close", test_hold},
    {"applies auto.offset.reset", test_out_of_range},
    {"applies auto.offset.reset when the log start advances", test_start_moves_on},
    {"skips paused partitions", test_pause},
    {"waits for the flush with read_durable", test_durable},
    {"stays at a corrupt batch until a seek", test_corruption},
    {"verifies records that have waited in the log", test_corruption_of_a_backlog},
    {"rejects an offset after a gap that has no checksum", test_unchecked_offset_after_gap},
    {"bus_consumer_wakeup() interrupts a poll", test_wakeup},
    {"default.api.timeout.ms overrides request.timeout.ms", test_own_timeout},
    {"a commit needs a choice of who commits", test_commit_needs_choice},
    {"closing waits for commits in flight", test_close_waits_for_commits},
    {"the fd signals new records", test_event_fd},
    {"the fd signals after a seek, resume or assignment", test_event_fd_after_changes},
    {"keeps reading while busd is down", test_busd_down},
    {"seeks while busd is down", test_seek_while_busd_is_down},
    {"reads across a roll while busd is down", test_roll_while_busd_is_down},
    {"reads across a roll", test_roll},
    {"a copy of a batch keeps its place in a cache line", test_copy_alignment},
    {"survives an invalid active segment number", test_invalid_active_seq},
    {"waits until a corrupt control page is replaced", test_page_replaced},
    {"reports a deleted topic", test_deleted},
    {NULL, NULL},
};

void
register_client_consumer(void)
{
    unit_register("client_consumer", cases);
}
