/* SPDX-License-Identifier: Apache-2.0 */
#include "partition/producer_state.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/list.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    FORM = 1,
    HEAD_BYTES = 1 + 4,             /* form, producers */
    PRODUCER_BYTES = 8 + 2 + 8 + 1, /* id, epoch, silence, batches */
    BATCH_BYTES = 4 + 4 + 8 + 8,    /* sequence, delta, offset, time */
};

struct seen {
    int32_t first_sequence, last_delta;
    int64_t base_offset, append_time_ms;
};

struct producer {
    UT_hash_handle hh;              /* in producers.table */
    struct producer *older, *newer; /* in the order of their last batches */
    int64_t id;
    int64_t wrote_ms; /* when it wrote last */
    int16_t epoch;
    int count;                            /* of `window`; 0: it is not in the order yet */
    struct seen window[PRODUCERS_WINDOW]; /* the oldest first */
};

void
producers_init(struct producers *producers)
{
    *producers = (struct producers){0};
}

void
producers_fini(struct producers *producers)
{
    HASH_CLEAR(hh, producers->table);
    while (producers->oldest) {
        struct producer *producer = producers->oldest;
        producers->oldest = producer->newer;
        free(producer);
    }
    producers_init(producers);
}

int32_t
producers_sequence(int32_t sequence, int32_t delta)
{
    return (int32_t)(((uint32_t)sequence + (uint32_t)delta) & INT32_MAX);
}

/* ---- the table ------------------------------------------------------------------------------ */

static struct producer *
find(const struct producers *p, int64_t id)
{
    struct producer *producer;
    HASH_FIND(hh, p->table, &id, sizeof id, producer);
    return producer;
}

static const struct seen *
last_of(const struct producer *producer)
{
    return &producer->window[producer->count - 1];
}

/** Returns the producer with the most recent batch, or NULL. */
static struct producer *
newest_of(const struct producers *p)
{
    return p->oldest ? p->oldest->older : NULL;
}

/** Returns the previous producer in the order, or NULL for the first. */
static struct producer *
older_than(const struct producers *p, const struct producer *producer)
{
    return producer == p->oldest ? NULL : producer->older;
}

/** Takes it out of the order. */
static void
leave(struct producers *p, struct producer *producer)
{
    if (p->entered == producer)
        p->entered = older_than(p, producer);
    DL_DELETE2(p->oldest, producer, older, newer);
}

static bool
is_behind(const struct producer *producer, const struct producer *other)
{
    return last_of(producer)->base_offset >= last_of(other)->base_offset;
}

/** Puts it in where its last batch belongs: at the end, unless the log is read once more. Then that
 * is shortly behind the one before. */
static void
enter(struct producers *p, struct producer *producer)
{
    struct producer *before = newest_of(p);
    if (before && !is_behind(producer, before) && p->entered && is_behind(producer, p->entered))
        for (before = p->entered; is_behind(producer, before->newer);)
            before = before->newer;
    while (before && !is_behind(producer, before))
        before = older_than(p, before);
    p->entered = producer;
    DL_APPEND_ELEM2(p->oldest, before, producer, older, newer);
}

static void
drop(struct producers *p, struct producer *producer)
{
    leave(p, producer);
    HASH_DEL(p->table, producer);
    p->count--;
    free(producer);
}

/** The producer, made if need be: then the one that was silent for longest may have to go. */
static struct producer *
get(struct producers *p, int64_t id, int16_t epoch)
{
    struct producer *producer = find(p, id);
    if (producer)
        return producer;
    if (p->count >= PRODUCERS_MAX)
        drop(p, p->oldest);
    producer = calloc(1, sizeof *producer);
    if (!producer) {
        err_no_memory();
        return NULL;
    }
    producer->id = id;
    producer->epoch = epoch;
    HASH_ADD(hh, p->table, id, sizeof id, producer);
    if (!hash_added(&producer->hh)) {
        free(producer);
        err_no_memory();
        return NULL;
    }
    p->count++;
    return producer;
}

/* ---- the rules ------------------------------------------------------------------------------ */

static const struct seen *
find_seen(const struct producer *producer, const struct producer_batch *batch)
{
    for (int i = 0; i < producer->count; i++) {
        const struct seen *seen = &producer->window[i];
        if (producer->epoch == batch->epoch && seen->first_sequence == batch->first_sequence &&
            seen->last_delta == batch->last_delta)
            return seen;
    }
    return NULL;
}

