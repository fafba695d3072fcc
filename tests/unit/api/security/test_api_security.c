/* SPDX-License-Identifier: Apache-2.0
 * ACLs through the API: which clients may change them, what they restrict, and their effect on
 * attached logs. Client 0 is busd's own user and client 1 is unprivileged.
 */
#include "base/err.h"
#include "unit/fixture/api.h"

#include <stdio.h>
#include <string.h>

enum { READ = 1, WRITE = 2 };

static struct api_fixture f;
static struct batch_builder builder;

static void
set_up(const char *const *settings)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, settings);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
    f.clients[1].session.principal[0] = '\0';
}

static void
tear_down(void)
{
    builder_fini(&builder);
    api_fixture_fini(&f);
}

/* ---- ACLs ------------------------------------------------------------------------------------ */

static int16_t
add_acl(int client, struct acl_binding rule)
{
    struct create_acls_request_creation creation = {(int8_t)rule.resource, rule.name,
        (int8_t)rule.pattern, rule.principal, rule.host, (int8_t)rule.operation,
        (int8_t)rule.permission};
    struct create_acls_request request = {&creation, 1};
    const struct create_acls_response *response =
        api_fixture_call(&f, client, API_CREATE_ACLS, 3, &request);
    CU_ASSERT_EQUAL_FATAL(response->results_count, 1);
    CU_ASSERT_EQUAL(
        response->results[0].error_code != 0, response->results[0].error_message != NULL);
    return response->results[0].error_code;
}

/** Adds a literal topic ACL for the unprivileged user. */
static void
rule(enum acl_permission permission, enum acl_operation operation, const char *topic)
{
    CU_ASSERT_EQUAL(add_acl(0, (struct acl_binding){ACL_TOPIC, ACL_LITERAL, topic, "User:outsider",
                                   "*", operation, permission}),
        0);
}

/** Deletes the matching ACLs and returns their number. */
static int32_t
remove_acls(int client, enum acl_operation operation, int16_t *error)
{
    struct delete_acls_request_filter filter = {.resource_type_filter = ACL_RESOURCE_ANY,
        .pattern_type_filter = ACL_PATTERN_ANY,
        .operation = (int8_t)operation,
        .permission_type = ACL_PERMISSION_ANY};
    struct delete_acls_request request = {&filter, 1};
    const struct delete_acls_response *response =
        api_fixture_call(&f, client, API_DELETE_ACLS, 3, &request);
    CU_ASSERT_EQUAL_FATAL(response->filter_results_count, 1);
    *error = response->filter_results[0].error_code;
    return response->filter_results[0].matching_acls_count;
}

static const struct describe_acls_response *
describe(int client, int16_t version, struct describe_acls_request request)
{
    return api_fixture_call(&f, client, API_DESCRIBE_ACLS, version, &request);
}

static const struct describe_acls_request all_acls = {.resource_type_filter = ACL_RESOURCE_ANY,
    .pattern_type_filter = ACL_PATTERN_ANY,
    .operation = ACL_OPERATION_ANY,
    .permission_type = ACL_PERMISSION_ANY};

static void
test_acls(void)
{
    set_up(NULL);
    rule(ACL_ALLOW, ACL_READ, "t");
    rule(ACL_ALLOW, ACL_READ, "t");
    rule(ACL_DENY, ACL_WRITE, "t");
    rule(ACL_ALLOW, ACL_READ, "other");

    for (int16_t version = 1; version <= 3; version++) {
        const struct describe_acls_response *response = describe(0, version, all_acls);
        CU_ASSERT_EQUAL_FATAL(response->resources_count, 2);
        CU_ASSERT_STRING_EQUAL(response->resources[0].resource_name, "other");
        CU_ASSERT_EQUAL(response->resources[1].acls_count, 2);
        CU_ASSERT_EQUAL(response->resources[1].pattern_type, ACL_LITERAL);
        CU_ASSERT_STRING_EQUAL(response->resources[1].acls[0].principal, "User:outsider");
    }

    struct describe_acls_request narrow = all_acls;
    narrow.permission_type = ACL_DENY;
    const struct describe_acls_response *response = describe(0, 3, narrow);
    CU_ASSERT_EQUAL_FATAL(response->resources_count, 1);
    CU_ASSERT_EQUAL(response->resources[0].acls[0].operation, ACL_WRITE);
    narrow.operation = 0;
    CU_ASSERT_EQUAL(describe(0, 3, narrow)->error_code, BUS_ERR_INVALID_REQUEST);

    api_fixture_restart(&f);
    f.clients[1].session.principal[0] = '\0';
    CU_ASSERT_EQUAL(describe(0, 3, all_acls)->resources_count, 2);

    int16_t error;
    CU_ASSERT_EQUAL(remove_acls(0, ACL_READ, &error), 2);
    CU_ASSERT_EQUAL(error, 0);
    CU_ASSERT_EQUAL(describe(0, 3, all_acls)->resources_count, 1);
    CU_ASSERT_EQUAL(remove_acls(0, ACL_READ, &error), 0);

    CU_ASSERT_EQUAL(remove_acls(0, (enum acl_operation)99, &error), 0);
    CU_ASSERT_EQUAL(error, BUS_ERR_INVALID_REQUEST);
    tear_down();
}

