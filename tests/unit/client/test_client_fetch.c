/* SPDX-License-Identifier: Apache-2.0
 * Tests for the consumer in a cluster: fetching from leaders, reading in place on a follower, and
 * truncation. The fake busd plays three brokers; its partition 0 is the local replica.
 */
#include "base/clock.h"
#include "lib/fake_busd.h"
#include "record/builder.h"
#include "record/codec.h"
#include "shm/append.h"
#include "shm/broker_page.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define SETTINGS(...) ((const char *const[]){__VA_ARGS__, NULL})
#define DEFAULTS ((const char *const[]){NULL})

/* Polls until the condition holds. No poll may return anything. */
#define POLL_UNTIL(condition)                                                                      \
    do {                                                                                           \
        for (int64_t until_ms = clock_mono_ms() + WAIT_MS;                                         \
             !(condition) && clock_mono_ms() < until_ms;)                                          \
            CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, records, BATCH_RECORDS, 1), 0);               \
        CU_ASSERT_FATAL(condition);                                                                \
    } while (0)

enum {
    WAIT_MS = 20000, /* less than the time after which the consumer gives up on a request */
    PARTITIONS = 2,
    BATCHES_MAX = 16,
    BATCH_RECORDS = 5,
    BATCH_BYTES_MAX = 512,
    LONG_POLL_MS = 1000,
};

/* A log on the leader. Batch i starts at offset i * BATCH_RECORDS. */
struct leader_log {
    struct {
        uint8_t bytes[BATCH_BYTES_MAX];
        size_t size;
        int32_t epoch;
    } batches[BATCHES_MAX];
    int count;
    int64_t start;
    int16_t error;
};

static struct fake_busd fake;
static struct shm_broker_page *page;
static int page_fd;
static struct bus *bus;
static struct bus_consumer *consumer;
static struct bus_record records[BATCH_RECORDS];
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects what is not atomic below */

static struct {
    struct leader_log logs[PARTITIONS];
    struct fake_request parked; /* the last long poll, which gets no response by itself */
    struct fetch_request_topic_partition parked_partitions[PARTITIONS];
    int parked_count;
    _Atomic int long_polls, fetches, isolation;
    _Atomic int64_t fetch_offset; /* of the first partition in the last request */
    _Atomic int32_t committed_epoch;
} state;

/* ---- the brokers ----------------------------------------------------------------------------- */

/* Returns where the leader's log has the first batch of a later epoch. */
static int64_t
epoch_end(const struct leader_log *log, int32_t epoch)
{
    int count = 0;
    while (count < log->count && log->batches[count].epoch <= epoch)
        count++;
    return count * BATCH_RECORDS;
}

/* Responds with one batch for each partition. Returns false instead if a long poll must wait. */
static bool
respond_to_fetch(const struct fake_request *request,
    const struct fetch_request_topic_partition *requested, int count, bool may_wait)
{
    struct fetch_response_topic_partition entries[PARTITIONS];
    struct fetch_response_topic_partition_diverging_epoch diverging[PARTITIONS];
    bool has_news = false;
    for (int i = 0; i < count; i++) {
        const struct leader_log *log = &state.logs[requested[i].partition];
        int64_t offset = requested[i].fetch_offset, end = log->count * BATCH_RECORDS;
        int32_t epoch = requested[i].last_fetched_epoch;
        struct fetch_response_topic_partition *entry = &entries[i];
        *entry = (struct fetch_response_topic_partition){.partition_index = requested[i].partition,
            .error_code =
                request->node == fake.leader ? log->error : BUS_ERR_NOT_LEADER_OR_FOLLOWER,
            .high_watermark = end,
            .last_stable_offset = end};
        diverging[i].epoch = epoch;
        diverging[i].end_offset = epoch_end(log, epoch);

        if (entry->error_code == 0 && epoch >= 0 && diverging[i].end_offset < offset)
            entry->diverging_epoch = &diverging[i];
        else if (entry->error_code == 0 && (offset < log->start || offset > end))
            entry->error_code = BUS_ERR_OFFSET_OUT_OF_RANGE;
        else if (entry->error_code == 0 && offset < end)
            entry->records = (struct bytes){log->batches[offset / BATCH_RECORDS].bytes,
                (int32_t)log->batches[offset / BATCH_RECORDS].size};
        has_news |= entry->error_code != 0 || entry->diverging_epoch || entry->records.len > 0;
    }

    struct fetch_response_topic topic = {.partitions = entries, .partitions_count = count};
    struct fetch_response response = {.responses = &topic, .responses_count = 1};
    if (has_news || !may_wait)
        fake_respond(request, &response, NULL, 0);
    return has_news || !may_wait;
}

