/* SPDX-License-Identifier: Apache-2.0
 * Consumer groups through the API: FindCoordinator, JoinGroup, SyncGroup, Heartbeat, LeaveGroup,
 * ListGroups, DescribeGroups and DeleteGroups. The state machine in coordinator/group/group.h has
 * its own tests.
 */
#include "api/request/request.h"
#include "api/status/health.h"
#include "base/bytes.h"
#include "base/err.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/offsets/offsets.h"
#include "coordinator/state_log/state_log_internal.h"
#include "metadata/image.h"
#include "unit/fixture/api.h"
#include "unit/fixture/storage.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

static struct api_fixture f;

/** The group member on one of the fixture's clients. */
struct test_member {
    char id[128];
    const char *instance_id;
    int32_t generation;
    int16_t version; /* JoinGroup version; 0 means 9 */
};

static struct test_member members[API_FIXTURE_CLIENTS];

/** Advances the time from deadline to deadline, as an event loop would. */
static void
advance(int64_t ms)
{
    int64_t until_ms = f.mono_ms + ms;
    for (int i = 0; i < 1000 && f.armed_ms >= 0 && f.armed_ms <= until_ms; i++)
        api_fixture_advance(&f, f.armed_ms > f.mono_ms ? f.armed_ms - f.mono_ms : 0);
    api_fixture_advance(&f, until_ms - f.mono_ms);
}

static void
set_up(void)
{
    memset(members, 0, sizeof members);
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 2, NULL);
}

/** Returns a version 0 subscription to one topic. */
static struct bytes
subscription(const char *topic)
{
    static uint8_t buffer[300];
    size_t n = strlen(topic);
    bytes_put_i16(buffer, 0);
    bytes_put_i32(buffer + 2, 1);
    bytes_put_i16(buffer + 6, (int16_t)n);
    memcpy(buffer + 8, topic, n);
    bytes_put_i32(buffer + 8 + n, -1);
    return (struct bytes){buffer, (int32_t)(12 + n)};
}

/* ---- requests ------------------------------------------------------------------------------- */

static int
send_join_to(int client, const char *group, const char *topic)
{
    struct test_member *c = &members[client];
    struct join_group_request_protocol range = {"range", subscription(topic)};
    struct join_group_request request = {
        .group_id = group,
        .session_timeout_ms = 10000,
        .rebalance_timeout_ms = 60000,
        .member_id = c->id,
        .group_instance_id = c->instance_id,
        .protocol_type = "consumer",
        .protocols = &range,
        .protocols_count = 1,
    };
    return api_fixture_send(&f, client, API_JOIN_GROUP, c->version ? c->version : 9, &request);
}

static const struct join_group_response *
take_join(int client)
{
    const struct join_group_response *response = api_fixture_response(&f, client);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);

    struct test_member *c = &members[client];
    if (response->error_code == 0 || response->error_code == BUS_ERR_MEMBER_ID_REQUIRED)
        snprintf(c->id, sizeof c->id, "%s", response->member_id);
    c->generation = response->generation_id;
    return response;
}

/** Obtains a member id and joins group "g", leaving the JoinGroup parked. */
static void
join_new_member(int client)
{
    CU_ASSERT_EQUAL(send_join_to(client, "g", "t"), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(client)->error_code, BUS_ERR_MEMBER_ID_REQUIRED);
    CU_ASSERT_EQUAL(send_join_to(client, "g", "t"), API_PARKED);
}

static int
send_sync(int client, int assignment_count)
{
    static const char *const texts[] = {"zero", "one", "two"};
    struct test_member *c = &members[client];
    struct sync_group_request_assignment entries[API_FIXTURE_CLIENTS];
    struct sync_group_request request = {
        .group_id = "g",
        .generation_id = c->generation,
        .member_id = c->id,
        .group_instance_id = c->instance_id,
        .protocol_type = "consumer",
        .protocol_name = "range",
        .assignments = entries,
        .assignments_count = assignment_count,
    };

    for (int i = 0; i < assignment_count; i++)
        entries[i] = (struct sync_group_request_assignment){
            members[i].id, {(const uint8_t *)texts[i], (int32_t)strlen(texts[i])}};
    return api_fixture_send(&f, client, API_SYNC_GROUP, 5, &request);
}

static void
expect_assignment(int client, const char *assignment)
{
    const struct sync_group_response *response = api_fixture_response(&f, client);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL_FATAL(response->assignment.len, (int32_t)strlen(assignment));
    CU_ASSERT_EQUAL(memcmp(response->assignment.data, assignment, strlen(assignment)), 0);
}

static int16_t
heartbeat(int client)
{
    struct heartbeat_request request = {
        "g", members[client].generation, members[client].id, members[client].instance_id};
    const struct heartbeat_response *response =
        api_fixture_call(&f, client, API_HEARTBEAT, 4, &request);
    return response->error_code;
}

