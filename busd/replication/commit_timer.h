/* SPDX-License-Identifier: Apache-2.0
 * Measures for which broker the commits of a partition wait, whatever the cause. The leader times
 * one commit at a time, and compares when each in-sync replica has flushed it.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_COMMIT_TIMER_H
#define REPLICATION_COMMIT_TIMER_H

#include "replication/isr.h"

struct replica;

/** Zeroed at the start of a leader epoch. The durations are -1 until their event. */
struct commit_timer {
    int64_t offset; /* the end of the records that are timed, or 0 */
    int64_t start_ms;
    int32_t partition_epoch;
    int64_t received_ms;                       /* until the first follower had them */
    int64_t leader_ms;                         /* until the leader had flushed them */
    int64_t follower_ms[CLUSTER_REPLICAS_MAX]; /* likewise, indexed as in struct isr_state */
};

/** Advances the timer after isr_step(), and records a finished commit in the brokers' histories. */
void commit_timer_update(struct replica *replica, const struct isr_input *input);

#endif
