/* SPDX-License-Identifier: Apache-2.0
 * Direct appends with acks=all for whose flush nothing waits yet. They get no batch in the queue,
 * and busd's background flush usually covers them. The writer only remembers where they end, until
 * something must wait for them. The functions require the writer lock.
 */
#ifndef PRODUCER_DIRECT_PENDING_FLUSH_H
#define PRODUCER_DIRECT_PENDING_FLUSH_H

#include <stdbool.h>
#include <stdint.h>

struct partition_writer;
struct producer_batch;

struct pending_flush {
    int64_t end; /* end offset of the records that acks requires to be flushed; 0: none */
    /* End offset of the records that the callback has reported before their flush, until a batch
     * stands for that flush; 0: none. */
    int64_t reported_end;
};

/**
 * Records an append that ends at offset `end`. If `is_reported`, the callback gets its reports now,
 * and so must also learn of a failure of the flush.
 */
static inline void
pending_flush_add(struct pending_flush *pending, int64_t end, bool is_reported)
{
    pending->end = end;
    if (is_reported)
        pending->reported_end = end;
}

/**
 * Queues an empty batch for the records that still await their flush, if there are any. The caller
 * then has that batch flushed; see flush_pool.h.
 */
void pending_flush_add_batch(struct partition_writer *writer);

/** Returns true if pending_flush_add_batch() has work to do. */
bool pending_flush_needs_batch(const struct partition_writer *writer);

/** Forgets the records for which `batch` stands, if any, because its flush has ended or failed. */
void pending_flush_complete(const struct producer_batch *batch);

/** Returns true if the mapped control page shows all the records as flushed. */
bool pending_flush_is_durable(const struct partition_writer *writer);

/** Forgets the records, because their offsets will mean nothing in the next mapping. */
void pending_flush_clear(struct partition_writer *writer);

#endif
