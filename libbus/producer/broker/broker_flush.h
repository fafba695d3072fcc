/* SPDX-License-Identifier: Apache-2.0
 * The flush of records that busd has acknowledged before they were on the disk.
 *
 * A batch for whose flush no caller or report waits is sent with AllowsEarlyAck. If its log is
 * unreplicated, busd acknowledges it at once, and leaves it to the background flush. The writer
 * then remembers where such records end, until a response to ResolveAppends confirms that they are
 * on the disk. A busd that stops confirms that with its stop notice instead; see protocol/frame.h.
 *
 * bus_flush() queues an empty batch in BATCH_CONFIRMING. Once all earlier batches are complete,
 * the sender has busd flush the log, and completes that batch with the result.
 *
 * The functions require the writer lock. The design is in docs/design/libbus.md.
 */
#ifndef PRODUCER_BROKER_BROKER_FLUSH_H
#define PRODUCER_BROKER_BROKER_FLUSH_H

#include "protocol/schema.h"

#include <stdbool.h>
#include <stdint.h>

struct conn;
struct conn_response;
struct partition_writer;

/**
 * Records of one leader epoch that may not be on the disk yet. A log that may have lost its end
 * continues in a new epoch, where the same offsets can hold other records.
 */
struct unflushed_range {
    struct uuid topic_id;
    int32_t leader_epoch;
    int64_t end_offset;
    const struct conn *conn; /* on which the last of them was acknowledged */
    uint32_t conn_epoch;
    struct unflushed_range *prev, *next;
};

struct broker_flush {
    struct unflushed_range *ranges; /* owned; the oldest first, and usually only one */
    int64_t query_ns;               /* when the next query is due */

    /* The query about the oldest range, which is repeated until the flush has ended. */
    struct conn *conn; /* on which it is in flight, or NULL */
    uint64_t call;
    int64_t queried_end;
    int covered_batches; /* the first batches in BATCH_CONFIRMING that its success completes */

    /* Under producer->lock. */
    bool has_response;
    struct conn_response *response; /* owned; NULL if the connection was lost */
};

/** Returns true if the writer's batches may be acknowledged before their flush. */
bool broker_flush_allows_early_ack(const struct partition_writer *writer);

/**
 * Records that busd has acknowledged the records of `range` before their flush. Returns 0 or
 * NO_MEMORY.
 */
int broker_flush_add(struct partition_writer *writer, const struct unflushed_range *range);

/**
 * Queues a batch that stands for the flush of all records sent so far, unless none of them can have
 * been acknowledged early. Blocks: no.
 */
void broker_flush_request(struct partition_writer *writer);

/** Handles a response, and sends the next query. Returns when to continue. Thread: the sender. */
int64_t broker_flush_advance(struct partition_writer *writer, int64_t now_ns);

/** Cancels the query, and forgets all ranges. */
void broker_flush_clear(struct partition_writer *writer);

#endif
