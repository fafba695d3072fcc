/* SPDX-License-Identifier: Apache-2.0
 * The health check of rebalances that do not end, for both types of group.
 */
#include "api/status/health.h"
#include "unit/fixture/api.h"

#include <stdio.h>
#include <string.h>

enum { LONG_MS = 300000 }; /* the session and rebalance timeouts, which no test reaches */

static struct api_fixture f;

/** Advances the time in steps that do not count as a stall of busd. */
static void
advance(int64_t ms)
{
    api_fixture_advance(&f, 0);
    for (; ms > 0; ms -= 50)
        api_fixture_advance(&f, 50);
}

/** Checks the end of the message that a client gets, or with NULL that it gets none. */
static void
expect_report(int client, const char *end)
{
    struct health_report report;
    struct arena arena;
    arena_init(&arena, 1 << 20);
    CU_ASSERT_EQUAL_FATAL(health_check(f.api, &f.clients[client].session, &arena, &report), 0);

    const struct health_problem *problem = health_find_problem(&report, "stalled_groups");
    CU_ASSERT_EQUAL_FATAL(problem != NULL, end != NULL);
    if (problem) {
        CU_ASSERT_EQUAL(problem->severity, HEALTH_WARNING);
        CU_ASSERT_STRING_EQUAL(strchr(problem->message, ':') + 2, end);
    }
    arena_fini(&arena);
}

static void
send_join(int client, const char *member_id)
{
    struct join_group_request_protocol range = {"range", {(const uint8_t *)"\0\0\0\0\0\0", 6}};
    struct join_group_request request = {.group_id = "g",
        .session_timeout_ms = LONG_MS,
        .rebalance_timeout_ms = LONG_MS,
        .member_id = member_id,
        .protocol_type = "consumer",
        .protocols = &range,
        .protocols_count = 1};
    api_fixture_send(&f, client, API_JOIN_GROUP, 3, &request);
}

static void
sync_as_leader(const struct join_group_response *join)
{
    struct sync_group_request request = {
        .group_id = "g", .generation_id = join->generation_id, .member_id = join->member_id};
    api_fixture_send(&f, 0, API_SYNC_GROUP, 3, &request);
    const struct sync_group_response *response = api_fixture_settle(&f, 0);
    CU_ASSERT_EQUAL(response->error_code, 0);
}

static void
test_classic(void)
{
    char expected[200];
    api_fixture_init(&f);
    send_join(0, "");
    advance(10000);
    const struct join_group_response *join = api_fixture_settle(&f, 0);
    snprintf(expected, sizeof expected, "g waits for member %s", join->member_id);
    sync_as_leader(join);
    advance(61000);
    expect_report(0, NULL);

    send_join(1, "");
    advance(59000);
    expect_report(0, NULL);
    advance(2000);
    expect_report(0, expected);
    expect_report(1, "a hidden group");

    /* The group now waits for the leader's assignment, in the same rebalance. */
    send_join(0, join->member_id);
    join = api_fixture_settle(&f, 0);
    expect_report(0, expected);
    sync_as_leader(join);
    expect_report(0, NULL);
    api_fixture_fini(&f);
}

/** Sends a heartbeat that reports the partitions in the bit mask `owned`. Returns the epoch. */
static int32_t
heartbeat(const char *member_id, int32_t epoch, int32_t owned)
{
    struct consumer_group_heartbeat_request_topic topic = {
        api_fixture_topic_id(&f, "t"), (int32_t[]){owned == 0x2, 1}, (owned + 1) / 2};
    struct consumer_group_heartbeat_request request = {.group_id = "new\nline",
        .member_id = member_id,
        .member_epoch = epoch,
        .rebalance_timeout_ms = LONG_MS,
        .subscribed_topic_names = (const char *[]){"t"},
        .subscribed_topic_names_count = 1,
        .topic_partitions = &topic,
        .topic_partitions_count = owned > 0,
        .session_timeout_ms = LONG_MS};
    api_fixture_send(&f, 0, API_CONSUMER_GROUP_HEARTBEAT, 1, &request);
    const struct consumer_group_heartbeat_response *response = api_fixture_settle(&f, 0);
    CU_ASSERT_EQUAL_FATAL(response->error_code, 0);
    return response->member_epoch;
}

static void
test_consumer(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 2, NULL);
    int32_t a = heartbeat("a", 0, 0);
    advance(61000);
    expect_report(0, "new?line waits for member a");
    heartbeat("a", a, 0x3);
    expect_report(0, NULL);

    int32_t b = heartbeat("b", 0, 0);
    CU_ASSERT_EQUAL(heartbeat("a", a, 0x3), a);
    advance(59000);
    expect_report(0, NULL);

    /* A further change of the target does not restart the count. */
    heartbeat("c", 0, 0);
    heartbeat("c", -1, 0);
    advance(2000);
    expect_report(0, "new?line waits for member a");

    heartbeat("a", a, 0x1);
    expect_report(0, "new?line waits for member b");
    heartbeat("b", heartbeat("b", b, 0), 0x2);
    expect_report(0, NULL);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"reports a classic group whose member does not join or assign", test_classic},
    {"reports a consumer group whose member does not revoke", test_consumer},
    {NULL, NULL},
};

void
register_api_group_health(void)
{
    unit_register("api_group_health", cases);
}
