/* SPDX-License-Identifier: Apache-2.0
 * The settings and statistics from which the retention and compaction policies decide, and the
 * result of the compaction policy.
 */
#ifndef STORAGE_CLEANER_POLICY_H
#define STORAGE_CLEANER_POLICY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** The retention and compaction settings of a topic. */
struct cleanup_config {
    bool delete_enabled;         /* cleanup.policy includes delete */
    bool compact;                /* cleanup.policy includes compact */
    bool expects_leases;         /* the topic belongs to a service; see retention_lease.h */
    int64_t retention_ms;        /* -1: unlimited */
    int64_t retention_bytes;     /* -1: unlimited */
    int64_t delete_retention_ms; /* how long a compacted log keeps tombstones */
    int64_t min_lag_ms;          /* min.compaction.lag.ms */
    int64_t max_lag_ms;          /* max.compaction.lag.ms */
    double dirty_ratio;
    bool has_queues; /* retention by age needs log_permit_expiry() */
};

/** Statistics of a closed segment. */
struct segment_stats {
    int64_t base_offset;
    int64_t next_offset; /* base offset of the next segment */
    int64_t bytes;
    /* On the age clock, when its first and its last record had arrived; INT64_MAX if unknown. */
    int64_t first_arrival_ms, last_arrival_ms;
    bool is_loss; /* it has only a loss batch */
};

/** Statistics of a partition. */
struct log_stats {
    const struct segment_stats *segments; /* closed segments, oldest first */
    size_t count;
    int64_t total_bytes; /* including the active segment */
    int64_t log_start_offset;
    int64_t limit_offset; /* segments that end after this are not touched */
    int64_t clean_offset; /* compacted up to this offset */
    bool requested;       /* compact now, regardless of the dirty ratio */
};

/** The cleanable range of a log, and whether compaction is due. */
struct cleanable_range {
    bool due;
    double priority; /* the highest is compacted first */
    int64_t end_offset;
    int64_t clean_bytes, dirty_bytes;
};

/** The broker settings for retention and compaction. */
struct maintenance_config {
    int64_t retention_check_ms;     /* interval between retention checks of a partition */
    int64_t retention_delay_ms;     /* maximum delay before the first check */
    int64_t backoff_ms;             /* interval between searches for a log to compact */
    int64_t producer_expiration_ms; /* compaction drops producers inactive this long */
    int64_t checkpoint_interval_ms; /* see runtime/save_schedule.h */
    size_t dedupe_bytes;            /* size of the offset map */
    int64_t bytes_per_second_max;   /* limit on the cleaner's reads plus writes */
    int64_t busy_bytes_per_second;  /* limit while producers are active (throttler.h); 0: none */
    int64_t data_max_bytes;         /* 0 or less: no limit */
    bool deletes_oldest;            /* data.full.policy is delete */
    bool cleaner_enabled;           /* a cleaner thread is running */
};

#endif
