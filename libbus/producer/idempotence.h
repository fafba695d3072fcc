/* SPDX-License-Identifier: Apache-2.0
 * The producer id and the sequence numbers, by which busd recognizes a batch that is sent again.
 */
#ifndef PRODUCER_IDEMPOTENCE_H
#define PRODUCER_IDEMPOTENCE_H

#include <stdbool.h>
#include <stdint.h>

struct batch_builder;
struct bus_producer;
struct partition_writer;
struct producer_batch;

enum idempotence_state {
    IDEMPOTENCE_NEEDS_ID, /* fetched when the first writer opens */
    IDEMPOTENCE_HAS_ID,
    IDEMPOTENCE_OFF, /* disabled or unsupported: no sequence numbers */
};

/** Protected by producer->lock, but the atomic fields may be used without it. */
struct producer_idempotence {
    _Atomic int state;               /* enum idempotence_state */
    int64_t producer_id;             /* for writers that have none yet; -1 until known */
    int16_t first_epoch;             /* for those writers; see idempotence_retire() */
    _Atomic bool has_failed_request; /* it may still reach busd; see idempotence_release_id() */
};

/** Protected by the writer lock. */
struct writer_idempotence {
    int64_t producer_id;   /* for this partition; -1: not idempotent */
    int32_t sequence;      /* of the next batch */
    int16_t epoch;         /* producer epoch */
    bool needs_resequence; /* resequence waiting batches once none is in flight */
    bool id_accepted;      /* busd accepted a batch with this id, so it detects sequence gaps */
    bool id_refused;       /* busd takes it for another user's, so the next epoch needs a new id */
};

/** Enables or disables idempotence according to the settings. Returns 0 or INVALID_CONFIG. */
int idempotence_init(struct bus_producer *producer);

/**
 * Gives the writer a producer id if it needs one. Returns 0, or fails as conn_call() does with
 * `flags`. Writer lock held.
 */
int idempotence_acquire_id(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/**
 * Gives the writer the id and the epoch of the open transaction, and restarts its sequence numbers.
 * Writer lock and producer->lock held.
 */
void idempotence_join_epoch(struct partition_writer *writer);

/**
 * Stamps the producer id, epoch and sequence number on the batch in the builder. Call before
 * builder_finish(). Writer lock held.
 */
void idempotence_stamp(const struct partition_writer *writer, struct batch_builder *builder);

/** Stamps a batch built outside the builder. Call before computing its CRC. Writer lock held. */
void idempotence_stamp_bytes(const struct partition_writer *writer, uint8_t *bytes);

/** Advances the sequence number past a batch that was appended or queued. Writer lock held. */
static inline void
idempotence_advance(struct writer_idempotence *idempotence, uint32_t records)
{
    idempotence->sequence = (int32_t)(((uint32_t)idempotence->sequence + records) & INT32_MAX);
}

/** Returns how many batches the writer may have in flight. Writer lock held. */
int64_t idempotence_in_flight_max(const struct partition_writer *writer);

/** Records that busd has acknowledged a batch of this writer. Writer lock held. */
void idempotence_batch_accepted(struct partition_writer *writer);

/**
 * Handles a rejected batch or a lost response. Returns true if the batch may be resent regardless
 * of the error code. Writer lock held.
 */
bool idempotence_may_retry(struct producer_batch *batch, int rc);

/**
 * Marks a batch as possibly in the log. With sequence numbers, busd can resolve that. Writer lock
 * held.
 */
void idempotence_mark_in_doubt(struct producer_batch *batch);

/**
 * Records that a batch sent to busd failed permanently, leaving a sequence gap. Writer lock held.
 */
void idempotence_batch_failed(struct partition_writer *writer);

/**
 * Resequences the waiting batches if that is needed. Returns false if they cannot be sent yet,
 * because responses or a new producer id are outstanding. Writer lock held.
 */
bool idempotence_resequence(struct partition_writer *writer);

/**
 * Makes sure that a later writer for the same partition does not reuse this one's sequence numbers,
 * since busd would drop its batches as duplicates. producer->lock held; the writer is unused.
 */
void idempotence_retire(const struct partition_writer *writer);

/**
 * Lets the local busd forget the producer, unless a copy of a batch may still be on its way. All
 * batches must be complete, and the producer's threads stopped. Blocks: no.
 */
void idempotence_release_id(struct bus_producer *producer);

#endif
