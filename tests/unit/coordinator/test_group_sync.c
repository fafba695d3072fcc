/* SPDX-License-Identifier: Apache-2.0
 * Tests of SyncGroup, Heartbeat, LeaveGroup, commit validation, and restoring saved groups.
 */
#include "unit/fixture/group.h"

#include <string.h>

static struct group_fixture fx;

static void
test_assignments(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_join_with_id(&fx, 2, "range");
    group_fx_advance(&fx, 9000);
    fx.save_result = 0;

    group_fx_sync(&fx, 1, "");
    CU_ASSERT_EQUAL(fx.clients[1].syncs, 0);
    group_fx_sync(&fx, 0, "0=zero 1=one");
    CU_ASSERT_EQUAL(fx.clients[0].syncs, 0);
    CU_ASSERT_EQUAL_FATAL(fx.save_count, 1);
    CU_ASSERT_EQUAL(fx.saves[0].members, 3);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_COMPLETING);

    group_fx_saved(&fx, 0);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].assignment, "zero");
    CU_ASSERT_STRING_EQUAL(fx.clients[1].assignment, "one");

    group_fx_sync(&fx, 2, "");
    CU_ASSERT_EQUAL(fx.clients[2].syncs, 1);
    CU_ASSERT_STRING_EQUAL(fx.clients[2].assignment, "");
    group_fx_sync(&fx, 1, "");
    CU_ASSERT_EQUAL(fx.clients[1].syncs, 2);
    CU_ASSERT_STRING_EQUAL(fx.clients[1].assignment, "one");
    group_fx_fini(&fx);
}

static void
test_save_fails(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, 9000);
    fx.save_result = 0;

    group_fx_sync(&fx, 1, "");
    group_fx_sync(&fx, 0, "0=zero 1=one");
    group_fx_saved(&fx, -BUS_ERR_KAFKA_STORAGE_ERROR);
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);

    group_fx_join(&fx, 1, "range");
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);

    /* This time the save fails at once. */
    fx.save_result = -BUS_ERR_NO_MEMORY;
    group_fx_sync(&fx, 0, "0=zero");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    group_fx_fini(&fx);
}

static void
test_save_overtaken(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, 9000);
    fx.save_result = 0;
    group_fx_sync(&fx, 0, "0=zero 1=one");

    fx.clients[1].metadata = "new";
    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_REBALANCE_IN_PROGRESS);

    group_fx_saved(&fx, 0);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->first->assignment.len, 0);
    group_fx_fini(&fx);
}

static void
test_leader_syncs_twice(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_advance(&fx, 9000);
    fx.save_result = 0;

    group_fx_sync(&fx, 0, "0=first");
    group_cancel(&fx.groups, fx.now_ms, &fx.clients[0].sync);
    group_fx_sync(&fx, 0, "0=second");
    CU_ASSERT_EQUAL(fx.save_count, 1);

    group_fx_saved(&fx, 0);
    CU_ASSERT_EQUAL(fx.clients[0].syncs, 1);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].assignment, "first");
    group_fx_fini(&fx);
}

static enum bus_err
sync_as(const char *id, int32_t generation, const char *type, const char *protocol)
{
    struct group_sync sync = {
        .ref = {"g", id, NULL, generation}, .protocol_type = type, .protocol = protocol};
    fx.clients[11].error = BUS_ERR_NONE;
    group_sync(&fx.groups, fx.now_ms, &sync, &fx.clients[11].sync);
    return fx.clients[11].error;
}

static void
test_sync_rejected(void)
{
    group_fx_init(&fx);
    CU_ASSERT_EQUAL(sync_as("x", 1, NULL, NULL), BUS_ERR_UNKNOWN_MEMBER_ID);

    group_fx_stable(&fx, 1);
    const char *id = fx.clients[0].id;
    CU_ASSERT_EQUAL(sync_as("x", 1, NULL, NULL), BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(sync_as(id, 0, NULL, NULL), BUS_ERR_ILLEGAL_GENERATION);
    CU_ASSERT_EQUAL(sync_as(id, 2, NULL, NULL), BUS_ERR_ILLEGAL_GENERATION);
    CU_ASSERT_EQUAL(sync_as(id, 1, "connect", NULL), BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
    CU_ASSERT_EQUAL(sync_as(id, 1, "consumer", "sticky"), BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);

    CU_ASSERT_EQUAL(sync_as(id, 1, "consumer", "range"), BUS_ERR_NONE);
    CU_ASSERT_STRING_EQUAL(fx.clients[11].assignment, "a0");

    group_fx_join_with_id(&fx, 1, "range");
    CU_ASSERT_EQUAL(sync_as(id, 1, NULL, NULL), BUS_ERR_REBALANCE_IN_PROGRESS);
    group_fx_fini(&fx);
}

static void
test_assignment_too_large(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_advance(&fx, 9000);

    fx.groups.config.bytes_max = fx.groups.memory.total + 3;
    group_fx_sync(&fx, 0, "0=four");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_GROUP_MAX_SIZE_REACHED);
    group_fx_fini(&fx);
}

/**
 * Memory that members release stays charged until the next save. A user could otherwise save any
 * amount, which a restart or a failover loads again.
 */
static void
test_saved_state_stays_charged(void)
{
    group_fx_init(&fx);
    fx.clients[0].metadata = "a subscription that takes some memory";
    group_fx_stable(&fx, 2);
    int64_t saved = fx.groups.memory.total;

    fx.clients[0].metadata = "";
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.groups.memory.total, saved);

    struct group_member_ref other = group_fx_member_ref(&fx, 1);
    CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &other), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(fx.groups.memory.total, saved);

    fx.groups.config.bytes_max = saved;
    group_fx_sync(&fx, 0, "0=a0");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_NONE);
    CU_ASSERT(fx.groups.memory.total < saved - (int64_t)sizeof(struct group_member));
    group_fx_fini(&fx);
}

