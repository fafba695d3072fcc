/* SPDX-License-Identifier: Apache-2.0
 * A consumer's group membership. It has its own connection to the coordinator, because JoinGroup
 * blocks there until the other members join, and its own thread, which sends the requests that
 * struct member calls for. The application's thread does its part in bus_poll().
 *
 * `lock` protects all fields except those marked as atomic or owned by one thread. Never call
 * conn_*() functions while holding it.
 */
#ifndef CONSUMER_MEMBERSHIP_H
#define CONSUMER_MEMBERSHIP_H

#include "consumer/consumer.h"
#include "group/assignor.h"
#include "group/member.h"
#include "group/subscribed_topics.h"

enum { PLAN_BYTES_MAX = 256 << 20 }; /* memory limit for the leader's assignment work */

struct membership {
    struct bus_consumer *consumer;
    struct settings settings; /* the consumer's, plus the bus's connection settings */
    enum assign_strategy strategies[ASSIGN_STRATEGIES];
    int strategy_count;
    pthread_mutex_t lock;
    pthread_cond_t changed; /* wakes the membership thread */
    struct member member;
    struct subscribed_topics subscribed;      /* only the application changes the entries */
    struct metadata_version expanded_version; /* in which the patterns were last expanded */
    struct arena assignment_arena;
    struct assign_list assignment; /* from the last SyncGroup; in assignment_arena */
    struct assign_list owned;      /* the subset that was opened; in assignment_arena */
    int32_t assignment_generation; /* -1: none */
    bool stopping;
    bool notified;                  /* the application was notified of pending work */
    bool has_response;              /* the request in flight has completed */
    struct conn_response *response; /* owned */

    /* Shared without the lock. Relaxed: none of these publishes other data. */
    _Atomic int64_t polled_ms; /* end of the last poll; INT64_MAX: inside a poll */
    _Atomic int64_t lease_ms;  /* when ownership expires; see publish_lease() */
    _Atomic int64_t retry_ms;  /* see membership_retry_ms() */

    /* Owned by the membership thread. */
    struct conn *conn;                   /* to the coordinator; NULL: must be reopened */
    int32_t coordinator;                 /* the broker that `conn` leads to */
    bool is_coordinator_known;           /* false: look it up before the next request */
    uint32_t leave_epoch;                /* of `conn` at the last LeaveOnDisconnect; 0: none */
    char leave_id[MEMBER_ID_BYTES_MAX];  /* the member id in that request */
    struct conn_response *join_response; /* owned: the response that made us the leader */
    enum assign_strategy strategy;       /* chosen for this generation */
    bool skips_assignment;
    int64_t awake_ms;    /* when the thread last ran while waiting for busd */
    int64_t reminded_ms; /* the polled_ms for which a reminder was sent */
    int64_t next_pattern_check_ms;
    struct arena plan_arena;
    struct sync_group_request_assignment *plan; /* leader only; in plan_arena */
    int32_t plan_count;
    const char **group_topics; /* leader only: all subscriptions; in plan_arena */
    size_t group_topic_count;
    uint64_t topics_digest; /* hash of their metadata */

    /* Owned by the application's thread. */
    pthread_t thread;
    int failure;                /* fatal membership error, or 0 */
    int32_t applied_generation; /* generation of the open partitions; -1: none */
};

/**
 * Starts a member subscribed to `topics`. Fails with INVALID_ARGUMENT, INVALID_CONFIG or as
 * conn_open() does. Blocks: while connecting.
 */
int membership_start(struct bus_consumer *consumer, const char *const *topics, size_t count);

/** Replaces the subscription. Returns 0, INVALID_ARGUMENT or NO_MEMORY. Thread: owner. */
int membership_subscribe(struct membership *membership, const char *const *topics, size_t count);

/** Returns when to retry the partitions that could not be opened, or INT64_MAX. */
static inline int64_t
membership_retry_ms(const struct membership *membership)
{
    /* Relaxed: the time publishes no other data. */
    return atomic_load_explicit(&membership->retry_ms, memory_order_relaxed);
}

/** Sets the time that membership_retry_ms() returns. */
static inline void
membership_retry_at(struct membership *membership, int64_t at_ms)
{
    atomic_store_explicit(&membership->retry_ms, at_ms, memory_order_relaxed);
}

/**
 * Stops the thread, leaves the group and frees the membership. Thread: owner. Blocks: briefly, for
 * the LeaveGroup response.
 */
void membership_stop(struct membership **membership);

/** Returns true if the member's partitions may have been reassigned. Thread: any. */
bool membership_is_lost(struct membership *membership);

/** Gets the member id and generation for a commit. Thread: any. */
void membership_identity(
    struct membership *membership, char id[MEMBER_ID_BYTES_MAX], int32_t *generation);

/**
 * Processes the error code of a commit made in `generation`. Returns that code, or
 * REBALANCE_IN_PROGRESS if the generation is stale but the member is still in the group. Thread:
 * owner.
 */
int16_t membership_on_commit_response(
    struct membership *membership, int32_t generation, int16_t error);

/**
 * Sends a request on the membership's connection and waits. Returns the response, or NULL on a
 * disconnect, after `timeout_ms`, or when stopping. `was_sent` is set if busd may have received the
 * request. Thread: membership. Blocks: up to `timeout_ms`.
 */
struct conn_response *membership_request(struct membership *membership, int16_t api_key,
    const void *request, int64_t timeout_ms, bool *was_sent);

/** Marks the start of bus_poll(), which stops the max.poll.interval.ms timer. Thread: owner. */
void membership_poll_begin(struct membership *membership);

/** Marks the end of bus_poll(), which restarts the max.poll.interval.ms timer. Thread: owner. */
void membership_poll_end(struct membership *membership);

/**
 * Restarts the max.poll.interval.ms timer before a callback, whose time counts as the
 * application's. Returns true if a poll was in progress; then call membership_poll_begin() after
 * the callback. `membership` may be NULL. Thread: owner.
 */
bool membership_poll_suspend(struct membership *membership);

#endif
