/* SPDX-License-Identifier: Apache-2.0
 * Requests whose cost the client controls. Each must be rejected, yield to other work, or leave the
 * work to the validator thread.
 */
#include "api/data/produce_validate.h"
#include "api/request/request.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "partition/log_cache.h"
#include "protocol/uvarint.h"
#include "record/batch.h"
#include "record/codec.h"
#include "shm/append.h"
#include "unit/fixture/api.h"
#include "unit/fixture/crc_spy.h"

#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { ITEMS = 8, MAX_TIMESTAMP = -3, GROUP_TOPICS_MAX = 65536 };

static struct api_fixture f;
static struct batch_builder builder;
static pthread_mutex_t validator_gate = PTHREAD_MUTEX_INITIALIZER;

static void
set_up(void (*init)(struct api_fixture *), const char *const *settings)
{
    init(&f);
    api_fixture_create_topic(&f, "t", ITEMS, settings);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 22, 1 << 22), 0);
}

static void
tear_down(void)
{
    builder_fini(&builder);
    api_fixture_fini(&f);
}

static void *
new_array(size_t count, size_t size)
{
    void *array = arena_array(&f.arena, count, size);
    CU_ASSERT_PTR_NOT_NULL_FATAL(array);
    return array;
}

static void *
await_response(int client)
{
    api_fixture_await(&f, client);
    void *response = api_fixture_response(&f, client);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    return response;
}

/* ---- the validator thread -------------------------------------------------------------------- */

static void
pass_gate(void *unused)
{
    (void)unused;
    pthread_mutex_lock(&validator_gate);
    pthread_mutex_unlock(&validator_gate);
}

/** Sends a request that must not complete until the caller unlocks validator_gate. */
static void
send_to_blocked_validator(int16_t key, int16_t version, const void *request)
{
    pthread_mutex_lock(&validator_gate);
    CU_ASSERT_EQUAL(worker_post(f.validator, pass_gate, NULL), 0);

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, key, version, request), API_PARKED);
    for (int i = 0; i < 10; i++)
        api_fixture_advance(&f, 10);

    CU_ASSERT_EQUAL(f.clients[0].response_count, 0);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_VALIDATIONS], 1);
}

static void *
call_via_validator(int16_t key, int16_t version, const void *request)
{
    send_to_blocked_validator(key, version, request);
    pthread_mutex_unlock(&validator_gate);
    void *response = await_response(0);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_VALIDATIONS], 0);
    return response;
}

static void
cancel_at_validator(int16_t key, int16_t version, const void *request)
{
    send_to_blocked_validator(key, version, request);
    api_session_closed(f.api, &f.clients[0].session);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_VALIDATIONS], 0);
    pthread_mutex_unlock(&validator_gate);
    worker_drain(f.validator);
}

/** Returns a batch of two records of zeros, with the timestamps `ts` and `ts` + 1. */
static struct bytes
zeros(int32_t value_bytes, int64_t ts, int codec)
{
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    options.codec = codec;
    builder_reset(&builder, &options);

    void *value = calloc(1, (size_t)value_bytes);
    CU_ASSERT_PTR_NOT_NULL_FATAL(value);
    for (int i = 0; i < 2; i++) {
        struct builder_record record = {
            .ts = ts + i, .key_bytes = -1, .value = value, .value_bytes = value_bytes};
        CU_ASSERT_EQUAL_FATAL(builder_append(&builder, &record), BUILDER_OK);
    }
    free(value);

    const void *batch;
    size_t bytes;
    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &batch, &bytes), 0);
    return (struct bytes){batch, (int32_t)bytes};
}

static const struct list_offsets_request *
lookup_of(int64_t timestamp)
{
    static struct list_offsets_request_topic_partition partition = {.current_leader_epoch = -1};
    static struct list_offsets_request_topic topic = {"t", &partition, 1};
    static struct list_offsets_request request = {
        .replica_id = -1, .topics = &topic, .topics_count = 1};
    partition.timestamp = timestamp;
    return &request;
}

static void
expect_lookup(int64_t timestamp, int64_t offset)
{
    const struct list_offsets_response *response =
        call_via_validator(API_LIST_OFFSETS, 7, lookup_of(timestamp));
    CU_ASSERT_EQUAL(response->topics[0].partitions[0].error_code, 0);
    CU_ASSERT_EQUAL(response->topics[0].partitions[0].offset, offset);
}

