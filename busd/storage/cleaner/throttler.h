/* SPDX-License-Identifier: Apache-2.0
 * Limits the cleaner's I/O rate while producers are active.
 *
 * A low priority keeps the cleaner from taking the CPU from consumers. It does not affect the
 * kernel's writeback, or a hypervisor that deschedules a busy virtual CPU. So while any log is
 * being appended to, the cleaner reads and writes at a modest, even rate, and makes up for at most
 * one second of lost time at twice that rate. These are the committed and peak buckets of RFC 2698.
 *
 * The rate rises if the cleaner would otherwise fall behind. For a half-dirty log of constant size,
 * a run reads the dirty half twice and the clean half once, and writes one half: four times the
 * bytes appended since the previous run. If a run needs more, the next one finds a higher dirty
 * ratio and needs less I/O per dirty byte.
 *
 * Pure: reads no clock and does no I/O. Thread: one at a time.
 */
#ifndef STORAGE_CLEANER_THROTTLER_H
#define STORAGE_CLEANER_THROTTLER_H

#include <stdint.h>

enum {
    THROTTLER_IDLE_MS = 2500,    /* no appends this long; they are sampled every second */
    THROTTLER_WINDOW_MS = 4000,  /* minimum window for measuring the append rate */
    THROTTLER_CREDIT_MS = 1000,  /* lost time that may be made up */
    THROTTLER_PEAK_FACTOR = 2,   /* peak rate / committed rate */
    THROTTLER_APPEND_FACTOR = 4, /* bytes of I/O allowed per appended byte */
};

/** Producer activity. */
struct append_traffic {
    int64_t appended_ms;     /* last observed append to any log, monotonic; 0 if never */
    int64_t compacted_bytes; /* total bytes appended to compacted logs */
};

/** Throttler state, initially zeroed. It persists across jobs, since a job may be very short. */
struct throttler {
    int64_t window_ms, window_bytes; /* time and compacted_bytes at the start of the window */
    double appended_per_ms;          /* append rate in the previous window */
    int64_t updated_ms;              /* time of the last throttler_delay_ms() call */
    double committed, peak;          /* bucket levels: bytes of I/O ahead of schedule */
};

/** Records bytes that were read or written. */
void throttler_add(struct throttler *throttler, int64_t bytes);

/**
 * Returns how many ms the cleaner is ahead of its rate; call again after sleeping. `rate` is the
 * base rate in bytes per second, or 0 for no limit. `now_ms` is monotonic and positive.
 */
int64_t throttler_delay_ms(struct throttler *throttler, int64_t rate,
    const struct append_traffic *traffic, int64_t now_ms);

#endif
