/* SPDX-License-Identifier: Apache-2.0
 * Compaction policy: the cleanable range and the priority of a log.
 */
#include "storage/cleaner/compaction_policy.h"

#include "storage/cleaner/policy.h"

enum { PRIORITY_REQUESTED = 3, PRIORITY_OVERDUE = 2 }; /* both exceed any dirty ratio */

static bool
is_cleanable(const struct compaction_policy *policy, const struct segment_stats *segment)
{
    return segment->next_offset <= policy->limit_offset &&
           (policy->min_lag_cutoff_ms == INT64_MAX ||
               segment->last_arrival_ms < policy->min_lag_cutoff_ms);
}

/* Returns true if the oldest dirty segment has exceeded max.compaction.lag.ms. */
static bool
is_overdue(const struct compaction_policy *policy, const struct segment_stats *first)
{
    return first && first->first_arrival_ms < policy->max_lag_cutoff_ms;
}

/* Sets `due` and the priority. `any` means that the log has a clean or a cleanable segment. */
static void
decide(const struct compaction_policy *policy, bool overdue, bool any,
    struct cleanable_range *decision)
{
    int64_t all = decision->clean_bytes + decision->dirty_bytes;
    double ratio = all > 0 ? (double)decision->dirty_bytes / (double)all : 0;
    decision->priority = ratio;

    /* A request is honored even if nothing is dirty, because tombstones may have expired. */
    if (policy->requested)
        decision->due = any;
    else
        decision->due = decision->dirty_bytes > 0 && (ratio > policy->dirty_ratio || overdue);

    if (policy->requested)
        decision->priority += (double)PRIORITY_REQUESTED;
    else if (overdue)
        decision->priority += (double)PRIORITY_OVERDUE;
}

void
compaction_evaluate(const struct compaction_policy *policy, const struct segment_stats *segments,
    size_t count, struct cleanable_range *decision)
{
    *decision = (struct cleanable_range){.end_offset = policy->clean_offset};
    const struct segment_stats *first = NULL;
    size_t i = 0;
    if (!policy->compact)
        return;

    for (; i < count && segments[i].next_offset <= policy->clean_offset; i++)
        decision->clean_bytes += segments[i].bytes;
    bool any = i > 0;

    for (; i < count && is_cleanable(policy, &segments[i]); i++) {
        if (!first)
            first = &segments[i];
        decision->dirty_bytes += segments[i].bytes;
        decision->end_offset = segments[i].next_offset;
    }

    decide(policy, is_overdue(policy, first), any || first, decision);
}

int64_t
compaction_delete_horizon_ms(int64_t now_ms, int64_t delete_retention_ms)
{
    int64_t horizon;
    return __builtin_add_overflow(now_ms, delete_retention_ms, &horizon) ? INT64_MAX : horizon;
}
