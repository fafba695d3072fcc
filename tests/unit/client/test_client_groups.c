/* SPDX-License-Identifier: Apache-2.0
 * Tests for the admin calls on groups and committed offsets, with valid and invalid responses.
 */
#include "base/bytes.h"
#include "base/clock.h"
#include "base/programs.h"
#include "lib/fake_busd.h"
#include "protocol/wire.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <stdlib.h>
#include <string.h>

static struct fake_busd fake;
static struct bus *bus;

static void
set_up(fake_hook *hook)
{
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    fake.hook = hook;
    struct bus_config *config = bus_config_new();
    bus_config_set(config, "socket.path", fake.path);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    bus_config_free(&config);
}

static void
tear_down(void)
{
    bus_close(&bus);
    fake_busd_fini(&fake);
}

/* ---- members and their assignments ----------------------------------------------------------- */

/* The members' assignments in the next response. */
static struct bytes assignments[8];
static int32_t assignment_count;
static const char *protocol_type = "consumer";
static int loading; /* remaining responses that report loading */

static const char *consumer_group = ""; /* the name of the group that is not classic */

static bool
describe_consumer_group(const struct fake_request *request)
{
    const struct consumer_group_describe_request *body = request->message;
    struct consumer_group_describe_response_group_member_assignment_topic topics[] = {
        {.topic_name = "u", .partitions = (int32_t[]){7, 3}, .partitions_count = 2},
        {.topic_name = "t", .partitions = (int32_t[]){1}, .partitions_count = 1}};
    struct consumer_group_describe_response_group_member_assignment assignment = {topics, 2};
    struct consumer_group_describe_response_group_member members[] = {
        {.member_id = "m0", .member_epoch = 4, .member_type = 0},
        {.member_id = "m1", .member_epoch = 5, .member_type = 1, .assignment = &assignment}};

    CU_ASSERT_EQUAL(body->group_ids_count, 1);
    struct consumer_group_describe_response_group item = {.group_id = body->group_ids[0],
        .group_state = "Reconciling",
        .group_epoch = 5,
        .assignor_name = "uniform",
        .members = members,
        .members_count = 2};
    if (strcmp(item.group_id, consumer_group) != 0)
        item.error_code = BUS_ERR_GROUP_ID_NOT_FOUND;

    struct consumer_group_describe_response response = {.groups = &item, .groups_count = 1};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static bool
handle_groups(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key == API_LIST_GROUPS) {
        struct list_groups_response_group items[] = {{.group_id = "b"}, {.group_id = "a"}};
        struct list_groups_response response = {.groups = items, .groups_count = 2};
        if (loading > 0 && loading--)
            response.error_code = BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
        fake_respond(request, &response, NULL, 0);
        return true;
    }

    if (request->api->key == API_CONSUMER_GROUP_DESCRIBE)
        return describe_consumer_group(request);
    if (request->api->key != API_DESCRIBE_GROUPS)
        return false;

    const struct describe_groups_request *body = request->message;
    struct describe_groups_response_group_member members[8];
    struct describe_groups_response_group items[4];
    for (int32_t i = 0; i < assignment_count; i++)
        members[i] = (struct describe_groups_response_group_member){.member_id = i ? "m1" : "m0",
            .client_id = "c",
            .client_host = "h",
            .member_metadata = {(const uint8_t *)"", 0},
            .member_assignment = assignments[i]};

    for (int32_t i = 0; i < body->groups_count; i++)
        items[i] = (struct describe_groups_response_group){.group_id = body->groups[i],
            .error_code = strcmp(body->groups[i], consumer_group) ? 0 : BUS_ERR_GROUP_ID_NOT_FOUND,
            .group_state = "Stable",
            .protocol_type = protocol_type,
            .protocol_data = "range",
            .members = members,
            .members_count = assignment_count};

    struct describe_groups_response response = {
        .groups = items, .groups_count = body->groups_count};
    if (loading > 0 && loading--)
        items[0].error_code = BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
    fake_respond(request, &response, NULL, 0);
    return true;
}

static void
set_assignment(int32_t index, const void *bytes, size_t size)
{
    assignments[index] = (struct bytes){bytes, (int32_t)size};
    assignment_count = index + 1;
}

static int32_t
partitions_of(struct bus_groups *groups, size_t member)
{
    struct bus_member_state state = {.partitions = -99};
    CU_ASSERT_EQUAL(bus_groups_member(groups, 0, member, &state), 0);
    return state.partitions;
}

