/* SPDX-License-Identifier: Apache-2.0
 * What time does to groups: sessions, patience, pending ids, clients that are gone, a busd that had
 * stopped; and static members, whose point is that time passes.
 */
#include "unit/fixture/group.h"

#include <string.h>

static struct group_fixture fx;

/* ---- dynamic members ------------------------------------------------------------------------ */

static void
test_session(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 2);
    group_fx_advance(&fx, 9000);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_NONE);
    group_fx_advance(&fx, 999);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 1), BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_REBALANCE_IN_PROGRESS);
    group_fx_advance(&fx, 10000);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_EMPTY);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->generation, 2);
    group_fx_fini(&fx);
}

static void
test_pending_expires(void)
{
    group_fx_init(&fx);
    group_fx_join(&fx, 0, "range");
    group_fx_advance(&fx, 9999);
    CU_ASSERT_PTR_NOT_NULL(group_fx_group(&fx));
    group_fx_advance(&fx, 1);
    CU_ASSERT_PTR_NULL(group_fx_group(&fx));
    CU_ASSERT_EQUAL(groups_deadline_ms(&fx.groups), INT64_MAX);
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_UNKNOWN_MEMBER_ID);
    group_fx_fini(&fx);
}

static void
test_pending_is_waited_for(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 2);
    group_fx_advance(&fx, 10000);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 3);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);
    group_fx_fini(&fx);
}

/** Nobody comes back with an id whose connection is gone: the others go on at once. */
static void
test_pending_goes_with_connection(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    group_fx_join(&fx, 1, "range");
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].joins, 2);
    group_drop_pending_ids(&fx.groups, fx.now_ms, &fx.clients[1].pending_ids);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 3);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);
    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_UNKNOWN_MEMBER_ID);
    group_fx_fini(&fx);
    /* With it goes a group that nobody else knows. */
    group_fx_init(&fx);
    group_fx_join(&fx, 0, "range");
    group_drop_pending_ids(&fx.groups, fx.now_ms, &fx.clients[0].pending_ids);
    CU_ASSERT_EQUAL(fx.groups.count, 0);
    group_fx_fini(&fx);
}

/** So nobody fills the memory or the table of groups with ids that he does not need. */
static void
test_few_pending_a_connection(void)
{
    char first[GROUP_FX_TEXT], last[GROUP_FX_TEXT];
    group_fx_init(&fx);
    for (int i = 0; i <= GROUP_PENDING_IDS_MAX; i++) {
        fx.clients[0].id[0] = '\0';
        group_fx_join(&fx, 0, "range");
        CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_MEMBER_ID_REQUIRED);
        memcpy(i == 0 ? first : last, fx.clients[0].id, GROUP_FX_TEXT);
    }
    memcpy(fx.clients[0].id, first, GROUP_FX_TEXT);
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_UNKNOWN_MEMBER_ID);
    memcpy(fx.clients[0].id, last, GROUP_FX_TEXT);
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_drop_pending_ids(&fx.groups, fx.now_ms, &fx.clients[0].pending_ids);
    CU_ASSERT_PTR_NULL(group_fx_group(&fx)->pending);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_fx_fini(&fx);
}

static void
test_rebalance_timeout(void)
{
    group_fx_init(&fx);
    for (int i = 0; i < 3; i++)
        fx.clients[i].session_timeout_ms = 100000;
    fx.clients[1].rebalance_timeout_ms = 20000;
    fx.clients[0].rebalance_timeout_ms = 10000;
    fx.clients[2].rebalance_timeout_ms = 10000;
    group_fx_stable(&fx, 3);
    group_fx_join(&fx, 0, "range");
    group_fx_join(&fx, 1, "range");
    group_fx_advance(&fx, 19999);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 2);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 3);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 2), BUS_ERR_UNKNOWN_MEMBER_ID);
    group_fx_fini(&fx);
}

static void
test_parked_member_stays(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 2);
    group_fx_join(&fx, 0, "range");
    for (int i = 0; i < 6; i++) {
        group_fx_advance(&fx, 9000);
        CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 1), BUS_ERR_REBALANCE_IN_PROGRESS);
    }
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    group_fx_join(&fx, 1, "range");
    group_fx_sync(&fx, 1, "");
    for (int i = 0; i < 6; i++) {
        group_fx_advance(&fx, 9000);
        CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_NONE);
    }
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    group_fx_fini(&fx);
}

