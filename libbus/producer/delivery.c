/* SPDX-License-Identifier: Apache-2.0
 * Runs the delivery callback, and waits for buffer space; see delivery.h.
 */
#include "producer/delivery.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/programs.h"
#include "client/router.h"
#include "producer/partition_writer.h"
#include "producer/producer.h"
#include "producer/producer_batch.h"
#include "producer/sender.h"
#include "producer/sender_wake.h"

#include <errno.h>
#include <string.h>

static void
run_callbacks(struct bus_producer *producer, const struct producer_batch *batch)
{
    for (uint32_t i = 0; i < batch->records; i++) {
        struct bus_delivery delivery = {.error = batch->rc,
            .partition = batch->writer->partition,
            .offset = batch->base_offset < 0 ? -1 : batch->base_offset + i,
            .timestamp_ms = producer_batch_timestamp(batch, batch->contexts[i].timestamp_ms)};
        if (batch->rc < 0)
            err_set((enum bus_err) - batch->rc, "%s", producer_batch_error_text(batch));
        producer->delivered(producer->delivered_context, batch->contexts[i].opaque, &delivery);
    }
}

void
producer_deliver(struct bus_producer *producer)
{
    if (!producer->delivered)
        return;
    /* Preserve the caller's error text across the callbacks. */
    char text[ERR_TEXT_BYTES_MAX];
    memcpy(text, err_text(), sizeof text);
    pthread_mutex_lock(&producer->lock);
    bool may_deliver = !producer->delivery.is_running;
    const struct producer_batch *last =
        producer->delivery.completed ? producer->delivery.completed->prev : NULL;
    /* The closing thread drains the whole list, since sends fail by then. */
    bool all = producer->sender.state == SENDER_STOPPED;
    while (may_deliver && producer->delivery.completed && (last || all)) {
        struct producer_batch *batch = producer->delivery.completed;
        if (batch == last)
            last = NULL;
        DL_DELETE(producer->delivery.completed, batch);
        producer->delivery.is_running = true;
        producer->delivery.thread = pthread_self();
        pthread_mutex_unlock(&producer->lock);
        run_callbacks(producer, batch);
        pthread_mutex_lock(&producer->lock);
        batch->writer->batches_delivered++;
        producer_batch_free(batch);
        pthread_cond_broadcast(&producer->progress);
    }
    if (may_deliver)
        producer->delivery.is_running = false;
    /* Leave newer batches to the sender: a callback that always sends another record would
     * otherwise keep the caller here forever. */
    bool has_left = may_deliver && producer->delivery.completed;
    if (has_left)
        sender_wake_locked(producer->delivery.completed->writer, 0);
    pthread_mutex_unlock(&producer->lock);
    if (has_left)
        (void)sender_start(producer); /* if that fails, the next call delivers them */
    if (strcmp(text, err_text()) != 0)
        err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "%s", text);
}

/*
 * Returns true inside the delivery callback, where waiting for buffer space would deadlock.
 * producer->lock held.
 */
static bool
inside_callback(const struct bus_producer *producer)
{
    return producer->delivery.is_running &&
           pthread_equal(producer->delivery.thread, pthread_self());
}

int
producer_await_buffer(struct bus_producer *producer)
{
    size_t limit = (size_t)producer->settings.buffer_memory;
    producer_deliver(producer); /* completed but unreported batches use buffer space too */
    int64_t until_ns = clock_mono_ns() + producer->settings.max_block_ms * NS_PER_MS;
    struct timespec until = {.tv_sec = until_ns / 1000000000, .tv_nsec = until_ns % 1000000000};
    int errnum = 0;
    pthread_mutex_lock(&producer->lock);
    bool waits = producer->settings.max_block_ms > 0 && !inside_callback(producer);
    while (atomic_load_explicit(&producer->queued_bytes, memory_order_relaxed) >= limit && waits &&
           errnum != ETIMEDOUT)
        errnum = pthread_cond_timedwait(&producer->progress, &producer->lock, &until);
    pthread_mutex_unlock(&producer->lock);
    if (atomic_load_explicit(&producer->queued_bytes, memory_order_relaxed) < limit)
        return 0;
    return err_set(BUS_ERR_QUEUE_FULL,
        "the producer buffer of %zu bytes is full (buffer.memory): busd is not running or not "
        "keeping up, or its disk is slow or full%s",
        limit,
        router_is_cluster(producer->bus) ? ", or other brokers are down (see " BUSCTL
                                           " cluster status)"
                                         : "");
}
