/* SPDX-License-Identifier: Apache-2.0
 * bus_flush(), which waits for the records that were sent before it.
 *
 * A flush has two passes over the writers. The first queues a batch for whatever is not safe yet,
 * so that the partitions work in parallel. The flush then takes a number. The second pass waits for
 * the batches that were created before that number, and can be repeated after a timeout.
 */
#include "base/clock.h"
#include "process/fork.h"
#include "producer/accumulator.h"
#include "producer/delivery.h"
#include "producer/flush_failures.h"
#include "producer/partition_writer.h"
#include "producer/producer.h"
#include "producer/topic_pin.h"

#include <errno.h>

/* ---- the first pass -------------------------------------------------------------------------- */

/* `context` points to the number of logs so far that need a flush by this process. */
static int
start_writer(struct partition_writer *writer, void *context)
{
    struct bus_producer *producer = writer->topic->producer;
    int *log_count = context;

    writer_lock(writer);
    dirty_forget_thread(writer); /* so that the next send counts for the next flush */
    writer_queue_flush(writer);

    /* The second pass flushes any log that the pool has not taken. Leaving the first one to it
     * means that a producer of one partition starts no thread. The pool leaves delivery reports to
     * the sender, so with a callback there must be one. */
    if (writer->unflushed > 0 &&
        (producer->delivered ? sender_start(producer) == 0 : ++*log_count > 1))
        (void)flush_pool_submit(writer);
    writer_unlock(writer);
    return 0;
}

/* Starts a flush of all writers, and returns its number, which is above 0. */
static uint64_t
start_flush(struct bus_producer *producer)
{
    int log_count = 0;
    delivery_set_paused(&producer->delivery, false);
    producer_visit_writers(producer, start_writer, &log_count);

    /* Relaxed: pairs with producer_batch_new(). The writer locks order the earlier batches. */
    return atomic_fetch_add_explicit(&producer->flushes.count, 1, memory_order_relaxed) + 1;
}

/* ---- the second pass ------------------------------------------------------------------------- */

struct flush_wait {
    uint64_t number; /* from start_flush() */
    int64_t deadline_ns;
};

/* Returns the value of `batches_delivered` with which the batches of a flush are delivered. */
static uint64_t
count_earlier_batches(const struct partition_writer *writer, uint64_t number)
{
    MUST_HOLD_BIASED(&writer->lock);

    uint64_t count = writer->batches_created;
    const struct producer_batch *batch = writer->queue ? writer->queue->prev : NULL;
    while (batch && batch->flush_count >= number) {
        count -= !batch->is_split_off;
        batch = batch == writer->queue ? NULL : batch->prev;
    }
    return count;
}

/* Returns true if a batch of this flush waits for the disk, and no thread of the pool serves it. */
static bool
must_flush_log(struct partition_writer *writer, uint64_t number)
{
    writer_lock(writer);
    bool must_flush =
        writer->unflushed > 0 && writer->queue->flush_count < number && !flush_pool_has_job(writer);
    writer_unlock(writer);
    return must_flush;
}

static int
await_writer(struct partition_writer *writer, void *context)
{
    const struct flush_wait *wait = context;
    struct bus_producer *producer = writer->topic->producer;

    /* flush_pool_run() returns after a time slice, and the pool may have no thread to continue. */
    bool is_late = false;
    while (!is_late && must_flush_log(writer, wait->number)) {
        flush_pool_run(writer, wait->deadline_ns);
        is_late = clock_mono_ns() >= wait->deadline_ns;
    }

    writer_lock(writer);
    uint64_t count = count_earlier_batches(writer, wait->number);
    writer_unlock(writer);
    producer_deliver(producer);

    struct timespec until = {
        .tv_sec = wait->deadline_ns / 1000000000, .tv_nsec = wait->deadline_ns % 1000000000};
    int errnum = 0;
    pthread_mutex_lock(&producer->lock);
    while (writer->batches_delivered < count && errnum != ETIMEDOUT)
        errnum = pthread_cond_timedwait(&producer->progress, &producer->lock, &until);
    bool is_done = writer->batches_delivered >= count;
    pthread_mutex_unlock(&producer->lock);

    if (is_done)
        return 0;
    return err_set(BUS_ERR_TIMED_OUT, "%s-%d: timed out waiting for records to be delivered",
        writer->topic->name, writer->partition);
}

/* ---- the public calls ------------------------------------------------------------------------ */

int
bus_flush_step(struct bus_producer *producer, uint64_t *flush, int timeout_ms)
{
    if (fork_is_inherited(producer->fork_depth))
        return fork_error();

    struct flush_wait wait = {
        .deadline_ns = timeout_ms < 0 ? INT64_MAX / 2 : clock_mono_ns() + timeout_ms * NS_PER_MS};
    if (*flush == 0)
        *flush = start_flush(producer);
    wait.number = *flush;
    return producer_visit_writers(producer, await_writer, &wait);
}

int
bus_flush(struct bus_producer *producer, int timeout_ms)
{
    if (fork_is_inherited(producer->fork_depth))
        return fork_error();

    uint64_t failures = flush_begin_report(producer), flush = 0;
    int rc = bus_flush_step(producer, &flush, timeout_ms);
    return flush_end_report(producer, failures, conn_explain_timeout(producer->bus->conn, rc));
}
