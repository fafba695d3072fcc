/* SPDX-License-Identifier: Apache-2.0
 * The group member state machine; see member.h.
 */
#include "group/member.h"

#include "base/err.h"
#include "base/math.h"

#include <string.h>

enum { MISSING_TOPIC_CHECK_MS = 1000 };

void
member_init(struct member *member, const struct member_config *config)
{
    *member = (struct member){.config = *config, .state = MEMBER_OUT, .generation = -1};
}

static void
forget_id(struct member *member)
{
    member->id[0] = '\0';
    member->id_state = MEMBER_ID_PENDING;
}

static void
schedule_join(struct member *member, int64_t at_ms)
{
    member->state = MEMBER_JOIN;
    member->needs_rebalance = false;
    member->next_ms = at_ms;
}

/* The member's partitions have been, or will be, reassigned. */
static void
lose_partitions(struct member *member)
{
    member->generation = -1;
    member->is_leader = false;
    member->pending_action = member->owns_partitions ? MEMBER_ACTION_LOST : MEMBER_ACTION_NONE;
}

static void
fail(struct member *member, int16_t error)
{
    lose_partitions(member);
    member->state = MEMBER_FAILED;
    member->failure = err_from_wire(error);
}

/* Returns true if the coordinator may have the request parked, which keeps the session alive. */
static bool
is_parked(const struct member *member)
{
    return member->in_flight == MEMBER_SEND_JOIN || member->in_flight == MEMBER_SEND_SYNC;
}

int64_t
member_lease_ms(const struct member *member)
{
    if (!member->owns_partitions || member->generation < 0 || is_parked(member))
        return INT64_MAX;
    return member->session_start_ms + member->config.session_ms;
}

/* Rejoins if the session may have expired, since the partitions may have been reassigned. */
static void
check_session(struct member *member, int64_t now_ms)
{
    if (now_ms < member_lease_ms(member))
        return;
    lose_partitions(member);
    schedule_join(member, now_ms);
}

/* Starts a rebalance. An eager member first revokes its partitions. */
static void
rebalance(struct member *member, int64_t now_ms)
{
    if (member->pending_action == MEMBER_ACTION_ASSIGN ||
        member->pending_action == MEMBER_ACTION_LOST) {
        member->needs_rebalance = true; /* finish the pending action first */
        return;
    }
    if (!member->config.is_cooperative && member->owns_partitions) {
        member->state = MEMBER_REVOKE;
        member->pending_action = MEMBER_ACTION_REVOKE;
        return;
    }
    schedule_join(member, now_ms);
}

void
member_subscribe(struct member *member, int64_t now_ms)
{
    member->polled_ms = now_ms;
    if (member->state == MEMBER_STABLE) {
        rebalance(member, now_ms);
    } else if (member->state == MEMBER_OUT || member->state == MEMBER_FAILED) {
        forget_id(member);
        member->generation = -1;
        schedule_join(member, now_ms);
    } else {
        member->needs_rebalance = true;
    }
}

bool
member_leave(struct member *member)
{
    bool send_leave = member->id[0] != '\0' && !member->config.is_static &&
                      member->state != MEMBER_OUT && member->state != MEMBER_IDLE &&
                      member->state != MEMBER_FAILED;
    member->state = MEMBER_OUT;
    member->in_flight = MEMBER_SEND_NOTHING;
    member->pending_action = MEMBER_ACTION_NONE;
    member->owns_partitions = false;
    member->needs_rebalance = false;
    member->is_leader = false;
    member->generation = -1;
    return send_leave;
}

/* Heartbeats run while the application works. In other states, requests renew the session. */
static bool
sends_heartbeats(const struct member *member)
{
    return member->state == MEMBER_STABLE || member->state == MEMBER_REVOKE;
}

static bool
checks_topics(const struct member *member)
{
    return member->state == MEMBER_STABLE && member->is_leader &&
           member->pending_action == MEMBER_ACTION_NONE;
}