/* Topic "u" with partitions 7 and 3, and "t" with partition 1; deliberately unsorted. */
static const uint8_t good_assignment[] = {0, 1, 0, 0, 0, 2, 0, 1, 'u', 0, 0, 0, 2, 0, 0, 0, 7, 0, 0,
    0, 3, 0, 1, 't', 0, 0, 0, 1, 0, 0, 0, 1, 255, 255, 255, 255};

static void
test_members(void)
{
    set_up(handle_groups);
    set_assignment(0, good_assignment, sizeof good_assignment);
    set_assignment(1, "", 0);

    struct bus_groups *groups;
    CU_ASSERT_EQUAL_FATAL(bus_groups_fetch(bus, NULL, &groups), 0);
    CU_ASSERT_EQUAL(bus_groups_count(groups), 2);

    struct bus_group_state state;
    CU_ASSERT_EQUAL_FATAL(bus_groups_get(groups, 0, &state), 0);
    CU_ASSERT_STRING_EQUAL(state.group, "a");
    CU_ASSERT_STRING_EQUAL(state.protocol, "range");
    CU_ASSERT_EQUAL(state.members, 2);
    CU_ASSERT_EQUAL(partitions_of(groups, 0), 3);
    CU_ASSERT_EQUAL(partitions_of(groups, 1), 0);

    struct bus_topic_partition assigned;
    CU_ASSERT_EQUAL(bus_groups_assigned(groups, 0, 0, 1, &assigned), 0);
    CU_ASSERT_STRING_EQUAL(assigned.topic, "u");
    CU_ASSERT_EQUAL(assigned.partition, 3);
    CU_ASSERT_EQUAL(bus_groups_owner(groups, 0, "u", 7), 0);
    CU_ASSERT_EQUAL(bus_groups_owner(groups, 0, "u", 5), -1);
    CU_ASSERT_EQUAL(bus_groups_owner(groups, 9, "u", 7), -1);

    CU_ASSERT_EQUAL(bus_groups_get(groups, 2, &state), -BUS_ERR_INVALID_ARGUMENT);
    struct bus_member_state member;
    CU_ASSERT_EQUAL(bus_groups_member(groups, 0, 2, &member), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_groups_member(groups, 2, 0, &member), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_groups_assigned(groups, 0, 0, 3, &assigned), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_groups_assigned(groups, 0, 7, 0, &assigned), -BUS_ERR_INVALID_ARGUMENT);

    bus_groups_free(&groups);
    tear_down();
}

static void
test_both_types(void)
{
    set_up(handle_groups);
    set_assignment(0, good_assignment, sizeof good_assignment);
    consumer_group = "b";
    struct bus_groups *groups;
    struct bus_group_state state;
    struct bus_member_state member;

    CU_ASSERT_EQUAL_FATAL(bus_groups_fetch(bus, NULL, &groups), 0);
    CU_ASSERT_EQUAL_FATAL(bus_groups_get(groups, 0, &state), 0);
    CU_ASSERT(strcmp(state.type, "classic") == 0 && state.epoch == -1 && state.members == 1);

    CU_ASSERT_EQUAL_FATAL(bus_groups_get(groups, 1, &state), 0);
    CU_ASSERT(strcmp(state.type, "consumer") == 0 && state.epoch == 5 && state.error == 0);
    CU_ASSERT(strcmp(state.state, "Reconciling") == 0 && strcmp(state.protocol, "uniform") == 0);
    CU_ASSERT_EQUAL_FATAL(bus_groups_member(groups, 1, 0, &member), 0);
    CU_ASSERT(strcmp(member.type, "classic") == 0 && member.epoch == 4 && member.partitions == 0);
    CU_ASSERT_EQUAL_FATAL(bus_groups_member(groups, 1, 1, &member), 0);
    CU_ASSERT(strcmp(member.type, "consumer") == 0 && member.epoch == 5 && member.partitions == 3);
    CU_ASSERT_EQUAL(bus_groups_owner(groups, 1, "t", 1), 1);
    CU_ASSERT_EQUAL(bus_groups_owner(groups, 1, "u", 7), 1);

    bus_groups_free(&groups);
    consumer_group = "";
    tear_down();
}

