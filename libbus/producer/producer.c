/* SPDX-License-Identifier: Apache-2.0
 * Opening, flushing and closing a producer.
 */
#include "producer/producer.h"

#include "base/clock.h"
#include "base/cond.h"
#include "base/err.h"
#include "base/math.h"
#include "process/checkers.h"
#include "process/fork.h"
#include "producer/accumulator.h"
#include "producer/delivery.h"
#include "producer/direct/writer_flush.h"
#include "producer/idempotence.h"
#include "producer/partition_writer.h"
#include "producer/producer_batch.h"
#include "producer/producer_topic.h"
#include "producer/sender.h"
#include "record/codec.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

enum { APPEND_WAIT_MS = 1000 };

static void
init_sync(struct bus_producer *producer)
{
    cond_init_monotonic(&producer->progress);
    cond_init_monotonic(&producer->sender.changed);
    cond_init_monotonic(&producer->flush_pool.changed);
    pthread_mutex_init(&producer->lock, NULL);
}

/* Pins and returns the topic after `topic`, or the first one after NULL. Unpins `topic`. */
static struct bus_topic *
pin_next_topic(struct bus_producer *producer, struct bus_topic *topic)
{
    pthread_mutex_lock(&producer->lock);
    struct bus_topic *next = topic ? topic->next : producer->topics;
    if (next)
        next->pins++;
    pthread_mutex_unlock(&producer->lock);

    if (topic)
        topic_unpin(topic);
    return next;
}

/* Calls `visit` for every writer, even if some calls fail. Returns the first error. */
static int
for_each_writer(struct bus_producer *producer,
    int (*visit)(struct partition_writer *writer, void *context), void *context)
{
    char text[ERR_TEXT_BYTES_MAX];
    int first = 0;
    for (struct bus_topic *topic = NULL; (topic = pin_next_topic(producer, topic));) {
        int32_t end = topic_writers_end(topic);
        for (int32_t i = 0; i < end; i++) {
            struct partition_writer *writer = topic_writer(topic, i);
            int rc = writer ? visit(writer, context) : 0;
            if (rc < 0 && first == 0) {
                first = rc;
                memcpy(text, err_text(), sizeof text);
            }
        }
    }

    return err_restore(first, text);
}

/*
 * Frees a writer's large buffers and deleted segments. Skips a writer that is in use, because the
 * connection's thread must not wait for it.
 */
static int
release_unused_of_writer(struct partition_writer *writer, void *context)
{
    (void)context;
    if (!writer_trylock(writer))
        return 0;

    writer_release_memory(writer);
    attachment_release_deleted(&writer->attachment);

    /* If writer_flush_prepare() finds the flush lock taken, it assumes that a flush is running and
     * has attached already. Keeping the writer lock prevents that call meanwhile. */
    if (pthread_mutex_trylock(&writer->flush.lock) == 0) {
        writer_flush_release(writer);
        pthread_mutex_unlock(&writer->flush.lock);
    }
    writer_unlock(writer);
    return 0;
}

/* Runs on the connection's thread, since an idle producer may have no thread of its own. */
static void
release_unused(void *producer)
{
    for_each_writer(producer, release_unused_of_writer, NULL);
}

int
bus_producer_open(struct bus *bus, const struct bus_config *config, struct bus_producer **producer)
{
    *producer = NULL;
    if (fork_is_inherited(bus->fork_depth))
        return fork_error();

    struct bus_producer *new_producer = calloc(1, sizeof *new_producer);
    if (!new_producer)
        return err_no_memory();

    struct settings *settings = &new_producer->settings;
    int rc = client_get_settings(bus, config, settings);
    if (rc == 0)
        rc = err_prefix(
            codec_level_check(settings->compression_type, (int)settings->compression_level),
            "compression.level");
    if (rc == 0)
        rc = producer_txn_init(new_producer);
    if (rc == 0)
        rc = idempotence_init(new_producer);
    if (rc < 0) {
        free(new_producer);
        return rc;
    }

    new_producer->fork_depth = fork_depth;
    new_producer->bus = client_ref(bus);
    new_producer->linger_ns = max_i64(new_producer->settings.linger_ms, 0) * NS_PER_MS;
    new_producer->append_wait_ns =
        min_i64(new_producer->settings.max_block_ms, APPEND_WAIT_MS) * NS_PER_MS;

    new_producer->builder_options = BUILDER_OPTIONS_PLAIN;
    new_producer->builder_options.codec = new_producer->settings.compression_type;
    new_producer->builder_options.level = (int)new_producer->settings.compression_level;
    new_producer->builder_options.attributes = new_producer->txn.id ? BATCH_ATTR_TRANSACTIONAL : 0;

    /* The short path writes each record at once and uncompressed into the mapped log. It has no
     * annotations for ThreadSanitizer. */
    if (new_producer->linger_ns == 0 && new_producer->settings.compression_type == CODEC_NONE &&
        new_producer->settings.direct != SETTING_DIRECT_NEVER && batch_plain_is_supported() &&
        !is_under_tsan)
        new_producer->short_path = SHORT_PATH_PLAIN;

    /* Another thread needs membarrier() to take a lock from an exclusive producer. The setting only
     * affects the speed, so continue without it. */
    if (new_producer->settings.exclusive && !bias_register()) {
        client_log(bus, BUS_LOG_WARNING,
            "exclusive=true has no effect, because the kernel or a sandbox rejects membarrier()");
        new_producer->settings.exclusive = false;
    }

    init_sync(new_producer);
    new_producer->release_task = (struct conn_task){.run = release_unused, .context = new_producer};
    conn_task_add(bus->conn, &new_producer->release_task);
    *producer = new_producer;
    return 0;
}

