/* SPDX-License-Identifier: Apache-2.0
 * DescribeConfigs, IncrementalAlterConfigs, AlterConfigs.
 */
#include "base/err.h"
#include "metadata/group_settings.h"
#include "unit/fixture/api.h"

#include <string.h>

enum { TOPIC = 2, BROKER = 4, GROUP = 32 };

static struct api_fixture f;

static const struct describe_configs_response_result *
describe(int client, int16_t version, int8_t type, const char *name, const char *key)
{
    struct describe_configs_request_resource resource = {.resource_type = type,
        .resource_name = name,
        .configuration_keys = &key,
        .configuration_keys_count = key ? 1 : -1};
    struct describe_configs_request request = {.resources = &resource,
        .resources_count = 1,
        .include_synonyms = true,
        .include_documentation = true};
    const struct describe_configs_response *response =
        api_fixture_call(&f, client, API_DESCRIBE_CONFIGS, version, &request);
    CU_ASSERT_EQUAL_FATAL(response->results_count, 1);
    CU_ASSERT_EQUAL(
        response->results[0].error_code != 0, response->results[0].error_message != NULL);
    return &response->results[0];
}

static const struct describe_configs_response_result_config *
describe_one(int16_t version, int8_t type, const char *name, const char *key)
{
    const struct describe_configs_response_result *result = describe(0, version, type, name, key);
    CU_ASSERT_EQUAL_FATAL(result->error_code, 0);
    CU_ASSERT_EQUAL_FATAL(result->configs_count, 1);
    CU_ASSERT_STRING_EQUAL(result->configs[0].name, key);
    return &result->configs[0];
}

static void
test_describes_topic(void)
{
    static const char *const settings[] = {"retention.ms=5000", NULL};
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, settings);

    for (int16_t version = 1; version <= 4; version++) {
        const struct describe_configs_response_result *all = describe(0, version, TOPIC, "t", NULL);
        CU_ASSERT_EQUAL(all->configs_count, (int32_t)setting_table_topic.count);

        /* An empty list of keys also selects all settings. */
        struct describe_configs_request_resource resource = {
            .resource_type = TOPIC, .resource_name = "t"};
        struct describe_configs_request none = {.resources = &resource, .resources_count = 1};
        const struct describe_configs_response *response =
            api_fixture_call(&f, 0, API_DESCRIBE_CONFIGS, version, &none);
        CU_ASSERT_EQUAL(response->results[0].configs_count, (int32_t)setting_table_topic.count);

        const struct describe_configs_response_result_config *entry =
            describe_one(version, TOPIC, "t", "retention.ms");
        CU_ASSERT_STRING_EQUAL(entry->value, "5000");
        CU_ASSERT_EQUAL(entry->config_source, SETTING_FROM_TOPIC);
        CU_ASSERT_EQUAL(entry->config_type, version >= 3 ? SETTING_LONG : 0);
        CU_ASSERT_EQUAL(entry->documentation != NULL, version >= 3);
        CU_ASSERT_FALSE(entry->read_only);
        CU_ASSERT_EQUAL_FATAL(entry->synonyms_count, 2);
        CU_ASSERT_STRING_EQUAL(entry->synonyms[0].name, "retention.ms");
        CU_ASSERT_STRING_EQUAL(entry->synonyms[1].name, "log.retention.ms");
        CU_ASSERT_STRING_EQUAL(entry->synonyms[1].value, "604800000");
        CU_ASSERT_EQUAL(entry->synonyms[1].source, SETTING_FROM_DEFAULT);
    }

    CU_ASSERT_TRUE(describe_one(4, TOPIC, "t", "storage.type")->read_only);
    CU_ASSERT_EQUAL(
        describe_one(4, TOPIC, "t", "message.timestamp.type")->config_type, SETTING_STRING);

    /* The settings that Kafka lacks are shown as read-only over TCP. */
    static const char *const own[] = {"flush.on.ack", "segment.preallocate.bytes", "access.read",
        "access.write", "access.direct", "access.parent", "access.sources"};
    for (size_t i = 0; i < sizeof own / sizeof own[0]; i++) {
        f.clients[0].session.listener_kind = API_LISTENER_UNIX;
        CU_ASSERT_FALSE(describe_one(4, TOPIC, "t", own[i])->read_only);
        f.clients[0].session.listener_kind = API_LISTENER_TCP;
        CU_ASSERT_TRUE(describe_one(4, TOPIC, "t", own[i])->read_only);
    }
    CU_ASSERT_FALSE(describe_one(4, TOPIC, "t", "retention.ms")->read_only);
    api_fixture_fini(&f);
}

static void
test_layers(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "log.retention.ms", "111"), 0);

    const struct describe_configs_response_result_config *entry =
        describe_one(4, TOPIC, "t", "retention.ms");
    CU_ASSERT_STRING_EQUAL(entry->value, "111");
    CU_ASSERT_EQUAL(entry->config_source, SETTING_FROM_STATIC);
    CU_ASSERT_EQUAL_FATAL(entry->synonyms_count, 2);
    CU_ASSERT_STRING_EQUAL(entry->synonyms[0].name, "log.retention.ms");
    CU_ASSERT_EQUAL(entry->synonyms[0].source, SETTING_FROM_STATIC);
    api_fixture_fini(&f);
}

