/* SPDX-License-Identifier: Apache-2.0
 * The health check of groups that cannot advance, from the requests of their members on.
 */
#include "api/group/progress.h"
#include "api/status/health.h"
#include "base/programs.h"
#include "unit/fixture/api.h"

#include <stdio.h>
#include <string.h>

enum { OWNER, OTHER, MEMBER }; /* the clients */
enum { POLL_MS = 60000, SESSION_MS = 1800000 };

static struct api_fixture f;
static char hint[1000];

/** Creates the topic t, whose partition 0 has five old records. */
static void
begin(bool is_kafka)
{
    static const struct listener_info listener = {.name = "test", .host = "", .loopback = true};
    struct batch_builder builder;
    CU_ASSERT_EQUAL_FATAL(builder_init(&builder, 1000, 1000), 0);
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 1, NULL);
    struct bytes batch = api_fixture_batch(&builder, 5, f.wall_ms - 400000, 0);
    CU_ASSERT_EQUAL_FATAL(api_fixture_produce(&f, OWNER, "t", batch, NULL), 0);
    builder_fini(&builder);

    struct session *session = &f.clients[MEMBER].session;
    session->name = "P";
    if (is_kafka) {
        session->listener_kind = API_LISTENER_TCP;
        session->listener = &listener;
    }
}

/** Checks that a client gets a message that includes `text`, or with NULL that it gets none. */
static void
expect_report(int client, const char *text)
{
    struct health_report report;
    struct arena arena;
    arena_init(&arena, 1 << 20);
    CU_ASSERT_EQUAL_FATAL(health_check(f.api, &f.clients[client].session, &arena, &report), 0);

    const struct health_problem *problem = health_find_problem(&report, "stuck_groups");
    CU_ASSERT_EQUAL_FATAL(problem != NULL, text != NULL);
    if (problem && !strstr(problem->message, text))
        CU_ASSERT_STRING_EQUAL(problem->message, text);
    snprintf(hint, sizeof hint, "%s", problem ? problem->hint : "");
    arena_fini(&arena);
}

static void
commit(const char *group, int64_t offset)
{
    struct offset_commit_request_topic_partition partition = {
        .committed_offset = offset, .committed_leader_epoch = -1};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = &partition, .partitions_count = 1};
    struct offset_commit_request request = {.group_id = group,
        .generation_id_or_member_epoch = -1,
        .member_id = "",
        .topics = &topic,
        .topics_count = 1};
    api_fixture_send(&f, OWNER, API_OFFSET_COMMIT, 8, &request);
    const struct offset_commit_response *response = api_fixture_settle(&f, OWNER);
    CU_ASSERT_EQUAL_FATAL(response->topics[0].partitions[0].error_code, 0);
}

static void
heartbeat(struct consumer_group_heartbeat_request request)
{
    request.member_id = "m";
    request.rebalance_timeout_ms = POLL_MS;
    request.session_timeout_ms = SESSION_MS;
    request.subscribed_topic_names_count = 1;
    request.subscribed_topic_names = (const char *[]){"t"};
    api_fixture_send(&f, MEMBER, API_CONSUMER_GROUP_HEARTBEAT, 1, &request);
    const struct consumer_group_heartbeat_response *response = api_fixture_settle(&f, MEMBER);
    CU_ASSERT_EQUAL_FATAL(response->error_code, 0);
}

static void
join(const char *group)
{
    heartbeat((struct consumer_group_heartbeat_request){.group_id = group});
}

static void
leave(const char *group, int64_t offset, int64_t in_hand, bool is_finished)
{
    struct consumer_group_heartbeat_request_position position = {
        .topic_id = api_fixture_topic_id(&f, "t"), .offset = offset, .in_hand = in_hand};
    heartbeat((struct consumer_group_heartbeat_request){.group_id = group,
        .member_epoch = -1,
        .positions = &position,
        .positions_count = 1,
        .is_finished = is_finished});
}

static void
fetch_offset(int client, const char *group, bool starts_at_beginning)
{
    struct offset_fetch_request_group_topic topic = {
        .name = "t", .partition_indexes = (int32_t[]){0}, .partition_indexes_count = 1};
    struct offset_fetch_request_group requested = {
        .group_id = group, .member_epoch = -1, .topics = &topic, .topics_count = 1};
    struct offset_fetch_request request = {
        .groups = &requested, .groups_count = 1, .starts_at_beginning = starts_at_beginning};
    api_fixture_send(&f, client, API_OFFSET_FETCH, 9, &request);
    const struct offset_fetch_response *response = api_fixture_settle(&f, client);
    CU_ASSERT_EQUAL_FATAL(response->groups[0].error_code, 0);
}