/** Makes the first `count` clients members of a stable group. */
static void
make_stable(int count)
{
    for (int i = 0; i < count; i++)
        join_new_member(i);
    advance(9000);
    for (int i = 0; i < count; i++)
        CU_ASSERT_EQUAL(take_join(i)->error_code, 0);

    for (int i = count - 1; i >= 0; i--)
        CU_ASSERT_EQUAL(send_sync(i, i == 0 ? count : 0), API_PARKED);
    advance(0);
    expect_assignment(0, "zero");
}

static const struct describe_groups_response_group *
describe(int client, int16_t version, const char *group)
{
    struct describe_groups_request request = {
        .groups = &group, .groups_count = 1, .include_authorized_operations = true};
    const struct describe_groups_response *response =
        api_fixture_call(&f, client, API_DESCRIBE_GROUPS, version, &request);
    CU_ASSERT_EQUAL_FATAL(response->groups_count, 1);
    return &response->groups[0];
}

/* ---- FindCoordinator ------------------------------------------------------------------------ */

static void
test_find(void)
{
    set_up();
    const char *keys[] = {"g", "h"};

    for (int16_t version = 0; version <= 5; version++) {
        struct find_coordinator_request request = {
            .key = "g", .coordinator_keys = keys, .coordinator_keys_count = 2};
        const struct find_coordinator_response *response =
            api_fixture_call(&f, 0, API_FIND_COORDINATOR, version, &request);
        CU_ASSERT_EQUAL(response->error_code, 0);
        CU_ASSERT_EQUAL(response->coordinators_count, version >= 4 ? 2 : 0);
        if (version >= 4) {
            CU_ASSERT_STRING_EQUAL(response->coordinators[1].key, "h");
            CU_ASSERT_EQUAL(response->coordinators[1].node_id, API_FIXTURE_NODE);
            CU_ASSERT_STRING_EQUAL(response->coordinators[1].host, "here");
        } else {
            CU_ASSERT_EQUAL(response->node_id, API_FIXTURE_NODE);
            CU_ASSERT_EQUAL(response->port, 9092);
        }
    }

    struct find_coordinator_request request = {.key = "g", .key_type = 1};
    const struct find_coordinator_response *response =
        api_fixture_call(&f, 0, API_FIND_COORDINATOR, 2, &request);
    CU_ASSERT_EQUAL(response->node_id, API_FIXTURE_NODE);

    request.key_type = 9;
    response = api_fixture_call(&f, 0, API_FIND_COORDINATOR, 2, &request);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_INVALID_REQUEST);
    api_fixture_fini(&f);
}

/* ---- members -------------------------------------------------------------------------------- */

static void
test_generation(void)
{
    set_up();

    /* Kafka clients wait for the whole initial delay, which the second one extends. */
    f.clients[0].session.listener_kind = f.clients[2].session.listener_kind = API_LISTENER_TCP;
    join_new_member(0);
    join_new_member(2);

    advance(5999);
    CU_ASSERT_PTR_NULL(api_fixture_response(&f, 0));

    advance(1);
    const struct join_group_response *response = take_join(0);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(response->generation_id, 1);
    CU_ASSERT_STRING_EQUAL(response->protocol_type, "consumer");
    CU_ASSERT_STRING_EQUAL(response->protocol_name, "range");
    CU_ASSERT_STRING_EQUAL(response->leader, members[0].id);
    CU_ASSERT_EQUAL_FATAL(response->members_count, 2);
    CU_ASSERT_STRING_EQUAL(response->members[1].member_id, members[2].id);
    CU_ASSERT_EQUAL(response->members[1].metadata.len, 13);

    /* A member id is the client id, a dash and a UUID. */
    CU_ASSERT_EQUAL(strncmp(members[0].id, "test-", 5), 0);
    CU_ASSERT_EQUAL(strlen(members[0].id), 5 + 36);
    CU_ASSERT_EQUAL(take_join(2)->members_count, 0);

    CU_ASSERT_EQUAL(send_sync(0, 1), API_PARKED);
    CU_ASSERT_PTR_NULL(api_fixture_response(&f, 0));
    advance(0);
    expect_assignment(0, "zero");

    CU_ASSERT_EQUAL(send_sync(2, 0), API_RESPONDED);
    expect_assignment(2, "");
    CU_ASSERT_EQUAL(heartbeat(0), 0);

    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_PARKED);
    CU_ASSERT_EQUAL(heartbeat(2), BUS_ERR_REBALANCE_IN_PROGRESS);
    api_fixture_fini(&f);
}

