/* SPDX-License-Identifier: Apache-2.0
 * The state of the idempotent producers of one partition. It decides whether a batch is new, a
 * duplicate or invalid, by remembering the last five batches of each producer id.
 *
 * The state is derived entirely from the batch headers in the log, which producer_state_update()
 * applies in order, including those of direct producers. This module is pure: it uses no clock and
 * no files. Thread: one at a time.
 */
#ifndef PARTITION_PRODUCER_STATE_H
#define PARTITION_PRODUCER_STATE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    PRODUCER_STATE_WINDOW = 5,  /* batches remembered; as many as may be in flight */
    PRODUCER_STATE_MAX = 16384, /* per partition; the longest idle one is evicted */
    PRODUCER_STATE_BYTES = 256, /* the memory of one producer */
    PRODUCER_ID_BITS = 49,      /* the random bits of an id; those above identify its user */
};

/** The producer fields of a batch header. */
struct batch_metadata {
    int64_t producer_id; /* ≥ 0 */
    int16_t epoch;
    int32_t first_sequence;
    int32_t last_delta; /* records - 1 */
    int64_t base_offset;
    int64_t append_time_ms; /* with LogAppendTime, else -1 */
    bool starts_epoch;      /* for a check: even an unknown producer must have sequence number 0 */
};

struct buf;
struct producer;

struct producer_state {
    struct producer *table; /* hash table by id */
    size_t count;
    struct producer *oldest;        /* owned; list ordered by last batch */
    struct producer *last_inserted; /* insertion hint for that list; may be NULL */
};

/** Initializes an empty state without allocating. */
void producer_state_init(struct producer_state *state);

/** Frees all producers, leaving the state empty. */
void producer_state_fini(struct producer_state *state);

/** Results of producer_state_check(). */
enum producer_state_result {
    PRODUCER_STATE_NEW = 0,       /* append the batch */
    PRODUCER_STATE_DUPLICATE = 1, /* already in the log; *original says where */
};

/**
 * Checks a batch before it is appended, ignoring its base_offset. Returns one of the results above,
 * INVALID_PRODUCER_EPOCH or OUT_OF_ORDER_SEQUENCE_NUMBER. Accepts any sequence number from an
 * unknown producer, whose earlier batches may have been deleted long ago.
 */
int producer_state_check(const struct producer_state *state, const struct batch_metadata *batch,
    struct batch_metadata *original);

/**
 * Applies a batch that is in the log; applying it twice has no effect. `now_ms` uses the same clock
 * as producer_state_expire(). Returns 0 or NO_MEMORY.
 */
int producer_state_update(
    struct producer_state *state, const struct batch_metadata *batch, int64_t now_ms);

/** Returns true if the state knows a producer. */
bool producer_state_has(const struct producer_state *state, int64_t producer_id);

/** Removes a producer. Returns false if the state does not know it. */
bool producer_state_remove(struct producer_state *state, int64_t producer_id);

/** Returns the minimum size of the packed state; the maximum is about three times that. */
size_t producer_state_min_bytes(const struct producer_state *state);

/** The public view of a producer. */
struct producer_info {
    int64_t producer_id;
    int64_t idle_ms;       /* time since its last batch */
    int32_t last_sequence; /* of that batch */
    int16_t epoch;
};

/** Calls `each` for every producer, starting with the one that has been idle longest. */
void producer_state_each(const struct producer_state *state, int64_t now_ms,
    void (*each)(void *context, const struct producer_info *info), void *context);

/** Removes the producers that have been idle for `idle_ms`. Returns their number. */
size_t producer_state_expire(struct producer_state *state, int64_t now_ms, int64_t idle_ms);

/** Removes the producers that have been idle longest, until at most `max_count` remain. */
void producer_state_trim(struct producer_state *state, size_t max_count);

/**
 * Stores the newest known batch in *newest; returns false if there is none. If the log extends past
 * that batch but does not contain it, the state has diverged from the log; see
 * batch_metadata_equal().
 */
bool producer_state_newest(const struct producer_state *state, struct batch_metadata *newest);

/** Forgets all batches at or after `offset`, which the log has lost and may have replaced. */
void producer_state_truncate(struct producer_state *state, int64_t offset);

/** Returns true if both describe the same batch at the same offset. */
bool batch_metadata_equal(const struct batch_metadata *a, const struct batch_metadata *b);

/** Serializes the state to `out`, with idle times relative to `now_ms`. Returns 0 or NO_MEMORY. */
int producer_state_pack(const struct producer_state *state, int64_t now_ms, struct buf *out);

/**
 * Deserializes into an empty state. Returns 0, CORRUPT_MESSAGE or NO_MEMORY; on failure the state
 * stays empty.
 */
int producer_state_unpack(
    struct producer_state *state, const uint8_t *bytes, size_t n, int64_t now_ms);

/** Returns `sequence` + `delta`, wrapping from 2^31 - 1 to 0. */
int32_t sequence_add(int32_t sequence, int32_t delta);

#endif
