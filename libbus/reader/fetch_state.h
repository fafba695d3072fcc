/* SPDX-License-Identifier: Apache-2.0
 * One partition's part of Fetch requests and responses, and the buffer of its fetched batches.
 * Thread: one at a time. No function blocks.
 */
#ifndef READER_FETCH_STATE_H
#define READER_FETCH_STATE_H

#include "protocol/messages.h"
#include "record/batch_header.h"

struct held_buffer;
struct reader_context;

enum { FETCH_REQUEST_BYTES_MAX = 64 << 20 }; /* for the arena of a request */

struct fetch_source {
    const char *topic; /* borrowed */
    struct uuid topic_id;
    int32_t partition;
};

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
    int64_t high_watermark; /* of the last response */
    int64_t gap_end;        /* if not 0, the reader must skip to this offset before `batches` */

    uint64_t request_id;                  /* the last request that included the partition, or 0 */
    int32_t topic_index, partition_index; /* its place in that request */

    uint8_t *batches;         /* owned: whole batches with valid headers; NULL if none */
    size_t size, at;          /* bytes in `batches`, and bytes read */
    struct held_buffer *held; /* of `batches`; see held_buffer.h */

    int error;                   /* negative if FETCH_FAILED, and otherwise 0 */
    struct epoch_end divergence; /* if FETCH_DIVERGED */
};

/** Returns true if a response has brought batches or a gap that the reader has yet to pass. */
static inline bool
fetch_state_has_unread(const struct fetch_state *fetch)
{
    return fetch->batches || fetch->gap_end > 0;
}

/** Returns a request without partitions, which waits for seconds or only briefly. */
struct fetch_request fetch_request_new(const struct reader_context *context, bool is_long_poll);

/**
 * Adds a partition to a request, and records its place in `fetch`. `request->topics` must have
 * space for one more, and `entry` must follow that of the previous call in one array.
 */
void fetch_request_add(struct fetch_request *request, struct fetch_request_topic_partition *entry,
    const struct fetch_source *source, int32_t max_bytes, struct fetch_state *fetch);

/**
 * Fills the empty buffer from the response to such a request, or changes the status. Sets
 * `*known_end` to the end at the reader's isolation level, if the leader has reported that.
 */
void fetch_state_receive(struct fetch_state *fetch, int32_t partition,
    const struct reader_context *context, const struct fetch_response *response,
    int64_t *known_end);

/** Sets the status FETCH_FAILED, with the negative error `rc`. */
void fetch_state_fail(struct fetch_state *fetch, int rc);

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