static void
test_versions(void)
{
    set_up();
    for (int16_t version = 0; version <= 9; version++) {
        members[0] = (struct test_member){.version = version};
        struct join_group_request_protocol range = {"range", subscription("t")};
        struct join_group_request request = {.group_id = "v",
            .session_timeout_ms = 6000,
            .rebalance_timeout_ms = -1,
            .member_id = "",
            .protocol_type = version == 9 ? "" : "consumer",
            .protocols = &range,
            .protocols_count = 1};

        int sent = api_fixture_send(&f, 0, API_JOIN_GROUP, version, &request);
        CU_ASSERT_EQUAL(sent, version < 4 ? API_PARKED : API_RESPONDED);
        if (version < 4)
            advance(6000);

        const struct join_group_response *response = take_join(0);
        if (version < 4) {
            CU_ASSERT_EQUAL(response->error_code, 0);
        } else if (version < 9) {
            CU_ASSERT_EQUAL(response->error_code, BUS_ERR_MEMBER_ID_REQUIRED);
        } else {
            CU_ASSERT_EQUAL(response->error_code, BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
        }

        struct leave_group_request leave = {.group_id = "v", .member_id = members[0].id};
        if (version < 9)
            api_fixture_call(&f, 0, API_LEAVE_GROUP, 2, &leave);
    }
    api_fixture_fini(&f);
}

static void
test_disconnect(void)
{
    set_up();
    make_stable(2);

    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_PARKED);
    api_session_closed(f.api, &f.clients[0].session);

    /* The rebalance waits for the disconnected member until its session times out. */
    CU_ASSERT_EQUAL(send_join_to(1, "g", "t"), API_PARKED);
    advance(9999);
    CU_ASSERT_PTR_NULL(api_fixture_response(&f, 1));
    advance(1);
    const struct join_group_response *response = take_join(1);
    CU_ASSERT_EQUAL(response->generation_id, 2);
    CU_ASSERT_EQUAL(response->members_count, 1);

    /* The leader's assignment is stored even if the leader disconnects meanwhile. */
    CU_ASSERT_EQUAL(send_sync(1, 0), API_PARKED);
    api_session_closed(f.api, &f.clients[1].session);
    advance(0);
    CU_ASSERT_STRING_EQUAL(describe(2, 5, "g")->group_state, "Stable");
    api_fixture_fini(&f);
}

static void
test_disconnect_with_new_id(void)
{
    set_up();
    make_stable(1);

    CU_ASSERT_EQUAL(send_join_to(1, "g", "t"), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(1)->error_code, BUS_ERR_MEMBER_ID_REQUIRED);
    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_PARKED);

    api_session_closed(f.api, &f.clients[1].session);
    CU_ASSERT_EQUAL(take_join(0)->generation_id, 2);
    api_fixture_fini(&f);
}

static void
test_clock_jumps(void)
{
    set_up();
    make_stable(2);

    for (int i = 0; i < 6; i++) {
        f.wall_ms += i % 2 ? -86400000 : 86400000;
        advance(5000);
        CU_ASSERT_EQUAL(heartbeat(0), 0);
        CU_ASSERT_EQUAL(heartbeat(1), 0);
    }

    f.mono_ms += 3600000; /* busd was paused for an hour */
    api_fixture_advance(&f, 0);
    CU_ASSERT_EQUAL(heartbeat(0), 0);
    CU_ASSERT_EQUAL(heartbeat(1), 0);
    api_fixture_fini(&f);
}

static void
test_restart(void)
{
    set_up();
    make_stable(2);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(heartbeat(0), 0);
    CU_ASSERT_EQUAL(heartbeat(1), 0);
    CU_ASSERT_EQUAL(send_sync(1, 0), API_RESPONDED);
    expect_assignment(1, "one");

    const struct describe_groups_response_group *group = describe(0, 5, "g");
    CU_ASSERT_STRING_EQUAL(group->group_state, "Stable");
    CU_ASSERT_STRING_EQUAL(group->protocol_data, "range");

    /* Sessions still expire: member 1 now stays silent. */
    advance(5000);
    CU_ASSERT_EQUAL(heartbeat(0), 0);
    advance(5000);
    CU_ASSERT_EQUAL(heartbeat(0), BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(heartbeat(1), BUS_ERR_UNKNOWN_MEMBER_ID);
    api_fixture_fini(&f);
}

/** A member id starts with the instance id, which is truncated at a character boundary. */
static void
test_long_name(void)
{
    char name[300];
    set_up();
    memset(name, 'x', 254);
    snprintf(name + 254, sizeof name - 254, "\xc3\xa9y");
    members[0].instance_id = name;

    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_PARKED);
    advance(9000);

    const struct join_group_response *response = take_join(0);
    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL(strspn(response->member_id, "x"), 254);
    CU_ASSERT_EQUAL(response->member_id[254], '-');
    api_fixture_fini(&f);
}

