/* SPDX-License-Identifier: Apache-2.0
 * Requests that list many partitions yield to other requests.
 */
#include "base/err.h"
#include "unit/fixture/api.h"

#include <stdlib.h>

enum { MANY = 6 };

static struct api_fixture f;

static void
set_up(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", MANY, NULL);
    api_fixture_create_topic(&f, "u", 1, NULL);
    /* Each reading of the clock uses up a time slice. */
    f.mono_step_ms = 20;
}

static void
tear_down(void)
{
    f.mono_step_ms = 0;
    api_fixture_fini(&f);
}

/* Returns how many time slices client 0's request takes, serving client 1 after each. */
static int
count_time_slices(int16_t key, int16_t version, const void *request)
{
    static const struct metadata_request other = {.topics_count = -1};
    int count = 0;
    int rc = api_fixture_send(&f, 0, key, version, request);
    CU_ASSERT(rc == API_PARKED || rc == API_RESPONDED);
    for (; f.clients[0].response_count == 0 && count < 100; count++) {
        api_fixture_call(&f, 1, API_METADATA, 9, &other);
        api_fixture_advance(&f, 0);
    }
    return count;
}

static void
test_list_offsets(void)
{
    set_up();
    struct list_offsets_request_topic_partition of_t[MANY], of_u = {.timestamp = -1};
    for (int i = 0; i < MANY; i++)
        of_t[i] = (struct list_offsets_request_topic_partition){
            .partition_index = i, .current_leader_epoch = -1, .timestamp = -1};
    struct list_offsets_request_topic topics[] = {
        {"t", of_t, MANY}, {"none", NULL, 0}, {"u", &of_u, 1}};
    struct list_offsets_request request = {.replica_id = -1, .topics = topics, .topics_count = 3};

    CU_ASSERT_EQUAL(count_time_slices(API_LIST_OFFSETS, 7, &request), MANY + 1);

    const struct list_offsets_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 3);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, MANY);
    for (int i = 0; i < MANY; i++) {
        CU_ASSERT_EQUAL(response->topics[0].partitions[i].partition_index, i);
        CU_ASSERT_EQUAL(response->topics[0].partitions[i].error_code, 0);
        CU_ASSERT_EQUAL(response->topics[0].partitions[i].offset, 0);
    }
    CU_ASSERT_EQUAL(response->topics[1].partitions_count, 0);
    CU_ASSERT_EQUAL(response->topics[2].partitions[0].error_code, 0);
    tear_down();
}

static void
test_epochs(void)
{
    set_up();
    struct offset_for_leader_epoch_request_topic_partition partitions[MANY];
    for (int i = 0; i < MANY; i++)
        partitions[i] = (struct offset_for_leader_epoch_request_topic_partition){
            .partition = i, .current_leader_epoch = -1};
    struct offset_for_leader_epoch_request_topic topic = {"t", partitions, MANY};
    struct offset_for_leader_epoch_request request = {
        .replica_id = -1, .topics = &topic, .topics_count = 1};

    CU_ASSERT_EQUAL(count_time_slices(API_OFFSET_FOR_LEADER_EPOCH, 4, &request), MANY);

    const struct offset_for_leader_epoch_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, MANY);
    CU_ASSERT_EQUAL(response->topics[0].partitions[MANY - 1].error_code, 0);
    tear_down();
}

static void
test_delete_records(void)
{
    set_up();
    struct delete_records_request_topic_partition partitions[MANY];
    for (int i = 0; i < MANY; i++)
        partitions[i] =
            (struct delete_records_request_topic_partition){.partition_index = i, .offset = -1};
    struct delete_records_request_topic topic = {"t", partitions, MANY};
    struct delete_records_request request = {.topics = &topic, .topics_count = 1};

    CU_ASSERT_EQUAL(count_time_slices(API_DELETE_RECORDS, 2, &request), MANY);

    const struct delete_records_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, MANY);
    CU_ASSERT_EQUAL(response->topics[0].partitions[MANY - 1].error_code, 0);
    CU_ASSERT_EQUAL(response->topics[0].partitions[MANY - 1].low_watermark, 0);
    tear_down();
}

