/* SPDX-License-Identifier: Apache-2.0
 * The commits of members that have left because they were too slow, or that a reset has removed.
 */
#include "coordinator/offsets/offsets.h"
#include "unit/fixture/api.h"

enum { OTHER = 0, SLOW = 2 }; /* the clients */
enum { POLL_MS = 60000, SESSION_MS = 1800000, REJECTED = BUS_ERR_UNKNOWN_MEMBER_ID };

struct committer {
    int client;
    const char *id, *instance_id;
    int32_t epoch;
};

static struct api_fixture f;
static struct committer slow, other;
static const struct committer outsider = {OTHER, "", .epoch = -1};

static int32_t
heartbeat(const struct committer *as, int32_t epoch, int64_t held_ms)
{
    const struct consumer_group_heartbeat_request request = {.group_id = "g",
        .member_id = as->id,
        .instance_id = as->instance_id,
        .member_epoch = epoch,
        .rebalance_timeout_ms = POLL_MS,
        .session_timeout_ms = SESSION_MS,
        .subscribed_topic_names_count = 1,
        .subscribed_topic_names = (const char *[]){"t"},
        .held_ms = held_ms};
    api_fixture_send(&f, as->client, API_CONSUMER_GROUP_HEARTBEAT, 1, &request);
    const struct consumer_group_heartbeat_response *response = api_fixture_settle(&f, as->client);
    return response->error_code ? -response->error_code : response->member_epoch;
}

static void
join(struct committer *as)
{
    as->epoch = heartbeat(as, 0, 0);
    CU_ASSERT_FATAL(as->epoch > 0);
}

static void
overrun(const struct committer *as)
{
    int32_t epoch = as->instance_id ? -2 : -1;
    CU_ASSERT_EQUAL_FATAL(heartbeat(as, epoch, POLL_MS), epoch);
}

static int
send_commit(const struct committer *as, int32_t partition, int64_t offset, bool is_live)
{
    struct offset_commit_request_topic_partition entry = {
        .partition_index = partition, .committed_offset = offset, .committed_leader_epoch = -1};
    struct offset_commit_request_topic topic = {
        .name = "t", .partitions = &entry, .partitions_count = 1};
    const struct offset_commit_request request = {.group_id = "g",
        .generation_id_or_member_epoch = as->epoch,
        .member_id = as->id,
        .group_instance_id = as->instance_id,
        .retention_time_ms = -1,
        .topics = &topic,
        .topics_count = 1,
        .removes_owners = is_live};
    return api_fixture_send(&f, as->client, API_OFFSET_COMMIT, 9, &request);
}

static int16_t
await_commit(const struct committer *as)
{
    const struct offset_commit_response *response = api_fixture_settle(&f, as->client);
    return response->topics[0].partitions[0].error_code;
}

static int16_t
commit(const struct committer *as, int32_t partition, int64_t offset)
{
    send_commit(as, partition, offset, false);
    return await_commit(as);
}

/** Returns the committed offset of t:0, or -1. */
static int64_t
stored(void)
{
    struct offsets_position position;
    return offsets_find(f.broker.offsets, "g", "t", 0, &position) ? position.offset : -1;
}

/** Makes `slow` the only member, with both partitions of t. */
static void
begin(const char *instance_id)
{
    api_fixture_init(&f);
    api_fixture_create_topic(&f, "t", 2, nullptr);
    slow = (struct committer){SLOW, "slow", instance_id, 0};
    other = (struct committer){OTHER, "other", nullptr, 0};
    join(&slow);
}

/** Like begin(), but the member has committed offset 10 of t:0, and has then been too slow. */
static void
begin_absent(void)
{
    begin(nullptr);
    CU_ASSERT_EQUAL_FATAL(commit(&slow, 0, 10), 0);
    overrun(&slow);
}

static void
finish_rejected(int64_t offset)
{
    CU_ASSERT_NOT_EQUAL(commit(&slow, 0, 15), 0);
    CU_ASSERT_EQUAL(stored(), offset);
    api_fixture_fini(&f);
}

static void
test_accepted(void)
{
    for (int is_static = 0; is_static <= 1; is_static++) {
        begin(is_static ? "one" : nullptr);
        overrun(&slow);

        /* The group has no offset, but outlasts the checks for unused groups. */
        for (int i = 0; i < 3; i++)
            api_fixture_advance(&f, 600000);
        CU_ASSERT_EQUAL(commit(&slow, 0, 15), 0);

        /* It does not matter that the partition has a new owner, which has not committed yet. */
        join(&other);
        CU_ASSERT_EQUAL(commit(&slow, 0, 16), 0);
        CU_ASSERT_EQUAL(stored(), 16);
        api_fixture_fini(&f);
    }
}

static void
test_only_slow_members(void)
{
    begin(nullptr);
    CU_ASSERT_EQUAL(heartbeat(&slow, -1, 0), -1);
    finish_rejected(-1);

    /* The member has been removed before its leave, which then gives it no right. */
    begin(nullptr);
    send_commit(&outsider, 0, 3, true);
    CU_ASSERT_EQUAL(await_commit(&outsider), 0);
    CU_ASSERT_EQUAL(heartbeat(&slow, -1, POLL_MS), -REJECTED);
    finish_rejected(3);
}

