/* SPDX-License-Identifier: Apache-2.0
 * Callers that wait for space in a service's topic get it in turn.
 *
 * A caller that has just had its reply would append at once, and take the space for which others
 * are waiting. So each renewal of a lease reports how long the writer has waited, and returns the
 * longest wait of any other caller. A writer holds back its large batches while that other wait is
 * more than TURN_SLACK_MS longer than its own. See docs/design/libbus.md.
 *
 * The functions do nothing for a topic without turn_enable(). Blocks: no.
 */
#ifndef PRODUCER_TURN_H
#define PRODUCER_TURN_H

#include <stddef.h>
#include <stdint.h>

struct bus_topic;
struct partition_writer;

/**
 * Waits that differ by less count as equal. It can take a renewal until a writer learns of its
 * turn, and another until the next one learns that it is done. In a strict order, a fast service
 * would be idle for all that time.
 */
enum { TURN_SLACK_MS = 500 };

/** Makes the first `count` partitions take turns. Call it before a send. Returns 0 or NO_MEMORY. */
[[nodiscard]] int turn_enable(struct bus_topic *topic, int32_t count);

/* ---- for the writer, with its lock held ------------------------------------------------------ */

/**
 * Returns true if a batch of `bytes` must leave the space to a caller that has waited longer.
 * Without a renewal, that holds only for as long as a lease lasts.
 */
bool turn_must_yield(const struct partition_writer *writer, size_t bytes);

/**
 * Returns 0 if the sender may try to append `bytes`, and ends the backoff of the batches if that is
 * due. Otherwise returns when to check again, in monotonic nanoseconds. turn_update() wakes the
 * sender earlier if the writer's turn comes.
 */
int64_t turn_await(struct partition_writer *writer, size_t bytes);

/** Records that a batch has found no space. A wait that has already begun continues. */
void turn_begin_wait(struct partition_writer *writer);

/**
 * Records an append of `bytes`. A turn lasts for one large batch or for many small ones. So a burst
 * does not keep the others waiting, and small requests do not each wait for a turn of their own.
 */
void turn_count_append(struct partition_writer *writer, size_t bytes);

/** Records that no batch is left to wait, or that the first one has failed. */
void turn_end_wait(struct partition_writer *writer);

/* ---- for the thread that renews the leases --------------------------------------------------- */

/**
 * Returns for how long the writer of a partition has been waiting, or 0 if no other caller must
 * yield to it yet. Thread: any.
 */
int64_t turn_get_wait_ms(const struct bus_topic *topic, int32_t partition);

/**
 * Applies the result of a renewal. `other_ms` is the longest wait of another caller, or 0.
 * `has_freed` says that the log has deleted records since the previous one. No lock of the producer
 * held.
 */
void turn_update(struct bus_topic *topic, int32_t partition, int64_t other_ms, bool has_freed);

#endif
