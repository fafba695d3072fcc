/* SPDX-License-Identifier: Apache-2.0
 * The share groups with their producers, workers and checks, for any model.
 */
#ifndef SIM_CLUSTER_SHARE_GROUP_SHARE_GROUP_H
#define SIM_CLUSTER_SHARE_GROUP_SHARE_GROUP_H

/** Chooses the settings of the groups and the rates of their faults. */
void sim_share_groups_init(void);

/** Injects the faults that are due. Call it just before the brokers run. */
void sim_share_groups_begin_step(void);

/** Runs the clients and the checks once. Call it just after the brokers have run. */
void sim_share_groups_step(void);

/** Calls `run_step` until the groups have finished every record. The cluster must be calm. */
void sim_share_groups_finish(void (*run_step)(void));

#endif
