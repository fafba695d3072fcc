/* SPDX-License-Identifier: Apache-2.0
 * A batch with a gap: its large value is still in the application's memory, so that it can be
 * copied straight into the log. The batch's own buffer holds the bytes before the value, directly
 * followed by those after it.
 *
 * Such a batch has no CRC yet. A camera or another thread may be overwriting the value, and a CRC
 * that does not match would make the log corrupt. So the CRC is always computed from the copy.
 */
#ifndef RECORD_GAP_H
#define RECORD_GAP_H

#include "base/math.h"

#include <stddef.h>
#include <stdint.h>
#include <string.h>

/** All zeros if the batch has no gap. */
struct batch_gap {
    const uint8_t *value; /* borrowed */
    size_t position;      /* of the value in the whole batch */
    size_t bytes;
};

/** Copies the bytes from `start` to `end` of the whole batch, whose own buffer is `batch`. */
static inline void
batch_gather(
    uint8_t *to, const uint8_t *batch, const struct batch_gap *gap, size_t start, size_t end)
{
    size_t gap_end = gap->position + gap->bytes;

    while (start < end) {
        const uint8_t *from;
        size_t part_end;
        if (start < gap->position) {
            from = batch + start;
            part_end = min_size(end, gap->position);
        } else if (start < gap_end) {
            from = gap->value + (start - gap->position);
            part_end = min_size(end, gap_end);
        } else {
            from = batch + (start - gap->bytes);
            part_end = end;
        }

        memcpy(to, from, part_end - start);
        to += part_end - start;
        start = part_end;
    }
}

#endif