static enum member_request
due_request(struct member *member, int64_t now_ms)
{
    switch (member->state) {
    case MEMBER_JOIN:
        /* The application must drop lost partitions before it gets new ones. */
        return member->pending_action == MEMBER_ACTION_NONE ? MEMBER_SEND_JOIN
                                                            : MEMBER_SEND_NOTHING;
    case MEMBER_METADATA:
        return MEMBER_SEND_METADATA;
    case MEMBER_SYNC:
        return MEMBER_SEND_SYNC;
    default:
        if (sends_heartbeats(member) && now_ms >= member->next_heartbeat_ms)
            return MEMBER_SEND_HEARTBEAT;
        return checks_topics(member) && now_ms >= member->next_topic_check_ms
                   ? MEMBER_SEND_TOPIC_CHECK
                   : MEMBER_SEND_NOTHING;
    }
}

/* Leaves the group because max.poll.interval.ms expired, so that the partitions are reassigned. */
static enum member_request
on_poll_timeout(struct member *member)
{
    bool send_leave = member->id[0] != '\0' && !member->config.is_static;
    lose_partitions(member);
    member->state = MEMBER_IDLE;
    return send_leave ? MEMBER_SEND_LEAVE : MEMBER_SEND_NOTHING;
}

static bool
must_poll(const struct member *member)
{
    return sends_heartbeats(member) ||
           (member->state == MEMBER_JOIN && member->pending_action != MEMBER_ACTION_NONE);
}

static bool
poll_timed_out(const struct member *member, int64_t now_ms)
{
    return must_poll(member) && member->polled_ms != INT64_MAX &&
           now_ms - member->polled_ms >= member->config.poll_ms;
}

/* Returns when member_next() must run again if no event occurs. */
static int64_t
wake_ms(const struct member *member, int64_t now_ms)
{
    int64_t send_ms = INT64_MAX;
    bool waits = member->state == MEMBER_JOIN && member->pending_action != MEMBER_ACTION_NONE;
    if (sends_heartbeats(member))
        send_ms = member->next_heartbeat_ms;
    else if (!waits && (member->state == MEMBER_JOIN || member->state == MEMBER_METADATA ||
                           member->state == MEMBER_SYNC))
        send_ms = member->next_ms;
    if (checks_topics(member))
        send_ms = min_i64(send_ms, member->next_topic_check_ms);
    if (send_ms < member->next_ms)
        send_ms = member->next_ms;
    int64_t idle_ms = INT64_MAX;
    if (must_poll(member))
        idle_ms = min_i64(member->polled_ms, now_ms) + member->config.poll_ms;
    return min_i64(send_ms, min_i64(idle_ms, member_lease_ms(member)));
}

enum member_request
member_next(struct member *member, int64_t now_ms, int64_t *until_ms)
{
    *until_ms = INT64_MAX;
    if (member->in_flight != MEMBER_SEND_NOTHING)
        return MEMBER_SEND_NOTHING;
    check_session(member, now_ms);
    if (poll_timed_out(member, now_ms))
        member->in_flight = on_poll_timeout(member);
    else if (now_ms >= member->next_ms)
        member->in_flight = due_request(member, now_ms);
    member->sent_ms = now_ms;
    if (member->in_flight == MEMBER_SEND_NOTHING)
        *until_ms = wake_ms(member, now_ms);
    return member->in_flight;
}

void
member_on_poll(struct member *member, int64_t now_ms, int64_t polled_ms)
{
    member->polled_ms = polled_ms;
    check_session(member, now_ms);
    if (member->state == MEMBER_IDLE && member->in_flight == MEMBER_SEND_NOTHING) {
        if (!member->config.is_static)
            forget_id(member);
        schedule_join(member, now_ms);
    }
}

