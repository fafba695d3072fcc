/* SPDX-License-Identifier: Apache-2.0
 * Pipelining: while a request waits only for its flush, later requests of the session are handled,
 * and all responses are sent in order.
 */
#include "api/request/request.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "unit/fixture/api.h"

#include <semaphore.h>
#include <string.h>

enum { RESPONSES_MAX = 2 * API_PIPELINED_MAX, SILENT = -1 };

static struct api_fixture f;
static struct batch_builder builder;
static sem_t flusher_gate;
static int32_t sent;

/* Calls of the session callbacks. */
static int pipeline_calls, responses, closes;
static int32_t correlation_ids[RESPONSES_MAX]; /* in response order */
static char closed_why[ERR_TEXT_BYTES_MAX];

static void
on_response(struct session *session, struct encoded_response *response)
{
    (void)session;
    CU_ASSERT_FATAL(responses < RESPONSES_MAX);
    correlation_ids[responses++] = response->frame.length == 0
                                       ? SILENT
                                       : bytes_get_i32(response->frame.data + FRAME_PREFIX_BYTES);
    if (response->close) {
        closes++;
        snprintf(closed_why, sizeof closed_why, "%s", err_text());
    }
    encoded_response_fini(response);
}

static void
on_pipeline(struct session *session)
{
    (void)session;
    pipeline_calls++;
}

static const struct session_ops ops = {.respond = on_response, .pipeline = on_pipeline};

static void
wait_for_test(void *context)
{
    (void)context;
    sem_wait(&flusher_gate);
}

/* Sets up a fixture whose flusher is blocked until release_flusher(). */
static void
set_up(void)
{
    api_fixture_init_threads(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 16), 0);

    sem_init(&flusher_gate, 0, 0);
    CU_ASSERT_EQUAL_FATAL(worker_post(f.flusher, wait_for_test, NULL), 0);
    f.clients[0].session.ops = &ops;
    sent = pipeline_calls = responses = closes = 0;
}

static void
tear_down(void)
{
    CU_ASSERT_EQUAL(f.clients[0].session.request_count, 0);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_BYTES], 0);
    builder_fini(&builder);
    api_fixture_fini(&f);
    sem_destroy(&flusher_gate);
}

/* Unblocks the flusher and waits until there are `count` responses in total. */
static void
release_flusher(int count)
{
    int64_t deadline_ms = clock_mono_ms() + 60000;
    sem_post(&flusher_gate);
    while (responses < count && clock_mono_ms() < deadline_ms)
        loop_run_once(f.loop);
    CU_ASSERT_EQUAL_FATAL(responses, count);
}

/* Sends a request with the next correlation id. */
static int
post(int16_t key, int16_t version, const void *request)
{
    const struct api_info *api = api_find(key);
    struct request_header header = {
        .api_key = key, .api_version = version, .correlation_id = sent++, .client_id = "test"};
    struct buf frame;
    buf_init(&frame);
    request_header_encode(&frame, api, &header);
    CU_ASSERT_EQUAL_FATAL(wire_encode(api->request, version, request, &frame), 0);

    int rc = api_dispatch(f.api, &f.clients[0].session, frame.data, frame.length);
    buf_fini(&frame);
    return rc;
}

static int
produce(const char *name, int16_t acks)
{
    struct produce_request_topic_partition entry = {
        .records = api_fixture_batch(&builder, 1, 1, 0)};
    struct produce_request_topic topic = {
        .name = name, .partition_data = &entry, .partition_data_count = 1};
    struct produce_request request = {
        .acks = acks, .timeout_ms = 60000, .topic_data = &topic, .topic_data_count = 1};
    return post(API_PRODUCE, 9, &request);
}

static void
expect_order(int count)
{
    for (int32_t i = 0; i < count; i++)
        CU_ASSERT_EQUAL(correlation_ids[i], i);
}

static void
test_pipelines(void)
{
    set_up();
    for (int i = 1; i <= 3; i++) {
        CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
        CU_ASSERT_EQUAL(pipeline_calls, i);
    }

    /* This request completes at once, but its response must wait for the earlier ones. */
    CU_ASSERT_EQUAL(produce("t", 1), API_PARKED);
    CU_ASSERT_EQUAL(pipeline_calls, 4);
    CU_ASSERT_EQUAL(responses, 0);

    release_flusher(4);
    expect_order(4);
    CU_ASSERT_EQUAL(closes, 0);

    CU_ASSERT_EQUAL(produce("t", 1), API_RESPONDED);
    tear_down();
}

static void
test_pipeline_limit(void)
{
    set_up();
    for (int i = 0; i < API_PIPELINED_MAX; i++)
        CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    CU_ASSERT_EQUAL(pipeline_calls, API_PIPELINED_MAX);

    CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    CU_ASSERT_EQUAL(pipeline_calls, API_PIPELINED_MAX);

    release_flusher(API_PIPELINED_MAX + 1);
    expect_order(API_PIPELINED_MAX + 1);
    tear_down();
}

