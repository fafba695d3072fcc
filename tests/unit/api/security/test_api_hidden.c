/* SPDX-License-Identifier: Apache-2.0
 * A closed topic and its groups are hidden from another user in every request, and knowing their
 * names and ids does not let that user act. The requests are generated from their schemas, so a new
 * one is covered too.
 */
#include "api/request/handlers.h"
#include "api/status/activity.h"
#include "coordinator/offsets/offsets.h"
#include "record/batch.h"
#include "unit/fixture/api.h"

#include <stdio.h>
#include <string.h>

#define TOPIC "closed-payroll"
#define GROUP "closed-billing"
#define IDLE_GROUP "closed-archive" /* has only offsets */
#define INSTANCE "closed-instance"

enum { OWNER = 0, OUTSIDER = 1 };
enum { TIMEOUT_MS = 1800000 };

static struct api_fixture f;
static struct uuid topic_id;
static char member_id[128];
static int32_t generation;

/* A subscription of version 0 to TOPIC. It also serves as the assignment. */
static const char subscription_text[] = "\0\0\0\0\0\1\0\16" TOPIC "\377\377\377\377";
static const struct bytes subscription = {
    (const uint8_t *)subscription_text, sizeof subscription_text - 1};

/** Sends a request, and lets the time pass that it waits for. Returns its response, or NULL. */
static void *
call(int client, int16_t key, int16_t version, const void *request)
{
    int rc = api_fixture_send(&f, client, key, version, request);
    for (int i = 0; rc == API_PARKED && f.clients[client].response_count == 0 && i < 100; i++)
        api_fixture_advance(&f, 50);
    if (rc == API_PARKED && !api_cancel_long_poll(f.api, &f.clients[client].session))
        api_fixture_settle(&f, client);
    return api_fixture_response(&f, client);
}

static void
allow(enum acl_resource resource, const char *name, const char *user, enum acl_operation operation)
{
    struct create_acls_request_creation creation = {(int8_t)resource, name,
        strchr(name, '*') || resource == ACL_CLUSTER ? ACL_LITERAL : ACL_PREFIXED, user, "*",
        (int8_t)operation, ACL_ALLOW};
    const struct create_acls_response *response =
        call(OWNER, API_CREATE_ACLS, 3, &(struct create_acls_request){&creation, 1});
    CU_ASSERT_EQUAL_FATAL(response->results[0].error_code, 0);
}

/** Changes a setting of a topic, or of the broker if `topic` is "". */
static void
configure(const char *topic, const char *name, const char *value)
{
    struct incremental_alter_configs_request_resource_config config = {name, 0, value};
    struct incremental_alter_configs_request_resource resource = {
        topic[0] ? 2 : 4, topic, &config, 1};
    struct incremental_alter_configs_request request = {
        .resources = &resource, .resources_count = 1};
    const struct incremental_alter_configs_response *response =
        call(OWNER, API_INCREMENTAL_ALTER_CONFIGS, 1, &request);
    CU_ASSERT_EQUAL_FATAL(response->responses[0].error_code, 0);
}

static int16_t
commit(int client, const char *group, const char *member, const char *topic)
{
    struct offset_commit_request request = {.group_id = group,
        .generation_id_or_member_epoch = member[0] ? generation : -1,
        .member_id = member,
        .topics = &(struct offset_commit_request_topic){.name = topic,
            .partitions = &(struct offset_commit_request_topic_partition){0},
            .partitions_count = 1},
        .topics_count = 1};
    const struct offset_commit_response *response = call(client, API_OFFSET_COMMIT, 7, &request);
    return response->topics[0].partitions[0].error_code;
}

static const struct join_group_response *
join(int client, const char *member)
{
    struct join_group_request request = {.group_id = GROUP,
        .session_timeout_ms = TIMEOUT_MS,
        .rebalance_timeout_ms = TIMEOUT_MS,
        .member_id = member,
        .group_instance_id = INSTANCE,
        .protocol_type = "consumer",
        .protocols = &(struct join_group_request_protocol){"range", subscription},
        .protocols_count = 1};
    return call(client, API_JOIN_GROUP, 9, &request);
}

