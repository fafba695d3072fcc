/* SPDX-License-Identifier: Apache-2.0
 * Metadata, CreateTopics, DeleteTopics, CreatePartitions.
 */
#include "base/err.h"
#include "coordinator/txn/orphans.h"
#include "unit/fixture/api.h"

#include <string.h>

static struct api_fixture f;
static const int16_t metadata_versions[] = {0, 1, 4, 8, 9, 10, 12};
static const struct uuid no_id;

/* ---- Metadata ------------------------------------------------------------------------------- */

static const struct metadata_response *
metadata_all(int client, int16_t version)
{
    struct metadata_request request = {.topics_count = version == 0 ? 0 : -1};
    return api_fixture_call(&f, client, API_METADATA, version, &request);
}

static const struct metadata_response_topic *
metadata_one(int client, int16_t version, const char *name, struct uuid id, bool create)
{
    struct metadata_request_topic topic = {.name = name, .topic_id = id};
    struct metadata_request request = {.topics = &topic,
        .topics_count = 1,
        .allow_auto_topic_creation = create,
        .include_topic_authorized_operations = true};
    const struct metadata_response *response =
        api_fixture_call(&f, client, API_METADATA, version, &request);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
    return &response->topics[0];
}

static void
test_metadata_all(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "b", 2, NULL);
    api_fixture_create_topic(&f, "a", 1, NULL);

    for (size_t i = 0; i < sizeof metadata_versions / sizeof metadata_versions[0]; i++) {
        int16_t version = metadata_versions[i];
        const struct metadata_response *response = metadata_all(0, version);
        CU_ASSERT_EQUAL_FATAL(response->topics_count, 2);
        CU_ASSERT_STRING_EQUAL(response->topics[0].name, "a");
        CU_ASSERT_STRING_EQUAL(response->topics[1].name, "b");
        CU_ASSERT_EQUAL_FATAL(response->topics[1].partitions_count, 2);

        const struct metadata_response_topic_partition *p = &response->topics[1].partitions[1];
        CU_ASSERT_EQUAL(p->partition_index, 1);
        CU_ASSERT_EQUAL(p->leader_id, API_FIXTURE_NODE);
        CU_ASSERT_EQUAL(p->leader_epoch, version >= 7 ? 0 : -1);
        CU_ASSERT_EQUAL_FATAL(p->replica_nodes_count, 1);
        CU_ASSERT_EQUAL(p->replica_nodes[0], API_FIXTURE_NODE);
        CU_ASSERT_EQUAL(p->isr_nodes_count, 1);

        CU_ASSERT_EQUAL_FATAL(response->brokers_count, 1);
        CU_ASSERT_EQUAL(response->brokers[0].node_id, API_FIXTURE_NODE);
        CU_ASSERT_EQUAL(response->brokers[0].port, 9092);
        CU_ASSERT_EQUAL(response->controller_id, version >= 1 ? API_FIXTURE_NODE : -1);
        struct uuid id = version >= 10 ? api_fixture_topic_id(&f, "b") : no_id;
        CU_ASSERT_EQUAL(memcmp(&response->topics[1].topic_id, &id, sizeof id), 0);
    }
    api_fixture_fini(&f);
}

static void
test_metadata_none(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "a", 1, NULL);

    struct metadata_request request = {.topics_count = 0};
    const struct metadata_response *response = api_fixture_call(&f, 0, API_METADATA, 1, &request);
    CU_ASSERT_EQUAL(response->topics_count, 0);
    CU_ASSERT_EQUAL(response->brokers_count, 1);
    api_fixture_fini(&f);
}

