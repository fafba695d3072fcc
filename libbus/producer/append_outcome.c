/* SPDX-License-Identifier: Apache-2.0
 * The outcome of a batch in doubt. An epoch and an offset name one record on every replica, and a
 * replica that has a record also has, or had, all earlier ones of the same leader.
 */
#include "producer/append_outcome.h"

enum append_outcome
append_outcome(const struct epoch_resolution *resolution, int32_t leader_epoch, int64_t base_offset,
    int64_t end_offset)
{
    if (base_offset >= resolution->end_offset)
        return OUTCOME_LOST;
    if (resolution->last_epoch == leader_epoch && end_offset <= resolution->end_offset)
        return OUTCOME_COMMITTED;
    /* The log goes from an earlier epoch straight to a later one, and has other records here. */
    if (resolution->last_epoch >= 0 && resolution->last_epoch < leader_epoch)
        return OUTCOME_LOST;
    return OUTCOME_UNKNOWN;
}
