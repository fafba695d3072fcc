/* SPDX-License-Identifier: Apache-2.0
 * The workers. Each is a member of its group, and has one share session at a time. They use the
 * requests of Kafka's clients and the private tags of libbus, and they crash, hang, and acknowledge
 * records that they do not hold.
 */
#ifndef SIM_CLUSTER_SHARE_GROUP_WORKER_H
#define SIM_CLUSTER_SHARE_GROUP_WORKER_H

#include <stdbool.h>

/** Reads the responses that the brokers have produced in this step, even for a worker that hangs.
 */
void workers_observe(void);

/** Lets each worker act. Unless `are_faulty`, they all run, and accept every record. */
void workers_step(bool are_faulty);

#endif
