/* SPDX-License-Identifier: Apache-2.0
 * Trims the batches of a ShareFetch response to the records that it has acquired. Otherwise a
 * worker that takes one job at a time would get the whole batch again for each.
 *
 * A trimmed batch looks as if compaction had removed its other records, and is not compressed.
 * Thread: event loop. Blocks: to read the log.
 */
#ifndef API_SHARE_TRIM_H
#define API_SHARE_TRIM_H

#include "protocol/messages.h"

struct api;
struct log_slice;
struct session_partition_key;

/** The input of trim_slice(). All pointers are borrowed. */
struct trim {
    struct api *api;
    const struct session_partition_key *partition;
    const struct share_fetch_response_topic_partition_range *ranges; /* acquired; ascending */
    int32_t range_count;
    size_t loaded_bytes; /* by all slices of the response; starts at 0, and limits the work */
};

/**
 * Replaces the bytes of `slice` with a copy that has only the acquired records. Leaves the slice as
 * it is if little would be saved, or if a batch is too large or cannot be decoded.
 */
void trim_slice(struct trim *trim, struct log_slice *slice);

/** Frees the batches that trim_slice() has kept for later requests. */
void trim_clear_cache(struct api *api);

#endif
