/* SPDX-License-Identifier: Apache-2.0
 * Tests of JoinGroup in Kafka's classic protocol: member ids, protocols, leaders and limits.
 */
#include "unit/fixture/group.h"

#include <stdio.h>
#include <string.h>

static struct group_fixture fx;

/** Sends a JoinGroup with custom fields. The response is recorded in client 11. */
static enum bus_err
try_join(const char *group, const char *id, const char *type, int32_t session_ms, int32_t count)
{
    struct group_protocol items[GROUP_PROTOCOLS_MAX + 1];
    for (int i = 0; i <= GROUP_PROTOCOLS_MAX; i++)
        items[i] = (struct group_protocol){"range", {NULL, 0}};
    struct group_join join = {
        .group_id = group,
        .member_id = id,
        .new_id = "fresh",
        .pending_ids = &fx.clients[11].pending_ids,
        .client_id = "",
        .client_host = "",
        .protocol_type = type,
        .protocols = items,
        .protocol_count = count,
        .session_timeout_ms = session_ms,
        .rebalance_timeout_ms = -1,
        .needs_known_id = true,
    };

    group_join(&fx.groups, fx.now_ms, &join, &fx.clients[11].join);
    return fx.clients[11].error;
}

static void
test_join_validation(void)
{
    group_fx_init(&fx);
    CU_ASSERT_EQUAL(try_join("", "", "consumer", 6000, 1), BUS_ERR_INVALID_GROUP_ID);
    CU_ASSERT_EQUAL(try_join("g", "", "consumer", 5999, 1), BUS_ERR_INVALID_SESSION_TIMEOUT);
    CU_ASSERT_EQUAL(try_join("g", "", "consumer", 1800001, 1), BUS_ERR_INVALID_SESSION_TIMEOUT);
    CU_ASSERT_EQUAL(try_join("g", "x", "consumer", 6000, 1), BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(try_join("g", "", "", 6000, 1), BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
    CU_ASSERT_EQUAL(try_join("g", "", "consumer", 6000, 0), BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
    CU_ASSERT_EQUAL(try_join("g", "", "consumer", 6000, GROUP_PROTOCOLS_MAX + 1),
        BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
    CU_ASSERT_EQUAL(fx.groups.count, 0);

    CU_ASSERT_EQUAL(
        try_join("g", "", "consumer", 6000, GROUP_PROTOCOLS_MAX), BUS_ERR_MEMBER_ID_REQUIRED);
    CU_ASSERT_EQUAL(try_join("h", "", "consumer", 1800000, 1), BUS_ERR_MEMBER_ID_REQUIRED);
    CU_ASSERT_EQUAL(fx.clients[11].joins, 9);
    group_fx_fini(&fx);
}

static void
test_handshake(void)
{
    group_fx_init(&fx);
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_MEMBER_ID_REQUIRED);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].id, "c0-1");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 0);

    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].joins, 1);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_PTR_NULL(group_fx_group(&fx)->pending);

    group_fx_advance(&fx, 2999);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 1);

    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 2);
    CU_ASSERT_EQUAL(fx.clients[0].error, 0);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 1);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].leader, "c0-1");
    CU_ASSERT_STRING_EQUAL(fx.clients[0].protocol, "range");
    CU_ASSERT_STRING_EQUAL(fx.clients[0].members, "c0-1=m ");
    group_fx_fini(&fx);
}

static void
test_old_version(void)
{
    group_fx_init(&fx);
    fx.clients[0].version = 3;
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].joins, 0);

    group_fx_advance(&fx, 3000);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 1);
    CU_ASSERT_EQUAL(fx.clients[0].error, 0);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].id, "c0-1");
    group_fx_fini(&fx);
}

static void
test_initial_wait_grows(void)
{
    group_fx_init(&fx);
    for (int i = 0; i < 4; i++)
        fx.clients[i].rebalance_timeout_ms = 8000;

    /* The delay is extended to 6000 ms, and then only to the rebalance timeout. */
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_advance(&fx, 2000);
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, 2000);
    group_fx_join_with_id(&fx, 2, "range");
    group_fx_advance(&fx, 1999);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 1);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 1);

    group_fx_join_with_id(&fx, 3, "range");
    group_fx_advance(&fx, 1999);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 1);
    group_fx_advance(&fx, 1);

    for (int i = 0; i < 4; i++)
        CU_ASSERT_EQUAL(fx.clients[i].generation, 1);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].members, "c0-1=m c1-3=m c2-5=m c3-7=m ");
    CU_ASSERT_STRING_EQUAL(fx.clients[1].members, "");
    CU_ASSERT_STRING_EQUAL(fx.clients[3].leader, fx.clients[0].id);
    group_fx_fini(&fx);
}

