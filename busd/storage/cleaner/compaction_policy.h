/* SPDX-License-Identifier: Apache-2.0
 * Compaction policy: decides which part of a partition is cleanable and whether compaction is due.
 *
 * The log is clean up to `clean_offset`. The dirty range runs from there to the first segment that
 * is not cleanable yet: one that is active, is not on stable storage, or has records younger than
 * min.compaction.lag.ms. Compaction is due when the dirty ratio exceeds its threshold, when dirty
 * records are older than max.compaction.lag.ms, or on request.
 *
 * Pure: reads no clock and does no I/O. Thread: any.
 */
#ifndef STORAGE_CLEANER_COMPACTION_POLICY_H
#define STORAGE_CLEANER_COMPACTION_POLICY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct segment_stats;
struct cleanable_range;

struct compaction_policy {
    bool compact;              /* cleanup.policy includes compact */
    bool requested;            /* compact now, regardless of the dirty ratio */
    double dirty_ratio;        /* threshold for dirty bytes / total bytes */
    int64_t min_lag_cutoff_ms; /* records at or after this are too young; INT64_MAX: no limit */
    int64_t max_lag_cutoff_ms; /* dirty records before this are overdue; INT64_MIN: no limit */
    int64_t clean_offset;      /* the log is clean up to this offset */
    int64_t limit_offset;      /* segments that end after this are not cleanable */
};

/** Evaluates the closed segments of a partition, given oldest first, and fills in *decision. */
void compaction_evaluate(const struct compaction_policy *policy,
    const struct segment_stats *segments, size_t count, struct cleanable_range *decision);

/**
 * Returns the delete horizon: the time at which a tombstone first seen at `now_ms` may be removed.
 */
int64_t compaction_delete_horizon_ms(int64_t now_ms, int64_t delete_retention_ms);

#endif
