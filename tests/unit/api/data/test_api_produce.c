/* SPDX-License-Identifier: Apache-2.0
 * Produce: validation, authorization and the three values of acks.
 */
#include "base/clock.h"
#include "base/err.h"
#include "record/batch.h"
#include "record/codec.h"
#include "unit/fixture/api.h"
#include "unit/fixture/crc_spy.h"

#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

static struct api_fixture f;
static struct batch_builder builder;

static void
set_up(const char *const *settings)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, settings);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 20, 1 << 22), 0);
}

static void
tear_down(void)
{
    builder_fini(&builder);
    api_fixture_fini(&f);
}

struct produce_args {
    int client;
    int16_t version;
    int16_t acks;
    const char *topic;
    int32_t partition;
    struct bytes records;
    int32_t timeout_ms;
    bool allows_early_ack;
};

static int
post(const struct produce_args *s)
{
    struct produce_request_topic_partition partition = {s->partition, s->records};
    struct produce_request_topic topic = {
        .name = s->topic, .partition_data = &partition, .partition_data_count = 1};
    struct produce_request request = {.acks = s->acks,
        .timeout_ms = s->timeout_ms,
        .topic_data = &topic,
        .topic_data_count = 1,
        .allows_early_ack = s->allows_early_ack};
    return api_fixture_send(&f, s->client, API_PRODUCE, s->version, &request);
}

static const struct produce_response_topic_partition *
result(int client)
{
    const struct produce_response *response = api_fixture_response(&f, client);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL_FATAL(response->responses_count, 1);
    CU_ASSERT_EQUAL_FATAL(response->responses[0].partition_responses_count, 1);
    return &response->responses[0].partition_responses[0];
}

static const struct produce_response_topic_partition *
produce(const struct produce_args *s)
{
    CU_ASSERT_EQUAL_FATAL(post(s), API_RESPONDED);
    return result(s->client);
}

static struct produce_args
plain(struct bytes records)
{
    return (struct produce_args){
        .version = 9, .acks = 1, .topic = "t", .records = records, .timeout_ms = 1000};
}

static void
test_versions(void)
{
    set_up(NULL);
    for (int16_t version = 3; version <= 11; version++) {
        struct produce_args s = plain(api_fixture_batch(&builder, 2, 1000, 0));
        s.version = version;
        const struct produce_response_topic_partition *p = produce(&s);
        CU_ASSERT_EQUAL(p->error_code, 0);
        CU_ASSERT_EQUAL(p->base_offset, 2 * (version - 3));
        CU_ASSERT_EQUAL(p->log_append_time_ms, -1);
        CU_ASSERT_EQUAL(p->log_start_offset, version >= 5 ? 0 : -1);
    }
    tear_down();
}

static void
test_codecs(void)
{
    set_up(NULL);
    for (int codec = 0; codec < CODEC_COUNT; codec++) {
        if (!unit_require_codec(codec))
            continue;
        CU_ASSERT_EQUAL(
            api_fixture_produce(&f, 0, "t", api_fixture_batch(&builder, 300, 1, codec), NULL), 0);
    }

    struct produce_args s = plain(api_fixture_batch(&builder, 300, 1, CODEC_ZSTD));
    s.version = 6;
    CU_ASSERT_EQUAL(produce(&s)->error_code, BUS_ERR_UNSUPPORTED_COMPRESSION_TYPE);
    s.version = 7;
    CU_ASSERT_EQUAL(produce(&s)->error_code, 0);
    tear_down();
}

/* ---- rejected batches ------------------------------------------------------------------------ */

/* Returns a copy of a valid batch that the test may corrupt. */
static struct bytes
mutable_batch(uint8_t *buffer, size_t capacity)
{
    struct bytes batch = api_fixture_batch(&builder, 3, 1000, 0);
    CU_ASSERT_FATAL((size_t)batch.len <= capacity);
    memcpy(buffer, batch.data, (size_t)batch.len);
    return (struct bytes){buffer, batch.len};
}

