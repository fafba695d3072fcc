/* SPDX-License-Identifier: Apache-2.0
 * Producer batches: their states, their buffer.memory accounting, and the reporting of their
 * results to waiting threads and the delivery callback.
 */
#include "base/check.h"
#include "base/clock.h"
#include "base/list.h"
#include "base/programs.h"
#include "client/router.h"
#include "producer/producer.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

static bool
is_unsent(enum batch_state state)
{
    return state == BATCH_WAITING || state == BATCH_IN_FLIGHT;
}

struct producer_batch *
producer_batch_new(struct partition_writer *writer, enum batch_state state)
{
    MUST(is_unsent(state));
    struct producer_batch *batch = calloc(1, sizeof *batch);
    if (!batch) {
        err_no_memory();
        return NULL;
    }
    batch->writer = writer;
    batch->state = state;
    batch->base_offset = -1;
    batch->log_append_time_ms = -1;
    batch->deadline_ns =
        producer_coarse_ns() + writer->topic->producer->settings.delivery_timeout_ms * NS_PER_MS;
    DL_APPEND(writer->queue, batch);
    writer->unsent += is_unsent(state);
    writer->in_flight += state == BATCH_IN_FLIGHT;
    writer->batches_created++;
    return batch;
}

void
producer_batch_set_state(struct producer_batch *batch, enum batch_state state)
{
    struct partition_writer *writer = batch->writer;
    writer->unsent += is_unsent(state) - is_unsent(batch->state);
    writer->in_flight += (state == BATCH_IN_FLIGHT) - (batch->state == BATCH_IN_FLIGHT);
    writer->unflushed += (state == BATCH_APPENDED) - (batch->state == BATCH_APPENDED);
    writer->commit.batches += (state == BATCH_UNCOMMITTED) - (batch->state == BATCH_UNCOMMITTED);
    if (writer->commit.batches == 0)
        writer->commit.is_in_doubt = false;
    MUST(writer->in_flight >= 0 && writer->in_flight <= writer->unsent);
    batch->state = state;
}

void
producer_batch_charge(struct producer_batch *batch, size_t bytes)
{
    struct bus_producer *producer = batch->writer->topic->producer;
    batch->charged += bytes;
    atomic_fetch_add_explicit(&producer->queued_bytes, bytes, memory_order_relaxed);
}

static void
uncharge(struct producer_batch *batch, size_t bytes)
{
    struct bus_producer *producer = batch->writer->topic->producer;
    MUST(bytes <= batch->charged);
    batch->charged -= bytes;
    atomic_fetch_sub_explicit(&producer->queued_bytes, bytes, memory_order_relaxed);
}

void
producer_batch_set_bytes(struct producer_batch *batch, uint8_t *bytes, size_t size)
{
    MUST(!batch->bytes);
    batch->bytes = bytes;
    batch->size = size;
    producer_batch_charge(batch, size);
}

/* Frees the batch's bytes and wakes threads that wait for buffer space. */
static void
drop_bytes(struct producer_batch *batch)
{
    if (!batch->bytes)
        return;
    struct bus_producer *producer = batch->writer->topic->producer;
    free(batch->bytes);
    batch->bytes = NULL;
    uncharge(batch, batch->size);
    pthread_mutex_lock(&producer->lock);
    pthread_cond_broadcast(&producer->progress);
    pthread_mutex_unlock(&producer->lock);
}

void
producer_batch_appended(struct producer_batch *batch, const struct append_result *result)
{
    batch->base_offset = result->base_offset;
    batch->log_append_time_ms = result->log_append_time_ms;
    drop_bytes(batch);
    producer_batch_set_state(batch, BATCH_APPENDED);
}

void
producer_batch_complete(struct producer_batch *batch, int rc)
{
    batch->rc = rc;
    if (rc < 0) {
        free(batch->error_text);
        batch->error_text = strdup(err_text());
        batch->base_offset = -1;
        writer_report_failure(batch->writer, batch->records, rc);
    } else if (batch->records > 0) {
        writer_count_batch(batch->writer, !batch->was_acked_by_broker, batch->records, batch->size);
    }
    drop_bytes(batch);
    producer_batch_set_state(batch, BATCH_DONE);
}

static int64_t
delivery_timestamp(const struct producer_batch *batch, int64_t own_ms)
{
    return batch->log_append_time_ms >= 0 ? batch->log_append_time_ms : own_ms;
}