static void
test_other_commit_wins(void)
{
    static const int64_t offsets[] = {2, 10, 12, 20};
    for (size_t i = 0; i < 2 * sizeof offsets / sizeof *offsets; i++) {
        begin_absent();
        const struct committer *winner = &outsider;
        if (i % 2 == 1) {
            join(&other);
            winner = &other;
        }
        CU_ASSERT_EQUAL(commit(winner, 0, offsets[i / 2]), 0);
        CU_ASSERT_EQUAL(commit(&slow, 1, 15), 0);
        finish_rejected(offsets[i / 2]);
    }
}

static void
test_unflushed_commit_wins(void)
{
    begin_absent();
    CU_ASSERT_EQUAL(send_commit(&outsider, 0, 0, false), API_PARKED);
    CU_ASSERT_EQUAL(stored(), 10);
    CU_ASSERT_EQUAL(commit(&slow, 0, 15), REJECTED);
    CU_ASSERT_EQUAL(await_commit(&outsider), 0);
    finish_rejected(0);
}

static void
test_earlier_late_commit_wins(void)
{
    /* Both members are slow. The first one commits while the second is still in the group. */
    for (int has_committed = 0; has_committed <= 1; has_committed++) {
        begin_absent();
        join(&other);
        CU_ASSERT_EQUAL(commit(&slow, 0, 15), 0);
        if (has_committed)
            CU_ASSERT_EQUAL(commit(&other, 0, 11), 0);

        overrun(&other);
        CU_ASSERT_EQUAL(commit(&other, 0, 12), has_committed ? 0 : REJECTED);
        CU_ASSERT_EQUAL(stored(), has_committed ? 12 : 15);
        api_fixture_fini(&f);
    }
}

static void
test_deletion_wins(void)
{
    begin_absent();
    const struct delete_groups_request groups = {
        .groups_names = (const char *[]){"g"}, .groups_names_count = 1};
    CU_ASSERT_EQUAL(api_fixture_send(&f, OTHER, API_DELETE_GROUPS, 2, &groups), API_PARKED);
    CU_ASSERT_EQUAL(commit(&slow, 0, 15), REJECTED);
    api_fixture_settle(&f, OTHER);
    join(&other);
    finish_rejected(-1);

    begin_absent();
    struct offset_delete_request_topic topic = {.name = "t",
        .partitions = &(struct offset_delete_request_topic_partition){},
        .partitions_count = 1};
    const struct offset_delete_request offsets = {
        .group_id = "g", .topics = &topic, .topics_count = 1};
    api_fixture_send(&f, OTHER, API_OFFSET_DELETE, 0, &offsets);
    api_fixture_settle(&f, OTHER);
    finish_rejected(-1);
}

static void
test_restart(void)
{
    begin_absent();
    api_fixture_restart(&f);
    CU_ASSERT_EQUAL(heartbeat(&slow, -1, POLL_MS), -REJECTED);
    finish_rejected(10);
}

static void
test_live_reset(void)
{
    begin(nullptr);
    send_commit(&outsider, 0, 3, true);
    CU_ASSERT_EQUAL(await_commit(&outsider), 0);

    /* Java keeps its id, perhaps on a new connection. aiokafka keeps only its connection. */
    CU_ASSERT_EQUAL(commit(&(struct committer){OTHER, "slow", .epoch = -1}, 0, 15), REJECTED);
    CU_ASSERT_EQUAL(commit(&(struct committer){SLOW, "", .epoch = -1}, 0, 15), REJECTED);
    CU_ASSERT_EQUAL(stored(), 3);
    CU_ASSERT_EQUAL(commit(&outsider, 0, 4), 0);

    /* With the new protocol, librdkafka sends an id of its own even if it has never joined. */
    CU_ASSERT_EQUAL(commit(&(struct committer){OTHER, "unused", .epoch = -1}, 0, 5), 0);

    /* Once it has joined and left again, it may commit without membership, as in Kafka. */
    join(&slow);
    CU_ASSERT_EQUAL(heartbeat(&slow, -1, 0), -1);
    CU_ASSERT_EQUAL(commit(&(struct committer){SLOW, "", .epoch = -1}, 0, 15), 0);
    api_fixture_fini(&f);
}

static const struct unit_case cases[] = {
    {"a member that was too slow still commits", test_accepted},
    {"a member that has closed, or was removed, does not", test_only_slow_members},
    {"a reset or another member's commit wins, in its partition", test_other_commit_wins},
    {"so does one that is not stored yet", test_unflushed_commit_wins},
    {"so does the late commit of the previous owner", test_earlier_late_commit_wins},
    {"so does the deletion of the group or the offset", test_deletion_wins},
    {"a new coordinator accepts no late commit", test_restart},
    {"a commit without an epoch does not undo a live reset", test_live_reset},
    {nullptr, nullptr},
};

void
register_api_late_commit(void)
{
    unit_register("api_late_commit", cases);
}
