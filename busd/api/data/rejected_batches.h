/* SPDX-License-Identifier: Apache-2.0
 * The idempotent batches that a connection has to send again, because they were rejected with a
 * retriable error.
 *
 * The client may have sent further batches before it sees that error. If the cause is gone by the
 * time they arrive, they are out of order. OUT_OF_ORDER_SEQUENCE_NUMBER, however, makes librdkafka
 * renumber all its unacknowledged batches, which duplicates those that are in a log already. If the
 * rejected batch was the producer's first, the next one would even be appended before it. Such
 * batches therefore get a retriable error as well.
 *
 * Thread: event loop.
 */
#ifndef API_DATA_REJECTED_BATCHES_H
#define API_DATA_REJECTED_BATCHES_H

#include <stdint.h>

struct batch_metadata;
struct session;

/** How a batch relates to the consecutive rejected batches of its producer and partition. */
enum rejected_relation {
    REJECTED_UNRELATED, /* or none is remembered */
    REJECTED_FIRST,     /* it is the first of them, sent again */
    REJECTED_NEXT,      /* it follows the last of them */
};

/**
 * Remembers a batch that was not appended. Unless it is REJECTED_NEXT, it replaces the earlier
 * ones. With too many partitions, forgets the oldest; without memory, does nothing.
 */
void rejected_batches_add(struct session *session, const char *topic, int32_t partition,
    const struct batch_metadata *batch);

/** Returns the relation of `batch` to those that are remembered. */
enum rejected_relation rejected_batches_find(const struct session *session, const char *topic,
    int32_t partition, const struct batch_metadata *batch);

/** Forgets the rejected batches of this batch's producer in one partition. */
void rejected_batches_remove(struct session *session, const char *topic, int32_t partition,
    const struct batch_metadata *batch);

/** Forgets all batches of a session. */
void rejected_batches_clear(struct session *session);

#endif
