/* SPDX-License-Identifier: Apache-2.0
 * Hostile requests: every API with odd values and with corrupt frames. Each must lead to one
 * response or a closed connection, and valid requests must still work afterwards.
 */
#include "base/err.h"
#include "unit/fixture/api.h"
#include "unit/fixture/message_filler.h"

#include <string.h>

enum { MUTATIONS = 60 }; /* per frame */

static struct api_fixture f;

static uint32_t
next_random(uint32_t *state)
{
    *state ^= *state << 13;
    *state ^= *state >> 17;
    *state ^= *state << 5;
    return *state;
}

static void
encode(struct buf *frame, const struct api_info *api, int16_t version, const void *message)
{
    struct request_header header = {
        .api_key = api->key, .api_version = version, .correlation_id = 77, .client_id = "test"};
    buf_clear(frame);
    request_header_encode(frame, api, &header);
    CU_ASSERT_EQUAL_FATAL(wire_encode(api->request, version, message, frame), 0);
}

/* Dispatches raw bytes, then closes the session to cancel anything that was parked. */
static void
offer(const uint8_t *bytes, size_t n)
{
    struct api_fixture_client *p = &f.clients[0];
    encoded_response_fini(&p->response);
    p->response_count = 0;

    int rc = api_dispatch(f.api, &p->session, bytes, n);
    CU_ASSERT_EQUAL(p->response_count, rc == API_RESPONDED ? 1 : 0);
    CU_ASSERT(rc < 0 || rc == API_RESPONDED || rc == API_PARKED);
    CU_ASSERT_EQUAL(p->session.requests != NULL, rc == API_PARKED);

    api_session_closed(f.api, &p->session);
    CU_ASSERT_PTR_NULL(p->session.requests);
}

static void
offer_corrupt(struct buf *frame, uint32_t *random)
{
    for (int i = 0; i < MUTATIONS; i++) {
        uint32_t at = next_random(random) % (uint32_t)frame->length;
        uint8_t before = frame->data[at];
        frame->data[at] = (uint8_t)next_random(random);
        offer(frame->data, next_random(random) % 8 == 0 ? at : frame->length);
        frame->data[at] = before;
    }
}

static void
offer_all(enum fill_mode how, bool corrupt)
{
    struct buf frame;
    struct arena arena;
    uint32_t random = 2463534242u;
    buf_init(&frame);
    arena_init(&arena, 16 << 20);

    for (size_t i = 0; i < api_table_count; i++) {
        const struct api_info *api = &api_table[i];
        void *message = message_fill(api->request, how, &arena);
        CU_ASSERT_PTR_NOT_NULL_FATAL(message);
        for (int16_t version = api->min; version <= api->max; version++) {
            encode(&frame, api, version, message);
            if (corrupt)
                offer_corrupt(&frame, &random);
            else
                offer(frame.data, frame.length);
        }
        arena_reset(&arena);
    }

    arena_fini(&arena);
    buf_fini(&frame);
}

static void
check_alive(void)
{
    struct metadata_request request = {.topics_count = -1};
    const struct metadata_response *response = api_fixture_call(&f, 0, API_METADATA, 9, &request);
    CU_ASSERT_EQUAL(response->brokers_count, 1);
}

static void
test_strange_values(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);

    offer_all(FILL_FULL, false);
    offer_all(FILL_EMPTY, false);
    offer_all(FILL_NULL, false);

    check_alive();
    api_fixture_fini(&f);
}

static void
test_corrupt_frames(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);

    offer_all(FILL_FULL, true);
    offer_all(FILL_EMPTY, true);

    check_alive();
    api_fixture_fini(&f);
}

/* A parked request is charged to its session, and exceeding the limit closes the connection. */
static void
test_parking_is_charged(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    struct fetch_request_topic_partition partition = {
        .current_leader_epoch = -1, .last_fetched_epoch = -1, .partition_max_bytes = 100};
    struct fetch_request_topic topic = {.topic = "t", .partitions = &partition};
    struct fetch_request request = {.replica_id = -1,
        .max_wait_ms = 100,
        .min_bytes = 1,
        .max_bytes = 100,
        .session_epoch = -1,
        .topics = &topic,
        .topics_count = 1,
        .rack_id = ""};
    topic.partitions_count = 1;

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_FETCH, 11, &request), API_PARKED);
    CU_ASSERT(f.clients[0].limits.used[RESOURCE_BYTES] > 0);

    api_fixture_advance(&f, 100);
    CU_ASSERT_EQUAL(f.clients[0].response_count, 1);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_BYTES], 0);

    resource_limit_set(&f.clients[0].limits, RESOURCE_BYTES, 10, BROKER_CLIENT_MAX_BYTES);
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_FETCH, 11, &request), -BUS_ERR_LIMIT_REACHED);
    CU_ASSERT_EQUAL(f.clients[0].limits.used[RESOURCE_BYTES], 0);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"survives odd values in every API", test_strange_values},
    {"survives corrupt frames of every API", test_corrupt_frames},
    {"charges parked requests to their session", test_parking_is_charged},
    {NULL, NULL},
};

void
register_api_hostile(void)
{
    unit_register("api_hostile", cases);
}