static int16_t
code_of(struct bytes records)
{
    struct produce_args s = plain(records);
    const struct produce_response_topic_partition *p = produce(&s);
    CU_ASSERT_EQUAL(p->error_code != 0, p->error_message != NULL);
    CU_ASSERT_EQUAL(p->error_code != 0, p->base_offset == -1);
    return p->error_code;
}

static void
test_corrupt(void)
{
    uint8_t buffer[1024];
    set_up(NULL);
    struct bytes batch = mutable_batch(buffer, sizeof buffer);

    CU_ASSERT_EQUAL(code_of((struct bytes){NULL, -1}), BUS_ERR_INVALID_RECORD);
    CU_ASSERT_EQUAL(code_of((struct bytes){buffer, 0}), BUS_ERR_INVALID_RECORD);
    CU_ASSERT_EQUAL(code_of((struct bytes){buffer, 60}), BUS_ERR_INVALID_RECORD);
    CU_ASSERT_EQUAL(code_of((struct bytes){buffer, batch.len - 1}), BUS_ERR_INVALID_RECORD);
    CU_ASSERT_EQUAL(code_of((struct bytes){buffer, batch.len + 1}), BUS_ERR_INVALID_RECORD);

    buffer[batch.len - 1] ^= 1;
    CU_ASSERT_EQUAL(code_of(batch), BUS_ERR_CORRUPT_MESSAGE);

    mutable_batch(buffer, sizeof buffer);
    buffer[BATCH_AT_MAGIC] = 1;
    CU_ASSERT_EQUAL(code_of(batch), BUS_ERR_INVALID_RECORD);
    tear_down();
}

static struct bytes
with_attributes(uint8_t *buffer, size_t capacity, uint8_t attributes)
{
    struct bytes batch = mutable_batch(buffer, capacity);
    buffer[BATCH_AT_ATTRIBUTES + 1] |= attributes;
    batch_seal(buffer, (size_t)batch.len);
    return batch;
}

static void
test_rules(void)
{
    uint8_t buffer[1024];
    set_up(NULL);
    CU_ASSERT_EQUAL(code_of(with_attributes(buffer, sizeof buffer, BATCH_ATTR_LOG_APPEND)),
        BUS_ERR_INVALID_TIMESTAMP);
    CU_ASSERT_EQUAL(code_of(with_attributes(buffer, sizeof buffer, BATCH_ATTR_TRANSACTIONAL)),
        BUS_ERR_INVALID_TXN_STATE);
    CU_ASSERT_EQUAL(code_of(with_attributes(buffer, sizeof buffer, BATCH_ATTR_CONTROL)),
        BUS_ERR_INVALID_RECORD);

    struct bytes batch = mutable_batch(buffer, sizeof buffer);
    buffer[BATCH_AT_BASE_OFFSET + 7] = 1;
    CU_ASSERT_NOT_EQUAL(code_of(batch), 0);

    mutable_batch(buffer, sizeof buffer);
    memset(buffer + BATCH_AT_PRODUCER_ID, 0, 8); /* a producer without a sequence */
    batch_seal(buffer, (size_t)batch.len);
    CU_ASSERT_EQUAL(code_of(batch), BUS_ERR_INVALID_RECORD);
    tear_down();
}

static void
test_sizes(void)
{
    set_up(NULL);
    struct bytes batch = api_fixture_batch(&builder, 40, 1, 0);
    char setting[64];

    snprintf(setting, sizeof setting, "max.message.bytes=%d", batch.len);
    const char *const exact[] = {setting, NULL};
    api_fixture_create_topic(&f, "exact", 1, exact);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "exact", batch, NULL), 0);

    snprintf(setting, sizeof setting, "max.message.bytes=%d", batch.len - 1);
    api_fixture_create_topic(&f, "less", 1, exact);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "less", batch, NULL), BUS_ERR_MESSAGE_TOO_LARGE);
    tear_down();
}

