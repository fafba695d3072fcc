/* SPDX-License-Identifier: Apache-2.0
 * Committed offsets of a group: storing, now or beside other work, and asking.
 *
 * A commit that nobody waits for is a struct commit in the consumer's list, in the order of the
 * calls. The connection's thread notes its answer; the application's tells the callback.
 */
#ifndef CONSUMER_COMMIT_H
#define CONSUMER_COMMIT_H

#include "consumer/consumer.h"

enum { COMMITS_IN_FLIGHT_MAX = 1000 };

/** Which positions. Storing one again keeps it from expiring. */
enum commit_scope {
    COMMIT_ALL,
    COMMIT_UNSENT,  /* neither what is stored already nor what is on its way */
    COMMIT_MOVED,   /* not what is stored already */
    COMMIT_CURRENT, /* that too, where busd is there and the topic is sure to be the same */
};

/**
 * Commits positions of the parts. Returns 0 or as bus_commit_sync(). Thread: owner. Blocks: until
 * `deadline_ns`.
 */
int commit_positions(struct bus_consumer *consumer, struct partition_reader *const *readers,
    size_t count, enum commit_scope scope, unsigned flags, int64_t deadline_ns);

/**
 * As commit_parts() for all of the consumer's, but returns at once; `done` (may be NULL) is told
 * from commits_tell(). Fails with QUEUE_FULL when too many are under way. Thread: owner. Blocks:
 * no.
 */
int commit_positions_async(struct bus_consumer *consumer, enum commit_scope scope,
    bus_commit_callback *done, void *context);

/** Tells the callbacks what has been answered; whether anything was. Thread: owner. Blocks: no. */
bool commit_queue_dispatch(struct bus_consumer *consumer);

/** Waits until all are answered, or given up at the deadline, and tells. Thread: owner. Blocks. */
void commit_queue_drain(struct bus_consumer *consumer, int64_t deadline_ns);

/**
 * The committed offsets of `count` partitions into `wanted[].offset`, -1 none. Fails with what busd
 * refuses. Thread: owner. Blocks: until `deadline_ns`.
 */
int commit_fetch(struct bus_consumer *consumer, struct bus_assignment *offsets, size_t count,
    int64_t deadline_ns);

#endif
