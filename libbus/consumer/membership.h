/* SPDX-License-Identifier: Apache-2.0
 * The group member of a consumer: a connection of its own, since a join waits in busd for the
 * others, and a thread that sends what struct member says. The application's thread does its part
 * in bus_poll().
 *
 * `lock` protects all but what is said to be one thread's. Nobody calls conn_ functions under it.
 */
#ifndef CONSUMER_MEMBERSHIP_H
#define CONSUMER_MEMBERSHIP_H

#include "consumer/consumer.h"
#include "group/assignor.h"
#include "group/member.h"

enum { PLAN_BYTES_MAX = 256 << 20 }; /* of all that the leader works with */

struct membership {
    struct bus_consumer *consumer;
    struct settings settings; /* of the bus, with those of the consumer */
    enum assign_strategy strategies[ASSIGN_STRATEGIES];
    int strategy_count;
    pthread_mutex_t lock;
    pthread_cond_t changed; /* for the thread */
    struct member member;
    char **topics; /* owned: the subscription */
    size_t topic_count;
    struct arena assignment_arena;
    struct assign_list assignment; /* what the last SyncGroup gave; in share_arena */
    struct assign_list owned;      /* of it, what could be opened; in share_arena, too */
    int32_t assignment_generation; /* -1: none */
    bool stopping;
    bool notified;                  /* the application was told that there is something for it */
    bool has_response;              /* the request under way */
    struct conn_response *response; /* owned */

    /* Between the threads, without the lock; each value stands for itself. */
    _Atomic int64_t polled_ms; /* when the last poll ended; INT64_MAX: the application is in one */
    _Atomic int64_t lease_ms;  /* when the partitions may be somebody else's; see lend() */
    _Atomic int64_t retry_ms;  /* see membership_retry_ms() */

    /* The thread's own. */
    struct conn *conn;                   /* NULL: to be opened */
    struct conn_response *join_response; /* owned: the answer that made this member the leader */
    enum assign_strategy strategy;       /* of this generation */
    bool skips_assignment;
    int64_t awake_ms;    /* when it was seen to run while it waited for busd */
    int64_t reminded_ms; /* the end of the poll after which the application was called to poll */
    struct arena plan_arena;
    struct sync_group_request_assignment *plan; /* by the leader; in plan_arena */
    int32_t plan_count;
    const char **group_topics; /* by the leader: what the members subscribe to; in plan_arena */
    size_t group_topic_count;
    uint64_t topics_digest; /* of what was found of them */

    /* The application's own. */
    pthread_t thread;
    int failure;                /* the member is out for good: why; 0: it is not */
    int32_t applied_generation; /* that the partitions are of; -1 none */
};

/** Starts a member for the topics. Fails with INVALID_CONFIG or as conn_open(). Blocks: as that. */
int membership_start(struct bus_consumer *consumer, const char *const *topics, size_t count);

/** Replaces the subscription. Returns 0 or NO_MEMORY. Thread: owner. */
int membership_subscribe(struct membership *membership, const char *const *topics, size_t count);

/** When the next try is due at partitions that could not be opened; INT64_MAX: never. */
static inline int64_t
membership_retry_ms(const struct membership *membership)
{
    /* Relaxed: a time tells of nothing else. */
    return atomic_load_explicit(&membership->retry_ms, memory_order_relaxed);
}

/** Sets that. */
static inline void
membership_retry_at(struct membership *membership, int64_t at_ms)
{
    atomic_store_explicit(&membership->retry_ms, at_ms, memory_order_relaxed);
}

/** Ends the thread, leaves the group, frees. Thread: owner. Blocks: for busd's answer, shortly. */
void membership_stop(struct membership **membership);

/** Whether others have, or may have, what this member had. Thread: any. */
bool membership_is_lost(struct membership *membership);

/** The id and generation for a commit. Thread: any. */
void membership_identity(
    struct membership *membership, char id[MEMBER_ID_BYTES_MAX], int32_t *generation);

/**
 * Tells what a commit of `generation` was answered with. Returns that, or REBALANCE_IN_PROGRESS
 * when only the generation is behind, not the member. Thread: owner.
 */
int16_t membership_on_commit_response(
    struct membership *membership, int32_t generation, int16_t error);

/**
 * Sends a request over the member's connection. Gives the reply, or NULL: broken, not answered for
 * `patience_ms`, or stopping; `was_sent` tells whether busd may have had it. Thread: the member's.
 * Blocks.
 */
struct conn_response *membership_request(struct membership *membership, int16_t api_key,
    const void *request, int64_t timeout_ms, bool *was_sent);

/* ---- membership_poll.c ---- */

/** bus_poll() begins: its time does not count as one without a poll. Thread: owner. */
void membership_poll_begin(struct membership *membership);

/** It ends. Thread: owner. */
void membership_poll_end(struct membership *membership);

/**
 * Before a callback, whose time is the application's: a poll that is going on ends as far as
 * max.poll.interval.ms is concerned. Returns whether one did, for which membership_enter() follows
 * the callback. `membership` may be NULL. Thread: owner.
 */
bool membership_poll_suspend(struct membership *membership);

/**
 * The application's part of a rebalance, and automatic commits. Returns 0, 1 when nothing may be
 * read now, or why this member is not in the group; `until_ns` is lowered to when it wants to be
 * called again. Thread: owner. Blocks: asks busd when there is something to do.
 */
int membership_poll(struct membership *membership, int64_t *until_ns);

/** A partition said that its topic is no more: the group shall look. Thread: owner. */
void membership_on_topic_deleted(struct membership *membership);

/* ---- membership_take.c ---- */

/**
 * Gives up all partitions: `what` is BUS_REVOKED (with enable.auto.commit positions are committed
 * first) or BUS_LOST. Returns 0 or NO_MEMORY, when nothing was done. Thread: owner.
 */
int membership_revoke_all(struct membership *membership, enum bus_rebalance what);

/**
 * Makes the consumer's partitions those of the share: `gave_up` tells whether any went. What cannot
 * be opened is left out; `missing` tells so, and the failure is returned when it is none that
 * passes. Thread: owner. Blocks: asks busd, for half a second a partition at most.
 */
int membership_apply_assignment(struct membership *membership, bool *revoked, bool *missing);

/* ---- membership_lead.c ---- */

/** The leader's work between JoinGroup and SyncGroup. Blocks: for busd's metadata. */
int membership_compute_assignment(struct membership *membership);

/** Whether the topics are others than when membership_lead() looked, as far as busd tells. */
bool membership_topics_changed(struct membership *membership);

#endif
