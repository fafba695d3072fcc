/* SPDX-License-Identifier: Apache-2.0
 * A consumer in the "groups" model: it joins, receives its assignment, reads and commits.
 */
#include "sim/group_sim.h"

#include <stdio.h>
#include <string.h>

enum { RETRY_MS = 100 };

static void
wake_after(struct gs *gs, int client, int64_t delay_ms)
{
    gs_after(gs, delay_ms, GS_WAKE, client)->revision = ++gs->clients[client].revision;
}

void
gs_client_start(struct gs *gs, int client)
{
    struct gs_client *c = &gs->clients[client];
    sim_trace(gs->sim, "client %d starts", client);
    c->alive = true;
    c->phase = GS_JOINING;
    c->id[0] = '\0';
    c->generation = -1;
    c->partitions = 0;
    c->stopped_ms = 0;
    gs_reconnect(gs, client);
    wake_after(gs, client, 1);
}

void
gs_client_kill(struct gs *gs, int client)
{
    struct gs_client *c = &gs->clients[client];
    sim_trace(gs->sim, "client %d dies", client);
    c->alive = false;
    c->stopped_ms = 0;
    c->revision++;
    gs_reconnect(gs, client);
}

/* ---- requests -------------------------------------------------------------------------------- */

/** Assigns the partitions to the members round-robin. */
static void
assign_partitions(const struct gs_client *c, struct gs_message *message)
{
    message->member_count = c->member_count;
    memcpy(message->members, c->members, sizeof message->members);
    for (int i = 0; i < GS_PARTITIONS && c->member_count > 0; i++)
        message->members[i % c->member_count].partitions |= UINT32_C(1) << i;
}

static void
send_request(struct gs *gs, int client, enum gs_kind kind)
{
    struct gs_client *c = &gs->clients[client];
    struct gs_message message = {.kind = kind, .generation = c->generation};
    memcpy(message.id, c->id, GS_TEXT);
    if (kind == GS_SYNC && c->leads && !c->skips)
        assign_partitions(c, &message);
    if (kind == GS_COMMIT) {
        message.partitions = c->partitions;
        memcpy(message.offsets, c->positions, sizeof message.offsets);
    }
    gs_send(gs, client, &message);
}

/** Advances the positions in the client's partitions. */
static void
consume(struct gs *gs, struct gs_client *c)
{
    for (int i = 0; i < GS_PARTITIONS; i++)
        if (c->partitions >> i & 1)
            c->positions[i] += sim_pick(gs->sim, 10);
}

void
gs_client_act(struct gs *gs, int client)
{
    static const enum gs_kind kinds[] = {GS_JOIN, GS_SYNC, GS_FETCH, GS_HEARTBEAT, GS_LEAVE};
    struct gs_client *c = &gs->clients[client];
    if (c->phase == GS_RUNNING) {
        consume(gs, c);
        send_request(
            gs, client, c->partitions && sim_chance(gs->sim, 40) ? GS_COMMIT : GS_HEARTBEAT);
    } else {
        send_request(gs, client, kinds[c->phase]);
    }
}

/* ---- responses ------------------------------------------------------------------------------- */

/** Resets a client that is no longer a member and so owns no partitions. */
static void
reset_membership(struct gs_client *c)
{
    c->id[0] = '\0';
    c->generation = -1;
    c->partitions = 0;
}

/** Handles an error response to any request. */
static void
handle_error(struct gs *gs, int client, enum bus_err error)
{
    struct gs_client *c = &gs->clients[client];
    switch (error) {
    case BUS_ERR_MEMBER_ID_REQUIRED:
        wake_after(gs, client, 0);
        return;
    case BUS_ERR_FENCED_INSTANCE_ID:
        gs_client_kill(gs, client);
        return;
    case BUS_ERR_UNKNOWN_MEMBER_ID:
    case BUS_ERR_GROUP_ID_NOT_FOUND:
        reset_membership(c);
        break;
    case BUS_ERR_ILLEGAL_GENERATION:
    case BUS_ERR_REBALANCE_IN_PROGRESS:
        break;
    case BUS_ERR_COORDINATOR_NOT_AVAILABLE:
        wake_after(gs, client, RETRY_MS);
        return;
    default:
        sim_must(gs->sim, false, "client %d: unexpected error %d", client, (int)error);
        return;
    }

    c->phase = GS_JOINING;
    wake_after(gs, client, RETRY_MS);
}

static void
on_joined(struct gs *gs, int client, const struct gs_message *response)
{
    struct gs_client *c = &gs->clients[client];
    if (c->generation != response->generation)
        c->partitions = 0;
    c->generation = response->generation;
    c->leads = response->leads && response->member_count > 0;
    c->skips = response->skips;
    c->member_count = response->member_count;
    memcpy(c->members, response->members, sizeof c->members);

    c->phase = GS_SYNCING;
    wake_after(
        gs, client, sim_between(gs->sim, 0, gs->faulty && sim_chance(gs->sim, 10) ? 5000 : 5));
}

static void
on_synced(struct gs *gs, int client, const struct gs_message *response)
{
    struct gs_client *c = &gs->clients[client];
    sim_must(gs->sim, response->generation == c->generation,
        "client %d synced for generation %d but received %d", client, (int)c->generation,
        (int)response->generation);

    /* Keep the positions of partitions already owned in this generation; they must not regress. */
    bool has_all = (response->partitions & ~c->partitions) == 0;
    c->partitions = has_all ? response->partitions : 0;
    c->assigned = response->partitions;
    c->phase = has_all ? GS_RUNNING : GS_FETCHING;
    wake_after(gs, client, 0);
}

static void
on_fetched(struct gs *gs, int client, const struct gs_message *response)
{
    struct gs_client *c = &gs->clients[client];
    c->partitions = c->assigned;
    memcpy(c->positions, response->offsets, sizeof c->positions);
    c->phase = GS_RUNNING;
    wake_after(gs, client, 0);
}

void
gs_client_receive(struct gs *gs, int client, const struct gs_message *response)
{
    struct gs_client *c = &gs->clients[client];
    sim_trace(gs->sim, "client %d receives response %d: error %d %s", client, (int)response->kind,
        (int)response->error, response->id);
    if (response->kind == GS_JOIN &&
        (response->error == BUS_ERR_NONE || response->error == BUS_ERR_MEMBER_ID_REQUIRED))
        memcpy(c->id, response->id, GS_TEXT);

    if (response->kind == GS_LEAVE) {
        gs_client_kill(gs, client);
    } else if (response->error) {
        handle_error(gs, client, response->error);
    } else if (response->kind == GS_JOIN) {
        on_joined(gs, client, response);
    } else if (response->kind == GS_SYNC) {
        on_synced(gs, client, response);
    } else if (response->kind == GS_FETCH) {
        on_fetched(gs, client, response);
    } else {
        wake_after(gs, client, sim_between(gs->sim, c->session_ms / 10, c->session_ms / 3));
    }
}
