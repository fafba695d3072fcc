/* SPDX-License-Identifier: Apache-2.0
 * The parts of a run that the models with real brokers share.
 */
#ifndef SIM_CLUSTER_CLUSTER_H
#define SIM_CLUSTER_CLUSTER_H

#include <stdint.h>

/** Chooses the number of hosts if it is 0, and starts the first broker. Set the rest first. */
void sim_cluster_init(void);

/** Runs each broker and the checks once. The caller advances the clock. */
void sim_cluster_step_brokers(void);

/** Works like sim_cluster_step_brokers(), then runs each client once, and counts the step. */
void sim_cluster_step(void);

/** Returns what the brokers, leaders and ISRs still lack for a full recovery, or NULL. */
const char *sim_cluster_leader_problem(void);

/** Returns what the cluster or a client still lacks for a full recovery, or NULL. */
const char *sim_cluster_problem(void);

/** Calls `step` until `find_problem` returns NULL. After `limit_ms`, the run fails by `rule`. */
void sim_cluster_run_until_solved(
    void (*step)(void), const char *(*find_problem)(void), const char *rule, int64_t limit_ms);

/** Makes the last checks of the records and stops the brokers, unless the run has failed. */
void sim_cluster_finish(void);

#endif