static void
test_new_member_timeout(void)
{
    group_fx_init(&fx);
    fx.clients[0].session_timeout_ms = 1800000;
    fx.clients[0].rebalance_timeout_ms = 3600000;
    group_fx_stable(&fx, 1);
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, GROUP_NEW_MEMBER_TIMEOUT_MS - 1);
    CU_ASSERT_EQUAL(fx.clients[1].joins, 1);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(fx.clients[1].joins, 2);
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_fx_fini(&fx);
}

/** Its first connection got lost: on the second one it may wait as long as on the first. */
static void
test_new_member_joins_again(void)
{
    group_fx_init(&fx);
    fx.clients[0].session_timeout_ms = fx.clients[1].session_timeout_ms = 60000;
    group_fx_stable(&fx, 2);
    group_fx_join_with_id(&fx, 2, "range");
    group_cancel(&fx.groups, fx.now_ms, &fx.clients[2].join);
    group_fx_join(&fx, 2, "range");
    group_fx_advance(&fx, 30000);
    CU_ASSERT_PTR_NOT_NULL(fx.clients[2].join.member);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 3);
    group_fx_fini(&fx);
}

/** It is gone before its return is saved: its session counts from when it was there. */
static void
test_disconnect_during_save(void)
{
    group_fx_init(&fx);
    fx.clients[1].instance_id = "i1";
    group_fx_stable(&fx, 2);
    fx.save_result = 0;
    fx.clients[1].id[0] = '\0';
    group_fx_join(&fx, 1, "range");
    group_cancel(&fx.groups, fx.now_ms, &fx.clients[1].join);
    group_fx_advance(&fx, 5000);
    group_fx_heartbeat(&fx, 0);
    group_fx_saved(&fx, 0);
    group_fx_advance(&fx, 4999);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_fx_fini(&fx);
}

static void
test_no_sync(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, 6000);
    group_fx_sync(&fx, 0, "0=a 1=b");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    for (int i = 0; i < 7; i++) {
        CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), 0);
        CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 1), 0);
        group_fx_advance(&fx, 8500);
    }
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), 0);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 1), 0);
    group_fx_advance(&fx, 500);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 1), BUS_ERR_UNKNOWN_MEMBER_ID);
    group_fx_fini(&fx);
}

static void
test_leader_does_not_sync(void)
{
    group_fx_init(&fx);
    fx.clients[0].session_timeout_ms = 1000000;
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, 6000);
    group_fx_sync(&fx, 1, "");
    group_fx_advance(&fx, 59999);
    CU_ASSERT_EQUAL(fx.clients[1].syncs, 0);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(fx.clients[1].syncs, 1);
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(fx.clients[1].generation, 2);
    CU_ASSERT_STRING_EQUAL(fx.clients[1].leader, fx.clients[1].id);
    group_fx_fini(&fx);
}

/* ---- clients that are gone ------------------------------------------------------------------ */

static void
test_disconnect_during_join(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 2);
    group_fx_join(&fx, 0, "range");
    group_fx_join(&fx, 2, "range");
    group_fx_join(&fx, 2, "range");
    group_cancel(&fx.groups, fx.now_ms, &fx.clients[2].join);
    group_fx_join(&fx, 1, "range");
    group_fx_advance(&fx, 9999);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 2);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(fx.clients[0].joins, 3);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    group_fx_fini(&fx);
}

static void
test_disconnect_without_id(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    fx.clients[1].version = 3;
    group_fx_join(&fx, 1, "range");
    group_fx_join(&fx, 2, "range");
    group_fx_join(&fx, 0, "range");
    group_cancel(&fx.groups, fx.now_ms, &fx.clients[1].join);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_fx_join(&fx, 2, "range");
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);
    group_fx_fini(&fx);
}

static void
test_disconnect_during_sync(void)
{
    group_fx_init(&fx);
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, 6000);
    group_fx_sync(&fx, 1, "");
    group_cancel(&fx.groups, fx.now_ms, &fx.clients[1].sync);
    group_cancel(&fx.groups, fx.now_ms, &fx.clients[1].sync);
    group_fx_sync(&fx, 0, "0=a 1=b");
    CU_ASSERT_EQUAL(fx.clients[0].syncs, 1);
    CU_ASSERT_EQUAL(fx.clients[1].syncs, 0);
    group_fx_advance(&fx, 9999);
    group_fx_heartbeat(&fx, 0);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_fx_fini(&fx);
}