static int16_t
sync_member(int client)
{
    struct sync_group_request request = {.group_id = GROUP,
        .generation_id = generation,
        .member_id = member_id,
        .assignments = &(struct sync_group_request_assignment){member_id, subscription},
        .assignments_count = 1};
    return ((struct sync_group_response *)call(client, API_SYNC_GROUP, 3, &request))->error_code;
}

static int16_t
heartbeat(int client)
{
    struct heartbeat_request request = {GROUP, generation, member_id, NULL};
    return ((struct heartbeat_response *)call(client, API_HEARTBEAT, 4, &request))->error_code;
}

static void
start_member(int client)
{
    const struct join_group_response *joined = join(client, "");
    CU_ASSERT_EQUAL_FATAL(joined->error_code, 0);

    snprintf(member_id, sizeof member_id, "%s", joined->member_id);
    generation = joined->generation_id;
    CU_ASSERT_EQUAL_FATAL(sync_member(client), 0);
}

static void
set_up(const char *const *settings)
{
    api_fixture_init(&f);
    configure("", "auto.create.topics.enable", "false");
    api_fixture_create_topic(&f, "open", 1, NULL);
    api_fixture_create_topic(&f, TOPIC, 1, settings);
    topic_id = api_fixture_topic_id(&f, TOPIC);

    start_member(OWNER);
    CU_ASSERT_EQUAL(commit(OWNER, GROUP, member_id, TOPIC), 0);
    CU_ASSERT_EQUAL(commit(OWNER, IDLE_GROUP, "", TOPIC), 0);
}

static const char *const closed[] = {"access.read=self", "access.write=self", NULL};

/* ---- generated requests ---------------------------------------------------------------------- */

/** What the outsider knows, and puts into each field that can hold it. */
struct probe {
    const char *name; /* of a topic or a group; NULL asks for all, or by id */
    bool has_topic_id, has_member_id;
    int8_t selector; /* for one-byte fields, which select a kind of resource, access or action */
};

static void fill(
    const struct schema *schema, int16_t version, const struct probe *probe, void *out);

static bool
is_nullable(const struct field *field, int16_t version)
{
    return version >= field->null_first && version <= field->null_last;
}

static const char *
text_for(const struct field *field, int16_t version, const struct probe *probe)
{
    if (strstr(field->name, "member_id"))
        return probe->has_member_id ? member_id : "";
    if (strstr(field->name, "instance_id") || strstr(field->name, "transactional_id"))
        return field->array || !is_nullable(field, version) ? "" : NULL;
    if (probe->name)
        return probe->name;
    return is_nullable(field, version) && !field->array ? NULL : "";
}

static void
fill_value(const struct field *field, int16_t version, const struct probe *probe, void *out)
{
    if (field->type == FIELD_STR)
        *(const char **)out = text_for(field, version, probe);
    else if (field->type == FIELD_UUID && probe->has_topic_id)
        *(struct uuid *)out = topic_id;
    else if (field->type == FIELD_I8)
        *(int8_t *)out = probe->selector;
    else if (field->type == FIELD_STRUCT && field->array)
        fill(field->schema, version, probe, out);
    else if (field->type == FIELD_I32 && strstr(field->name, "generation_id"))
        *(int32_t *)out = generation;
    else if (field->type == FIELD_I32 && strstr(field->name, "max_bytes"))
        *(int32_t *)out = 1 << 20;
    else if (strcmp(field->name, "layout_version") == 0)
        memcpy(out, &(int32_t){SHM_LAYOUT_VERSION}, field->type == FIELD_I32 ? 4 : 2);
    else if (strcmp(field->name, "checks_caller") == 0)
        *(bool *)out = true;
}

static void
fill(const struct schema *schema, int16_t version, const struct probe *probe, void *out)
{
    wire_init(schema, out);
    for (size_t i = 0; i < (size_t)schema->field_count; i++) {
        const struct field *field = &schema->fields[i];
        char *member = (char *)out + field->offset;
        if (version < field->first || version > field->last)
            continue;

        if (!field->array) {
            fill_value(field, version, probe, member);
            continue;
        }

        int32_t count = probe->name || probe->has_topic_id ? 1 : -is_nullable(field, version);
        size_t bytes = field->schema ? field->schema->size : sizeof(struct uuid);
        void *item = arena_alloc(&f.arena, bytes);
        CU_ASSERT_PTR_NOT_NULL_FATAL(item);
        fill_value(field, version, probe, memset(item, 0, bytes));
        memcpy(member, &item, sizeof item);
        memcpy((char *)out + field->count_offset, &count, sizeof count);
    }
}

