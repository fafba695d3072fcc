/* SPDX-License-Identifier: Apache-2.0
 * The faults. Each seed uses only some kinds, so that no kind always hides the effects of another.
 * A new kind is a function and a row in the table of faults.c.
 */
#ifndef SIM_CLUSTER_FAULTS_H
#define SIM_CLUSTER_FAULTS_H

/** Chooses the kinds of faults and their rate. */
void sim_faults_init(void);

/** Sometimes injects a fault, if sim_may_strike(). Ends those that need a restart of busd. */
void sim_faults_step(void);

#endif