/* A service is stopped, and its members return one by one. */
static void
test_initial_wait_grows_again(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    struct group_member_ref ref = group_fx_member_ref(&fx, 0);
    CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &ref), BUS_ERR_NONE);
    CU_ASSERT_EQUAL_FATAL(group_fx_group(&fx)->state, GROUP_EMPTY);
    int32_t generation = group_fx_group(&fx)->generation;

    for (int i = 1; i < 4; i++) {
        group_fx_join_with_id(&fx, i, "range");
        group_fx_advance(&fx, 2000);
    }
    group_fx_advance(&fx, 3000);

    for (int i = 1; i < 4; i++)
        CU_ASSERT_EQUAL(fx.clients[i].generation, generation + 1);
    group_fx_fini(&fx);
}

static void
test_no_initial_wait(void)
{
    group_fx_init(&fx);
    fx.groups.config.initial_delay_ms = 0;
    group_fx_join_with_id(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].joins, 2);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 1);
    group_fx_fini(&fx);
}

static void
test_vote(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range,roundrobin,sticky");
    group_fx_join_with_id(&fx, 1, "sticky,roundrobin");
    group_fx_join_with_id(&fx, 2, "roundrobin,x,sticky");

    group_fx_advance(&fx, 9000);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].protocol, "roundrobin");
    group_fx_fini(&fx);
}

static void
test_protocols_disagree(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range,roundrobin");
    group_fx_join_with_id(&fx, 1, "roundrobin");

    group_fx_join(&fx, 2, "range");
    CU_ASSERT_EQUAL(fx.clients[2].error, BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
    CU_ASSERT_EQUAL(try_join("g", "", "connect", 6000, 1), BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);

    group_fx_advance(&fx, 9000);
    group_fx_join(&fx, 1, "sticky");
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_COMPLETING);
    group_fx_fini(&fx);
}

static void
test_empty_group_takes_another_type(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    struct group_member_ref ref = group_fx_member_ref(&fx, 0);
    CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &ref), 0);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_EMPTY);
    CU_ASSERT_STRING_EQUAL(group_fx_group(&fx)->protocol_type, "consumer");

    CU_ASSERT_EQUAL(try_join("g", "", "connect", 6000, 1), BUS_ERR_MEMBER_ID_REQUIRED);
    /* This join is parked, so try_join() returns the previous error again. */
    CU_ASSERT_EQUAL(try_join("g", "fresh", "connect", 6000, 1), BUS_ERR_MEMBER_ID_REQUIRED);
    CU_ASSERT_STRING_EQUAL(group_fx_group(&fx)->protocol_type, "connect");
    group_fx_fini(&fx);
}

static void
test_size(void)
{
    group_fx_init(&fx);
    fx.groups.config.size_max = 2;
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");

    group_fx_join(&fx, 2, "range");
    CU_ASSERT_EQUAL(fx.clients[2].error, BUS_ERR_GROUP_MAX_SIZE_REACHED);

    group_fx_advance(&fx, 9000);
    group_fx_join(&fx, 3, "range");
    CU_ASSERT_EQUAL(fx.clients[3].error, BUS_ERR_GROUP_MAX_SIZE_REACHED);
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].error, 0);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    group_fx_fini(&fx);

    group_fx_init(&fx);
    fx.groups.config.size_max = 1;
    fx.clients[0].instance_id = "i";
    group_fx_stable(&fx, 1);

    fx.clients[0].id[0] = '\0'; /* a static member replaces itself */
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].error, 0);
    group_fx_fini(&fx);
}