static void
test_heartbeat(void)
{
    group_fx_init(&fx);
    struct group_member_ref ref = {"g", "x", NULL, 1};
    CU_ASSERT_EQUAL(group_heartbeat(&fx.groups, fx.now_ms, &ref), BUS_ERR_UNKNOWN_MEMBER_ID);

    group_fx_join_with_id(&fx, 0, "range");
    group_fx_advance(&fx, 9000);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_COMPLETING);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_NONE);

    group_fx_sync(&fx, 0, "0=a");
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(group_heartbeat(&fx.groups, fx.now_ms, &ref), BUS_ERR_UNKNOWN_MEMBER_ID);
    fx.clients[0].generation = 0;
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_ILLEGAL_GENERATION);

    fx.clients[0].generation = 1;
    group_fx_join_with_id(&fx, 1, "range");
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_REBALANCE_IN_PROGRESS);
    group_fx_fini(&fx);
}

static enum bus_err
leave(const char *id, const char *instance_id)
{
    struct group_member_ref ref = {"g", id, instance_id, 0};
    return group_leave(&fx.groups, fx.now_ms, &ref);
}

static void
test_leave(void)
{
    group_fx_init(&fx);
    CU_ASSERT_EQUAL(leave("x", NULL), BUS_ERR_UNKNOWN_MEMBER_ID);

    group_fx_stable(&fx, 3);
    CU_ASSERT_EQUAL(leave("x", NULL), BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(leave("", NULL), BUS_ERR_UNKNOWN_MEMBER_ID);

    CU_ASSERT_EQUAL(leave(fx.clients[2].id, NULL), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].joins, 2);

    CU_ASSERT_EQUAL(leave(fx.clients[1].id, NULL), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 3);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);

    /* A client with only a pending id can leave too. */
    group_fx_join(&fx, 4, "range");
    CU_ASSERT_EQUAL(leave(fx.clients[4].id, NULL), BUS_ERR_NONE);
    CU_ASSERT_PTR_NULL(group_fx_group(&fx)->pending);
    group_fx_fini(&fx);
}

static void
test_leave_while_parked(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");

    CU_ASSERT_EQUAL(leave(fx.clients[1].id, NULL), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_UNKNOWN_MEMBER_ID);

    group_fx_advance(&fx, 9000);
    fx.clients[1].id[0] = '\0';
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_join(&fx, 0, "range");
    group_fx_sync(&fx, 1, "");

    CU_ASSERT_EQUAL(leave(fx.clients[1].id, NULL), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(fx.clients[1].syncs, 1);
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_UNKNOWN_MEMBER_ID);
    group_fx_fini(&fx);
}

static enum bus_err
commit(const char *id, int32_t generation)
{
    struct group_member_ref ref = {"g", id, NULL, generation};
    return group_check_commit(&fx.groups, fx.now_ms, &ref);
}

