/* SPDX-License-Identifier: Apache-2.0
 * The administrative requests with three brokers in the image.
 */
#include "base/err.h"
#include "unit/fixture/api.h"

#include <string.h>

enum { HERE = API_FIXTURE_NODE, SECOND, THIRD, BROKER_RESOURCE = 4 };

static struct api_fixture f;

static void
propose(struct metadata_record record)
{
    CU_ASSERT_EQUAL_FATAL(controller_propose_and_wait(&f.controller, &record), 0);
}

static void
set_up(void)
{
    api_fixture_init(&f);
    for (int32_t node = SECOND; node <= THIRD; node++) {
        propose((struct metadata_record){.type = METADATA_NODE_REGISTER, .node = node});
        if (image_find_node(&f.controller.image, node)->is_fenced)
            propose((struct metadata_record){.type = METADATA_NODE_UNFENCE, .node = node});
    }
}

static void
fence(int32_t node)
{
    propose((struct metadata_record){.type = METADATA_NODE_FENCE, .node = node});
}

static const struct topic_image *
find(const char *name)
{
    const struct topic_image *topic = image_find_topic(&f.controller.image, name);
    CU_ASSERT_PTR_NOT_NULL_FATAL(topic);
    return topic;
}

static const struct create_topics_response_topic *
create(const char *name, int32_t partitions, int16_t factor, bool validate_only)
{
    struct create_topics_request_topic topic = {
        .name = name, .num_partitions = partitions, .replication_factor = factor};
    struct create_topics_request request = {
        .topics = &topic, .topics_count = 1, .validate_only = validate_only};
    struct create_topics_response *response =
        api_fixture_call(&f, 0, API_CREATE_TOPICS, 7, &request);
    return &response->topics[0];
}

/** Creates a topic of one partition on these brokers. Returns the error code. */
static int16_t
create_on(const char *name, int32_t *nodes, int32_t count)
{
    struct create_topics_request_topic_assignment entry = {0, nodes, count};
    struct create_topics_request_topic topic = {.name = name,
        .num_partitions = -1,
        .replication_factor = -1,
        .assignments = &entry,
        .assignments_count = 1};
    struct create_topics_request request = {.topics = &topic, .topics_count = 1};
    struct create_topics_response *response =
        api_fixture_call(&f, 0, API_CREATE_TOPICS, 7, &request);
    return response->topics[0].error_code;
}

static int
count_led_by(const char *name, int32_t node)
{
    int count = 0;
    for (int32_t i = 0; i < find(name)->partition_count; i++)
        count += find(name)->partitions[i].leader == node;
    return count;
}

/* ---- changes --------------------------------------------------------------------------------- */

static void
test_factor(void)
{
    set_up();

    for (int validate_only = 1; validate_only >= 0; validate_only--) {
        const struct create_topics_response_topic *out = create("t", 6, -1, validate_only);
        CU_ASSERT_EQUAL(out->error_code, 0);
        CU_ASSERT_EQUAL(out->replication_factor, 3);
        CU_ASSERT_STRING_EQUAL(out->configs[TOPIC_MIN_INSYNC_REPLICAS].value, "2");
        CU_ASSERT_EQUAL(f.controller.image.topic_count, validate_only ? 0 : 1);
    }

    for (int32_t node = HERE; node <= THIRD; node++)
        CU_ASSERT_EQUAL(count_led_by("t", node), 2);

    const struct create_topics_response_topic *out = create("u", 1, 4, false);
    CU_ASSERT_EQUAL(out->error_code, BUS_ERR_INVALID_REPLICATION_FACTOR);
    CU_ASSERT_PTR_NOT_NULL(strstr(out->error_message, "cluster invite"));

    CU_ASSERT_EQUAL(settings_set_named(&f.static_settings, "default.replication.factor", "2"), 0);
    CU_ASSERT_EQUAL(create("u", 1, -1, false)->replication_factor, 2);
    api_fixture_fini(&f);
}