static void
test_describes_busd(void)
{
    api_fixture_init(&f);
    CU_ASSERT_EQUAL(
        describe(1, 4, BROKER, "", NULL)->configs_count, (int32_t)setting_table_broker.count);

    const struct describe_configs_response_result_config *entry =
        describe_one(4, BROKER, "7", "num.partitions");
    CU_ASSERT_STRING_EQUAL(entry->value, "1");
    CU_ASSERT_FALSE(entry->read_only);
    CU_ASSERT_TRUE(describe_one(4, BROKER, "7", "socket.path")->read_only);
    api_fixture_fini(&f);
}

static void
test_describe_rejects(void)
{
    static const char *const closed[] = {"access.read=self", "access.write=self", NULL};
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, closed);

    CU_ASSERT_EQUAL(
        describe(0, 4, TOPIC, "nope", NULL)->error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(
        describe(1, 4, TOPIC, "t", NULL)->error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(describe(0, 4, BROKER, "8", NULL)->error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(describe(0, 4, 8, "7", NULL)->error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(describe(0, 4, TOPIC, "t", "no.such.key")->configs_count, 0);
    api_fixture_fini(&f);
}

/* ---- changes -------------------------------------------------------------------------------- */

struct change {
    int client;
    int8_t type;
    const char *resource, *name, *value;
    int8_t op;
    bool validate_only;
};

static int16_t
alter(int16_t version, const struct change *c)
{
    struct incremental_alter_configs_request_resource_config config = {c->name, c->op, c->value};
    struct incremental_alter_configs_request_resource resource = {c->type, c->resource, &config, 1};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1, .validate_only = c->validate_only};
    const struct incremental_alter_configs_response *response =
        api_fixture_call(&f, c->client, API_INCREMENTAL_ALTER_CONFIGS, version, &request);

    CU_ASSERT_EQUAL_FATAL(response->responses_count, 1);
    CU_ASSERT_EQUAL(
        response->responses[0].error_code != 0, response->responses[0].error_message != NULL);
    CU_ASSERT_STRING_EQUAL(response->responses[0].resource_name, c->resource);
    return response->responses[0].error_code;
}

/*
 * kafka-configs writes back everything that it reads for the empty broker name, along with the
 * requested change. It must therefore get only the cluster-wide values, which have source 3.
 */
static void
test_cluster_default(void)
{
    api_fixture_init(&f);
    struct change c = {0, BROKER, "", "num.partitions", "4", SETTING_OP_SET, false};
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "log.retention.ms", "111"), 0);

    f.clients[0].session.listener_kind = API_LISTENER_TCP;
    const struct describe_configs_response_result *all = describe(0, 4, BROKER, "", NULL);
    CU_ASSERT_EQUAL_FATAL(all->configs_count, 1);
    CU_ASSERT_STRING_EQUAL(all->configs[0].name, "num.partitions");
    CU_ASSERT_EQUAL(all->configs[0].config_source, 3);
    CU_ASSERT_EQUAL(all->configs[0].synonyms[0].source, 3);

    CU_ASSERT_EQUAL(describe(0, 4, BROKER, "", "log.retention.ms")->configs_count, 0);
    CU_ASSERT_EQUAL(describe_one(4, BROKER, "7", "num.partitions")->config_source, 3);
    api_fixture_fini(&f);
}

static int16_t
set(int8_t type, const char *resource, const char *name, const char *value)
{
    int8_t op = value ? SETTING_OP_SET : SETTING_OP_DELETE;
    return alter(1, &(struct change){0, type, resource, name, value, op, false});
}

static void
test_one_broker(void)
{
    static const char name[] = "num.partitions";
    const struct settings *effective = &f.controller.image.settings;
    api_fixture_init(&f);

    CU_ASSERT_EQUAL(set(BROKER, "7", name, NULL), 0);
    CU_ASSERT_EQUAL(set(BROKER, "7", name, "2"), 0);
    CU_ASSERT_EQUAL(set(BROKER, "", name, "3"), 0);
    CU_ASSERT_EQUAL(set(BROKER, "7", "partitions.max", "1"), BUS_ERR_INVALID_CONFIG);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, name, "4"), 0);
    CU_ASSERT_EQUAL(settings_int(effective, BROKER_NUM_PARTITIONS), 2);

    /* The sources 2 to 5 are this broker, all brokers, the static setting and the default. */
    const struct describe_configs_response_result_config *entry =
        describe_one(4, BROKER, "7", name);
    CU_ASSERT_EQUAL_FATAL(entry->synonyms_count, 4);
    for (int i = 0; i < 4; i++)
        CU_ASSERT(entry->synonyms[i].source == 2 + i && entry->synonyms[i].value[0] == "2341"[i]);

    CU_ASSERT_EQUAL(set(BROKER, "7", name, NULL), 0);
    CU_ASSERT_EQUAL(settings_int(effective, BROKER_NUM_PARTITIONS), 3);

    /* A single broker is all brokers, so it accepts a shared setting under its own name. */
    CU_ASSERT_EQUAL(set(BROKER, "7", "log.retention.ms", "5"), 0);
    CU_ASSERT_EQUAL(settings_source(effective, BROKER_TOPIC_RETENTION_MS), SETTING_FROM_DYNAMIC);
    f.clients[0].session.listener_kind = API_LISTENER_TCP;
    CU_ASSERT_EQUAL(describe_one(4, BROKER, "7", "log.retention.ms")->config_source, 2);
    api_fixture_fini(&f);
}

