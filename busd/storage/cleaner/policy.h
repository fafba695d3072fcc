/* SPDX-License-Identifier: Apache-2.0
 * The settings and statistics from which the retention and compaction policies decide, and the
 * result of the compaction policy.
 */
#ifndef STORAGE_CLEANER_POLICY_H
#define STORAGE_CLEANER_POLICY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** The settings of a topic that these rules go by. */
struct cleanup_config {
    bool delete_enabled;         /* cleanup.policy has delete */
    bool compact;                /* cleanup.policy has compact */
    int64_t retention_ms;        /* -1 no limit */
    int64_t retention_bytes;     /* -1 no limit */
    int64_t delete_retention_ms; /* how long a deletion stays in a compacted log */
    int64_t min_lag_ms;          /* how long a record stays out of compaction at least */
    int64_t max_lag_ms;          /* and at most */
    double dirty_ratio;
};

/** A closed segment. */
struct segment_stats {
    int64_t base_offset;
    int64_t next_offset; /* of the segment behind */
    int64_t bytes;
    int64_t max_timestamp;   /* -1 none */
    int64_t first_timestamp; /* of its first batch; -1 not looked at */
    int64_t closed_ms;       /* when its file was written last */
};

/** A partition. */
struct log_stats {
    const struct segment_stats *segments; /* the closed ones, the oldest first */
    size_t count;
    int64_t total_bytes; /* with the segment being written */
    int64_t log_start_offset;
    int64_t limit_offset; /* what reaches beyond is not touched */
    int64_t clean_offset; /* up to here the log was compacted */
    bool requested;       /* somebody wants it compacted now */
};

/** What is to be compacted. */
struct cleanable_range {
    bool due;
    double priority; /* the largest goes first */
    int64_t end_offset;
    int64_t clean_bytes, dirty_bytes;
    int64_t horizon_ms;        /* for deletions that are seen for the first time */
    int64_t horizon_cutoff_ms; /* delete horizons up to here have passed */
};

/** The settings of busd that go with them. */
struct maintenance_config {
    int64_t retention_check_ms;     /* how often retention looks at a partition */
    int64_t retention_delay_ms;     /* from the start to its first look, at most */
    int64_t backoff_ms;             /* between two looks for something to compact */
    int64_t producer_expiration_ms; /* compaction forgets who wrote nothing for so long */
    size_t dedupe_bytes;            /* of the offset map */
    int64_t bytes_per_second_max;   /* read and written by the cleaner */
    int64_t busy_bytes_per_second;  /* the same beside streams, see clean_pace.h; 0: any */
    bool cleaner_enabled;           /* a cleaner runs */
};

#endif
