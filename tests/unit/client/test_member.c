/* SPDX-License-Identifier: Apache-2.0
 * Tests for the group member state machine, with scripted responses and a simulated clock.
 */
#include "base/err.h"
#include "group/member.h"
#include "unit/unit.h"

static const struct member_config eager = {.session_ms = 10000,
    .heartbeat_ms = 1000,
    .poll_ms = 30000,
    .retry_ms = 100,
    .topic_check_ms = 5000};

static enum member_request
next(struct member *member, int64_t now_ms)
{
    int64_t until_ms;
    return member_next(member, now_ms, &until_ms);
}

/* Joins generation 1 and applies the assignment, all at time 0. */
static void
join_group(struct member *member, const struct member_config *config)
{
    member_init(member, config);
    CU_ASSERT_EQUAL(next(member, 0), MEMBER_SEND_NOTHING);
    member_subscribe(member, 0);
    CU_ASSERT_EQUAL(next(member, 0), MEMBER_SEND_JOIN);
    CU_ASSERT_EQUAL(next(member, 0), MEMBER_SEND_NOTHING);
    member_on_join_response(member, 0, BUS_ERR_MEMBER_ID_REQUIRED, "m-1", -1, false);
    CU_ASSERT_EQUAL(next(member, 0), MEMBER_SEND_JOIN);
    CU_ASSERT_STRING_EQUAL(member->id, "m-1");
    member_on_join_response(member, 0, 0, "m-1", 1, false);
    CU_ASSERT_EQUAL(next(member, 0), MEMBER_SEND_SYNC);
    member_on_sync_response(member, 0, 0);
    CU_ASSERT_EQUAL(member->pending_action, MEMBER_ACTION_ASSIGN);
    member_on_assigned(member, 0, false);
    CU_ASSERT_EQUAL(next(member, 0), MEMBER_SEND_NOTHING);
}

static void
heartbeat(struct member *member, int64_t now_ms, int16_t error)
{
    CU_ASSERT_EQUAL(next(member, now_ms), MEMBER_SEND_HEARTBEAT);
    member_on_heartbeat_response(member, now_ms, error);
}

static void
test_heartbeats(void)
{
    struct member member;
    int64_t until_ms;
    join_group(&member, &eager);
    CU_ASSERT_EQUAL(member_next(&member, 999, &until_ms), MEMBER_SEND_NOTHING);
    CU_ASSERT_EQUAL(until_ms, 1000);
    heartbeat(&member, 1000, 0);
    CU_ASSERT_EQUAL(next(&member, 1999), MEMBER_SEND_NOTHING);
    heartbeat(&member, 2000, 0);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
}