static void
handle_fetch(const struct fake_request *request)
{
    const struct fetch_request *body = request->message;
    const struct fetch_request_topic *topic = &body->topics[0];
    state.isolation = body->isolation_level;
    state.fetch_offset = topic->partitions[0].fetch_offset;
    state.fetches++;

    if (respond_to_fetch(
            request, topic->partitions, topic->partitions_count, body->max_wait_ms >= LONG_POLL_MS))
        return;

    state.parked = *request;
    state.parked_count = topic->partitions_count;
    memcpy(state.parked_partitions, topic->partitions,
        (size_t)topic->partitions_count * sizeof *topic->partitions);
    state.long_polls++;
}

static void
handle_list_offsets(const struct fake_request *request)
{
    const struct list_offsets_request *body = request->message;
    const struct list_offsets_request_topic_partition *asked = &body->topics[0].partitions[0];
    const struct leader_log *log = &state.logs[asked->partition_index];
    struct list_offsets_response_topic_partition entry = {
        .error_code = request->node == fake.leader ? 0 : BUS_ERR_NOT_LEADER_OR_FOLLOWER,
        .offset = asked->timestamp == BUS_OFFSET_END ? log->count * BATCH_RECORDS : log->start};
    struct list_offsets_response_topic topic = {"t", &entry, 1};
    struct list_offsets_response response = {.topics = &topic, .topics_count = 1};
    fake_respond(request, &response, NULL, 0);
}

static bool
play_cluster(struct fake_busd *busd, const struct fake_request *request)
{
    struct attach_broker_response attached = {.clock_ms = clock_mono_ms()};
    struct attach_partition_response refused = {.error_code = BUS_ERR_NOT_LEADER_OR_FOLLOWER};
    const struct attach_partition_request *attach = request->message;
    const struct offset_commit_request *commit = request->message;
    bool is_handled = true;
    pthread_mutex_lock(&lock);
    if (request->api->key == API_OFFSET_COMMIT)
        state.committed_epoch = commit->topics[0].partitions[0].committed_leader_epoch;

    if (request->api->key == API_ATTACH_BROKER)
        fake_respond(request, &attached, &page_fd, 1);
    else if (request->api->key == API_FETCH)
        handle_fetch(request);
    else if (request->api->key == API_LIST_OFFSETS)
        handle_list_offsets(request);
    else if (request->api->key == API_ATTACH_PARTITION &&
             (attach->partition > 0 || !busd->is_local_in_sync))
        fake_respond(request, &refused, NULL, 0);
    else
        is_handled = false;
    pthread_mutex_unlock(&lock);
    return is_handled;
}

/* Appends a batch on the leader. Each value is "EPOCH OFFSET". */
static void
append(int32_t partition, int codec)
{
    struct batch_builder builder;
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    struct leader_log *log = &state.logs[partition];
    options.codec = codec;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 16), 0);
    builder_reset(&builder, &options);

    for (int i = 0; i < BATCH_RECORDS; i++) {
        char value[32];
        struct builder_record record = {.key_bytes = -1, .value = value};
        record.value_bytes = snprintf(
            value, sizeof value, "%d %d", (int)fake.leader_epoch, log->count * BATCH_RECORDS + i);
        CU_ASSERT_EQUAL_FATAL(builder_append(&builder, &record), BUILDER_OK);
    }

    struct append_batch batch = {0};
    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &batch.bytes, &batch.size_bytes), 0);
    pthread_mutex_lock(&lock);
    memcpy(log->batches[log->count].bytes, batch.bytes, batch.size_bytes);
    batch_patch(log->batches[log->count].bytes, log->count * BATCH_RECORDS, fake.leader_epoch);
    log->batches[log->count].size = batch.size_bytes;
    log->batches[log->count++].epoch = fake.leader_epoch;

    if (state.parked_count > 0 &&
        respond_to_fetch(&state.parked, state.parked_partitions, state.parked_count, true))
        state.parked_count = 0;
    pthread_mutex_unlock(&lock);
    builder_fini(&builder);
}

