/* SPDX-License-Identifier: Apache-2.0
 * The administrator configures the groups, resets and deletes them, and sometimes makes the
 * dead-letter topic reject its letters.
 */
#ifndef SIM_CLUSTER_SHARE_GROUP_ADMIN_H
#define SIM_CLUSTER_SHARE_GROUP_ADMIN_H

/** Lets the administrator act. */
void admin_step(void);

/** Sometimes cancels a job, one at a time. Call it after the workers have run. */
void admin_cancel_jobs(void);

/** Stops the workers of a group until a reset has succeeded; see share_plan.is_stopped. */
void admin_reset(int group);

/** Reports the committed dead letters to queue.h. Call it only once the cluster has recovered. */
void admin_read_letters(void);

/** Returns NULL once DescribeShareGroupOffsets has shown no lag, and until then what is missing. */
const char *admin_lag_problem(void);

#endif