void
bus_producer_on_delivery(
    struct bus_producer *producer, bus_delivery_callback *callback, void *context)
{
    producer->delivered = callback;
    producer->delivered_context = context;
    producer->batches_for_flush = callback && producer->settings.linger_ms < 0;
    if (producer->short_path != SHORT_PATH_NONE)
        producer->short_path = callback ? SHORT_PATH_WITH_CALLBACK : SHORT_PATH_PLAIN;
}

void
bus_producer_set_partitioner(
    struct bus_producer *producer, bus_partitioner *partitioner, void *context)
{
    producer->partitioner = partitioner;
    producer->partitioner_context = context;
}

/* ---- flush and close ------------------------------------------------------------------------ */

/* One call of bus_flush(). */
struct flush_call {
    int64_t deadline_ns;
    int flush_count; /* writers with records for which no batch stands */
};

/*
 * Queues a batch for the flush of the records that were reported early, through which a failure
 * reaches the callback. Returns false if the caller must run the flush, for lack of threads.
 */
static bool
start_deferred_flush(struct partition_writer *writer)
{
    flush_pool_add_batch(writer);
    return sender_start(writer->topic->producer) == 0 && flush_pool_submit(writer);
}

/* Has the pool flush a writer's log. If that fails, await_writer() flushes it. */
static void
start_parallel_flush(struct partition_writer *writer)
{
    /* Another thread may queue a record after the pool's batch. The pool would leave the report of
     * that record to the sender, so there must be one. */
    struct bus_producer *producer = writer->topic->producer;
    if (producer->delivered && sender_start(producer) < 0)
        return;

    if (flush_pool_submit(writer))
        flush_pool_add_batch(writer);
}

/*
 * The first pass of bus_flush(): sends a writer's open batch, and starts the flush of its log, so
 * that the partitions are flushed in parallel.
 */
static int
send_writer(struct partition_writer *writer, void *context)
{
    struct flush_call *call = context;
    writer_lock(writer);
    writer_send(writer);
    sender_expedite(writer);
    broker_flush_request(writer);

    /* Unless the callback needs the result, the first writer that needs a flush is left to
     * await_writer(), on the calling thread. A producer of one partition then starts no thread. */
    bool lacks_thread = false;
    if (flush_pool_owes_report(writer))
        lacks_thread = !start_deferred_flush(writer);
    else if (flush_pool_needs_batch(writer) && call->flush_count++ > 0)
        start_parallel_flush(writer);
    writer_unlock(writer);

    /* flush_pool_run() returns after a time slice, and there may be no sender to call it again. */
    while (lacks_thread) {
        flush_pool_run(writer);
        writer_lock(writer);
        lacks_thread = writer->unflushed > 0 && clock_mono_ns() < call->deadline_ns;
        writer_unlock(writer);
    }
    return 0;
}

static int
flush_timed_out(const struct partition_writer *writer)
{
    return err_set(BUS_ERR_TIMED_OUT, "%s-%d: timed out waiting for records to be delivered",
        writer->topic->name, writer->partition);
}

static int
await_batches(struct partition_writer *writer, uint64_t created, int64_t deadline_ns)
{
    struct bus_producer *producer = writer->topic->producer;
    struct timespec until = {
        .tv_sec = deadline_ns / 1000000000, .tv_nsec = deadline_ns % 1000000000};
    int errnum = 0;

    pthread_mutex_lock(&producer->lock);
    while (writer->batches_delivered < created && errnum != ETIMEDOUT)
        errnum = pthread_cond_timedwait(&producer->progress, &producer->lock, &until);
    bool done = writer->batches_delivered >= created;
    pthread_mutex_unlock(&producer->lock);
    return done ? 0 : flush_timed_out(writer);
}