/** Returns the encoded response, which is empty if there is none. */
static const struct encoded_response *
send_probe(int client, const struct api_info *api, int16_t version, const struct probe *probe)
{
    void *request = arena_alloc(&f.arena, api->request->size);
    CU_ASSERT_PTR_NOT_NULL_FATAL(request);
    fill(api->request, version, probe, request);

    activity_end(f.api, &f.clients[client].session); /* ListClients would repeat earlier probes */
    if (api_fixture_send(&f, client, api->key, version, request) == API_PARKED &&
        !api_cancel_long_poll(f.api, &f.clients[client].session))
        for (int i = 0; f.clients[client].response_count == 0 && i < 100000; i++)
            api_fixture_advance(&f, 1);
    return &f.clients[client].response;
}

static bool
has_bytes(const struct buf *frame, const void *bytes, size_t n)
{
    return frame->length > 0 && memmem(frame->data, frame->length, bytes, n);
}

/** Returns a secret that the response has and the request did not, or NULL. */
static const char *
find_secret(const struct encoded_response *response, const struct probe *probe)
{
    const char *const names[] = {TOPIC, GROUP, IDLE_GROUP, INSTANCE};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        /* The member id starts with the instance id. */
        bool is_known = (probe->name && strcmp(probe->name, names[i]) == 0) ||
                        (probe->has_member_id && strcmp(names[i], INSTANCE) == 0);
        if (!is_known && has_bytes(&response->frame, names[i], strlen(names[i])))
            return names[i];
    }

    if (!probe->has_topic_id && has_bytes(&response->frame, &topic_id, sizeof topic_id))
        return "the topic id";
    /* A single descriptor is the broker page. */
    return response->region_count > 0 || response->fd_count > 1 ? "records" : NULL;
}

/**
 * Calls `visit` for the oldest and the newest version of each request. Omits those with which a TCP
 * client changes the rules, or ends its session.
 */
static int
sum_over_requests(int (*visit)(const struct api_info *api, int16_t version, int8_t selector))
{
    int sum = 0;
    for (const struct api_info *api = api_table; api < api_table + api_table_count; api++) {
        if (!handler_find(api->key) || api->key == API_CREATE_ACLS || api->key == API_DELETE_ACLS ||
            api->key == API_SASL_HANDSHAKE || api->key == API_SASL_AUTHENTICATE)
            continue;
        for (int8_t selector = 0; selector <= 2; selector++)
            sum += visit(api, api->min, selector) + visit(api, api->max, selector);
    }
    return sum;
}

static int
count_leaks(const struct api_info *api, int16_t version, int8_t selector)
{
    const struct probe probes[] = {{0}, {.has_topic_id = true}, {.name = TOPIC}, {.name = GROUP},
        {.name = GROUP, .has_member_id = true}, {.name = IDLE_GROUP}, {.name = OFFSETS_TOPIC},
        {.name = "__cluster_metadata"}};

    int leaks = 0;
    for (size_t i = 0; i < sizeof probes / sizeof probes[0]; i++) {
        struct probe probe = probes[i];
        probe.selector = selector;
        const char *secret = find_secret(send_probe(OUTSIDER, api, version, &probe), &probe);
        if (secret)
            printf(
                "# %s v%d, probe %zu, selector %d: %s\n", api->name, version, i, selector, secret);
        leaks += secret != NULL;
    }
    return leaks;
}

static void
expect_no_leak(void)
{
    CU_ASSERT_EQUAL(sum_over_requests(count_leaks), 0);
    CU_ASSERT_EQUAL(heartbeat(OWNER), 0);
    api_fixture_fini(&f);
}

