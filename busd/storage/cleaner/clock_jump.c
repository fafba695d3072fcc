/* SPDX-License-Identifier: Apache-2.0
 * Detection of wall-clock jumps, and cutoff timestamps that compensate for them.
 */
#include "storage/cleaner/clock_jump.h"

#include "base/check.h"

#include <stdbool.h>

void
clock_history_init(struct clock_history *history)
{
    *history = (struct clock_history){.boot_ms = -1};
}

static int64_t
jump_size(const struct clock_jump *jump)
{
    return jump->after_ms - jump->before_ms;
}

/*
 * Merges the two oldest jumps conservatively: everything before the later one is treated as younger
 * by the sum of both.
 */
static void
merge_oldest_jumps(struct clock_history *history)
{
    MUST(history->count >= 2);
    struct clock_jump *jumps = history->jumps;
    jumps[0] = (struct clock_jump){
        .before_ms = jumps[1].before_ms, .after_ms = jumps[1].after_ms + jump_size(&jumps[0])};
    history->count--;
    for (size_t i = 1; i < history->count; i++)
        jumps[i] = jumps[i + 1];
}

static void
add_jump(struct clock_history *history, int64_t before_ms, int64_t after_ms)
{
    MUST(history->count <= CLOCK_JUMPS_MAX);
    if (history->count == CLOCK_JUMPS_MAX)
        merge_oldest_jumps(history);
    history->jumps[history->count++] =
        (struct clock_jump){.before_ms = before_ms, .after_ms = after_ms};
}

/* Applies a backward jump, which cancels the newest forward jumps first. */
static void
cancel_jumps(struct clock_history *history, int64_t back_ms)
{
    while (history->count > 0 && back_ms > 0) {
        struct clock_jump *last = &history->jumps[history->count - 1];
        int64_t size = jump_size(last);
        if (size > back_ms) {
            last->after_ms -= back_ms;
            break;
        }
        back_ms -= size;
        history->count--;
    }
    /* A remainder within the tolerance means that the jump has been fully corrected. */
    if (history->count > 0 &&
        jump_size(&history->jumps[history->count - 1]) <= CLOCK_JUMP_TOLERANCE_MS)
        history->count--;
}

enum clock_change
clock_history_update(
    struct clock_history *history, int64_t wall_ms, int64_t boot_ms, int64_t *jump_ms)
{
    *jump_ms = 0;
    int64_t expected_ms = history->wall_ms + (boot_ms - history->boot_ms);
    bool first = history->boot_ms < 0;
    int64_t drift_ms = first ? 0 : wall_ms - expected_ms;
    if (!first && drift_ms <= CLOCK_JUMP_TOLERANCE_MS && drift_ms >= -CLOCK_JUMP_TOLERANCE_MS)
        return CLOCK_JUMP_NONE;
    history->wall_ms = wall_ms;
    history->boot_ms = boot_ms;
    *jump_ms = drift_ms;
    if (drift_ms > 0)
        add_jump(history, expected_ms, wall_ms);
    else if (drift_ms < 0)
        cancel_jumps(history, -drift_ms);
    return drift_ms > 0 ? CLOCK_JUMP_FORWARD : drift_ms < 0 ? CLOCK_JUMP_BACKWARD : CLOCK_JUMP_NONE;
}

int64_t
clock_history_cutoff(const struct clock_history *history, int64_t wall_ms, int64_t age_ms)
{
    int64_t cutoff;
    if (age_ms < 0 || __builtin_sub_overflow(wall_ms, age_ms, &cutoff))
        return INT64_MIN;
    for (size_t i = history->count; i > 0; i--) {
        const struct clock_jump *jump = &history->jumps[i - 1];
        if (cutoff >= jump->after_ms)
            break;
        if (__builtin_sub_overflow(cutoff, jump_size(jump), &cutoff))
            return INT64_MIN;
    }
    return cutoff;
}