/* Before it is stored, a commit opens each log to see whether the records are flushed. */
static void
test_commit(void)
{
    set_up();
    struct offset_commit_request_topic_partition partitions[MANY];
    for (int i = 0; i < MANY; i++)
        partitions[i] = (struct offset_commit_request_topic_partition){
            .partition_index = i, .committed_offset = i, .committed_leader_epoch = -1};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = partitions, .partitions_count = MANY};
    struct offset_commit_request request = {.group_id = "g",
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &topic,
        .topics_count = 1};

    CU_ASSERT(count_time_slices(API_OFFSET_COMMIT, 8, &request) >= MANY);

    const struct offset_commit_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, MANY);
    for (int i = 0; i < MANY; i++)
        CU_ASSERT_EQUAL(response->topics[0].partitions[i].error_code, 0);
    tear_down();
}

/* Opening the logs yields, and so does reading them. */
static void
test_fetch(void)
{
    set_up();
    struct fetch_request_topic_partition partitions[MANY];
    for (int i = 0; i < MANY; i++)
        partitions[i] = (struct fetch_request_topic_partition){.partition = i,
            .current_leader_epoch = -1,
            .last_fetched_epoch = -1,
            .partition_max_bytes = 1 << 20};
    struct fetch_request_topic topic = {.topic = "t", .partitions = partitions};
    struct fetch_request request = {.replica_id = -1,
        .max_bytes = 1 << 20,
        .session_epoch = -1,
        .topics = &topic,
        .topics_count = 1,
        .rack_id = ""};
    topic.partitions_count = MANY;

    CU_ASSERT_EQUAL(count_time_slices(API_FETCH, 11, &request), MANY - 1);

    const struct fetch_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(response->responses_count, 1);
    CU_ASSERT_EQUAL_FATAL(response->responses[0].partitions_count, MANY);
    CU_ASSERT_EQUAL(response->responses[0].partitions[MANY - 1].error_code, 0);
    CU_ASSERT_EQUAL(response->responses[0].partitions[MANY - 1].high_watermark, 0);
    tear_down();
}

/* The topic is deleted in the middle of the iteration. */
static void
test_topic_deleted(void)
{
    set_up();
    struct list_offsets_request_topic_partition partitions[MANY];
    for (int i = 0; i < MANY; i++)
        partitions[i] = (struct list_offsets_request_topic_partition){
            .partition_index = i, .current_leader_epoch = -1, .timestamp = -2};
    struct list_offsets_request_topic topic = {"t", partitions, MANY};
    struct list_offsets_request request = {.replica_id = -1, .topics = &topic, .topics_count = 1};

    CU_ASSERT_EQUAL_FATAL(api_fixture_send(&f, 0, API_LIST_OFFSETS, 7, &request), API_PARKED);
    struct metadata_record record = {
        .type = METADATA_TOPIC_DELETE, .id = api_fixture_topic_id(&f, "t")};
    CU_ASSERT_EQUAL_FATAL(controller_propose_and_wait(&f.controller, &record), 0);
    while (f.clients[0].response_count == 0)
        api_fixture_advance(&f, 0);

    const struct list_offsets_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, MANY);
    CU_ASSERT_EQUAL(response->topics[0].partitions[0].error_code, 0);
    CU_ASSERT_EQUAL(
        response->topics[0].partitions[MANY - 1].error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    tear_down();
}

