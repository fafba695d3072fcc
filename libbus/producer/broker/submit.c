/* SPDX-License-Identifier: Apache-2.0
 * Produce requests on the application's thread; see submit.h.
 */
#include "producer/broker/submit.h"

#include "base/clock.h"
#include "base/list.h"
#include "base/math.h"
#include "producer/broker/produce_request.h"
#include "producer/idempotence.h"
#include "producer/partition_writer.h"
#include "producer/producer.h"
#include "producer/producer_batch.h"
#include "producer/route.h"
#include "producer/sender_wake.h"

enum { PACED_GAP_US = 20 }; /* between two sends; see is_paced() */

/* ---- responses ------------------------------------------------------------------------------- */

void
submit_handle_response(struct producer_batch *batch)
{
    struct partition_writer *writer = batch->writer;
    MUST_HOLD_BIASED(&writer->lock);

    batch->has_response = false; /* until now, it kept an abort from freeing the batch */
    produce_handle_response(batch, clock_mono_ns());
    writer_collect_batches(writer);
    writer_check_invariants(writer);

    /* If all that remains is in flight, the sender already has a deadline for it. Leaving that in
     * the work list also spares the next send a wake-up, since its deadline will be later. */
    bool has_work = writer->unsent > writer->in_flight || writer->linger_deadline_ns != 0 ||
                    (writer->queue && writer->queue->state != BATCH_IN_FLIGHT);
    if (has_work)
        sender_wake(writer, 0);
}

/* Reads and handles the writer's responses that the connection's thread is ignoring. */
static void
poll_responses(struct partition_writer *writer)
{
    struct bus_producer *producer = writer->topic->producer;
    pthread_mutex_lock(&producer->lock);
    writer->is_polling = true;
    pthread_mutex_unlock(&producer->lock);

    conn_poll(producer->bus->conn);

    struct producer_batch *own = NULL;
    pthread_mutex_lock(&producer->lock);
    writer->is_polling = false;
    for (struct producer_batch *batch = producer->sender.responded, *next; batch; batch = next) {
        next = batch->next_responded;
        if (batch->writer == writer) {
            LL_DELETE2(producer->sender.responded, batch, next_responded);
            LL_PREPEND2(own, batch, next_responded);
        }
    }
    pthread_mutex_unlock(&producer->lock);

    for (struct producer_batch *next; own; own = next) {
        next = own->next_responded;
        submit_handle_response(own);
    }
}

/* ---- sending on the application's thread ----------------------------------------------------- */

/* Returns true if the newest batch may be sent now, and no other one waits for the sender. */
static bool
is_next_to_send(const struct partition_writer *writer)
{
    if (writer->mode != WRITE_VIA_BROKER || writer->idempotence.needs_resequence ||
        writer->uncommitted > 0 || writer->unsent != writer->in_flight + 1)
        return false;

    /* As in send_queue_via_broker(), completed batches after an unsent one count too. */
    int64_t count = 0;
    for (const struct producer_batch *batch = producer_batch_first_unsent(writer->queue); batch;
         batch = batch->next)
        count++;
    return count <= idempotence_in_flight_max(writer);
}

/*
 * Returns true if the producer has paused since its last request. A stream without pauses must not
 * read its own responses: its window would never fill, so its records would not share requests.
 */
static bool
is_paced(const struct bus_producer *producer)
{
    /* Relaxed: pairs with submit_batch(), and publishes no data. */
    int64_t last_ns = atomic_load_explicit(&producer->sender.submitted_ns, memory_order_relaxed);
    return clock_mono_ns() - last_ns >= PACED_GAP_US * 1000;
}

/* Returns true if nothing would wait or fail because the newest batch is completed late. */
static bool
may_read_lazily(const struct partition_writer *writer)
{
    const struct bus_producer *producer = writer->topic->producer;
    if (writer->unsent >= idempotence_in_flight_max(writer))
        return false;

    /* A waiter reads the response itself, but a callback depends on the other threads. */
    bool has_waiter = writer->queue->prev->waiter != NULL;
    bool has_callback = writer->is_awaited || producer->callback_is_urgent;
    if (!writer->topic->has_lazy_responses && !has_waiter && (has_callback || !is_paced(producer)))
        return false;

    /* Relaxed: pairs with producer_batch_charge(), and publishes no data. */
    size_t queued_bytes = atomic_load_explicit(&producer->queued_bytes, memory_order_relaxed);
    return queued_bytes < (size_t)producer->settings.buffer_memory / 2 &&
           producer->settings.delivery_timeout_ms > 10 * CONN_LAZY_MS_MAX;
}

void
submit_batch(struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct producer_batch *batch = writer->queue->prev;
    enum conn_urgency urgency = may_read_lazily(writer) ? CONN_LAZY : CONN_URGENT;
    if (!is_next_to_send(writer) || !produce_request_try_send(batch, urgency)) {
        sender_wake(writer, 0);
        return;
    }

    /* The sender usually sleeps until the deadline of an earlier batch, and so is not woken. */
    sender_wake(writer, min_i64(batch->deadline_ns, route_next_poll_ns(writer, clock_mono_ns())));

    /* The next batch would fill the window, and be urgent. Read the earlier responses now, while
     * busd is working on this request. */
    if (urgency == CONN_LAZY && writer->unsent + 1 == idempotence_in_flight_max(writer))
        poll_responses(writer);

    /* Relaxed: pairs with is_paced(). */
    atomic_store_explicit(
        &writer->topic->producer->sender.submitted_ns, clock_mono_ns(), memory_order_relaxed);
}

void
submit_receive(struct partition_writer *writer, const struct send_waiter *waiter)
{
    MUST_HOLD_BIASED(&writer->lock);

    /* The batch may be complete already, be left to the sender, or be on its way to another broker.
     */
    struct conn *conn = writer->topic->producer->bus->conn;
    const struct producer_batch *batch = writer->queue ? writer->queue->prev : NULL;
    if (!batch || batch->waiter != waiter || batch->state != BATCH_IN_FLIGHT || batch->conn != conn)
        return;

    /* Without the writer lock, the sender may complete the batch and free it. */
    uint64_t call = batch->call;
    for (;;) {
        writer_unlock(writer);
        bool must_poll = conn_await_input(conn, call);
        writer_lock(writer);
        if (!must_poll)
            return;

        poll_responses(writer);
        if (writer->in_flight == 0)
            return;
    }
}

void
submit_expedite(struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    if (writer->in_flight == 0)
        return;

    /* A close that does not wait would otherwise fail the batches whose responses have arrived. */
    poll_responses(writer);
    if (writer->in_flight > 0)
        conn_expedite(writer->topic->producer->bus->conn);
}
