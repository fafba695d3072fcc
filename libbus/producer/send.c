/* SPDX-License-Identifier: Apache-2.0
 * bus_send(), bus_send_async(), and their short path, which encodes a record that forms a batch of
 * its own directly into the log.
 *
 * Whatever can change only under the writer lock, or may be noticed a few milliseconds late, is
 * checked by open_window(). Its result holds for WINDOW_MS or until writer_lock() is called. A
 * send tests all of it by comparing the coarse clock, which it needs anyway, with `tick`.
 *
 * The path is written once, and compiled with and without `struct extras`, so that a record with
 * neither headers nor a delivery callback does not pay for them.
 *
 * The short path handles nothing unusual. It returns NOT_SHORT without having sent the record, and
 * send_general.c then waits, rolls or reports the error. The one exception is a batch that may have
 * reached the log; see queue_in_doubt(). The design is in docs/design/shared-memory.md.
 */
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "process/fork.h"
#include "producer/accumulator.h"
#include "producer/delivery.h"
#include "producer/direct/replicated_ack.h"
#include "producer/direct/writer_append.h"
#include "producer/idempotence.h"
#include "producer/partition_writer.h"
#include "producer/producer.h"
#include "producer/producer_batch.h"
#include "producer/send_general.h"
#include "producer/sender.h"
#include "producer/sender_wake.h"
#include "producer/writer_report.h"
#include "record/single.h"

#include <stdlib.h>

#define UNLIKELY(condition) __builtin_expect(!!(condition), 0)

/*
 * How long a window stays open. A round over thousands of partitions outlasts a clock tick, so with
 * a shorter time nearly every send would have to open its window again.
 */
enum { WINDOW_MS = 20 };

/* Status: nothing was sent, and the caller must take the general path. */
enum { NOT_SHORT = WRITER_QUEUED + 1 };

enum {
    CACHED_PARTITIONS_MAX = 16, /* the pages of a larger topic may have left the cache */
    CACHE_LINE_BYTES = 64,
    PREFETCH_LINES = 4, /* enough for a batch with one short record */
};

/* The state of a send that has headers or a delivery callback. */
struct extras {
    const struct builder_header *headers;
    uint32_t header_count;
    bool has_claim;                /* delivery_claim() has succeeded */
    struct bus_delivery *delivery; /* for the callback; NULL if the record gets no report */
};

/* Biases both locks to this thread. Without that, an exclusive producer is only slower. */
static void
request_bias(struct partition_writer *writer)
{
    struct shm_partition *mapping = &writer->attachment.mapping;
    biased_mutex_favor(&writer->lock);
    /* Without this flag, busd could not revoke a bias of the append lock. */
    if (!(writer->window.flags & SHM_FLAG_BIAS)) {
        shm_partition_unbias(mapping);
        return;
    }

    uint32_t other = shm_partition_bias(mapping);
    if (other != 0 && !writer->report.logged_other_exclusive)
        client_log(writer->topic->producer->bus, BUS_LOG_WARNING,
            "%s-%d: process %u has an exclusive producer for this partition, so this producer "
            "takes "
            "the append lock until that one is closed",
            writer->topic->name, writer->partition, other);
    writer->report.logged_other_exclusive |= other != 0;
}

/* Checks that the writer may use the short path, and finds the space for it. Returns true if so. */
static bool
open_window(struct partition_writer *writer)
{
    /* A record must not overtake those in the queue or the builder. */
    if (writer->mode != WRITE_DIRECT || writer->queue || builder_count(&writer->builder) > 0)
        return false;

    /* Only the general path clears a recorded failure, attaches to a restarted busd, and keeps a
     * copy of a batch until it is replicated. */
    if (writer->log_full_since_ns || writer->is_using_reserve || writer->route.failing_since_ns ||
        attachment_is_stale(&writer->attachment) || writer_must_commit(writer))
        return false;

    writer_prefetch(writer, producer_coarse_ns());
    bool acks_all = writer_settings(writer)->acks == SETTING_ACKS_ALL;
    if (!shm_window_open(&writer->attachment.mapping, acks_all, &writer->window))
        return false;

    if (writer->topic->producer->settings.exclusive)
        request_bias(writer);
    return true;
}