static const char session_name[] = "consumer.session.timeout.ms";
static const char interval_name[] = "consumer.heartbeat.interval.ms";

static bool
group_has(const char *group, int64_t session_ms, int64_t interval_ms)
{
    const struct metadata_image *image = &f.controller.image;
    return image_group_setting(image, group, GROUP_CONSUMER_SESSION_TIMEOUT_MS) == session_ms &&
           image_group_setting(image, group, GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS) == interval_ms;
}

static void
test_group_values(void)
{
    api_fixture_init(&f);
    CU_ASSERT(group_has("g", 45000, 500));

    CU_ASSERT_EQUAL(set(GROUP, "g", session_name, "5999"), BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(set(GROUP, "g", session_name, "31m"), BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(set(GROUP, "g", interval_name, "45s"), BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_EQUAL(
        set(BROKER, "", "group.consumer.heartbeat.interval.ms", "45s"), BUS_ERR_INVALID_CONFIG);

    CU_ASSERT_EQUAL(set(GROUP, "g", session_name, "1m"), 0);
    CU_ASSERT_EQUAL(set(GROUP, "g", interval_name, "30s"), 0);
    CU_ASSERT_EQUAL(set(BROKER, "", "group.consumer.session.timeout.ms", "7s"), 0);
    api_fixture_restart(&f);
    CU_ASSERT(group_has("g", 60000, 30000) && group_has("other", 7000, 500));
    CU_ASSERT_EQUAL(describe_one(4, GROUP, "g", session_name)->config_source, 8);

    /* A lower maximum caps the group's session timeout, and the interval at a third of that. */
    CU_ASSERT_EQUAL(set(BROKER, "", "group.max.session.timeout.ms", "9s"), 0);
    CU_ASSERT(group_has("g", 9000, 3000));

    CU_ASSERT_EQUAL(set(GROUP, "g", session_name, NULL), 0);
    CU_ASSERT_EQUAL(set(GROUP, "g", interval_name, NULL), 0);
    api_fixture_restart(&f);
    CU_ASSERT(group_has("g", 7000, 500) && f.controller.image.group_settings.count == 0);
    api_fixture_fini(&f);
}

static int
load_entry(void *snapshot, const struct image_entry *entry)
{
    return image_load_entry(snapshot, entry);
}

static void
ignore_delta(void *context, const struct metadata_delta *delta)
{
    (void)context;
    (void)delta;
}

static void
test_snapshot(void)
{
    struct metadata_image *image = &f.controller.image, snapshot;
    api_fixture_init(&f);
    CU_ASSERT_EQUAL(set(GROUP, "g", session_name, "1m"), 0);
    CU_ASSERT_EQUAL(set(BROKER, "7", "num.partitions", "2"), 0);

    image_init(&snapshot, &f.static_settings);
    CU_ASSERT_EQUAL(image_encode(image, load_entry, &snapshot), 0);

    CU_ASSERT_EQUAL(set(GROUP, "g", session_name, NULL), 0);
    CU_ASSERT_EQUAL(set(GROUP, "later", session_name, "1m"), 0);
    CU_ASSERT_EQUAL(set(BROKER, "7", "num.partitions", "3"), 0);

    image_install(image, &snapshot, ignore_delta, NULL);
    image_fini(&snapshot);

    CU_ASSERT(group_has("g", 60000, 500) && group_has("later", 45000, 500));
    CU_ASSERT_EQUAL(settings_int(&image->settings, BROKER_NUM_PARTITIONS), 2);
    api_fixture_fini(&f);
}

static void
test_group_limits(void)
{
    char id[SETTINGS_NAME_BYTES_MAX + 2] = "";
    api_fixture_init(&f);

    CU_ASSERT_EQUAL(set(GROUP, id, session_name, "1m"), BUS_ERR_INVALID_GROUP_ID);
    memset(id, 'x', sizeof id - 1);
    CU_ASSERT_EQUAL(set(GROUP, id, session_name, "1m"), BUS_ERR_INVALID_GROUP_ID);

    /* id + 1 is the longest valid id. */
    CU_ASSERT_EQUAL(set(BROKER, "", "groups.max", "1"), 0);
    CU_ASSERT_EQUAL(set(GROUP, id + 1, session_name, "1m"), 0);
    CU_ASSERT_EQUAL(set(GROUP, "g", session_name, "1m"), BUS_ERR_POLICY_VIOLATION);
    CU_ASSERT_EQUAL(set(GROUP, "g", session_name, NULL), 0);
    CU_ASSERT_EQUAL(set(GROUP, id + 1, interval_name, "1s"), 0);

    api_fixture_restart(&f);
    CU_ASSERT(group_has(id + 1, 60000, 1000));
    api_fixture_fini(&f);
}

static void
grant_on_group(const char *group, enum acl_operation operation, const char *principal)
{
    const struct acl_binding acl = {.resource = ACL_GROUP,
        .name = group,
        .pattern = ACL_LITERAL,
        .principal = principal,
        .host = "*",
        .operation = operation,
        .permission = ACL_ALLOW};
    const struct metadata_record record = {
        .type = METADATA_ACL_ADD, .id = {{(uint8_t)group[0]}}, .acl = &acl};
    CU_ASSERT_EQUAL(controller_propose_and_wait(&f.controller, &record), 0);
}

static void
test_group_rights(void)
{
    struct change c = {1, GROUP, "mine", session_name, "1m", SETTING_OP_SET, false};
    api_fixture_init(&f);

    CU_ASSERT_EQUAL(alter(1, &c), BUS_ERR_GROUP_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(describe(1, 4, GROUP, "theirs", NULL)->configs_count, GROUP_SETTINGS);

    grant_on_group("mine", ACL_ALTER_CONFIGS, "User:*");
    grant_on_group("theirs", ACL_ALL, "User:another");
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_EQUAL(describe(1, 4, GROUP, "mine", NULL)->error_code, 0);
    CU_ASSERT_EQUAL(
        describe(1, 4, GROUP, "theirs", NULL)->error_code, BUS_ERR_GROUP_AUTHORIZATION_FAILED);

    c = (struct change){1, GROUP, "theirs", session_name, "1m", SETTING_OP_SET, false};
    CU_ASSERT_EQUAL(alter(1, &c), BUS_ERR_GROUP_AUTHORIZATION_FAILED);
    c = (struct change){1, BROKER, "7", "num.partitions", "2", SETTING_OP_SET, false};
    CU_ASSERT_EQUAL(alter(1, &c), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT(group_has("theirs", 45000, 500) && f.controller.image.node_settings.count == 0);

    CU_ASSERT_EQUAL(set(GROUP, "theirs", session_name, "1m"), 0);
    int8_t type = GROUP;
    const struct list_config_resources_response *listed = api_fixture_call(
        &f, 1, API_LIST_CONFIG_RESOURCES, 1, &(struct list_config_resources_request){&type, 1});
    CU_ASSERT_EQUAL_FATAL(listed->config_resources_count, 1);
    CU_ASSERT_STRING_EQUAL(listed->config_resources[0].resource_name, "mine");

    /* A group without an ACL might read any topic, so it is no longer listed once there is a topic
     * that the client may not read. */
    const struct list_config_resources_request list = {&type, 1};
    CU_ASSERT_EQUAL(set(GROUP, "plain", session_name, "1m"), 0);
    api_fixture_create_topic(&f, "t", 1, NULL);
    listed = api_fixture_call(&f, 1, API_LIST_CONFIG_RESOURCES, 1, &list);
    CU_ASSERT_EQUAL(listed->config_resources_count, 2);
    CU_ASSERT_EQUAL(set(TOPIC, "t", "access.read", "self"), 0);
    listed = api_fixture_call(&f, 1, API_LIST_CONFIG_RESOURCES, 1, &list);
    CU_ASSERT_EQUAL_FATAL(listed->config_resources_count, 1);
    CU_ASSERT_STRING_EQUAL(listed->config_resources[0].resource_name, "mine");
    listed = api_fixture_call(&f, 0, API_LIST_CONFIG_RESOURCES, 1, &list);
    CU_ASSERT_EQUAL(listed->config_resources_count, 3);
    api_fixture_fini(&f);
}

/*
 * The deletion of an unknown setting is ignored as in Kafka, except on the Unix socket, where a
 * busctl user should learn of a typo.
 */
static void
test_delete_unknown_setting(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);

    struct change c = {0, TOPIC, "t", "retention.m", NULL, SETTING_OP_DELETE, false};
    CU_ASSERT_EQUAL(alter(1, &c), BUS_ERR_INVALID_CONFIG);

    f.clients[0].session.listener_kind = API_LISTENER_TCP;
    CU_ASSERT_EQUAL(alter(1, &c), 0);

    c.op = SETTING_OP_SUBTRACT;
    c.value = "x";
    CU_ASSERT_EQUAL(alter(1, &c), BUS_ERR_INVALID_CONFIG);
    api_fixture_fini(&f);
}

static void
test_alters_topic(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);

    struct change c = {0, TOPIC, "t", "retention.ms", "1000", SETTING_OP_SET, true};
    CU_ASSERT_EQUAL(alter(0, &c), 0);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", c.name)->value, "604800000");

    c.validate_only = false;
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", c.name)->value, "1000");

    api_fixture_restart(&f);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", c.name)->value, "1000");

    c.op = SETTING_OP_DELETE;
    c.value = NULL;
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", c.name)->value, "604800000");

    c = (struct change){0, TOPIC, "t", "cleanup.policy", "compact", SETTING_OP_APPEND, false};
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", c.name)->value, "delete,compact");

    c.op = SETTING_OP_SUBTRACT;
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", c.name)->value, "delete");
    api_fixture_fini(&f);
}

static void
test_duplicate_resources(void)
{
    struct incremental_alter_configs_request_resource_config set = {
        "retention.ms", SETTING_OP_SET, "1000"};
    struct incremental_alter_configs_request_resource resources[] = {
        {TOPIC, "t", &set, 1}, {TOPIC, "u", &set, 1}, {TOPIC, "t", &set, 1}};
    struct incremental_alter_configs_request request = {
        .resources = resources, .resources_count = 3};
    struct alter_configs_request_resource_config plain = {"retention.ms", "2000"};
    struct alter_configs_request_resource whole[] = {
        {TOPIC, "t", &plain, 1}, {TOPIC, "u", &plain, 1}, {TOPIC, "t", &plain, 1}};
    struct alter_configs_request replace = {whole, 3, false};

    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    api_fixture_create_topic(&f, "u", 1, NULL);

    const struct incremental_alter_configs_response *response =
        api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(response->responses[1].error_code, 0);
    CU_ASSERT_EQUAL(response->responses[2].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", "retention.ms")->value, "604800000");

    const struct alter_configs_response *replaced =
        api_fixture_call(&f, 0, API_ALTER_CONFIGS, 2, &replace);
    CU_ASSERT_EQUAL(replaced->responses[0].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(replaced->responses[1].error_code, 0);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "u", "retention.ms")->value, "2000");
    api_fixture_fini(&f);
}

static void
test_reaches_open_logs(void)
{
    struct batch_builder builder;
    api_fixture_init(&f);
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
    api_fixture_create_topic(&f, "t", 1, NULL);

    struct bytes batch = api_fixture_batch(&builder, 20, 1, 0);
    CU_ASSERT(batch.len > 200);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", batch, NULL), 0);

    struct change c = {0, TOPIC, "t", "max.message.bytes", "200", SETTING_OP_SET, false};
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", batch, NULL), BUS_ERR_MESSAGE_TOO_LARGE);

    c = (struct change){0, TOPIC, "t", "max.message.bytes", NULL, SETTING_OP_DELETE, false};
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", batch, NULL), 0);

    c = (struct change){0, BROKER, "", "message.max.bytes", "200", SETTING_OP_SET, false};
    CU_ASSERT_EQUAL(alter(1, &c), 0);
    CU_ASSERT_EQUAL(api_fixture_produce(&f, 0, "t", batch, NULL), BUS_ERR_MESSAGE_TOO_LARGE);

    builder_fini(&builder);
    api_fixture_fini(&f);
}

static void
test_alter_rejects(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);

    static const struct {
        struct change change;
        int16_t code;
    } entries[] = {
        {{1, TOPIC, "t", "retention.ms", "1", 0, false}, BUS_ERR_TOPIC_AUTHORIZATION_FAILED},
        {{0, TOPIC, "nope", "retention.ms", "1", 0, false}, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION},
        {{0, TOPIC, "t", "retention.ms", "x", 0, false}, BUS_ERR_INVALID_CONFIG},
        {{0, TOPIC, "t", "retention.ms", "-2", 0, true}, BUS_ERR_INVALID_CONFIG},
        {{0, TOPIC, "t", "retention.m", "1", 0, false}, BUS_ERR_INVALID_CONFIG},
        {{0, TOPIC, "t", "storage.type", "memory", 0, false}, BUS_ERR_INVALID_CONFIG},
        {{0, TOPIC, "t", "retention.ms", "1", 2, false}, BUS_ERR_INVALID_CONFIG},
        {{0, TOPIC, "t", "retention.ms", "1", 4, false}, BUS_ERR_INVALID_REQUEST},
        {{0, TOPIC, "t", "retention.ms", "1", -1, false}, BUS_ERR_INVALID_REQUEST},
        {{0, TOPIC, "t", "retention.ms", NULL, 0, false}, BUS_ERR_INVALID_REQUEST},
        {{0, BROKER, "8", "num.partitions", "2", 0, false}, BUS_ERR_INVALID_REQUEST},
        {{0, BROKER, "7", "socket.path", "/x", 0, false}, BUS_ERR_INVALID_CONFIG},
        {{0, BROKER, "7", "num.partitions", "0", 0, false}, BUS_ERR_INVALID_CONFIG},
        {{0, GROUP, "g", "a", "b", 0, false}, BUS_ERR_INVALID_CONFIG},
        {{0, 16, "m", "a", "b", 0, false}, BUS_ERR_INVALID_REQUEST},
    };

    for (size_t i = 0; i < sizeof entries / sizeof entries[0]; i++)
        CU_ASSERT_EQUAL(alter(1, &entries[i].change), entries[i].code);
    api_fixture_fini(&f);
}

static void
test_all_or_none(void)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);

    struct incremental_alter_configs_request_resource_config configs[] = {
        {"retention.ms", SETTING_OP_SET, "1"}, {"segment.ms", SETTING_OP_SET, "never"}};
    struct incremental_alter_configs_request_resource resource = {TOPIC, "t", configs, 2};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};

    const struct incremental_alter_configs_response *response =
        api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", "retention.ms")->value, "604800000");

    /* The same setting twice. */
    configs[1] = configs[0];
    response = api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, BUS_ERR_INVALID_REQUEST);
    api_fixture_fini(&f);
}