/* Copies a batch of partition 0 to the local replica, and makes it visible. */
static void
replicate(int index)
{
    struct append_batch batch = {.bytes = state.logs[0].batches[index].bytes,
        .size_bytes = state.logs[0].batches[index].size,
        .offset_count = BATCH_RECORDS};
    struct append_result result;
    fake.mapping.control->leader_epoch = state.logs[0].batches[index].epoch;
    CU_ASSERT_EQUAL_FATAL(shm_append(&fake.mapping, &batch, INT64_MAX, &result), APPEND_DONE);
    fake.mapping.control->high_watermark = (index + 1) * BATCH_RECORDS;
}

/* Changes the metadata. A long poll in flight stays unanswered, as if its broker were stopped. */
static void
set_leader(int32_t leader, bool is_local_in_sync)
{
    pthread_mutex_lock(&lock);
    state.parked_count = 0;
    fake.leader_epoch += leader != fake.leader;
    fake.leader = leader;
    fake.is_local_in_sync = is_local_in_sync;
    page->metadata_index++;
    pthread_mutex_unlock(&lock);
}

/* Sets the error and the bounds of a leader's log. */
static void
set_log(int32_t partition, int16_t error, int64_t start, int batches)
{
    pthread_mutex_lock(&lock);
    state.logs[partition].error = error;
    state.logs[partition].start = start;
    state.logs[partition].count = batches;
    pthread_mutex_unlock(&lock);
}

/* ---- the consumer ---------------------------------------------------------------------------- */

/* Starts with broker 1 as the leader in epoch 1, and `batches` batches in partition 0. */
static void
set_up(const char *const *pairs, int batches, bool is_local_in_sync)
{
    const struct shm_fixture_options options = {
        .flags = SHM_FLAG_REPLICATED, .segment_bytes = 1 << 20, .max_message_bytes = 1 << 18};
    memset(&state, 0, sizeof state);

    page_fd = shm_broker_page_create(&page);
    CU_ASSERT_FATAL(page_fd >= 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, &options), 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_add_partition(&fake), 0);
    fake.is_cluster = true;
    fake.hook = play_cluster;
    set_leader(1, is_local_in_sync);
    for (int i = 0; i < batches; i++)
        append(0, i % 2 ? CODEC_ZSTD : CODEC_NONE);

    struct bus_config *config = bus_config_new();
    bus_config_set(config, "socket.path", fake.path);
    bus_config_set(config, "enable.auto.commit", "false");
    for (; *pairs; pairs += 2)
        CU_ASSERT_EQUAL(bus_config_set(config, pairs[0], pairs[1]), 0);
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
    shm_broker_page_unmap(page);
    close(page_fd);
}

static int
assign_at(int64_t offset)
{
    struct bus_assignment assignment = {.topic = "t", .partition = 0, .offset = offset};
    return bus_assign(consumer, &assignment, 1);
}

static void
assign_both(void)
{
    struct bus_assignment both[] = {
        {.topic = "t", .partition = 0, .offset = 0}, {.topic = "t", .partition = 1, .offset = 0}};
    CU_ASSERT_EQUAL_FATAL(bus_assign(consumer, both, PARTITIONS), 0);
}

/* Expects exactly the records from `first` to before `end`, written in `epoch`. */
static void
expect(int32_t partition, int32_t epoch, int64_t first, int64_t end)
{
    for (int64_t offset = first; offset < end; offset++) {
        char value[32];
        int size = snprintf(value, sizeof value, "%d %d", (int)epoch, (int)offset);
        CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, records, 1, WAIT_MS), 1);
        CU_ASSERT_EQUAL(records[0].partition, partition);
        CU_ASSERT_EQUAL(records[0].offset, offset);
        CU_ASSERT(records[0].value_size == (uint32_t)size &&
                  memcmp(records[0].value, value, (size_t)size) == 0);
    }
}

static void
expect_error(int code, const char *text)
{
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, WAIT_MS), -code);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), text));
}

static int64_t
get(int (*query)(struct bus_consumer *, const char *, int32_t, int64_t *))
{
    int64_t offset = -1;
    CU_ASSERT_EQUAL(query(consumer, "t", 0, &offset), 0);
    return offset;
}

/* Polls until the consumer sends another long poll, which the test then never answers. */
static void
await_long_poll(int number)
{
    POLL_UNTIL(state.long_polls >= number);
    pthread_mutex_lock(&lock);
    state.parked_count = 0;
    pthread_mutex_unlock(&lock);
}

