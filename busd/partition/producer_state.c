/* SPDX-License-Identifier: Apache-2.0
 * Idempotent producer state: duplicate detection, expiry and serialization.
 *
 * Invariants: each producer has between one and PRODUCER_STATE_WINDOW batches, all of its current
 * epoch. The list is ordered by the offset of each producer's last batch, so expiry works from its
 * start and truncation from its end. See docs/design/storage.md.
 */
#include "partition/producer_state.h"

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/list.h"
#include "protocol/stored.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    FORMAT_VERSION = 1,
    HEADER_BYTES = 1 + 4,           /* format version, producer count */
    PRODUCER_BYTES = 8 + 2 + 8 + 1, /* id, epoch, idle time, batch count */
    BATCH_BYTES = 4 + 4 + 8 + 8,    /* sequence, delta, offset, time */
};

struct recent_batch {
    int32_t first_sequence, last_delta;
    int64_t base_offset, append_time_ms;
};

struct producer {
    UT_hash_handle hh;              /* in producers.table */
    struct producer *older, *newer; /* list ordered by last batch */
    int64_t id;
    int64_t last_write_ms; /* time of its last batch */
    int16_t epoch;
    int count; /* entries in `window`; 0: not in the list yet */
    struct recent_batch window[PRODUCER_STATE_WINDOW]; /* oldest first */
};

_Static_assert(sizeof(struct producer) + 32 <= PRODUCER_STATE_BYTES, "with malloc() and a bucket");

void
producer_state_init(struct producer_state *state)
{
    *state = (struct producer_state){0};
}

void
producer_state_fini(struct producer_state *state)
{
    HASH_CLEAR(hh, state->table);
    while (state->oldest) {
        struct producer *producer = state->oldest;
        state->oldest = producer->newer;
        free(producer);
    }
    producer_state_init(state);
}

int32_t
sequence_add(int32_t sequence, int32_t delta)
{
    return (int32_t)(((uint32_t)sequence + (uint32_t)delta) & INT32_MAX);
}

/* ---- hash table and list --------------------------------------------------------------------- */

/** Returns the producer with the most recent batch, or NULL. */
static struct producer *
newest_of(const struct producer_state *p)
{
    return p->oldest ? p->oldest->older : NULL;
}

static struct producer *
find_producer(const struct producer_state *p, int64_t id)
{
    /* A local producer writes a batch for each record, and the hash would cost more than the rest
     * of the work on that batch. Most batches have the same producer as the one before. */
    struct producer *producer = newest_of(p);
    if (producer && producer->id == id)
        return producer;

    HASH_FIND(hh, p->table, &id, sizeof id, producer);
    return producer;
}

static const struct recent_batch *
last_batch(const struct producer *producer)
{
    return &producer->window[producer->count - 1];
}

/** Returns the previous producer in the order, or NULL for the first. */
static struct producer *
older_than(const struct producer_state *p, const struct producer *producer)
{
    return producer == p->oldest ? NULL : producer->older;
}

/** Unlinks a producer from the ordered list. */
static void
list_remove(struct producer_state *p, struct producer *producer)
{
    if (p->last_inserted == producer)
        p->last_inserted = older_than(p, producer);
    DL_DELETE2(p->oldest, producer, older, newer);
}

static bool
wrote_after(const struct producer *producer, const struct producer *other)
{
    return last_batch(producer)->base_offset >= last_batch(other)->base_offset;
}

/**
 * Inserts a producer by the offset of its last batch. That is normally the end of the list, but
 * while the log is being reread it is shortly after the previous insertion.
 */
static void
list_insert(struct producer_state *p, struct producer *producer)
{
    struct producer *before = newest_of(p);

    /* If the place is between the previous insertion and the end, search forward from that
     * insertion. Otherwise search backward from the end. */
    if (before && !wrote_after(producer, before) && p->last_inserted &&
        wrote_after(producer, p->last_inserted))
        for (before = p->last_inserted; wrote_after(producer, before->newer);)
            before = before->newer;
    while (before && !wrote_after(producer, before))
        before = older_than(p, before);

    p->last_inserted = producer;
    DL_APPEND_ELEM2(p->oldest, before, producer, older, newer);
}

