/* SPDX-License-Identifier: Apache-2.0
 * The schedule of checkpoints and snapshots.
 */
#include "runtime/save_schedule.h"

#include "base/math.h"

void
save_schedule_change(struct save_schedule *schedule, int64_t now_ms, int64_t appended_bytes)
{
    if (!schedule->has_changes)
        schedule->changed_ms = now_ms;
    schedule->has_changes = true;
    schedule->appended_bytes += appended_bytes;
}

void
save_schedule_expedite(struct save_schedule *schedule)
{
    schedule->may_wait = false;
}

void
save_schedule_reset(struct save_schedule *schedule)
{
    *schedule = (struct save_schedule){.may_wait = true};
}

int64_t
save_schedule_due_ms(const struct save_schedule *schedule, int64_t interval_ms, size_t state_bytes)
{
    if (!schedule->has_changes)
        return INT64_MAX;

    int64_t bytes = (int64_t)state_bytes;
    bool has_grown =
        schedule->appended_bytes >= max_i64(SAVE_APPENDED_BYTES_MIN, SAVE_APPENDED_FACTOR * bytes);
    if (!schedule->may_wait || has_grown || interval_ms == 0)
        return schedule->changed_ms;

    /* Round up to a multiple of the interval, so that the saves of all logs coincide. A large state
     * waits for one more interval for each page. */
    return (schedule->changed_ms / interval_ms + 1 + bytes / SAVE_BYTES_PER_INTERVAL) * interval_ms;
}