static void
test_size_shrinks(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 3);

    fx.groups.config.size_max = 2;
    for (int i = 0; i < 3; i++) {
        fx.clients[i].metadata = "new";
        group_fx_join(&fx, i, "range");
    }

    CU_ASSERT_EQUAL(fx.clients[2].error, BUS_ERR_GROUP_MAX_SIZE_REACHED);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);
    group_fx_fini(&fx);
}

/** The client received its id before the group became full. */
static void
test_rejected_is_not_waited_for(void)
{
    group_fx_init(&fx);
    fx.groups.config.size_max = 1;
    group_fx_join(&fx, 1, "range");
    group_fx_join_with_id(&fx, 0, "range");

    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_GROUP_MAX_SIZE_REACHED);

    group_fx_advance(&fx, 3000);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 1);
    CU_ASSERT_PTR_NULL(group_fx_group(&fx)->pending);
    group_fx_fini(&fx);
}

static void
test_types_disagree(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    CU_ASSERT_EQUAL(try_join("g", "", "connect", 6000, 1), BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
    CU_ASSERT_EQUAL(try_join("g", "", "consumer", 6000, 1), BUS_ERR_MEMBER_ID_REQUIRED);
    group_fx_fini(&fx);
}

static void
test_members_are_not_forgotten(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    CU_ASSERT_EQUAL(groups_delete(&fx.groups, "g"), BUS_ERR_NON_EMPTY_GROUP);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), 0);
    group_fx_fini(&fx);
}

/** A group that has only a pending id is freed when that id expires, in deadline order. */
static void
test_timers_of_many(void)
{
    enum { COUNT = 23, STEP_MS = 1000 };
    struct group_pending_id *pending_ids[COUNT] = {0};
    const struct group_protocol range = {"range", {NULL, 0}};

    group_fx_init(&fx);
    for (int i = 0; i < COUNT; i++) {
        const char name[] = {(char)('a' + i), '\0'};
        struct group_join join = {.group_id = name,
            .member_id = "",
            .new_id = "fresh",
            .pending_ids = &pending_ids[i],
            .client_id = "",
            .client_host = "",
            .protocol_type = "consumer",
            .protocols = &range,
            .protocol_count = 1,
            .session_timeout_ms = 6000 + (1 + i * 10 % COUNT) * STEP_MS,
            .needs_known_id = true};
        group_join(&fx.groups, fx.now_ms, &join, &fx.clients[11].join);
    }

    group_fx_advance(&fx, 6000);
    for (size_t remaining = COUNT; remaining > 0; remaining--) {
        CU_ASSERT_EQUAL(fx.groups.count, remaining);
        group_fx_advance(&fx, STEP_MS);
    }
    CU_ASSERT_EQUAL(fx.groups.count, 0);
    group_fx_fini(&fx);
}

static void
test_other_limits(void)
{
    group_fx_init(&fx);
    fx.groups.config.groups_max = 1;
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_MEMBER_ID_REQUIRED);
    CU_ASSERT_EQUAL(try_join("b", "", "consumer", 6000, 1), BUS_ERR_GROUP_MAX_SIZE_REACHED);

    fx.groups.config.groups_max = 100;
    fx.groups.config.bytes_max = fx.groups.memory.total;
    CU_ASSERT_EQUAL(try_join("b", "", "consumer", 6000, 1), BUS_ERR_GROUP_MAX_SIZE_REACHED);
    group_fx_fini(&fx);
}

static void
test_full_memory_keeps_members(void)
{
    group_fx_init(&fx);
    fx.clients[2].instance_id = "i2";
    group_fx_stable(&fx, 3);
    fx.groups.config.bytes_max = fx.groups.memory.total;

    group_fx_join(&fx, 3, "range");
    CU_ASSERT_EQUAL(fx.clients[3].error, BUS_ERR_GROUP_MAX_SIZE_REACHED);

    fx.clients[2].id[0] = '\0';
    group_fx_join(&fx, 2, "range");
    CU_ASSERT_EQUAL(fx.clients[2].error, 0);

    group_fx_join(&fx, 0, "range");
    group_fx_join(&fx, 1, "range");
    group_fx_join(&fx, 2, "range");
    CU_ASSERT_EQUAL(fx.clients[1].generation, 2);
    group_fx_sync(&fx, 0, "0=a0 1=a1 2=a2");
    CU_ASSERT_EQUAL(fx.clients[0].error, 0);
    group_fx_fini(&fx);
}

