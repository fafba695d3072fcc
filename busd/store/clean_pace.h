/* SPDX-License-Identifier: Apache-2.0
 * How fast the cleaner may work beside a stream. Its priority keeps it from taking the processor
 * from a reader, but reaches neither the kernel's work on what it writes nor the host of a virtual
 * machine, which makes a processor wait that has been busy. So while logs are appended to it reads
 * and writes at a modest rate, evenly: time that it has not used is not made up for.
 *
 * It goes faster where it would fall behind. Of a log that is half dirty, and stays as large as it
 * is, a run reads the dirty half twice and the clean one once, and writes one half: four times what
 * was appended since the run before.
 *
 * Pure: no clock, no file. Thread: one at a time.
 */
#ifndef STORE_CLEAN_PACE_H
#define STORE_CLEAN_PACE_H

#include <stdint.h>

enum {
    CLEAN_PACE_LOOK_MS = 1000,  /* the keeper sees appends at least so often */
    CLEAN_PACE_QUIET_MS = 2500, /* after so long without one nobody is in the way */
    CLEAN_PACE_FACTOR = 4,      /* bytes that may be moved for one that is appended */
};

/** What producers do. */
struct clean_traffic {
    int64_t appended_ms;     /* when any log was last seen to have grown, monotonic; 0: never */
    int64_t compacted_bytes; /* appended to compacted logs so far */
};

struct clean_pace {
    int64_t rate;            /* bytes per second; 0: it is not held back */
    int64_t since_ms;        /* from when on it is; 0: not yet */
    int64_t compacted_bytes; /* of the traffic, then */
    int64_t asked_ms;        /* the last call */
    double ahead_bytes; /* moved before their time; the cleaner adds what it reads and writes */
};

/** By how many ms the cleaner is ahead; ask again after a rest. `now_ms`: monotonic, above 0. */
int64_t clean_pace_ahead_ms(
    struct clean_pace *pace, const struct clean_traffic *traffic, int64_t now_ms);

#endif