static void
test_larger_than_segment(void)
{
    static const char *const small[] = {"segment.bytes=1048576", "max.message.bytes=4194304", NULL};
    static char value[1100000];
    set_up(small);
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    struct builder_record record = {
        .ts = 1, .key_bytes = -1, .value = value, .value_bytes = sizeof value};
    const void *batch;
    size_t bytes;
    builder_reset(&builder, &options);
    CU_ASSERT_EQUAL(builder_append(&builder, &record), BUILDER_OK);
    CU_ASSERT_EQUAL(builder_finish(&builder, &batch, &bytes), 0);

    CU_ASSERT_EQUAL(code_of((struct bytes){batch, (int32_t)bytes}), BUS_ERR_RECORD_LIST_TOO_LARGE);
    tear_down();
}

static void
test_compacted(void)
{
    static const char *const compacted[] = {"cleanup.policy=compact", NULL};
    set_up(compacted);
    CU_ASSERT_EQUAL(code_of(api_fixture_batch(&builder, 3, 1, 0)), 0);

    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    builder_reset(&builder, &options);
    for (int i = 0; i < 4; i++) {
        struct builder_record record = {
            .ts = 1, .key = "k", .key_bytes = i % 2 == 0 ? 1 : -1, .value = "v", .value_bytes = 1};
        CU_ASSERT_EQUAL(builder_append(&builder, &record), BUILDER_OK);
    }
    const void *batch;
    size_t bytes;
    CU_ASSERT_EQUAL(builder_finish(&builder, &batch, &bytes), 0);

    struct produce_args s = plain((struct bytes){batch, (int32_t)bytes});
    const struct produce_response_topic_partition *p = produce(&s);
    CU_ASSERT_EQUAL(p->error_code, BUS_ERR_INVALID_RECORD);
    CU_ASSERT_EQUAL_FATAL(p->record_errors_count, 2);
    CU_ASSERT_EQUAL(p->record_errors[0].batch_index, 1);
    CU_ASSERT_EQUAL(p->record_errors[1].batch_index, 3);
    CU_ASSERT_PTR_NOT_NULL(p->record_errors[1].batch_index_error_message);
    tear_down();
}

static void
test_timestamps(void)
{
    static const char *const bounded[] = {
        "message.timestamp.before.max.ms=1000", "message.timestamp.after.max.ms=2000", NULL};
    set_up(bounded);
    int64_t now = f.wall_ms;
    CU_ASSERT_EQUAL(code_of(api_fixture_batch(&builder, 1, now - 1000, 0)), 0);
    CU_ASSERT_EQUAL(
        code_of(api_fixture_batch(&builder, 1, now - 1001, 0)), BUS_ERR_INVALID_TIMESTAMP);
    CU_ASSERT_EQUAL(code_of(api_fixture_batch(&builder, 1, now + 2000, 0)), 0);
    CU_ASSERT_EQUAL(
        code_of(api_fixture_batch(&builder, 2, now + 2000, 0)), BUS_ERR_INVALID_TIMESTAMP);
    CU_ASSERT_EQUAL(code_of(api_fixture_batch(&builder, 1, -1, 0)), 0);
    tear_down();
}

static void
test_log_append_time(void)
{
    static const char *const stamped[] = {
        "message.timestamp.type=LogAppendTime", "message.timestamp.before.max.ms=1", NULL};
    set_up(stamped);
    struct produce_args s = plain(api_fixture_batch(&builder, 2, 1000, 0));

    int64_t before = clock_wall_coarse_ms();
    const struct produce_response_topic_partition *p = produce(&s);
    CU_ASSERT_EQUAL(p->error_code, 0);
    CU_ASSERT(p->log_append_time_ms >= before);
    tear_down();
}

/* ---- topics and authorization ---------------------------------------------------------------- */

