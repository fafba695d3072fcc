/* SPDX-License-Identifier: Apache-2.0
 * How fast the cleaner may write beside a stream. Its priority keeps it from taking the processor;
 * but what it writes the kernel has to bring to the disk, and later to free, at a priority of its
 * own, and readers wait for that. So while logs are appended to it writes at a modest rate, or
 * twice as much as producers append to compacted logs if that is more: a log that is half dirty has
 * no more than that to be rewritten, so the cleaner does not fall behind.
 *
 * Pure: no clock, no file. Thread: one at a time.
 */
#ifndef STORE_CLEAN_PACE_H
#define STORE_CLEAN_PACE_H

#include <stdint.h>

/** After so long without an append nobody is in the way. The keeper looks each second. */
enum { CLEAN_PACE_QUIET_MS = 2500 };

/** What producers do. */
struct clean_traffic {
    int64_t appended_ms;     /* when any log was last seen to have grown, monotonic; 0: never */
    int64_t compacted_bytes; /* appended to compacted logs so far */
};

struct clean_pace {
    int64_t rate;            /* bytes per second; 0: it is not held back */
    int64_t since_ms;        /* from when on it is; 0: not yet */
    int64_t compacted_bytes; /* of the traffic, then */
    int64_t written;         /* bytes since then; the cleaner adds to it */
};

/** By how many ms the cleaner is ahead; ask again after a rest. `now_ms`: monotonic, above 0. */
int64_t clean_pace_ahead_ms(
    struct clean_pace *pace, const struct clean_traffic *traffic, int64_t now_ms);

#endif