static void
test_metadata_named(void)
{
    api_fixture_init(&f);
    CU_ASSERT_EQUAL(
        settings_set_named(&f.static_settings, "auto.create.topics.enable", "false"), 0);
    api_fixture_create_topic(&f, "a", 1, NULL);

    CU_ASSERT_EQUAL(metadata_one(0, 4, "a", no_id, false)->error_code, 0);
    CU_ASSERT_EQUAL(
        metadata_one(0, 4, "nope", no_id, true)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(
        metadata_one(0, 4, "no/pe", no_id, true)->error_code, BUS_ERR_INVALID_TOPIC_EXCEPTION);

    const struct metadata_response_topic *topic =
        metadata_one(0, 12, NULL, api_fixture_topic_id(&f, "a"), false);
    CU_ASSERT_EQUAL(topic->error_code, 0);
    CU_ASSERT_STRING_EQUAL(topic->name, "a");
    CU_ASSERT(topic->topic_authorized_operations > 0);
    struct uuid other = {{1, 2, 3}};
    CU_ASSERT_EQUAL(metadata_one(0, 12, NULL, other, false)->error_code, BUS_ERR_UNKNOWN_TOPIC_ID);
    api_fixture_fini(&f);
}

static void
test_auto_create(void)
{
    api_fixture_init(&f);
    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "num.partitions", "3"), 0);

    CU_ASSERT_EQUAL(
        metadata_one(0, 4, "new", no_id, false)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    const struct metadata_response_topic *topic = metadata_one(0, 4, "new", no_id, true);
    CU_ASSERT_EQUAL(topic->error_code, 0);
    CU_ASSERT_EQUAL(topic->partitions_count, 3);

    struct topic_deletion *deletion = api_fixture_begin_deletion(&f, "old");
    CU_ASSERT_EQUAL(
        metadata_one(0, 4, "old", no_id, true)->error_code, BUS_ERR_LEADER_NOT_AVAILABLE);
    api_fixture_end_deletion(&f, deletion);
    CU_ASSERT_EQUAL(metadata_one(0, 4, "old", no_id, true)->error_code, 0);

    CU_ASSERT_EQUAL(
        metadata_one(0, 4, "n/w", no_id, true)->error_code, BUS_ERR_INVALID_TOPIC_EXCEPTION);
    CU_ASSERT_EQUAL(metadata_one(0, 4, "__consumer_offsets", no_id, true)->error_code, 0);
    api_fixture_fini(&f);
}

static void
test_metadata_hides(void)
{
    static const char *const closed[] = {"access.read=self", "access.write=self", NULL};
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "secret", 1, closed);
    api_fixture_create_topic(&f, "open", 1, NULL);

    CU_ASSERT_EQUAL(metadata_all(0, 9)->topics_count, 2);
    CU_ASSERT_EQUAL(metadata_all(2, 9)->topics_count, 2);

    const struct metadata_response *response = metadata_all(1, 9);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
    CU_ASSERT_STRING_EQUAL(response->topics[0].name, "open");

    const struct metadata_response_topic *topic = metadata_one(1, 9, "secret", no_id, false);
    CU_ASSERT_EQUAL(topic->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(topic->partitions_count, 0);
    api_fixture_fini(&f);
}

/* ---- CreateTopics --------------------------------------------------------------------------- */

static const struct create_topics_response_topic *
create(int client, int16_t version, const struct create_topics_request_topic *topic,
    bool validate_only)
{
    struct create_topics_request request = {.topics = (struct create_topics_request_topic *)topic,
        .topics_count = 1,
        .validate_only = validate_only};
    const struct create_topics_response *response =
        api_fixture_call(&f, client, API_CREATE_TOPICS, version, &request);
    CU_ASSERT_EQUAL_FATAL(response->topics_count, 1);
    CU_ASSERT_EQUAL(response->topics[0].error_code != 0, response->topics[0].error_message != NULL);
    return &response->topics[0];
}

static int16_t
create_code(const struct create_topics_request_topic *topic)
{
    return create(0, 5, topic, false)->error_code;
}

