/* SPDX-License-Identifier: Apache-2.0
 * The consumer groups with their topics, members and checks, for any model.
 */
#ifndef SIM_CLUSTER_CONSUMER_GROUP_CONSUMER_GROUP_H
#define SIM_CLUSTER_CONSUMER_GROUP_CONSUMER_GROUP_H

/** Chooses the settings of the groups and the rates of their faults. */
void sim_consumer_groups_init(void);

/** Runs the members and the checks once. Call it after the brokers have run. */
void sim_consumer_groups_step(void);

/** Calls `run_step` until the groups are stable. The cluster must be calm. */
void sim_consumer_groups_finish(void (*run_step)(void));

#endif