/* Handles the errors common to all coordinator responses. Returns true if `error` was handled. */
static bool
handle_common_error(struct member *member, int64_t now_ms, int16_t error)
{
    /* In that case the instance id is still registered to our predecessor process. */
    if (error == BUS_ERR_FENCED_INSTANCE_ID && member->id_state == MEMBER_ID_IN_DOUBT)
        error = BUS_ERR_UNKNOWN_MEMBER_ID;
    switch (error) {
    case BUS_ERR_NONE:
        return false;
    case BUS_ERR_NOT_COORDINATOR:
        /* As after a restart, the next coordinator knows only what this one has stored. */
        if (member->id_state == MEMBER_ID_PENDING && member->id[0] != '\0')
            member->id_state = MEMBER_ID_IN_DOUBT;
        member->next_ms = member->next_heartbeat_ms = now_ms + member->config.retry_ms;
        return true;
    case BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS:
    case BUS_ERR_COORDINATOR_NOT_AVAILABLE:
        member->next_ms = now_ms + member->config.retry_ms;
        return true;
    case BUS_ERR_UNKNOWN_MEMBER_ID:
        forget_id(member);
        lose_partitions(member);
        schedule_join(member, now_ms + member->config.retry_ms);
        return true;
    case BUS_ERR_ILLEGAL_GENERATION:
        lose_partitions(member);
        schedule_join(member, now_ms + member->config.retry_ms);
        return true;
    case BUS_ERR_REBALANCE_IN_PROGRESS:
        return false;
    default:
        fail(member, error);
        return true;
    }
}

void
member_on_join_response(struct member *member, int64_t now_ms, int16_t error, const char *id,
    int32_t generation, bool is_leader)
{
    member->in_flight = MEMBER_SEND_NOTHING;
    if (member->state != MEMBER_JOIN)
        return;
    if (error == BUS_ERR_NONE || error == BUS_ERR_MEMBER_ID_REQUIRED) {
        size_t n = strlen(id);
        if (n >= sizeof member->id) {
            fail(member, BUS_ERR_INVALID_REQUEST);
            return;
        }
        memcpy(member->id, id, n + 1);
    }
    if (error == BUS_ERR_MEMBER_ID_REQUIRED || error == BUS_ERR_REBALANCE_IN_PROGRESS) {
        member->next_ms =
            error == BUS_ERR_MEMBER_ID_REQUIRED ? now_ms : now_ms + member->config.retry_ms;
        return;
    }
    if (handle_common_error(member, now_ms, error))
        return;
    if (member->id_state == MEMBER_ID_IN_DOUBT)
        member->id_state = MEMBER_ID_PENDING;
    member->generation = generation;
    member->session_start_ms = now_ms;
    member->is_leader = is_leader;
    member->state = is_leader ? MEMBER_METADATA : MEMBER_SYNC;
    member->next_ms = now_ms;
}

/* Returns the time of the leader's next topic check. */
static int64_t
topic_check_due_ms(const struct member *member, int64_t now_ms)
{
    bool soon = member->topic_missing && member->config.topic_check_ms > MISSING_TOPIC_CHECK_MS;
    return now_ms + (soon ? MISSING_TOPIC_CHECK_MS : member->config.topic_check_ms);
}

void
member_set_topic_missing(struct member *member, bool topic_missing)
{
    member->topic_missing = topic_missing;
}

void
member_on_metadata(struct member *member, int64_t now_ms, bool ok)
{
    member->in_flight = MEMBER_SEND_NOTHING;
    if (member->state != MEMBER_METADATA)
        return;
    member->next_ms = ok ? now_ms : now_ms + member->config.retry_ms;
    if (ok)
        member->state = MEMBER_SYNC;
    else if (now_ms - member->session_start_ms >= member->config.session_ms)
        schedule_join(member, member->next_ms);
}

void
member_check_topics_now(struct member *member, int64_t now_ms)
{
    member->next_topic_check_ms = now_ms;
}

void
member_on_topic_check(struct member *member, int64_t now_ms, bool changed)
{
    member->in_flight = MEMBER_SEND_NOTHING;
    member->next_topic_check_ms = topic_check_due_ms(member, now_ms);
    if (member->state == MEMBER_STABLE && member->is_leader && changed)
        rebalance(member, now_ms);
}