/* A malformed assignment from the leader is reported as unreadable, with no other effect. */
static void
test_bad_assignments(void)
{
    static const uint8_t huge_count[] = {0, 0, 0x7f, 0xff, 0xff, 0xff};
    static const uint8_t negative_count[] = {0, 0, 0x80, 0, 0, 0, 255, 255, 255, 255};
    static const uint8_t many_partitions[] = {
        0, 0, 0, 0, 0, 1, 0, 1, 't', 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 1};
    static const uint8_t negative_version[] = {0xff, 0xff, 0, 0, 0, 0, 255, 255, 255, 255};
    static const uint8_t nul_in_name[] = {
        0, 0, 0, 0, 0, 1, 0, 2, 't', 0, 0, 0, 0, 0, 255, 255, 255, 255};

    set_up(handle_groups);
    set_assignment(0, huge_count, sizeof huge_count);
    set_assignment(1, negative_count, sizeof negative_count);
    set_assignment(2, many_partitions, sizeof many_partitions);
    set_assignment(3, negative_version, sizeof negative_version);
    set_assignment(4, nul_in_name, sizeof nul_in_name);
    set_assignment(5, "\0", 1);

    struct bus_groups *groups;
    CU_ASSERT_EQUAL_FATAL(bus_groups_fetch(bus, "a", &groups), 0);
    for (size_t i = 0; i < 6; i++)
        CU_ASSERT_EQUAL(partitions_of(groups, i), -1);
    struct bus_topic_partition assigned;
    CU_ASSERT_EQUAL(bus_groups_assigned(groups, 0, 0, 0, &assigned), -BUS_ERR_INVALID_ARGUMENT);
    CU_ASSERT_EQUAL(bus_groups_owner(groups, 0, "t", 1), -1);
    bus_groups_free(&groups);

    /* Every truncation of a valid assignment is unreadable. */
    for (size_t length = 1; length < sizeof good_assignment; length++) {
        set_assignment(0, good_assignment, length);
        CU_ASSERT_EQUAL_FATAL(bus_groups_fetch(bus, "a", &groups), 0);
        CU_ASSERT_EQUAL(partitions_of(groups, 0), -1);
        bus_groups_free(&groups);
    }

    /* Only the protocol type "consumer" has a known format. */
    protocol_type = "connect";
    set_assignment(0, good_assignment, sizeof good_assignment);
    CU_ASSERT_EQUAL_FATAL(bus_groups_fetch(bus, "a", &groups), 0);
    CU_ASSERT_EQUAL(partitions_of(groups, 0), -1);
    bus_groups_free(&groups);
    protocol_type = "consumer";
    tear_down();
}

/* Requests are retried while a newly started busd is loading. */
static void
test_loading(void)
{
    set_up(handle_groups);
    set_assignment(0, good_assignment, sizeof good_assignment);
    struct bus_groups *groups;

    loading = 3;
    CU_ASSERT_EQUAL_FATAL(bus_groups_fetch(bus, NULL, &groups), 0);
    CU_ASSERT_EQUAL(loading, 0);
    bus_groups_free(&groups);

    loading = 2;
    CU_ASSERT_EQUAL_FATAL(bus_groups_fetch(bus, "a", &groups), 0);
    CU_ASSERT_EQUAL(loading, 0);
    bus_groups_free(&groups);
    tear_down();
}

/* ---- invalid responses ----------------------------------------------------------------------- */

enum fault { FAULT_NOTHING, FAULT_OTHER, FAULT_ERROR, FAULT_MANY, FAULT_COUNT };

static enum fault fault;
static int16_t fault_code;

/* Returns the number of results in the response to a request for one. */
static int32_t
result_count(void)
{
    if (fault == FAULT_NOTHING)
        return 0;
    return fault == FAULT_MANY ? 3 : 1;
}