static void
fetch_records(int64_t offset)
{
    struct fetch_request_topic_partition partition = {
        .current_leader_epoch = -1, .fetch_offset = offset, .partition_max_bytes = 1000};
    struct fetch_request_topic topic = {
        .topic = "t", .partitions = &partition, .partitions_count = 1};
    struct fetch_request request = {
        .replica_id = -1, .max_bytes = 1000, .topics = &topic, .topics_count = 1};
    api_fixture_send(&f, MEMBER, API_FETCH, 4, &request);
    api_fixture_settle(&f, MEMBER);
}

static void
test_hung(void)
{
    begin(false);
    join("g");
    leave("g", 3, 1, false);
    expect_report(OWNER, NULL);
    api_fixture_advance(&f, 30000);
    expect_report(OWNER, "g in t:0 at offset 3 (P hangs in this record)");
    CU_ASSERT_PTR_NOT_NULL(
        strstr(hint, BUSCTL " group reset g t:0 --to offset 4 --live --execute"));
    expect_report(OTHER, "a hidden group in t:0 at offset 3 (a client hangs in this record)");
    CU_ASSERT_PTR_NOT_NULL(strstr(hint, "reset GROUP"));
    commit("g", 4);
    expect_report(OWNER, NULL);

    /* The hint skips no record that may be good, and has no name that a shell would interpret. */
    for (int64_t in_hand = 1; in_hand <= 2; in_hand++) {
        const char *group = in_hand == 1 ? "a;b" : "batch";
        join(group);
        leave(group, 3, in_hand, false);
        api_fixture_advance(&f, 30000);
        expect_report(OWNER, in_hand == 1 ? "this record" : "P hangs in a poll of 2 records");
        CU_ASSERT_PTR_NOT_NULL(strstr(hint, "reset GROUP"));
        join(group);
        expect_report(OWNER, NULL);
    }
    api_fixture_fini(&f);
}

static void
test_kafka_hung(void)
{
    begin(true);
    commit("g", 3);

    /* Only a member's fetch of the offset shows that it has started there, not a monitor's. */
    for (int client = OWNER; client <= MEMBER; client += MEMBER) {
        join("g");
        fetch_offset(client, "g", false);
        api_fixture_advance(&f, POLL_MS / 2);
        leave("g", 0, 0, false);
        api_fixture_advance(&f, 30000);
        expect_report(OWNER, client == OWNER ? NULL : "P has stopped polling there or later");
    }
    expect_report(OWNER, "g in t:0 at offset 3 ");
    api_fixture_fini(&f);
}

static void
test_no_commit(void)
{
    static const struct {
        bool is_kafka, from_beginning, is_finished, is_named;
    } rows[] = {
        {.from_beginning = true, .is_named = true},
        {.from_beginning = true, .is_finished = true},
        {.from_beginning = false},
        {.is_kafka = true, .from_beginning = true, .is_named = true},
        {.is_kafka = true},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        begin(rows[i].is_kafka);
        for (int run = 0; run < 4; run++) {
            expect_report(OWNER, NULL);
            api_fixture_advance(&f, 10000);
            join("g");
            fetch_offset(MEMBER, "g", rows[i].from_beginning && !rows[i].is_kafka);
            if (rows[i].from_beginning)
                fetch_records(0);
            fetch_records(5);
            leave("g", -1, 0, rows[i].is_finished);
        }
        expect_report(
            OWNER, rows[i].is_named ? "g in t:0 at offset 0 (4 members have started there" : NULL);
        api_fixture_fini(&f);
    }
}

static void
test_lasting_kafka_member(void)
{
    /* Each member reads from the beginning, still fetches at `offset` after `ms`, and then ends. */
    static const struct {
        int64_t offset, ms;
        bool leaves, is_named;
    } rows[] = {
        {5, 499, .leaves = true, .is_named = true},
        {5, 500, .leaves = true},
        {5, 4999, .is_named = true},
        {5, 5000, .is_named = false},
        {3, 5000, .leaves = true, .is_named = true}, /* it retries a record, as kafkajs does */
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        begin(true);
        for (int run = 0; run < 4; run++) {
            api_fixture_advance(&f, 10000);
            join("g");
            fetch_offset(MEMBER, "g", false);
            fetch_records(0);
            fetch_records(rows[i].offset);
            api_fixture_advance(&f, rows[i].ms);
            fetch_records(rows[i].offset);
            fetch_records(rows[i].offset);

            /* The leave of another connection is the removal of a member that has vanished. */
            struct session *session = &f.clients[MEMBER].session;
            if (!rows[i].leaves)
                progress_end_session(f.api, session);
            leave("g", -1, 0, false);
        }
        expect_report(OWNER, rows[i].is_named ? "g in t:0 at offset 0 (4 members" : NULL);
        api_fixture_fini(&f);
    }
}