static void
test_lookup_in_large_batch(void)
{
    int64_t end_offset = 0;
    set_up(api_fixture_init_threads, NULL);
    for (int codec = 0; codec < CODEC_COUNT; codec++) {
        if (!unit_require_codec(codec))
            continue;

        int64_t ts = 1000 + 10 * codec;
        CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", zeros(400 << 10, ts, codec), NULL), 0);
        end_offset += 2;

        expect_lookup(ts + 1, end_offset - 1);
        expect_lookup(MAX_TIMESTAMP, end_offset - 1);
    }

    cancel_at_validator(API_LIST_OFFSETS, 7, lookup_of(1000));
    tear_down();
}

/* Appends like a direct writer, whose batches busd does not validate. */
static void
append_with_max_timestamp(struct bytes records, int64_t max_timestamp)
{
    struct cached_log *log;
    struct append_result result;
    const struct topic_image *topic = image_find_topic(&f.controller.image, "t");
    CU_ASSERT_EQUAL_FATAL(log_cache_get(f.api->deps.cache, topic, 0, &log), 0);

    uint8_t *copy = memcpy(new_array(1, (size_t)records.len), records.data, (size_t)records.len);
    bytes_put_i64(copy + BATCH_AT_MAX_TIMESTAMP, max_timestamp);
    batch_seal(copy, (size_t)records.len);

    struct append_batch batch = {
        .bytes = copy, .size_bytes = (size_t)records.len, .offset_count = 2};
    CU_ASSERT_EQUAL_FATAL(log_append(log->log, &batch, 1000, &result), LOG_APPENDED);
}

static void
test_lookup_past_wrong_headers(void)
{
    enum { BATCHES = 200 }; /* more than one job decompresses */
    set_up(api_fixture_init_threads, NULL);
    struct bytes small = zeros(64 << 10, 1000, CODEC_ZSTD);
    for (int i = 0; i < BATCHES; i++)
        append_with_max_timestamp(small, 5000);
    append_with_max_timestamp(zeros(1, 2000, CODEC_NONE), 2001);

    expect_lookup(2000, 2 * BATCHES);
    expect_lookup(3000, -1);
    tear_down();
}

static struct bytes
empty_records(int count)
{
    const struct builder_record record = {.ts = 1, .key_bytes = -1, .value_bytes = -1};
    builder_reset(&builder, &BUILDER_OPTIONS_PLAIN);
    for (int i = 0; i < count; i++)
        CU_ASSERT_EQUAL_FATAL(builder_append(&builder, &record), BUILDER_OK);

    const void *batch;
    size_t bytes;
    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &batch, &bytes), 0);
    return (struct bytes){batch, (int32_t)bytes};
}

/** Large values alone do not send a batch to the validator thread, which would need a copy. */
static void
test_large_uncompressed_batch(void)
{
    static const char *const settings[] = {"max.message.bytes=4m", "segment.bytes=8m", NULL};
    set_up(api_fixture_init_threads, settings);
    struct produce_request_topic_partition partition = {
        .records = empty_records(PRODUCE_INLINE_RECORDS_MAX + 1)};
    struct produce_request_topic topic = {
        .name = "t", .partition_data = &partition, .partition_data_count = 1};
    struct produce_request request = {
        .acks = 1, .timeout_ms = 10000, .topic_data = &topic, .topic_data_count = 1};

    const struct produce_response *response = call_via_validator(API_PRODUCE, 9, &request);
    CU_ASSERT_EQUAL(response->responses[0].partition_responses[0].error_code, 0);

    /* The CRC of this batch is wrong, so that its response need not wait for space in the log. */
    partition.records = zeros(1100 << 10, 1, 0);
    ((uint8_t *)partition.records.data)[1000] ^= 1;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_PRODUCE, 9, &request), API_RESPONDED);
    response = await_response(0);
    CU_ASSERT_EQUAL(
        response->responses[0].partition_responses[0].error_code, BUS_ERR_CORRUPT_MESSAGE);
    tear_down();
}

/* ---- a pool of validators -------------------------------------------------------------------- */

enum { POOL_THREADS = 2, POOL_DEADLINE_MS = 60000 };

/* Relaxed: ordering would hide the races between the jobs from TSan. */
static _Atomic int held_validations;
static _Atomic bool may_validate;