/* ---- cases ----------------------------------------------------------------------------------- */

static void
test_fetch_and_seek(void)
{
    set_up(SETTINGS("isolation.level", "read_durable"), 3, false);
    set_log(0, 0, 2, 3);

    CU_ASSERT_EQUAL_FATAL(assign_at(BUS_OFFSET_BEGINNING), 0);
    CU_ASSERT_EQUAL(get(bus_position), 2);
    CU_ASSERT_EQUAL(get(bus_end_offset), 15);
    expect(0, 1, 2, 15);
    CU_ASSERT_EQUAL(state.isolation, 2);

    await_long_poll(1);
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 7), 0);
    expect(0, 1, 7, 9);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, BUS_OFFSET_BEGINNING), 0);
    expect(0, 1, 2, 3);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, BUS_OFFSET_END), 0);
    CU_ASSERT_EQUAL(get(bus_position), 15);
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, -3), -BUS_ERR_INVALID_ARGUMENT);
    tear_down();
}

static void
test_prefetch_is_bounded(void)
{
    set_up(DEFAULTS, 10, false);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 1, 0, 1);

    for (int64_t until_ms = clock_mono_ms() + WAIT_MS;
         state.fetches < 2 && clock_mono_ms() < until_ms;)
        poll(NULL, 0, 1);
    CU_ASSERT_EQUAL(state.fetch_offset, BATCH_RECORDS);

    CU_ASSERT_EQUAL(get(bus_end_offset), 50); /* the fake has now answered the prefetch */
    expect(0, 1, 1, BATCH_RECORDS);
    CU_ASSERT_EQUAL(state.fetches, 2);

    expect(0, 1, BATCH_RECORDS, 50);
    tear_down();
}

static void
test_pause(void)
{
    set_up(DEFAULTS, 3, false);
    assign_both();
    expect(0, 1, 0, 1);

    CU_ASSERT_EQUAL(bus_pause(consumer, "t", 0), 0);
    append(1, CODEC_NONE);
    expect(1, 1, 0, 5);
    await_long_poll(1);

    CU_ASSERT_EQUAL(bus_resume(consumer, "t", 0), 0);
    expect(0, 1, 1, 15);
    tear_down();
}

static bool
is_readable(int fd, int timeout_ms)
{
    struct pollfd polled = {.fd = fd, .events = POLLIN};
    return poll(&polled, 1, timeout_ms) == 1;
}

/* Polls only when the fd says so, until records come. Returns their partition. */
static int32_t
read_with_fd(int fd)
{
    for (;;) {
        CU_ASSERT_FATAL(is_readable(fd, WAIT_MS));
        int count = bus_poll(consumer, records, BATCH_RECORDS, 0);
        CU_ASSERT_FATAL(count == 0 || count == BATCH_RECORDS);
        if (count > 0)
            return records[0].partition;
    }
}

static void
test_fd_with_local_and_remote(void)
{
    set_up(DEFAULTS, 2, true);
    append(1, CODEC_NONE);
    assign_both();
    int fd = bus_consumer_fd(consumer);

    CU_ASSERT_EQUAL(read_with_fd(fd), 1);
    POLL_UNTIL(state.long_polls == 1);

    replicate(0);
    CU_ASSERT_EQUAL(read_with_fd(fd), 0);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, 0), 0);

    append(1, CODEC_NONE);
    CU_ASSERT_EQUAL(read_with_fd(fd), 1);

    bus_consumer_wakeup(consumer);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, -1), 0);
    tear_down();
}

static void
test_leader_changes(void)
{
    set_up(DEFAULTS, 1, false);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 1, 0, 5);
    await_long_poll(1);

    set_leader(-1, false);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, 1), 0);
    CU_ASSERT_EQUAL(get(bus_end_offset), 5); /* the last that a leader has reported */

    set_leader(2, false);
    append(0, CODEC_NONE);
    expect(0, 3, 5, 10);
    await_long_poll(2);

    fake_busd_stop(&fake);
    append(0, CODEC_NONE);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, 1), 0);
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    expect(0, 3, 10, 15);
    tear_down();
}

