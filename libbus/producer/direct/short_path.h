/* SPDX-License-Identifier: Apache-2.0
 * The short path, which encodes a record that forms a batch of its own directly into the log. It is
 * an optimization for records for whose flush nothing waits. The steps of each record are in
 * this header, so that they are compiled into the public calls of send.c.
 *
 * Whatever can change only under the writer lock, or may be noticed a few milliseconds late, is
 * checked when the writer opens its *window*. That result holds for some milliseconds, or until
 * writer_lock() is called. A send tests all of it by comparing the coarse clock, which it needs
 * anyway, with `tick`.
 *
 * The path is written once, and compiled with and without `struct short_extras`, so that a record
 * with neither headers nor a delivery callback does not pay for them.
 *
 * The short path handles nothing unusual. It returns NOT_SHORT without having sent the record, and
 * the general path then waits, rolls or reports the error. The one exception is a batch that may
 * have reached the log. The design is in docs/design/shared-memory.md.
 */
#ifndef PRODUCER_DIRECT_SHORT_PATH_H
#define PRODUCER_DIRECT_SHORT_PATH_H

#include "base/clock.h"
#include "producer/accumulator.h"
#include "producer/delivery.h"
#include "producer/direct/pending_flush.h"
#include "producer/idempotence.h"
#include "producer/partition_writer.h"
#include "producer/writer_report.h"
#include "record/single.h"

#define UNLIKELY(condition) __builtin_expect(!!(condition), 0)

/* Status: nothing was sent, and the caller must take the general path. */
enum { NOT_SHORT = WRITER_QUEUED + 1 };

enum { CACHED_PARTITIONS_MAX = 16 }; /* the pages of a larger topic may have left the cache */

/* The state of a send that has headers or a delivery callback. */
struct short_extras {
    const struct builder_header *headers;
    uint32_t header_count;
    bool has_claim;                /* delivery_claim() has succeeded */
    struct bus_delivery *delivery; /* for the callback; NULL if the record gets no report */
};

/* ---- the rare steps, in short_path.c --------------------------------------------------------- */

/** Returns true if the writer can use the short path during the clock tick `now`. */
bool short_path_begin_tick(struct partition_writer *writer, const struct timespec *now);

/** Hands a batch that may be in the log to the sender. Returns WRITER_QUEUED or an error. */
__attribute__((cold)) int short_path_queue_in_doubt(struct partition_writer *writer,
    const struct bus_message *message, struct send_waiter *waiter,
    const struct short_extras *extras);

/** Returns true if the kind of topic allows the record. The general path explains why not. */
bool short_path_topic_accepts(struct partition_writer *writer, const struct bus_message *message);

/**
 * Prefetches what the next append will use. An append touches four pages, and its locked
 * instructions make it miss the cache and the TLB for one after the other. Prefetching overlaps the
 * misses. The addresses may be stale, which is harmless.
 */
void short_path_prefetch(const struct partition_writer *writer);

/** Works like send_short() for any record and producer, and runs the delivery callback. */
int short_path_send_with_extras(
    struct partition_writer *writer, const struct bus_message *message, struct send_waiter *waiter);

/* ---- the steps of each record ---------------------------------------------------------------- */

/* Returns the record of a message, with the size of its batch. */
static inline __attribute__((always_inline)) struct batch_plain
measure_record(const struct bus_message *message, const struct short_extras *extras)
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
        return short_path_begin_tick(writer, now);
    return true;
}

/* Returns the timestamp of a record, and makes the writer's batch header match it. */
static inline __attribute__((always_inline)) int64_t
prepare_header(struct partition_writer *writer, const struct bus_message *message)
{
    int64_t timestamp_ms = message_has_timestamp(message) ? message->timestamp_ms : writer->tick_ms;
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
    if (!is_awaited && window->is_flushed)
        pending_flush_add(
            &writer->pending_flush, shm_window_offset(window, append) + 1, has_report);

    writer->last_end = append->bytes + bytes;
    idempotence_advance(&writer->idempotence, 1);
    writer_count_batch(&writer->counters, true, 1, bytes);
    if (writer->topic_partitions > 1)
        writer_move_sticky(writer);
}

