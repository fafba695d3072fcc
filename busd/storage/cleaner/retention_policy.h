/* SPDX-License-Identifier: Apache-2.0
 * Retention policy: decides which closed segments to delete, by two independent limits on age and
 * size. Segments are deleted whole and oldest first, stopping at the first one that must be kept.
 *
 * The age of a segment is the time since its last record arrived; see arrivals.h.
 *
 * Pure: reads no clock and does no I/O. Thread: any.
 */
#ifndef STORAGE_CLEANER_RETENTION_POLICY_H
#define STORAGE_CLEANER_RETENTION_POLICY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct segment_stats;

struct retention_policy {
    bool delete_enabled; /* cleanup.policy includes delete; else only log_start_offset applies */
    int64_t cutoff_ms;   /* segments older than this have expired; INT64_MIN: no limit */
    int64_t retention_bytes;  /* the size limit never leaves less than this; -1: no limit */
    int64_t log_start_offset; /* segments entirely below this are deleted */
    int64_t limit_offset;     /* segments that end after this are always kept */
};

/**
 * Returns how many of the `count` closed segments to delete, oldest first. `total_bytes` is the
 * size of the partition, including the active segment.
 */
size_t retention_count_deletable(const struct retention_policy *policy,
    const struct segment_stats *segments, size_t count, int64_t total_bytes);

#endif