static void
test_leader(void)
{
    struct member member;
    member_init(&member, &eager);
    member_subscribe(&member, 0);
    CU_ASSERT_EQUAL(next(&member, 0), MEMBER_SEND_JOIN);
    member_on_join_response(&member, 0, 0, "m", 1, true);
    CU_ASSERT_EQUAL(next(&member, 0), MEMBER_SEND_METADATA);
    member_on_metadata(&member, 0, false);
    CU_ASSERT_EQUAL(next(&member, 99), MEMBER_SEND_NOTHING);
    CU_ASSERT_EQUAL(next(&member, 100), MEMBER_SEND_METADATA);
    member_on_metadata(&member, 100, true);
    CU_ASSERT_EQUAL(next(&member, 100), MEMBER_SEND_SYNC);
    member_on_sync_response(&member, 100, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(next(&member, 100), MEMBER_SEND_JOIN);
}

/* By then the coordinator has removed it, and the member that broke the request may have left. */
static void
test_leader_gives_up(void)
{
    struct member member;
    member_init(&member, &eager);
    member_subscribe(&member, 0);
    CU_ASSERT_EQUAL(next(&member, 0), MEMBER_SEND_JOIN);
    member_on_join_response(&member, 0, 0, "m", 1, true);
    for (int64_t now_ms = 0; now_ms <= eager.session_ms; now_ms += eager.retry_ms) {
        CU_ASSERT_EQUAL(next(&member, now_ms), MEMBER_SEND_METADATA);
        member_on_metadata(&member, now_ms, false);
    }
    CU_ASSERT_EQUAL(next(&member, eager.session_ms + eager.retry_ms), MEMBER_SEND_JOIN);
}

static void
test_eager(void)
{
    struct member member;
    join_group(&member, &eager);
    heartbeat(&member, 1000, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_REVOKE);
    heartbeat(&member, 2000, BUS_ERR_REBALANCE_IN_PROGRESS); /* the application is slow */
    CU_ASSERT_EQUAL(next(&member, 2500), MEMBER_SEND_NOTHING);
    member_on_revoked(&member, 2500);
    CU_ASSERT_EQUAL(next(&member, 2500), MEMBER_SEND_JOIN);
    CU_ASSERT_STRING_EQUAL(member.id, "m-1");
}

static void
test_cooperative(void)
{
    struct member_config config = eager;
    struct member member;
    config.is_cooperative = true;
    join_group(&member, &config);
    heartbeat(&member, 1000, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
    CU_ASSERT_EQUAL(next(&member, 1000), MEMBER_SEND_JOIN);
    member_on_join_response(&member, 1000, 0, "m-1", 2, false);
    CU_ASSERT_EQUAL(next(&member, 1000), MEMBER_SEND_SYNC);
    member_on_sync_response(&member, 1000, 0);
    member_on_assigned(&member, 1000, true);
    CU_ASSERT_EQUAL(next(&member, 1000), MEMBER_SEND_JOIN);
}

static void
test_unknown(void)
{
    struct member member;
    join_group(&member, &eager);
    heartbeat(&member, 1000, BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_LOST);
    CU_ASSERT_EQUAL(next(&member, 1200), MEMBER_SEND_NOTHING);
    member_on_lost(&member);
    CU_ASSERT_EQUAL(next(&member, 1200), MEMBER_SEND_JOIN);
    CU_ASSERT_STRING_EQUAL(member.id, "");
    join_group(&member, &eager);
    heartbeat(&member, 1000, BUS_ERR_ILLEGAL_GENERATION);
    member_on_lost(&member);
    CU_ASSERT_EQUAL(next(&member, 1200), MEMBER_SEND_JOIN);
    CU_ASSERT_STRING_EQUAL(member.id, "m-1");
}

static void
test_fatal(void)
{
    static const int16_t errors[] = {BUS_ERR_FENCED_INSTANCE_ID, BUS_ERR_GROUP_MAX_SIZE_REACHED,
        BUS_ERR_INCONSISTENT_GROUP_PROTOCOL, BUS_ERR_INVALID_SESSION_TIMEOUT,
        BUS_ERR_GROUP_AUTHORIZATION_FAILED, BUS_ERR_INVALID_GROUP_ID};
    for (size_t i = 0; i < sizeof errors / sizeof errors[0]; i++) {
        struct member member;
        join_group(&member, &eager);
        heartbeat(&member, 1000, errors[i]);
        CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_LOST);
        CU_ASSERT_EQUAL(member.failure, -errors[i]);
        CU_ASSERT_EQUAL(next(&member, 100000), MEMBER_SEND_NOTHING);
        CU_ASSERT_FALSE(member_leave(&member));
    }
}

static void
test_later(void)
{
    struct member member;
    member_init(&member, &eager);
    member_subscribe(&member, 0);
    CU_ASSERT_EQUAL(next(&member, 0), MEMBER_SEND_JOIN);
    member_on_join_response(&member, 0, BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS, "", -1, false);
    CU_ASSERT_EQUAL(next(&member, 99), MEMBER_SEND_NOTHING);
    CU_ASSERT_EQUAL(next(&member, 100), MEMBER_SEND_JOIN);
}

static void
test_restart(void)
{
    struct member member;
    join_group(&member, &eager);
    CU_ASSERT_EQUAL(next(&member, 1000), MEMBER_SEND_HEARTBEAT);
    member_on_disconnect(&member, 1000, 1000);
    CU_ASSERT_EQUAL(next(&member, 1050), MEMBER_SEND_NOTHING);
    heartbeat(&member, 1100, 0);
    CU_ASSERT_EQUAL(member.generation, 1);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
}

static void
test_no_poll(void)
{
    struct member member;
    join_group(&member, &eager);
    for (int64_t now_ms = 1000; now_ms < 30000; now_ms += 1000)
        heartbeat(&member, now_ms, 0);
    CU_ASSERT_EQUAL(next(&member, 30000), MEMBER_SEND_LEAVE);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_LOST);
    member_on_leave_response(&member);
    CU_ASSERT_EQUAL(next(&member, 50000), MEMBER_SEND_NOTHING);
    member_on_poll(&member, 50000, 50000);
    member_on_lost(&member);
    CU_ASSERT_EQUAL(next(&member, 50000), MEMBER_SEND_JOIN);
    CU_ASSERT_STRING_EQUAL(member.id, "");
}

