/* SPDX-License-Identifier: Apache-2.0
 * The description of a partition, which Metadata and DescribeTopicPartitions responses share.
 */
#ifndef API_ADMIN_PARTITION_INFO_H
#define API_ADMIN_PARTITION_INFO_H

#include "metadata/image.h"

/**
 * Fills the response entry `*out` with the leader, replicas and ISR of partition `index` of
 * `topic`. The entry borrows from `topic`. This is a macro because the two responses have different
 * struct types with the same fields; it evaluates its arguments more than once.
 */
#define FILL_PARTITION_INFO(out, cluster, topic, index)                                            \
    do {                                                                                           \
        const struct partition_info *p_ = &(topic)->partitions[index];                             \
        (out)->error_code = p_->leader < 0 ? BUS_ERR_LEADER_NOT_AVAILABLE : BUS_ERR_NONE;          \
        (out)->partition_index = (index);                                                          \
        (out)->leader_id = p_->leader;                                                             \
        (out)->leader_epoch = image_leader_epoch(cluster, p_);                                     \
        (out)->replica_nodes = (int32_t *)p_->replicas;                                            \
        (out)->replica_nodes_count = p_->replica_count;                                            \
        (out)->isr_nodes = (int32_t *)p_->isr;                                                     \
        (out)->isr_nodes_count = p_->isr_count;                                                    \
    } while (0)

#endif
