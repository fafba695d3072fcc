/* SPDX-License-Identifier: Apache-2.0
 * The timestamp of a record, as far as the header of its batch shows it.
 */
#ifndef RECORD_BATCH_AGE_H
#define RECORD_BATCH_AGE_H

#include "base/math.h"
#include "record/batch_header.h"

/**
 * Returns the timestamp of the record at `offset`, or -1. A batch can span hours, and reading its
 * records may mean to decompress megabytes. So this is exact for the first record, and assumes that
 * the others follow evenly up to the largest timestamp.
 */
static inline int64_t
batch_estimate_timestamp(const struct batch_header *h, int64_t offset)
{
    int64_t first_ms = batch_first_timestamp(h), steps = h->last_offset_delta;
    if (first_ms < 0 || h->max_timestamp <= first_ms || offset <= h->base_offset || steps <= 0)
        return first_ms;

    int64_t span_ms = h->max_timestamp - first_ms, step = min_i64(offset - h->base_offset, steps);
    return first_ms + span_ms / steps * step + span_ms % steps * step / steps;
}

#endif