static void
test_static(void)
{
    struct member_config config = eager;
    struct member member;
    config.is_static = true;
    join_group(&member, &config);
    member_on_poll(&member, 0, 0);
    for (int64_t now_ms = 1000; now_ms < 30000; now_ms += 1000)
        heartbeat(&member, now_ms, 0);
    CU_ASSERT_EQUAL(next(&member, 30000), MEMBER_SEND_NOTHING);
    CU_ASSERT_EQUAL(member.state, MEMBER_IDLE);
    join_group(&member, &config);
    CU_ASSERT_FALSE(member_leave(&member));
    join_group(&member, &eager);
    CU_ASSERT_TRUE(member_leave(&member));
}

static void
test_session(void)
{
    struct member member;
    int64_t until_ms;
    join_group(&member, &eager);
    CU_ASSERT_EQUAL(member_lease_ms(&member), 10000);
    heartbeat(&member, 1000, BUS_ERR_NONE);
    CU_ASSERT_EQUAL(member_lease_ms(&member), 11000);
    for (int64_t now_ms = 2000; now_ms < 11000; now_ms += 100) {
        if (next(&member, now_ms) == MEMBER_SEND_HEARTBEAT)
            member_on_disconnect(&member, now_ms, now_ms);
        CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
    }
    CU_ASSERT_EQUAL(member_next(&member, 10999, &until_ms), MEMBER_SEND_NOTHING);
    CU_ASSERT_EQUAL(until_ms, 11000);
    CU_ASSERT_EQUAL(next(&member, 11000), MEMBER_SEND_NOTHING);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_LOST);
    CU_ASSERT_EQUAL(member_lease_ms(&member), INT64_MAX);
    member_on_lost(&member);
    CU_ASSERT_EQUAL(next(&member, 11100), MEMBER_SEND_JOIN);
    CU_ASSERT_STRING_EQUAL(member.id, "m-1");
}

/* After a suspension, the application may resume before the thread does, or while it waits. */
static void
test_session_in_poll(void)
{
    struct member member;
    join_group(&member, &eager);
    member_on_poll(&member, 9999, INT64_MAX);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
    CU_ASSERT_EQUAL(next(&member, 9999), MEMBER_SEND_HEARTBEAT);
    member_on_poll(&member, 10000, INT64_MAX);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_LOST);
    member_on_heartbeat_response(&member, 10000, BUS_ERR_NONE);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_LOST);
    CU_ASSERT_EQUAL(member.state, MEMBER_JOIN);
}

