/* SPDX-License-Identifier: Apache-2.0
 * Tests of group timers: sessions, rebalance timeouts, pending ids, disconnected clients, stalls of
 * busd, and static members.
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

/** A pending id is dropped when its connection closes, and the rebalance proceeds at once. */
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

    /* A group that consists only of that id is freed with it. */
    group_fx_init(&fx);
    group_fx_join(&fx, 0, "range");
    group_drop_pending_ids(&fx.groups, fx.now_ms, &fx.clients[0].pending_ids);
    CU_ASSERT_EQUAL(fx.groups.count, 0);
    group_fx_fini(&fx);
}

/**
 * A connection keeps only its newest pending ids, so that a client cannot fill the memory or the
 * group table with unused ones.
 */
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

/** A new member that reconnects may wait as long as on its first connection. */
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

/**
 * The client disconnects before its replacement is saved. Its session counts from the disconnect.
 */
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

    /* Member 1 sends heartbeats but no SyncGroup, until the rebalance timeout of a minute. */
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

/* ---- disconnected clients -------------------------------------------------------------------- */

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

/* ---- stalls of busd -------------------------------------------------------------------------- */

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

/**
 * Stalls busd until `end_ms` after two sessions would expire. One member's heartbeat is waiting in
 * its socket and the other member is dead. Returns how late the dead one is removed.
 */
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

/**
 * Whenever the stall ends, the live member stays. The dead one is removed within a second, unless
 * the stall itself is that long.
 */
static void
test_short_stall(void)
{
    for (int64_t end_ms = -2 * GROUP_PRECHECK_MS; end_ms <= 3000; end_ms += 10) {
        int64_t late_ms = stall_until(end_ms);
        CU_ASSERT(late_ms >= 0);
        CU_ASSERT(late_ms <= (end_ms < 500 ? 1000 : end_ms + GROUP_GRACE_MS + GROUP_PRECHECK_MS));
    }
}

/** busd stalls in the last moments of a session, during which a heartbeat arrives. */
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

/* ---- the last member leaves ------------------------------------------------------------------ */

/** Offsets do not expire while the stored group has members, so this save must be retried. */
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

/** Restarts the process of a static member, which rejoins without its member id. */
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

    /* Version 8 has no flag to skip the assignment. The response names the old id as the leader, so
     * that the client acts as a follower. */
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
    {"a member is removed when its session expires", test_session},
    {"an unused pending id expires", test_pending_expires},
    {"a rebalance waits for a pending id", test_pending_is_waited_for},
    {"a pending id is dropped with its connection", test_pending_goes_with_connection},
    {"a connection keeps only its newest pending ids", test_few_pending_a_connection},
    {"a rebalance waits for the largest rebalance timeout", test_rebalance_timeout},
    {"the session timeout is used if a client sends no rebalance timeout",
        test_rebalance_timeout_v0},
    {"a member with a parked request does not expire", test_parked_member_stays},
    {"the join of a new member times out after five minutes", test_new_member_timeout},
    {"a new member that repeats its join keeps the long timeout", test_new_member_joins_again},
    {"a save does not extend the session of a disconnected static member",
        test_disconnect_during_save},
    {"a member that does not sync is removed", test_no_sync},
    {"a leader that does not assign is removed", test_leader_does_not_sync},
    {"a client that disconnects while joining may return within its session",
        test_disconnect_during_join},
    {"a client that disconnects before it knows its id is removed", test_disconnect_without_id},
    {"a client that disconnects while syncing may return within its session",
        test_disconnect_during_sync},
    {"a long stall of busd does not expire live members", test_stall},
    {"a short stall of busd does not expire live members", test_short_stall},
    {"a stall at the end of a session does not expire a live member", test_late_stall},
    {"saving the empty state is retried until it succeeds", test_empty_is_stored},
    {"a static member returns without a rebalance", test_static_returns},
    {"a returning static leader skips the assignment", test_static_leader_returns},
    {"a static member can retry if its replacement is not saved", test_static_save_fails},
    {"a static member with a new protocol triggers a rebalance", test_static_changes_protocol},
    {"a static member that returns between join and sync triggers a rebalance",
        test_static_returns_while_completing},
    {"an absent static member stays for one generation", test_static_stays_in_a_rebalance},
    {"a rebalance that no member joins ends when the sessions expire", test_no_member_rejoins},
    {NULL, NULL},
};

void
register_group_time(void)
{
    unit_register("group_time", cases);
}
