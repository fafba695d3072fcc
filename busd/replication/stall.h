/* SPDX-License-Identifier: Apache-2.0
 * Finds the replicated partitions that cannot commit, whatever the cause, and the broker that holds
 * each one up. The leader decides, and sends the result to its followers. Only the health checks
 * use it.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_STALL_H
#define REPLICATION_STALL_H

#include <stdbool.h>
#include <stdint.h>

struct replica;
struct replication;
struct uuid;

enum { COMMIT_STALL_MS = 10000 };

/** The wait for one watermark to rise. */
struct watermark_wait {
    int64_t offset;   /* of the watermark, or -1 if the leader has accepted no writes */
    int64_t since_ms; /* when it was first seen there; 0 while nothing waits */
};

/** The progress of a partition that the metadata assigns to this broker as its leader. */
struct stall {
    struct watermark_wait replication; /* for the high watermark */
    struct watermark_wait flush;       /* for the committed offset */
    int32_t blocker; /* the broker that has held one of them for COMMIT_STALL_MS, or -1 */
};

/** The state of a leader at one moment. The offsets count only if it accepts writes. */
struct leader_progress {
    bool accepts_writes;
    int64_t high_watermark, end_offset;
    int64_t committed_offset, flush_wanted; /* the latter is 0 if the topic does not flush */
};

/** Updates both waits. Returns one that has lasted for COMMIT_STALL_MS, or NULL. Pure. */
const struct watermark_wait *stall_track(
    struct stall *stall, const struct leader_progress *progress, int64_t now_ms);

/** Updates replica->stall. Call it about twice a second. */
void stall_update(struct replica *replica, int64_t now_ms);

/**
 * Returns the broker that has kept a partition from committing for COMMIT_STALL_MS. Returns -1 if
 * there is none, or if this broker neither leads the partition nor fetches it.
 */
int32_t stall_find_blocker(
    const struct replication *r, const struct uuid *topic_id, int32_t partition);

#endif
