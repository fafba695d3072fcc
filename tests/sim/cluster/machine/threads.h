/* SPDX-License-Identifier: Apache-2.0
 * The worker threads of busd, as queues of jobs with seeded delays. This module is linked in place
 * of busd/runtime/worker.c. A job or a tick runs without interruption.
 */
#ifndef SIM_CLUSTER_MACHINE_THREADS_H
#define SIM_CLUSTER_MACHINE_THREADS_H

/** Runs the jobs and the ticks that are due on the current host. */
void sim_threads_step(void);

#endif