void
member_on_sync_response(struct member *member, int64_t now_ms, int16_t error)
{
    member->in_flight = MEMBER_SEND_NOTHING;
    if (member->state != MEMBER_SYNC)
        return;
    if (error == BUS_ERR_REBALANCE_IN_PROGRESS) {
        /* Time spent parked does not count against the session; it can be as long as a dead
         * leader's entire session. An immediate rejection renews nothing. */
        if (now_ms > member->sent_ms)
            member->session_start_ms += now_ms - member->sent_ms;
        schedule_join(member, now_ms);
        return;
    }
    if (handle_common_error(member, now_ms, error))
        return;
    member->state = MEMBER_STABLE;
    member->pending_action = MEMBER_ACTION_ASSIGN;
    member->id_state = MEMBER_ID_STORED;
    member->owns_partitions = true;
    member->session_start_ms = now_ms;
    member->next_heartbeat_ms = now_ms + member->config.heartbeat_ms;
    member->next_topic_check_ms = topic_check_due_ms(member, now_ms);
}

void
member_on_commit_response(struct member *member, int64_t now_ms, int32_t generation, int16_t error)
{
    if (!sends_heartbeats(member) || error == BUS_ERR_NONE || generation != member->generation)
        return;
    /* Ignore REBALANCE_IN_PROGRESS. A commit gets it only between join and sync, and we may see it
     * much later, so reacting could trigger another rebalance. Heartbeats report new rebalances. */
    if (error == BUS_ERR_UNKNOWN_MEMBER_ID || error == BUS_ERR_ILLEGAL_GENERATION ||
        error == BUS_ERR_FENCED_INSTANCE_ID)
        handle_common_error(member, now_ms, error);
}

void
member_on_heartbeat_response(struct member *member, int64_t now_ms, int16_t error)
{
    member->in_flight = MEMBER_SEND_NOTHING;
    member->next_heartbeat_ms = now_ms + member->config.heartbeat_ms;
    if (!sends_heartbeats(member))
        return;
    if (error == BUS_ERR_NONE || error == BUS_ERR_REBALANCE_IN_PROGRESS)
        member->session_start_ms = member->sent_ms;
    if (error == BUS_ERR_REBALANCE_IN_PROGRESS) {
        if (member->state == MEMBER_STABLE)
            rebalance(member, now_ms);
        return;
    }
    handle_common_error(member, now_ms, error);
}

void
member_on_leave_response(struct member *member)
{
    member->in_flight = MEMBER_SEND_NOTHING;
}

void
member_on_disconnect(struct member *member, int64_t now_ms, int64_t held_ms)
{
    if (member->in_flight == MEMBER_SEND_HEARTBEAT)
        member->next_heartbeat_ms = now_ms;
    if (is_parked(member) && held_ms > member->session_start_ms)
        member->session_start_ms = held_ms;
    if (member->id_state == MEMBER_ID_PENDING && member->id[0] != '\0')
        member->id_state = MEMBER_ID_IN_DOUBT;
    member->in_flight = MEMBER_SEND_NOTHING;
    member->next_ms = now_ms + member->config.retry_ms;
    /* If a JoinGroup took effect, repeating it with the same id is harmless. A SyncGroup for a past
     * generation is rejected. */
}

void
member_on_coordinator_down(struct member *member, int64_t down_ms)
{
    if (member->session_start_ms < down_ms && down_ms < member_lease_ms(member))
        member->session_start_ms = down_ms;
}

void
member_on_revoked(struct member *member, int64_t now_ms)
{
    if (member->pending_action != MEMBER_ACTION_REVOKE)
        return;
    member->pending_action = MEMBER_ACTION_NONE;
    member->owns_partitions = false;
    schedule_join(member, now_ms);
}

void
member_on_assigned(struct member *member, int64_t now_ms, bool revoked)
{
    if (member->pending_action != MEMBER_ACTION_ASSIGN)
        return;
    member->pending_action = MEMBER_ACTION_NONE;
    if (revoked || member->needs_rebalance)
        rebalance(member, now_ms);
}

bool
member_retry_assign(struct member *member)
{
    if (member->state != MEMBER_STABLE || member->pending_action != MEMBER_ACTION_NONE)
        return false;
    member->pending_action = MEMBER_ACTION_ASSIGN;
    return true;
}

void
member_on_lost(struct member *member)
{
    if (member->pending_action != MEMBER_ACTION_LOST)
        return;
    member->pending_action = MEMBER_ACTION_NONE;
    member->owns_partitions = false;
}
