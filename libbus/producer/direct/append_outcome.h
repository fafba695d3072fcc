/* SPDX-License-Identifier: Apache-2.0
 * The rule that decides what became of a batch that a direct writer appended to a replicated log,
 * from the leader's response to ResolveAppends. It does no I/O.
 */
#ifndef PRODUCER_DIRECT_APPEND_OUTCOME_H
#define PRODUCER_DIRECT_APPEND_OUTCOME_H

#include <stdint.h>

/** What the leader knows about one leader epoch. Everything below `end_offset` is committed. */
struct epoch_resolution {
    /* No record of the epoch is at or above this offset. It may be too high if retention or
     * compaction has removed the records around it. */
    int64_t end_offset;
    int32_t last_epoch; /* of the record just below `end_offset`; -1 if the log has none there */
    /* If positive, the leader has read its log only up to this offset, and the last `lost_count`
     * offsets before it were corrupt. */
    int64_t checked_offset, lost_count;
};

enum append_outcome {
    OUTCOME_COMMITTED, /* the batch is in the log, at the offset of its append */
    OUTCOME_LOST,      /* no clean election can bring it back: send it again */
    OUTCOME_UNKNOWN,   /* the records that would show it have been removed */
    OUTCOME_CORRUPT,   /* no replica had an intact copy, so the log continues without it */
    OUTCOME_UNCHECKED, /* request another resolution, from this batch on */
};

/**
 * Decides the outcome of the batch [base_offset, end_offset) that was appended in `leader_epoch`.
 * `resolution` is the leader's response for that epoch.
 */
enum append_outcome append_outcome(const struct epoch_resolution *resolution, int32_t leader_epoch,
    int64_t base_offset, int64_t end_offset);

#endif