static void
test_create_versions(void)
{
    static const char *const names[] = {"two", "three", "four", "five", "six", "seven"};
    api_fixture_init(&f);
    for (int16_t version = 2; version <= 7; version++) {
        struct create_topics_request_topic topic = {
            .name = names[version - 2], .num_partitions = 2, .replication_factor = 1};
        const struct create_topics_response_topic *out = create(0, version, &topic, false);

        CU_ASSERT_EQUAL(out->error_code, 0);
        CU_ASSERT_STRING_EQUAL(out->name, names[version - 2]);
        CU_ASSERT_EQUAL(out->num_partitions, version >= 5 ? 2 : -1);
        CU_ASSERT_EQUAL(out->replication_factor, version >= 5 ? 1 : -1);
        struct uuid id = version >= 7 ? api_fixture_topic_id(&f, topic.name) : no_id;
        CU_ASSERT_EQUAL(memcmp(&out->topic_id, &id, sizeof id), 0);
        CU_ASSERT_EQUAL(out->configs_count > 10, version >= 5);
    }
    api_fixture_fini(&f);
}

static void
test_create_settings(void)
{
    api_fixture_init(&f);
    struct create_topics_request_topic_config configs[] = {
        {"retention.ms", "1234"}, {"segment.ms", NULL}};
    struct create_topics_request_topic topic = {.name = "t",
        .num_partitions = -1,
        .replication_factor = -1,
        .configs = configs,
        .configs_count = 2};

    const struct create_topics_response_topic *out = create(0, 7, &topic, false);
    CU_ASSERT_EQUAL_FATAL(out->error_code, 0);
    CU_ASSERT_EQUAL(out->num_partitions, 1);

    int seen = 0;
    for (int32_t i = 0; i < out->configs_count; i++) {
        if (strcmp(out->configs[i].name, "retention.ms") == 0) {
            CU_ASSERT_STRING_EQUAL(out->configs[i].value, "1234");
            CU_ASSERT_EQUAL(out->configs[i].config_source, SETTING_FROM_TOPIC);
            seen++;
        }
        if (strcmp(out->configs[i].name, "segment.ms") == 0) {
            CU_ASSERT_STRING_EQUAL(out->configs[i].value, "604800000");
            CU_ASSERT_EQUAL(out->configs[i].config_source, SETTING_FROM_DEFAULT);
            seen++;
        }
    }
    CU_ASSERT_EQUAL(seen, 2);
    api_fixture_fini(&f);
}

static void
test_create_validates(void)
{
    api_fixture_init(&f);
    struct create_topics_request_topic topic = {
        .name = "t", .num_partitions = 2, .replication_factor = 1};

    const struct create_topics_response_topic *out = create(0, 7, &topic, true);
    CU_ASSERT_EQUAL(out->error_code, 0);
    CU_ASSERT_EQUAL(out->num_partitions, 2);
    CU_ASSERT_PTR_NULL(image_find_topic(&f.controller.image, "t"));

    topic.num_partitions = 0;
    CU_ASSERT_EQUAL(create(0, 7, &topic, true)->error_code, BUS_ERR_INVALID_PARTITIONS);
    api_fixture_fini(&f);
}

static void
test_create_rejects(void)
{
    api_fixture_init(&f);
    struct create_topics_request_topic good = {
        .name = "t", .num_partitions = 1, .replication_factor = 1};
    struct create_topics_request_topic topic = good;
    CU_ASSERT_EQUAL(create_code(&topic), 0);
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_TOPIC_ALREADY_EXISTS);

    topic.name = "a b";
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_TOPIC_EXCEPTION);
    topic.name = "";
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_TOPIC_EXCEPTION);

    topic = good;
    topic.name = "u";
    topic.num_partitions = CLUSTER_PARTITIONS_MAX + 1;
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_PARTITIONS);
    topic.num_partitions = -2;
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_PARTITIONS);

    topic.num_partitions = 1;
    topic.replication_factor = 2;
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_REPLICATION_FACTOR);
    topic.replication_factor = 0;
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_REPLICATION_FACTOR);

    struct create_topics_request_topic_config config = {"retention.ms", "soon"};
    topic = (struct create_topics_request_topic){.name = "u",
        .num_partitions = 1,
        .replication_factor = 1,
        .configs = &config,
        .configs_count = 1};
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_CONFIG);
    config = (struct create_topics_request_topic_config){"no.such.setting", "1"};
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_CONFIG);

    CU_ASSERT_EQUAL(f.controller.image.topic_count, 1);
    api_fixture_fini(&f);
}

