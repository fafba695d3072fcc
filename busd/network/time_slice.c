/* SPDX-License-Identifier: Apache-2.0
 * The per-entity time budget.
 */
#include "network/time_slice.h"

#include "base/check.h"
#include "network/connection.h"
#include "runtime/loop.h"

int64_t
time_slice_remaining_ms(const struct connection *c)
{
    struct quota_entity *entity = c->entity;
    int64_t iteration_ms = loop_now_ms(c->server->options.loop);
    if (entity->iteration_ms != iteration_ms) {
        entity->iteration_ms = iteration_ms;
        entity->time_used_ms = 0;
    }
    return TIME_BUDGET_MS - entity->time_used_ms;
}

void
time_slice_charge(const struct connection *c, int64_t ms)
{
    c->entity->time_used_ms += ms;
}

static void
mark_deferred(struct connection *c)
{
    if (!c->deferred)
        c->entity->deferred_count++;
    c->deferred = true;
}

void
time_slice_defer(struct connection *c)
{
    mark_deferred(c);
    connection_resume_later(c);
}

bool
time_slice_begin(struct connection *c)
{
    /* While an entity has deferred connections, only the one that has just been taken from the
     * resume queue may run. New input on another one must not let it jump the queue. */
    bool is_first = c->deferred && !c->resuming;
    bool waits = time_slice_remaining_ms(c) <= 0 || (c->entity->deferred_count > 0 && !is_first);
    if (waits && connection_has_request(c)) {
        time_slice_defer(c);
        return false;
    }

    time_slice_clear_deferred(c);
    return true;
}

bool
time_slice_stays_deferred(struct connection *c)
{
    if (time_slice_remaining_ms(c) > 0 || !connection_has_request(c))
        return false;
    mark_deferred(c);
    return true;
}

void
time_slice_clear_deferred(struct connection *c)
{
    if (c->deferred)
        c->entity->deferred_count--;
    MUST(c->entity->deferred_count >= 0);
    c->deferred = false;
}
