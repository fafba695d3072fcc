/* SPDX-License-Identifier: Apache-2.0
 * A topic's requirements for batches: the maximum size, and what each record must satisfy. They can
 * change while the producer runs.
 */
#ifndef PRODUCER_WRITER_LIMITS_H
#define PRODUCER_WRITER_LIMITS_H

#include <stdbool.h>
#include <stdint.h>

struct partition_writer;

enum { REQUEST_OVERHEAD_BYTES = 1024 }; /* allowance for the rest of a Produce request */

/** Protected by the writer lock. */
struct writer_limits {
    uint32_t max_batch;   /* max.message.bytes when the builder was created */
    uint32_t max_grown;   /* to which a waiting batch may grow; 0: it may not */
    uint32_t max_request; /* busd's socket.request.max.bytes; 0: unknown */
    /* Via broker: how far a timestamp may be from busd's clock, if `checks_timestamps`. */
    int64_t timestamp_before_max_ms, timestamp_after_max_ms;
    bool needs_key;            /* the topic is compacted */
    bool checks_timestamps;    /* via broker: busd may reject a record for its timestamp */
    bool is_stale;             /* via broker: the limits may have changed */
    bool is_max_request_stale; /* refetch max_request before a large batch */
};

/** What a via-broker writer has last learnt about its topic, for writer_open_without_busd(). */
struct shared_limits {
    bool is_known; /* the other fields are set */
    int path_reason;
    struct writer_limits limits;
};

/**
 * Opens a closed writer in via-broker mode, with the limits that another writer of the topic has
 * fetched. Returns false if there are none, or if it needs busd for something else. Writer lock
 * held. Blocks: no, if busd is disconnected.
 */
bool writer_open_without_busd(struct partition_writer *writer);

/**
 * Fetches the limits of a via-broker writer from busd, keeping the old ones if busd does not
 * respond. Returns 0 or NO_MEMORY. Builder empty, writer lock held. Blocks: until `deadline_ns`.
 */
int writer_fetch_limits(struct partition_writer *writer, unsigned flags, int64_t deadline_ns);

/**
 * Fetches only `max_request`, so the builder need not be empty. Fails only if busd is unavailable.
 * Writer lock held. Blocks: for the response.
 */
int writer_fetch_max_request(struct partition_writer *writer);

/**
 * Switches to direct mode if an attempt is due and busd permits it. Writer lock held, via-broker
 * mode, nothing in flight. Blocks: for the attempt.
 */
void writer_try_direct(struct partition_writer *writer);

/**
 * Applies the current limits to the next batch, and may switch between direct and via-broker mode.
 * Since that precedes every batch, a transactional writer also joins its transaction here. Fails
 * with NO_MEMORY or like producer_txn_join(). Builder empty, writer lock held. Blocks: occasionally
 * in via-broker mode, for a response.
 */
int writer_update_limits(struct partition_writer *writer);

/** Returns true if writer_update_limits() would wait for busd. Writer lock held. */
bool writer_limits_need_request(const struct partition_writer *writer);

/**
 * Makes the next writer_update_limits() see current limits. Call when the cached ones rejected a
 * record. Writer lock held.
 */
void writer_invalidate_limits(struct partition_writer *writer);

/**
 * Returns true if the currently mapped log requires keys. It may not be the log that was mapped
 * when the batch was started. Writer lock held, direct mode.
 */
bool writer_is_compacted(const struct partition_writer *writer);

/**
 * Returns true if busd will probably reject a record with this timestamp. That is not certain,
 * because its clock may differ. Writer lock held.
 */
bool writer_expects_rejection(const struct partition_writer *writer, int64_t timestamp_ms);

/** Sets and returns the INVALID_RECORD error for a record without a key. */
int writer_reject_null_key(const struct partition_writer *writer);

#endif