static bool
faulty_describe(const struct fake_request *request)
{
    struct describe_groups_response_group items[3];
    for (int i = 0; i < 3; i++)
        items[i] =
            (struct describe_groups_response_group){.group_id = fault == FAULT_OTHER ? "x" : "a",
                .group_state = "Stable",
                .protocol_type = "",
                .protocol_data = "",
                .error_code = fault == FAULT_ERROR ? fault_code : 0};
    struct describe_groups_response response = {.groups = items, .groups_count = result_count()};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static bool
faulty_fetch(const struct fake_request *request)
{
    struct offset_fetch_response_group_topic_partition item = {
        .partition_index = -5, .committed_offset = INT64_MAX, .metadata = NULL};
    struct offset_fetch_response_group_topic topic = {
        .name = "t", .partitions = &item, .partitions_count = 1};
    struct offset_fetch_response_group group = {.group_id = fault == FAULT_OTHER ? "x" : "a",
        .topics = &topic,
        .topics_count = 1,
        .error_code = fault == FAULT_ERROR ? fault_code : 0};
    struct offset_fetch_response response = {
        .groups = &group, .groups_count = fault == FAULT_NOTHING ? 0 : 1};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static bool
faulty_list_offsets(const struct fake_request *request)
{
    const struct list_offsets_request *body = request->message;
    struct list_offsets_response_topic_partition items[3];
    for (int i = 0; i < 3; i++)
        items[i] = (struct list_offsets_response_topic_partition){
            .partition_index =
                fault == FAULT_OTHER ? 1 : body->topics[0].partitions[0].partition_index,
            .offset = INT64_MAX,
            .timestamp = -1,
            .leader_epoch = -1,
            .error_code = fault == FAULT_ERROR ? fault_code : 0};
    struct list_offsets_response_topic topic = {
        .name = "t", .partitions = items, .partitions_count = fault == FAULT_MANY ? 3 : 1};
    struct list_offsets_response response = {
        .topics = &topic, .topics_count = fault == FAULT_NOTHING ? 0 : 1};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static bool
faulty_commit(const struct fake_request *request)
{
    struct offset_commit_response_topic_partition item = {
        .partition_index = fault == FAULT_OTHER ? 8 : 0,
        .error_code = fault == FAULT_ERROR ? fault_code : 0};
    struct offset_commit_response_topic topics[3];
    for (int i = 0; i < 3; i++)
        topics[i] = (struct offset_commit_response_topic){
            .name = "t", .partitions = &item, .partitions_count = 1};
    struct offset_commit_response response = {.topics = topics, .topics_count = result_count()};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static bool
faulty_offset_delete(const struct fake_request *request)
{
    struct offset_delete_response_topic_partition item = {
        .partition_index = fault == FAULT_OTHER ? 8 : 0};
    struct offset_delete_response_topic topics[3];
    for (int i = 0; i < 3; i++)
        topics[i] = (struct offset_delete_response_topic){
            .name = "t", .partitions = &item, .partitions_count = 1};
    struct offset_delete_response response = {.error_code = fault == FAULT_ERROR ? fault_code : 0,
        .topics = topics,
        .topics_count = result_count()};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static bool
faulty_group_delete(const struct fake_request *request)
{
    struct delete_groups_response_result items[3];
    for (int i = 0; i < 3; i++)
        items[i] = (struct delete_groups_response_result){
            .group_id = "a", .error_code = fault == FAULT_ERROR ? fault_code : 0};

    /* With FAULT_OTHER, this response has too many results instead of another name. */
    struct delete_groups_response response = {
        .results = items, .results_count = fault == FAULT_OTHER ? 3 : result_count()};
    fake_respond(request, &response, NULL, 0);
    return true;
}

/* Responds to the requests that follow GROUP_ID_NOT_FOUND. There is no share group either. */
static bool
deny_share_group(const struct fake_request *request)
{
    enum { ERROR = BUS_ERR_GROUP_ID_NOT_FOUND };
    struct share_group_describe_response_group group = {.group_id = "a", .error_code = ERROR};
    struct describe_share_group_offsets_response_group offsets = {
        .group_id = "a", .error_code = ERROR};
    struct share_group_describe_response described = {.groups = &group, .groups_count = 1};
    struct describe_share_group_offsets_response listed = {.groups = &offsets, .groups_count = 1};
    struct alter_share_group_offsets_response altered = {.error_code = ERROR};
    struct delete_share_group_offsets_response deleted = {.error_code = ERROR};

    switch (request->api->key) {
    case API_SHARE_GROUP_DESCRIBE:
        fake_respond(request, &described, NULL, 0);
        return true;
    case API_DESCRIBE_SHARE_GROUP_OFFSETS:
        fake_respond(request, &listed, NULL, 0);
        return true;
    case API_ALTER_SHARE_GROUP_OFFSETS:
        fake_respond(request, &altered, NULL, 0);
        return true;
    case API_DELETE_SHARE_GROUP_OFFSETS:
        fake_respond(request, &deleted, NULL, 0);
        return true;
    default:
        return false;
    }
}

static bool
faulty_busd(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    switch (request->api->key) {
    case API_DESCRIBE_GROUPS:
        return faulty_describe(request);
    case API_CONSUMER_GROUP_DESCRIBE:
        return describe_consumer_group(request);
    case API_OFFSET_FETCH:
        return faulty_fetch(request);
    case API_LIST_OFFSETS:
        return faulty_list_offsets(request);
    case API_OFFSET_COMMIT:
        return faulty_commit(request);
    case API_OFFSET_DELETE:
        return faulty_offset_delete(request);
    case API_DELETE_GROUPS:
        return faulty_group_delete(request);
    default:
        return deny_share_group(request);
    }
}

static void
test_mismatched_responses(void)
{
    set_up(faulty_busd);
    const char *name = "a";
    for (fault = FAULT_NOTHING; fault <= FAULT_OTHER; fault++) {
        struct bus_groups *groups;
        struct bus_commits *commits;
        struct bus_commit_change change = {.topic = "t"};
        struct bus_offset_query query = {.topic = "t"};

        CU_ASSERT_EQUAL(bus_groups_fetch(bus, "a", &groups), -BUS_ERR_UNKNOWN_SERVER_ERROR);
        CU_ASSERT_PTR_NULL(groups);
        CU_ASSERT_EQUAL(bus_commits_fetch(bus, &name, 1, &commits), -BUS_ERR_UNKNOWN_SERVER_ERROR);
        CU_ASSERT_PTR_NULL(commits);
        CU_ASSERT_EQUAL(bus_commits_set(bus, "a", &change, 1), -BUS_ERR_UNKNOWN_SERVER_ERROR);
        CU_ASSERT_EQUAL(bus_commits_delete(bus, "a", &change, 1), -BUS_ERR_UNKNOWN_SERVER_ERROR);
        CU_ASSERT_EQUAL(bus_offsets_find(bus, &query, 1), -BUS_ERR_UNKNOWN_SERVER_ERROR);
        CU_ASSERT_EQUAL(bus_group_delete(bus, "a"), -BUS_ERR_UNKNOWN_SERVER_ERROR);
        CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "has no result for"));
    }
    tear_down();
}

static void
test_missing_commit(void)
{
    set_up(faulty_busd);
    fault = FAULT_NOTHING;
    struct bus_consumer *consumer;
    struct bus_config *config = bus_config_new();
    CU_ASSERT_EQUAL(bus_config_set(config, "group.id", "a"), 0);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, config, &consumer), 0);
    bus_config_free(&config);

    int64_t offset;
    CU_ASSERT_EQUAL(bus_committed(consumer, "t", 0, &offset), -BUS_ERR_UNKNOWN_SERVER_ERROR);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "does not match the request"));

    bus_consumer_close(&consumer, 0);
    tear_down();
}

