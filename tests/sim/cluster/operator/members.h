/* SPDX-License-Identifier: Apache-2.0
 * The operator's work on the members: adds brokers, replaces those whose disks are lost, drains and
 * removes others, cancels drains, and recovers a lost quorum.
 */
#ifndef SIM_CLUSTER_OPERATOR_MEMBERS_H
#define SIM_CLUSTER_OPERATOR_MEMBERS_H

#include <stdbool.h>
#include <stdint.h>

/** Chooses the roles of the brokers, and installs the first one. */
void sim_members_init(void);

/** Installs the brokers that have been admitted, and recovers the quorum if it is lost. */
void sim_members_step(void);

/** Proposes the next step in adding, replacing, draining or removing some broker. */
void sim_members_operate(int32_t via);

/** Returns true once every host has joined the cluster. */
bool sim_members_have_joined(void);

/** Returns true if the operator could recover from the loss of this disk with all metadata. */
bool sim_members_can_lose_disk(int32_t node);

/** Returns what is still wrong with the members and the voters, or NULL. */
const char *sim_members_problem(void);

#endif