static void
remove_producer(struct producer_state *p, struct producer *producer)
{
    list_remove(p, producer);
    HASH_DEL(p->table, producer);
    p->count--;
    free(producer);
}

/** Finds or creates a producer, evicting the longest idle one at the limit. */
static struct producer *
get_producer(struct producer_state *p, int64_t id, int16_t epoch)
{
    struct producer *producer = find_producer(p, id);
    if (producer)
        return producer;

    if (p->count >= PRODUCER_STATE_MAX)
        remove_producer(p, p->oldest);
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

/* ---- sequence checks ------------------------------------------------------------------------- */

static const struct recent_batch *
find_duplicate(const struct producer *producer, const struct batch_metadata *batch)
{
    /* Newest first: a producer may have used the numbers twice; see api/data/duplicate.h. */
    for (int i = producer->count - 1; i >= 0; i--) {
        const struct recent_batch *recent = &producer->window[i];
        if (producer->epoch == batch->epoch && recent->first_sequence == batch->first_sequence &&
            recent->last_delta == batch->last_delta)
            return recent;
    }
    return NULL;
}

/** Returns the sequence number that follows a batch. */
static int32_t
sequence_after(const struct recent_batch *recent)
{
    return sequence_add(sequence_add(recent->first_sequence, recent->last_delta), 1);
}

/**
 * Returns true if `sequence` follows a batch after which the producer went back to earlier numbers.
 *
 * Suppose that the log has the batches 0, 1 and 2, and then another batch 0. The producer may now
 * retry 1 and 2, which are acknowledged without being appended. Its batch 3 must then be accepted,
 * although it does not follow the last batch in the log.
 */
static bool
resumes_numbering(const struct producer *producer, int32_t sequence)
{
    for (int i = 0; i + 1 < producer->count; i++) {
        /* The numbers wrap around, so a step back is one of less than half their range. */
        int32_t step_back = sequence_add(sequence, -producer->window[i + 1].first_sequence);
        if (sequence == sequence_after(&producer->window[i]) && step_back > 0 &&
            step_back < INT32_MAX / 2)
            return true;
    }
    return false;
}

int
producer_state_check(const struct producer_state *state, const struct batch_metadata *batch,
    struct batch_metadata *original)
{
    const struct producer *producer = find_producer(state, batch->producer_id);
    const struct producer unknown = {.epoch = -1};

    /* The earlier batches of an unknown producer may have been deleted, so any sequence number is
     * accepted, unless the caller knows that the epoch begins with this batch. */
    if (!producer && !batch->starts_epoch)
        return PRODUCER_STATE_NEW;
    if (!producer)
        producer = &unknown;

    const struct recent_batch *recent = find_duplicate(producer, batch);
    if (recent) {
        *original = *batch;
        original->base_offset = recent->base_offset;
        original->append_time_ms = recent->append_time_ms;
        return PRODUCER_STATE_DUPLICATE;
    }

    if (batch->epoch < producer->epoch)
        return err_set(BUS_ERR_INVALID_PRODUCER_EPOCH,
            "producer %" PRId64 " is at epoch %d, but the batch has the older epoch %d",
            batch->producer_id, producer->epoch, batch->epoch);

    /* Each epoch starts with sequence number 0. */
    bool is_new_epoch = producer == &unknown || batch->epoch > producer->epoch;
    int32_t expected = is_new_epoch ? 0 : sequence_after(last_batch(producer));
    if (!is_new_epoch && resumes_numbering(producer, batch->first_sequence))
        return PRODUCER_STATE_NEW;
    if (batch->first_sequence != expected)
        return err_set(BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
            "out-of-order sequence number from producer %" PRId64 " in epoch %d: got %" PRId32
            ", expected %" PRId32,
            batch->producer_id, batch->epoch, batch->first_sequence, expected);
    return PRODUCER_STATE_NEW;
}

static void
push_batch(struct producer *producer, const struct recent_batch *recent)
{
    if (producer->count == PRODUCER_STATE_WINDOW) {
        for (int i = 1; i < PRODUCER_STATE_WINDOW; i++)
            producer->window[i - 1] = producer->window[i];
        producer->count--;
    }
    producer->window[producer->count++] = *recent;
}

int
producer_state_update(
    struct producer_state *state, const struct batch_metadata *batch, int64_t now_ms)
{
    struct producer *producer = get_producer(state, batch->producer_id, batch->epoch);
    if (!producer)
        return -BUS_ERR_NO_MEMORY;

    /* Ignore batches of an older epoch. The log is read in order, so a batch at or before the
     * newest one has already been applied. */
    bool exists = producer->count > 0;
    if (exists &&
        (batch->epoch < producer->epoch || batch->base_offset <= last_batch(producer)->base_offset))
        return 0;

    if (exists)
        list_remove(state, producer);
    if (batch->epoch > producer->epoch)
        producer->count = 0;

    producer->epoch = batch->epoch;
    producer->last_write_ms = now_ms;
    struct recent_batch recent = {
        batch->first_sequence, batch->last_delta, batch->base_offset, batch->append_time_ms};
    push_batch(producer, &recent);
    list_insert(state, producer);
    return 0;
}

bool
producer_state_has(const struct producer_state *state, int64_t producer_id)
{
    return find_producer(state, producer_id) != NULL;
}

bool
producer_state_remove(struct producer_state *state, int64_t producer_id)
{
    struct producer *producer = find_producer(state, producer_id);
    if (!producer)
        return false;
    remove_producer(state, producer);
    return true;
}

size_t
producer_state_min_bytes(const struct producer_state *state)
{
    return HEADER_BYTES + state->count * (PRODUCER_BYTES + BATCH_BYTES);
}

void
producer_state_each(const struct producer_state *state, int64_t now_ms,
    void (*each)(void *context, const struct producer_info *info), void *context)
{
    for (const struct producer *at = state->oldest; at; at = at->newer) {
        const struct recent_batch *last = last_batch(at);
        const struct producer_info info = {
            .producer_id = at->id,
            .idle_ms = now_ms - at->last_write_ms,
            .last_sequence = sequence_add(last->first_sequence, last->last_delta),
            .epoch = at->epoch,
        };
        each(context, &info);
    }
}

size_t
producer_state_expire(struct producer_state *state, int64_t now_ms, int64_t idle_ms)
{
    size_t before = state->count;
    while (state->oldest && now_ms - state->oldest->last_write_ms >= idle_ms)
        remove_producer(state, state->oldest);
    return before - state->count;
}

void
producer_state_trim(struct producer_state *state, size_t max_count)
{
    while (state->count > max_count)
        remove_producer(state, state->oldest);
}

/* ---- log divergence -------------------------------------------------------------------------- */

bool
producer_state_newest(const struct producer_state *state, struct batch_metadata *newest)
{
    const struct producer *producer = newest_of(state);
    const struct recent_batch *last = producer ? last_batch(producer) : NULL;
    if (last)
        *newest = (struct batch_metadata){producer->id, producer->epoch, last->first_sequence,
            last->last_delta, last->base_offset, last->append_time_ms, false};
    return last != NULL;
}

void
producer_state_truncate(struct producer_state *state, int64_t offset)
{
    /* Remove the newest batch of all, one at a time. Its producer moves back in the list. */
    struct producer *last;
    while ((last = newest_of(state)) && last_batch(last)->base_offset >= offset) {
        if (last->count == 1) {
            remove_producer(state, last);
            continue;
        }
        list_remove(state, last);
        last->count--;
        list_insert(state, last);
    }
}

bool
batch_metadata_equal(const struct batch_metadata *a, const struct batch_metadata *b)
{
    return a->producer_id == b->producer_id && a->epoch == b->epoch &&
           a->first_sequence == b->first_sequence && a->last_delta == b->last_delta &&
           a->base_offset == b->base_offset;
}

/* ---- serialization --------------------------------------------------------------------------- */

static void
pack_producer(const struct producer *producer, int64_t now_ms, struct buf *out)
{
    uint8_t *at = buf_extend(out, PRODUCER_BYTES + (size_t)producer->count * BATCH_BYTES);
    if (!at)
        return;

    bytes_put_i64(at, producer->id);
    bytes_put_i16(at + 8, producer->epoch);
    bytes_put_i64(at + 10, now_ms - producer->last_write_ms);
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
producer_state_pack(const struct producer_state *state, int64_t now_ms, struct buf *out)
{
    uint8_t *head = buf_extend(out, HEADER_BYTES);
    if (head) {
        head[0] = FORMAT_VERSION;
        bytes_put_u32(head + 1, (uint32_t)state->count);
    }
    for (const struct producer *at = state->oldest; at; at = at->newer)
        pack_producer(at, now_ms, out);
    return buf_failed(out) ? err_no_memory() : 0;
}

/** Reads `count` batches. Returns false if they are corrupt. */
static bool
unpack_window(const uint8_t *at, int count, struct recent_batch *window)
{
    for (struct recent_batch *recent = window; recent < window + count;
         recent++, at += BATCH_BYTES) {
        *recent = (struct recent_batch){bytes_get_i32(at), bytes_get_i32(at + 4),
            bytes_get_i64(at + 8), bytes_get_i64(at + 16)};
        if (recent->first_sequence < 0 || recent->last_delta < 0)
            return false;
    }
    return true;
}

/** Reads one producer. Returns false if it is corrupt. A lack of memory is reported in *rc. */
static bool
unpack_producer(
    struct producer_state *p, const uint8_t **at, const uint8_t *end, int64_t now_ms, int *rc)
{
    const uint8_t *head = *at;
    struct recent_batch window[PRODUCER_STATE_WINDOW];
    if (end - head < PRODUCER_BYTES)
        return false;

    int count = head[18];
    int64_t id = bytes_get_i64(head);
    int64_t idle_ms = bytes_get_i64(head + 10);
    *at += PRODUCER_BYTES;

    /* A valid snapshot lists each producer once, and no more producers than a state can hold. */
    if (id < 0 || idle_ms < 0 || find_producer(p, id) || p->count >= PRODUCER_STATE_MAX)
        return false;

    /* A producer is known only through its batches, so it has at least one. */
    if (count < 1 || count > PRODUCER_STATE_WINDOW || end - *at < count * BATCH_BYTES)
        return false;
    if (!unpack_window(*at, count, window))
        return false;
    *at += count * BATCH_BYTES;

    struct producer *producer = get_producer(p, id, bytes_get_i16(head + 8));
    if (!producer) {
        *rc = -BUS_ERR_NO_MEMORY;
        return true;
    }

    producer->last_write_ms = now_ms - idle_ms;
    producer->count = count;
    memcpy(producer->window, window, (size_t)count * sizeof *window);
    list_insert(p, producer);
    return true;
}

int
producer_state_unpack(struct producer_state *state, const uint8_t *bytes, size_t n, int64_t now_ms)
{
    if (n > 0 && bytes[0] > FORMAT_VERSION)
        return stored_fail_too_new("the snapshot of the producers", bytes[0], FORMAT_VERSION);

    const uint8_t *at = bytes + HEADER_BYTES;
    const uint8_t *end = bytes + n;
    bool valid = n >= HEADER_BYTES && bytes[0] == FORMAT_VERSION;
    uint32_t count = valid ? bytes_get_u32(bytes + 1) : 0;
    int rc = 0;

    for (uint32_t i = 0; i < count && valid && rc == 0; i++)
        valid = unpack_producer(state, &at, end, now_ms, &rc);

    if (valid && rc == 0 && at == end)
        return 0;
    producer_state_fini(state);
    return rc < 0 ? rc : err_set(BUS_ERR_CORRUPT_MESSAGE, "producer state snapshot is corrupt");
}
