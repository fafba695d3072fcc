/* SPDX-License-Identifier: Apache-2.0
 * A consumer group member, as a state machine with no connection, clock or thread.
 *
 * Events carry the current time. The outputs are the request that member_next() returns, and
 * `pending_action`, which the application's thread must perform before it continues. At most one
 * request is in flight.
 *
 *     OUT -- subscribe --> JOIN -> (METADATA, leader only) -> SYNC -> STABLE
 *                           ^                                           |
 *                           +---- (eager: REVOKE first) <---- rebalance +
 */
#ifndef GROUP_MEMBER_H
#define GROUP_MEMBER_H

#include <stdbool.h>
#include <stdint.h>

enum { MEMBER_ID_BYTES_MAX = 512 }; /* client.id or instance id, a UUID, and the NUL */

enum member_state {
    MEMBER_OUT,      /* not subscribed */
    MEMBER_JOIN,     /* JoinGroup is due or in flight */
    MEMBER_METADATA, /* the leader is fetching topic metadata */
    MEMBER_SYNC,
    MEMBER_STABLE,
    MEMBER_REVOKE, /* waiting for the application to revoke its partitions */
    MEMBER_IDLE,   /* left because the application did not poll */
    MEMBER_FAILED, /* permanently; see `failure` */
};

/** The request to send next. */
enum member_request {
    MEMBER_SEND_NOTHING,
    MEMBER_SEND_JOIN,
    MEMBER_SEND_METADATA,
    MEMBER_SEND_SYNC,
    MEMBER_SEND_HEARTBEAT,
    MEMBER_SEND_TOPIC_CHECK, /* leader only: check whether the topics changed */
    MEMBER_SEND_LEAVE,
};

/** What the application's thread must do in its next poll. */
enum member_action {
    MEMBER_ACTION_NONE,
    MEMBER_ACTION_REVOKE, /* commit and revoke all, then call member_on_revoked() */
    MEMBER_ACTION_ASSIGN, /* apply the assignment, then call member_on_assigned() */
    MEMBER_ACTION_LOST,   /* drop all partitions, then call member_on_lost() */
};

/** Whether busd will know the member id after a restart. It is stored with the assignment. */
enum member_id_state {
    MEMBER_ID_STORED,
    MEMBER_ID_PENDING,
    MEMBER_ID_IN_DOUBT, /* it was pending when the connection broke or the coordinator moved */
};

struct member_config {
    int64_t session_ms, heartbeat_ms, poll_ms, retry_ms;
    int64_t topic_check_ms; /* interval between the leader's topic checks */
    bool is_cooperative;    /* keeps its partitions during a rebalance */
    bool is_static;         /* has an instance id, and never sends LeaveGroup */
};

struct member {
    struct member_config config;
    enum member_state state;
    enum member_request in_flight;
    enum member_action pending_action;
    enum member_id_state id_state;
    char id[MEMBER_ID_BYTES_MAX]; /* "": none yet */
    int32_t generation;           /* -1: none */
    int failure;                  /* MEMBER_FAILED: a negated enum bus_err */
    bool owns_partitions;         /* the application owns, or may own, partitions */
    bool needs_rebalance;         /* rebalance once the current step is done */
    bool is_leader;               /* in this generation */
    bool topic_missing;           /* leader only: a subscribed topic does not exist */
    int64_t next_ms;              /* send nothing before this time */
    int64_t next_heartbeat_ms;
    int64_t next_topic_check_ms; /* leader only */
    int64_t polled_ms;           /* end of the last poll; INT64_MAX: inside a poll */
    int64_t sent_ms;             /* when the request in flight was sent */
    int64_t session_start_ms;    /* the coordinator last renewed the session no earlier than this */
};

/** Initializes a member in state MEMBER_OUT. */
void member_init(struct member *member, const struct member_config *config);

/** Handles a new or changed subscription. */
void member_subscribe(struct member *member, int64_t now_ms);

/**
 * Leaves the group. Returns true if LeaveGroup must be sent. The id is kept until the next
 * subscription.
 */
bool member_leave(struct member *member);

/**
 * Returns the request to send now, and marks it as in flight. With MEMBER_SEND_NOTHING, `until_ms`
 * is when to call again (INT64_MAX: only after an event).
 */
enum member_request member_next(struct member *member, int64_t now_ms, int64_t *until_ms);

/**
 * Handles a poll by the application. `polled_ms` is when it ended, or INT64_MAX if it is in
 * progress. If the session has expired unnoticed, the partitions are lost here.
 */
void member_on_poll(struct member *member, int64_t now_ms, int64_t polled_ms);

/**
 * Returns when the partitions are lost unless the session is renewed, or INT64_MAX if there is
 * nothing to lose.
 */
int64_t member_lease_ms(const struct member *member);

/** Handles a JoinGroup response. `error` is Kafka's error code. */
void member_on_join_response(struct member *member, int64_t now_ms, int16_t error, const char *id,
    int32_t generation, bool is_leader);

/**
 * Handles the leader's Metadata result. If not `ok`, the member retries, or rejoins if its session
 * has expired meanwhile.
 */
void member_on_metadata(struct member *member, int64_t now_ms, bool ok);

/** Records whether the leader found a subscribed topic missing. If so, it checks more often. */
void member_set_topic_missing(struct member *member, bool topic_missing);

/** Handles a topic check. `changed` is true if the topics differ from the last assignment's. */
void member_on_topic_check(struct member *member, int64_t now_ms, bool changed);

/** Makes the member check the topics now, if it is the leader. */
void member_check_topics_now(struct member *member, int64_t now_ms);

/** Handles a SyncGroup response. */
void member_on_sync_response(struct member *member, int64_t now_ms, int16_t error);

/** Handles a Heartbeat response. */
void member_on_heartbeat_response(struct member *member, int64_t now_ms, int16_t error);

/** Handles a LeaveGroup response, or the lack of one. */
void member_on_leave_response(struct member *member);

/**
 * Handles a disconnect or timeout of the request in flight. `held_ms` is the last time at which the
 * coordinator may have had the request and this process was running, or -1 if the request was never
 * sent.
 */
void member_on_disconnect(struct member *member, int64_t now_ms, int64_t held_ms);

/**
 * Records that no coordinator was running at `down_ms`. The partitions cannot have been reassigned
 * by then, and the next coordinator gives every member a new session. Only a client of a single
 * broker can know that.
 */
void member_on_coordinator_down(struct member *member, int64_t down_ms);

/**
 * Handles the response to a commit made in `generation`, independently of the request in flight.
 * Only membership errors for the current generation have an effect, the same as in a heartbeat.
 */
void member_on_commit_response(
    struct member *member, int64_t now_ms, int32_t generation, int16_t error);

/** Completes MEMBER_ACTION_REVOKE: all partitions were revoked. */
void member_on_revoked(struct member *member, int64_t now_ms);

/** Completes MEMBER_ACTION_ASSIGN. If partitions were `revoked`, the member rejoins. */
void member_on_assigned(struct member *member, int64_t now_ms, bool revoked);

/**
 * Requests MEMBER_ACTION_ASSIGN again for the same assignment. Returns false if the member is not
 * stable or has an action pending.
 */
bool member_retry_assign(struct member *member);

/** Completes MEMBER_ACTION_LOST. */
void member_on_lost(struct member *member);

#endif