static void
test_finished_member(void)
{
    /* Only a member that has never committed is taken for one that need not. */
    for (int has_commit = 0; has_commit <= 1; has_commit++) {
        begin(false);
        if (has_commit)
            commit("g", 0);
        for (int run = 0; run < 4; run++) {
            api_fixture_advance(&f, 10000);
            join("g");
            fetch_offset(MEMBER, "g", true);
            leave("g", 0, 1, true);
        }
        expect_report(OWNER, has_commit ? "g in t:0 at offset 0 (4 members" : NULL);
        api_fixture_fini(&f);
    }
}

static void
test_script_from_cron(void)
{
    enum { KAFKA, LIBBUS, OLD_LIBBUS }; /* the last does not say what it has in hand */
    for (int client = KAFKA; client <= OLD_LIBBUS; client++) {
        bool is_kafka = client == KAFKA;
        begin(is_kafka);
        for (int run = 0; run < 5; run++) {
            api_fixture_advance(&f, 60000);
            join("g");
            fetch_offset(MEMBER, "g", !is_kafka);
            fetch_records(0);
            fetch_records(5);
            leave("g", 0, client == LIBBUS, false);
            expect_report(OWNER, NULL);
        }
        api_fixture_fini(&f);
    }
}

static void
test_growing_delay(void)
{
    begin(false);
    for (int run = 1; run <= 10; run++) {
        join("g");
        fetch_offset(MEMBER, "g", true);
        leave("g", 0, 0, false);
        for (int i = 0; i < (run < 4 ? 1 : 30); i++)
            api_fixture_advance(&f, 10000);
    }
    expect_report(OWNER, "g in t:0 at offset 0 (10 members have started there");
    api_fixture_fini(&f);
}

/** Makes the only member of the classic group g assign itself t:0, or nothing. */
static const char *
assign(const char *member_id, bool has_partition)
{
    static const uint8_t subscription[] = {0, 0, 0, 0, 0, 1, 0, 1, 't', 255, 255, 255, 255};
    static const uint8_t partition[] = {0, 0, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 1, 0, 0, 0, 0};
    struct join_group_request_protocol range = {"range", {subscription, sizeof subscription}};
    struct join_group_request request = {.group_id = "g",
        .session_timeout_ms = SESSION_MS,
        .rebalance_timeout_ms = POLL_MS,
        .member_id = member_id,
        .protocol_type = "consumer",
        .protocols = &range,
        .protocols_count = 1};
    api_fixture_send(&f, MEMBER, API_JOIN_GROUP, 3, &request);
    for (int i = 0; i < 200; i++) /* the initial delay, in steps that are no stall of busd */
        api_fixture_advance(&f, 50);
    const struct join_group_response *joined = api_fixture_settle(&f, MEMBER);

    struct sync_group_request_assignment assignment = {
        joined->member_id, {partition, has_partition ? sizeof partition : 0}};
    struct sync_group_request sync = {.group_id = "g",
        .generation_id = joined->generation_id,
        .member_id = joined->member_id,
        .assignments = &assignment,
        .assignments_count = 1};
    api_fixture_send(&f, MEMBER, API_SYNC_GROUP, 3, &sync);
    const struct sync_group_response *synced = api_fixture_settle(&f, MEMBER);
    CU_ASSERT_EQUAL_FATAL(synced->error_code, 0);
    return joined->member_id;
}

static void
test_classic(void)
{
    begin(true);
    const char *id = assign("", false);
    expect_report(OWNER, NULL);
    api_fixture_advance(&f, 30000);
    expect_report(OWNER, "g in t:0 at offset 0 (no member has the partition)");
    assign(id, true);
    api_fixture_advance(&f, 30000);
    expect_report(OWNER, NULL);
    api_fixture_fini(&f);

    begin(true);
    commit("g", 3);
    struct leave_group_request request = {.group_id = "g", .member_id = assign("", true)};
    fetch_offset(MEMBER, "g", false);
    api_fixture_advance(&f, POLL_MS);
    api_fixture_send(&f, MEMBER, API_LEAVE_GROUP, 1, &request);
    api_fixture_settle(&f, MEMBER);
    api_fixture_advance(&f, 30000);
    expect_report(OWNER, "g in t:0 at offset 3 ");
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"names a hung libbus member, its record and the command", test_hung},
    {"names a Kafka member that leaves where it has started", test_kafka_hung},
    {"names members that end before the first commit, if they read old records", test_no_commit},
    {"a Kafka member that outlasts its backlog has not failed there", test_lasting_kafka_member},
    {"does not name a member that has never committed, and closes after its work",
        test_finished_member},
    {"does not name a script that reads one record each minute, and never commits",
        test_script_from_cron},
    {"a group without offsets does not expire between the restarts of its member",
        test_growing_delay},
    {"names an unowned partition and a hung member of a classic group", test_classic},
    {NULL, NULL},
};

void
register_api_stuck_groups(void)
{
    unit_register("api_stuck_groups", cases);
}