/* The session stays alive while busd has the JoinGroup parked, but not after a disconnect. */
static void
test_session_in_join(void)
{
    struct member_config config = eager;
    struct member member;
    config.is_cooperative = true;
    join_group(&member, &config);
    heartbeat(&member, 1000, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(next(&member, 1000), MEMBER_SEND_JOIN);
    CU_ASSERT_EQUAL(member_lease_ms(&member), INT64_MAX);
    member_on_poll(&member, 20000, 20000);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
    member_on_disconnect(&member, 20000, 20000);
    CU_ASSERT_EQUAL(member_lease_ms(&member), 30000);
    CU_ASSERT_EQUAL(next(&member, 20100), MEMBER_SEND_JOIN);
    member_on_disconnect(&member, 29000, -1);
    CU_ASSERT_EQUAL(member_lease_ms(&member), 30000);
    CU_ASSERT_EQUAL(next(&member, 30000), MEMBER_SEND_NOTHING);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_LOST);
}

/* The leader stops before its SyncGroup, and is removed when its session expires. */
static void
test_session_in_sync(void)
{
    struct member_config config = eager;
    struct member member;
    config.is_cooperative = true;
    join_group(&member, &config);
    heartbeat(&member, 1000, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(next(&member, 1000), MEMBER_SEND_JOIN);
    member_on_join_response(&member, 1000, 0, "m-1", 2, false);
    CU_ASSERT_EQUAL(next(&member, 1000), MEMBER_SEND_SYNC);
    member_on_sync_response(&member, 11000, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(next(&member, 11000), MEMBER_SEND_JOIN);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
    member_on_join_response(&member, 11000, 0, "m-1", 3, false);
    CU_ASSERT_EQUAL(next(&member, 15000), MEMBER_SEND_SYNC);
    member_on_sync_response(&member, 15000, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(member_lease_ms(&member), 21000);
}

/* Joins as a static member with a new id, leaving the SyncGroup in flight. */
static void
begin_static(struct member *member, const char *id, int64_t now_ms)
{
    CU_ASSERT_EQUAL(next(member, now_ms), MEMBER_SEND_JOIN);
    CU_ASSERT_STRING_EQUAL(member->id, "");
    member_on_join_response(member, now_ms, 0, id, 1, false);
    CU_ASSERT_EQUAL(next(member, now_ms), MEMBER_SEND_SYNC);
}

/* The restarted busd still maps the instance id to the previous process's member id. */
static void
test_static_id_is_forgotten(void)
{
    struct member_config config = eager;
    config.is_static = true;
    for (int was_stored = 0; was_stored < 2; was_stored++) {
        struct member member;
        member_init(&member, &config);
        member_subscribe(&member, 0);
        begin_static(&member, "second", 0);
        member_on_disconnect(&member, 0, 0);
        CU_ASSERT_EQUAL(next(&member, 100), MEMBER_SEND_SYNC);
        member_on_sync_response(&member, 100, was_stored ? 0 : BUS_ERR_FENCED_INSTANCE_ID);
        if (was_stored) {
            heartbeat(&member, 1100, BUS_ERR_FENCED_INSTANCE_ID);
        } else {
            begin_static(&member, "third", 200);
            member_on_sync_response(&member, 200, BUS_ERR_FENCED_INSTANCE_ID);
        }
        CU_ASSERT_EQUAL(member.state, MEMBER_FAILED); /* now it really was replaced */
    }
}

/* busd recognized the id after the disconnect, so any later fencing is real. */
static void
test_static_id_is_known(void)
{
    struct member_config config = eager;
    struct member member;
    config.is_static = true;
    member_init(&member, &config);
    member_subscribe(&member, 0);
    begin_static(&member, "second", 0);
    member_on_disconnect(&member, 0, 0);
    CU_ASSERT_EQUAL(next(&member, 100), MEMBER_SEND_SYNC);
    member_on_sync_response(&member, 100, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(next(&member, 100), MEMBER_SEND_JOIN);
    member_on_join_response(&member, 100, 0, "second", 2, false);
    CU_ASSERT_EQUAL(next(&member, 100), MEMBER_SEND_SYNC);
    member_on_sync_response(&member, 100, BUS_ERR_FENCED_INSTANCE_ID);
    CU_ASSERT_EQUAL(member.state, MEMBER_FAILED);
}

static void
test_long_poll(void)
{
    struct member member;
    int64_t until_ms, now_ms;
    join_group(&member, &eager);
    member_on_poll(&member, 0, INT64_MAX);
    for (now_ms = 1000; now_ms < 100000; now_ms += 1000)
        heartbeat(&member, now_ms, 0);
    CU_ASSERT_EQUAL(member_next(&member, 99000, &until_ms), MEMBER_SEND_NOTHING);
    member.polled_ms = 99000; /* the poll ended */
    for (; now_ms < 129000; now_ms += 1000)
        heartbeat(&member, now_ms, 0);
    CU_ASSERT_EQUAL(next(&member, 129000), MEMBER_SEND_LEAVE);
}

static void
test_topic_check(void)
{
    struct member member;
    int64_t until_ms;
    join_group(&member, &eager);
    CU_ASSERT_EQUAL(next(&member, 5000), MEMBER_SEND_HEARTBEAT); /* only leaders check topics */
    member_on_heartbeat_response(&member, 5000, 0);
    CU_ASSERT_EQUAL(next(&member, 5000), MEMBER_SEND_NOTHING);
    member_init(&member, &eager);
    member_subscribe(&member, 0);
    next(&member, 0);
    member_on_join_response(&member, 0, 0, "m", 1, true);
    next(&member, 0);
    member_on_metadata(&member, 0, true);
    next(&member, 0);
    member_on_sync_response(&member, 0, 0);
    member_on_assigned(&member, 0, false);
    for (int64_t now_ms = 1000; now_ms <= 5000; now_ms += 1000)
        heartbeat(&member, now_ms, 0);
    CU_ASSERT_EQUAL(next(&member, 5000), MEMBER_SEND_TOPIC_CHECK);
    member_on_topic_check(&member, 5000, false);
    CU_ASSERT_EQUAL(member_next(&member, 5000, &until_ms), MEMBER_SEND_NOTHING);
    CU_ASSERT_EQUAL(until_ms, 6000);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
    member_check_topics_now(&member, 5500);
    CU_ASSERT_EQUAL(next(&member, 5500), MEMBER_SEND_TOPIC_CHECK);
    member_on_topic_check(&member, 5500, true);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_REVOKE);
}

/* Becomes the leader at time 0 and applies the assignment. */
static void
lead(struct member *member, bool topic_missing)
{
    member_init(member, &eager);
    member_subscribe(member, 0);
    next(member, 0);
    member_on_join_response(member, 0, 0, "m", 1, true);
    next(member, 0);
    member_set_topic_missing(member, topic_missing);
    member_on_metadata(member, 0, true);
    next(member, 0);
    member_on_sync_response(member, 0, 0);
    member_on_assigned(member, 0, false);
}

/** A subscription to a topic that does not exist yet picks it up promptly. */
static void
test_missing_topic(void)
{
    struct member member;
    lead(&member, true);
    heartbeat(&member, 1000, 0);
    CU_ASSERT_EQUAL(next(&member, 1000), MEMBER_SEND_TOPIC_CHECK);
    member_set_topic_missing(&member, false);
    member_on_topic_check(&member, 1000, false);
    for (int64_t now_ms = 2000; now_ms <= 5000; now_ms += 1000)
        heartbeat(&member, now_ms, 0);
    CU_ASSERT_EQUAL(next(&member, 5999), MEMBER_SEND_NOTHING);
}

/** Without a coordinator, the partitions cannot be reassigned. */
static void
test_coordinator_down(void)
{
    struct member member;
    join_group(&member, &eager);
    member_on_coordinator_down(&member, 9000);
    CU_ASSERT_EQUAL(member_lease_ms(&member), 19000);
    member_on_coordinator_down(&member, 8000);
    CU_ASSERT_EQUAL(member_lease_ms(&member), 19000);
    member_on_coordinator_down(&member, 19000); /* too late */
    CU_ASSERT_EQUAL(member_lease_ms(&member), 19000);
}

static void
test_retry_assign(void)
{
    struct member member;
    join_group(&member, &eager);
    CU_ASSERT_TRUE(member_retry_assign(&member));
    CU_ASSERT_FALSE(member_retry_assign(&member));
    heartbeat(&member, 1000, BUS_ERR_REBALANCE_IN_PROGRESS);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_ASSIGN);
    member_on_assigned(&member, 1000, false);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_REVOKE);
    CU_ASSERT_FALSE(member_retry_assign(&member));
}

static void
test_commits(void)
{
    struct member member;
    join_group(&member, &eager);
    member_on_commit_response(&member, 10, 1, 0);
    CU_ASSERT_EQUAL(member.state, MEMBER_STABLE);
    member_on_commit_response(
        &member, 10, 0, BUS_ERR_ILLEGAL_GENERATION); /* from a past generation */
    CU_ASSERT_EQUAL(member.state, MEMBER_STABLE);
    member_on_commit_response(
        &member, 10, 1, BUS_ERR_REBALANCE_IN_PROGRESS); /* that rebalance has ended */
    CU_ASSERT_EQUAL(member.state, MEMBER_STABLE);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_NONE);
    member_on_commit_response(&member, 10, 1, BUS_ERR_UNKNOWN_MEMBER_ID);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_LOST);
}

