/* SPDX-License-Identifier: Apache-2.0
 * The size of a member's polls; see poll_pace.h.
 */
#include "consumer/poll_pace.h"

#include "base/math.h"

#include <limits.h>

enum {
    BUDGET_MS_MIN = 1000, /* for a program that commits more often, or in each poll */
    GROWTH_MAX = 8,       /* a few quick records say little about the next 500 */
};

void
poll_pace_init(struct poll_pace *pace, const struct settings *settings)
{
    int64_t overrun_ms = settings->max_poll_interval_ms;
    int64_t commit_ms = max_i64(settings->auto_commit_interval_ms, BUDGET_MS_MIN);
    *pace = (struct poll_pace){
        .overrun_ms = overrun_ms, .budget_ms = min_i64(commit_ms, overrun_ms / 4)};

    /* A program that has chosen its batches gives up only what it must to keep its partitions. */
    if (!settings->enable_auto_commit || settings->max_poll_records > 0) {
        pace->is_chosen = true;
        pace->limit = INT_MAX;
        pace->budget_ms = overrun_ms / 2;
    }
}

/* Returns true if the last poll has taken little longer than one of at most half its size. */
static bool
is_cost_flat(const struct poll_pace *pace, int64_t spent_ms)
{
    return pace->count >= 2 * pace->shortest.count && spent_ms <= pace->shortest.spent_ms * 5 / 4;
}

void
poll_pace_measure(struct poll_pace *pace, int64_t now_ms)
{
    int64_t count = pace->count, spent_ms = max_i64(now_ms - pace->returned_ms, 1);
    bool is_overrun = spent_ms >= pace->overrun_ms, is_flat = is_cost_flat(pace, spent_ms);

    /* A single record replaces even a shorter poll, because the program may have become slower. */
    if (is_overrun) {
        pace->has_overrun = true;
    } else if (pace->shortest.count == 0 || count == 1 || spent_ms < pace->shortest.spent_ms) {
        pace->shortest.count = count;
        pace->shortest.spent_ms = spent_ms;
    }
    if (pace->is_chosen && !pace->has_overrun)
        return;

    /* A program that needs long for any batch gains nothing from smaller ones, and would end at one
     * record. So it may always try twice its shortest poll, unless it has overrun before. */
    int64_t budget_ms = max_i64(pace->budget_ms, 2 * pace->shortest.spent_ms);
    int64_t target_ms = pace->has_overrun ? min_i64(budget_ms, pace->overrun_ms / 2) : budget_ms;
    int64_t fit = count * target_ms / spent_ms, limit = pace->limit;

    /* A program may sleep or upload after only some of its polls. Smaller ones would not help, and
     * it would fall behind for ever. So polls shrink only as far as is needed to stay a member. */
    int64_t tolerated_ms = max_i64(budget_ms, pace->overrun_ms / 4);

    /* Only a full poll shows whether a larger one would fit. */
    if (is_overrun || limit == 0)
        limit = fit;
    else if (spent_ms > tolerated_ms)
        limit = count * tolerated_ms / spent_ms;
    else if (count >= limit && is_flat && !pace->has_overrun)
        limit = GROWTH_MAX * count;
    else if (count >= limit)
        limit = max_i64(limit, min_i64(fit, GROWTH_MAX * count));
    pace->limit = (int)min_i64(max_i64(limit, 1), INT_MAX);
}