static void
test_targets(void)
{
    static const char *const closed[] = {"access.write=self", NULL};
    set_up(closed);
    struct produce_args good = plain(api_fixture_batch(&builder, 1, 1, 0));

    struct produce_args s = good;
    s.topic = "nope";
    const struct produce_response_topic_partition *p = produce(&s);
    CU_ASSERT_EQUAL(p->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_PTR_NOT_NULL(strstr(p->error_message, "nope"));

    s = good;
    s.partition = 1;
    CU_ASSERT_EQUAL(produce(&s)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    s = good;
    s.client = 1;
    p = produce(&s);
    CU_ASSERT_EQUAL(p->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_PTR_NOT_NULL(strstr(p->error_message, "User:outsider"));

    s = good;
    s.acks = 2;
    CU_ASSERT_EQUAL(produce(&s)->error_code, BUS_ERR_INVALID_REQUIRED_ACKS);

    api_fixture_create_topic(&f, "__consumer_offsets", 1, NULL);
    s = good;
    s.topic = "__consumer_offsets";
    CU_ASSERT_EQUAL(produce(&s)->error_code, BUS_ERR_INVALID_TOPIC_EXCEPTION);

    /* None of the rejected requests has appended anything. */
    CU_ASSERT_EQUAL(produce(&good)->base_offset, 0);
    tear_down();
}

static void
test_independent_partitions(void)
{
    set_up(NULL);
    struct bytes batch = api_fixture_batch(&builder, 1, 1, 0);
    struct produce_request_topic_partition entries[] = {{0, batch}, {5, batch}, {0, batch}};
    struct produce_request_topic topics[] = {
        {.name = "nope", .partition_data = entries, .partition_data_count = 1},
        {.name = "t", .partition_data = entries, .partition_data_count = 3}};
    struct produce_request request = {
        .acks = 1, .timeout_ms = 1000, .topic_data = topics, .topic_data_count = 2};

    const struct produce_response *response = api_fixture_call(&f, 0, API_PRODUCE, 10, &request);

    CU_ASSERT_EQUAL_FATAL(response->responses_count, 2);
    CU_ASSERT_EQUAL(response->responses[0].partition_responses[0].error_code,
        BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    const struct produce_response_topic_partition *p = response->responses[1].partition_responses;
    CU_ASSERT_EQUAL(p[0].base_offset, 0);
    CU_ASSERT_EQUAL(p[1].error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(p[2].base_offset, 1);
    tear_down();
}

/* ---- acks ----------------------------------------------------------------------------------- */

static void
test_acks_0(void)
{
    set_up(NULL);
    struct produce_args s = plain(api_fixture_batch(&builder, 1, 1, 0));
    s.acks = 0;

    CU_ASSERT_EQUAL(post(&s), API_RESPONDED);
    CU_ASSERT_EQUAL(f.clients[0].response_count, 1);
    CU_ASSERT_EQUAL(f.clients[0].response.frame.length, 0);
    CU_ASSERT_FALSE(f.clients[0].response.close);

    s.partition = 9;
    CU_ASSERT_EQUAL(post(&s), API_RESPONDED);
    CU_ASSERT_EQUAL(f.clients[0].response.frame.length, 0);
    CU_ASSERT_TRUE(f.clients[0].response.close);

    s = plain(api_fixture_batch(&builder, 1, 1, 0));
    CU_ASSERT_EQUAL(produce(&s)->base_offset, 1);
    tear_down();
}

static int64_t
durable_end(void)
{
    struct list_offsets_request_topic_partition partition = {
        .current_leader_epoch = -1, .timestamp = -1};
    struct list_offsets_request_topic topic = {"t", &partition, 1};
    struct list_offsets_request request = {
        .replica_id = -1, .isolation_level = 2, .topics = &topic, .topics_count = 1};
    const struct list_offsets_response *response =
        api_fixture_call(&f, 0, API_LIST_OFFSETS, 5, &request);
    return response->topics[0].partitions[0].offset;
}

static void
test_acks_all(void)
{
    set_up(NULL);
    struct produce_args s = plain(api_fixture_batch(&builder, 4, 1, 0));
    CU_ASSERT_EQUAL(produce(&s)->error_code, 0);
    CU_ASSERT_EQUAL(durable_end(), 0);

    s.acks = -1;
    CU_ASSERT_EQUAL(produce(&s)->base_offset, 4);
    CU_ASSERT_EQUAL(durable_end(), 8);
    tear_down();
}

static void
test_deferred_flush(void)
{
    set_up(NULL);
    struct produce_args s = plain(api_fixture_batch(&builder, 4, 1, 0));
    struct uuid id = api_fixture_topic_id(&f, "t");
    s.acks = -1;
    s.allows_early_ack = true;

    const struct produce_response_topic_partition *p = produce(&s);
    CU_ASSERT(p->unflushed && uuid_equal(&p->unflushed->topic_id, &id));
    CU_ASSERT_EQUAL(durable_end(), 0);

    /* A client on another host would outlive a power cut that loses its records. */
    f.clients[0].session.is_forwarded = true;
    CU_ASSERT_PTR_NULL(produce(&s)->unflushed);
    CU_ASSERT_EQUAL(durable_end(), 8);
    f.clients[0].session.is_forwarded = false;

    static const char *const memory[] = {"storage.type=memory", NULL};
    api_fixture_create_topic(&f, "m", 1, memory);
    s.topic = "m";
    CU_ASSERT_PTR_NULL(produce(&s)->unflushed);
    tear_down();
}

static void
test_acks_all_relaxed(void)
{
    static const char *const relaxed[] = {"flush.on.ack=false", NULL};
    set_up(relaxed);
    struct produce_args s = plain(api_fixture_batch(&builder, 4, 1, 0));
    s.acks = -1;
    CU_ASSERT_EQUAL(produce(&s)->error_code, 0);
    CU_ASSERT_EQUAL(durable_end(), 0);

    static const char *const memory[] = {"storage.type=memory", NULL};
    api_fixture_create_topic(&f, "m", 1, memory);
    s.topic = "m";
    CU_ASSERT_EQUAL(produce(&s)->error_code, 0);
    tear_down();
}

static void
test_flush_messages(void)
{
    static const char *const few[] = {"flush.messages=5", "flush.on.ack=false", NULL};
    set_up(few);
    struct produce_args s = plain(api_fixture_batch(&builder, 2, 1, 0));

    /* Every third batch of two records reaches the limit of five. */
    for (int i = 1; i <= 6; i++) {
        CU_ASSERT_EQUAL(produce(&s)->error_code, 0);
        CU_ASSERT_EQUAL(durable_end(), i / 3 * 6);
    }
    tear_down();
}

static void
test_min_insync(void)
{
    static const char *const two[] = {"min.insync.replicas=2", NULL};
    set_up(two);
    struct produce_args s = plain(api_fixture_batch(&builder, 1, 1, 0));
    s.acks = -1;
    const struct produce_response_topic_partition *p = produce(&s);
    CU_ASSERT(p->error_code == 0 && p->base_offset == 0);
    tear_down();
}

/* ---- the append lock ------------------------------------------------------------------------ */

static struct lock_holder holder;

static void
set_up_held(int64_t lock_timeout_ms)
{
    api_fixture_lock_timeout_ms = lock_timeout_ms;
    set_up(NULL);
    api_fixture_lock_timeout_ms = 100;
    lock_holder_start(&holder, api_fixture_control(&f, "t"));
}

static void
tear_down_held(void)
{
    munmap(holder.control, SHM_PAGE_BYTES);
    tear_down();
}

static void
test_waits_for_lock(void)
{
    set_up_held(60000);
    struct produce_args s = plain(api_fixture_batch(&builder, 2, 1, 0));

    CU_ASSERT_EQUAL(post(&s), API_PARKED);
    CU_ASSERT_EQUAL(f.clients[0].response_count, 0);
    CU_ASSERT(f.armed_ms > f.mono_ms);

    api_fixture_batch(&builder, 9, 1, 0); /* overwrite the batch: busd must have copied it */
    lock_holder_release(&holder);
    api_fixture_advance(&f, LOG_RETRY_MS);
    CU_ASSERT_EQUAL(result(0)->error_code, 0);

    s = plain(api_fixture_batch(&builder, 1, 1, 0));
    CU_ASSERT_EQUAL(produce(&s)->base_offset, 2);
    tear_down_held();
}

static void
test_gives_up(void)
{
    set_up_held(60000);
    struct produce_args s = plain(api_fixture_batch(&builder, 2, 1, 0));
    s.timeout_ms = 50;

    CU_ASSERT_EQUAL(post(&s), API_PARKED);
    api_fixture_advance(&f, 50);
    CU_ASSERT_EQUAL(result(0)->error_code, BUS_ERR_REQUEST_TIMED_OUT);

    CU_ASSERT_EQUAL(post(&s), API_PARKED);
    api_session_closed(f.api, &f.clients[0].session);
    CU_ASSERT_EQUAL(f.clients[0].response_count, 0);
    CU_ASSERT_PTR_NULL(f.clients[0].session.requests);

    lock_holder_release(&holder);
    tear_down_held();
}

static void
test_evicts(void)
{
    set_up_held(100);
    struct produce_args s = plain(api_fixture_batch(&builder, 2, 1, 0));
    s.timeout_ms = INT32_MAX;
    int64_t deadline_ms = clock_mono_ms() + 60000;
    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "request.timeout.ms", "3600000"), 0);

    CU_ASSERT_EQUAL(post(&s), API_PARKED);
    while (f.clients[0].response_count == 0 && clock_mono_ms() < deadline_ms)
        api_fixture_advance(&f, LOG_RETRY_MS);

    CU_ASSERT_EQUAL(result(0)->error_code, 0);
    CU_ASSERT_EQUAL(result(0)->base_offset, 0);

    lock_holder_release(&holder);
    tear_down_held();
}

static void
test_deleted_meanwhile(void)
{
    set_up_held(60000);
    struct produce_args s = plain(api_fixture_batch(&builder, 2, 1, 0));
    CU_ASSERT_EQUAL(post(&s), API_PARKED);

    struct metadata_record record = {
        .type = METADATA_TOPIC_DELETE, .id = api_fixture_topic_id(&f, "t")};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&f.controller, &record), 0);
    api_fixture_advance(&f, LOG_RETRY_MS);

    CU_ASSERT_EQUAL(result(0)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    lock_holder_release(&holder);
    tear_down_held();
}

/* ---- yielding -------------------------------------------------------------------------------- */

/** Builds a batch with one 3 MiB record that compresses to almost nothing. */
static struct bytes
highly_compressed_batch(void)
{
    static char value[3 << 20];
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    struct builder_record record = {
        .ts = 1, .key_bytes = -1, .value = value, .value_bytes = sizeof value};
    const void *batch;
    size_t bytes;

    options.codec = CODEC_ZSTD;
    builder_reset(&builder, &options);
    CU_ASSERT_EQUAL(builder_append(&builder, &record), BUILDER_OK);
    CU_ASSERT_EQUAL(builder_finish(&builder, &batch, &bytes), 0);
    return (struct bytes){batch, (int32_t)bytes};
}

static void
wait_for_mutex(void *mutex)
{
    pthread_mutex_lock(mutex);
    pthread_mutex_unlock(mutex);
}

/** Sends the request while the validator is held up, so that it cannot finish first. */
static int
post_with_busy_validator(const struct produce_args *s)
{
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&mutex);
    CU_ASSERT_EQUAL(worker_post(f.validator, wait_for_mutex, &mutex), 0);
    int status = post(s);
    pthread_mutex_unlock(&mutex);
    return status;
}

/** The validator thread decompresses a large batch, and copes with a cancelled request. */
static void
test_large_compressed(void)
{
    api_fixture_init_threads(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 20, 1 << 22), 0);
    struct produce_args s = plain(highly_compressed_batch());

    for (int64_t i = 0; i < 2; i++) {
        (void)crc_spy_take_bytes();
        CU_ASSERT_EQUAL(post_with_busy_validator(&s), API_PARKED);
        api_fixture_await(&f, 0);
        CU_ASSERT_EQUAL(result(0)->error_code, 0);
        CU_ASSERT_EQUAL(result(0)->base_offset, i);
    }

    /* The event loop already checked the CRC, so the validator does not repeat that. */
    CU_ASSERT_EQUAL(crc_spy_take_bytes(), (size_t)s.records.len - BATCH_AT_ATTRIBUTES);

    /* This request is cancelled by tear_down(). */
    CU_ASSERT_EQUAL(post_with_busy_validator(&s), API_PARKED);
    tear_down();
}