static void
test_resubscribe(void)
{
    struct member member;
    join_group(&member, &eager);
    member_subscribe(&member, 10);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_REVOKE);
    member_on_revoked(&member, 10);
    CU_ASSERT_EQUAL(next(&member, 10), MEMBER_SEND_JOIN);
    member_subscribe(&member, 11); /* the JoinGroup in flight has the old topics */
    member_on_join_response(&member, 12, 0, "m-1", 2, false);
    CU_ASSERT_EQUAL(next(&member, 12), MEMBER_SEND_SYNC);
    member_on_sync_response(&member, 12, 0);
    member_on_assigned(&member, 12, false);
    CU_ASSERT_EQUAL(member.pending_action, MEMBER_ACTION_REVOKE);
}

static const struct unit_case cases[] = {
    {"joins with the assigned id and sends heartbeats", test_heartbeats},
    {"the leader checks more often for a missing topic", test_missing_topic},
    {"keeps its partitions while there is no coordinator", test_coordinator_down},
    {"the leader fetches metadata before SyncGroup", test_leader},
    {"the leader rejoins if metadata fails for a whole session", test_leader_gives_up},
    {"an eager member revokes before it rejoins", test_eager},
    {"a cooperative member keeps its partitions, and rejoins after revoking", test_cooperative},
    {"an unknown member or generation loses its partitions and rejoins", test_unknown},
    {"fatal errors end the membership", test_fatal},
    {"retries when the coordinator is not ready", test_later},
    {"a restart of busd keeps the generation", test_restart},
    {"leaves when the application does not poll, and rejoins when it does", test_no_poll},
    {"a static member does not leave", test_static},
    {"loses its partitions when the session expires", test_session},
    {"a poll detects an expired session", test_session_in_poll},
    {"a parked JoinGroup keeps the session alive", test_session_in_join},
    {"a parked SyncGroup keeps the session alive", test_session_in_sync},
    {"a static member whose id was not stored gets a new one", test_static_id_is_forgotten},
    {"a static member is fenced once busd has recognized its id", test_static_id_is_known},
    {"a long poll does not exceed max.poll.interval.ms", test_long_poll},
    {"the leader checks for topic changes", test_topic_check},
    {"a rebalance waits for a retried assignment", test_retry_assign},
    {"a commit response can reveal lost membership", test_commits},
    {"a new subscription triggers a rejoin", test_resubscribe},
    {NULL, NULL},
};

void
register_member(void)
{
    unit_register("member", cases);
}