static bool
omit_topic(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key == API_CREATE_TOPICS)
        fake_respond(request, &(struct create_topics_response){0}, NULL, 0);
    else if (request->api->key == API_CREATE_PARTITIONS)
        fake_respond(request, &(struct create_partitions_response){0}, NULL, 0);
    else if (request->api->key == API_DELETE_TOPICS)
        fake_respond(request, &(struct delete_topics_response){0}, NULL, 0);
    else
        return false;
    return true;
}

static void
test_missing_topic(void)
{
    set_up(omit_topic);
    CU_ASSERT_EQUAL(bus_topic_create(bus, "u", NULL), -BUS_ERR_UNKNOWN_SERVER_ERROR);
    CU_ASSERT_EQUAL(bus_topic_add_partitions(bus, "t", 2), -BUS_ERR_UNKNOWN_SERVER_ERROR);
    CU_ASSERT_EQUAL(bus_topic_delete(bus, "t"), -BUS_ERR_UNKNOWN_SERVER_ERROR);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "has no result for the topic"));
    tear_down();
}

/* More results than requested, and nonsensical numbers. */
static void
test_extra_results(void)
{
    set_up(faulty_busd);
    fault = FAULT_MANY;
    const char *name = "a";
    struct bus_commits *commits;
    struct bus_groups *groups;
    struct bus_commit_change change = {.topic = "t"};
    struct bus_offset_query query = {.topic = "t"};

    CU_ASSERT_EQUAL(bus_commits_set(bus, "a", &change, 1), -BUS_ERR_UNKNOWN_SERVER_ERROR);
    CU_ASSERT_EQUAL(bus_commits_delete(bus, "a", &change, 1), -BUS_ERR_UNKNOWN_SERVER_ERROR);
    CU_ASSERT_EQUAL(bus_offsets_find(bus, &query, 1), -BUS_ERR_UNKNOWN_SERVER_ERROR);
    CU_ASSERT_EQUAL(bus_group_delete(bus, "a"), -BUS_ERR_UNKNOWN_SERVER_ERROR);

    CU_ASSERT_EQUAL_FATAL(bus_groups_fetch(bus, "a", &groups), 0);
    CU_ASSERT_EQUAL(bus_groups_count(groups), 1);
    bus_groups_free(&groups);

    /* ListOffsets now echoes the requested partition, the -5 that OffsetFetch returned. */
    fault = FAULT_COUNT;
    CU_ASSERT_EQUAL_FATAL(bus_commits_fetch(bus, &name, 1, &commits), 0);
    struct bus_commit_state state;
    CU_ASSERT_EQUAL_FATAL(bus_commits_get(commits, 0, &state), 0);
    CU_ASSERT_EQUAL(state.partition, -5);
    CU_ASSERT_EQUAL(state.lag, 0);
    CU_ASSERT_STRING_EQUAL(state.metadata, "");
    CU_ASSERT_EQUAL(bus_commits_get(commits, 1, &state), -BUS_ERR_INVALID_ARGUMENT);
    bus_commits_free(&commits);
    tear_down();
}

