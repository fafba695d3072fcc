/* SPDX-License-Identifier: Apache-2.0
 * Declarations shared by the files of the consumer group's state machine; see consumer.h. Times
 * are on the group clock.
 */
#ifndef COORDINATOR_GROUP_CONSUMER_INTERNAL_H
#define COORDINATOR_GROUP_CONSUMER_INTERNAL_H

#include "coordinator/group/consumer.h"
#include "coordinator/group/group_internal.h"

/* ---- consumer_table.c: the objects of a group ------------------------------------------------ */

/**
 * Makes a group a consumer group without members, whose epoch is the generation. Returns 0,
 * NO_MEMORY or an error of group_ops.open_entry.
 */
int consumer_attach(struct groups *groups, struct group *base);

/**
 * Frees a consumer group without storing anything, which leaves a classic group whose generation is
 * the epoch. Parked heartbeats fail with NOT_COORDINATOR.
 */
void consumer_detach(struct consumer_group *group);

/** Returns the memory that is charged for a member. */
size_t consumer_member_bytes(const struct member_identity *identity);

/**
 * Appends a member that has no epoch, session or partitions yet, and charges it to `user`. Returns
 * NULL if out of memory.
 */
struct consumer_member *consumer_add(struct consumer_group *group,
    const struct member_identity *identity, const struct consumer_interest *interest,
    const char *user);

/** Frees a member, which leaves its partitions without an owner. Its heartbeat fails with `error`.
 */
void consumer_drop(struct consumer_member *member, enum bus_err error);

/** Returns the memory that is charged for a subscription. */
size_t consumer_subscription_bytes(const struct consumer_interest *interest);

/** Returns the subscription with this interest (borrowed), or NULL. */
struct consumer_subscription *consumer_find_subscription(
    const struct consumer_group *group, const struct consumer_interest *interest);

/** Replaces a member's subscription. Returns false, changing nothing, if out of memory. */
bool consumer_subscribe(
    struct consumer_member *member, const struct consumer_interest *interest, const char *user);

/** Returns the number of names in an interest, for consumer_interest_name(). */
int32_t consumer_interest_count(const struct consumer_interest *interest);

/** Returns true if an interest names or matches the topic. */
bool consumer_interest_has(const struct consumer_interest *interest, const char *topic);

/** Returns a named topic, or a matched one if `i` is past those. */
const char *consumer_interest_name(const struct consumer_interest *interest, int32_t i);

/** Returns the topic with this id (borrowed), or NULL. */
struct consumer_topic *consumer_find_topic(
    const struct consumer_group *group, const struct uuid *id);

/**
 * Returns the topic with this id, after adding it or its missing partitions. That can move its
 * partitions, so consumer_link_partitions() must follow. Returns NULL if out of memory.
 */
struct consumer_topic *consumer_add_topic(struct consumer_group *group, const char *name,
    const struct group_topic *found, const char *user);

/** Frees a topic. consumer_link_partitions() must follow. */
void consumer_drop_topic(struct consumer_group *group, struct consumer_topic *topic);

/** Rebuilds the lists of all members from the owners and targets of the partitions. */
void consumer_link_partitions(struct consumer_group *group);

/** Unparks a heartbeat and passes its result to ops.answered. */
void consumer_answer(struct consumer_waiter *waiter, enum bus_err error);

/* ---- assignor.c ------------------------------------------------------------------------------ */

/** Returns a hash of the ids and partition counts of the subscribed topics that exist. */
uint64_t assignor_hash_topics(const struct consumer_group *group);

/**
 * Updates the topics from the metadata, and computes the target from them, the subscriptions and
 * the owners alone. Returns false if out of memory; the target is then incomplete.
 */
bool assignor_run(struct consumer_group *group);

/* ---- reconcile.c ----------------------------------------------------------------------------- */

/** Records that a member's stored state has changed. */
void consumer_mark_changed(struct consumer_member *member);

