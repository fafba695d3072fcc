/* SPDX-License-Identifier: Apache-2.0
 * A topic's partition count, which can grow while the producer runs.
 */
#ifndef PRODUCER_TOPIC_METADATA_H
#define PRODUCER_TOPIC_METADATA_H

#include "producer/producer.h"

/** Returns when a partition count that was requested at `now_ns` must be refreshed. */
int64_t topic_next_refresh_ns(const struct bus_producer *producer, int64_t now_ns);

/** Limits the partition count reported by busd to what the producer supports. */
int32_t topic_clamp_partitions(int32_t partitions);

/**
 * Refreshes the metadata for a partition beyond the known count. Returns 0 if the partition now
 * exists, or a negative error. Thread: any. Blocks: up to request.timeout.ms.
 */
int topic_find_partition(struct bus_topic *topic, int32_t partition);

/** Requests the partition count without waiting. Thread: any; a writer lock may be held. */
void topic_refresh(struct bus_topic *topic, int64_t now_ns);

/** Calls topic_refresh() if metadata.max.age.ms has passed since the last refresh. */
static inline void
topic_refresh_when_due(struct bus_topic *topic, int64_t now_ns)
{
    /* Relaxed: the deadline publishes no other data. */
    if (__builtin_expect(
            now_ns >= atomic_load_explicit(&topic->refresh_ns, memory_order_relaxed), 0))
        topic_refresh(topic, now_ns);
}

#endif
