/* SPDX-License-Identifier: Apache-2.0
 * The groups of the model "share-group". Each reads the first two topics of the cluster, and may
 * write its dead letters to the third.
 */
#ifndef SIM_CLUSTER_SHARE_GROUP_PLAN_H
#define SIM_CLUSTER_SHARE_GROUP_PLAN_H

#include "metadata/image.h"
#include "sim/cluster/run.h"

enum { SHARE_GROUPS = 2, JOB_TOPICS = TOPICS - 1, TOPIC_DEAD = JOB_TOPICS };

/** The settings of a group, which do not change, and its faults. */
struct share_plan {
    const char *id;
    int64_t lock_ms, session_ms;
    int64_t backoff_ms; /* of every delivery, since it is also the maximum */
    int32_t deliveries_max, unfinished_max;
    bool has_dead_letters;
    uint32_t steps_per_reset; /* 0 for none */
    bool is_stopped;          /* for a reset: no worker starts or continues */
};

extern struct share_plan share_plans[SHARE_GROUPS];

/** Returns true if the metadata has the settings of a group. */
bool share_plan_is_in(const struct share_plan *plan, const struct metadata_image *image);

/** Returns the index of the group with this id. */
int share_plan_find(const char *id);

/** Returns the index of the topic with this id, which must be below TOPICS. */
int share_topic_index(const struct uuid *id);

#endif