static void
test_unreplicated(void)
{
    struct create_partitions_request_topic more = {"local", 6, NULL, -1};
    struct create_partitions_request grow = {.topics = &more, .topics_count = 1};
    set_up();

    f.clients[0].session.listener_kind = API_LISTENER_TCP;
    CU_ASSERT_EQUAL(create("spread", 3, 1, false)->error_code, 0);
    CU_ASSERT_EQUAL(count_led_by("spread", HERE), 1);

    f.clients[0].session.listener_kind = API_LISTENER_UNIX;
    CU_ASSERT_EQUAL(create("local", 3, 1, false)->error_code, 0);
    api_fixture_call(&f, 0, API_CREATE_PARTITIONS, 3, &grow);
    CU_ASSERT_EQUAL(count_led_by("local", HERE), 6);
    api_fixture_fini(&f);
}

/** Creates a topic as the first server of a service does. Returns the error code. */
static int16_t
create_as_server(const char *name, int16_t factor)
{
    struct create_topics_request_topic topic = {
        .name = name, .num_partitions = 1, .replication_factor = factor};
    struct create_topics_request request = {
        .topics = &topic, .topics_count = 1, .prefers_host = true};
    struct create_topics_response *response =
        api_fixture_call(&f, 0, API_CREATE_TOPICS, 7, &request);
    return response->topics[0].error_code;
}

static bool
have_same_replicas(const char *a, const char *b)
{
    const struct partition_info *p = &find(a)->partitions[0], *q = &find(b)->partitions[0];
    return p->replica_count == q->replica_count &&
           memcmp(p->replicas, q->replicas, (size_t)p->replica_count * sizeof *p->replicas) == 0;
}

static void
test_services(void)
{
    /* The topics of three services, in the order of their creation. */
    static const char *const names[3][3] = {{"a.replies", "a.replies.anna", "a"},
        {"b.replies", "b", "b.replies.anna"}, {"c", "c.replies", "c.replies.anna"}};
    set_up();

    for (int service = 0; service < 3; service++) {
        for (int i = 0; i < 3; i++) {
            CU_ASSERT_EQUAL(create(names[service][i], 1, 3, false)->error_code, 0);
            CU_ASSERT(have_same_replicas(names[service][i], names[service][0]));
        }
    }
    for (int32_t n = HERE; n <= THIRD; n++)
        CU_ASSERT_EQUAL(count_led_by("a", n) + count_led_by("b", n) + count_led_by("c", n), 1);

    /* Several partitions are still spread, and another factor is still obeyed. */
    CU_ASSERT_EQUAL(create("wide.replies", 1, 3, false)->error_code, 0);
    CU_ASSERT_EQUAL(create("wide", 3, 3, false)->error_code, 0);
    CU_ASSERT_EQUAL(count_led_by("wide", HERE), 1);
    CU_ASSERT_EQUAL(create("a.replies.bert", 1, 2, false)->replication_factor, 2);
    api_fixture_fini(&f);
}

static void
test_server_host(void)
{
    set_up();

    CU_ASSERT_EQUAL(create_as_server("a.replies", 3), 0);
    CU_ASSERT_EQUAL(create_as_server("b.replies", 3), 0);
    CU_ASSERT_EQUAL(count_led_by("a.replies", HERE) + count_led_by("b.replies", HERE), 2);
    CU_ASSERT_EQUAL(find("b.replies")->partitions[0].replica_count, 3);
    CU_ASSERT_EQUAL(create_as_server("c.replies", 4), BUS_ERR_INVALID_REPLICATION_FACTOR);

    /* A common leader counts for more than the server's host. */
    CU_ASSERT_EQUAL(create_on("d.replies", (int32_t[]){THIRD, HERE}, 2), 0);
    CU_ASSERT_EQUAL(create_as_server("d", 2), 0);
    CU_ASSERT(have_same_replicas("d", "d.replies"));

    fence(HERE);
    CU_ASSERT_EQUAL(create_as_server("e.replies", 2), 0);
    CU_ASSERT_FALSE(image_has_local_replica(&f.controller.image, find("e.replies")->partitions));
    api_fixture_fini(&f);
}