/** JoinGroup v0 has no rebalance timeout. */
static void
test_rebalance_timeout_v0(void)
{
    group_fx_init(&fx);
    fx.clients[0].rebalance_timeout_ms = fx.clients[1].rebalance_timeout_ms = -1;
    group_fx_join_with_id(&fx, 0, "range");
    group_fx_advance(&fx, 3000);
    group_fx_sync(&fx, 0, "0=a0");
    group_fx_join_with_id(&fx, 1, "range");
    group_fx_advance(&fx, fx.clients[0].session_timeout_ms - 1);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_REBALANCE_IN_PROGRESS);
    group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(fx.clients[1].generation, 2);
    group_fx_fini(&fx);
}

/* ---- busd itself had stopped ---------------------------------------------------------------- */

static void
test_stall(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 2);
    fx.now_ms += 3600000;
    groups_tick(&fx.groups, fx.now_ms);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    group_fx_advance(&fx, GROUP_GRACE_MS - GROUP_PRECHECK_MS);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), 0);
    group_fx_advance(&fx, GROUP_PRECHECK_MS + GROUP_PRECHECK_MS);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_REBALANCE_IN_PROGRESS);
    group_fx_fini(&fx);
}

/** busd stands still until `end_ms` after the end of two sessions. One member's heartbeat waits in
 * the socket, the other member is gone. Returns how late it is dropped. */
static int64_t
stall_until(int64_t end_ms)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 2);
    int64_t expiry_ms = fx.now_ms + fx.clients[0].session_timeout_ms;
    fx.now_ms = expiry_ms + end_ms;
    groups_tick(&fx.groups, fx.now_ms);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), 0);
    while (group_fx_group(&fx)->member_count == 2)
        group_fx_advance(&fx, 1);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 1), BUS_ERR_UNKNOWN_MEMBER_ID);
    int64_t late_ms = fx.now_ms - expiry_ms;
    group_fx_fini(&fx);
    return late_ms;
}

/** Whenever the stall ends; and who is gone is dropped within a second, unless busd was away for as
 * long itself. */
static void
test_short_stall(void)
{
    for (int64_t end_ms = -2 * GROUP_PRECHECK_MS; end_ms <= 3000; end_ms += 10) {
        int64_t late_ms = stall_until(end_ms);
        CU_ASSERT(late_ms >= 0);
        CU_ASSERT(late_ms <= (end_ms < 500 ? 1000 : end_ms + GROUP_GRACE_MS + GROUP_PRECHECK_MS));
    }
}

/** busd stands still in the last moments of a session, in which a heartbeat has come. */
static void
test_late_stall(void)
{
    for (int64_t stall_ms = 0; stall_ms <= 1500; stall_ms += 10) {
        group_fx_init(&fx);
        group_fx_stable(&fx, 2);
        group_fx_advance(&fx, fx.clients[0].session_timeout_ms - GROUP_PRECHECK_MS);
        fx.now_ms += GROUP_PRECHECK_MS + stall_ms;
        groups_tick(&fx.groups, fx.now_ms);
        CU_ASSERT_EQUAL(group_fx_heartbeat(&fx, 0), 0);
        group_fx_fini(&fx);
    }
}

/* ---- the last one leaves -------------------------------------------------------------------- */

/** As long as storage says that there are members, what they have committed does not age. */
static void
test_empty_is_stored(void)
{
    group_fx_init(&fx);
    group_fx_stable(&fx, 1);
    fx.save_result = -BUS_ERR_COORDINATOR_NOT_AVAILABLE;
    struct group_member_ref ref = group_fx_member_ref(&fx, 0);
    CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &ref), 0);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_EMPTY);
    fx.save_result = 0;
    for (int i = 0; i < 2; i++) {
        CU_ASSERT_EQUAL(fx.save_count, 0);
        group_fx_advance(&fx, 3600000);
        CU_ASSERT_EQUAL_FATAL(fx.save_count, 1);
        CU_ASSERT_EQUAL(fx.saves[0].members, 0);
        group_fx_saved(&fx, i == 0 ? -BUS_ERR_COORDINATOR_NOT_AVAILABLE : 0);
    }
    group_fx_advance(&fx, 3600000);
    CU_ASSERT_EQUAL(fx.save_count, 0);
    CU_ASSERT_EQUAL(groups_delete(&fx.groups, "g"), BUS_ERR_NONE);
    group_fx_fini(&fx);
}