/** The generated requests are valid enough to return the secrets to a user that may see them. */
static void
test_probes_find_secrets(void)
{
    static const struct {
        int16_t key;
        struct probe probe;
    } cases[] = {{API_METADATA, {0}}, {API_LIST_GROUPS, {0}},
        {API_DESCRIBE_GROUPS, {.name = GROUP}}, {API_ATTACH_PARTITION, {.name = TOPIC}},
        {API_ATTACH_PARTITION, {.name = OFFSETS_TOPIC, .selector = 1}},
        {API_SYNC_GROUP, {.name = GROUP, .has_member_id = true}}};

    set_up(closed);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const struct api_info *api = api_find(cases[i].key);
        int16_t version = api->key == API_SYNC_GROUP ? api->min : api->max;
        CU_ASSERT_PTR_NOT_NULL(
            find_secret(send_probe(OWNER, api, version, &cases[i].probe), &cases[i].probe));
    }
    api_fixture_fini(&f);
}

/** A request that has only the id of a topic is authorized like one that has its name. */
static void
test_topic_id(void)
{
    const struct probe probe = {.name = "new-group", .has_topic_id = true};
    set_up(closed);

    struct offset_commit_request commit_request = {.group_id = probe.name,
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &(struct offset_commit_request_topic){.topic_id = topic_id,
            .partitions = &(struct offset_commit_request_topic_partition){0},
            .partitions_count = 1},
        .topics_count = 1};
    const struct offset_commit_response *committed =
        call(OUTSIDER, API_OFFSET_COMMIT, 10, &commit_request);
    CU_ASSERT_EQUAL(
        committed->topics[0].partitions[0].error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    send_probe(OUTSIDER, api_find(API_OFFSET_FETCH), 10, &probe);
    const struct offset_fetch_response *fetched = api_fixture_response(&f, OUTSIDER);
    CU_ASSERT_EQUAL(
        fetched->groups[0].topics[0].partitions[0].error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);

    struct produce_request_topic topic = {.topic_id = topic_id,
        .partition_data = &(struct produce_request_topic_partition){0},
        .partition_data_count = 1};
    struct produce_request request = {.acks = 1, .topic_data = &topic, .topic_data_count = 1};
    const struct produce_response *produced = call(OUTSIDER, API_PRODUCE, 13, &request);
    CU_ASSERT_EQUAL(produced->responses[0].partition_responses[0].error_code,
        BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    CU_ASSERT_PTR_NULL(find_secret(&f.clients[OUTSIDER].response, &probe));
    api_fixture_fini(&f);
}

static void
test_local_user(void)
{
    set_up(closed);
    expect_no_leak();
}

static void
test_tcp_client(void)
{
    set_up(closed);
    f.clients[OUTSIDER].session.listener_kind = API_LISTENER_TCP;
    f.clients[OUTSIDER].session.uid = (uid_t)-1;
    f.clients[OUTSIDER].session.group_count = 0;
    f.clients[OUTSIDER].session.principal[0] = '\0';
    expect_no_leak();
}

static void
test_wildcard_acl(void)
{
    set_up(closed);
    allow(ACL_TOPIC, "*", "User:outsider", ACL_READ);
    f.clients[OUTSIDER].session.groups[f.clients[OUTSIDER].session.group_count++] =
        API_FIXTURE_GID_DIRECT;
    configure(TOPIC, "access.direct", "self");
    expect_no_leak();
}

static void
test_closed_by_acl(void)
{
    set_up(NULL);
    allow(ACL_TOPIC, "closed-", "User:anna", ACL_READ);
    expect_no_leak();
}

/** Counts the responses that differ between a hidden name and a missing one. */
static int
count_differences(const struct api_info *api, int16_t version, int8_t selector)
{
    static const char *const pairs[][2] = {{TOPIC, "closed-payrolX"}, {GROUP, "closed-billinX"}};
    int differences = 0;

    /* These responses have a counter, or figures of the host. */
    if (api->key == API_INIT_PRODUCER_ID || api->key == API_DAEMON_STATUS ||
        api->key == API_ATTACH_BROKER || (api->key == API_DESCRIBE_LOG_DIRS && version > api->min))
        return 0;

    for (size_t i = 0; i < sizeof pairs / sizeof pairs[0]; i++) {
        /* Take the response for the missing name, and put the hidden name into it. */
        struct buf missing = {0};
        const struct buf *frame =
            &send_probe(OUTSIDER, api, version, &(struct probe){pairs[i][1], .selector = selector})
                 ->frame;
        buf_put(&missing, frame->data, frame->length);
        size_t n = strlen(pairs[i][0]);
        while (has_bytes(&missing, pairs[i][1], n))
            memcpy(memmem(missing.data, missing.length, pairs[i][1], n), pairs[i][0], n);

        send_probe(OUTSIDER, api, version, &(struct probe){pairs[i][0], .selector = selector});
        if (frame->length != missing.length ||
            (frame->length > 0 && memcmp(frame->data, missing.data, frame->length) != 0)) {
            printf("# %s v%d, selector %d: %s\n", api->name, version, selector, pairs[i][0]);
            differences++;
        }
        buf_fini(&missing);
    }
    return differences;
}

static void
test_existence(void)
{
    set_up(NULL);
    allow(ACL_TOPIC, "closed-", "User:anna", ACL_READ);
    allow(ACL_GROUP, "closed-", "User:anna", ACL_READ);
    CU_ASSERT_EQUAL(sum_over_requests(count_differences), 0);
    api_fixture_fini(&f);
}

/* ---- members --------------------------------------------------------------------------------- */

static int16_t
leave(int client, const char *member, const char *instance)
{
    struct leave_group_request request = {.group_id = GROUP,
        .members = &(struct leave_group_request_member){member, instance, NULL},
        .members_count = 1};
    const struct leave_group_response *response = call(client, API_LEAVE_GROUP, 5, &request);
    return response->error_code ? response->error_code : response->members[0].error_code;
}

static void
expect_member_is_protected(void)
{
    const int16_t denied = BUS_ERR_GROUP_AUTHORIZATION_FAILED;
    CU_ASSERT_EQUAL(heartbeat(OUTSIDER), denied);
    CU_ASSERT_EQUAL(sync_member(OUTSIDER), denied);
    CU_ASSERT_EQUAL(commit(OUTSIDER, GROUP, member_id, "open"), denied);
    CU_ASSERT_EQUAL(leave(OUTSIDER, member_id, NULL), denied);
    CU_ASSERT_EQUAL(leave(OUTSIDER, "", INSTANCE), denied);
    CU_ASSERT_EQUAL(leave(OUTSIDER, "guess", INSTANCE), denied);
    CU_ASSERT_EQUAL(join(OUTSIDER, member_id)->error_code, denied);
    CU_ASSERT_EQUAL(join(OUTSIDER, "")->error_code, denied);
    CU_ASSERT_EQUAL(heartbeat(OWNER), 0);
}

static void
test_member_ids(void)
{
    set_up(closed);
    expect_member_is_protected();
    api_fixture_restart(&f);
    api_fixture_advance(&f, 0);
    expect_member_is_protected();
    api_fixture_fini(&f);

    /* A producer may describe the topic, but that does not make it one of its consumers. */
    set_up(NULL);
    allow(ACL_TOPIC, TOPIC, "User:outsider", ACL_WRITE);
    expect_member_is_protected();
    api_fixture_fini(&f);
}

static void
test_revoked_member_leaves(void)
{
    set_up(NULL);
    start_member(OUTSIDER);
    configure(TOPIC, "access.read", "self");
    CU_ASSERT_EQUAL(leave(OUTSIDER, member_id, NULL), 0);
    api_fixture_fini(&f);
}

static void
test_group_acl_shows_no_topic(void)
{
    const struct probe probe = {.name = GROUP, .has_member_id = true};
    set_up(closed);
    allow(ACL_GROUP, "*", "User:outsider", ACL_DESCRIBE);

    const struct encoded_response *response =
        send_probe(OUTSIDER, api_find(API_DESCRIBE_GROUPS), 5, &probe);
    CU_ASSERT(has_bytes(&response->frame, member_id, strlen(member_id)));
    CU_ASSERT_PTR_NULL(find_secret(response, &probe));
    api_fixture_fini(&f);
}

/* ---- internal topics and producers ----------------------------------------------------------- */

static int16_t
attach_reader(const char *topic)
{
    struct attach_partition_request request = {.topic_name = topic,
        .access = 1,
        .layout_version = SHM_LAYOUT_VERSION,
        .checks_caller = true};
    const struct attach_partition_response *response =
        call(OUTSIDER, API_ATTACH_PARTITION, 0, &request);
    return response->error_code;
}

static void
test_internal_topics(void)
{
    const int16_t denied = BUS_ERR_TOPIC_AUTHORIZATION_FAILED;
    struct session *outsider = &f.clients[OUTSIDER].session;

    set_up(closed);
    allow(ACL_TOPIC, "*", "User:outsider", ACL_READ);
    allow(ACL_CLUSTER, ACL_CLUSTER_NAME, "User:outsider", ACL_DESCRIBE);
    CU_ASSERT_EQUAL(attach_reader("__cluster_metadata"), denied);

    configure(TOPIC, "access.read", "user:outsider");
    /* This error sends the client to Fetch. */
    CU_ASSERT_EQUAL(attach_reader("__cluster_metadata"), BUS_ERR_NOT_LEADER_OR_FOLLOWER);

    CU_ASSERT_EQUAL(attach_reader(OFFSETS_TOPIC), denied);
    configure(OFFSETS_TOPIC, "access.read", "user:outsider");
    CU_ASSERT_EQUAL(attach_reader(OFFSETS_TOPIC), 0);

    configure(OFFSETS_TOPIC, "access.read", "self");
    outsider->groups[outsider->group_count++] = API_FIXTURE_GID_DIRECT;
    CU_ASSERT_EQUAL(attach_reader(OFFSETS_TOPIC), denied);
    outsider->groups[outsider->group_count++] = API_FIXTURE_GID_ADMIN; /* makes backups */
    CU_ASSERT_EQUAL(attach_reader(OFFSETS_TOPIC), 0);
    api_fixture_fini(&f);
}

static int16_t
produce_as(int client, int64_t producer_id, int16_t epoch)
{
    struct batch_builder builder;
    struct batch_header header;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1 << 16, 1 << 20), 0);
    struct bytes batch = api_fixture_batch(&builder, 1, 1000, 0);
    CU_ASSERT_EQUAL_FATAL(batch_header_read(batch.data, (size_t)batch.len, &header), BATCH_OK);

    header.producer_id = producer_id;
    header.producer_epoch = epoch;
    header.base_sequence = 0;
    batch_header_write((uint8_t *)batch.data, &header);
    batch_seal((uint8_t *)batch.data, (size_t)batch.len);

    int16_t error = api_fixture_produce(&f, client, "open", batch, NULL);
    builder_fini(&builder);
    return error;
}

