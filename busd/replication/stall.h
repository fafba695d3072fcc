/* SPDX-License-Identifier: Apache-2.0
 * Finds the replicated partitions that cannot commit, whatever the cause, and the broker that holds
 * each one up. The leader decides, and sends the result to its followers. Only the health checks
 * use it.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_STALL_H
#define REPLICATION_STALL_H

#include <stdint.h>

struct replica;
struct replication;
struct uuid;

enum { COMMIT_STALL_MS = 10000 };

/** The progress of a partition that the metadata assigns to this broker as its leader. */
struct stall {
    int64_t offset;   /* the watermark that has to rise, or -1 if the leader accepts no writes */
    int64_t since_ms; /* when it was first seen there; 0 while nothing waits */
    int32_t blocker;  /* the broker that has held it there for COMMIT_STALL_MS, or -1 */
};

/** Updates replica->stall. Call it about twice a second. */
void stall_update(struct replica *replica, int64_t now_ms);

/**
 * Returns the broker that has kept a partition from committing for COMMIT_STALL_MS. Returns -1 if
 * there is none, or if this broker neither leads the partition nor fetches it.
 */
int32_t stall_find_blocker(
    const struct replication *r, const struct uuid *topic_id, int32_t partition);

#endif
