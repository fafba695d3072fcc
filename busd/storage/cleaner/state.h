/* SPDX-License-Identifier: Apache-2.0
 * The compaction state that a log and the log manager keep between jobs.
 */
#ifndef STORAGE_CLEANER_STATE_H
#define STORAGE_CLEANER_STATE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

enum {
    CLEANER_TEXT_BYTES = 256,
    CLEANER_NAME_BYTES = 280, /* holds <topic>-<partition> */
};

/** The replacement of consecutive segments by one compacted segment. */
struct segment_swap {
    int64_t base_offset; /* of the first old segment and the new one; -1 if no swap */
    int64_t end_offset;  /* of the last old segment */
    int64_t bytes;       /* size of the new segment */
};

/** What compaction has purged: removed tombstones and markers, which no later record replaces. */
struct purge_state {
    int64_t offset;  /* they were all below it, here and in the logs that this one has copied */
    int64_t count;   /* of the swaps that have purged since the log was opened */
    bool is_pending; /* the files do not reflect the last change yet */
};

/** The compaction state of a log. Guarded by log->mutex, unless noted. */
struct cleaner_state {
    int64_t clean_offset;     /* compacted up to this offset */
    int64_t rewritten_offset; /* segments below this may have offset gaps */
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
};

/**
 * Signals from the log manager to the cleaner. The fields are independent, so all accesses are
 * relaxed.
 */
struct cleaner_signals {
    _Atomic int64_t appended_ms, compacted_bytes; /* see struct append_traffic */
    atomic_bool urgent; /* a client is waiting for this job or a later one */
};

#endif