static void
test_create_assignments(void)
{
    api_fixture_init(&f);
    int32_t here = API_FIXTURE_NODE, there = API_FIXTURE_NODE + 1;
    struct create_topics_request_topic_assignment entries[] = {
        {.partition_index = 0, .broker_ids = &here, .broker_ids_count = 1},
        {.partition_index = 1, .broker_ids = &here, .broker_ids_count = 1}};
    struct create_topics_request_topic topic = {.name = "t",
        .num_partitions = -1,
        .replication_factor = -1,
        .assignments = entries,
        .assignments_count = 2};

    CU_ASSERT_EQUAL(create(0, 5, &topic, true)->num_partitions, 2);

    topic.num_partitions = 2;
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_REQUEST);

    /* The indexes must be 0 and 1, each once. */
    topic.num_partitions = -1;
    for (int32_t wrong = 2; wrong >= -1; wrong -= 3) {
        entries[1].partition_index = wrong;
        CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    }
    entries[1].partition_index = 0;
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_REPLICA_ASSIGNMENT);

    /* Their order does not matter. */
    entries[0].partition_index = 1;
    CU_ASSERT_EQUAL(create(0, 5, &topic, true)->num_partitions, 2);

    entries[1].broker_ids = &there;
    CU_ASSERT_EQUAL(create_code(&topic), BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    api_fixture_fini(&f);
}