/* Returns true if the writer can use the short path during the clock tick `now`. */
static __attribute__((noinline)) bool
begin_tick(struct partition_writer *writer, const struct timespec *now)
{
    int64_t now_ms = (int64_t)now->tv_sec * 1000 + now->tv_nsec / NS_PER_MS;
    /* The clock is the wall clock. If it was set back, the window must not last that much
     * longer. */
    bool is_open = writer->tick.tv_nsec != WINDOW_CLOSED && now_ms > writer->tick_ms &&
                   now_ms < writer->window_until_ms && !attachment_is_stale(&writer->attachment);
    if (!is_open) {
        writer->tick.tv_nsec = WINDOW_CLOSED;
        if (!open_window(writer))
            return false;
        writer->window_until_ms = now_ms + WINDOW_MS;
    }

    writer->topic_partitions = bus_topic_partitions(writer->topic);
    writer->tick = *now;
    writer->tick_ms = now_ms;
    batch_template_init(
        &writer->header, now_ms, writer->idempotence.producer_id, writer->idempotence.epoch);
    return true;
}

static inline __attribute__((always_inline)) struct batch_plain
measure(const struct bus_message *message, const struct extras *extras)
{
    struct batch_plain plain = {.key = message->key,
        .value = message->value,
        .key_bytes = (uint32_t)message->key_size,
        .value_bytes = (uint32_t)message->value_size,
        .headers = extras ? extras->headers : NULL,
        .header_count = extras ? extras->header_count : 0};
    batch_plain_measure(&plain);
    return plain;
}

/* Hands a batch that may be in the log to the sender. Returns WRITER_QUEUED or an error. */
static __attribute__((noinline, cold)) int
queue_in_doubt(struct partition_writer *writer, const struct bus_message *message,
    struct send_waiter *waiter, const struct extras *extras)
{
    struct batch_plain plain = measure(message, extras);
    bool has_report = extras && extras->delivery;
    int32_t sequence = writer->idempotence.sequence;
    writer->tick.tv_nsec = WINDOW_CLOSED;
    idempotence_advance(
        &writer->idempotence, 1); /* even on failure: log recovery may find the batch */

    int rc = sender_start(writer->topic->producer);
    if (rc == 0 && !waiter)
        rc = writer_track_send(writer);
    if (rc < 0)
        return rc;

    uint8_t *bytes = malloc(plain.size);
    struct record_context *context = has_report ? malloc(sizeof *context) : NULL;
    struct producer_batch *batch =
        bytes && (context || !has_report) ? producer_batch_new(writer, BATCH_WAITING) : NULL;
    if (!batch) {
        free(bytes);
        free(context);
        return err_no_memory();
    }

    if (context)
        *context = (struct record_context){message->opaque, writer->header.ts};
    batch->contexts = context;

    /* Encode the batch again, with the same sequence number, so that busd can detect a
     * duplicate. */
    batch_plain_write(bytes, &writer->header, sequence, &plain);
    batch_patch(bytes, 0, -1);
    producer_batch_set_bytes(batch, bytes, plain.size);
    batch->records = 1;
    batch->has_null_key = !message->key;
    batch->is_unchecked = !waiter && message_is_unchecked(message);
    batch->timestamp_ms = writer->header.ts;
    batch->waiter = waiter;

    idempotence_mark_in_doubt(batch);
    sender_wake(writer, 0);
    return WRITER_QUEUED;
}

/* Returns true if the kind of topic allows the record. The general path explains why not. */
static __attribute__((noinline)) bool
topic_accepts(struct partition_writer *writer, const struct bus_message *message)
{
    if (!message->key && (writer->window.flags & SHM_FLAG_COMPACTED))
        return false;
    return !writer->is_replicated || replicated_ack_check_append(writer, producer_coarse_ns()) == 0;
}

/*
 * An append touches four pages, and its locked instructions make it miss the cache and the TLB for
 * one after the other. Prefetching overlaps the misses. The addresses may be stale, which is
 * harmless.
 */