/* Returns where the result of a send must be stored, or NULL if it is not needed. */
static inline __attribute__((always_inline)) struct bus_delivery *
find_delivery(struct send_waiter *waiter, const struct short_extras *extras)
{
    if (waiter)
        return &waiter->delivery;
    return extras ? extras->delivery : NULL;
}

/* Claims the right to run the delivery callback on this thread. Returns true on success. */
static inline __attribute__((always_inline)) bool
claim_callback(struct partition_writer *writer, struct short_extras *extras)
{
    extras->has_claim = delivery_claim(&writer->topic->producer->delivery);
    return extras->has_claim;
}

/* Returns true if the open window may take this record. Otherwise the general path must send it. */
static inline __attribute__((always_inline)) bool
window_accepts(struct partition_writer *writer, const struct bus_message *message, bool is_awaited)
{
    const struct shm_window *window = &writer->window;

    /* short_path_applies() has checked this without the lock, and the topic may have changed. */
    if (is_awaited && UNLIKELY(window->is_flushed))
        return false;

    /* A record that needs no flush is safe at once, so nothing has to wait for it later. */
    if (window->is_flushed && UNLIKELY(writer_track_send(writer) < 0))
        return false;

    if (UNLIKELY(window->flags & (SHM_FLAG_COMPACTED | SHM_FLAG_REPLICATED)))
        return short_path_topic_accepts(writer, message);
    return true;
}

/* Works like send_short(), with the writer lock held or entered. */
static inline __attribute__((always_inline)) int
append_record(struct partition_writer *writer, const struct bus_message *message,
    const struct timespec *now, struct send_waiter *waiter, struct short_extras *extras)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct shm_partition *mapping = &writer->attachment.mapping;
    const struct shm_window *window = &writer->window;
    if (writer->topic_partitions > CACHED_PARTITIONS_MAX)
        short_path_prefetch(writer);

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
    struct batch_plain plain = measure_record(message, extras);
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
                                       : short_path_queue_in_doubt(writer, message, waiter, extras);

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
send_short(struct partition_writer *writer, const struct bus_message *message,
    struct send_waiter *waiter, struct short_extras *extras)
{
    /* The general path copies large records, and reports invalid messages. */
    if (UNLIKELY(message->timestamp_ms < BUS_TIME_NOW ||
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

/* ---- for send.c ------------------------------------------------------------------------------ */

/**
 * Returns true if the short path is meant for such a record. `writer` may be NULL. A record whose
 * flush is awaited takes the general path, which writes it with pwrite() and arranges that flush.
 * Needs no lock.
 */
static inline __attribute__((always_inline)) bool
short_path_applies(
    const struct partition_writer *writer, const struct bus_message *message, bool has_waiter)
{
    if (UNLIKELY(!writer))
        return false;

    /* Relaxed: pairs with update_short_records(). With an outdated value, the record is turned away
     * under the lock, or takes the general path needlessly. That path then updates the value. */
    int records = atomic_load_explicit(&writer->short_records, memory_order_relaxed);
    if (records == SHORT_RECORDS_ALL)
        return true;

    bool awaits_report = writer->topic->producer->delivered && !message->defers_flush;
    return records == SHORT_RECORDS_UNAWAITED && !has_waiter && !awaits_report;
}

/** Works like send_short() for any record, after short_path_applies() has returned true. */
static inline __attribute__((always_inline)) int
short_path_send(const struct bus_producer *producer, struct partition_writer *writer,
    const struct bus_message *message, struct send_waiter *waiter)
{
    if (UNLIKELY(producer->delivered || message->header_count != 0))
        return short_path_send_with_extras(writer, message, waiter);
    return send_short(writer, message, waiter, NULL);
}

#endif
