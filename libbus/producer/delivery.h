/* SPDX-License-Identifier: Apache-2.0
 * The delivery callback. One thread at a time runs it, for the batches in the order of completion.
 */
#ifndef PRODUCER_DELIVERY_H
#define PRODUCER_DELIVERY_H

#include <pthread.h>
#include <stdbool.h>

struct bus_producer;
struct producer_batch;

/** Protected by producer->lock. */
struct delivery_queue {
    struct producer_batch *completed; /* awaiting the callback */
    bool is_running;                  /* `thread` is running the callback */
    pthread_t thread;
};

/** Runs the callbacks of completed batches, unless another thread is doing so. No lock held. */
void producer_deliver(struct bus_producer *producer);

/**
 * Waits for free space in buffer.memory. Returns 0 or QUEUE_FULL. No lock held. Blocks: up to
 * max.block.ms.
 */
int producer_await_buffer(struct bus_producer *producer);

#endif
