/* SPDX-License-Identifier: Apache-2.0
 * The operator's work on topics: creates them, changes min.insync.replicas and the replication
 * factor, and starts, changes and cancels reassignments.
 */
#ifndef SIM_CLUSTER_OPERATOR_TOPICS_H
#define SIM_CLUSTER_OPERATOR_TOPICS_H

#include <stdint.h>

struct topic_image;

/** Chooses the settings of the topics. */
void sim_topics_init(void);

/** Takes at most one action on a random topic, through a broker that is serving. */
void sim_topics_operate(int32_t via);

/** Proposes through `via` that a topic have `count` replicas: `kept`, its own, and random ones. */
void sim_topics_resize(int32_t via, const struct topic_image *topic, int32_t count, int32_t kept);

/** Returns what the topics still lack, or NULL. */
const char *sim_topics_problem(void);

#endif
