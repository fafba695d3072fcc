/* SPDX-License-Identifier: Apache-2.0
 * The parts of a run that the models "cluster" and "bad-host" share.
 */
#ifndef SIM_CLUSTER_CLUSTER_H
#define SIM_CLUSTER_CLUSTER_H

/** Chooses the number of hosts, and starts the first broker. Set the other parameters first. */
void sim_cluster_init(void);

/** Runs each broker, the checks and each client once. The caller advances the clock. */
void sim_cluster_step(void);

/** Returns what the cluster or a client still lacks for a full recovery, or NULL. */
const char *sim_cluster_problem(void);

/** Makes the last checks of the records and stops the brokers, unless the run has failed. */
void sim_cluster_finish(void);

#endif