/* A rejection with acks=0 closes the connection, but only after the earlier responses. */
static void
test_end_is_last(void)
{
    set_up();
    CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    CU_ASSERT_EQUAL(produce("t", 0), API_PARKED);
    CU_ASSERT_EQUAL(pipeline_calls, 2);

    CU_ASSERT_EQUAL(produce("no such topic", 0), API_PARKED);
    CU_ASSERT_EQUAL(pipeline_calls, 2);
    CU_ASSERT_EQUAL(closes, 0);

    release_flusher(3);
    CU_ASSERT_EQUAL(correlation_ids[0], 0);
    CU_ASSERT_EQUAL(correlation_ids[1], SILENT);
    CU_ASSERT_EQUAL(closes, 1);
    CU_ASSERT_PTR_NOT_NULL(strstr(closed_why, "acks=0"));
    tear_down();
}

static int
run_out_of_memory(struct api_request *r)
{
    (void)r;
    return err_no_memory();
}

/* No response may follow a missing one, because the client matches them by order. */
static void
test_no_gap(void)
{
    set_up();
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);

    /* The second request fails when it wakes. */
    f.clients[0].session.requests->queue_next->wake = run_out_of_memory;
    release_flusher(3);

    CU_ASSERT_EQUAL(correlation_ids[0], 0);
    CU_ASSERT_EQUAL(correlation_ids[1], SILENT);
    CU_ASSERT_EQUAL(correlation_ids[2], SILENT);
    CU_ASSERT_EQUAL(closes, 1);
    tear_down();
}

/* Pipelining would multiply the memory of a large request by the pipeline depth. */
static void
test_large(void)
{
    enum { PARTITIONS = 900 };
    static struct produce_request_topic_partition entries[PARTITIONS];
    struct produce_request_topic topic = {
        .name = "t", .partition_data = entries, .partition_data_count = PARTITIONS};
    struct produce_request request = {
        .acks = -1, .timeout_ms = 60000, .topic_data = &topic, .topic_data_count = 1};

    set_up();
    for (int i = 0; i < PARTITIONS; i++)
        entries[i] = (struct produce_request_topic_partition){
            .index = i > 0 ? 7 : 0, .records = api_fixture_batch(&builder, 1, 1, 0)};

    CU_ASSERT_EQUAL(post(API_PRODUCE, 9, &request), API_PARKED);
    CU_ASSERT_EQUAL(pipeline_calls, 0);
    release_flusher(1);
    tear_down();
}

static void
test_disconnect(void)
{
    set_up();
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(produce("t", i % 2 ? 1 : -1), API_PARKED);

    api_session_closed(f.api, &f.clients[0].session);
    CU_ASSERT_EQUAL(f.clients[0].session.request_count, 0);

    sem_post(&flusher_gate);
    worker_drain(f.flusher);
    task_queue_run(f.broker.tasks);
    CU_ASSERT_EQUAL(responses, 0);
    tear_down();
}

/* A client with a quota must not get a whole pipeline ahead of it. */
static void
test_limited(void)
{
    set_up();
    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "quota.producer.default", "1000000"), 0);
    CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    CU_ASSERT_EQUAL(pipeline_calls, 0);
    release_flusher(1);
    tear_down();
}

/* Pipelined requests and held responses are charged to the session. */
static void
test_charged(void)
{
    set_up();
    struct resource_limit *limits = &f.clients[0].limits;
    CU_ASSERT_EQUAL(produce("t", -1), API_PARKED);
    int64_t one = limits->used[RESOURCE_BYTES];
    CU_ASSERT(one > 0);

    CU_ASSERT_EQUAL(produce("t", 1), API_PARKED);
    CU_ASSERT(limits->used[RESOURCE_BYTES] > one);

    resource_limit_set(
        limits, RESOURCE_BYTES, limits->used[RESOURCE_BYTES], BROKER_CLIENT_MAX_BYTES);
    CU_ASSERT_EQUAL(produce("t", 1), -BUS_ERR_LIMIT_REACHED);

    release_flusher(2);
    expect_order(2);
    tear_down();
}

static const struct unit_case cases[] = {
    {"later requests are handled meanwhile, and responses stay in order", test_pipelines},
    {"the pipeline depth is limited", test_pipeline_limit},
    {"a response that closes the connection comes last", test_end_is_last},
    {"no response follows a failed one", test_no_gap},
    {"a large request is not pipelined", test_large},
    {"a disconnect frees all pipelined requests", test_disconnect},
    {"a client with a quota is not pipelined", test_limited},
    {"pipelined requests are charged to the session", test_charged},
    {NULL, NULL},
};

void
register_api_pipelining(void)
{
    unit_register("api_pipelining", cases);
}
