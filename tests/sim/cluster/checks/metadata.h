/* SPDX-License-Identifier: Apache-2.0
 * Follows the metadata log as the brokers commit it, and checks the safety of Raft and this rule:
 *
 * - Determinism: the metadata is a function of the Raft log alone.
 */
#ifndef SIM_CLUSTER_CHECKS_METADATA_H
#define SIM_CLUSTER_CHECKS_METADATA_H

#include "controller/controller.h"
#include "sim/cluster/run.h"

/** Starts from the image of the first broker, which has just created the cluster. */
void sim_metadata_init(const struct controller *first);

/** Observes the quorum with this Raft id from its next start on a host. */
void sim_metadata_observe(int32_t node, int64_t raft_id);

/** Returns the metadata after the last entry that any broker has committed. */
const struct metadata_image *sim_metadata(void);

/** Returns the index of that entry. */
int64_t sim_metadata_index(void);

/** Returns the partition of a topic in sim_metadata(), or NULL if the topic does not exist. */
const struct partition_info *sim_partition(const char *topic);

/** Sets a function that is called with each valid record once it is in sim_metadata(). */
void sim_metadata_listen(void (*listener)(const struct metadata_record *record));

/** Checks that the image of a broker is the one that belongs to its applied index. */
void sim_metadata_check_image(int32_t node, const struct controller *controller);

#endif