/* A commit that has yielded is validated again. */
static void
test_commit_is_late(void)
{
    set_up();
    struct offset_commit_request_topic_partition partitions[MANY];
    for (int i = 0; i < MANY; i++)
        partitions[i] = (struct offset_commit_request_topic_partition){
            .partition_index = i, .committed_offset = i, .committed_leader_epoch = -1};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = partitions, .partitions_count = MANY};
    struct offset_commit_request request = {.group_id = "g",
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &topic,
        .topics_count = 1};

    CU_ASSERT_EQUAL_FATAL(api_fixture_send(&f, 0, API_OFFSET_COMMIT, 8, &request), API_PARKED);
    struct metadata_record record = {
        .type = METADATA_TOPIC_DELETE, .id = api_fixture_topic_id(&f, "t")};
    CU_ASSERT_EQUAL_FATAL(controller_propose_and_wait(&f.controller, &record), 0);
    while (f.clients[0].response_count == 0)
        api_fixture_advance(&f, 0);

    const struct offset_commit_response *response = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions_count, MANY);
    for (int i = 0; i < MANY; i++)
        CU_ASSERT_EQUAL(
            response->topics[0].partitions[i].error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    tear_down();
}

static struct list_offsets_request_topic_partition each[MANY];
static struct list_offsets_request_topic all_of_t = {"t", each, MANY};
static const struct list_offsets_request long_one = {
    .replica_id = -1, .topics = &all_of_t, .topics_count = 1};

/* Two requests share the time slice of a tick, instead of getting a full one each. */
static void
test_two_at_once(void)
{
    set_up();
    for (int i = 0; i < MANY; i++)
        each[i] = (struct list_offsets_request_topic_partition){
            .partition_index = i, .current_leader_epoch = -1, .timestamp = -1};

    CU_ASSERT_EQUAL_FATAL(api_fixture_send(&f, 0, API_LIST_OFFSETS, 7, &long_one), API_PARKED);
    CU_ASSERT_EQUAL_FATAL(api_fixture_send(&f, 1, API_LIST_OFFSETS, 7, &long_one), API_PARKED);

    int ticks = 0;
    for (; (f.clients[0].response_count == 0 || f.clients[1].response_count == 0) && ticks < 100;
         ticks++) {
        api_fixture_advance(&f, 0);
        CU_ASSERT(f.armed_ms == 0 || f.clients[0].response_count + f.clients[1].response_count > 0);
    }

    /* Each tick visited one partition of one request. */
    CU_ASSERT(ticks >= 2 * (MANY - 1));
    CU_ASSERT_PTR_NOT_NULL(api_fixture_response(&f, 0));
    CU_ASSERT_PTR_NOT_NULL(api_fixture_response(&f, 1));
    tear_down();
}

/* Memory that a request allocates in later time slices is charged too. */
static void
test_growth_is_charged(void)
{
    set_up();
    struct list_offsets_request_topic_partition one = {.timestamp = -1};
    struct list_offsets_request_topic topics[] = {{"u", &one, 1}, {"t", each, MANY}};
    struct list_offsets_request request = {.replica_id = -1, .topics = topics, .topics_count = 2};
    struct resource_limit *limits = &f.clients[0].limits;

    CU_ASSERT_EQUAL_FATAL(api_fixture_send(&f, 0, API_LIST_OFFSETS, 7, &request), API_PARKED);
    resource_limit_set(
        limits, RESOURCE_BYTES, limits->used[RESOURCE_BYTES], BROKER_CLIENT_MAX_BYTES);
    api_fixture_advance(&f, 0);

    CU_ASSERT_EQUAL(f.clients[0].response_count, 1);
    CU_ASSERT(f.clients[0].response.close);
    CU_ASSERT_EQUAL(limits->used[RESOURCE_BYTES], 0);
    tear_down();
}

static void
test_metadata_over_and_over(void)
{
    enum { TIMES = 20, PARTITIONS = 100 };
    struct metadata_request_topic topics[TIMES];
    for (int i = 0; i < TIMES; i++)
        topics[i] = (struct metadata_request_topic){.name = "t"};
    struct metadata_request request = {.topics = topics, .topics_count = TIMES / 2};

    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", PARTITIONS, NULL);
    const struct metadata_response *response = api_fixture_call(&f, 0, API_METADATA, 9, &request);
    CU_ASSERT_EQUAL(response->topics_count, TIMES / 2);

    request.topics_count = TIMES;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_METADATA, 9, &request), -BUS_ERR_INVALID_REQUEST);
    api_fixture_fini(&f);
}

