/* SPDX-License-Identifier: Apache-2.0
 * How fast the cleaner may work beside a stream. Its priority keeps it from taking the processor
 * from a reader, but reaches neither the kernel's work on what it writes nor the host of a virtual
 * machine, which makes a processor wait that has been busy. So while logs are appended to it reads
 * and writes at a modest rate, and evenly: it makes up for a second that it has lost, at twice that
 * rate. These are the two buckets of RFC 2698, committed and peak.
 *
 * It goes faster where it would fall behind. Of a log that is half dirty, and stays as large as it
 * is, a run reads the dirty half twice and the clean one once, and writes one half: four times what
 * was appended since the run before. Where a run takes more, the next one finds more dirt, and
 * takes less for each byte of it.
 *
 * Pure: no clock, no file. Thread: one at a time.
 */
#ifndef STORAGE_CLEANER_THROTTLER_H
#define STORAGE_CLEANER_THROTTLER_H

#include <stdint.h>

enum {
    THROTTLER_IDLE_MS = 2500,    /* so long without an append; the keeper looks each second */
    THROTTLER_WINDOW_MS = 4000,  /* how fast producers append is taken over so long at least */
    THROTTLER_CREDIT_MS = 1000,  /* of lost time is made up for, */
    THROTTLER_PEAK_FACTOR = 2,   /* at so many times the rate */
    THROTTLER_APPEND_FACTOR = 4, /* bytes that may be moved for one that is appended */
};

/** What producers do. */
struct append_traffic {
    int64_t appended_ms;     /* when any log was last seen to have grown, monotonic; 0: never */
    int64_t compacted_bytes; /* appended to compacted logs so far */
};

/** Zeroed at first. It goes from one job to the next, for a job may be over in a moment. */
struct throttler {
    int64_t window_ms, window_bytes; /* when the window began, and traffic's compacted_bytes then */
    double appended_per_ms;          /* in the window before */
    int64_t updated_ms;              /* the last call */
    double committed, peak;          /* bytes that were moved before their time */
};

/** Counts bytes that were read or written. */
void throttler_add(struct throttler *throttler, int64_t bytes);

/** By how many ms the cleaner is ahead; ask again after a rest. `rate`: the modest one in bytes per
 * second, 0 when it is not held back. `now_ms`: monotonic, above 0. */
int64_t throttler_delay_ms(struct throttler *throttler, int64_t rate,
    const struct append_traffic *traffic, int64_t now_ms);

#endif