static void
test_assignments(void)
{
    set_up();

    CU_ASSERT_EQUAL(create_on("t", (int32_t[]){THIRD, SECOND}, 2), 0);
    CU_ASSERT_EQUAL(find("t")->partitions[0].leader, THIRD);
    CU_ASSERT_EQUAL(find("t")->partitions[0].replicas[1], SECOND);

    /* No broker, one broker twice, and an unknown broker. */
    int32_t wrong[] = {HERE, HERE, THIRD + 1};
    CU_ASSERT_EQUAL(create_on("u", wrong, 0), BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    CU_ASSERT_EQUAL(create_on("u", wrong, 2), BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    CU_ASSERT_EQUAL(create_on("u", wrong + 1, 2), BUS_ERR_INVALID_REPLICA_ASSIGNMENT);

    /* All these brokers exist, so only their number is wrong. */
    int32_t many[CLUSTER_REPLICAS_MAX + 1];
    for (int32_t i = 0; i <= CLUSTER_REPLICAS_MAX; i++) {
        many[i] = HERE + i;
        if (many[i] > THIRD)
            propose((struct metadata_record){.type = METADATA_NODE_REGISTER, .node = many[i]});
    }
    CU_ASSERT_EQUAL(
        create_on("u", many, CLUSTER_REPLICAS_MAX + 1), BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    CU_ASSERT_EQUAL(create_on("widest", many + 1, CLUSTER_REPLICAS_MAX), 0);

    /* A new partition needs one broker that runs. */
    CU_ASSERT_EQUAL(create_on("single", (int32_t[]){HERE}, 1), 0);
    fence(THIRD);
    CU_ASSERT_EQUAL(create_on("u", (int32_t[]){THIRD}, 1), BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    CU_ASSERT_EQUAL(create_on("u", (int32_t[]){THIRD, SECOND}, 2), 0);

    struct create_partitions_request_topic_assignment on_third = {(int32_t[]){THIRD}, 1};
    struct create_partitions_request_topic more = {"single", 2, &on_third, 1};
    struct create_partitions_request grow = {.topics = &more, .topics_count = 1};
    struct create_partitions_response *grown =
        api_fixture_call(&f, 0, API_CREATE_PARTITIONS, 3, &grow);
    CU_ASSERT_EQUAL(grown->results[0].error_code, BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    api_fixture_fini(&f);
}

/** Sends a request from two clients before either gets its response. */
static void
race(int16_t key, int16_t version, const void *request)
{
    CU_ASSERT_EQUAL(api_fixture_send(&f, 0, key, version, request), API_PARKED);
    CU_ASSERT_EQUAL(api_fixture_send(&f, 2, key, version, request), API_PARKED);
}

/* On a single broker both requests pass validation, so only applying them tells them apart. */
static void
test_races(void)
{
    const char *name = "t";
    struct create_topics_request_topic topic = {
        .name = name, .num_partitions = 1, .replication_factor = 1};
    api_fixture_init(&f);

    race(
        API_CREATE_TOPICS, 7, &(struct create_topics_request){.topics = &topic, .topics_count = 1});
    struct create_topics_response *created = api_fixture_settle(&f, 0);
    CU_ASSERT_EQUAL(created->topics[0].error_code, 0);
    created = api_fixture_settle(&f, 2);
    CU_ASSERT_EQUAL(created->topics[0].error_code, BUS_ERR_TOPIC_ALREADY_EXISTS);

    race(API_DELETE_TOPICS, 5,
        &(struct delete_topics_request){.topic_names = &name, .topic_names_count = 1});
    struct delete_topics_response *deleted = api_fixture_settle(&f, 0);
    CU_ASSERT_EQUAL(deleted->responses[0].error_code, 0);
    deleted = api_fixture_settle(&f, 2);
    CU_ASSERT_EQUAL(deleted->responses[0].error_code, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    struct create_acls_request_creation acl = {.resource_type = ACL_TOPIC,
        .resource_name = "t",
        .resource_pattern_type = ACL_LITERAL,
        .principal = "User:anna",
        .host = "*",
        .operation = ACL_READ,
        .permission_type = ACL_ALLOW};
    race(API_CREATE_ACLS, 3, &(struct create_acls_request){&acl, 1});

    for (int client = 0; client <= 2; client += 2) {
        struct create_acls_response *added = api_fixture_settle(&f, client);
        CU_ASSERT_EQUAL(added->results[0].error_code, 0);
    }
    CU_ASSERT_EQUAL(f.controller.image.acls.count, 1);
    api_fixture_fini(&f);
}

static void
test_catches_up(void)
{
    const char *name = "t";
    const struct metadata_record earlier = {.type = METADATA_TOPIC_CREATE,
        .name = name,
        .id = {{1}},
        .topic.partition_count = 1,
        .replicas = {{SECOND}, 1}};
    struct delete_topics_request request = {.topic_names = &name, .topic_names_count = 1};

    set_up();
    /* The creation is proposed, but has not been applied when the deletion arrives. */
    CU_ASSERT_EQUAL(controller_propose(&f.controller, &earlier, -1, NULL, NULL, NULL), 0);
    CU_ASSERT_PTR_NULL(image_find_topic(&f.controller.image, name));

    struct delete_topics_response *response =
        api_fixture_call(&f, 0, API_DELETE_TOPICS, 5, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, 0);
    api_fixture_fini(&f);
}

static void
test_unauthorized(void)
{
    const char *name = "t";
    struct delete_topics_request request = {.topic_names = &name, .topic_names_count = 1};
    struct metadata_request_topic invalid = {.name = "a/b"};
    struct metadata_request metadata = {
        .topics = &invalid, .topics_count = 1, .allow_auto_topic_creation = true};

    set_up();
    api_fixture_create_topic(&f, name, 1, NULL);
    int64_t index = f.controller.applied_index;

    struct delete_topics_response *response =
        api_fixture_call(&f, 1, API_DELETE_TOPICS, 5, &request);
    CU_ASSERT_EQUAL(response->responses[0].error_code, BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    api_fixture_call(&f, 1, API_METADATA, 12, &metadata);
    CU_ASSERT_EQUAL(f.controller.applied_index, index);
    api_fixture_fini(&f);
}

static void
test_broker_settings(void)
{
    struct incremental_alter_configs_request_resource_config config = {"log.retention.ms", 0, "4"};
    struct incremental_alter_configs_request_resource resources[] = {
        {BROKER_RESOURCE, "7", &config, 1}, {BROKER_RESOURCE, "", &config, 1}};
    struct incremental_alter_configs_request alter = {.resources = resources, .resources_count = 2};

    set_up();

    struct incremental_alter_configs_response *altered =
        api_fixture_call(&f, 0, API_INCREMENTAL_ALTER_CONFIGS, 1, &alter);
    CU_ASSERT_EQUAL_FATAL(altered->responses[0].error_code, BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_PTR_NOT_NULL(strstr(altered->responses[0].error_message, "all brokers"));
    CU_ASSERT_EQUAL(altered->responses[1].error_code, 0);

    const char *key = "default.replication.factor";
    struct describe_configs_request_resource resource = {BROKER_RESOURCE, "7", &key, 1};
    struct describe_configs_request describe = {.resources = &resource, .resources_count = 1};
    f.clients[0].session.listener_kind = API_LISTENER_TCP;
    struct describe_configs_response *described =
        api_fixture_call(&f, 0, API_DESCRIBE_CONFIGS, 4, &describe);
    CU_ASSERT_STRING_EQUAL(described->results[0].configs[0].value, "3");
    api_fixture_fini(&f);
}

/* ---- descriptions ---------------------------------------------------------------------------- */

/** Leaves "alone" offline, and "pair" led by its second replica with too small an ISR. */
static void
set_up_failure(void)
{
    static const struct setting_change two = {"min.insync.replicas", "2", SETTING_OP_SET};
    set_up();
    CU_ASSERT_EQUAL(create_on("alone", (int32_t[]){THIRD}, 1), 0);
    CU_ASSERT_EQUAL(create_on("pair", (int32_t[]){THIRD, SECOND}, 2), 0);
    propose((struct metadata_record){.type = METADATA_TOPIC_ALTER,
        .id = find("pair")->id,
        .settings = &two,
        .setting_count = 1});
    fence(THIRD);
}

static void
test_metadata(void)
{
    struct metadata_request request = {.topics_count = -1};
    set_up_failure();

    struct metadata_response *response = api_fixture_call(&f, 0, API_METADATA, 12, &request);
    CU_ASSERT_EQUAL(response->brokers_count, 2);

    const struct metadata_response_topic_partition *p = &response->topics[0].partitions[0];
    CU_ASSERT(p->error_code == BUS_ERR_LEADER_NOT_AVAILABLE && p->leader_id == -1);
    p = &response->topics[1].partitions[0];
    CU_ASSERT(p->error_code == 0 && p->leader_id == SECOND && p->leader_epoch > 0);
    CU_ASSERT(p->replica_nodes_count == 2 && p->isr_nodes_count == 1);
    CU_ASSERT(p->offline_replicas_count == 1 && p->offline_replicas[0] == THIRD);

    struct describe_topic_partitions_response *page = api_fixture_call(
        &f, 0, API_DESCRIBE_TOPIC_PARTITIONS, 0, &(struct describe_topic_partitions_request){0});
    CU_ASSERT_EQUAL_FATAL(page->topics[1].partitions[0].eligible_leader_replicas_count, 1);
    CU_ASSERT_EQUAL(page->topics[1].partitions[0].eligible_leader_replicas[0], THIRD);

    /* The broker that responds lists itself as running even if it is fenced. */
    fence(HERE);
    struct describe_cluster_response *cluster =
        api_fixture_call(&f, 0, API_DESCRIBE_CLUSTER, 0, &(struct describe_cluster_request){0});
    CU_ASSERT_EQUAL_FATAL(cluster->brokers_count, 2);
    CU_ASSERT(cluster->controller_id == HERE && cluster->brokers[0].broker_id == HERE);
    struct describe_cluster_request all = {.endpoint_type = 1, .include_fenced_brokers = true};
    cluster = api_fixture_call(&f, 0, API_DESCRIBE_CLUSTER, 2, &all);
    CU_ASSERT_EQUAL_FATAL(cluster->brokers_count, 3);
    for (int i = 0; i < 3; i++)
        CU_ASSERT_EQUAL(cluster->brokers[i].is_fenced, cluster->brokers[i].broker_id == THIRD);
    api_fixture_fini(&f);
}

static void
test_status(void)
{
    set_up_failure();

    struct cluster_status_response *status =
        api_fixture_call(&f, 1, API_CLUSTER_STATUS, 0, &(struct cluster_status_request){0});

    CU_ASSERT_EQUAL(status->partitions, 2);
    CU_ASSERT_EQUAL(status->offline_partitions, 1);
    CU_ASSERT_EQUAL(status->under_replicated_partitions, 1);
    CU_ASSERT_EQUAL(status->under_min_isr_partitions, 1);

    CU_ASSERT_EQUAL_FATAL(status->brokers_count, 3);
    const struct cluster_status_response_broker *b = status->brokers;
    CU_ASSERT(b[0].is_reachable && b[0].is_voter && b[0].replicas == 0);
    CU_ASSERT(!b[1].is_fenced && b[1].leaders == 1 && b[1].replicas == 1);
    CU_ASSERT(b[2].is_fenced && b[2].leaders == 0 && b[2].replicas == 2);
    api_fixture_fini(&f);
}

static void
test_log_dirs(void)
{
    struct describe_log_dirs_request request = {.topics_count = -1};
    set_up();
    CU_ASSERT_EQUAL(create_on("elsewhere", (int32_t[]){THIRD, SECOND}, 2), 0);
    CU_ASSERT_EQUAL(create_on("followed", (int32_t[]){THIRD, HERE}, 2), 0);

    struct describe_log_dirs_response *response =
        api_fixture_call(&f, 0, API_DESCRIBE_LOG_DIRS, 4, &request);
    CU_ASSERT_EQUAL_FATAL(response->results[0].topics_count, 1);
    CU_ASSERT_STRING_EQUAL(response->results[0].topics[0].name, "followed");
    api_fixture_fini(&f);
}

static void
test_elections(void)
{
    struct elect_leaders_request request = {.topic_partitions_count = -1};
    set_up_failure();

    struct elect_leaders_response *response =
        api_fixture_call(&f, 0, API_ELECT_LEADERS, 2, &request);
    CU_ASSERT_EQUAL_FATAL(response->replica_election_results_count, 2);
    CU_ASSERT_EQUAL(response->replica_election_results[1].partition_result[0].error_code,
        BUS_ERR_PREFERRED_LEADER_NOT_AVAILABLE);

    /* An unclean election concerns only the partition without a leader. */
    request.election_type = 1;
    response = api_fixture_call(&f, 0, API_ELECT_LEADERS, 2, &request);
    CU_ASSERT_EQUAL_FATAL(response->replica_election_results_count, 1);
    CU_ASSERT_STRING_EQUAL(response->replica_election_results[0].topic, "alone");
    CU_ASSERT_EQUAL(response->replica_election_results[0].partition_result[0].error_code,
        BUS_ERR_ELIGIBLE_LEADERS_NOT_AVAILABLE);
    api_fixture_fini(&f);
}

/** The other brokers never report their space, so the request goes on when that wait ends. */
static struct alter_partition_reassignments_response *
reassign(int16_t version, const struct alter_partition_reassignments_request *request)
{
    int rc = api_fixture_send(&f, 0, API_ALTER_PARTITION_REASSIGNMENTS, version, request);
    CU_ASSERT_FATAL(rc == API_RESPONDED || rc == API_PARKED);
    for (int i = 0; i < 100 && f.clients[0].response_count == 0; i++)
        api_fixture_advance(&f, PEER_CALL_POLL_MS);
    return api_fixture_settle(&f, 0);
}

static void
test_reassignments(void)
{
    int32_t same[] = {THIRD, SECOND}, other[] = {SECOND, HERE};
    struct alter_partition_reassignments_request_topic_partition moves[] = {
        {0, same, 2}, {0, other, 2}};
    struct alter_partition_reassignments_request_topic topic = {"t", moves, 2};
    struct alter_partition_reassignments_request alter = {.topics = &topic, .topics_count = 1};
    struct list_partition_reassignments_request list = {.topics_count = -1};

    set_up();
    CU_ASSERT_EQUAL(create_on("t", same, 2), 0);
    CU_ASSERT_EQUAL(create_on("settled", same, 2), 0);

    struct alter_partition_reassignments_response *altered = reassign(0, &alter);
    CU_ASSERT_EQUAL(altered->responses[0].partitions[0].error_code, 0);
    CU_ASSERT_EQUAL(altered->responses[0].partitions[1].error_code, 0);

    struct list_partition_reassignments_response *listed =
        api_fixture_call(&f, 0, API_LIST_PARTITION_REASSIGNMENTS, 0, &list);
    CU_ASSERT_EQUAL_FATAL(listed->topics_count, 1);
    CU_ASSERT_EQUAL_FATAL(listed->topics[0].partitions[0].adding_replicas_count, 1);
    CU_ASSERT_EQUAL(listed->topics[0].partitions[0].adding_replicas[0], HERE);
    CU_ASSERT_EQUAL_FATAL(listed->topics[0].partitions[0].removing_replicas_count, 1);
    CU_ASSERT_EQUAL(listed->topics[0].partitions[0].removing_replicas[0], THIRD);

    /* The replication factor is that of the reassignment's target, 2, although the partition has
     * three replicas during the move. */
    moves[0].replicas = (int32_t[]){THIRD, SECOND, HERE};
    moves[0].replicas_count = 3;
    altered = reassign(1, &alter);
    CU_ASSERT_FALSE(altered->allow_replication_factor_change);
    CU_ASSERT_EQUAL(
        altered->responses[0].partitions[0].error_code, BUS_ERR_INVALID_REPLICATION_FACTOR);
    CU_ASSERT_EQUAL(altered->responses[0].partitions[1].error_code, 0);

    alter.allow_replication_factor_change = true;
    topic.partitions_count = 1;
    altered = reassign(1, &alter);
    CU_ASSERT_EQUAL(altered->responses[0].partitions[0].error_code, 0);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"spreads three replicas by default, and rejects more replicas than brokers", test_factor},
    {"keeps a local client's unreplicated topic on this broker", test_unreplicated},
    {"gives a service's topics the same replicas, and spreads the services", test_services},
    {"lets a server's broker lead its service, if that broker is fit", test_server_host},
    {"follows and validates replica assignments", test_assignments},
    {"of two racing requests, the later gets the outcome of its record", test_races},
    {"applies earlier changes before it looks at a request", test_catches_up},
    {"a client that may change nothing adds nothing to the metadata log", test_unauthorized},
    {"shared settings are cluster-wide", test_broker_settings},
    {"reports live brokers, leaders, and offline and eligible replicas", test_metadata},
    {"ClusterStatus counts partitions and replicas", test_status},
    {"DescribeLogDirs lists the local replicas", test_log_dirs},
    {"ElectLeaders does not claim that a needed election is not needed", test_elections},
    {"starts reassignments, and lists the replicas that come and go", test_reassignments},
    {NULL, NULL},
};

void
register_api_cluster(void)
{
    unit_register("api_cluster", cases);
}