/* The second partition is validated after the frame is freed, and has no records to copy. */
static void
test_null_records(void)
{
    struct produce_request_topic_partition entries[2] = {{.index = 0}, {.index = 0}};
    struct produce_request_topic topic = {
        .name = "t", .partition_data = entries, .partition_data_count = 2};
    struct produce_request request = {
        .acks = 1, .timeout_ms = 1000, .topic_data = &topic, .topic_data_count = 1};

    set_up(NULL);
    entries[0].records = api_fixture_batch(&builder, 1, 1, 0);
    entries[1].records = (struct bytes){NULL, -1};

    f.mono_step_ms = 20;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_PRODUCE, 10, &request), API_PARKED);
    api_fixture_advance(&f, 1);
    f.mono_step_ms = 0;

    const struct produce_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL(response->responses[0].partition_responses[0].error_code, 0);
    CU_ASSERT_NOT_EQUAL(response->responses[0].partition_responses[1].error_code, 0);
    tear_down();
}

static void
test_time_slices(void)
{
    enum { MANY = 3 };
    struct produce_request_topic_partition entries[MANY];
    struct produce_request_topic topic = {
        .name = "t", .partition_data = entries, .partition_data_count = MANY};
    struct produce_request request = {
        .acks = 1, .timeout_ms = 1000, .topic_data = &topic, .topic_data_count = 1};

    set_up(NULL);
    struct bytes batch = api_fixture_batch(&builder, 1, 1, 0);
    for (int i = 0; i < MANY; i++)
        entries[i] = (struct produce_request_topic_partition){0, batch};

    f.mono_step_ms = 20;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_PRODUCE, 10, &request), API_PARKED);
    for (int i = 0; i < MANY && f.clients[0].response_count == 0; i++)
        api_fixture_advance(&f, 1);
    f.mono_step_ms = 0;

    const struct produce_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    for (int i = 0; i < MANY; i++)
        CU_ASSERT_EQUAL(response->responses[0].partition_responses[i].base_offset, i);
    tear_down();
}