/** Holds each thread of the pool inside its validation, before it decompresses the batch. */
static void
hold_validation(void)
{
    char name[16];
    MUST(pthread_getname_np(pthread_self(), name, sizeof name) == 0);
    if (strcmp(name, "validator") != 0)
        return;

    atomic_fetch_add_explicit(&held_validations, 1, memory_order_relaxed);
    while (!atomic_load_explicit(&may_validate, memory_order_relaxed))
        sched_yield();
}

/**
 * Sends a zstd batch that is large enough for a pool, and has one record with `key_bytes`. Returns
 * true if the batch went to the validator.
 */
static bool
produce_noise(int client, int32_t key_bytes)
{
    static uint8_t value[2 * PRODUCE_POOLED_BYTES_MIN];
    for (size_t i = 0; i < sizeof value; i++)
        value[i] = (uint8_t)(random() % 64);

    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    const struct builder_record record = {
        .ts = 1, .key = "k", .key_bytes = key_bytes, .value = value, .value_bytes = sizeof value};
    const void *batch;
    size_t bytes;
    options.codec = CODEC_ZSTD;
    builder_reset(&builder, &options);
    CU_ASSERT_EQUAL_FATAL(builder_append(&builder, &record), BUILDER_OK);
    CU_ASSERT_EQUAL_FATAL(builder_finish(&builder, &batch, &bytes), 0);
    CU_ASSERT(bytes >= PRODUCE_POOLED_BYTES_MIN);

    struct produce_request_topic_partition partition = {.records = {batch, (int32_t)bytes}};
    struct produce_request_topic topic = {
        .name = "t", .partition_data = &partition, .partition_data_count = 1};
    struct produce_request request = {
        .acks = 1, .timeout_ms = 10000, .topic_data = &topic, .topic_data_count = 1};
    (void)api_fixture_send(&f, client, API_PRODUCE, 9, &request);
    return f.clients[client].limits.used[RESOURCE_VALIDATIONS] > 0;
}

static const struct produce_response_topic_partition *
await_produced(int client)
{
    const struct produce_response *response = await_response(client);
    return response->responses[0].partition_responses;
}

static void
init_pool(struct api_fixture *fixture)
{
    api_fixture_init_pool(fixture, POOL_THREADS);
}

/** Two batches are in the pool at once, and each gets its own result. A third does not wait. */
static void
test_pool_runs_in_parallel(void)
{
    static const char *const settings[] = {"cleanup.policy=compact", NULL};
    set_up(init_pool, settings);
    crc_spy_set_hook(hold_validation);

    CU_ASSERT(produce_noise(0, 1));
    CU_ASSERT(produce_noise(1, -1)); /* a compacted topic rejects a record without a key */
    int64_t deadline_ms = clock_mono_ms() + POOL_DEADLINE_MS;
    while (atomic_load_explicit(&held_validations, memory_order_relaxed) < POOL_THREADS) {
        MUST(clock_mono_ms() < deadline_ms);
        sched_yield();
    }

    CU_ASSERT_FALSE(produce_noise(2, 1));
    CU_ASSERT_EQUAL(await_produced(2)->base_offset, 0);

    atomic_store_explicit(&may_validate, true, memory_order_relaxed);
    CU_ASSERT_EQUAL(await_produced(0)->base_offset, 1);
    CU_ASSERT_EQUAL(await_produced(1)->error_code, BUS_ERR_INVALID_RECORD);
    crc_spy_set_hook(nullptr);
    tear_down();
}

/** Such a batch stays on the event loop if there is no pool, or its entity has no slot there. */
static void
test_pool_is_optional(void)
{
    for (int has_pool = 0; has_pool <= 1; has_pool++) {
        set_up(has_pool ? init_pool : api_fixture_init_threads, NULL);
        if (has_pool)
            f.clients[0].limits.limit[RESOURCE_VALIDATIONS] = 0;

        CU_ASSERT_FALSE(produce_noise(0, 1));
        CU_ASSERT_EQUAL(await_produced(0)->error_code, 0);
        tear_down();
    }
}

static void
commit(const char *group, const char *metadata)
{
    struct offset_commit_request_topic_partition partition = {
        .committed_offset = 0, .committed_leader_epoch = -1, .committed_metadata = metadata};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = &partition, .partitions_count = 1};
    struct offset_commit_request request = {.group_id = group,
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &topic,
        .topics_count = 1};

    CU_ASSERT(api_fixture_send(&f, 0, API_OFFSET_COMMIT, 8, &request) >= 0);
    const struct offset_commit_response *response =
        f.loop ? await_response(0) : api_fixture_settle(&f, 0);
    CU_ASSERT_EQUAL(response->topics[0].partitions[0].error_code, 0);
}

