/* SPDX-License-Identifier: Apache-2.0
 * A client that schedules, replaces and cancels jobs of a further topic, and checks these rules:
 *
 * - Never early: no mover sends a job to its topic before the true time has reached the job's.
 * - Never lost: in the end, the topic has the last acknowledged value of each job, or a later one,
 *   unless the client has tried to cancel the job.
 * - Cancellation: a job whose cancellation was acknowledged well before its time is never sent.
 *
 * The last two do not apply once a host has lost its disk, and the first does not while a single
 * broker has a wrong clock. Nor does the second if a topic with flush.on.ack=false gets another
 * replica, and a host then loses power. The windows are tiny, so that they overflow and are
 * refilled.
 */
#ifndef SIM_CLUSTER_SHARE_GROUP_SCHEDULE_H
#define SIM_CLUSTER_SHARE_GROUP_SCHEDULE_H

#include "protocol/schema.h"

/** Chooses whether the run schedules jobs, and how. Without this call, it does not. */
void schedule_init(void);

/** Runs the client once. */
void schedule_step(void);

/** Checks a batch that a mover sends to the leader of the topic. */
void schedule_check_move(struct bytes batch);

/**
 * Describes a job that has not arrived yet, or returns NULL. Call it after the faults have ended.
 */
const char *schedule_problem(void);

#endif