static const struct unit_case cases[] = {
    {"appends in every version", test_versions},
    {"accepts every codec that the version supports", test_codecs},
    {"rejects corrupt batches", test_corrupt},
    {"rejects invalid batch headers", test_rules},
    {"accepts exactly max.message.bytes", test_sizes},
    {"rejects a batch larger than a segment", test_larger_than_segment},
    {"a compacted topic rejects and lists records without keys", test_compacted},
    {"enforces timestamp bounds", test_timestamps},
    {"returns the log append time", test_log_append_time},
    {"rejects invalid topics, partitions and parameters", test_targets},
    {"handles each partition independently", test_independent_partitions},
    {"acks=0 has no response, and an error closes the connection", test_acks_0},
    {"acks=all flushes", test_acks_all},
    {"defers the flush only for a local client of a log on disk", test_deferred_flush},
    {"acks=all does not flush if the topic disables it", test_acks_all_relaxed},
    {"flush.messages flushes regardless of acks", test_flush_messages},
    {"min.insync.replicas is capped at the replicas", test_min_insync},
    {"waits for the append lock without blocking the event loop", test_waits_for_lock},
    {"stops waiting on timeout or disconnect", test_gives_up},
    {"evicts a writer that stalled while holding the lock", test_evicts},
    {"reports a topic deleted while waiting", test_deleted_meanwhile},
    {"validates large batches on another thread", test_large_compressed},
    {"yields while validating many batches", test_time_slices},
    {"null records fail only their own partition", test_null_records},
    {NULL, NULL},
};

void
register_api_produce(void)
{
    unit_register("api_produce", cases);
}