static const char *
error_text(const struct producer_batch *batch)
{
    return batch->error_text ? batch->error_text : bus_err_text(batch->rc);
}

/* Keeps the first error since the last flush. producer->lock held. */
static void
keep_error(struct bus_producer *producer, int rc, const char *text)
{
    if (rc == 0 || producer->first_error != 0)
        return;
    producer->first_error = rc;
    memset(producer->first_error_text, 0, sizeof producer->first_error_text);
    memcpy(producer->first_error_text, text, strnlen(text, sizeof producer->first_error_text - 1));
}

void
producer_record_error(struct bus_producer *producer, int rc)
{
    pthread_mutex_lock(&producer->lock);
    keep_error(producer, rc, err_text());
    pthread_mutex_unlock(&producer->lock);
}

static void
notify_waiter(const struct producer_batch *batch)
{
    struct send_waiter *waiter = batch->waiter;
    waiter->rc = batch->rc;
    waiter->delivery = (struct bus_delivery){.error = batch->rc,
        .partition = batch->writer->partition,
        .offset = batch->base_offset,
        .timestamp_ms = delivery_timestamp(batch, batch->timestamp_ms)};
    const char *text = batch->rc < 0 ? error_text(batch) : "";
    size_t length = strnlen(text, sizeof waiter->error_text - 1);
    memcpy(waiter->error_text, text, length);
    waiter->error_text[length] = '\0';
    waiter->done = true;
}

static void
batch_free(struct producer_batch *batch)
{
    MUST(!batch->bytes);
    uncharge(batch, batch->charged);
    conn_response_free(&batch->response);
    free(batch->contexts);
    free(batch->error_text);
    free(batch);
}

void
writer_collect_batches(struct partition_writer *writer)
{
    struct bus_producer *producer = writer->topic->producer;
    if (!writer->queue || writer->queue->state != BATCH_DONE)
        return;
    pthread_mutex_lock(&producer->lock);
    while (writer->queue && writer->queue->state == BATCH_DONE) {
        struct producer_batch *batch = writer->queue;
        DL_DELETE(writer->queue, batch);
        if (batch->waiter)
            notify_waiter(batch);
        else
            keep_error(producer, batch->rc, batch->rc < 0 ? error_text(batch) : "");
        if (batch->contexts) {
            DL_APPEND(producer->completed, batch);
        } else {
            writer->batches_delivered++;
            batch_free(batch);
        }
    }
    pthread_cond_broadcast(&producer->progress);
    pthread_mutex_unlock(&producer->lock);
}

static void
run_callbacks(struct bus_producer *producer, const struct producer_batch *batch)
{
    for (uint32_t i = 0; i < batch->records; i++) {
        struct bus_delivery delivery = {.error = batch->rc,
            .partition = batch->writer->partition,
            .offset = batch->base_offset < 0 ? -1 : batch->base_offset + i,
            .timestamp_ms = delivery_timestamp(batch, batch->contexts[i].timestamp_ms)};
        if (batch->rc < 0)
            err_set((enum bus_err) - batch->rc, "%s", error_text(batch));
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
    bool may_deliver = !producer->delivering;
    const struct producer_batch *last = producer->completed ? producer->completed->prev : NULL;
    /* The closing thread drains the whole list, since sends fail by then. */
    bool all = producer->stopping && !producer->sender_started;
    while (may_deliver && producer->completed && (last || all)) {
        struct producer_batch *batch = producer->completed;
        if (batch == last)
            last = NULL;
        DL_DELETE(producer->completed, batch);
        producer->delivering = true;
        producer->deliverer = pthread_self();
        pthread_mutex_unlock(&producer->lock);
        run_callbacks(producer, batch);
        pthread_mutex_lock(&producer->lock);
        batch->writer->batches_delivered++;
        batch_free(batch);
        pthread_cond_broadcast(&producer->progress);
    }
    if (may_deliver)
        producer->delivering = false;
    /* Leave newer batches to the sender: a callback that always sends another record would
     * otherwise keep the caller here forever. */
    bool has_left = may_deliver && producer->completed;
    if (has_left)
        sender_wake_locked(producer->completed->writer, 0);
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
    return producer->delivering && pthread_equal(producer->deliverer, pthread_self());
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