/* Waits for the batches that the writer has sent so far, and flushes them if acks requires it. */
static int
await_writer(struct partition_writer *writer, void *context)
{
    int64_t deadline_ns = ((const struct flush_call *)context)->deadline_ns;
    writer_lock(writer);
    uint64_t created = writer->batches_created;
    writer_unlock(writer);
    producer_deliver(writer->topic->producer);
    int rc = await_batches(writer, created, deadline_ns);
    if (rc < 0)
        return rc;

    /* Records that were appended without a queue entry may still need their flush. */
    writer_lock(writer);
    int64_t end = writer->flush_end;
    writer_unlock(writer);
    rc = end > 0 ? writer_flush(writer, end, deadline_ns) : 0;

    if (rc != -BUS_ERR_TIMED_OUT) {
        /* Report the result only once. The offset would also be meaningless in a recreated log. */
        writer_lock(writer);
        if (writer->flush_end == end)
            writer->flush_end = 0;
        writer_unlock(writer);
        if (rc < 0) /* this bus_flush() may return another partition's error */
            producer_record_error(writer->topic->producer, rc);
    }
    return rc;
}

static int64_t
deadline_of(int timeout_ms)
{
    return timeout_ms < 0 ? INT64_MAX / 2 : clock_mono_ns() + (int64_t)timeout_ms * NS_PER_MS;
}

int
bus_flush(struct bus_producer *producer, int timeout_ms)
{
    if (fork_is_inherited(producer->fork_depth))
        return fork_error();

    struct flush_call call = {.deadline_ns = deadline_of(timeout_ms)};
    for_each_writer(producer, send_writer, &call);
    int rc = for_each_writer(producer, await_writer, &call);
    if (rc == -BUS_ERR_TIMED_OUT)
        return rc;

    /* Also report the batches that have failed since the last flush. After a timeout, that error
     * was left for the next call. */
    char description[ERR_TEXT_BYTES_MAX];
    memcpy(description, err_text(), sizeof description);
    pthread_mutex_lock(&producer->lock);
    if (rc == 0) {
        rc = producer->first_error;
        memcpy(description, producer->first_error_text, sizeof description);
    }
    producer->first_error = 0; /* usually the same error; report it only once */
    pthread_mutex_unlock(&producer->lock);
    return err_restore(rc, description);
}

static int
discard_writer(struct partition_writer *writer, void *context)
{
    (void)context;
    writer_lock(writer);
    writer_discard(writer);
    writer_unlock(writer);
    return 0;
}

void
producer_discard_records(struct bus_producer *producer)
{
    for_each_writer(producer, discard_writer, NULL);
}

/* Fails the writer's incomplete batches on close. The producer's threads have stopped. */
static int
abandon_writer(struct partition_writer *writer, void *context)
{
    (void)context;
    writer_lock(writer);
    int rc = writer_abandon(writer);
    writer_unlock(writer);
    return rc;
}

static void
producer_free(struct bus_producer *producer)
{
    conn_task_remove(producer->bus->conn, &producer->release_task);
    while (producer->topics) {
        struct bus_topic *next = producer->topics->next;
        topic_free(producer->topics);
        producer->topics = next;
    }

    pthread_cond_destroy(&producer->sender.changed);
    pthread_cond_destroy(&producer->flush_pool.changed);
    pthread_cond_destroy(&producer->progress);
    pthread_mutex_destroy(&producer->lock);
    client_unref(producer->bus);
    free(producer);
}

int
bus_producer_close(struct bus_producer **producer, int timeout_ms)
{
    struct bus_producer *old = *producer;
    *producer = NULL;
    if (!old || fork_is_inherited(old->fork_depth))
        return 0;

    if (old->txn.close)
        old->txn.close(old, timeout_ms);
    int rc = bus_flush(old, timeout_ms);
    char description[ERR_TEXT_BYTES_MAX];
    memcpy(description, err_text(), sizeof description);

    /* A callback may still send; from here on that fails. */
    atomic_store_explicit(&old->closing, true, memory_order_relaxed);
    sender_stop(old);
    flush_pool_stop(old);

    int abandon_rc = for_each_writer(old, abandon_writer, NULL);
    if (abandon_rc < 0 && rc == 0) {
        rc = abandon_rc;
        memcpy(description, err_text(), sizeof description);
    }

    /* After a failure, a copy of a batch may still reach busd, which must then know the id. */
    if (rc == 0)
        idempotence_release_id(old);

    producer_deliver(old);
    producer_free(old);
    return err_restore(rc, description);
}
