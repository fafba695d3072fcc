/* SPDX-License-Identifier: Apache-2.0
 * Retention policy: deletion of segments by age and size.
 */
#include "storage/cleaner/retention_policy.h"

#include "storage/cleaner/policy.h"

static bool
is_deletable(
    const struct retention_policy *policy, const struct segment_stats *segment, int64_t total_bytes)
{
    if (segment->next_offset > policy->limit_offset)
        return false;
    if (segment->next_offset <= policy->log_start_offset)
        return true;

    if (!policy->delete_enabled)
        return false;
    if (segment->last_arrival_ms < policy->cutoff_ms)
        return true;
    return policy->retention_bytes >= 0 && total_bytes - segment->bytes >= policy->retention_bytes;
}

size_t
retention_count_deletable(const struct retention_policy *policy,
    const struct segment_stats *segments, size_t count, int64_t total_bytes)
{
    size_t deletable = 0;
    while (deletable < count && is_deletable(policy, &segments[deletable], total_bytes))
        total_bytes -= segments[deletable++].bytes;
    return deletable;
}