/* ---- static members ------------------------------------------------------------------------- */

static void
make_static(int client, const char *instance_id)
{
    fx.clients[client].instance_id = instance_id;
    fx.clients[client].session_timeout_ms = 60000;
}

/** The process of a static member ends and comes back without its id. */
static void
restart_member(int client, int version)
{
    fx.clients[client].id[0] = '\0';
    fx.clients[client].version = version;
    group_fx_join(&fx, client, "range");
}

static void
test_static_returns(void)
{
    group_fx_init(&fx);
    make_static(0, "i0");
    make_static(1, "i1");
    group_fx_stable(&fx, 2);
    char old[GROUP_FX_TEXT];
    memcpy(old, fx.clients[1].id, sizeof old);
    fx.save_result = 0;
    restart_member(1, 9);
    CU_ASSERT_EQUAL(fx.clients[1].joins, 1);
    CU_ASSERT_EQUAL(fx.save_count, 1);
    group_fx_saved(&fx, 0);
    CU_ASSERT_EQUAL(fx.clients[1].joins, 2);
    CU_ASSERT_EQUAL(fx.clients[1].generation, 1);
    CU_ASSERT_STRING_NOT_EQUAL(fx.clients[1].id, old);
    CU_ASSERT_FALSE(fx.clients[1].skips_assignment);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    group_fx_sync(&fx, 1, "");
    CU_ASSERT_STRING_EQUAL(fx.clients[1].assignment, "a1");
    struct group_member_ref fenced = {"g", old, "i1", 1};
    CU_ASSERT_EQUAL(group_heartbeat(&fx.groups, fx.now_ms, &fenced), BUS_ERR_FENCED_INSTANCE_ID);
    CU_ASSERT_EQUAL(group_check_commit(&fx.groups, fx.now_ms, &fenced), BUS_ERR_FENCED_INSTANCE_ID);
    CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &fenced), BUS_ERR_FENCED_INSTANCE_ID);
    fenced.instance_id = "i7";
    CU_ASSERT_EQUAL(group_heartbeat(&fx.groups, fx.now_ms, &fenced), BUS_ERR_UNKNOWN_MEMBER_ID);
    group_fx_fini(&fx);
}

static void
test_static_leader_returns(void)
{
    group_fx_init(&fx);
    make_static(0, "i0");
    make_static(1, "i1");
    group_fx_stable(&fx, 2);
    restart_member(0, 9);
    CU_ASSERT_TRUE(fx.clients[0].skips_assignment);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].leader, fx.clients[0].id);
    CU_ASSERT_STRING_NOT_EQUAL(fx.clients[0].members, "");
    char before[GROUP_FX_TEXT];
    memcpy(before, fx.clients[0].id, sizeof before);
    restart_member(0, 8);
    CU_ASSERT_FALSE(fx.clients[0].skips_assignment);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].leader, before);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].members, "");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    group_fx_fini(&fx);
}

static void
test_static_save_fails(void)
{
    group_fx_init(&fx);
    make_static(0, "i0");
    group_fx_stable(&fx, 1);
    fx.save_result = 0;
    restart_member(0, 9);
    group_fx_saved(&fx, -BUS_ERR_DISK_FULL);
    CU_ASSERT_EQUAL(fx.clients[0].error, BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    fx.save_result = GROUP_SAVED;
    restart_member(0, 9);
    CU_ASSERT_EQUAL(fx.clients[0].error, 0);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_fx_fini(&fx);
}

static void
test_static_changes_protocol(void)
{
    group_fx_init(&fx);
    make_static(0, "i0");
    group_fx_join(&fx, 0, "range,sticky");
    group_fx_advance(&fx, 3000);
    group_fx_sync(&fx, 0, "0=a");
    fx.clients[0].id[0] = '\0';
    group_fx_join(&fx, 0, "sticky,range");
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);
    CU_ASSERT_STRING_EQUAL(fx.clients[0].protocol, "sticky");
    group_fx_fini(&fx);
}