static __attribute__((noinline)) void
prefetch_pages(const struct partition_writer *writer)
{
    const struct shm_window *window = &writer->window;
    const struct shm_doorbell *doorbell = writer->attachment.mapping.doorbell;
    if (!writer->last_end || !doorbell)
        return;

    cpu_prefetch_write(&window->control->append_lock);
    for (int i = 0; i < PREFETCH_LINES; i++)
        cpu_prefetch_write(writer->last_end + i * CACHE_LINE_BYTES);
    cpu_prefetch_write(window->slot);
    __builtin_prefetch(&window->control->state);
    __builtin_prefetch(window->ended_generation);
    __builtin_prefetch(&doorbell->sleeping);
    __builtin_prefetch(window->segment);
    __builtin_prefetch(&window->control->active_seq); /* for open_window() */
    __builtin_prefetch(window->slot + 1);
}

/* Returns true if the caller or the callback waits for the flush of a record, if it gets one. */
static inline __attribute__((always_inline)) bool
awaits_flush(const struct bus_message *message, const struct send_waiter *waiter, bool has_report)
{
    return waiter || (has_report && !message->defers_flush);
}

/* Returns true if the writer has an open window at the time `now`, after opening one if needed. */
static inline __attribute__((always_inline)) bool
ensure_window(struct partition_writer *writer, const struct timespec *now)
{
    /* WINDOW_CLOSED equals no time, so this comparison also detects a closed window. */
    if (UNLIKELY(now->tv_nsec != writer->tick.tv_nsec || now->tv_sec != writer->tick.tv_sec))
        return begin_tick(writer, now);
    return true;
}

/* Returns the timestamp of a record, and makes the writer's batch header match it. */
static inline __attribute__((always_inline)) int64_t
prepare_header(struct partition_writer *writer, const struct bus_message *message)
{
    int64_t timestamp_ms = send_has_timestamp(message) ? message->timestamp_ms : writer->tick_ms;
    if (UNLIKELY(timestamp_ms != writer->header.ts))
        batch_template_init(&writer->header, timestamp_ms, writer->idempotence.producer_id,
            writer->idempotence.epoch);
    return timestamp_ms;
}

/* Updates the writer after it has appended a batch of one record and of `bytes`. */
static inline __attribute__((always_inline)) void
advance_writer(struct partition_writer *writer, const struct window_append *append, uint32_t bytes,
    bool is_awaited, bool has_report)
{
    const struct shm_window *window = &writer->window;

    /* With acks=all, bus_flush() must later flush this record. If the callback has had its report
     * by then, it must also learn of a failure of that flush. */
    if (!is_awaited && window->is_flushed) {
        writer->flush_end = shm_window_offset(window, append) + 1;
        if (has_report)
            writer->deferred_end = writer->flush_end;
    }

    writer->last_end = append->bytes + bytes;
    idempotence_advance(&writer->idempotence, 1);
    writer_count_batch(&writer->counters, true, 1, bytes);
    if (writer->topic_partitions > 1)
        writer_move_sticky(writer);
}

/* Returns where the result of a send must be stored, or NULL if it is not needed. */
static inline __attribute__((always_inline)) struct bus_delivery *
find_delivery(struct send_waiter *waiter, const struct extras *extras)
{
    if (waiter)
        return &waiter->delivery;
    return extras ? extras->delivery : NULL;
}

/* Claims the right to run the delivery callback on this thread. Returns true on success. */
static inline __attribute__((always_inline)) bool
claim_callback(struct partition_writer *writer, struct extras *extras)
{
    extras->has_claim = delivery_claim(&writer->topic->producer->delivery);
    return extras->has_claim;
}

/* Returns true if the open window may take this record. Otherwise the general path must send it. */
static inline __attribute__((always_inline)) bool
window_accepts(struct partition_writer *writer, const struct bus_message *message, bool is_awaited)
{
    const struct shm_window *window = &writer->window;

    /* If the caller or the callback waits for a flush of this record, the general path writes it
     * with pwrite() and arranges that flush. */
    if (is_awaited && UNLIKELY(window->is_flushed))
        return false;

    /* A record that needs no flush is safe at once, so nothing has to wait for it later. */
    if (window->is_flushed && UNLIKELY(writer_track_send(writer) < 0))
        return false;

    if (UNLIKELY(window->flags & (SHM_FLAG_COMPACTED | SHM_FLAG_REPLICATED)))
        return topic_accepts(writer, message);
    return true;
}

