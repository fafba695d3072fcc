/* SPDX-License-Identifier: Apache-2.0
 * Fetching a group's committed offsets.
 */
#ifndef CONSUMER_COMMIT_FETCH_H
#define CONSUMER_COMMIT_FETCH_H

#include "consumer/consumer.h"

/** Instead of an offset: the coordinator waits for the partition's leader, or for a transaction. */
#define COMMIT_UNSTABLE INT64_MIN

/**
 * Fetches the committed offsets of `count` partitions into `offsets[].offset`, and their leader
 * epochs into `epochs` (each -1 if there is none). An offset may be COMMIT_UNSTABLE. The
 * coordinator validates `member_epoch`, unless it is -1. Fails with the coordinator's error, or as
 * router_call_coordinator() does. Thread: owner. Blocks: until `deadline_ns`.
 */
int commit_fetch(struct bus_consumer *consumer, int32_t member_epoch,
    struct bus_assignment *offsets, int32_t *epochs, size_t count, int64_t deadline_ns);

/**
 * Checks, once, the offsets that bus_committed() has returned for the partitions of bus_assign().
 * Until it was fenced, an earlier producer may have committed more. If so, fails with
 * TRANSACTION_ABORTABLE, and makes the abort continue at the new offsets. The group's coordinator
 * must have stored the transaction's offsets. Also fails like commit_fetch(). Thread: owner.
 * Blocks: until `deadline_ns`.
 */
int commit_check_fetched(struct bus_consumer *consumer, int64_t deadline_ns);

/** Frees the offsets that are kept for commit_check_fetched(). */
void commit_free_fetched(struct bus_consumer *consumer);

#endif
