/* SPDX-License-Identifier: Apache-2.0
 * Checks these rules, from the responses, from ConsumerGroupDescribe and, in entries.c, the log:
 *
 * - Ownership: no partition is owned by two members whose sessions are valid by their own clocks,
 *   unless one has exceeded its rebalance timeout, or has a static successor.
 * - Stored assignment: no member receives an epoch or an assignment that is not stored. A member's
 *   epoch never falls, except by rejoining.
 * - Commit fencing: no commit is accepted for a partition that has since been given to another
 *   member. A new owner reads every commit that was accepted before.
 * - Convergence: when the faults end, every partition has one owner within three rounds. With the
 *   assignor "uniform" and equal subscriptions, the counts differ by at most one.
 * - Stickiness: a partition whose target does not change is never revoked. A takeover of a stable
 *   group moves nothing.
 * - Cache consistency: the entries that a replica caches equal a replay of the committed log, after
 *   any crash.
 *
 * Only convergence applies once the faults may have cost __consumer_offsets committed records. A
 * classic member knows no topic ids, so the first three rules also leave out its partitions of a
 * recreated topic.
 */
#ifndef SIM_CLUSTER_CONSUMER_GROUP_CHECKS_H
#define SIM_CLUSTER_CONSUMER_GROUP_CHECKS_H

#include "sim/cluster/consumer_group/member.h"

/** The partitions of a commit or an OffsetFetch, and what was known of them when it was made. */
struct sim_claim {
    partition_set partitions;
    int64_t number;                /* of a commit, from 1 */
    int32_t handovers[PARTITIONS]; /* how often each had passed to another process */
    int64_t accepted[PARTITIONS];  /* the number of its last accepted commit */
};

/** Checks ownership. Call it after each step of a member. */
void check_owners(int group);

/** Describes the groups at their coordinator, and checks the stored assignments. Call it before the
 * members' steps. */
void check_stored(void);

/** Checks the epoch that a member has received with a change, before it takes effect. */
void check_new_epoch(const struct sim_member *m, int32_t epoch);

/** Returns a claim to those of the member's `partitions` to which commit fencing applies now. */
struct sim_claim check_claim(const struct sim_member *m, partition_set partitions);

/** Checks and records that a commit was accepted for some of its partitions. */
void check_commit(
    const struct sim_member *m, const struct sim_claim *claim, partition_set accepted);

/**
 * Checks and records the number of the commit that OffsetFetch has returned for one partition.
 * Returns false if the partition has had another owner since the request.
 */
bool check_fetch(
    const struct sim_member *m, const struct sim_claim *claim, partition_set bit, int64_t number);

/** Checks the response to a heartbeat that lists a partition of another member. */
void check_stale_heartbeat(
    const struct sim_member *m, const struct consumer_group_heartbeat_response *response);

/**
 * Returns why some group is not a stable consumer group whose members own all their partitions, or
 * NULL. The text is valid until the next call.
 */
const char *check_stable(void);

/** Checks that the assignments are balanced. The groups must be stable. */
void check_balance(void);

/**
 * Checks stickiness for groups that have become stable again after one change: no member has had to
 * give up a partition that it owns now, or any partition if `moves_nothing`.
 */
void check_withdrawn(bool moves_nothing);

#endif
