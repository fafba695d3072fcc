/* SPDX-License-Identifier: Apache-2.0
 * Per-user quotas: what is counted, which connections share a quota, and how throttling is
 * reported.
 */
#include "base/err.h"
#include "record/codec.h"
#include "unit/fixture/api.h"

#include <stdio.h>

static struct api_fixture f;
static struct batch_builder builder;

static void
set_up(const char *setting, const char *value)
{
    api_fixture_init(&f);
    CU_ASSERT_EQUAL_FATAL(settings_set_named(&f.static_settings, setting, value), 0);
    api_fixture_create_topic(&f, "t", 1, NULL);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 20, 1 << 22), 0);
}

static void
tear_down(void)
{
    builder_fini(&builder);
    api_fixture_fini(&f);
}

/** Produces a batch and returns throttle_time_ms, which must equal the connection's mute time. */
static int32_t
produce(int client, int records)
{
    struct produce_request_topic_partition partition = {
        0, api_fixture_batch(&builder, records, 1, CODEC_NONE)};
    struct produce_request_topic topic = {
        .name = "t", .partition_data = &partition, .partition_data_count = 1};
    struct produce_request request = {
        .acks = 1, .timeout_ms = 1000, .topic_data = &topic, .topic_data_count = 1};

    const struct produce_response *a = api_fixture_call(&f, client, API_PRODUCE, 9, &request);
    CU_ASSERT_EQUAL_FATAL(a->responses[0].partition_responses[0].error_code, 0);
    CU_ASSERT_EQUAL(a->throttle_time_ms, f.clients[client].response.mute_ms);
    return a->throttle_time_ms;
}

static int32_t
fetch(int client)
{
    struct fetch_request_topic_partition partition = {
        .current_leader_epoch = -1, .last_fetched_epoch = -1, .partition_max_bytes = 1 << 20};
    struct fetch_request_topic topic = {.topic = "t", .partitions = &partition};
    struct fetch_request request = {.replica_id = -1, .max_bytes = 1 << 20, .session_epoch = -1};
    topic.partitions_count = request.topics_count = 1;
    request.topics = &topic;

    const struct fetch_response *a = api_fixture_call(&f, client, API_FETCH, 12, &request);
    CU_ASSERT_EQUAL(a->throttle_time_ms, f.clients[client].response.mute_ms);
    return a->throttle_time_ms;
}

static void
test_unlimited(void)
{
    set_up("quota.producer.default", "9223372036854775807");
    for (int i = 0; i < 10; i++)
        CU_ASSERT_EQUAL(produce(1, 10000), 0);
    CU_ASSERT_EQUAL(fetch(1), 0);
    CU_ASSERT_PTR_NULL(f.clients[1].session.client_quota);
    tear_down();
}

static void
test_producer(void)
{
    set_up("quota.producer.default", "100000");
    int32_t pause_ms = 0;
    int sent = 0;
    while (pause_ms == 0 && sent < 1000) {
        pause_ms = produce(1, 1000);
        sent++;
    }

    /* About ten batches of 10 kB fit into the first second; the excess causes a short delay. */
    CU_ASSERT(sent > 5 && sent < 15);
    CU_ASSERT(pause_ms > 0 && pause_ms < 200);

    CU_ASSERT_EQUAL(fetch(1), 0);
    CU_ASSERT_EQUAL(produce(0, 1000), 0); /* another user */

    api_fixture_advance(&f, 2000);
    CU_ASSERT_EQUAL(produce(1, 1000), 0);
    tear_down();
}

static void
test_consumer(void)
{
    set_up("quota.consumer.default", "1000");
    CU_ASSERT_EQUAL(produce(0, 1000), 0);
    int32_t pause_ms = fetch(1);
    CU_ASSERT(pause_ms > 1000 && pause_ms <= 10000);
    CU_ASSERT_EQUAL(produce(1, 1), 0);
    tear_down();
}

/** All connections of a user, including later ones, share one quota. */
static void
test_shared(void)
{
    set_up("quota.producer.default", "10000");
    for (int client = 1; client <= 2; client++) {
        struct session *session = &f.clients[client].session;
        session->listener_kind = API_LISTENER_TCP;
        session->uid = (uid_t)-1;
        snprintf(session->principal, sizeof session->principal, "User:ANONYMOUS");
        session->address = "/10.0.0.1";
    }

    int32_t first_ms = produce(1, 2000), second_ms = produce(2, 1);
    CU_ASSERT(first_ms > 0 && second_ms > first_ms);

    api_session_closed(f.api, &f.clients[1].session);
    api_session_closed(f.api, &f.clients[2].session);
    CU_ASSERT(produce(1, 1) > second_ms);

    /* Anonymous clients are distinguished by their address. */
    f.clients[2].session.address = "/10.0.0.2";
    CU_ASSERT_EQUAL(produce(2, 1), 0);
    tear_down();
}

static void
test_time(void)
{
    set_up("quota.request.default", "10");
    struct metadata_request request = {.topics_count = -1};
    f.mono_step_ms = 20; /* out of a quota of 100 ms per second */

    int32_t pause_ms = 0;
    for (int i = 0; i < 50 && pause_ms == 0; i++) {
        const struct metadata_response *a = api_fixture_call(&f, 1, API_METADATA, 9, &request);
        pause_ms = a->throttle_time_ms;
    }

    CU_ASSERT(pause_ms > 0 && pause_ms <= 1000);
    CU_ASSERT_EQUAL(f.clients[1].response.mute_ms, pause_ms);

    f.mono_step_ms = 0;
    api_fixture_advance(&f, 3000);
    CU_ASSERT_EQUAL(produce(1, 1), 0);
    tear_down();
}

static const struct unit_case cases[] = {
    {"nothing is counted without a limit", test_unlimited},
    {"throttles a producer", test_producer},
    {"throttles a consumer", test_consumer},
    {"connections of a user share one quota", test_shared},
    {"throttles by event loop time", test_time},
    {NULL, NULL},
};

void
register_throttle(void)
{
    unit_register("throttle", cases);
}
