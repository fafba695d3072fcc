/* SPDX-License-Identifier: Apache-2.0
 * The outcome of a batch in doubt. An epoch and an offset name one record on every replica, and a
 * replica that has a record also has, or had, all earlier ones of the same leader.
 */
#include "producer/direct/append_outcome.h"

/* Returns the outcome of a batch whose offsets are committed. */
static enum append_outcome
check_content(const struct epoch_resolution *resolution, int64_t base_offset)
{
    if (resolution->checked_offset <= 0)
        return OUTCOME_COMMITTED;
    if (base_offset >= resolution->checked_offset)
        return OUTCOME_UNCHECKED;
    return resolution->checked_offset - base_offset <= resolution->lost_count ? OUTCOME_CORRUPT
                                                                              : OUTCOME_COMMITTED;
}

enum append_outcome
append_outcome(const struct epoch_resolution *resolution, int32_t leader_epoch, int64_t base_offset,
    int64_t end_offset)
{
    if (base_offset >= resolution->end_offset)
        return OUTCOME_LOST;

    /* The leader has a record of the same epoch at or after the batch's end, so it has the
     * batch. */
    if (resolution->last_epoch == leader_epoch && end_offset <= resolution->end_offset)
        return check_content(resolution, base_offset);

    /* The log goes from an earlier epoch straight to a later one, and has other records here. */
    if (resolution->last_epoch >= 0 && resolution->last_epoch < leader_epoch)
        return OUTCOME_LOST;
    return OUTCOME_UNKNOWN;
}