/* Works like send_short(), with the writer lock held or entered. */
static inline __attribute__((always_inline)) int
append_record(struct partition_writer *writer, const struct bus_message *message,
    const struct timespec *now, struct send_waiter *waiter, struct extras *extras)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct shm_partition *mapping = &writer->attachment.mapping;
    const struct shm_window *window = &writer->window;
    if (writer->topic_partitions > CACHED_PARTITIONS_MAX)
        prefetch_pages(writer);

    if (!ensure_window(writer, now))
        return NOT_SHORT;

    bool has_report = extras && extras->delivery;
    bool is_awaited = awaits_flush(message, waiter, has_report);
    if (!window_accepts(writer, message, is_awaited))
        return NOT_SHORT;

    /* This thread runs the callback right after the append. The claim ensures that no earlier
     * report is pending, and that the send is not itself inside the callback. */
    if (has_report && UNLIKELY(!claim_callback(writer, extras)))
        return NOT_SHORT;

    int64_t timestamp_ms = prepare_header(writer, message);

    /* Take the append lock, and encode the batch past the published end. */
    struct window_append append;
    if (UNLIKELY(!shm_window_enter(mapping, window, &append)))
        return NOT_SHORT;
    struct batch_plain plain = measure(message, extras);
    if (UNLIKELY(!shm_window_begin(window, plain.size, &append)))
        return NOT_SHORT;

    batch_plain_write(append.bytes, &writer->header, writer->idempotence.sequence, &plain);
    if (UNLIKELY(window->flags & SHM_FLAG_LOG_APPEND_TIME)) {
        timestamp_ms = clock_wall_ms();
        batch_stamp_log_append(append.bytes, plain.size, timestamp_ms);
    }

    /* A batch that did not reach the file can simply be sent by the general path. After any other
     * failure, log recovery may find it. */
    enum append_status status = shm_window_commit(mapping, window, plain.size, &append);
    if (UNLIKELY(status != APPEND_DONE))
        return status == APPEND_FENCED ? NOT_SHORT
                                       : queue_in_doubt(writer, message, waiter, extras);

    advance_writer(writer, &append, plain.size, is_awaited, has_report);

    struct bus_delivery *delivery = find_delivery(waiter, extras);
    if (delivery)
        *delivery = (struct bus_delivery){.partition = writer->partition,
            .offset = shm_window_offset(window, &append),
            .timestamp_ms = timestamp_ms};
    return 0;
}

/*
 * Appends a record as a batch of its own, if nothing else is due. `waiter` and `extras` may be
 * NULL. Returns 0 if the record is in the log and its result need not wait for a flush; the
 * delivery in `waiter` or `extras` is then filled in. Otherwise returns NOT_SHORT, WRITER_QUEUED or
 * a negative error.
 */
static inline __attribute__((always_inline)) int
send_short(struct bus_topic *topic, int32_t partition, const struct bus_message *message,
    struct send_waiter *waiter, struct extras *extras)
{
    struct partition_writer *writer = topic_writer(topic, partition);
    /* The general path creates the writer, copies large records, and reports invalid messages. */
    if (UNLIKELY(!writer || message->timestamp_ms < BUS_TIME_NOW ||
                 (message->key_size | message->value_size) > WINDOW_BATCH_BYTES_MAX))
        return NOT_SHORT;
    if (UNLIKELY((!message->key && message->key_size > 0) ||
                 (!message->value && message->value_size > 0)))
        return NOT_SHORT;

    struct timespec now;
    clock_gettime(CLOCK_REALTIME_COARSE, &now);

    /* An exclusive producer enters the writer lock through its bias. Any other locks the mutex. */
    struct bias_thread *entered = biased_mutex_enter(&writer->lock);
    if (UNLIKELY(!entered)) {
        /* With `no_wait`, the caller must not block while another thread has the writer. */
        if (!message->no_wait)
            biased_mutex_lock(&writer->lock); /* writer_lock() would close the window */
        else if (!biased_mutex_trylock(&writer->lock))
            return NOT_SHORT;
    }

    int rc = append_record(writer, message, &now, waiter, extras);
    if (UNLIKELY(!entered))
        biased_mutex_unlock(&writer->lock);
    else
        biased_mutex_leave(entered);
    return rc;
}

/* Returns true if the headers are valid, and few and small enough for the short path. */
static inline bool
convert_headers(const struct bus_message *message, struct builder_header to[HEADERS_ON_STACK])
{
    static_assert((int)HEADERS_ON_STACK <= BATCH_PLAIN_HEADERS_MAX, "the count fits in a byte");
    if (message->header_count > HEADERS_ON_STACK || !message->headers)
        return message->header_count == 0;
    for (size_t i = 0; i < message->header_count; i++)
        if (!producer_convert_header(&message->headers[i], WINDOW_BATCH_BYTES_MAX, &to[i]))
            return false;
    return true;
}