static void
test_commit(void)
{
    group_fx_init(&fx);
    CU_ASSERT_EQUAL(commit("", -1), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(commit("x", 1), BUS_ERR_GROUP_ID_NOT_FOUND);

    group_fx_join_with_id(&fx, 0, "range");
    const char *id = fx.clients[0].id;
    group_fx_advance(&fx, 9000);
    CU_ASSERT_EQUAL(commit(id, 1), BUS_ERR_REBALANCE_IN_PROGRESS);

    group_fx_sync(&fx, 0, "0=a");
    CU_ASSERT_EQUAL(commit(id, 1), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(commit(id, 0), BUS_ERR_ILLEGAL_GENERATION);
    CU_ASSERT_EQUAL(commit("x", 1), BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(commit("", -1), BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(commit(id, -1), BUS_ERR_ILLEGAL_GENERATION);

    group_fx_join_with_id(&fx, 1, "range");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(commit(id, 1), BUS_ERR_NONE);

    CU_ASSERT_EQUAL(leave(fx.clients[1].id, NULL), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(leave(id, NULL), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_EMPTY);
    CU_ASSERT_EQUAL(commit("", -1), BUS_ERR_NONE);
    CU_ASSERT_EQUAL(commit(id, 1), BUS_ERR_UNKNOWN_MEMBER_ID);
    group_fx_fini(&fx);
}

static void
test_commit_keeps_alive(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);

    for (int i = 0; i < 5; i++) {
        group_fx_advance(&fx, 9000);
        CU_ASSERT_EQUAL(commit(fx.clients[0].id, 1), BUS_ERR_NONE);
    }
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    group_fx_fini(&fx);
}

/* ---- restoring ------------------------------------------------------------------------------- */

static const struct group_image_member saved_members[] = {
    {"one", NULL, "client", "host", 10000, 60000, {(const uint8_t *)"s1", 2},
        {(const uint8_t *)"a1", 2}, 0, {{0}}},
    {"two", "i2", "client", "host", 10000, 60000, {(const uint8_t *)"s2", 2},
        {(const uint8_t *)"a2", 2}, 0, {{0}}},
};

static const struct group_image saved = {.id = "g",
    .protocol_type = "consumer",
    .protocol = "range",
    .leader = "two",
    .generation = 7,
    .members = saved_members,
    .member_count = 2};

static void
test_restore(void)
{
    group_fx_init(&fx);
    CU_ASSERT_EQUAL(groups_restore(&fx.groups, fx.now_ms, &saved), 0);

    struct group *group = group_fx_group(&fx);
    CU_ASSERT_EQUAL(group->state, GROUP_STABLE);
    CU_ASSERT_EQUAL(sync_as("one", 7, "consumer", "range"), BUS_ERR_NONE);
    CU_ASSERT_STRING_EQUAL(fx.clients[11].assignment, "a1");
    CU_ASSERT_STRING_EQUAL(group->leader->id, "two");

    /* The sessions start at the restore. Member "one" stays silent, and expires. */
    struct group_member_ref ref = {"g", "two", "i2", 7};
    group_fx_advance(&fx, 9999);
    CU_ASSERT_EQUAL(group_heartbeat(&fx.groups, fx.now_ms, &ref), BUS_ERR_NONE);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(group_heartbeat(&fx.groups, fx.now_ms, &ref), BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(group->member_count, 1);
    group_fx_fini(&fx);
}

static void
test_restore_empty(void)
{
    group_fx_init(&fx);
    struct group_image empty = {.id = "g", .protocol_type = "consumer", .generation = 3};
    CU_ASSERT_EQUAL(groups_restore(&fx.groups, fx.now_ms, &empty), 0);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_EMPTY);

    group_fx_join_with_id(&fx, 0, "range");
    group_fx_advance(&fx, 3000);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 4);
    group_fx_fini(&fx);
}

static void
test_restore_empty_protocol(void)
{
    group_fx_init(&fx);
    struct group_image image = saved;
    image.protocol = "";

    CU_ASSERT_EQUAL(groups_restore(&fx.groups, fx.now_ms, &image), 0);
    CU_ASSERT_EQUAL(sync_as("one", 7, "consumer", ""), BUS_ERR_NONE);
    CU_ASSERT_STRING_EQUAL(fx.clients[11].assignment, "a1");
    group_fx_fini(&fx);
}

static const struct unit_case cases[] = {
    {"members receive their assignments once these are saved", test_assignments},
    {"a failed save makes all members rejoin", test_save_fails},
    {"a save overtaken by a rebalance is ignored", test_save_overtaken},
    {"a leader's second sync does not change the assignment", test_leader_syncs_twice},
    {"unknown members and old generations receive no assignment", test_sync_rejected},
    {"assignments count toward the memory limit", test_assignment_too_large},
    {"memory that members release is charged until the next save", test_saved_state_stays_charged},
    {"a heartbeat reports a rebalance", test_heartbeat},
    {"leaving triggers a rebalance", test_leave},
    {"the parked request of a leaving member is completed", test_leave_while_parked},
    {"a commit needs the current generation", test_commit},
    {"a commit counts as a heartbeat", test_commit_keeps_alive},
    {"a restored group continues in its generation", test_restore},
    {"a restored empty group continues its generation count", test_restore_empty},
    {"a protocol with an empty name is restored", test_restore_empty_protocol},
    {NULL, NULL},
};

void
register_group_sync(void)
{
    unit_register("group_sync", cases);
}
