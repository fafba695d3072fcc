/* SPDX-License-Identifier: Apache-2.0
 * The answered requests of a service, as the receipts in its default reply topic show them.
 *
 * Thread: the consumer's.
 */
#ifndef SERVICE_ANSWERED_H
#define SERVICE_ANSWERED_H

#include "reader/context.h"
#include "service/envelope.h"

/** One partition of the requests. */
struct answered_partition {
    struct receipt_slot *slots; /* owned; indexed by offset; NULL if there are no receipts */
    int64_t oldest, newest;     /* the offsets of the receipts; 0 if there are none */
    int64_t log_end;            /* a receipt from here on belongs to an earlier log */
    int64_t next_offset;        /* for the caller: after the last request that it has seen since */
};

/** Empty when zeroed. */
struct answered {
    struct answered_partition *partitions; /* owned */
    int32_t count;
    bool is_partial; /* older replies were deleted, or were too many to read */
};

/**
 * Replaces the contents with the receipts of the newest few megabytes of replies. Fails with
 * NO_MEMORY, or as metadata_find() and fetch_once() do. Blocks: until `deadline_ns`.
 */
int answered_load(struct answered *answered, const struct reader_context *context,
    const char *service, int64_t deadline_ns);

/** Returns true if the request at `offset` has a receipt. */
bool answered_contains(
    const struct answered_partition *partition, int64_t offset, const struct envelope *request);

/** Frees the contents. */
void answered_clear(struct answered *answered);

#endif