/** The sequence that the producer's next batch has. */
static int32_t
next_sequence(const struct producer *producer)
{
    const struct seen *last = last_of(producer);
    return producers_sequence(producers_sequence(last->first_sequence, last->last_delta), 1);
}

int
producers_check(const struct producers *producers, const struct producer_batch *batch,
    struct producer_batch *known)
{
    const struct producer *producer = find(producers, batch->producer_id);
    if (!producer)
        return PRODUCERS_NEW;
    const struct seen *seen = find_seen(producer, batch);
    if (seen) {
        *known = *batch;
        known->base_offset = seen->base_offset;
        known->append_time_ms = seen->append_time_ms;
        return PRODUCERS_DUPLICATE;
    }
    if (batch->epoch < producer->epoch)
        return err_set(BUS_ERR_INVALID_PRODUCER_EPOCH,
            "producer %" PRId64 " has epoch %d here, the batch has %d", batch->producer_id,
            producer->epoch, batch->epoch);
    int32_t wanted = batch->epoch > producer->epoch ? 0 : next_sequence(producer);
    if (batch->first_sequence != wanted)
        return err_set(BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
            "the batch of producer %" PRId64 " in epoch %d begins with sequence %" PRId32
            ", %" PRId32 " would follow",
            batch->producer_id, batch->epoch, batch->first_sequence, wanted);
    return PRODUCERS_NEW;
}

static void
push(struct producer *producer, const struct seen *seen)
{
    if (producer->count == PRODUCERS_WINDOW) {
        for (int i = 1; i < PRODUCERS_WINDOW; i++)
            producer->window[i - 1] = producer->window[i];
        producer->count--;
    }
    producer->window[producer->count++] = *seen;
}

int
producers_note(struct producers *producers, const struct producer_batch *batch, int64_t now_ms)
{
    struct producer *producer = get(producers, batch->producer_id, batch->epoch);
    if (!producer)
        return -BUS_ERR_NO_MEMORY;
    /* What is in the log of an older epoch has nothing to say any more; the log is read in its
     * order, so what lies before the newest was taken in already. */
    bool known = producer->count > 0;
    if (known &&
        (batch->epoch < producer->epoch || batch->base_offset <= last_of(producer)->base_offset))
        return 0;
    if (known)
        leave(producers, producer);
    if (batch->epoch > producer->epoch)
        producer->count = 0;
    producer->epoch = batch->epoch;
    producer->wrote_ms = now_ms;
    struct seen seen = {
        batch->first_sequence, batch->last_delta, batch->base_offset, batch->append_time_ms};
    push(producer, &seen);
    enter(producers, producer);
    return 0;
}

void
producers_each(const struct producers *producers, int64_t now_ms,
    void (*each)(void *context, const struct producers_row *row), void *context)
{
    for (const struct producer *at = producers->oldest; at; at = at->newer) {
        const struct seen *last = last_of(at);
        const struct producers_row row = {
            .producer_id = at->id,
            .silent_ms = now_ms - at->wrote_ms,
            .last_sequence = producers_sequence(last->first_sequence, last->last_delta),
            .epoch = at->epoch,
        };
        each(context, &row);
    }
}

size_t
producers_expire(struct producers *producers, int64_t now_ms, int64_t silent_ms)
{
    size_t before = producers->count;
    while (producers->oldest && now_ms - producers->oldest->wrote_ms >= silent_ms)
        drop(producers, producers->oldest);
    return before - producers->count;
}

/* ---- whose log it is ------------------------------------------------------------------------ */

bool
producers_newest(const struct producers *producers, struct producer_batch *newest)
{
    const struct producer *of = newest_of(producers);
    const struct seen *last = of ? last_of(of) : NULL;
    if (last)
        *newest = (struct producer_batch){of->id, of->epoch, last->first_sequence, last->last_delta,
            last->base_offset, last->append_time_ms};
    return last != NULL;
}

void
producers_cut(struct producers *producers, int64_t offset)
{
    struct producer *last;
    while ((last = newest_of(producers)) && last_of(last)->base_offset >= offset) {
        if (last->count == 1) {
            drop(producers, last);
            continue;
        }
        leave(producers, last);
        last->count--;
        enter(producers, last);
    }
}