static void
expect_rejected(int16_t code, int expected, const char *text)
{
    const char *name = "a";
    struct bus_groups *groups;
    struct bus_commits *commits;
    struct bus_commit_change change = {.topic = "t"};
    fault = FAULT_ERROR;
    fault_code = code;

    CU_ASSERT_EQUAL(bus_groups_fetch(bus, "a", &groups), -expected);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), text));

    CU_ASSERT_EQUAL(bus_commits_fetch(bus, &name, 1, &commits), -expected);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), text));
    CU_ASSERT_PTR_NOT_NULL_FATAL(commits);
    struct bus_commit_state state;
    CU_ASSERT_EQUAL(bus_commits_count(commits), 1);
    CU_ASSERT_EQUAL(bus_commits_get(commits, 0, &state), 0);
    CU_ASSERT_STRING_EQUAL(state.group, "a");
    CU_ASSERT_STRING_EQUAL(state.topic, "");
    CU_ASSERT_EQUAL(state.error, -expected);
    bus_commits_free(&commits);

    CU_ASSERT_EQUAL(bus_commits_set(bus, "a", &change, 1), -expected);
    CU_ASSERT_EQUAL(change.error, -expected);
    CU_ASSERT_EQUAL(bus_commits_delete(bus, "a", &change, 1), -expected);
    CU_ASSERT_EQUAL(change.error, -expected);
    CU_ASSERT_EQUAL(bus_group_delete(bus, "a"), -expected);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), text));
}