static void
test_group_id_limit(void)
{
    char id[1026] = {0};
    set_up();
    memset(id, 'g', 1025);

    CU_ASSERT_NOT_EQUAL_FATAL(send_join_to(0, id, "t"), API_PARKED);
    CU_ASSERT_EQUAL(take_join(0)->error_code, BUS_ERR_INVALID_GROUP_ID);

    struct leave_group_request_member leaver = {"m", NULL, NULL};
    struct leave_group_request leave = {.group_id = id, .members = &leaver, .members_count = 1};
    const struct leave_group_response *left = api_fixture_call(&f, 1, API_LEAVE_GROUP, 5, &leave);
    CU_ASSERT_EQUAL(left->error_code, BUS_ERR_INVALID_GROUP_ID);
    CU_ASSERT_EQUAL(left->members_count, 0);

    struct offset_commit_request_topic_partition partition = {.committed_offset = 1};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = &partition, .partitions_count = 1};
    struct offset_commit_request commit = {.group_id = id,
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &topic,
        .topics_count = 1};
    const struct offset_commit_response *committed =
        api_fixture_call(&f, 1, API_OFFSET_COMMIT, 8, &commit);
    CU_ASSERT_EQUAL(committed->topics[0].partitions[0].error_code, BUS_ERR_INVALID_GROUP_ID);

    id[1024] = '\0';
    CU_ASSERT_NOT_EQUAL_FATAL(send_join_to(0, id, "t"), API_PARKED);
    CU_ASSERT_EQUAL(take_join(0)->error_code, BUS_ERR_MEMBER_ID_REQUIRED);
    api_fixture_fini(&f);
}

/** An assignment that does not fit into a batch never will, so the error is not retriable. */
static void
test_too_large(void)
{
    static uint8_t assignment[1100000];
    set_up();
    join_new_member(0);
    advance(9000);
    CU_ASSERT_EQUAL(take_join(0)->error_code, 0);

    struct sync_group_request_assignment entry = {members[0].id, {assignment, sizeof assignment}};
    struct sync_group_request request = {.group_id = "g",
        .generation_id = members[0].generation,
        .member_id = members[0].id,
        .protocol_type = "consumer",
        .protocol_name = "range",
        .assignments = &entry,
        .assignments_count = 1};

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_SYNC_GROUP, 5, &request), API_PARKED);
    advance(0);

    const struct sync_group_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL(response->error_code, -1);
    api_fixture_fini(&f);
}

static void
test_static(void)
{
    set_up();
    members[0].instance_id = "i0";
    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_PARKED);
    advance(3000);
    CU_ASSERT_EQUAL(take_join(0)->error_code, 0);
    CU_ASSERT_EQUAL(strncmp(members[0].id, "i0-", 3), 0);
    CU_ASSERT_EQUAL(send_sync(0, 1), API_PARKED);
    advance(0);

    /* The instance restarts, and joins without its member id. */
    struct test_member old = members[0];
    members[0].id[0] = '\0';
    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_PARKED);
    advance(0);
    const struct join_group_response *response = take_join(0);
    CU_ASSERT_EQUAL(response->generation_id, 1);
    CU_ASSERT_TRUE(response->skip_assignment);
    CU_ASSERT_STRING_NOT_EQUAL(members[0].id, old.id);

    members[1] = old;
    CU_ASSERT_EQUAL(heartbeat(1), BUS_ERR_FENCED_INSTANCE_ID);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(heartbeat(0), 0);
    CU_ASSERT_EQUAL(heartbeat(1), BUS_ERR_FENCED_INSTANCE_ID);
    api_fixture_fini(&f);
}

static void
test_leave(void)
{
    set_up();
    make_stable(2);

    struct leave_group_request_member leavers[] = {
        {members[1].id, NULL, "bye"}, {"nobody", NULL, NULL}};
    struct leave_group_request request = {.group_id = "g", .members = leavers, .members_count = 2};
    const struct leave_group_response *response =
        api_fixture_call(&f, 1, API_LEAVE_GROUP, 5, &request);

    CU_ASSERT_EQUAL(response->error_code, 0);
    CU_ASSERT_EQUAL_FATAL(response->members_count, 2);
    CU_ASSERT_EQUAL(response->members[0].error_code, 0);
    CU_ASSERT_EQUAL(response->members[1].error_code, BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(heartbeat(0), BUS_ERR_REBALANCE_IN_PROGRESS);

    struct leave_group_request old = {.group_id = "g", .member_id = members[1].id};
    response = api_fixture_call(&f, 1, API_LEAVE_GROUP, 1, &old);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_UNKNOWN_MEMBER_ID);
    old.group_id = "";
    response = api_fixture_call(&f, 1, API_LEAVE_GROUP, 1, &old);
    CU_ASSERT_EQUAL(response->error_code, BUS_ERR_INVALID_GROUP_ID);
    api_fixture_fini(&f);
}