bool
producers_same(const struct producer_batch *a, const struct producer_batch *b)
{
    return a->producer_id == b->producer_id && a->epoch == b->epoch &&
           a->first_sequence == b->first_sequence && a->last_delta == b->last_delta &&
           a->base_offset == b->base_offset;
}

/* ---- as bytes ------------------------------------------------------------------------------- */

static void
pack_one(const struct producer *producer, int64_t now_ms, struct buf *out)
{
    uint8_t *at = buf_extend(out, PRODUCER_BYTES + (size_t)producer->count * BATCH_BYTES);
    if (!at)
        return;
    bytes_put_i64(at, producer->id);
    bytes_put_i16(at + 8, producer->epoch);
    bytes_put_i64(at + 10, now_ms - producer->wrote_ms);
    at[18] = (uint8_t)producer->count;
    at += PRODUCER_BYTES;
    for (int i = 0; i < producer->count; i++, at += BATCH_BYTES) {
        bytes_put_i32(at, producer->window[i].first_sequence);
        bytes_put_i32(at + 4, producer->window[i].last_delta);
        bytes_put_i64(at + 8, producer->window[i].base_offset);
        bytes_put_i64(at + 16, producer->window[i].append_time_ms);
    }
}

int
producers_pack(const struct producers *producers, int64_t now_ms, struct buf *out)
{
    uint8_t *head = buf_extend(out, HEAD_BYTES);
    if (head) {
        head[0] = FORM;
        bytes_put_u32(head + 1, (uint32_t)producers->count);
    }
    for (const struct producer *at = producers->oldest; at; at = at->newer)
        pack_one(at, now_ms, out);
    return buf_failed(out) ? err_no_memory() : 0;
}

/** Reads `count` batches. False: damaged. */
static bool
unpack_window(const uint8_t *at, int count, struct seen *window)
{
    for (struct seen *seen = window; seen < window + count; seen++, at += BATCH_BYTES) {
        *seen = (struct seen){bytes_get_i32(at), bytes_get_i32(at + 4), bytes_get_i64(at + 8),
            bytes_get_i64(at + 16)};
        if (seen->first_sequence < 0 || seen->last_delta < 0)
            return false;
    }
    return true;
}

/** Reads one producer. False: damaged. */
static bool
unpack_one(struct producers *p, const uint8_t **at, const uint8_t *end, int64_t now_ms, int *rc)
{
    const uint8_t *head = *at;
    struct seen window[PRODUCERS_WINDOW];
    if (end - head < PRODUCER_BYTES)
        return false;
    int count = head[18];
    int64_t id = bytes_get_i64(head);
    int64_t silence_ms = bytes_get_i64(head + 10);
    *at += PRODUCER_BYTES;
    if (id < 0 || count < 1 || count > PRODUCERS_WINDOW || end - *at < count * BATCH_BYTES ||
        silence_ms < 0 || find(p, id) || p->count >= PRODUCERS_MAX ||
        !unpack_window(*at, count, window))
        return false;
    *at += count * BATCH_BYTES;
    struct producer *producer = get(p, id, bytes_get_i16(head + 8));
    if (!producer) {
        *rc = -BUS_ERR_NO_MEMORY;
        return true;
    }
    producer->wrote_ms = now_ms - silence_ms;
    producer->count = count;
    memcpy(producer->window, window, (size_t)count * sizeof *window);
    enter(p, producer);
    return true;
}

int
producers_unpack(struct producers *producers, const uint8_t *bytes, size_t n, int64_t now_ms)
{
    const uint8_t *at = bytes + HEAD_BYTES;
    const uint8_t *end = bytes + n;
    bool good = n >= HEAD_BYTES && bytes[0] == FORM;
    uint32_t count = good ? bytes_get_u32(bytes + 1) : 0;
    int rc = 0;
    for (uint32_t i = 0; i < count && good && rc == 0; i++)
        good = unpack_one(producers, &at, end, now_ms, &rc);
    if (good && rc == 0 && at == end)
        return 0;
    producers_fini(producers);
    return rc < 0 ? rc : err_set(BUS_ERR_CORRUPT_MESSAGE, "a state of producers is damaged");
}