/** Protocol names are charged like metadata. */
static void
test_names_take_memory(void)
{
    group_fx_init(&fx);
    fx.clients[0].metadata = "";
    group_fx_stable(&fx, 1);

    fx.groups.config.bytes_max = fx.groups.memory.total;
    group_fx_join(&fx, 0, "range,a-name-that-takes-more-than-is-left");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_GROUP_MAX_SIZE_REACHED);
    group_fx_fini(&fx);
}

static void
test_type_takes_memory(void)
{
    char type[20000];
    struct group_protocol range = {"range", {NULL, 0}};
    struct group_waiter waiter = {0};
    struct group_join join = {.group_id = "g",
        .member_id = "",
        .new_id = "m",
        .pending_ids = &fx.clients[0].pending_ids,
        .client_id = "",
        .client_host = "",
        .protocol_type = type,
        .protocols = &range,
        .protocol_count = 1,
        .session_timeout_ms = 10000};

    memset(type, 'x', sizeof type - 1);
    type[sizeof type - 1] = '\0';
    group_fx_init(&fx);

    group_join(&fx.groups, fx.now_ms, &join, &waiter);
    group_cancel(&fx.groups, fx.now_ms, &waiter);
    group_fx_advance(&fx, 60000);

    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_EMPTY);
    CU_ASSERT(fx.groups.memory.total > (int64_t)sizeof type);
    group_fx_fini(&fx);
}

static void
test_many_members(void)
{
    group_fx_init(&fx);
    fx.groups.config.size_max = 2000;
    char ids[1000][16];
    struct group_waiter waiters[1000] = {0};
    struct group_protocol range = {"range", {NULL, 0}};

    for (int i = 0; i < 1000; i++) {
        char instance[16];
        snprintf(ids[i], sizeof ids[i], "m%d", i);
        snprintf(instance, sizeof instance, "i%d", i);
        struct group_join join = {.group_id = "g",
            .member_id = "",
            .instance_id = i % 2 ? instance : NULL,
            .new_id = ids[i],
            .pending_ids = &fx.clients[0].pending_ids,
            .client_id = "",
            .client_host = "",
            .protocol_type = "consumer",
            .protocols = &range,
            .protocol_count = 1,
            .session_timeout_ms = 6000};
        group_join(&fx.groups, fx.now_ms, &join, &waiters[i]);
    }

    for (int i = 0; i < 1000; i++) {
        const struct group_member *m = group_member_find(group_fx_group(&fx), ids[i]);
        CU_ASSERT_PTR_NOT_NULL_FATAL(m);
        CU_ASSERT_STRING_EQUAL(m->id, ids[i]);
        CU_ASSERT(m->join == &waiters[i]);

        group_cancel(&fx.groups, fx.now_ms, &waiters[i]);
        struct group_member_ref ref = {"g", ids[i], i % 2 ? m->instance_id : NULL, 0};
        /* The cancellation has removed a dynamic member, which never learned its id. */
        CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &ref),
            i % 2 ? BUS_ERR_NONE : BUS_ERR_UNKNOWN_MEMBER_ID);
    }
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 0);
    group_fx_fini(&fx);
}

static void
test_rejoin_stable(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 2);

    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(fx.clients[1].joins, 3);
    CU_ASSERT_EQUAL(fx.clients[1].generation, 1);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);

    fx.clients[1].metadata = "other";
    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(fx.clients[1].joins, 3);

    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[1].joins, 4);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].members, "c0-1=m c1-3=other ");
    group_fx_fini(&fx);
}

static void
test_leader_rejoins(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 2);

    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 1), BUS_ERR_REBALANCE_IN_PROGRESS);

    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);
    group_fx_fini(&fx);
}

static void
test_rejoin_completing(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, 9000);
    group_fx_sync(&fx, 1, "");

    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].generation, 1);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].members, "c0-1=m c1-3=m ");
    CU_ASSERT_EQUAL(fx.clients[1].syncs, 0);

    fx.clients[0].metadata = "new";
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[1].syncs, 1);
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_REBALANCE_IN_PROGRESS);

    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(fx.clients[1].generation, 2);
    group_fx_fini(&fx);
}

