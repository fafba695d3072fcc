/* SPDX-License-Identifier: Apache-2.0
 * What a log keeps between compactions. Private to manager/compaction.c and shortage.c, which plan
 * them, and to segment_swap.c, which stores their results.
 */
#ifndef STORAGE_LOG_COMPACTION_PRIVATE_H
#define STORAGE_LOG_COMPACTION_PRIVATE_H

#include "storage/cleaner/state.h"

/** The replacement of consecutive segments by one compacted segment. */
struct segment_swap {
    int64_t base_offset; /* of the first old segment and the new one; -1 if no swap */
    int64_t end_offset;  /* of the last old segment */
    int64_t bytes;       /* size of the new segment */
};

/** What manager/shortage.c knows about a log. It is zero when the log is opened. */
struct shortage_state {
    int64_t searched_offset; /* the search for tombstones continues here */
    int64_t found_offset;    /* the end of the last batch in which it has found one */
    int64_t next_horizon_ms; /* when the first tombstone that the last run has kept expires */
    int64_t freed_bytes;     /* by the runs since its last request */
    int64_t ended_ms;        /* the last time at which a request was open, monotonic */
    int64_t pause_ms;        /* from then until the next request */
};

/** The compaction state of a log. Guarded by log->mutex, unless noted. */
struct cleaner_state {
    int64_t clean_offset;     /* compacted up to this offset */
    int64_t skipped_offset;   /* oldest segment that the last run skipped; -1 if none */
    struct segment_swap swap; /* committed, but not finished; guarded by maintenance_lock */
    struct purge_state purged;
    int64_t purge_limit;      /* a follower still needs the tombstones and markers from here on */
    bool requested;           /* a client has requested compaction */
    int64_t requested_offset; /* up to this offset; the active segment is rolled for it */
    bool needs_flush;         /* the flusher has not been woken for the request yet */
    bool needs_another_pass;  /* the last run left work, e.g. keys that did not fit */
    bool swap_failed;         /* a committed swap failed; the next log_open() finishes it */
    int64_t failed_ms;        /* when the last run failed, monotonic; 0 if it succeeded */
    int64_t runs;             /* completed runs */
    int64_t ended_ms;         /* wall-clock end of the last run */
    int64_t bytes_before, bytes_after, dropped; /* summed over the passes of the last run */
    double dirty_ratio;                         /* at the last check */
    char failure[CLEANER_TEXT_BYTES];           /* error or skip reason of the last run, or "" */
    struct shortage_state shortage;
};

#endif