/** Returns an OffsetFetch, of version 7 or less, that lists partition 0 `count` times. */
static struct offset_fetch_request
repeated_offset_fetch(int32_t count)
{
    struct offset_fetch_request_topic *topic = new_array(1, sizeof *topic);
    *topic =
        (struct offset_fetch_request_topic){"t", new_array((size_t)count, sizeof(int32_t)), count};
    return (struct offset_fetch_request){.group_id = "g", .topics = topic, .topics_count = 1};
}

static void
test_large_response(void)
{
    enum { REPEATS = 600 };
    char metadata[4001] = "";
    set_up(api_fixture_init_threads, NULL);
    commit("g", memset(metadata, 'm', sizeof metadata - 1));

    struct offset_fetch_request request = repeated_offset_fetch(REPEATS);
    const struct offset_fetch_response *response =
        call_via_validator(API_OFFSET_FETCH, 7, &request);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, REPEATS);
    CU_ASSERT_STRING_EQUAL(response->topics[0].partitions[REPEATS - 1].metadata, metadata);

    cancel_at_validator(API_OFFSET_FETCH, 7, &request);
    tear_down();
}

/* ---- time slices ----------------------------------------------------------------------------- */

/** Sends a request while each reading of the clock takes a whole time slice. */
static void
send_slowly(int16_t key, int16_t version, const void *request)
{
    f.mono_step_ms = REQUEST_TIME_SLICE_MS;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, key, version, request), API_PARKED);
}

/** Returns the response, which must take at least `slices` more time slices. */
static void *
finish_slowly(int slices)
{
    int count = 0;
    for (; f.clients[0].response_count == 0 && count < 1000; count++)
        api_fixture_advance(&f, 0);
    f.mono_step_ms = 0;
    CU_ASSERT(count >= slices);
    return api_fixture_settle(&f, 0);
}

static struct fetch_request
fetch_of_all_partitions(void)
{
    struct fetch_request_topic *topic = new_array(1, sizeof *topic);
    *topic = (struct fetch_request_topic){.topic = "t",
        .partitions = new_array(ITEMS, sizeof *topic->partitions),
        .partitions_count = ITEMS};
    for (int i = 0; i < ITEMS; i++)
        topic->partitions[i] = (struct fetch_request_topic_partition){.partition = ITEMS - 1 - i,
            .current_leader_epoch = -1,
            .last_fetched_epoch = -1,
            .partition_max_bytes = 1000};
    return (struct fetch_request){.replica_id = -1,
        .max_bytes = 1000,
        .session_epoch = -1,
        .topics = topic,
        .topics_count = 1,
        .rack_id = ""};
}

static void
test_fetch_yields(void)
{
    set_up(api_fixture_init, NULL);
    struct bytes batch = zeros(1, 1000, CODEC_NONE);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", batch, NULL), 0);

    struct fetch_request request = fetch_of_all_partitions();
    send_slowly(API_FETCH, 11, &request);
    const struct fetch_response *response = finish_slowly(ITEMS - 1);

    for (int i = 0; i < ITEMS; i++) {
        const struct fetch_response_topic_partition *entry = &response->responses[0].partitions[i];
        CU_ASSERT_EQUAL(entry->error_code, 0);
        CU_ASSERT_EQUAL(entry->partition_index, ITEMS - 1 - i);
        CU_ASSERT_EQUAL(entry->records.len, entry->partition_index == 0 ? batch.len : 0);
    }
    tear_down();
}

static void
test_offset_fetch_yields(void)
{
    set_up(api_fixture_init, NULL);
    commit("g", "old");

    struct offset_fetch_request request = repeated_offset_fetch(ITEMS);
    send_slowly(API_OFFSET_FETCH, 7, &request);
    const struct offset_fetch_response *response = finish_slowly(ITEMS - 1);

    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, ITEMS);
    for (int i = 0; i < ITEMS; i++)
        CU_ASSERT_STRING_EQUAL(response->topics[0].partitions[i].metadata, "old");
    tear_down();
}

static void
test_list_groups_yields(void)
{
    set_up(api_fixture_init, NULL);
    for (char name[] = "a"; name[0] < 'a' + ITEMS; name[0]++)
        commit(name, "");

    send_slowly(API_LIST_GROUPS, 4, &(struct list_groups_request){0});
    const struct list_groups_response *response = finish_slowly(ITEMS - 1);
    CU_ASSERT_EQUAL(response->groups_count, ITEMS);
    tear_down();
}