static void
test_join_twice(void)
{
    group_fx_init(&fx);
    struct group_waiter first = {0};
    group_fx_join_with_id(&fx, 0, "range");
    struct group_member *member = fx.clients[0].join.member;

    /* The client rejoins on another connection while its first request is still parked. */
    first.member = member;
    fx.clients[0].join.member = NULL;
    member->join = &fx.clients[1].join;
    fx.clients[1].join = first;

    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[1].joins, 1);
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_REBALANCE_IN_PROGRESS);

    group_fx_advance(&fx, 3000);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 2);
    CU_ASSERT_EQUAL(fx.clients[0].error, 0);
    group_fx_fini(&fx);
}

static void
test_new_leader(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 3);

    struct group_member_ref ref = group_fx_member_ref(&fx, 0);
    CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &ref), 0);
    group_fx_join(&fx, 2, "range");
    group_fx_advance(&fx, 5000);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 1), BUS_ERR_REBALANCE_IN_PROGRESS);
    group_fx_join(&fx, 1, "range");

    CU_ASSERT_EQUAL(fx.clients[2].generation, 2);
    CU_ASSERT_STRING_EQUAL(fx.clients[2].leader, fx.clients[1].id);
    CU_ASSERT_STRING_NOT_EQUAL(fx.clients[1].members, "");
    group_fx_fini(&fx);
}

static void
test_saved_when_empty(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    fx.save_result = 0;

    struct group_member_ref ref = group_fx_member_ref(&fx, 0);
    CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &ref), 0);
    CU_ASSERT_EQUAL(fx.save_count, 1);
    CU_ASSERT_EQUAL(fx.saves[0].members, 0);
    CU_ASSERT_EQUAL(fx.saves[0].generation, 2);
    CU_ASSERT_PTR_NULL(group_fx_group(&fx)->protocol);

    /* The save completes only after the group was deleted. */
    CU_ASSERT_EQUAL(groups_delete(&fx.groups, "g"), 0);
    group_fx_saved(&fx, 0);
    CU_ASSERT_EQUAL(groups_delete(&fx.groups, "g"), BUS_ERR_GROUP_ID_NOT_FOUND);
    group_fx_fini(&fx);
}

static const struct unit_case cases[] = {
    {"the fields of a join are validated", test_join_validation},
    {"a new member first receives its id", test_handshake},
    {"an old client becomes a member immediately", test_old_version},
    {"new members extend the initial delay, up to the rebalance timeout", test_initial_wait_grows},
    {"the initial delay also applies to a group that has become empty",
        test_initial_wait_grows_again},
    {"without an initial delay the first member proceeds alone", test_no_initial_wait},
    {"members vote for a protocol that all support", test_vote},
    {"a client without a common protocol is rejected", test_protocols_disagree},
    {"a client with another protocol type is rejected", test_types_disagree},
    {"an empty group accepts a new protocol type", test_empty_group_takes_another_type},
    {"a full group rejects new members", test_size},
    {"after group.max.size is lowered, the last member to rejoin is removed", test_size_shrinks},
    {"a rebalance does not wait for a rejected client", test_rejected_is_not_waited_for},
    {"groups.max and groups.max.bytes are enforced", test_other_limits},
    {"existing members can rejoin when the memory limit is reached",
        test_full_memory_keeps_members},
    {"protocol names count toward the memory limit", test_names_take_memory},
    {"the protocol type counts toward the memory limit, even in an empty group",
        test_type_takes_memory},
    {"a member is found among many", test_many_members},
    {"a follower's join rebalances a stable group only if its metadata changed",
        test_rejoin_stable},
    {"a leader's join triggers a rebalance", test_leader_rejoins},
    {"a join repeated before the sync gets the same response", test_rejoin_completing},
    {"a second join of a member fails the first with REBALANCE_IN_PROGRESS", test_join_twice},
    {"another member becomes the leader when the leader leaves", test_new_leader},
    {"a group that becomes empty is saved and can be deleted", test_saved_when_empty},
    {"a group with members cannot be deleted", test_members_are_not_forgotten},
    {"each of many groups expires at its own deadline", test_timers_of_many},
    {NULL, NULL},
};

void
register_group_join(void)
{
    unit_register("group_join", cases);
}