static void
test_create_duplicate(void)
{
    api_fixture_init(&f);
    struct create_topics_request_topic topics[] = {
        {.name = "a", .num_partitions = 1, .replication_factor = 1},
        {.name = "b", .num_partitions = 1, .replication_factor = 1},
        {.name = "a", .num_partitions = 1, .replication_factor = 1}};
    struct create_topics_request request = {.topics = topics, .topics_count = 3};

    const struct create_topics_response *response =
        api_fixture_call(&f, 0, API_CREATE_TOPICS, 5, &request);

    CU_ASSERT_EQUAL(response->topics[0].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(response->topics[1].error_code, 0);
    CU_ASSERT_EQUAL(response->topics[2].error_code, BUS_ERR_INVALID_REQUEST);
    api_fixture_fini(&f);
}

static void
test_admins_only(void)
{
    api_fixture_init(&f);
    struct create_topics_request_topic topic = {
        .name = "t", .num_partitions = 1, .replication_factor = 1};

    const struct create_topics_response_topic *out = create(1, 5, &topic, false);
    CU_ASSERT_EQUAL(out->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_PTR_NOT_NULL(strstr(out->error_message, "User:outsider"));

    f.clients[1].session.groups[1] = API_FIXTURE_GID_ADMIN;
    f.clients[1].session.group_count = 2;
    CU_ASSERT_EQUAL(create(1, 5, &topic, false)->error_code, 0);
    topic.name = "u";
    CU_ASSERT_EQUAL(create(2, 5, &topic, false)->error_code, 0);

    topic.name = "v";
    /* Over TCP, Kafka's rule applies: any client may, unless an ACL is required. */
    f.clients[0].session.listener_kind = API_LISTENER_TCP;
    f.clients[0].session.uid = (uid_t)-1;
    f.clients[0].session.principal[0] = '\0';
    CU_ASSERT_EQUAL(create(0, 5, &topic, true)->error_code, 0);
    CU_ASSERT_EQUAL(
        settings_set_named(&f.static_settings, "allow.everyone.if.no.acl.found", "false"), 0);
    CU_ASSERT_EQUAL(create(0, 5, &topic, false)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    api_fixture_fini(&f);
}

/* ---- DeleteTopics --------------------------------------------------------------------------- */

static const struct delete_topics_response_topic *
delete_topic(int client, int16_t version, const char *name, struct uuid id)
{
    struct delete_topics_request_topic topic = {.name = name, .topic_id = id};
    struct delete_topics_request request = {0};
    if (version >= 6) {
        request.topics = &topic;
        request.topics_count = 1;
    } else {
        request.topic_names = &name;
        request.topic_names_count = 1;
    }

    const struct delete_topics_response *response =
        api_fixture_call(&f, client, API_DELETE_TOPICS, version, &request);
    CU_ASSERT_EQUAL_FATAL(response->responses_count, 1);
    return &response->responses[0];
}

static void
test_delete(void)
{
    static const int16_t versions[] = {1, 4, 5, 6};
    api_fixture_init(&f);
    for (size_t i = 0; i < sizeof versions / sizeof versions[0]; i++) {
        api_fixture_create_topic(&f, "t", 2, NULL);
        const struct delete_topics_response_topic *out = delete_topic(0, versions[i], "t", no_id);
        CU_ASSERT_EQUAL(out->error_code, 0);
        CU_ASSERT_STRING_EQUAL(out->name, "t");
        CU_ASSERT_PTR_NULL(image_find_topic(&f.controller.image, "t"));

        out = delete_topic(0, versions[i], "t", no_id);
        CU_ASSERT_EQUAL(out->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
        CU_ASSERT_EQUAL(out->error_message != NULL, versions[i] >= 5);
    }

    api_fixture_create_topic(&f, "t", 1, NULL);
    struct uuid id = api_fixture_topic_id(&f, "t");
    CU_ASSERT_EQUAL(delete_topic(0, 6, NULL, id)->error_code, 0);
    CU_ASSERT_EQUAL(delete_topic(0, 6, NULL, id)->error_code, BUS_ERR_UNKNOWN_TOPIC_ID);
    api_fixture_fini(&f);
}

static void
test_delete_rejects(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);

    CU_ASSERT_EQUAL(delete_topic(1, 5, "t", no_id)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(delete_topic(0, 6, NULL, no_id)->error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(delete_topic(0, 6, "t", api_fixture_topic_id(&f, "t"))->error_code,
        BUS_ERR_INVALID_REQUEST);

    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "delete.topic.enable", "false"), 0);
    CU_ASSERT_EQUAL(delete_topic(0, 5, "t", no_id)->error_code, BUS_ERR_TOPIC_DELETION_DISABLED);
    CU_ASSERT_EQUAL(delete_topic(0, 2, "t", no_id)->error_code, BUS_ERR_INVALID_REQUEST);

    CU_ASSERT_PTR_NOT_NULL(image_find_topic(&f.controller.image, "t"));
    api_fixture_fini(&f);
}

static void
test_delete_duplicate(void)
{
    const char *names[] = {"t", "u", "t"};
    struct delete_topics_request request = {.topic_names = names, .topic_names_count = 3};

    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    api_fixture_create_topic(&f, "u", 1, NULL);

    const struct delete_topics_response *response =
        api_fixture_call(&f, 0, API_DELETE_TOPICS, 5, &request);

    CU_ASSERT_EQUAL_FATAL(response->responses_count, 3);
    CU_ASSERT_EQUAL(response->responses[0].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(response->responses[1].error_code, 0);
    CU_ASSERT_EQUAL(response->responses[2].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_PTR_NOT_NULL(image_find_topic(&f.controller.image, "t"));
    CU_ASSERT_PTR_NULL(image_find_topic(&f.controller.image, "u"));
    api_fixture_fini(&f);
}

/** Ticks until the response arrives and returns the number of ticks. */
static int
count_time_slices(int rc)
{
    int count = 0;
    for (; rc == API_PARKED && f.clients[0].response_count == 0 && count < 100; count++)
        api_fixture_advance(&f, 1);
    CU_ASSERT_EQUAL(f.clients[0].response_count, 1);

    /* Let the scan of transactions run now, or it would take a time slice from the next request. */
    api_fixture_advance(&f, TXN_SCAN_INTERVAL_MS);
    return count;
}

/* Requests that repeatedly wait for the disk yield in between. */
static void
test_time_slices(void)
{
    enum { MANY = 5 };
    static const char *const names[MANY] = {"a", "b", "c", "d", "e"};
    struct create_topics_request_topic topics[MANY];
    struct create_partitions_request_topic grown[MANY];
    for (int i = 0; i < MANY; i++) {
        topics[i] = (struct create_topics_request_topic){
            .name = names[i], .num_partitions = 1, .replication_factor = 1};
        grown[i] = (struct create_partitions_request_topic){
            .name = names[i], .count = 2, .assignments_count = -1};
    }

    struct create_topics_request create = {.topics = topics, .topics_count = MANY};
    struct create_partitions_request grow_all = {.topics = grown, .topics_count = MANY};
    struct delete_topics_request drop_all = {
        .topic_names = (const char **)names, .topic_names_count = MANY};

    api_fixture_init(&f);
    f.mono_step_ms = 20;

    CU_ASSERT_EQUAL(
        count_time_slices(api_fixture_send(&f, 0, API_CREATE_TOPICS, 7, &create)), MANY);
    const struct create_topics_response *created = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL(
        count_time_slices(api_fixture_send(&f, 0, API_CREATE_PARTITIONS, 3, &grow_all)), MANY);
    const struct create_partitions_response *grew = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL(
        count_time_slices(api_fixture_send(&f, 0, API_DELETE_TOPICS, 5, &drop_all)), MANY);
    const struct delete_topics_response *dropped = api_fixture_response(&f, 0);

    CU_ASSERT_EQUAL_FATAL(created->topics_count, MANY);
    CU_ASSERT_EQUAL_FATAL(grew->results_count, MANY);
    CU_ASSERT_EQUAL_FATAL(dropped->responses_count, MANY);
    for (int i = 0; i < MANY; i++) {
        CU_ASSERT_EQUAL(created->topics[i].error_code, 0);
        CU_ASSERT_EQUAL(grew->results[i].error_code, 0);
        CU_ASSERT_EQUAL(dropped->responses[i].error_code, 0);
        CU_ASSERT_STRING_EQUAL(dropped->responses[i].name, names[i]);
    }

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_CREATE_TOPICS, 7, &create), API_PARKED);
    api_session_closed(f.api, &f.clients[0].session);
    /* The topic that was proposed is created, but no further one. */
    for (int i = 0; i < 2 * MANY; i++)
        api_fixture_advance(&f, 1);
    CU_ASSERT_EQUAL(f.controller.image.topic_count, 1);
    f.mono_step_ms = 0;
    api_fixture_fini(&f);
}

static void
test_new_id_each_time(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    struct uuid first = api_fixture_topic_id(&f, "t");

    CU_ASSERT_EQUAL(delete_topic(0, 6, "t", no_id)->error_code, 0);
    api_fixture_create_topic(&f, "t", 1, NULL);
    struct uuid second = api_fixture_topic_id(&f, "t");
    CU_ASSERT_NOT_EQUAL(memcmp(&first, &second, sizeof first), 0);

    api_fixture_restart(&f);
    struct uuid third = api_fixture_topic_id(&f, "t");
    CU_ASSERT_EQUAL(memcmp(&third, &second, sizeof second), 0);
    api_fixture_fini(&f);
}

/* ---- CreatePartitions ----------------------------------------------------------------------- */

static const struct create_partitions_response_result *
grow(int client, int16_t version, const struct create_partitions_request_topic *topic,
    bool validate_only)
{
    struct create_partitions_request request = {
        .topics = (struct create_partitions_request_topic *)topic,
        .topics_count = 1,
        .validate_only = validate_only};
    const struct create_partitions_response *response =
        api_fixture_call(&f, client, API_CREATE_PARTITIONS, version, &request);
    CU_ASSERT_EQUAL_FATAL(response->results_count, 1);
    CU_ASSERT_EQUAL(
        response->results[0].error_code != 0, response->results[0].error_message != NULL);
    return &response->results[0];
}

static void
test_grow(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    const struct topic_image *t = image_find_topic(&f.controller.image, "t");
    struct create_partitions_request_topic topic = {.name = "t", .assignments_count = -1};

    for (int16_t version = 0; version <= 3; version++) {
        topic.count = version + 2;
        CU_ASSERT_EQUAL(grow(0, version, &topic, true)->error_code, 0);
        CU_ASSERT_EQUAL(t->partition_count, version + 1);
        CU_ASSERT_EQUAL(grow(0, version, &topic, false)->error_code, 0);
        CU_ASSERT_EQUAL(t->partition_count, version + 2);
    }

    int32_t here = API_FIXTURE_NODE;
    struct create_partitions_request_topic_assignment entry = {&here, 1};
    topic = (struct create_partitions_request_topic){"t", 6, &entry, 1};
    CU_ASSERT_EQUAL(grow(0, 3, &topic, false)->error_code, 0);
    CU_ASSERT_EQUAL(t->partition_count, 6);
    api_fixture_fini(&f);
}

static void
test_grow_rejects(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 3, NULL);
    struct create_partitions_request_topic topic = {
        .name = "t", .count = 4, .assignments_count = -1};
    CU_ASSERT_EQUAL(grow(1, 3, &topic, false)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    topic.count = 3;
    CU_ASSERT_EQUAL(grow(0, 3, &topic, false)->error_code, BUS_ERR_INVALID_PARTITIONS);
    topic.count = CLUSTER_PARTITIONS_MAX + 1;
    CU_ASSERT_EQUAL(grow(0, 3, &topic, false)->error_code, BUS_ERR_INVALID_PARTITIONS);

    topic.name = "nope";
    topic.count = 4;
    CU_ASSERT_EQUAL(grow(0, 3, &topic, false)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    int32_t there = API_FIXTURE_NODE + 1;
    struct create_partitions_request_topic_assignment entry = {&there, 1};
    topic = (struct create_partitions_request_topic){"t", 4, &entry, 1};
    CU_ASSERT_EQUAL(grow(0, 3, &topic, false)->error_code, BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    int32_t here = API_FIXTURE_NODE;
    entry.broker_ids = &here;
    topic.count = 5; /* two new partitions, but one assignment */
    CU_ASSERT_EQUAL(grow(0, 3, &topic, false)->error_code, BUS_ERR_INVALID_REPLICA_ASSIGNMENT);

    struct create_partitions_request_topic two[] = {
        {.name = "t", .count = 4, .assignments_count = -1},
        {.name = "t", .count = 5, .assignments_count = -1}};
    struct create_partitions_request request = {.topics = two, .topics_count = 2};
    const struct create_partitions_response *response =
        api_fixture_call(&f, 0, API_CREATE_PARTITIONS, 3, &request);
    CU_ASSERT_EQUAL(response->results[0].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(response->results[1].error_code, BUS_ERR_INVALID_REQUEST);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"Metadata lists all topics in every version", test_metadata_all},
    {"Metadata with an empty topic list returns no topics", test_metadata_none},
    {"Metadata finds topics by name and by id", test_metadata_named},
    {"Metadata creates topics if both client and broker allow it", test_auto_create},
    {"Metadata hides unauthorized topics", test_metadata_hides},
    {"creates a topic in every version", test_create_versions},
    {"creates a topic with settings and reports all of them", test_create_settings},
    {"validates without creating", test_create_validates},
    {"rejects invalid topics", test_create_rejects},
    {"creates a topic from a replica assignment", test_create_assignments},
    {"rejects a topic that is listed twice", test_create_duplicate},
    {"on the Unix socket, only super users can create topics", test_admins_only},
    {"deletes by name and by id", test_delete},
    {"rejects invalid and unauthorized deletions", test_delete_rejects},
    {"does not delete a topic that is listed twice", test_delete_duplicate},
    {"yields between topics", test_time_slices},
    {"a recreated topic gets a new id", test_new_id_each_time},
    {"adds partitions in every version", test_grow},
    {"rejects invalid requests to add partitions", test_grow_rejects},
    {NULL, NULL},
};

void
register_api_topics(void)
{
    unit_register("api_topics", cases);
}
