/* SPDX-License-Identifier: Apache-2.0
 * Finds the problems of the share-partitions that this broker leads, for the health checks.
 */
#include "partition/topic_stats.h"
#include "share/leader_state.h"
#include "share/reader.h"

enum { STALL_MS = 10000 };

/** Returns true if records wait for workers that have made no progress for a lock's duration. */
static bool
is_stalled(const struct share_leader *l)
{
    const struct share_config config = share_leader_config(l);
    struct partition_stats log = {0};
    if (!l->handles || now_ms(l) - l->progress_ms < config.lock_ms)
        return false;

    /* The workers hold all locks. That is a problem only if further records are waiting. */
    if (is_at_lock_limit(l, &config))
        return l->state.counts[SHARE_AVAILABLE] > 0 ||
               (share_read_offsets(l->table->deps, &l->key, &log) == 0 &&
                   l->state.next < log.high_watermark);

    /* Unless a record was left without an answer, the application may just have paused. */
    for (size_t i = 0; i < l->state.range_count; i++) {
        const struct share_range *range = &l->state.ranges[i];
        if (range->state == SHARE_AVAILABLE && (range->deaths > 0 || range->has_timed_out))
            return true;
    }
    return false;
}

void
share_leaders_each_problem(
    const struct share_leaders *leaders, share_problem_visitor *each, void *context)
{
    for (const struct share_leader *l = leaders->by_key; l; l = l->hh.next) {
        if (l->calling_since_ms <= now_ms(l) - STALL_MS)
            each(context, &l->key, SHARE_PROBLEM_UNSTORED,
                l->call.has_response ? "its jobs are not flushed; check the disks of that partition"
                                     : NULL);
        else if (now_ms(l) < l->report_refusal_until_ms)
            each(context, &l->key, SHARE_PROBLEM_UNSTORED, l->refusal_text);

        if (l->dead_letters.failure)
            each(context, &l->key, SHARE_PROBLEM_DEAD_LETTERS, l->dead_letters.failure);
        if (now_ms(l) < l->report_expiry_until_ms)
            each(context, &l->key, SHARE_PROBLEM_EXPIRED, NULL);
        if (now_ms(l) < l->report_drop_until_ms)
            each(context, &l->key, SHARE_PROBLEM_DROPPED, NULL);
        if (is_stalled(l))
            each(context, &l->key, SHARE_PROBLEM_STALLED, NULL);
    }
}

void
share_leaders_acknowledge_losses(struct share_leaders *leaders)
{
    for (struct share_leader *l = leaders->by_key; l; l = l->hh.next) {
        l->report_expiry_until_ms = l->report_drop_until_ms = 0;
        task_wake(&l->task); /* it may have stayed only for the report */
    }
}
