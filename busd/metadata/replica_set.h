/* SPDX-License-Identifier: Apache-2.0
 * Sets of the replicas of one partition. Internal to metadata/.
 */
#ifndef METADATA_REPLICA_SET_H
#define METADATA_REPLICA_SET_H

#include "metadata/image.h"

/** Bit i stands for replicas[i]. */
typedef unsigned replica_set;

/** Returns the replicas that are among the first `count` of `nodes`. */
static inline replica_set
set_of(const struct partition_info *p, const int32_t *nodes, int32_t count)
{
    replica_set set = 0;
    for (int32_t i = 0; i < p->replica_count; i++)
        if (nodes_contain(nodes, count, p->replicas[i]))
            set |= 1U << i;
    return set;
}

/** Returns the member of a set that comes first in `replicas`, or the empty set. */
static inline replica_set
first_of(replica_set set)
{
    return set & -set;
}

/** Returns the in-sync replicas. */
static inline replica_set
isr_of(const struct partition_info *p)
{
    return set_of(p, p->isr, p->isr_count);
}

/** Returns the eligible replicas. */
static inline replica_set
eligible_of(const struct partition_info *p)
{
    return set_of(p, p->eligible, p->eligible_count);
}

/** Returns the candidates of a clean election: the in-sync and the eligible replicas. */
static inline replica_set
candidates_of(const struct partition_info *p)
{
    return isr_of(p) | eligible_of(p);
}

/** Returns all replicas except the new ones that have never been in sync. */
static inline replica_set
established_of(const struct partition_info *p)
{
    return ((1U << p->replica_count) - 1) & ~set_of(p, p->adding, p->adding_count);
}

#endif