static void
test_many_groups(void)
{
    set_up();

    const char *groups[MANY] = {"a", "b", "c", "d", "e", "f"};
    struct describe_groups_request describe = {.groups = groups, .groups_count = MANY};
    CU_ASSERT_EQUAL(count_time_slices(API_DESCRIBE_GROUPS, 5, &describe), MANY - 1);
    const struct describe_groups_response *described = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(described->groups_count, MANY);
    CU_ASSERT_STRING_EQUAL(described->groups[MANY - 1].group_id, "f");

    struct leave_group_request_member members[MANY];
    for (int i = 0; i < MANY; i++)
        members[i] = (struct leave_group_request_member){.member_id = "m"};
    struct leave_group_request leave = {.group_id = "g", .members = members, .members_count = MANY};
    CU_ASSERT_EQUAL(count_time_slices(API_LEAVE_GROUP, 4, &leave), MANY - 1);
    const struct leave_group_response *left = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL_FATAL(left->members_count, MANY);
    CU_ASSERT_EQUAL(left->members[MANY - 1].error_code, BUS_ERR_UNKNOWN_MEMBER_ID);
    tear_down();
}

/* All names are looked up without yielding, so their number is limited. */
static void
test_too_many_topics(void)
{
    enum { NAMES = 10005 }; /* one more than 10000 plus 2 per topic */
    struct metadata_request_topic *topics = calloc(NAMES, sizeof *topics);
    CU_ASSERT_PTR_NOT_NULL_FATAL(topics);
    for (int i = 0; i < NAMES; i++)
        topics[i].name = "none";
    struct metadata_request request = {.topics = topics, .topics_count = NAMES - 1};

    set_up();
    const struct metadata_response *response = api_fixture_call(&f, 0, API_METADATA, 9, &request);
    CU_ASSERT_EQUAL(response->topics_count, NAMES - 1);

    request.topics_count = NAMES;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_METADATA, 9, &request), -BUS_ERR_INVALID_REQUEST);
    tear_down();
    free(topics);
}

/* Decoding a request blocks the event loop, so the memory that it may use is limited. */
static void
test_more_names_than_fit(void)
{
    enum { NAMES = 60000 };
    static char name[601];
    memset(name, 'n', sizeof name - 1);
    const char **names = malloc(NAMES * sizeof *names);
    CU_ASSERT_PTR_NOT_NULL_FATAL(names);
    for (int i = 0; i < NAMES; i++)
        names[i] = name;

    api_fixture_init(&f);
    struct list_groups_request request = {.states_filter = names, .states_filter_count = NAMES};
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_LIST_GROUPS, 4, &request), -BUS_ERR_NO_MEMORY);

    request.states_filter_count = NAMES / 2;
    CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_LIST_GROUPS, 4, &request), API_RESPONDED);
    api_fixture_fini(&f);
    free(names);
}

static const struct unit_case cases[] = {
    {"ListOffsets yields between partitions", test_list_offsets},
    {"OffsetForLeaderEpoch yields between partitions", test_epochs},
    {"DeleteRecords yields between partitions", test_delete_records},
    {"OffsetCommit yields while opening partitions", test_commit},
    {"Fetch yields while opening partitions", test_fetch},
    {"a topic deleted during a request is missing from then on", test_topic_deleted},
    {"a commit that yielded is validated again before it is stored", test_commit_is_late},
    {"two long requests share one time slice", test_two_at_once},
    {"memory allocated after parking is charged", test_growth_is_charged},
    {"DescribeGroups and LeaveGroup yield", test_many_groups},
    {"Metadata rejects an excessive number of topics", test_too_many_topics},
    {"rejects a request that is too large to decode", test_more_names_than_fit},
    {"Metadata rejects a topic that is repeated excessively", test_metadata_over_and_over},
    {NULL, NULL},
};

void
register_api_partition_iter(void)
{
    unit_register("api_partition_iter", cases);
}