static void
test_errors(void)
{
    set_up(DEFAULTS, 3, false);
    state.logs[0].batches[0].bytes[BATCH_HEADER_BYTES + 8] ^= 1;

    assign_both();
    expect_error(BUS_ERR_CORRUPT_MESSAGE, "t-0: corrupt batch at offset 0 (seek to 5");
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 5), 0);
    expect(0, 1, 5, 15);

    set_log(0, BUS_ERR_TOPIC_AUTHORIZATION_FAILED, 0, 3);
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 10), 0);
    expect_error(BUS_ERR_TOPIC_AUTHORIZATION_FAILED, "t-0");

    /* The error of partition 0 keeps recurring, but must not starve partition 1. */
    append(1, CODEC_NONE);
    int rc = -BUS_ERR_TOPIC_AUTHORIZATION_FAILED;
    for (int i = 0; i < 1000 && rc == -BUS_ERR_TOPIC_AUTHORIZATION_FAILED; i++)
        rc = bus_poll(consumer, records, BATCH_RECORDS, WAIT_MS);
    CU_ASSERT(rc == BATCH_RECORDS && records[0].partition == 1);

    set_log(0, BUS_ERR_UNKNOWN_TOPIC_ID, 0, 3);
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 10), 0);
    expect_error(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "t-0: the topic was deleted");
    tear_down();
}

static void
test_out_of_range(void)
{
    set_up(SETTINGS("auto.offset.reset", "earliest"), 2, false);
    set_log(0, 0, 5, 2);
    CU_ASSERT_EQUAL_FATAL(assign_at(100), 0);
    expect(0, 1, 5, 10);
    tear_down();

    set_up(SETTINGS("auto.offset.reset", "none"), 2, false);
    CU_ASSERT_EQUAL(assign_at(11), -BUS_ERR_OFFSET_OUT_OF_RANGE);
    CU_ASSERT_EQUAL_FATAL(assign_at(10), 0);

    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 11), 0);
    expect_error(BUS_ERR_OFFSET_OUT_OF_RANGE, "offset 11");
    tear_down();
}

static void
test_follower_leaves_and_joins(void)
{
    set_up(DEFAULTS, 2, true);
    replicate(0);

    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 1, 0, 5);
    CU_ASSERT_EQUAL(bus_poll(consumer, records, 1, 10), 0);
    CU_ASSERT_EQUAL(get(bus_end_offset), 10);
    CU_ASSERT_EQUAL(state.fetches, 0);

    /* The follower leaves the ISR, so the consumer fetches from the leader. */
    set_leader(1, false);
    expect(0, 1, 5, 10);
    await_long_poll(1);

    /* The follower catches up and rejoins. */
    append(0, CODEC_NONE);
    replicate(1);
    replicate(2);
    set_leader(1, true);
    expect(0, 1, 10, 15); /* not by Fetch, since the long poll is never answered */

    /* Reading in place needs no busd. */
    append(0, CODEC_NONE);
    fake_busd_stop(&fake);
    replicate(3);
    expect(0, 1, 15, 20);
    tear_down();
}

static void
test_lagging_follower(void)
{
    set_up(SETTINGS("auto.offset.reset", "none"), 3, true);
    replicate(0);

    CU_ASSERT_EQUAL_FATAL(assign_at(10), 0);
    expect(0, 1, 10, 15);

    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 7), 0);
    expect(0, 1, 7, 15);

    CU_ASSERT_EQUAL_FATAL(assign_at(BUS_OFFSET_END), 0);
    CU_ASSERT_EQUAL(get(bus_position), 15);
    tear_down();
}

/* Elects a leader that lacks all but the first batch, and lets it write past the old end. */
static void
elect_uncleanly(bool is_local_in_sync)
{
    set_leader(2, is_local_in_sync);
    set_log(0, 0, 0, 1);
    append(0, CODEC_NONE);
    append(0, CODEC_NONE);
}

static void
test_truncation_rewinds(void)
{
    set_up(SETTINGS("group.id", "g"), 2, false);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 1, 0, 10);
    await_long_poll(1);

    elect_uncleanly(false);
    CU_ASSERT_EQUAL(bus_commit_sync(consumer, -1), 0);
    CU_ASSERT_EQUAL(state.committed_epoch, 1);

    /* The logs diverge at offset 5, so the consumer reads again from there. */
    expect(0, 2, 5, 15);
    CU_ASSERT_EQUAL(bus_commit_sync(consumer, -1), 0);
    CU_ASSERT_EQUAL(state.committed_epoch, 2);

    /* After a seek, the epoch of the position is unknown. */
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 3), 0);
    CU_ASSERT_EQUAL(bus_commit_sync(consumer, -1), 0);
    CU_ASSERT_EQUAL(state.committed_epoch, -1);
    tear_down();
}

