/* SPDX-License-Identifier: Apache-2.0 */
#include "network/in_flight.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/list.h"

static void
wait_for_turn(struct connection *c)
{
    if (!c->party->told_waiting)
        hall_tell(c->hall, c->name, "its requests wait (max.in.flight.requests.per.user)");
    c->party->told_waiting = true;
    DL_APPEND2(c->party->waiting, c, blocked_prev, turn_next);
    c->waits = true;
}

static void
take(struct connection *c)
{
    MUST(!c->has_turn);
    MUST(quota_charge(&c->quota, QUOTA_REQUESTS, 1) == 0);
    c->has_turn = true;
}

bool
turn_take(struct connection *c)
{
    if (c->has_turn || !frame_reader_ready(&c->reader))
        return true;
    if (quota_has(&c->quota, QUOTA_REQUESTS, 1))
        take(c);
    else
        wait_for_turn(c);
    return c->has_turn;
}

/** Who waits is given the turn before he is resumed: nobody comes in between. False: nobody does,
 * or there is none. */
static bool
pass_on(struct party *party)
{
    struct connection *next = party->waiting;
    if (!next || !quota_has(&next->quota, QUOTA_REQUESTS, 1))
        return false;
    DL_DELETE2(party->waiting, next, blocked_prev, turn_next);
    next->waits = false;
    next->heard_ms = clock_mono_ms(); /* its silence was our doing */
    take(next);
    connection_resume_later(next);
    return true;
}

void
turns_review(struct party *party)
{
    while (pass_on(party))
        continue;
}

void
turn_end(struct connection *c)
{
    if (!c->has_turn)
        return;
    quota_release(&c->quota, QUOTA_REQUESTS, 1);
    c->has_turn = false;
    (void)pass_on(c->party);
}

void
turn_pass(struct connection *c)
{
    MUST(c->has_turn);
    c->has_turn = false;
    c->passed++;
}

void
turn_end_passed(struct connection *c)
{
    MUST(c->passed > 0);
    quota_release(&c->quota, QUOTA_REQUESTS, 1);
    c->passed--;
    (void)pass_on(c->party);
}

void
turn_leave(struct connection *c)
{
    if (c->waits)
        DL_DELETE2(c->party->waiting, c, blocked_prev, turn_next);
    while (c->passed > 0)
        turn_end_passed(c);
    turn_end(c);
}
