/* SPDX-License-Identifier: Apache-2.0
 * The order in which callers get space; see turn.h.
 */
#include "producer/broker/turn.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/lock_check.h"
#include "producer/partition_writer.h"
#include "protocol/retain.h"

#include <stdlib.h>

enum { TURN_BYTES = 512 * 1024 }; /* half of a default segment */

/* A smaller batch usually fits into the rest of the active segment, which is of no use to a large
 * one that waits. If it yielded, a call for the status would wait for the end of a long job. */
enum { YIELD_BYTES_MIN = 64 * 1024 };

/**
 * The state of one partition. All atomic accesses are sequentially consistent: turn_await()
 * stores `since_ms` and then loads `limit_ms`, and turn_update() does the reverse. So at least one
 * of them sees the store of the other.
 */
struct turn {
    _Atomic int64_t since_ms; /* when the writer's wait began; 0: it does not wait */
    _Atomic int64_t limit_ms; /* a wait that began after this must yield; 0: none must */
    _Atomic int64_t end_ms;   /* when `limit_ms` ceases to apply, unless it is renewed */
    _Atomic bool is_due;      /* the batches need no further backoff */
    size_t bytes;             /* appended since the wait began; under the writer lock */
};

static int64_t
load(const _Atomic int64_t *time_ms)
{
    return atomic_load_explicit(time_ms, memory_order_seq_cst);
}

static void
store(_Atomic int64_t *time_ms, int64_t value)
{
    atomic_store_explicit(time_ms, value, memory_order_seq_cst);
}

int
turn_enable(struct bus_topic *topic, int32_t count)
{
    topic->turns = calloc((size_t)count, sizeof *topic->turns);
    topic->turn_count = topic->turns ? count : 0;
    return topic->turns ? 0 : err_no_memory();
}

static struct turn *
find_turn(const struct bus_topic *topic, int32_t partition)
{
    return partition < topic->turn_count ? &topic->turns[partition] : nullptr;
}

static bool
is_past_limit(int64_t since_ms, int64_t limit_ms)
{
    return limit_ms != 0 && (since_ms == 0 || since_ms > limit_ms);
}

bool
turn_must_yield(const struct partition_writer *writer, size_t bytes)
{
    if (bytes < YIELD_BYTES_MIN)
        return false;

    const struct turn *turn = find_turn(writer->topic, writer->partition);
    return turn && is_past_limit(load(&turn->since_ms), load(&turn->limit_ms)) &&
           clock_mono_ms() < load(&turn->end_ms);
}

void
turn_begin_wait(struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct turn *turn = find_turn(writer->topic, writer->partition);
    if (turn && load(&turn->since_ms) == 0) {
        store(&turn->since_ms, clock_mono_ms());
        turn->bytes = 0;
    }
}

void
turn_count_append(struct partition_writer *writer, size_t bytes)
{
    struct turn *turn = find_turn(writer->topic, writer->partition);
    if (!turn)
        return;

    turn->bytes += bytes;
    if (turn->bytes >= TURN_BYTES || writer->unsent == writer->in_flight)
        turn_end_wait(writer);
}

void
turn_end_wait(struct partition_writer *writer)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct turn *turn = find_turn(writer->topic, writer->partition);
    if (turn && load(&turn->since_ms) != 0)
        store(&turn->since_ms, 0);
}

int64_t
turn_await(struct partition_writer *writer, size_t bytes)
{
    struct turn *turn = find_turn(writer->topic, writer->partition);
    if (turn && atomic_exchange_explicit(&turn->is_due, false, memory_order_seq_cst))
        for (struct producer_batch *batch = writer->queue; batch; batch = batch->next)
            batch->retry_ns = 0;
    if (!turn_must_yield(writer, bytes))
        return 0;

    /* turn_update() wakes only a writer that waits, and may have run just now. So check again. */
    turn_begin_wait(writer);
    return turn_must_yield(writer, bytes) ? load(&turn->end_ms) * NS_PER_MS : 0;
}

int64_t
turn_get_wait_ms(const struct bus_topic *topic, int32_t partition)
{
    const struct turn *turn = find_turn(topic, partition);
    int64_t since_ms = turn ? load(&turn->since_ms) : 0;
    int64_t wait_ms = since_ms != 0 ? clock_mono_ms() - since_ms : 0;
    return wait_ms > TURN_SLACK_MS ? wait_ms : 0;
}

void
turn_update(struct bus_topic *topic, int32_t partition, int64_t other_ms, bool has_freed)
{
    struct turn *turn = find_turn(topic, partition);
    MUST(turn);

    int64_t now_ms = clock_mono_ms();
    int64_t limit_ms = other_ms > 0 ? now_ms - other_ms + TURN_SLACK_MS : 0;
    store(&turn->end_ms, now_ms + RETAIN_LEASE_MS);
    int64_t old_limit_ms =
        atomic_exchange_explicit(&turn->limit_ms, limit_ms, memory_order_seq_cst);
    int64_t since_ms = load(&turn->since_ms);
    if (since_ms == 0 || is_past_limit(since_ms, limit_ms))
        return;

    /* The other callers yield to a long wait, so free space would be unused during its backoff. */
    bool holds_up_others = has_freed && now_ms - since_ms > TURN_SLACK_MS;
    if (holds_up_others || is_past_limit(since_ms, old_limit_ms)) {
        atomic_store_explicit(&turn->is_due, true, memory_order_seq_cst);
        sender_wake(topic_writer(topic, partition), 0);
    }
}