/* Works like send_short() for any record and producer, and runs the delivery callback. */
static __attribute__((noinline)) int
send_short_with_extras(struct bus_topic *topic, int32_t partition,
    const struct bus_message *message, struct send_waiter *waiter)
{
    struct builder_header headers[HEADERS_ON_STACK];
    struct bus_delivery delivery;
    if (!convert_headers(message, headers))
        return NOT_SHORT;

    struct extras extras = {.headers = headers,
        .header_count = (uint32_t)message->header_count,
        .delivery = topic->producer->delivered && !waiter ? &delivery : NULL};
    int rc = send_short(topic, partition, message, waiter, &extras);

    /* The claim must end even if the record was not appended here, and so gets no report yet. */
    if (extras.has_claim)
        delivery_finish(topic->producer, message->opaque, rc == 0 ? &delivery : NULL);
    return rc;
}

/* Works like send_short(), if the producer has a short path. */
static inline __attribute__((always_inline)) int
try_short_path(struct bus_topic *topic, int32_t partition, const struct bus_message *message,
    struct send_waiter *waiter)
{
    if (UNLIKELY(topic->producer->short_path != SHORT_PATH_PLAIN || message->header_count != 0))
        return topic->producer->short_path == SHORT_PATH_NONE
                   ? NOT_SHORT
                   : send_short_with_extras(topic, partition, message, waiter);
    return send_short(topic, partition, message, waiter, NULL);
}

/* Works like send_choose_partition(), but needs no call for a given or the sticky partition. */
static inline int
choose_partition(struct bus_topic *topic, const struct bus_message *message, bool is_async)
{
    const struct bus_producer *producer = topic->producer;
    static_assert(sizeof message->reserved == sizeof(uint64_t), "all words are checked");
    /* Both cases are errors, which send_choose_partition() reports. */
    if (UNLIKELY(fork_is_inherited(producer->fork_depth) || send_unknown_bits(message) != 0))
        return send_choose_partition(topic, message);

    /* Relaxed, both: they publish no other data. */
    if (message->has_partition) {
        if (message->partition >= 0 &&
            message->partition < atomic_load_explicit(&topic->partitions, memory_order_relaxed))
            return message->partition;
        if (is_async && message->no_wait && message->partition >= 0)
            return send_would_block(); /* only busd knows whether the topic has grown */
    } else if (message->partition == 0 && !message->key && !producer->partitioner) {
        /* The message leaves the choice open. Without `has_partition`, a number other than 0 may be
         * a mistake, so send_choose_partition() must check it. */
        return atomic_load_explicit(&topic->sticky, memory_order_relaxed);
    }
    return send_choose_partition(topic, message);
}

int
bus_send_async(struct bus_topic *topic, const struct bus_message *message)
{
    int partition = choose_partition(topic, message, true);
    if (UNLIKELY(partition < 0))
        return partition;

    int rc = try_short_path(topic, partition, message, NULL);
    if (UNLIKELY(rc == NOT_SHORT))
        return send_async_general(topic, partition, message);

    /* The append is in doubt, so the record may exist only in this process. */
    if (UNLIKELY(rc == WRITER_QUEUED)) {
        send_await_append(topic_writer(topic, partition));
        return 0;
    }
    return rc;
}

int
bus_send(struct bus_topic *topic, const struct bus_message *message, struct bus_delivery *delivery)
{
    int partition = choose_partition(topic, message, false);
    if (partition < 0)
        return partition;

    struct send_waiter waiter;
    waiter.done = false;
    int rc = try_short_path(topic, partition, message, &waiter);
    if (rc == NOT_SHORT)
        return send_general(topic, partition, message, delivery);

    struct bus_delivery result = {.partition = -1, .timestamp_ms = -1};
    if (rc == WRITER_QUEUED)
        rc = send_await(topic->producer, &waiter, &result);
    else if (rc == 0)
        result = waiter.delivery;

    if (rc < 0)
        result.offset = -1;
    result.error = rc;
    if (delivery)
        *delivery = result;
    return rc;
}
