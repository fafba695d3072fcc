/* SPDX-License-Identifier: Apache-2.0
 * The rules for idempotent producers in one partition: which batch is new, which is a repetition,
 * which must not be appended. Of each producer id the last five batches are known.
 *
 * Everything follows from the headers of the batches in the log, in their order: producers_note()
 * takes them in, also those that a direct producer appended without asking. Pure: no clock, no
 * file. Thread: one at a time.
 */
#ifndef PARTITION_PRODUCER_STATE_H
#define PARTITION_PRODUCER_STATE_H

#include "base/buf.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    PRODUCER_STATE_WINDOW = 5,  /* batches that are recognised: as many as may be in flight */
    PRODUCER_STATE_MAX = 16384, /* of a partition; the one silent for longest goes */
};

/** What a batch header says of its producer. */
struct batch_metadata {
    int64_t producer_id; /* ≥ 0 */
    int16_t epoch;
    int32_t first_sequence;
    int32_t last_delta; /* records - 1 */
    int64_t base_offset;
    int64_t append_time_ms; /* with LogAppendTime, else -1 */
};

struct producer;

struct producer_state {
    struct producer *table; /* hash table by id */
    size_t count;
    struct producer *oldest;        /* owned; a list in the order of their last batches */
    struct producer *last_inserted; /* the last that took a place in it; NULL: nobody knows */
};

/** No producers; allocates nothing. */
void producer_state_init(struct producer_state *state);

/** Releases all. */
void producer_state_fini(struct producer_state *state);

/** Outcomes of producers_check(). */
enum producer_state_result {
    PRODUCER_STATE_NEW = 0,       /* append it */
    PRODUCER_STATE_DUPLICATE = 1, /* it is in the log already: *known tells where */
};

/**
 * Judges a batch that somebody wants appended; base_offset does not count. Outcomes above, or
 * INVALID_PRODUCER_EPOCH, OUT_OF_ORDER_SEQUENCE_NUMBER. Of an unknown producer any sequence is
 * right: what it wrote before may be long gone.
 */
int producer_state_check(const struct producer_state *state, const struct batch_metadata *batch,
    struct batch_metadata *original);

/** A batch is in the log; the same one a second time changes nothing. `now_ms` is of the clock of
 * producers_expire(). 0 or NO_MEMORY. */
int producer_state_update(
    struct producer_state *state, const struct batch_metadata *batch, int64_t now_ms);

/** A producer as others see it. */
struct producer_info {
    int64_t producer_id;
    int64_t idle_ms;       /* since its last batch */
    int32_t last_sequence; /* of that batch */
    int16_t epoch;
};

/** Calls `each` for every producer, the one that is silent for longest first. */
void producer_state_each(const struct producer_state *state, int64_t now_ms,
    void (*each)(void *context, const struct producer_info *info), void *context);

/** Forgets producers that have written nothing for `silent_ms`; returns how many. */
size_t producer_state_expire(struct producer_state *state, int64_t now_ms, int64_t idle_ms);

/** The newest batch of all that are known; false when none is. Where a log does not have it any
 * more although its end is behind, the state is of another history: see producers_same(). */
bool producer_state_newest(const struct producer_state *state, struct batch_metadata *newest);

/** Forgets the batches from `offset` on: the log has lost them, and maybe others are there. */
void producer_state_truncate(struct producer_state *state, int64_t offset);

/** Whether two headers at one place are of the same batch. */
bool batch_metadata_equal(const struct batch_metadata *a, const struct batch_metadata *b);

/** Appends the state as bytes, ages counted from `now_ms`. 0 or NO_MEMORY. */
int producer_state_pack(const struct producer_state *state, int64_t now_ms, struct buf *out);

/** Reads it back into an empty state. 0, CORRUPT_MESSAGE or NO_MEMORY; then it is empty. */
int producer_state_unpack(
    struct producer_state *state, const uint8_t *bytes, size_t n, int64_t now_ms);

/** The sequence number `delta` behind another: behind 2^31 - 1 comes 0. */
int32_t sequence_add(int32_t sequence, int32_t delta);

#endif
