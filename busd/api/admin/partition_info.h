/* SPDX-License-Identifier: Apache-2.0
 * The brokers and partitions as clients see them, which several responses share.
 */
#ifndef API_ADMIN_PARTITION_INFO_H
#define API_ADMIN_PARTITION_INFO_H

#include "metadata/image.h"

struct api_request;

/**
 * Returns true if a broker, which may be NULL, is not fenced or is this one: a broker that responds
 * is alive, whatever the controller last decided.
 */
bool broker_is_live(const struct api_request *r, const struct node_info *node);

/** Returns true if the client has a way to reach a broker while that is running. */
bool broker_is_reachable(const struct api_request *r, const struct node_info *node);

/**
 * Sets `*nodes` to the replicas of a partition on other brokers that are fenced, allocated in the
 * request's arena. Returns their number, or 0 if out of memory, because the list is only advisory.
 */
int32_t partition_offline_replicas(
    struct api_request *r, const struct partition_info *partition, int32_t **nodes);

/**
 * Fills the response entry `*out` with the leader, replicas and ISR of partition `index` of
 * `topic`. The entry borrows from `topic`. This is a macro because the two responses have different
 * struct types with the same fields; it evaluates its arguments more than once.
 */
#define FILL_PARTITION_INFO(out, r, topic, index)                                                  \
    do {                                                                                           \
        const struct partition_info *p_ = &(topic)->partitions[index];                             \
        (out)->leader_id = image_leader(request_cluster(r), p_);                                   \
        (out)->error_code = (out)->leader_id < 0 ? BUS_ERR_LEADER_NOT_AVAILABLE : BUS_ERR_NONE;    \
        (out)->partition_index = (index);                                                          \
        (out)->leader_epoch = image_leader_epoch(request_cluster(r), p_);                          \
        (out)->replica_nodes = (int32_t *)p_->replicas;                                            \
        (out)->replica_nodes_count = p_->replica_count;                                            \
        (out)->isr_nodes = (int32_t *)p_->isr;                                                     \
        (out)->isr_nodes_count = p_->isr_count;                                                    \
        (out)->offline_replicas_count =                                                            \
            partition_offline_replicas(r, p_, &(out)->offline_replicas);                           \
    } while (0)

#endif
