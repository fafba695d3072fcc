/* SPDX-License-Identifier: Apache-2.0
 * The work of the member that leads its group.
 */
#ifndef CONSUMER_MEMBERSHIP_LEADER_H
#define CONSUMER_MEMBERSHIP_LEADER_H

#include "consumer/membership.h"

/** Computes the group's assignment, between JoinGroup and SyncGroup. Blocks: for metadata. */
int membership_compute_assignment(struct membership *membership);

/** Returns true if busd reports that the topics have changed since the assignment was computed. */
bool membership_topics_changed(struct membership *membership);

#endif
