/* SPDX-License-Identifier: Apache-2.0
 * The state of preallocation. Private to preallocate.c, which adds space, manager/zero_fill.c,
 * which fills it, and manager/preallocate_trim.c, which releases it.
 */
#ifndef STORAGE_LOG_PREALLOCATE_PRIVATE_H
#define STORAGE_LOG_PREALLOCATE_PRIVATE_H

#include <stdbool.h>
#include <stdint.h>

/** The last sample taken by zero_fill.c. */
struct zero_fill_state {
    int64_t seq;
    int64_t position;       /* of the tail */
    int64_t until;          /* the file holds zeros or records up to here */
    uint32_t flush_seq;     /* flush sequence at the last count */
    int64_t flush_seq_ns;   /* time of the last count */
    int64_t appended_bytes; /* appended since the last count */
    int64_t bytes_per_s;    /* at the last count; 0 unless it found many small flushes */
};

/** How much space a log gets, and whether it lacks some. Guarded by log->mutex. */
struct prealloc_state {
    int64_t allowance_bytes;        /* see prealloc_update_allowance() */
    bool has_writer;                /* a client has attached for writing, or busd has appended */
    int64_t step;                   /* bytes to keep preallocated ahead of the tail */
    int64_t step_ns;                /* when `step` was last adjusted */
    bool disk_full;                 /* the last preallocation failed */
    bool logged_full;               /* and no space could be freed, which has been logged */
    int64_t full_since_ms, full_ms; /* the first and the last of these failures, monotonic */
    int64_t awaited_pass;           /* the reclaim pass that follows the first; 0 if none will */
    int64_t reclaimed_offset;       /* see prealloc_mark_reclaimed() */
    int64_t denied_ms; /* when the reserve last had no space for tombstones, monotonic */
    struct zero_fill_state zero_fill;
};

#endif