static void
test_rejected(void)
{
    set_up(faulty_busd);

    expect_rejected(BUS_ERR_GROUP_ID_NOT_FOUND, BUS_ERR_GROUP_ID_NOT_FOUND,
        "group a does not exist: see " BUSCTL " group list");
    expect_rejected(
        BUS_ERR_NON_EMPTY_GROUP, BUS_ERR_NON_EMPTY_GROUP, "group a has members: stop them");
    expect_rejected(BUS_ERR_INVALID_GROUP_ID, BUS_ERR_INVALID_GROUP_ID, "invalid group name 'a'");
    expect_rejected(
        BUS_ERR_GROUP_AUTHORIZATION_FAILED, BUS_ERR_GROUP_AUTHORIZATION_FAILED, "access.read");
    expect_rejected(-1, BUS_ERR_UNKNOWN_SERVER_ERROR, "group a");

    /* Undefined error codes. */
    expect_rejected(-77, BUS_ERR_UNKNOWN_SERVER_ERROR, "group a");
    expect_rejected(999, 999, "group a");

    /* A non-member's commit gets UNKNOWN_MEMBER_ID if the group has members. */
    struct bus_commit_change change = {.topic = "t"};
    fault_code = BUS_ERR_UNKNOWN_MEMBER_ID;
    CU_ASSERT_EQUAL(bus_commits_set(bus, "a", &change, 1), -BUS_ERR_NON_EMPTY_GROUP);
    CU_ASSERT_EQUAL(change.error, -BUS_ERR_NON_EMPTY_GROUP);

    struct bus_offset_query query = {.topic = "t"};
    fault_code = BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION;
    CU_ASSERT_EQUAL(bus_offsets_find(bus, &query, 1), 0);
    CU_ASSERT_EQUAL(query.error, -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(query.offset, -1);
    CU_ASSERT_EQUAL(bus_commits_set(bus, "a", &change, 1), -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_PTR_NOT_NULL(strstr(bus_error(), "topic t does not exist or has no partition 0"));
    tear_down();
}

/* ---- many partitions ------------------------------------------------------------------------ */

static int rounds, named;

/* Returns offset 1000 * partition + timestamp. Fails the test if a request repeats a partition. */
static bool
handle_list_offsets(struct fake_busd *busd, const struct fake_request *request)
{
    (void)busd;
    if (request->api->key != API_LIST_OFFSETS)
        return false;

    const struct list_offsets_request *body = request->message;
    struct list_offsets_response_topic topics[3] = {0};
    static struct list_offsets_response_topic_partition items[2000];
    int32_t used = 0;
    rounds++;
    CU_ASSERT_FATAL(body->topics_count <= 3);

    for (int32_t i = 0; i < body->topics_count; i++) {
        topics[i] = (struct list_offsets_response_topic){.name = body->topics[i].name,
            .partitions = &items[used],
            .partitions_count = body->topics[i].partitions_count};
        for (int32_t j = 0, last = -1; j < body->topics[i].partitions_count; j++) {
            const struct list_offsets_request_topic_partition *one = &body->topics[i].partitions[j];
            CU_ASSERT(one->partition_index > last);
            last = one->partition_index;
            items[used++] = (struct list_offsets_response_topic_partition){
                .partition_index = one->partition_index,
                .offset = 1000 * one->partition_index + one->timestamp};
        }
    }

    named += used;
    struct list_offsets_response response = {.topics = topics, .topics_count = body->topics_count};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static void
test_many_partitions(void)
{
    enum { EACH = 700, COUNT = 3 * EACH };
    static struct bus_offset_query queries[COUNT];
    set_up(handle_list_offsets);
    rounds = named = 0;

    /* Alternating topics and descending partitions, with two timestamps for each partition. */
    for (int32_t i = 0; i < COUNT; i++)
        queries[i] = (struct bus_offset_query){.topic = i % 2 ? "t" : "u",
            .partition = (COUNT - i) / 4,
            .timestamp_ms = i % 4 < 2 ? 100 : 200};

    CU_ASSERT_EQUAL_FATAL(bus_offsets_find(bus, queries, COUNT), 0);
    CU_ASSERT_EQUAL(named, COUNT);
    CU_ASSERT(rounds < 12);
    for (int32_t i = 0; i < COUNT; i++) {
        int64_t expected = 1000 * queries[i].partition + queries[i].timestamp_ms;
        CU_ASSERT_EQUAL(queries[i].offset, expected);
    }

    CU_ASSERT_EQUAL(bus_offsets_find(bus, NULL, 0), 0);
    queries[0].timestamp_ms = -4;
    CU_ASSERT_EQUAL(bus_offsets_find(bus, queries, 1), -BUS_ERR_INVALID_ARGUMENT);

    int64_t offset;
    CU_ASSERT_EQUAL(bus_offset_find(bus, "t", 1, BUS_OFFSET_MAX_TIMESTAMP, &offset, NULL), 0);
    CU_ASSERT_EQUAL(offset, 1000 + BUS_OFFSET_MAX_TIMESTAMP);
    CU_ASSERT_EQUAL(bus_offset_find(bus, "t", 1, -4, &offset, NULL), -BUS_ERR_INVALID_ARGUMENT);
    tear_down();
}

static const struct unit_case cases[] = {
    {"lists groups, members and assignments", test_members},
    {"classic and consumer groups have the same form", test_both_types},
    {"malformed assignments are reported as unreadable", test_bad_assignments},
    {"retries while busd is loading", test_loading},
    {"rejects responses that do not match the request", test_mismatched_responses},
    {"a consumer rejects a response without its group", test_missing_commit},
    {"rejects a response without the topic", test_missing_topic},
    {"handles responses with extra results", test_extra_results},
    {"errors name the group and give a hint", test_rejected},
    {"lists offsets of many partitions, naming each once per request", test_many_partitions},
    {NULL, NULL},
};

void
register_client_groups(void)
{
    unit_register("client_groups", cases);
}
