/* SPDX-License-Identifier: Apache-2.0
 * The operator, who grows the cluster from one broker, creates topics, moves replicas, and
 * replaces, drains and removes brokers. The operator proposes metadata records at random moments
 * and checks almost nothing, so all safety must come from busd.
 */
#ifndef SIM_CLUSTER_OPERATOR_OPERATOR_H
#define SIM_CLUSTER_OPERATOR_OPERATOR_H

/** Chooses the topics and the operator's habits, and installs the first broker. */
void sim_operator_init(void);

/** Sometimes takes one action. */
void sim_operator_step(void);

/** Returns what the operator is still waiting for, or NULL. */
const char *sim_operator_problem(void);

#endif
