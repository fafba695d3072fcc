/* SPDX-License-Identifier: Apache-2.0
 * The stored side of the rules in checks.h: the groups' entries in __consumer_offsets.
 */
#ifndef SIM_CLUSTER_CONSUMER_GROUP_ENTRIES_H
#define SIM_CLUSTER_CONSUMER_GROUP_ENTRIES_H

#include "sim/cluster/consumer_group/member.h"

/** Reads the newly committed entries, and checks the caches. Call it after partitions_step(). */
void entries_step(void);

/** Checks that some committed entry has what a coordinator has just sent to a member. */
void entries_check_response(const struct sim_member *m, int32_t epoch, partition_set assigned);

#endif