/* Clients and topics disappear while the list is being built. */
static void
test_list_clients_yields(void)
{
    struct report_positions_request_reader readers[] = {{.topic = "t"}, {.topic = "u"}};
    struct report_positions_request report = {.readers = readers, .readers_count = 2};

    set_up(api_fixture_init, NULL);
    api_fixture_create_topic(&f, "u", 1, NULL);
    for (int client = 0; client < API_FIXTURE_CLIENTS; client++) {
        api_fixture_advance(&f, 1); /* the list is ordered by age */
        api_fixture_call(&f, client, API_REPORT_POSITIONS, 0, &report);
    }

    send_slowly(API_LIST_CLIENTS, 0, &(struct list_clients_request){0});
    api_session_closed(f.api, &f.clients[1].session);
    struct metadata_record deletion = {
        .type = METADATA_TOPIC_DELETE, .id = api_fixture_topic_id(&f, "u")};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&f.controller, &deletion), 0);

    const struct list_clients_response *response = finish_slowly(1);
    CU_ASSERT_EQUAL_FATAL(response->clients_count, 2);
    for (int i = 0; i < 2; i++) {
        CU_ASSERT_EQUAL_FATAL(response->clients[i].topics_count, 1);
        CU_ASSERT_STRING_EQUAL(response->clients[i].topics[0].name, "t");
    }

    send_slowly(API_LIST_CLIENTS, 0, &(struct list_clients_request){0}); /* never completes */
    f.mono_step_ms = 0;
    api_session_closed(f.api, &f.clients[0].session);
    tear_down();
}

/* ---- limits ---------------------------------------------------------------------------------- */

static void
test_items_are_limited(void)
{
    enum { ITEMS_MAX = 65536 + 5 * ITEMS };
    set_up(api_fixture_init, NULL);
    struct offset_fetch_request request = repeated_offset_fetch(ITEMS_MAX);
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_OFFSET_FETCH, 7, &request), -BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "more than 65576 array elements"));

    request.topics[0].partition_indexes_count--; /* the topic is an element too */
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_OFFSET_FETCH, 7, &request), API_RESPONDED);
    tear_down();
}

/** Sends ApiVersions with empty tagged fields that busd does not know. */
static int
send_tags(uint32_t in_header, uint32_t in_body)
{
    enum { FIRST_UNKNOWN_TAG = 10000 };
    uint8_t *frame = new_array(in_header + in_body + 16, 8), *at = frame + 10;
    bytes_put_i16(frame, API_API_VERSIONS);
    bytes_put_i16(frame + 2, 3);

    for (int part = 0; part < 2; part++) {
        uint32_t count = part == 0 ? in_header : in_body;
        if (part == 1)
            at = mempcpy(at, "\2a\2b", 4); /* the name and the version of the software */
        at += uvarint_put(at, count);
        for (uint32_t tag = 0; tag < count; tag++)
            at += uvarint_put(at, FIRST_UNKNOWN_TAG + tag) + 1;
    }

    encoded_response_fini(&f.clients[0].response);
    return api_dispatch(f.api, &f.clients[0].session, frame, (size_t)(at - frame));
}