static void
test_replaces(void)
{
    static const char *const settings[] = {"delete.retention.ms=5000", "retention.bytes=9000000",
        "segment.ms=6000", "storage.type=memory", NULL};
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, settings);

    /* The request in version 0 only validates. */
    for (int16_t version = 0; version <= 2; version++) {
        struct alter_configs_request_resource_config config = {"segment.ms", "7000"};
        struct alter_configs_request_resource resource = {TOPIC, "t", &config, 1};
        struct alter_configs_request request = {&resource, 1, version == 0};
        const struct alter_configs_response *response =
            api_fixture_call(&f, 0, API_ALTER_CONFIGS, version, &request);
        CU_ASSERT_EQUAL(response->responses[0].error_code, 0);
        CU_ASSERT_STRING_EQUAL(
            describe_one(4, TOPIC, "t", "segment.ms")->value, version == 0 ? "6000" : "7000");
        CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", "delete.retention.ms")->value,
            version == 0 ? "5000" : "86400000");
        CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", "retention.bytes")->value, "9000000");
        CU_ASSERT_STRING_EQUAL(describe_one(4, TOPIC, "t", "storage.type")->value, "memory");
    }

    struct alter_configs_request_resource_config config = {"segment.ms", "soon"};
    struct alter_configs_request_resource resource = {TOPIC, "t", &config, 1};
    struct alter_configs_request request = {&resource, 1, false};
    const struct alter_configs_response *response =
        api_fixture_call(&f, 0, API_ALTER_CONFIGS, 2, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, BUS_ERR_INVALID_CONFIG);
    response = api_fixture_call(&f, 1, API_ALTER_CONFIGS, 2, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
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
    return count;
}