/* The follower's new shm generation is long enough for the position, but has other records. */
static void
test_truncation_is_reported(void)
{
    set_up(SETTINGS("auto.offset.reset", "none"), 2, true);
    replicate(0);
    replicate(1);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    expect(0, 1, 0, 10);

    elect_uncleanly(true);
    replicate(2);
    fake_busd_stop(&fake);
    fake.generation++;
    fake.epoch_end = 5;
    int connections = fake.connections;
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    while (fake.connections == connections || !bus_connected(bus))
        poll(NULL, 0, 1);

    for (int i = 0; i < 2; i++)
        expect_error(BUS_ERR_OFFSET_OUT_OF_RANGE, "t-0: the log was truncated at offset 5");
    CU_ASSERT_EQUAL(get(bus_position), 10);

    set_leader(2, false);
    CU_ASSERT_EQUAL(bus_seek(consumer, "t", 0, 5), 0);
    expect(0, 2, 5, 15);
    tear_down();
}

static bool
deny_segments(struct fake_busd *busd, const struct fake_request *request)
{
    const struct open_segment_response denied = {.error_code = BUS_ERR_NOT_LEADER_OR_FOLLOWER};
    if (request->api->key != API_OPEN_SEGMENT)
        return play_cluster(busd, request);
    fake_respond(request, &denied, NULL, 0);
    return true;
}

static void
test_denied_segment(void)
{
    set_up(DEFAULTS, 3, true);
    for (int i = 0; i < 3; i++)
        replicate(i);
    fake.hook = deny_segments;

    CU_ASSERT_EQUAL_FATAL(assign_at(5), 0);
    expect(0, 1, 5, 15);
    CU_ASSERT(state.fetches > 0);
    tear_down();
}

static _Atomic(struct bus_consumer *) closing;
static _Atomic bool is_attached;

/* Closes a consumer while the attach of another one is in flight. */
static bool
close_during_attach(struct fake_busd *busd, const struct fake_request *request)
{
    if (request->api->key == API_DETACH_PARTITION)
        is_attached = false;
    if (request->api->key == API_ATTACH_PARTITION) {
        struct bus_consumer *old = atomic_exchange(&closing, NULL);
        bus_consumer_close(&old, 0);
        is_attached = true;
    }
    return play_cluster(busd, request);
}

static void
test_close_during_attach(void)
{
    set_up(DEFAULTS, 0, true);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);
    closing = consumer;
    fake.hook = close_during_attach;

    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, NULL, &consumer), 0);
    CU_ASSERT_EQUAL_FATAL(assign_at(0), 0);

    /* The fake responds in order, so it has seen the detach when this call returns. */
    int64_t offset;
    set_leader(0, true);
    CU_ASSERT_EQUAL(bus_offset_find(bus, "t", 0, BUS_OFFSET_END, &offset, NULL), 0);
    CU_ASSERT(is_attached);
    tear_down();
}

static const struct unit_case cases[] = {
    {"fetches from the leader, and seeks during a long poll", test_fetch_and_seek},
    {"prefetches one response, and no more", test_prefetch_is_bounded},
    {"a paused partition delays no other, and resumes during a long poll", test_pause},
    {"the fd signals local and remote records", test_fd_with_local_and_remote},
    {"follows the leader and survives a restart of busd", test_leader_changes},
    {"reports the errors of one partition and reads the others", test_errors},
    {"applies auto.offset.reset to the leader's log", test_out_of_range},
    {"reads in place only while the follower is in sync", test_follower_leaves_and_joins},
    {"a position past a follower's end is not out of range", test_lagging_follower},
    {"commits the epoch of the last batch, and rewinds after a truncation",
        test_truncation_rewinds},
    {"reports a truncation with auto.offset.reset=none", test_truncation_is_reported},
    {"continues at the leader if the local replica denies a segment", test_denied_segment},
    {"a close in one thread does not detach what another is attaching", test_close_during_attach},
    {NULL, NULL},
};

void
register_client_fetch(void)
{
    unit_register("client_fetch", cases);
}
