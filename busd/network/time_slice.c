/* SPDX-License-Identifier: Apache-2.0 */
#include "network/time_slice.h"

#include "base/check.h"
#include "runtime/loop.h"

int64_t
share_left(const struct connection *c)
{
    struct party *party = c->party;
    int64_t turn_ms = loop_now_ms(c->hall->options.loop);
    if (party->turn_ms != turn_ms) {
        party->turn_ms = turn_ms;
        party->spent_ms = 0;
    }
    return TURN_MS - party->spent_ms;
}

void
share_spend(const struct connection *c, int64_t ms)
{
    c->party->spent_ms += ms;
}

static void
mark_late(struct connection *c)
{
    if (!c->late)
        c->party->late++;
    c->late = true;
}

void
share_line_up(struct connection *c)
{
    mark_late(c);
    connection_resume_later(c);
}

bool
share_take(struct connection *c)
{
    /* Whoever is in the line may have sent more meanwhile: that is no reason to come first. */
    bool is_first = c->late && !c->resuming;
    bool waits = share_left(c) <= 0 || (c->party->late > 0 && !is_first);
    if (waits && connection_has_request(c)) {
        share_line_up(c);
        return false;
    }
    share_leave(c);
    return true;
}

bool
share_keeps_place(struct connection *c)
{
    if (share_left(c) > 0 || !connection_has_request(c))
        return false;
    mark_late(c);
    return true;
}

void
share_leave(struct connection *c)
{
    if (c->late)
        c->party->late--;
    MUST(c->party->late >= 0);
    c->late = false;
}
