/* SPDX-License-Identifier: Apache-2.0
 * The faults that the model "mixed" adds. One host flips bits, mostly in markers and in the state
 * log, as it writes them or later. One host is slow for seconds at a time. Replicas are removed and
 * copied again, so slowly that the cleaner overtakes the copy.
 *
 * All other faults of the brokers come in bursts. At their own rates together, they would leave the
 * workloads no time to commit anything.
 */
#ifndef SIM_CLUSTER_MIXED_FAULTS_H
#define SIM_CLUSTER_MIXED_FAULTS_H

/** Chooses the hosts and the rates. All topics must have leaders. */
void mixed_faults_init(void);

/** Sometimes injects a fault. Once cluster.is_calm is set, lifts the throttle of the moves. */
void mixed_faults_step(void);

#endif