static void
test_settings(void)
{
    set_up();
    struct incremental_alter_configs_request_resource_config config = {
        .name = "group.initial.rebalance.delay.ms", .value = "0"};
    struct incremental_alter_configs_request_resource resource = {
        .resource_type = 4, .resource_name = "", .configs = &config, .configs_count = 1};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};
    const struct incremental_alter_configs_response *response =
        api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL_FATAL(response->responses_count, 1);
    CU_ASSERT_EQUAL_FATAL(response->responses[0].error_code, 0);

    /* Without the initial delay, the join with a member id is not parked. */
    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_RESPONDED);
    take_join(0);
    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(0)->generation_id, 1);
    api_fixture_fini(&f);
}

static const struct list_groups_response *
list(int client, int16_t version, const char *state, const char *type)
{
    struct list_groups_request request = {
        .states_filter = &state,
        .states_filter_count = state != NULL,
        .types_filter = &type,
        .types_filter_count = type != NULL,
    };
    return api_fixture_call(&f, client, API_LIST_GROUPS, version, &request);
}

static void
join_alone(int client, const char *topic)
{
    CU_ASSERT_EQUAL(send_join_to(client, "g", topic), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(client)->error_code, BUS_ERR_MEMBER_ID_REQUIRED);
    CU_ASSERT_EQUAL(send_join_to(client, "g", topic), API_PARKED);
    advance(3000);
    CU_ASSERT_EQUAL(take_join(client)->error_code, 0);

    send_sync(client, client + 1);
    const struct sync_group_response *response = api_fixture_settle(&f, client);
    CU_ASSERT_EQUAL(response->error_code, 0);
}