/* Each change waits for the disk, so the request yields between them. */
static void
test_time_slices(void)
{
    enum { MANY = 3 };
    static const char *const names[MANY] = {"a", "b", "c"};
    struct incremental_alter_configs_request_resource_config config = {"retention.ms", 0, "5000"};
    struct incremental_alter_configs_request_resource changed[MANY];
    struct alter_configs_request_resource replaced[MANY];

    api_fixture_init(&f);
    for (int i = 0; i < MANY; i++) {
        api_fixture_create_topic(&f, names[i], 1, NULL);
        changed[i] =
            (struct incremental_alter_configs_request_resource){TOPIC, names[i], &config, 1};
        replaced[i] = (struct alter_configs_request_resource){
            .resource_type = TOPIC, .resource_name = names[i]};
    }

    struct incremental_alter_configs_request change = {
        .resources = changed, .resources_count = MANY};
    struct alter_configs_request replace = {replaced, MANY, false};

    f.mono_step_ms = 20;
    CU_ASSERT_EQUAL(
        count_time_slices(api_fixture_send(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &change)),
        MANY);
    const struct incremental_alter_configs_response *a = api_fixture_response(&f, 0);
    CU_ASSERT_EQUAL(
        count_time_slices(api_fixture_send(&f, 0, API_ALTER_CONFIGS, 2, &replace)), MANY);
    const struct alter_configs_response *b = api_fixture_response(&f, 0);
    f.mono_step_ms = 0;

    CU_ASSERT_EQUAL_FATAL(a->responses_count, MANY);
    CU_ASSERT_EQUAL_FATAL(b->responses_count, MANY);
    for (int i = 0; i < MANY; i++) {
        CU_ASSERT_EQUAL(a->responses[i].error_code, 0);
        CU_ASSERT_EQUAL(b->responses[i].error_code, 0);
        CU_ASSERT_STRING_EQUAL(b->responses[i].resource_name, names[i]);
        CU_ASSERT_STRING_NOT_EQUAL(describe_one(4, TOPIC, names[i], "retention.ms")->value, "5000");
    }
    api_fixture_fini(&f);
}

