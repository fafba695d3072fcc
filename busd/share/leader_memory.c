/* SPDX-License-Identifier: Apache-2.0
 * Charges the memory of a share-partition to the user that has loaded it, within groups.max.bytes.
 */
#include "base/math.h"
#include "share/deps.h"
#include "share/leader_state.h"

enum {
    UNFINISHED_MIN = 8, /* records that a share-partition may have without any free memory */
};

/* Acknowledgements can make a range of each unfinished record, and must not fail for memory. */
void
share_leader_charge_state(struct share_leader *l)
{
    int64_t ranges =
        max_i64(share_partition_unfinished(&l->state), (int64_t)l->state.range_capacity);
    int64_t bytes = ranges * (int64_t)sizeof(struct share_range) + l->dead_letters.reasons.bytes;
    fair_quota_adjust(&l->table->memory, &l->memory, bytes - l->memory.amount);
}

int64_t
share_leader_unfinished_quota(const struct share_leader *l)
{
    int64_t limit = settings_int(&image_of(l)->settings, BROKER_GROUPS_MAX_BYTES);
    int64_t bytes = l->memory.amount + fair_quota_remaining(&l->table->memory, l->user, limit);
    return max_i64(bytes / (int64_t)sizeof(struct share_range), UNFINISHED_MIN);
}

void
share_leader_keep_reason(struct share_leader *l, const struct share_ack *ack)
{
    /* Before the start of the log, an acknowledgement succeeds without a lock or a letter. */
    if (ack->type != SHARE_ACK_REJECT || ack->first < l->log_start_offset)
        return;

    /* Reasons accumulate while letters cannot be written. They must leave memory for jobs. */
    int64_t limit = settings_int(&image_of(l)->settings, BROKER_GROUPS_MAX_BYTES) / 2;
    if (fair_quota_allows(&l->table->memory, l->user, SHARE_REASON_BYTES_MAX, limit))
        reject_reasons_add(&l->dead_letters.reasons, ack->first, ack->reason);
    share_leader_charge_state(l);
}
