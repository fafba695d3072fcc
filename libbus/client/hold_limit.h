/* SPDX-License-Identifier: Apache-2.0
 * The limit on the segments in shared memory that the held records of this process keep.
 *
 * A hold of a few bytes keeps a whole segment after the log has dropped it. The counts belong to
 * the process and to the name of a partition, because a hold outlasts its reader, its consumer and
 * even its topic. A forked child starts with none.
 *
 * Thread: any. The functions block only on a mutex of this module.
 */
#ifndef CLIENT_HOLD_LIMIT_H
#define CLIENT_HOLD_LIMIT_H

#include <stdbool.h>
#include <stdint.h>

struct held_file;
struct shm_segment;

/** What the holds keep of one partition. */
struct hold_usage {
    int64_t bytes;   /* a segment that was active when it was last held counts as full */
    bool is_limited; /* a hold was rejected, and no segment has been released since */
};

/**
 * Counts a hold on a segment of a partition, and sets `*file` for hold_limit_release(). Returns 0,
 * NO_MEMORY, or LIMIT_REACHED if the holds already keep `max_segments` other ones.
 */
int hold_limit_acquire(const char *topic, int32_t partition, const struct shm_segment *segment,
    int64_t max_segments, struct held_file **file);

/** Ends a hold that this process has counted. `file` may be NULL. */
void hold_limit_release(struct held_file *file);

/** Returns what the holds keep of a partition. */
struct hold_usage hold_limit_usage(const char *topic, int32_t partition);

#endif