/** A forged batch would fence the producer, or make its next batch count as a duplicate. */
static void
test_producer_ids(void)
{
    set_up(NULL);
    const struct init_producer_id_response *response = call(OWNER, API_INIT_PRODUCER_ID, 4,
        &(struct init_producer_id_request){.producer_id = -1, .producer_epoch = -1});
    int64_t id = response->producer_id;

    CU_ASSERT_EQUAL(produce_as(OUTSIDER, id, 1), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    CU_ASSERT_EQUAL(produce_as(OUTSIDER, id + 1, 0), BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);

    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(produce_as(OWNER, id, 0), 0);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"the generated requests find the secrets for their owner", test_probes_find_secrets},
    {"a topic id grants no access", test_topic_id},
    {"no request shows them to another local user", test_local_user},
    {"no request shows them to a TCP client without ACLs", test_tcp_client},
    {"no request shows them despite a wildcard ACL and direct access", test_wildcard_acl},
    {"no request shows a topic that the ACLs close", test_closed_by_acl},
    {"no response differs for a missing name that the ACLs cover", test_existence},
    {"a member's ids do not let another user act", test_member_ids},
    {"a member that has lost its access can still leave", test_revoked_member_leaves},
    {"an ACL on a group does not show its closed topics", test_group_acl_shows_no_topic},
    {"no default or wildcard opens the internal topics", test_internal_topics},
    {"a producer id is valid only for its user", test_producer_ids},
    {NULL, NULL},
};

void
register_api_hidden(void)
{
    unit_register("api_hidden", cases);
}