static void
test_acl_administration(void)
{
    const struct acl_binding grab = {
        ACL_TOPIC, ACL_LITERAL, "*", "User:outsider", "*", ACL_ALL, ACL_ALLOW};
    struct acl_binding cluster = {
        ACL_CLUSTER, ACL_LITERAL, ACL_CLUSTER_NAME, "User:outsider", "*", ACL_DESCRIBE, ACL_ALLOW};
    int16_t error;

    set_up(NULL);
    CU_ASSERT_EQUAL(add_acl(1, grab), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(remove_acls(1, ACL_OPERATION_ANY, &error), 0);
    CU_ASSERT_EQUAL(error, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(describe(1, 3, all_acls)->error_code, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);

    CU_ASSERT_EQUAL(add_acl(0, cluster), 0);
    CU_ASSERT_EQUAL(describe(1, 3, all_acls)->resources_count, 1);
    CU_ASSERT_EQUAL(add_acl(1, grab), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);

    cluster.operation = ACL_ALTER;
    CU_ASSERT_EQUAL(add_acl(0, cluster), 0);
    CU_ASSERT_EQUAL(add_acl(1, grab), 0);

    struct acl_binding bad = grab;
    bad.principal = "outsider";
    CU_ASSERT_EQUAL(add_acl(0, bad), BUS_ERR_INVALID_REQUEST);
    tear_down();
}

static int16_t
produce(int client)
{
    return api_fixture_produce(&f, client, "t", api_fixture_batch(&builder, 1, 1000, 0), NULL);
}

static int16_t
list_offsets_of(int client, const char *topic)
{
    struct list_offsets_request_topic_partition p = {.current_leader_epoch = -1, .timestamp = -1};
    struct list_offsets_request_topic t = {topic, &p, 1};
    struct list_offsets_request request = {.topics = &t, .topics_count = 1};
    const struct list_offsets_response *a =
        api_fixture_call(&f, client, API_LIST_OFFSETS, 5, &request);
    return a->topics[0].partitions[0].error_code;
}

static int16_t
list_test_offsets(int client)
{
    return list_offsets_of(client, "t");
}

/** Returns a topic's error code in Metadata, and in `*listed` the number of visible topics. */
static int16_t
metadata(int client, const char *name, int32_t *listed)
{
    struct metadata_request all = {.topics_count = -1};
    const struct metadata_response *response = api_fixture_call(&f, client, API_METADATA, 9, &all);
    *listed = response->topics_count;

    struct metadata_request_topic one = {.name = name};
    struct metadata_request named = {.topics = &one, .topics_count = 1};
    response = api_fixture_call(&f, client, API_METADATA, 9, &named);
    return response->topics[0].error_code;
}

static void
test_topics(void)
{
    int32_t listed;
    set_up(NULL);
    CU_ASSERT_EQUAL(produce(1), 0);

    /* Once an ACL matches the topic, the user has only what the ACLs allow. */
    rule(ACL_ALLOW, ACL_DESCRIBE, "t");
    CU_ASSERT_EQUAL(produce(1), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(list_test_offsets(1), 0);
    CU_ASSERT_EQUAL(metadata(1, "t", &listed), 0);
    CU_ASSERT_EQUAL(listed, 1);

    rule(ACL_ALLOW, ACL_WRITE, "t");
    CU_ASSERT_EQUAL(produce(1), 0);

    rule(ACL_DENY, ACL_DESCRIBE, "*");
    CU_ASSERT_EQUAL(produce(1), 0);
    CU_ASSERT_EQUAL(list_test_offsets(1), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(metadata(1, "t", &listed), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(listed, 0);

    /* The client cannot learn which topics exist either. */
    CU_ASSERT_EQUAL(metadata(1, "none", &listed), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(metadata(0, "none", &listed), BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    rule(ACL_DENY, ACL_ALL, "t");
    CU_ASSERT_EQUAL(produce(1), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(produce(0), 0);
    tear_down();
}

static int16_t
create_topic(int client, const char *name)
{
    struct create_topics_request_topic topic = {
        .name = name, .num_partitions = 1, .replication_factor = 1};
    struct create_topics_request request = {.topics = &topic, .topics_count = 1};
    const struct create_topics_response *a =
        api_fixture_call(&f, client, API_CREATE_TOPICS, 5, &request);
    return a->topics[0].error_code;
}

static int16_t
delete_topic(int client, const char *name)
{
    struct delete_topics_request request = {.topic_names = &name, .topic_names_count = 1};
    const struct delete_topics_response *a =
        api_fixture_call(&f, client, API_DELETE_TOPICS, 5, &request);
    return a->responses[0].error_code;
}

static int16_t
fetch(int client, const char *name)
{
    struct fetch_request_topic_partition p = {
        .current_leader_epoch = -1, .last_fetched_epoch = -1, .partition_max_bytes = 1000};
    struct fetch_request_topic t = {.topic = name, .partitions = &p, .partitions_count = 1};
    struct fetch_request request = {
        .replica_id = -1, .max_bytes = 1000, .session_epoch = -1, .topics = &t, .topics_count = 1};
    const struct fetch_response *a = api_fixture_call(&f, client, API_FETCH, 11, &request);
    return a->responses[0].partitions[0].error_code;
}

static int16_t
find_epoch(int client, const char *name)
{
    struct offset_for_leader_epoch_request_topic_partition p = {.current_leader_epoch = -1};
    struct offset_for_leader_epoch_request_topic t = {name, &p, 1};
    struct offset_for_leader_epoch_request request = {-1, &t, 1};
    const struct offset_for_leader_epoch_response *a =
        api_fixture_call(&f, client, API_OFFSET_FOR_LEADER_EPOCH, 4, &request);
    return a->topics[0].partitions[0].error_code;
}

static int16_t
delete_records(int client, const char *name)
{
    struct delete_records_request_topic_partition p = {0, 0};
    struct delete_records_request_topic t = {name, &p, 1};
    struct delete_records_request request = {&t, 1, 1000};
    const struct delete_records_response *a =
        api_fixture_call(&f, client, API_DELETE_RECORDS, 2, &request);
    return a->topics[0].partitions[0].error_code;
}

static int16_t
describe_configs(int client, const char *name)
{
    struct describe_configs_request_resource t = {
        .resource_type = 2, .resource_name = name, .configuration_keys_count = -1};
    struct describe_configs_request request = {.resources = &t, .resources_count = 1};
    const struct describe_configs_response *a =
        api_fixture_call(&f, client, API_DESCRIBE_CONFIGS, 4, &request);
    return a->results[0].error_code;
}

static int16_t
describe_producers(int client, const char *name)
{
    int32_t partition = 0;
    struct describe_producers_request_topic t = {name, &partition, 1};
    struct describe_producers_request request = {&t, 1};
    const struct describe_producers_response *a =
        api_fixture_call(&f, client, API_DESCRIBE_PRODUCERS, 0, &request);
    return a->topics[0].partitions[0].error_code;
}

static int16_t
compact(int client, const char *name)
{
    struct compact_topic_request request = {.topic = name};
    const struct compact_topic_response *a =
        api_fixture_call(&f, client, API_COMPACT_TOPIC, 0, &request);
    return a->error_code;
}

/** No error reveals whether a topic exists to a client that may not describe it. */
static void
test_hidden_topic(void)
{
    static int16_t (*const all[])(int client, const char *name) = {list_offsets_of, fetch,
        find_epoch, delete_records, delete_topic, describe_configs, describe_producers, compact};

    set_up(NULL);
    const struct bytes records = api_fixture_batch(&builder, 1, 1000, 0);
    rule(ACL_DENY, ACL_ALL, "*");

    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++) {
        CU_ASSERT_EQUAL(all[i](1, "t"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
        CU_ASSERT_EQUAL(all[i](1, "none"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
        CU_ASSERT_EQUAL(all[i](0, "none"), BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    }
    CU_ASSERT_EQUAL(
        api_fixture_produce(&f, 1, "none", records, NULL), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    tear_down();
}

static int16_t
offset_of(int client, const char *topic)
{
    int32_t partition = 0;
    struct offset_fetch_request_topic requested = {topic, &partition, 1};
    struct offset_fetch_request request = {
        .group_id = "g", .topics = &requested, .topics_count = 1};
    const struct offset_fetch_response *a =
        api_fixture_call(&f, client, API_OFFSET_FETCH, 5, &request);
    return a->topics[0].partitions[0].error_code;
}

/** A missing topic simply has no offsets, provided that the client may describe it. */
static void
test_hidden_offsets(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(offset_of(1, "t"), 0);
    CU_ASSERT_EQUAL(offset_of(1, "none"), 0);

    rule(ACL_DENY, ACL_ALL, "*");
    CU_ASSERT_EQUAL(offset_of(1, "t"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(offset_of(1, "none"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(offset_of(0, "none"), 0);
    tear_down();
}

/** An ACL can grant what otherwise only super users may do. */
static void
test_delegated(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(create_topic(1, "mine"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    CU_ASSERT_EQUAL(add_acl(0, (struct acl_binding){ACL_TOPIC, ACL_PREFIXED, "mine",
                                   "User:outsider", "127.0.0.1", ACL_ALL, ACL_ALLOW}),
        0);
    CU_ASSERT_EQUAL(create_topic(1, "yours"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(create_topic(1, "mine-1"), 0);
    CU_ASSERT_EQUAL(delete_topic(1, "t"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(delete_topic(1, "mine-1"), 0);
    tear_down();
}

/** Only an authorized CreateTopics waits for the deletion of the previous topic's files. */
static void
test_creates_again(void)
{
    struct create_topics_request_topic topic = {
        .name = "mine", .num_partitions = 1, .replication_factor = 1};
    struct create_topics_request request = {
        .topics = &topic, .topics_count = 1, .timeout_ms = 1000};

    set_up(NULL);
    struct topic_deletion *deletion = api_fixture_begin_deletion(&f, "mine");
    CU_ASSERT_EQUAL(create_topic(1, "mine"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    rule(ACL_ALLOW, ACL_CREATE, "mine");
    CU_ASSERT_EQUAL(api_fixture_send(&f, 1, API_CREATE_TOPICS, 5, &request), API_PARKED);

    api_fixture_end_deletion(&f, deletion);
    const struct create_topics_response *response = api_fixture_settle(&f, 1);
    CU_ASSERT_EQUAL(response->topics[0].error_code, 0);
    tear_down();
}

static int16_t
auto_create(int client, const char *name)
{
    struct metadata_request_topic topic = {.name = name};
    struct metadata_request request = {
        .topics = &topic, .topics_count = 1, .allow_auto_topic_creation = true};
    const struct metadata_response *response =
        api_fixture_call(&f, client, API_METADATA, 9, &request);
    return response->topics[0].error_code;
}

static void
test_auto_creation(void)
{
    set_up(NULL);
    rule(ACL_ALLOW, ACL_ALL, "denied");
    rule(ACL_DENY, ACL_CREATE, "denied");
    rule(ACL_ALLOW, ACL_READ, "readable");
    rule(ACL_ALLOW, ACL_ALL, "mine");

    CU_ASSERT_EQUAL(auto_create(1, "denied"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(auto_create(1, "readable"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(auto_create(1, "mine"), 0);
    CU_ASSERT_EQUAL(auto_create(1, "other"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    tear_down();
}

static int16_t
alter_broker_as(int client, const char *name, const char *value)
{
    struct incremental_alter_configs_request_resource_config config = {name, 0, value};
    struct incremental_alter_configs_request_resource resource = {4, "", &config, 1};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};
    const struct incremental_alter_configs_response *a =
        api_fixture_call(&f, client, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    return a->responses[0].error_code;
}

static void
alter_broker(const char *name, const char *value)
{
    CU_ASSERT_EQUAL(alter_broker_as(0, name, value), 0);
}

static void
test_defaults(void)
{
    int32_t listed;
    set_up(NULL);

    alter_broker("allow.everyone.if.no.acl.found", "false");
    CU_ASSERT_EQUAL(produce(1), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(metadata(1, "t", &listed), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(produce(0), 0);

    alter_broker("super.users", "User:bert; User:outside;User:outsider");
    CU_ASSERT_EQUAL(produce(1), 0);
    CU_ASSERT_EQUAL(create_topic(1, "x"), 0);

    CU_ASSERT_EQUAL(
        alter_broker_as(0, "super.users", "User:outsiders,outsider"), BUS_ERR_INVALID_CONFIG);
    alter_broker("super.users", "User:outside,User:outsiders");
    CU_ASSERT_EQUAL(create_topic(1, "y"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    tear_down();
}

/** Certificate subjects contain commas. */
static void
test_super_certificates(void)
{
    struct session *session;
    set_up(NULL);
    session = &f.clients[1].session;
    alter_broker("super.users", "User:CN=anna,O=there; User:CN=bert,O=there,User:CN=carl");

    static const struct {
        const char *principal;
        bool super;
    } all[] = {{"User:CN=anna,O=there", true}, {"User:CN=anna", false}, {"O=there", false},
        {"User:CN=bert,O=there", true}, {"User:CN=bert", false}, {"User:CN=carl", true}};
    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++) {
        snprintf(session->principal, sizeof session->principal, "%s", all[i].principal);
        CU_ASSERT_EQUAL(describe(1, 3, all_acls)->error_code,
            all[i].super ? 0 : BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    }
    tear_down();
}

/** Permission to change settings does not allow a client to make itself a super user. */
static void
test_no_promotion(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(add_acl(0, (struct acl_binding){ACL_CLUSTER, ACL_LITERAL, ACL_CLUSTER_NAME,
                                   "User:outsider", "*", ACL_ALTER_CONFIGS, ACL_ALLOW}),
        0);

    CU_ASSERT_EQUAL(alter_broker_as(1, "num.partitions", "2"), 0);
    CU_ASSERT_EQUAL(
        alter_broker_as(1, "super.users", "User:outsider"), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(alter_broker_as(1, "allow.everyone.if.no.acl.found", "true"),
        BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(
        alter_broker_as(1, "ssl.ca.location", "/ca.pem"), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(create_topic(1, "x"), BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    alter_broker("super.users", "User:outsider");
    CU_ASSERT_EQUAL(create_topic(1, "x"), 0);
    tear_down();
}

static int16_t
init_producer(int client)
{
    struct init_producer_id_request request = {.producer_id = -1, .producer_epoch = -1};
    const struct init_producer_id_response *a =
        api_fixture_call(&f, client, API_INIT_PRODUCER_ID, 4, &request);
    return a->error_code;
}

static void
test_idempotence(void)
{
    set_up(NULL);
    CU_ASSERT_EQUAL(init_producer(1), 0);

    alter_broker("allow.everyone.if.no.acl.found", "false");
    CU_ASSERT_EQUAL(init_producer(1), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);

    rule(ACL_ALLOW, ACL_WRITE, "somewhere");
    CU_ASSERT_EQUAL(init_producer(1), 0);
    tear_down();
}

static int16_t
find_coordinator(int client, const char *group)
{
    struct find_coordinator_request request = {
        .coordinator_keys = &group, .coordinator_keys_count = 1};
    const struct find_coordinator_response *a =
        api_fixture_call(&f, client, API_FIND_COORDINATOR, 4, &request);
    return a->coordinators[0].error_code;
}

static int16_t
heartbeat(int client, const char *group)
{
    struct heartbeat_request request = {.group_id = group, .member_id = "m"};
    const struct heartbeat_response *a = api_fixture_call(&f, client, API_HEARTBEAT, 3, &request);
    return a->error_code;
}

static void
test_groups(void)
{
    struct acl_binding group = {
        ACL_GROUP, ACL_PREFIXED, "team-", "User:outsider", "*", ACL_DESCRIBE, ACL_ALLOW};

    set_up(NULL);
    /* UNKNOWN_MEMBER_ID shows that a heartbeat has passed authorization. */
    CU_ASSERT_EQUAL(find_coordinator(1, "team-1"), 0);
    CU_ASSERT_EQUAL(heartbeat(1, "team-1"), BUS_ERR_UNKNOWN_MEMBER_ID);

    CU_ASSERT_EQUAL(add_acl(0, group), 0);
    CU_ASSERT_EQUAL(find_coordinator(1, "team-1"), 0);
    CU_ASSERT_EQUAL(heartbeat(1, "team-1"), BUS_ERR_GROUP_AUTHORIZATION_FAILED);

    group.operation = ACL_READ;
    CU_ASSERT_EQUAL(add_acl(0, group), 0);
    CU_ASSERT_EQUAL(heartbeat(1, "team-1"), BUS_ERR_UNKNOWN_MEMBER_ID);

    group.permission = ACL_DENY;
    group.operation = ACL_ALL;
    CU_ASSERT_EQUAL(add_acl(0, group), 0);
    CU_ASSERT_EQUAL(find_coordinator(1, "team-1"), BUS_ERR_GROUP_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(find_coordinator(1, "tea"), 0);
    tear_down();
}

/** Every group request rejects an unauthorized client. */
static void
test_every_group_request(void)
{
    const enum bus_err no = BUS_ERR_GROUP_AUTHORIZATION_FAILED;
    const char *name = "g";
    set_up(NULL);
    CU_ASSERT_EQUAL(add_acl(0, (struct acl_binding){ACL_GROUP, ACL_LITERAL, "g", "User:outsider",
                                   "*", ACL_ALL, ACL_DENY}),
        0);

    struct join_group_request join = {.group_id = name,
        .member_id = "",
        .protocol_type = "consumer",
        .session_timeout_ms = 10000};
    const struct join_group_response *joined = api_fixture_call(&f, 1, API_JOIN_GROUP, 5, &join);
    CU_ASSERT_EQUAL(joined->error_code, no);

    struct sync_group_request sync = {.group_id = name, .member_id = "m"};
    const struct sync_group_response *synced = api_fixture_call(&f, 1, API_SYNC_GROUP, 3, &sync);
    CU_ASSERT_EQUAL(synced->error_code, no);

    struct leave_group_request leave = {.group_id = name, .member_id = "m"};
    const struct leave_group_response *left = api_fixture_call(&f, 1, API_LEAVE_GROUP, 2, &leave);
    CU_ASSERT_EQUAL(left->error_code, no);
    leave.members = &(struct leave_group_request_member){.member_id = "m"};
    leave.members_count = 1;
    left = api_fixture_call(&f, 1, API_LEAVE_GROUP, 5, &leave);
    CU_ASSERT_EQUAL(left->error_code, no);

    struct offset_commit_request_topic_partition position = {.committed_offset = 1};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = &position, .partitions_count = 1};
    struct offset_commit_request commit = {.group_id = name,
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &topic,
        .topics_count = 1};
    const struct offset_commit_response *committed =
        api_fixture_call(&f, 1, API_OFFSET_COMMIT, 7, &commit);
    CU_ASSERT_EQUAL(committed->topics[0].partitions[0].error_code, no);

    struct offset_fetch_request fetch = {.group_id = name, .topics_count = -1};
    const struct offset_fetch_response *fetched =
        api_fixture_call(&f, 1, API_OFFSET_FETCH, 7, &fetch);
    CU_ASSERT_EQUAL(fetched->error_code, no);

    struct offset_delete_request forget = {.group_id = name};
    const struct offset_delete_response *forgot =
        api_fixture_call(&f, 1, API_OFFSET_DELETE, 0, &forget);
    CU_ASSERT_EQUAL(forgot->error_code, no);

    struct delete_groups_request delete_request = {.groups_names = &name, .groups_names_count = 1};
    const struct delete_groups_response *deleted =
        api_fixture_call(&f, 1, API_DELETE_GROUPS, 1, &delete_request);
    CU_ASSERT_EQUAL(deleted->results[0].error_code, no);

    struct describe_groups_request describe_request = {.groups = &name, .groups_count = 1};
    const struct describe_groups_response *shown =
        api_fixture_call(&f, 1, API_DESCRIBE_GROUPS, 4, &describe_request);
    CU_ASSERT_EQUAL(shown->groups[0].error_code, no);
    tear_down();
}

static int32_t
listed_groups(int client)
{
    struct list_groups_request request = {0};
    const struct list_groups_response *a =
        api_fixture_call(&f, client, API_LIST_GROUPS, 3, &request);
    return a->groups_count;
}

/** An unauthorized client can neither list nor delete an existing group. */
static void
test_hidden_group(void)
{
    const char *name = "g";
    set_up(NULL);
    struct offset_commit_request_topic_partition position = {.committed_offset = 1};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = &position, .partitions_count = 1};
    struct offset_commit_request commit = {.group_id = name,
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &topic,
        .topics_count = 1};

    if (api_fixture_send(&f, 0, API_OFFSET_COMMIT, 7, &commit) == API_PARKED)
        api_fixture_advance(&f, 0);
    const struct offset_commit_response *committed = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(committed);
    CU_ASSERT_EQUAL(committed->topics[0].partitions[0].error_code, 0);
    CU_ASSERT_EQUAL(listed_groups(1), 1);

    CU_ASSERT_EQUAL(add_acl(0, (struct acl_binding){ACL_GROUP, ACL_LITERAL, "*", "User:outsider",
                                   "*", ACL_READ, ACL_ALLOW}),
        0);
    CU_ASSERT_EQUAL(listed_groups(1), 1);
    struct delete_groups_request delete_request = {.groups_names = &name, .groups_names_count = 1};
    const struct delete_groups_response *deleted =
        api_fixture_call(&f, 1, API_DELETE_GROUPS, 1, &delete_request);
    CU_ASSERT_EQUAL(deleted->results[0].error_code, BUS_ERR_GROUP_AUTHORIZATION_FAILED);

    CU_ASSERT_EQUAL(add_acl(0, (struct acl_binding){ACL_GROUP, ACL_PREFIXED, "g", "User:outsider",
                                   "*", ACL_DESCRIBE, ACL_DENY}),
        0);
    CU_ASSERT_EQUAL(listed_groups(1), 0);
    CU_ASSERT_EQUAL(listed_groups(0), 1);
    tear_down();
}

/* ---- attached logs --------------------------------------------------------------------------- */

static const struct attach_partition_response *
attach(int client, int8_t access)
{
    struct attach_partition_request request = {.topic_name = "t",
        .access = access,
        .layout_version = SHM_LAYOUT_VERSION,
        .checks_caller = true};
    return api_fixture_call(&f, client, API_ATTACH_PARTITION, 0, &request);
}

static void
alter_topic(const char *name, const char *value)
{
    struct incremental_alter_configs_request_resource_config config = {name, 0, value};
    struct incremental_alter_configs_request_resource resource = {2, "t", &config, 1};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};
    const struct incremental_alter_configs_response *a =
        api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL(a->responses[0].error_code, 0);
}

/** Gives the unprivileged user direct write access. */
static void
trust(void)
{
    f.clients[1].session.groups[1] = API_FIXTURE_GID_DIRECT;
    f.clients[1].session.group_count = 2;
}

static void
test_evicts_writers(void)
{
    set_up(NULL);
    trust();
    const struct attach_partition_response *response = attach(1, WRITE);
    CU_ASSERT_EQUAL(response->access, WRITE);
    int32_t generation = response->generation;

    /* An unrelated ACL does not affect the attachment. */
    rule(ACL_ALLOW, ACL_READ, "other");
    CU_ASSERT_EQUAL(attach(0, WRITE)->generation, generation);
    rule(ACL_ALLOW, ACL_WRITE, "t");
    CU_ASSERT_EQUAL(attach(0, WRITE)->generation, generation);

    /* A revocation starts a new generation of the partition's shared memory. */
    rule(ACL_DENY, ACL_WRITE, "t");
    CU_ASSERT_EQUAL(attach(0, WRITE)->generation, generation + 1);
    CU_ASSERT_EQUAL(attach(1, WRITE)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    /* Access is revoked only once. */
    rule(ACL_DENY, ACL_ALTER, "t");
    CU_ASSERT_EQUAL(attach(0, WRITE)->generation, generation + 1);
    tear_down();
}

static void
test_evicts_readers(void)
{
    set_up(NULL);
    int32_t generation = attach(1, READ)->generation;

    rule(ACL_DENY, ACL_READ, "t");
    CU_ASSERT_EQUAL(attach(0, READ)->generation, generation + 1);
    CU_ASSERT_EQUAL(attach(1, READ)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    tear_down();
}

/** The access.* settings also revoke attachments. */
static void
test_narrowed_settings(void)
{
    set_up(NULL);
    trust();
    int32_t generation = attach(1, WRITE)->generation;

    alter_topic("retention.ms", "5000");
    CU_ASSERT_EQUAL(attach(0, WRITE)->generation, generation);

    alter_topic("access.direct", "self");
    CU_ASSERT_EQUAL(attach(0, WRITE)->generation, generation + 1);
    const struct attach_partition_response *response = attach(1, WRITE);
    CU_ASSERT_EQUAL(response->access, 0);
    CU_ASSERT(response->via_broker);

    /* The client can attach again as a reader, and is revoked again. */
    CU_ASSERT_EQUAL(attach(1, READ)->access, READ);
    alter_topic("access.read", "self");
    CU_ASSERT_EQUAL(attach(0, WRITE)->generation, generation + 2);
    tear_down();
}

/** Constraints that only busd can enforce disable direct writes. */
static void
test_broker_only_constraints(void)
{
    static const char *const rules[][3] = {{"flush.messages", "1000", "9223372036854775807"},
        {"message.timestamp.before.max.ms", "1000", "9223372036854775807"},
        {"message.timestamp.after.max.ms", "1000", "9223372036854775807"}};

    set_up(NULL);
    int32_t generation = attach(0, WRITE)->generation;

    for (size_t i = 0; i < sizeof rules / sizeof rules[0]; i++) {
        alter_topic(rules[i][0], rules[i][1]);
        const struct attach_partition_response *response = attach(0, WRITE);
        CU_ASSERT_EQUAL(response->access, 0);
        CU_ASSERT(response->via_broker);

        alter_topic(rules[i][0], rules[i][2]);
        response = attach(0, WRITE);
        CU_ASSERT_EQUAL(response->access, WRITE);
        CU_ASSERT_EQUAL(response->generation, ++generation);
    }
    tear_down();
}

static const struct unit_case cases[] = {
    {"ACLs are created, described and deleted, and survive a restart", test_acls},
    {"changing ACLs requires Alter on the cluster", test_acl_administration},
    {"topic ACLs apply to producing, reading and listing", test_topics},
    {"a topic is hidden without Describe", test_hidden_topic},
    {"offsets of a hidden topic are hidden, whether or not it exists", test_hidden_offsets},
    {"an ACL can grant topic creation and deletion", test_delegated},
    {"an authorized creation waits for a pending deletion", test_creates_again},
    {"topic ACLs apply to automatic creation", test_auto_creation},
    {"without ACLs, the default and super.users apply", test_defaults},
    {"super.users accepts certificate subjects", test_super_certificates},
    {"AlterConfigs permission cannot change super.users", test_no_promotion},
    {"write access to any topic allows idempotence", test_idempotence},
    {"group ACLs apply to FindCoordinator and Heartbeat", test_groups},
    {"group ACLs apply to every group request", test_every_group_request},
    {"ACLs hide groups and prevent their deletion", test_hidden_group},
    {"losing write access revokes the attachment", test_evicts_writers},
    {"losing read access revokes the attachment", test_evicts_readers},
    {"narrowing access settings revokes attachments", test_narrowed_settings},
    {"broker-enforced constraints disable direct writes", test_broker_only_constraints},
    {NULL, NULL},
};

void
register_api_security(void)
{
    unit_register("api_security", cases);
}
