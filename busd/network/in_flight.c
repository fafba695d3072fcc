/* SPDX-License-Identifier: Apache-2.0
 * In-flight slots and their wait queue.
 */
#include "network/in_flight.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/list.h"
#include "network/connection.h"
#include "protocol/frame.h"
#include "quota/resource_limit.h"

static void
wait_for_slot(struct connection *c)
{
    server_log(
        c->name, "delaying requests: too many are in flight (max.in.flight.requests.per.user)");
    DL_APPEND2(c->entity->blocked, c, blocked_prev, blocked_next);
    c->blocked = true;
}

static void
take_slot(struct connection *c)
{
    MUST(!c->has_slot);
    MUST(resource_limit_charge(&c->limits, RESOURCE_REQUESTS, 1) == 0);
    c->has_slot = true;
}

bool
in_flight_acquire(struct connection *c)
{
    if (c->has_slot || !frame_reader_ready(&c->reader))
        return true;
    if (resource_limit_allows(&c->limits, RESOURCE_REQUESTS, 1))
        take_slot(c);
    else
        wait_for_slot(c);
    return c->has_slot;
}

/**
 * Grants a slot to the first waiting connection before resuming it, so that no other can take the
 * slot in between. Returns false if no connection is waiting or no slot is free.
 */
static bool
grant_next_slot(struct quota_entity *entity)
{
    struct connection *next = entity->blocked;
    if (!next || !resource_limit_allows(&next->limits, RESOURCE_REQUESTS, 1))
        return false;
    DL_DELETE2(entity->blocked, next, blocked_prev, blocked_next);
    next->blocked = false;
    next->active_ms = clock_mono_ms(); /* time spent blocked does not count as idle */
    take_slot(next);
    connection_resume_later(next);
    return true;
}

void
in_flight_limit_changed(struct quota_entity *entity)
{
    while (grant_next_slot(entity))
        continue;
}

void
in_flight_release(struct connection *c)
{
    if (!c->has_slot)
        return;
    resource_limit_release(&c->limits, RESOURCE_REQUESTS, 1);
    c->has_slot = false;
    (void)grant_next_slot(c->entity);
}

void
in_flight_pipeline(struct connection *c)
{
    MUST(c->has_slot);
    c->has_slot = false;
    c->pipelined++;
}

void
in_flight_release_pipelined(struct connection *c)
{
    MUST(c->pipelined > 0);
    resource_limit_release(&c->limits, RESOURCE_REQUESTS, 1);
    c->pipelined--;
    (void)grant_next_slot(c->entity);
}

void
in_flight_release_all(struct connection *c)
{
    if (c->blocked)
        DL_DELETE2(c->entity->blocked, c, blocked_prev, blocked_next);
    while (c->pipelined > 0)
        in_flight_release_pipelined(c);
    in_flight_release(c);
}
