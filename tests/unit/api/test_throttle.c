/* SPDX-License-Identifier: Apache-2.0
 * Quotas of users: what is counted, who shares it, and what the answers and the door are told.
 */
#include "base/err.h"
#include "record/codec.h"
#include "unit/fixture/api.h"

#include <stdio.h>

static struct world w;
static struct batch_builder builder;

static void
set_up(const char *setting, const char *value)
{
    world_init(&w);
    CU_ASSERT_EQUAL_FATAL(settings_set_named(&w.fixed, setting, value), 0);
    world_topic(&w, "t", 1, NULL);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 20, 1 << 22), 0);
}

static void
tear_down(void)
{
    builder_fini(&builder);
    world_fini(&w);
}

/** Sends a batch; gives throttle_time_ms, which is also what the door is told. */
static int32_t
produce(int who, int records)
{
    struct produce_request_topic_partition partition = {
        0, world_batch(&builder, records, 1, CODEC_NONE)};
    struct produce_request_topic topic = {"t", &partition, 1};
    struct produce_request request = {
        .acks = 1, .timeout_ms = 1000, .topic_data = &topic, .topic_data_count = 1};
    const struct produce_response *a = world_call(&w, who, API_PRODUCE, 9, &request);
    CU_ASSERT_EQUAL_FATAL(a->responses[0].partition_responses[0].error_code, 0);
    CU_ASSERT_EQUAL(a->throttle_time_ms, w.peers[who].answer.mute_ms);
    return a->throttle_time_ms;
}

static int32_t
fetch(int who)
{
    struct fetch_request_topic_partition partition = {
        .current_leader_epoch = -1, .last_fetched_epoch = -1, .partition_max_bytes = 1 << 20};
    struct fetch_request_topic topic = {.topic = "t", .partitions = &partition};
    struct fetch_request request = {.replica_id = -1, .max_bytes = 1 << 20, .session_epoch = -1};
    topic.partitions_count = request.topics_count = 1;
    request.topics = &topic;
    const struct fetch_response *a = world_call(&w, who, API_FETCH, 12, &request);
    CU_ASSERT_EQUAL(a->throttle_time_ms, w.peers[who].answer.mute_ms);
    return a->throttle_time_ms;
}

static void
test_unlimited(void)
{
    set_up("quota.producer.default", "9223372036854775807");
    for (int i = 0; i < 10; i++)
        CU_ASSERT_EQUAL(produce(1, 10000), 0);
    CU_ASSERT_EQUAL(fetch(1), 0);
    CU_ASSERT_PTR_NULL(w.peers[1].peer.throttled);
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
    /* Some 10 kB each: about ten in the first second, and then a pause for a part of one. */
    CU_ASSERT(sent > 5 && sent < 15);
    CU_ASSERT(pause_ms > 0 && pause_ms < 200);
    CU_ASSERT_EQUAL(fetch(1), 0);
    CU_ASSERT_EQUAL(produce(0, 1000), 0); /* somebody else */
    world_pass(&w, 2000);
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

/** A user has one allowance for all his connections, also for those to come. */
static void
test_shared(void)
{
    set_up("quota.producer.default", "10000");
    for (int who = 1; who <= 2; who++) {
        struct api_peer *peer = &w.peers[who].peer;
        peer->door = API_DOOR_KAFKA;
        peer->uid = (uid_t)-1;
        snprintf(peer->principal, sizeof peer->principal, "User:ANONYMOUS");
        peer->address = "/10.0.0.1";
    }
    int32_t first_ms = produce(1, 2000), second_ms = produce(2, 1);
    CU_ASSERT(first_ms > 0 && second_ms > first_ms);
    api_peer_gone(w.api, &w.peers[1].peer);
    api_peer_gone(w.api, &w.peers[2].peer);
    CU_ASSERT(produce(1, 1) > second_ms);
    /* Who has no name is known by his address. */
    w.peers[2].peer.address = "/10.0.0.2";
    CU_ASSERT_EQUAL(produce(2, 1), 0);
    tear_down();
}

static void
test_time(void)
{
    set_up("quota.request.default", "10");
    struct metadata_request request = {.topics_count = -1};
    w.mono_step_ms = 20; /* of the 100 ms in each second */
    int32_t pause_ms = 0;
    for (int i = 0; i < 50 && pause_ms == 0; i++) {
        const struct metadata_response *a = world_call(&w, 1, API_METADATA, 9, &request);
        pause_ms = a->throttle_time_ms;
    }
    CU_ASSERT(pause_ms > 0 && pause_ms <= 1000);
    CU_ASSERT_EQUAL(w.peers[1].answer.mute_ms, pause_ms);
    w.mono_step_ms = 0;
    world_pass(&w, 3000);
    CU_ASSERT_EQUAL(produce(1, 1), 0);
    tear_down();
}

static const struct unit_case cases[] = {
    {"nothing is counted without a limit", test_unlimited},
    {"a producer is told to pause", test_producer},
    {"a consumer is told to pause", test_consumer},
    {"connections of a user share what he may", test_shared},
    {"so does the time of the loop", test_time},
    {NULL, NULL},
};

void
register_throttle(void)
{
    unit_register("throttle", cases);
}
