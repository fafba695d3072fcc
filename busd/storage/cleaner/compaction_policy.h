/* SPDX-License-Identifier: Apache-2.0
 * Compaction: what of a partition is to be cleaned, and whether it is time for it.
 *
 * Up to `clean_offset` the log was cleaned before. What follows is dirty, up to the first segment
 * that may not be cleaned yet: the one being written, one that is not on stable storage, one with
 * records younger than min.compaction.lag.ms. It is time when the dirty part is large enough a part
 * of the whole, or has waited for max.compaction.lag.ms, or when somebody asks for it.
 *
 * Pure: no clock, no file. Thread: any.
 */
#ifndef STORAGE_CLEANER_COMPACTION_POLICY_H
#define STORAGE_CLEANER_COMPACTION_POLICY_H

#include "storage/cleaner/policy.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct compaction_policy {
    bool compact;              /* the policy has `compact` */
    bool requested;            /* somebody wants it now, whatever the ratio */
    double dirty_ratio;        /* of dirty to all bytes; more than this is time */
    int64_t min_lag_cutoff_ms; /* records at or above this are too young; INT64_MAX: none is */
    int64_t
        max_lag_cutoff_ms; /* the oldest dirty record below this is overdue; INT64_MIN: none is */
    int64_t clean_offset;  /* up to here the log was cleaned */
    int64_t limit_offset;  /* a segment that reaches beyond is not touched */
};

/** Looks at the closed segments of a partition, the oldest first. */
void compaction_evaluate(const struct compaction_policy *policy,
    const struct segment_stats *segments, size_t count, struct cleanable_range *decision);

/** When a deletion that is seen for the first time at `now_ms` may go: Kafka's delete horizon. */
int64_t compaction_delete_horizon_ms(int64_t now_ms, int64_t delete_retention_ms);

#endif