/** Records that the target must be computed again. */
void consumer_mark_stale(struct consumer_group *group, int64_t time_ms);

/** Marks the target as stale if a subscribed topic was created, extended or deleted. */
void consumer_check_topics(struct consumer_group *group, int64_t time_ms);

/** Returns true if a member has a partition to revoke, or can receive one. */
bool consumer_has_work(const struct consumer_member *member);

/** Returns true if the member owns each partition in the report, if only to revoke it. */
bool consumer_owns_all(const struct consumer_member *member, const struct consumer_report *report);

/** Frees what a member is revoking, except for `kept`. Returns true if that is any partition. */
bool consumer_release_revoked(struct consumer_member *member, const struct consumer_report *kept);

/** Reconciles the member of a parked heartbeat, and answers the heartbeat if possible. */
void consumer_serve(struct consumer_waiter *waiter, int64_t time_ms);

/** Serves all parked heartbeats of a group. */
void consumer_serve_all(struct consumer_group *group, int64_t time_ms);

/** The last step of every event: starts to store the changes, and updates the group's timer. */
void consumer_finish(struct consumer_group *group);

/** Removes a member, whose heartbeat fails with UNKNOWN_MEMBER_ID. */
void consumer_remove(struct consumer_member *member, int64_t time_ms);

/** Returns the earliest deadline of a group, or INT64_MAX. */
int64_t consumer_deadline_ms(const struct consumer_group *group);

/** Runs the group's expired timers. */
void consumer_expire(struct consumer_group *group, int64_t time_ms);

/** Returns Kafka's name of the state: "Empty", "Assigning", "Reconciling" or "Stable". */
const char *consumer_state_name(const struct consumer_group *group);

/** Returns a member that has not reached its target, preferably one that must revoke, or NULL. */
const struct consumer_member *consumer_find_blocker(const struct consumer_group *group);

/* ---- consumer_entry.c ------------------------------------------------------------------------ */

/** Reserves space for the entry, and `growth` more bytes. Returns 0 or GROUP_MAX_SIZE_REACHED. */
int consumer_reserve_entry(const struct consumer_group *group, const char *user, int64_t growth);

/**
 * Checks that the memory limit and the size of the entry allow a heartbeat that joins or changes
 * its subscription. `old` is the member that it replaces or changes, or NULL. Returns 0 or
 * GROUP_MAX_SIZE_REACHED.
 */
int consumer_check_limits(const struct consumer_group *group,
    const struct consumer_heartbeat *request, const struct consumer_member *old);

/** Returns true if those limits allow the partitions of a subscription that the group lacks. */
bool consumer_admits_topics(
    const struct consumer_group *group, const struct consumer_subscription *subscription);

/* ---- consumer.c ------------------------------------------------------------------------------ */

/** Records that a member has been heard from. */
void consumer_restart_session(struct consumer_member *member, int64_t time_ms);

/** Handles a heartbeat at CONSUMER_EPOCH_JOIN. Returns like consumer_heartbeat(). */
int consumer_join(struct consumer_group *group, int64_t time_ms, struct consumer_waiter *waiter);

/* ---- classic_member.c ------------------------------------------------------------------------ */

/**
 * Makes a classic group a consumer group, with the same members and assignments. Returns 0,
 * COORDINATOR_LOAD_IN_PROGRESS during and just after a rebalance, GROUP_ID_NOT_FOUND if the members
 * use a custom protocol, or NO_MEMORY.
 */
int consumer_convert(struct groups *groups, struct group *base, int64_t time_ms, const char *user);

/** Handles a Heartbeat request. Returns the error code for the response. */
enum bus_err consumer_heartbeat_classic(
    struct consumer_group *group, int64_t time_ms, const struct group_member_ref *ref);

/** Handles a LeaveGroup request for a member of either kind. Returns the error code. */
enum bus_err consumer_leave_classic(
    struct consumer_group *group, int64_t time_ms, const struct group_member_ref *ref);

#endif