static void
test_tags_are_limited(void)
{
    set_up(api_fixture_init, NULL);
    CU_ASSERT_EQUAL(send_tags(100, 1000), API_RESPONDED);
    CU_ASSERT_EQUAL(send_tags(101, 0), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(send_tags(0, 70000), -BUS_ERR_LIMIT_REACHED);
    tear_down();
}

/** Joins as a static member with `count` topics: "", except for one name at index `at`. */
static int16_t
join(const char *instance_id, int32_t count, int32_t at, char name)
{
    int32_t size = 6 + 2 * count + 1;
    uint8_t *metadata = new_array(1, (size_t)size);
    bytes_put_i32(metadata + 2, count);
    bytes_put_i16(metadata + 6 + 2 * at, 1);
    metadata[6 + 2 * at + 2] = (uint8_t)name;

    struct join_group_request_protocol protocol = {"range", {metadata, size}};
    struct join_group_request request = {.group_id = "g",
        .session_timeout_ms = 10000,
        .rebalance_timeout_ms = 60000,
        .member_id = "",
        .group_instance_id = instance_id,
        .protocol_type = "consumer",
        .protocols = &protocol,
        .protocols_count = 1};

    if (api_fixture_send(&f, 1, API_JOIN_GROUP, 9, &request) == API_RESPONDED)
        return ((struct join_group_response *)api_fixture_response(&f, 1))->error_code;
    api_session_closed(f.api, &f.clients[1].session); /* a static member stays */
    return 0;
}

static void
test_subscriptions_are_limited(void)
{
    enum { COUNT = GROUP_TOPICS_MAX / 2 + 100 };
    set_up(api_fixture_init, NULL);

    CU_ASSERT_EQUAL(join("a", GROUP_TOPICS_MAX + 100, 0, 't'), BUS_ERR_GROUP_MAX_SIZE_REACHED);
    CU_ASSERT_EQUAL(join("a", 200000, 0, 't'), BUS_ERR_INVALID_REQUEST);

    CU_ASSERT_EQUAL(join("a", COUNT, 0, 'u'), 0);
    CU_ASSERT_EQUAL(join("a", COUNT, 0, 't'), 0); /* replaces its subscription */
    CU_ASSERT_EQUAL(join("b", COUNT, 7, 't'), 0); /* the same topics in another order */
    CU_ASSERT_EQUAL(join("c", COUNT, 0, 'u'), BUS_ERR_GROUP_MAX_SIZE_REACHED);
    CU_ASSERT_EQUAL(join("c", 100, 0, 'u'), 0);
    tear_down();
}

static void
test_repeated_quorum(void)
{
    set_up(api_fixture_init, NULL);
    struct describe_quorum_request_topic topic = {
        "__cluster_metadata", new_array(101, sizeof *topic.partitions), 101};
    struct describe_quorum_request request = {&topic, 1};

    const struct describe_quorum_response *response =
        api_fixture_call(&f, 0, API_DESCRIBE_QUORUM, 2, &request);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_INVALID_REQUEST);
    tear_down();
}

static void
test_described_topics_are_limited(void)
{
    enum { COUNT = 20000 };
    set_up(api_fixture_init, NULL);
    struct describe_topic_partitions_request request = {
        .topics = new_array(COUNT, sizeof *request.topics), .topics_count = COUNT};
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_DESCRIBE_TOPIC_PARTITIONS, 0, &request),
        -BUS_ERR_INVALID_REQUEST);
    tear_down();
}

/* A Kafka client may delete unknown settings, and busd searches for a similar name for each. */
static void
test_unknown_settings_are_limited(void)
{
    enum { COUNT = METADATA_SETTINGS_MAX + 1 };
    set_up(api_fixture_init, NULL);
    struct incremental_alter_configs_request_resource resource = {
        2, "t", new_array(COUNT, sizeof *resource.configs), COUNT};
    for (int i = 0; i < COUNT; i++)
        resource.configs[i] = (struct incremental_alter_configs_request_resource_config){
            .name = "unknown", .config_operation = SETTING_OP_DELETE};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};

    f.clients[0].session.listener_kind = API_LISTENER_TCP;
    const struct incremental_alter_configs_response *response =
        api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, BUS_ERR_INVALID_REQUEST);
    tear_down();
}

static const struct unit_case cases[] = {
    {"searches a large batch for a time on the validator thread", test_lookup_in_large_batch},
    {"searches past batches with wrong timestamps there", test_lookup_past_wrong_headers},
    {"validates an uncompressed batch there only for its many records",
        test_large_uncompressed_batch},
    {"encodes a large response there", test_large_response},
    {"a pool validates ordinary compressed batches in parallel", test_pool_runs_in_parallel},
    {"those never wait for a thread", test_pool_is_optional},
    {"Fetch reads in time slices", test_fetch_yields},
    {"OffsetFetch yields", test_offset_fetch_yields},
    {"ListGroups yields", test_list_groups_yields},
    {"ListClients yields", test_list_clients_yields},
    {"limits the array elements of a request", test_items_are_limited},
    {"limits the tagged fields of a request", test_tags_are_limited},
    {"limits the distinct subscriptions of a group", test_subscriptions_are_limited},
    {"limits the partitions of DescribeQuorum", test_repeated_quorum},
    {"limits the deletions of unknown settings", test_unknown_settings_are_limited},
    {"limits the topics of DescribeTopicPartitions", test_described_topics_are_limited},
    {NULL, NULL},
};

void
register_api_loop_time(void)
{
    unit_register("api_loop_time", cases);
}
