/* SPDX-License-Identifier: Apache-2.0
 * The fetcher: gets the records of partitions that cannot be read in place from their leaders.
 *
 * For each leader it has a connection of its own, and one Fetch request in flight for all of that
 * leader's partitions. The next request is sent as soon as a response has been distributed to the
 * readers, so it travels while the application works. Its response is held until the readers have
 * used up the previous one, which bounds the memory.
 *
 * The fetcher has no thread: polls run it. Thread: owner, with the watcher lock held.
 */
#ifndef READER_FETCHER_H
#define READER_FETCHER_H

#include "record/batch_header.h"

#include <stdatomic.h>

struct fetch_response_topic_partition;
struct held_buffer;
struct leader_conn;
struct partition_reader;
struct reader_context;

/** A leader epoch and the offset after its last record. Both are -1 if the epoch is unknown. */
struct epoch_end {
    int32_t epoch;
    int64_t offset;
};

/** The reader moves a partition to FETCH_ACTIVE, and the fetcher moves it on from there. */
enum fetch_status {
    FETCH_IDLE,
    FETCH_ACTIVE,   /* requests include the partition, unless it is paused */
    FETCH_FAILED,   /* see `error` */
    FETCH_DIVERGED, /* the leader's log does not continue the batch before `offset` */
};

/** The fetcher's state of one partition. When zeroed, nothing is buffered or requested. */
struct fetch_state {
    enum fetch_status status;
    int64_t offset;         /* where the next request starts: the end of `batches` */
    int32_t epoch;          /* of the batch before `offset`, or -1 */
    int64_t high_watermark; /* only fetch_once() sets it */

    uint64_t request_id;                  /* the last request that included the partition, or 0 */
    int32_t topic_index, partition_index; /* its place in that request */

    uint8_t *batches;         /* owned: whole batches with valid headers; NULL if none */
    size_t size, at;          /* bytes in `batches`, and bytes read */
    struct held_buffer *held; /* of `batches`; see held_buffer.h */

    int error;                   /* negative if FETCH_FAILED, and otherwise 0 */
    struct epoch_end divergence; /* if FETCH_DIVERGED */
};

/** Idle when zeroed. */
struct fetcher {
    bool is_active;              /* fetcher_run() may have work; false in a cluster of one */
    int64_t due_ns;              /* when it must run even if no response arrives */
    _Atomic uint32_t word;       /* a futex word; bumped when a request completes */
    uint32_t seen;               /* `word` at the last run */
    uint64_t last_request_id;    /* number of requests sent */
    struct leader_conn *leaders; /* owned */
};

/** Makes the next poll run the fetcher, because a partition's state has changed. */
static inline void
fetcher_wake(struct fetcher *fetcher)
{
    fetcher->is_active = true;
    fetcher->due_ns = 0;
}

/** Returns true if a request has completed since the last run. */
static inline bool
fetcher_is_notified(const struct fetcher *fetcher)
{
    /* Acquire: pairs with wait_word_wake(). */
    return atomic_load_explicit(&fetcher->word, memory_order_acquire) != fetcher->seen;
}

/**
 * Distributes responses and sends requests, if any are due. `readers` are all those of `context`.
 * Returns true if one of them may have got records or an error. Blocks: no.
 */
bool fetcher_run(
    struct reader_context *context, struct partition_reader *const *readers, size_t count);

/** Closes the connections. Blocks: briefly, until their threads have ended. */
void fetcher_fini(struct fetcher *fetcher);

/**
 * Fills the empty buffer from a response for `fetch->offset`, and advances that offset. The batches
 * of the aborted transactions that the response lists get a count of 0. Stops before a corrupt or
 * partial batch. Returns 0, NO_MEMORY, or CORRUPT_MESSAGE if that is the first batch.
 */
int fetch_state_store(
    struct fetch_state *fetch, const struct fetch_response_topic_partition *entry);

/** Gets the next buffered batch, or returns false. `*bytes` is valid until the buffer is freed. */
bool fetch_state_next(
    struct fetch_state *fetch, const uint8_t **bytes, struct batch_header *header);

/** Frees the buffer, or leaves it to the holds of its records. */
void fetch_state_drop_batches(struct fetch_state *fetch);

/** Drops the buffer and zeroes the state, so that a response in flight is ignored. */
void fetch_state_reset(struct fetch_state *fetch);

#endif
