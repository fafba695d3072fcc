/* SPDX-License-Identifier: Apache-2.0
 * The pause of a failing worker; see holder.h.
 */
#include "share/holder.h"

#include "base/backoff.h"

enum { PAUSE_MS_MIN = 10, PAUSE_MS_MAX = 60000 };

bool
share_holder_is_failing(const struct share_holder *holder)
{
    return holder->failures == SHARE_FAILURES_MAX;
}

bool
share_holder_is_healthy(
    const struct share_holder *holder, const struct share_config *config, int64_t now_ms)
{
    return !share_holder_is_failing(holder) && now_ms - holder->active_ms < config->lock_ms;
}

/**
 * Returns true if an acknowledgement counts against its worker. A release with a long delay does
 * not: it postpones a job, and uses up its deliveries no faster than a paused worker would.
 */
static bool
is_failure(const struct share_ack *ack)
{
    return ack->type == SHARE_ACK_REJECT ||
           (ack->type == SHARE_ACK_RELEASE && !ack->is_unseen && ack->delay_ms < PAUSE_MS_MAX);
}

void
share_holder_add_acks(
    struct share_holder *holder, const struct share_acks *acks, bool is_slowed, int64_t now_ms)
{
    bool has_failed = false, has_succeeded = false;
    for (size_t i = 0; i < acks->count; i++) {
        has_failed |= is_failure(&acks->items[i]);
        has_succeeded |= acks->items[i].type == SHARE_ACK_ACCEPT;
    }

    if (has_succeeded) {
        *holder = (struct share_holder){0};
    } else if (has_failed) {
        holder->failures += !share_holder_is_failing(holder);
        holder->pause_ms =
            is_slowed ? backoff_next(holder->pause_ms, PAUSE_MS_MIN, PAUSE_MS_MAX) : 0;
        holder->resume_ms = now_ms + holder->pause_ms;
    }
    holder->active_ms = now_ms;
}
