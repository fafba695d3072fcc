/* SPDX-License-Identifier: Apache-2.0
 * The application of a member, whatever its protocol. It fetches the offsets of new partitions,
 * commits, and takes its time to revoke. Some of its requests arrive long after they were made.
 */
#ifndef SIM_CLUSTER_CONSUMER_GROUP_APPLICATION_H
#define SIM_CLUSTER_CONSUMER_GROUP_APPLICATION_H

#include "sim/cluster/consumer_group/member.h"

/**
 * Moves m->owned towards `goal`: first revokes, which may take many steps, and then adds partitions
 * unless the session has ended. Returns true once nothing remains to be revoked.
 */
bool application_reconcile(struct sim_member *m, partition_set goal);

/** Drops all partitions at once, without a commit. */
void application_lose(struct sim_member *m);

/** Receives a response, or sends a request. Call it also while no process runs. */
void application_step(struct sim_member *m);

#endif