static void
test_static_returns_while_completing(void)
{
    group_fx_init(&fx);
    make_static(0, "i0");
    make_static(1, "i1");
    group_fx_join(&fx, 0, "range");
    group_fx_join(&fx, 1, "range");
    group_fx_advance(&fx, 6000);
    group_fx_sync(&fx, 0, "");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_STABLE);
    group_fx_join(&fx, 0, "range");
    group_fx_join(&fx, 1, "range");
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_COMPLETING);
    group_fx_sync(&fx, 1, "");
    struct group_fx_client old = fx.clients[1];
    restart_member(1, 5);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(fx.clients[1].syncs, old.syncs + 1);
    CU_ASSERT_EQUAL(fx.clients[1].error, BUS_ERR_FENCED_INSTANCE_ID);
    group_fx_join(&fx, 0, "range");
    CU_ASSERT_EQUAL(fx.clients[1].error, 0);
    CU_ASSERT_EQUAL(fx.clients[1].generation, 3);
    group_fx_fini(&fx);
}

static void
test_static_stays_in_a_rebalance(void)
{
    group_fx_init(&fx);
    make_static(0, "i0");
    make_static(1, "i1");
    fx.clients[0].rebalance_timeout_ms = fx.clients[1].rebalance_timeout_ms = 10000;
    group_fx_stable(&fx, 2);
    group_fx_join(&fx, 0, "range");
    group_fx_advance(&fx, 10000);
    CU_ASSERT_EQUAL(fx.clients[0].generation, 2);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 2);
    CU_ASSERT_PTR_NOT_NULL(strstr(fx.clients[0].members, fx.clients[1].id));
    group_fx_sync(&fx, 0, "");
    group_fx_advance(&fx, 10000);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, 1);
    group_fx_fini(&fx);
}

static void
test_no_member_rejoins(void)
{
    group_fx_init(&fx);
    make_static(0, "i0");
    make_static(1, "i1");
    fx.clients[0].rebalance_timeout_ms = fx.clients[1].rebalance_timeout_ms = 7000;
    group_fx_stable(&fx, 2);
    struct group_member_ref ref = {"g", "", "i0", 0};
    CU_ASSERT_EQUAL(group_leave(&fx.groups, fx.now_ms, &ref), 0);
    group_fx_advance(&fx, 50000);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_PREPARING);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->generation, 1);
    group_fx_advance(&fx, 10000);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->state, GROUP_EMPTY);
    group_fx_fini(&fx);
}

static const struct unit_case cases[] = {
    {"a member that is silent too long is gone", test_session},
    {"an id that nobody came back for expires", test_pending_expires},
    {"a rebalance waits for who was given an id", test_pending_is_waited_for},
    {"an id goes with the connection that asked for it", test_pending_goes_with_connection},
    {"a connection has a few ids to come back with, the newest", test_few_pending_a_connection},
    {"a rebalance waits as long as the most patient member", test_rebalance_timeout},
    {"and as long as the session of those who do not say", test_rebalance_timeout_v0},
    {"who waits for an answer is alive", test_parked_member_stays},
    {"a new member is told after five minutes", test_new_member_timeout},
    {"a new member that joins again waits as long", test_new_member_joins_again},
    {"a client that died before its return was saved has its session", test_disconnect_during_save},
    {"who does not fetch its share is dropped", test_no_sync},
    {"a leader that does not assign is dropped", test_leader_does_not_sync},
    {"a client that died while joining has its session to return", test_disconnect_during_join},
    {"a client that died before it knew its id is gone", test_disconnect_without_id},
    {"a client that died while syncing has its session to return", test_disconnect_during_sync},
    {"nobody expires because busd had stopped", test_stall},
    {"nobody expires because busd had stopped for a moment", test_short_stall},
    {"nor because it stopped at the last moment", test_late_stall},
    {"that a group is empty is stored in the end", test_empty_is_stored},
    {"a static member returns without a rebalance", test_static_returns},
    {"a static leader returns and assigns nothing", test_static_leader_returns},
    {"a static member whose return is not saved tries again", test_static_save_fails},
    {"a static member with another protocol makes a rebalance", test_static_changes_protocol},
    {"a static member that returns between join and sync makes a rebalance",
        test_static_returns_while_completing},
    {"an absent static member stays for one generation", test_static_stays_in_a_rebalance},
    {"a rebalance that nobody joins ends with the sessions", test_no_member_rejoins},
    {NULL, NULL},
};

void
register_group_time(void)
{
    unit_register("group_time", cases);
}