static void
test_unreadable_topic(void)
{
    static const char *const closed[] = {"access.read=self", NULL};
    set_up();
    api_fixture_create_topic(&f, "audit", 1, closed);

    join_alone(1, "audit");
    CU_ASSERT_EQUAL(heartbeat(1), 0);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(heartbeat(1), 0);

    join_new_member(0);
    CU_ASSERT_EQUAL(send_join_to(1, "g", "audit"), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(1)->error_code, BUS_ERR_GROUP_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(describe(2, 5, "g")->members_count, 1);
    api_fixture_fini(&f);
}

static void
test_internal_topic(void)
{
    set_up();
    join_alone(0, "__consumer_offsets");
    CU_ASSERT_EQUAL(send_join_to(1, "g", "__consumer_offsets"), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(1)->error_code, BUS_ERR_MEMBER_ID_REQUIRED);
    api_fixture_fini(&f);
}

static void
test_access(void)
{
    static const char *const closed[] = {"access.read=self", "access.write=self", NULL};
    set_up();
    api_fixture_create_topic(&f, "secret", 1, closed);

    /* Client 1 cannot join a group that reads a topic which is closed to it. */
    CU_ASSERT_EQUAL(send_join_to(0, "g", "secret"), API_RESPONDED);
    take_join(0);
    CU_ASSERT_EQUAL(send_join_to(0, "g", "secret"), API_PARKED);
    CU_ASSERT_EQUAL(send_join_to(1, "g", "t"), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(1)->error_code, BUS_ERR_GROUP_AUTHORIZATION_FAILED);

    /* A member that changes its subscription to the closed topic is removed. */
    CU_ASSERT_EQUAL(send_join_to(1, "mixed", "t"), API_RESPONDED);
    take_join(1);
    CU_ASSERT_EQUAL(send_join_to(1, "mixed", "t"), API_PARKED);
    advance(3000);
    CU_ASSERT_EQUAL(take_join(1)->error_code, 0);
    CU_ASSERT_EQUAL(describe(2, 5, "mixed")->members_count, 1);
    CU_ASSERT_EQUAL(send_join_to(1, "mixed", "secret"), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(1)->error_code, BUS_ERR_GROUP_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(describe(2, 5, "mixed")->members_count, 0);

    members[1].id[0] = '\0';
    CU_ASSERT_EQUAL(send_join_to(1, "own", "secret"), API_RESPONDED);
    CU_ASSERT_EQUAL(take_join(1)->error_code, BUS_ERR_GROUP_AUTHORIZATION_FAILED);

    CU_ASSERT_EQUAL(describe(1, 5, "g")->error_code, BUS_ERR_GROUP_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(describe(1, 5, "g")->members_count, 0);
    CU_ASSERT_EQUAL(describe(2, 5, "g")->error_code, 0);
    CU_ASSERT_EQUAL(list(1, 5, NULL, NULL)->groups_count, 1);
    CU_ASSERT_EQUAL(list(2, 5, NULL, NULL)->groups_count, 2);
    api_fixture_fini(&f);
}

static void
test_revoked_member(void)
{
    struct incremental_alter_configs_request_resource_config config = {"access.read", 0, "self"};
    struct incremental_alter_configs_request_resource resource = {2, "t", &config, 1};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};

    set_up();
    make_stable(2);
    CU_ASSERT_EQUAL(heartbeat(1), 0);

    api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL(heartbeat(1), BUS_ERR_REBALANCE_IN_PROGRESS);

    /* A member that ignores the rebalance cannot keep its session alive. */
    for (int i = 0; i < 3; i++) {
        struct offset_commit_request commit = {.group_id = "g",
            .member_id = members[1].id,
            .generation_id_or_member_epoch = members[1].generation};
        advance(4000);
        heartbeat(0);
        heartbeat(1);
        send_sync(1, 0);
        api_fixture_call(&f, 1, API_OFFSET_COMMIT, 8, &commit);
    }

    const struct describe_groups_response_group *group = describe(0, 5, "g");
    CU_ASSERT_EQUAL_FATAL(group->members_count, 1);
    CU_ASSERT_STRING_EQUAL(group->members[0].member_id, members[0].id);
    api_fixture_fini(&f);
}

/* ---- administration ------------------------------------------------------------------------- */

static void
test_describe(void)
{
    set_up();
    make_stable(2);

    for (int16_t version = 0; version <= 5; version++) {
        const struct describe_groups_response_group *group = describe(0, version, "g");
        CU_ASSERT_EQUAL(group->error_code, 0);
        CU_ASSERT_STRING_EQUAL(group->group_state, "Stable");
        CU_ASSERT_STRING_EQUAL(group->protocol_type, "consumer");
        CU_ASSERT_STRING_EQUAL(group->protocol_data, "range");
        CU_ASSERT_EQUAL_FATAL(group->members_count, 2);
        CU_ASSERT_STRING_EQUAL(group->members[0].member_id, members[0].id);
        CU_ASSERT_STRING_EQUAL(group->members[0].client_id, "test");
        CU_ASSERT_EQUAL(group->members[1].member_assignment.len, 3);
        CU_ASSERT_EQUAL(group->members[1].member_metadata.len, 13);
        CU_ASSERT_EQUAL(group->authorized_operations, version >= 3 ? 0xd48 : INT32_MIN);
    }

    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_PARKED);
    const struct describe_groups_response_group *group = describe(1, 5, "g");
    CU_ASSERT_STRING_EQUAL(group->group_state, "PreparingRebalance");
    CU_ASSERT_STRING_EQUAL(group->protocol_data, "");
    CU_ASSERT_EQUAL(group->members[1].member_metadata.len, 0);

    group = describe(1, 5, "nope");
    CU_ASSERT_EQUAL(group->error_code, 0);
    CU_ASSERT_STRING_EQUAL(group->group_state, "Dead");
    CU_ASSERT_STRING_EQUAL(describe(1, 5, "")->group_state, "Dead");
    api_fixture_fini(&f);
}

/** The description of a member stays valid if it leaves while the request has yielded. */
static void
test_describe_yields(void)
{
    set_up();
    make_stable(1);

    const char *names[] = {"g", "none"};
    struct describe_groups_request request = {.groups = names, .groups_count = 2};
    f.mono_step_ms = 20;
    CU_ASSERT_EQUAL_FATAL(api_fixture_send(&f, 1, API_DESCRIBE_GROUPS, 5, &request), API_PARKED);
    f.mono_step_ms = 0;

    struct leave_group_request leave = {.group_id = "g", .member_id = members[0].id};
    const struct leave_group_response *left = api_fixture_call(&f, 0, API_LEAVE_GROUP, 0, &leave);
    CU_ASSERT_EQUAL(left->error_code, 0);

    advance(0);
    const struct describe_groups_response *response = api_fixture_response(&f, 1);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL_FATAL(response->groups_count, 2);
    CU_ASSERT_EQUAL_FATAL(response->groups[0].members_count, 1);
    CU_ASSERT_STRING_EQUAL(response->groups[0].members[0].member_id, members[0].id);
    CU_ASSERT_STRING_EQUAL(response->groups[0].members[0].client_id, "test");
    CU_ASSERT_EQUAL(response->groups[0].members[0].member_metadata.len, 13);
    api_fixture_fini(&f);
}

static void
test_list(void)
{
    set_up();
    CU_ASSERT_EQUAL(list(0, 5, NULL, NULL)->groups_count, 0);

    make_stable(1);
    for (int16_t version = 0; version <= 5; version++) {
        const struct list_groups_response *response = list(0, version, NULL, NULL);
        CU_ASSERT_EQUAL(response->error_code, 0);
        CU_ASSERT_EQUAL_FATAL(response->groups_count, 1);
        CU_ASSERT_STRING_EQUAL(response->groups[0].group_id, "g");
        CU_ASSERT_STRING_EQUAL(response->groups[0].protocol_type, "consumer");
        CU_ASSERT_STRING_EQUAL(response->groups[0].group_state, version >= 4 ? "Stable" : "");
        CU_ASSERT_STRING_EQUAL(response->groups[0].group_type, version >= 5 ? "classic" : "");
    }

    CU_ASSERT_EQUAL(list(0, 4, "stable", NULL)->groups_count, 1);
    CU_ASSERT_EQUAL(list(0, 4, "Empty", NULL)->groups_count, 0);
    CU_ASSERT_EQUAL(list(0, 5, NULL, "Classic")->groups_count, 1);
    CU_ASSERT_EQUAL(list(0, 5, NULL, "consumer")->groups_count, 0);
    api_fixture_fini(&f);
}

static int16_t
delete_group(int client, const char *group)
{
    struct delete_groups_request request = {.groups_names = &group, .groups_names_count = 1};
    int sent = api_fixture_send(&f, client, API_DELETE_GROUPS, 2, &request);
    if (sent == API_PARKED)
        advance(0);

    const struct delete_groups_response *response = api_fixture_response(&f, client);
    CU_ASSERT_PTR_NOT_NULL_FATAL(response);
    CU_ASSERT_EQUAL_FATAL(response->results_count, 1);
    CU_ASSERT_STRING_EQUAL(response->results[0].group_id, group);
    return response->results[0].error_code;
}

/** Runs a rebalance in which each client, from the first, subscribes to its letter of `topics`. */
static void
rebalance(const char *topics)
{
    for (int client = 0; topics[client]; client++) {
        members[client].version = 3; /* joins without asking for an id first */
        CU_ASSERT_FATAL(send_join_to(client, "g", (char[]){topics[client], 0}) >= 0);
    }
    advance(7000); /* the initial delay */

    for (int client = 0; topics[client]; client++)
        CU_ASSERT_EQUAL_FATAL(take_join(client)->error_code, 0);
    CU_ASSERT_FATAL(send_sync(0, 1) >= 0);
    api_fixture_settle(&f, 0);
    expect_assignment(0, "zero");
}

static bool
remembers(const char *name)
{
    const struct topic_image *topic = image_find_topic(&f.broker.controller->image, name);
    return coordinator_first_added(f.broker.coordinator, "g", topic) != INT32_MAX;
}

static void
test_last_subscription(void)
{
    set_up();
    api_fixture_create_topic(&f, "u", 1, NULL);
    api_fixture_create_topic(&f, "v", 1, NULL);
    rebalance("tu");

    const struct leave_group_request leave = {.group_id = "g", .member_id = members[1].id};
    CU_ASSERT_FATAL(api_fixture_send(&f, 1, API_LEAVE_GROUP, 2, &leave) >= 0);
    api_fixture_settle(&f, 1);
    rebalance("t");
    CU_ASSERT(remembers("t") && remembers("u"));

    rebalance("v");
    CU_ASSERT(remembers("v") && !remembers("t") && !remembers("u"));

    /* The session of the first member ends, and a new one has another topic. */
    advance(60000);
    members[0].id[0] = '\0';
    rebalance("t");
    CU_ASSERT(remembers("t") && !remembers("v"));
    api_fixture_fini(&f);
}

static void
test_delete(void)
{
    set_up();
    CU_ASSERT_EQUAL(delete_group(0, "g"), BUS_ERR_GROUP_ID_NOT_FOUND);
    CU_ASSERT_EQUAL(delete_group(0, ""), BUS_ERR_GROUP_ID_NOT_FOUND);

    make_stable(1);
    CU_ASSERT_EQUAL(delete_group(0, "g"), BUS_ERR_NON_EMPTY_GROUP);

    struct leave_group_request leave = {.group_id = "g", .member_id = members[0].id};
    const struct leave_group_response *left = api_fixture_call(&f, 0, API_LEAVE_GROUP, 0, &leave);
    CU_ASSERT_EQUAL(left->error_code, 0);
    advance(0);
    CU_ASSERT_STRING_EQUAL(describe(0, 5, "g")->group_state, "Empty");

    api_fixture_restart(&f);
    CU_ASSERT_STRING_EQUAL(describe(0, 5, "g")->group_state, "Empty");

    CU_ASSERT_EQUAL(delete_group(0, "g"), 0);
    CU_ASSERT_STRING_EQUAL(describe(0, 5, "g")->group_state, "Dead");

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(delete_group(0, "g"), BUS_ERR_GROUP_ID_NOT_FOUND);
    CU_ASSERT_EQUAL(list(0, 5, NULL, NULL)->groups_count, 0);
    api_fixture_fini(&f);
}

/** Makes the group's offsets partition unreadable until bad_inode is cleared. */
static void
hide_offsets(const char *group)
{
    struct stat status;
    char path[200];
    snprintf(path, sizeof path, "%s/topics/" OFFSETS_TOPIC "-%d/00000000000000000000.log", f.dir,
        (int)state_log_partition_for(f.broker.state_log, group));
    CU_ASSERT_EQUAL_FATAL(stat(path, &status), 0);
    fixture_disk.bad_inode = status.st_ino;
}

static bool
has_problem(const char *check, const char *text)
{
    struct health_report report;
    struct arena arena;
    arena_init(&arena, 1 << 20);
    CU_ASSERT_EQUAL(health_check(f.broker.api, NULL, &arena, &report), 0);

    const struct health_problem *problem = health_find_problem(&report, check);
    bool is_found = problem && strstr(problem->message, text);
    arena_fini(&arena);
    return is_found;
}

/** A group that could not be read at startup recovers, whichever request comes first. */
static void
test_read_later(void)
{
    for (int first = 0; first < 2; first++) {
        set_up();
        f.broker.state_log->snapshot.broken = true; /* so LMDB has no copy */
        make_stable(1);
        hide_offsets("g");
        api_fixture_restart(&f);

        CU_ASSERT_EQUAL(delete_group(0, "g"), BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS);
        CU_ASSERT_TRUE(has_problem("storage_error", "cannot be read"));

        /* Kafka's Java consumer fails if SyncGroup returns COORDINATOR_LOAD_IN_PROGRESS. */
        CU_ASSERT_EQUAL(send_sync(0, 0), API_RESPONDED);
        const struct sync_group_response *synced = api_fixture_response(&f, 0);
        CU_ASSERT_EQUAL(synced->error_code, BUS_ERR_REBALANCE_IN_PROGRESS);

        fixture_disk.bad_inode = 0;
        advance(1000);
        CU_ASSERT_FALSE(has_problem("storage_error", "cannot be read"));
        if (first == 0)
            CU_ASSERT_EQUAL(heartbeat(0), 0);
        CU_ASSERT_EQUAL(delete_group(0, "g"), BUS_ERR_NON_EMPTY_GROUP);
        CU_ASSERT_EQUAL(heartbeat(0), 0);
        api_fixture_fini(&f);
    }
}

/* The coordinator completes this join while its handler runs, in a wake-up of the request. */
static void
test_postponed_join(void)
{
    set_up();
    /* An image without nodes has no metadata yet, so the request waits. */
    f.controller.image.node_count = 0;
    CU_ASSERT_EQUAL(send_join_to(0, "g", "t"), API_PARKED);

    f.controller.image.node_count = 1;
    wait_list_wake(&f.controller.apply_waiters);
    advance(0);

    CU_ASSERT_EQUAL(f.clients[0].response_count, 1);
    CU_ASSERT_EQUAL(take_join(0)->error_code, BUS_ERR_MEMBER_ID_REQUIRED);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"FindCoordinator returns this node in every version", test_find},
    {"two members get a generation and their assignments", test_generation},
    {"JoinGroup works in every version", test_versions},
    {"a member that disconnects stays until its session times out", test_disconnect},
    {"a client that disconnects with a pending member id does not delay the rebalance",
        test_disconnect_with_new_id},
    {"clock jumps and pauses of busd do not expire sessions", test_clock_jumps},
    {"members keep their generation across a restart", test_restart},
    {"rejects an assignment that is too large", test_too_large},
    {"a long name is truncated at a character boundary", test_long_name},
    {"a group id has at most 1024 bytes", test_group_id_limit},
    {"a static member rejoins under a new id, also across a restart", test_static},
    {"several members leave at once", test_leave},
    {"changed settings take effect immediately", test_settings},
    {"a client needs read access to the group's topics", test_access},
    {"admits an unreadable topic until another user joins", test_unreadable_topic},
    {"an internal topic does not close a group", test_internal_topic},
    {"a member that loses access to its topic leaves the group", test_revoked_member},
    {"describes a group", test_describe},
    {"a member can leave while groups are being described", test_describe_yields},
    {"lists groups by state and type", test_list},
    {"a group keeps the topics of a member that has left", test_last_subscription},
    {"deletes an empty group", test_delete},
    {"groups that were unreadable at startup recover", test_read_later},
    {"a join that has waited for the first metadata is answered once", test_postponed_join},
    {NULL, NULL},
};

void
register_api_groups(void)
{
    unit_register("api_groups", cases);
}