/** Looking up many names is slow, so their number is limited and the request yields. */
static void
test_many_names(void)
{
    enum { MANY = 3, NAMES = 1001 };
    static const char *names[NAMES];
    struct describe_configs_request_resource requested[MANY];
    struct describe_configs_request request = {.resources = requested, .resources_count = MANY};

    api_fixture_init(&f);
    api_fixture_create_topic(&f, "a", 1, NULL);
    for (int i = 0; i < NAMES; i++)
        names[i] = "retention.ms";
    for (int i = 0; i < MANY; i++)
        requested[i] = (struct describe_configs_request_resource){TOPIC, "a", names, NAMES - i};

    f.mono_step_ms = 20;
    CU_ASSERT_EQUAL(
        count_time_slices(api_fixture_send(&f, 0, API_DESCRIBE_CONFIGS, 4, &request)), MANY - 1);
    f.mono_step_ms = 0;

    const struct describe_configs_response *a = api_fixture_response(&f, 0);
    CU_ASSERT_PTR_NOT_NULL_FATAL(a);
    CU_ASSERT_EQUAL_FATAL(a->results_count, MANY);
    CU_ASSERT_EQUAL(a->results[0].error_code, BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(a->results[1].error_code, 0);
    CU_ASSERT_EQUAL(a->results[2].configs_count, 1);
    api_fixture_fini(&f);
}

/* ---- quotas --------------------------------------------------------------------------------- */

struct quota_change {
    const char *type, *name, *key;
    double value;
    bool remove;
};

static int16_t
alter_quota(int client, const struct quota_change *c, bool validate_only)
{
    struct alter_client_quotas_request_entry_entity entity = {c->type, c->name};
    struct alter_client_quotas_request_entry_op op = {c->key, c->value, c->remove};
    struct alter_client_quotas_request_entry entry = {&entity, 1, &op, 1};
    struct alter_client_quotas_request request = {&entry, 1, validate_only};
    const struct alter_client_quotas_response *a =
        api_fixture_call(&f, client, API_ALTER_CLIENT_QUOTAS, 1, &request);

    CU_ASSERT_EQUAL_FATAL(a->entries_count, 1);
    CU_ASSERT_EQUAL(a->entries[0].error_code != 0, a->entries[0].error_message != NULL);
    CU_ASSERT_STRING_EQUAL(a->entries[0].entity[0].entity_type, c->type);
    return a->entries[0].error_code;
}

/** Describes quotas with a one-component filter, or with no filter if `type` is NULL. */
static const struct describe_client_quotas_response *
find_quotas(const char *type, int8_t match, bool strict)
{
    struct describe_client_quotas_request_component component = {type, match, match ? NULL : "x"};
    struct describe_client_quotas_request request = {&component, type ? 1 : 0, strict};
    return api_fixture_call(&f, 0, API_DESCRIBE_CLIENT_QUOTAS, 1, &request);
}

static void
test_quotas(void)
{
    struct quota_change rate = {"user", NULL, "producer_byte_rate", 1000, false};
    const struct quota_change percentage = {"user", NULL, "request_percentage", 50, false};

    api_fixture_init(&f);
    CU_ASSERT_EQUAL(find_quotas("user", 2, true)->entries_count, 0);

    CU_ASSERT_EQUAL(alter_quota(0, &rate, true), 0);
    CU_ASSERT_EQUAL(find_quotas("user", 2, true)->entries_count, 0);
    CU_ASSERT_EQUAL(alter_quota(1, &rate, false), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);

    CU_ASSERT_EQUAL(alter_quota(0, &rate, false), 0);
    CU_ASSERT_EQUAL(alter_quota(0, &percentage, false), 0);
    CU_ASSERT_STRING_EQUAL(describe_one(4, BROKER, "7", "quota.producer.default")->value, "1000");

    const struct describe_client_quotas_response *found = find_quotas("user", 2, true);
    CU_ASSERT_EQUAL_FATAL(found->entries_count, 1);
    CU_ASSERT_STRING_EQUAL(found->entries[0].entity[0].entity_type, "user");
    CU_ASSERT_PTR_NULL(found->entries[0].entity[0].entity_name);
    CU_ASSERT_EQUAL_FATAL(found->entries[0].values_count, 2);
    CU_ASSERT_STRING_EQUAL(found->entries[0].values[0].key, "producer_byte_rate");
    CU_ASSERT_EQUAL(found->entries[0].values[0].value, 1000);
    CU_ASSERT_EQUAL(found->entries[0].values[1].value, 50);

    /* The match types are 0 for an exact name, 1 for the default entity and 2 for any. */
    CU_ASSERT_EQUAL(find_quotas("user", 1, true)->entries_count, 1);
    CU_ASSERT_EQUAL(find_quotas(NULL, 0, false)->entries_count, 1);
    CU_ASSERT_EQUAL(find_quotas(NULL, 0, true)->entries_count, 0);
    CU_ASSERT_EQUAL(find_quotas("user", 0, false)->entries_count, 0);
    CU_ASSERT_EQUAL(find_quotas("client-id", 2, false)->entries_count, 0);
    CU_ASSERT_EQUAL(find_quotas("user", 3, false)->error_code, BUS_ERR_INVALID_REQUEST);

    rate.value = 1e300;
    CU_ASSERT_EQUAL(alter_quota(0, &rate, false), 0);
    CU_ASSERT_STRING_EQUAL(
        describe_one(4, BROKER, "7", "quota.producer.default")->value, "9223372036854775807");

    rate.remove = true;
    CU_ASSERT_EQUAL(alter_quota(0, &rate, false), 0);
    CU_ASSERT_EQUAL(find_quotas("user", 2, true)->entries[0].values_count, 1);
    api_fixture_fini(&f);
}

static void
test_quotas_rejected(void)
{
    static const struct {
        struct quota_change change;
        int16_t code;
    } entries[] = {
        {{"user", "anna", "producer_byte_rate", 1, false}, BUS_ERR_INVALID_REQUEST},
        {{"client-id", NULL, "producer_byte_rate", 1, false}, BUS_ERR_INVALID_REQUEST},
        {{"user", NULL, "controller_mutation_rate", 1, false}, BUS_ERR_INVALID_REQUEST},
        {{"user", NULL, "producer_byte_rate", 0, false}, BUS_ERR_INVALID_REQUEST},
        {{"user", NULL, "producer_byte_rate", -1, false}, BUS_ERR_INVALID_REQUEST},
        {{"user", NULL, "producer_byte_rate", 1.5, false}, BUS_ERR_INVALID_REQUEST},
        {{"user", NULL, "request_percentage", 101, false}, BUS_ERR_INVALID_CONFIG},
    };

    api_fixture_init(&f);
    for (size_t i = 0; i < sizeof entries / sizeof entries[0]; i++)
        CU_ASSERT_EQUAL(alter_quota(0, &entries[i].change, false), entries[i].code);

    struct alter_client_quotas_request_entry_entity entity = {"user", NULL};
    struct alter_client_quotas_request_entry_op ops[4] = {{"request_percentage", 5, false},
        {"request_percentage", 5, false}, {"request_percentage", 5, false},
        {"request_percentage", 5, false}};
    struct alter_client_quotas_request_entry entry = {&entity, 1, ops, 4};
    struct alter_client_quotas_request request = {&entry, 1, false};
    const struct alter_client_quotas_response *a =
        api_fixture_call(&f, 0, API_ALTER_CLIENT_QUOTAS, 0, &request);
    CU_ASSERT_EQUAL(a->entries[0].error_code, BUS_ERR_INVALID_REQUEST);
    api_fixture_fini(&f);
}

/** Each resource adds several kilobytes to the response. */
static void
test_too_many_resources(void)
{
    enum { LIMIT = 102 }; /* 100, plus 2 for the one topic */
    struct describe_configs_request_resource resources[LIMIT + 1];
    struct describe_configs_request request = {.resources = resources, .resources_count = LIMIT};
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    for (int i = 0; i <= LIMIT; i++)
        resources[i] = (struct describe_configs_request_resource){
            .resource_type = BROKER, .resource_name = "1", .configuration_keys_count = -1};

    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, API_DESCRIBE_CONFIGS, 4, &request), API_RESPONDED);

    request.resources_count++;
    CU_ASSERT_EQUAL(
        api_fixture_send(&f, 0, API_DESCRIBE_CONFIGS, 4, &request), -BUS_ERR_INVALID_REQUEST);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"rejects an excessive number of resources", test_too_many_resources},
    {"describes a topic with synonyms and documentation", test_describes_topic},
    {"reports the source of each value", test_layers},
    {"describes the broker by node id and by the empty name", test_describes_busd},
    {"Kafka clients get the cluster-wide defaults for the empty name", test_cluster_default},
    {"a value for one broker overrides that for all", test_one_broker},
    {"group settings are checked, stored and limited by the broker's", test_group_values},
    {"a snapshot carries the settings of groups and of one broker", test_snapshot},
    {"the ids and the number of groups with settings are limited", test_group_limits},
    {"group settings need the ACLs of their group", test_group_rights},
    {"deleting an unknown setting is ignored for Kafka clients", test_delete_unknown_setting},
    {"rejects unknown and unauthorized resources", test_describe_rejects},
    {"alters a topic with each operation", test_alters_topic},
    {"does not alter a resource that is listed twice", test_duplicate_resources},
    {"applies changes to open logs immediately", test_reaches_open_logs},
    {"rejects invalid changes", test_alter_rejects},
    {"applies the changes to a resource atomically", test_all_or_none},
    {"AlterConfigs replaces the overrides, except protections", test_replaces},
    {"yields while altering many resources", test_time_slices},
    {"yields while looking up many names", test_many_names},
    {"describes and alters the default user quota", test_quotas},
    {"rejects unsupported and invalid quotas", test_quotas_rejected},
    {NULL, NULL},
};

void
register_api_configs(void)
{
    unit_register("api_configs", cases);
}
