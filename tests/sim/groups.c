/* SPDX-License-Identifier: Apache-2.0
 * The "groups" model: events, network, coordinator, storage and faults.
 */
#include "sim/group_sim.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    RECOVERY_MS = 300000, /* exceeds any session plus any rebalance, with a margin */
    CALM_MS = 120000,     /* then the groups must stay stable for this long */
    INITIAL_DELAY_MS = 3000,
};

const char *
gs_group_name(int group)
{
    static const char *const names[GS_GROUPS] = {"red", "green"};
    return names[group];
}

static int
group_number(const char *name)
{
    return strcmp(name, gs_group_name(0)) == 0 ? 0 : 1;
}

/* ---- events --------------------------------------------------------------------------------- */

struct gs_event *
gs_after(struct gs *gs, int64_t delay_ms, enum gs_event_kind kind, int client)
{
    static struct gs_event overflow;
    sim_must(gs->sim, gs->event_count < GS_EVENTS, "the simulator has too many events");
    if (gs->event_count == GS_EVENTS)
        return &overflow;

    struct gs_event *event = &gs->events[gs->event_count++];
    *event = (struct gs_event){
        .at_ms = gs->sim->now_ms + delay_ms, .order = ++gs->order, .kind = kind, .client = client};
    return event;
}

static int
first_event(const struct gs *gs)
{
    int first = 0;
    for (int i = 1; i < gs->event_count; i++) {
        const struct gs_event *a = &gs->events[i], *b = &gs->events[first];
        if (a->at_ms < b->at_ms || (a->at_ms == b->at_ms && a->order < b->order))
            first = i;
    }
    return first;
}

static int64_t
delay_ms(struct gs *gs)
{
    if (gs->faulty && sim_chance(gs->sim, 10))
        return sim_between(gs->sim, 0, 3000);
    return sim_between(gs->sim, 0, 5);
}

/* ---- the network ---------------------------------------------------------------------------- */

static struct gs_connection *
connection_of(struct gs *gs, int number)
{
    struct gs_connection *connection = &gs->connections[number % GS_CONNECTIONS];
    return connection->open && connection->number == number ? connection : NULL;
}

/** Returns the client's request timeout, which for a join includes the rebalance timeout. */
static int64_t
timeout_ms(struct gs *gs, int client, enum gs_kind kind)
{
    const struct gs_client *c = &gs->clients[client];
    if (gs->faulty && sim_chance(gs->sim, 5))
        return sim_between(gs->sim, 1, 2000);
    return 10000 + (kind == GS_JOIN ? c->rebalance_ms + INITIAL_DELAY_MS : 0);
}

void
gs_send(struct gs *gs, int client, const struct gs_message *message)
{
    struct gs_client *c = &gs->clients[client];
    struct gs_event *timeout =
        gs_after(gs, timeout_ms(gs, client, message->kind), GS_TIMEOUT, client);
    timeout->revision = ++c->revision;

    /* A lost request shows only by its time-out. */
    if (gs->faulty && sim_chance(gs->sim, 3))
        return;

    struct gs_event *arrives = gs_after(gs, delay_ms(gs), GS_REQUEST, client);
    arrives->revision = c->revision;
    arrives->connection = c->connection;
    arrives->message = *message;
}

static void
send_response(struct gs *gs, int client, int64_t revision, const struct gs_message *message)
{
    if (gs->faulty && sim_chance(gs->sim, 3))
        return;
    struct gs_event *event = gs_after(gs, delay_ms(gs), GS_RESPONSE, client);
    event->revision = revision;
    event->message = *message;
}

static void arrive(struct gs *gs, const struct gs_event *event);

/** Delivers or drops the requests in flight on a connection that is being closed. */
static void
drain_connection(struct gs *gs, int number)
{
    for (int i = 0; i < gs->event_count; i++) {
        struct gs_event event = gs->events[i];
        if (event.kind != GS_REQUEST || event.connection != number)
            continue;
        gs->events[i--] = gs->events[--gs->event_count];
        if (gs->up && gs->stalled_ms <= gs->sim->now_ms && sim_chance(gs->sim, 50))
            arrive(gs, &event);
    }
}

void
gs_reconnect(struct gs *gs, int client)
{
    struct gs_client *c = &gs->clients[client];
    struct gs_connection *next;
    int old = c->connection;
    if (old > 0) {
        drain_connection(gs, old);
        gs_after(gs, delay_ms(gs), GS_HANGUP, client)->connection = old;
    }

    c->connection = ++gs->last_connection;
    next = &gs->connections[c->connection % GS_CONNECTIONS];
    sim_must(gs->sim, !next->open, "the simulator has too many connections");
    *next = (struct gs_connection){.number = c->connection, .client = client, .open = true};
}

static void
disconnect(struct gs *gs, int number)
{
    struct gs_connection *connection = connection_of(gs, number);
    if (!connection)
        return;

    const struct group_waiter *waiters[] = {&connection->join, &connection->sync};
    for (int i = 0; i < 2; i++)
        if (waiters[i]->member) {
            snprintf(gs->event_id, GS_TEXT, "%s", waiters[i]->member->id);
            gs_heard(gs, gs->event_id);
        }

    group_cancel(&gs->groups, gs->sim->now_ms, &connection->join);
    group_cancel(&gs->groups, gs->sim->now_ms, &connection->sync);
    group_drop_pending_ids(&gs->groups, gs->sim->now_ms, &connection->pending_ids);
    connection->open = false;
}

/* ---- effects of the coordinator -------------------------------------------------------------- */

static void
copy(char to[GS_TEXT], const char *from)
{
    snprintf(to, GS_TEXT, "%s", from ? from : "");
}

static void
list_members(struct gs_message *message, const struct group *group)
{
    for (const struct group_member *m = group->first; m && message->member_count < GS_CLIENTS;
         m = m->next)
        copy(message->members[message->member_count++].id, m->id);
}

/** Records contact: always for a parked request, and for an immediate response if it was valid. */
static void
on_response(struct gs *gs, char parked_id[GS_TEXT], enum bus_err error)
{
    gs_heard(gs, parked_id);
    parked_id[0] = '\0';
    if (error == BUS_ERR_NONE || error == BUS_ERR_COORDINATOR_NOT_AVAILABLE)
        gs_heard(gs, gs->event_id);
}

static void
joined(void *context, struct group_waiter *waiter, const struct group_join_result *result)
{
    struct gs *gs = context;
    struct gs_connection *connection = (struct gs_connection *)(void *)waiter;
    struct gs_message message = {.kind = GS_JOIN, .error = result->error};
    copy(message.id, result->member_id);
    if (result->group) {
        message.generation = result->group->generation;
        message.leads = strcmp(result->leader, result->member_id) == 0;
        message.skips = result->skips_assignment;
        if (result->lists_members)
            list_members(&message, result->group);
    }

    on_response(gs, connection->join_id, result->error);
    send_response(gs, connection->client, connection->revision, &message);
}

static uint32_t
bits(struct bytes assignment)
{
    uint32_t partitions = 0;
    if (assignment.len == (int32_t)sizeof partitions)
        memcpy(&partitions, assignment.data, sizeof partitions);
    return partitions;
}

static void
synced(void *context, struct group_waiter *waiter, const struct group_sync_result *result)
{
    struct gs *gs = context;
    struct gs_connection *connection = (struct gs_connection *)(void *)(waiter - 1);
    const struct gs_client *c = &gs->clients[connection->client];
    struct gs_message message = {.kind = GS_SYNC, .error = result->error};
    on_response(gs, connection->sync_id, result->error);
    if (result->group) {
        message.partitions = bits(result->assignment);
        message.generation = result->group->generation;
        gs_monitor_synced(gs, c->group, c->instance[0] ? c->instance : c->id, message.partitions);
    }
    send_response(gs, connection->client, connection->revision, &message);
}

static void
make_image(struct gs_image *image, const struct group *group)
{
    *image = (struct gs_image){.generation = group->generation, .known = true};
    copy(image->protocol, group->protocol);
    copy(image->leader, group->leader ? group->leader->id : NULL);

    for (const struct group_member *m = group->first; m; m = m->next) {
        struct gs_member *to = &image->members[image->member_count++];
        struct bytes metadata = group_member_metadata(m);
        copy(to->id, m->id);
        copy(to->instance, m->instance_id);
        to->session_ms = m->session_timeout_ms;
        to->rebalance_ms = m->rebalance_timeout_ms;
        to->subscription = metadata.len > 0 ? metadata.data[0] : 0;
        to->partitions = bits(m->assignment);
    }
}

/** Queues a save. Saves become durable in order. */
static struct gs_save *
queue_save(struct gs *gs, int group)
{
    struct sim *sim = gs->sim;
    int64_t at_ms = sim->now_ms + sim_between(sim, 0, gs->faulty && sim_chance(sim, 20) ? 800 : 3);
    sim_must(sim, gs->save_count < GS_SAVES, "the simulator has too many saves");
    if (gs->save_count == GS_SAVES)
        gs->save_count--;

    if (at_ms < gs->save_ms)
        at_ms = gs->save_ms;
    gs->save_ms = at_ms;
    gs_after(gs, at_ms - sim->now_ms, GS_SAVED, -1);

    struct gs_save *save = &gs->saves[gs->save_count++];
    *save = (struct gs_save){.group = group};
    return save;
}

static int
save_group(void *context, const struct group *group, uint64_t number)
{
    struct gs *gs = context;
    if (gs->faulty && sim_chance(gs->sim, 3))
        return -BUS_ERR_DISK_FULL;

    struct gs_save *save = queue_save(gs, group_number(group->id));
    save->number = number;
    make_image(&save->image, group);
    sim_trace(gs->sim, "  %s: generation %" PRId32 " with %d members is being saved", group->id,
        group->generation, save->image.member_count);
    return 0;
}

/* ---- the coordinator: storage --------------------------------------------------------------- */

static void
apply_save(struct gs *gs, const struct gs_save *save)
{
    if (save->number) {
        gs_monitor_image(gs, save);
        gs->images[save->group] = save->image;
        return;
    }

    gs_monitor_commit(gs, save);
    for (int i = 0; i < GS_PARTITIONS; i++)
        if (save->partitions >> i & 1)
            gs->committed[save->group][i] = save->offsets[i];
}

static void
end_save(struct gs *gs)
{
    if (gs->save_count == 0)
        return;

    struct gs_save save = gs->saves[0];
    bool fails = gs->faulty && sim_chance(gs->sim, 3);
    gs->save_count--;
    memmove(&gs->saves[0], &gs->saves[1], (size_t)gs->save_count * sizeof save);

    if (!fails)
        apply_save(gs, &save);

    if (save.number) {
        groups_saved(&gs->groups, gs->sim->now_ms, gs_group_name(save.group), save.number,
            fails ? -BUS_ERR_DISK_FULL : 0);
    } else if (connection_of(gs, save.connection)) {
        struct gs_message message = {
            .kind = GS_COMMIT, .error = fails ? BUS_ERR_COORDINATOR_NOT_AVAILABLE : BUS_ERR_NONE};
        send_response(gs, save.client, save.revision, &message);
    }
}

static const struct group_config config = {
    .initial_delay_ms = INITIAL_DELAY_MS,
    .session_min_ms = 6000,
    .session_max_ms = 1800000,
    .size_max = GS_CLIENTS,
    .groups_max = 10,
    .bytes_max = 1 << 20,
};

static void
start_coordinator(struct gs *gs)
{
    struct group_ops ops = {.joined = joined, .synced = synced, .save = save_group, .context = gs};
    groups_init(&gs->groups, &ops, &config);
    gs->up = true;
    gs->late_ms = 0;
}

static void
restore(struct gs *gs, int number)
{
    const struct gs_image *image = &gs->images[number];
    struct group_image_member members[GS_CLIENTS];
    struct group_image saved = {.id = gs_group_name(number),
        .protocol_type = "consumer",
        .protocol = image->protocol,
        .leader = image->leader,
        .generation = image->generation,
        .members = members,
        .member_count = image->member_count};
    for (int i = 0; i < image->member_count; i++) {
        const struct gs_member *m = &image->members[i];
        members[i] = (struct group_image_member){.id = m->id,
            .instance_id = m->instance[0] ? m->instance : NULL,
            .session_timeout_ms = m->session_ms,
            .rebalance_timeout_ms = m->rebalance_ms,
            .subscription = {&m->subscription, 1},
            .assignment = {(const uint8_t *)&m->partitions, (int32_t)sizeof m->partitions}};
        gs_heard(gs, m->id);
    }

    int rc = groups_restore(&gs->groups, gs->sim->now_ms, &saved);
    sim_must(gs->sim, rc == 0, "group %s cannot be restored", saved.id);
}

static void
drop_events(struct gs *gs, enum gs_event_kind kind)
{
    for (int i = 0; i < gs->event_count; i++)
        if (gs->events[i].kind == kind)
            gs->events[i--] = gs->events[--gs->event_count];
}

/** Kills the coordinator. Some prefix of the pending saves has become durable. */
static void
crash(struct gs *gs)
{
    struct group_ops ops = gs->groups.ops;
    int durable = (int)sim_pick(gs->sim, (uint32_t)gs->save_count + 1);
    sim_trace(gs->sim, "the coordinator dies; %d of %d saves are durable", durable, gs->save_count);
    for (int i = 0; i < durable; i++)
        apply_save(gs, &gs->saves[i]);
    gs->save_count = 0;
    gs->save_ms = 0;
    drop_events(gs, GS_SAVED);

    /* A dead process sends no responses, so detach the parked requests before the groups are
     * freed. */
    for (int i = 0; i < GS_CONNECTIONS; i++) {
        struct gs_connection *connection = &gs->connections[i];
        if (connection->join.member)
            connection->join.member->join = NULL;
        if (connection->sync.member)
            connection->sync.member->sync = NULL;
    }

    groups_fini(&gs->groups);
    memset(gs->connections, 0, sizeof gs->connections);
    gs->groups = (struct groups){.ops = ops};
    gs->up = false;
    gs->stalled_ms = 0;
}

static void
boot(struct gs *gs)
{
    if (gs->up)
        return;

    sim_trace(gs->sim, "the coordinator restarts");
    start_coordinator(gs);

    /* Nothing that was sent to the dead process reaches the new one. */
    drop_events(gs, GS_HANGUP);
    drop_events(gs, GS_REQUEST);
    memset(gs->connections, 0, sizeof gs->connections);

    for (int i = 0; i < GS_GROUPS; i++)
        if (gs->images[i].known)
            restore(gs, i);
    gs_monitor_restart(gs);

    for (int i = 0; i < GS_CLIENTS; i++) {
        gs->clients[i].connection = 0;
        gs_reconnect(gs, i);
    }
}

/* ---- the coordinator: requests -------------------------------------------------------------- */

static void
do_join(struct gs *gs, int client, struct gs_connection *connection, const struct gs_message *m)
{
    static const char *const names[] = {"range", "sticky"};
    const struct gs_client *c = &gs->clients[client];
    struct group_protocol protocols[2];
    char new_id[GS_TEXT];
    sim_must(gs->sim, gs->ids < GS_IDS - 1, "the simulator ran out of member ids");
    snprintf(new_id, sizeof new_id, "m%d", ++gs->ids % GS_IDS);
    gs->added_ms[gs->ids % GS_IDS] = gs->heard_ms[gs->ids % GS_IDS] = gs->sim->now_ms;

    for (int i = 0; i < 2; i++)
        protocols[i] = (struct group_protocol){names[(client + i) % 2], {&c->subscription, 1}};
    struct group_join join = {
        .group_id = gs_group_name(c->group),
        .member_id = m->id,
        .instance_id = c->instance[0] ? c->instance : NULL,
        .new_id = new_id,
        .pending_ids = &connection->pending_ids,
        .client_id = "client",
        .client_host = "host",
        .protocol_type = "consumer",
        .protocols = protocols,
        .protocol_count = 2,
        .session_timeout_ms = c->session_ms,
        .rebalance_timeout_ms = c->rebalance_ms,
        .needs_known_id = c->version >= 4,
        .skips_assignment = c->version >= 9,
    };

    copy(gs->event_id, m->id[0] ? m->id : new_id);
    group_join(&gs->groups, gs->sim->now_ms, &join, &connection->join);
    if (connection->join.member)
        copy(connection->join_id, connection->join.member->id);
}

static void
do_sync(struct gs *gs, struct gs_connection *connection, const struct group_member_ref *ref,
    const struct gs_message *m)
{
    struct group_assignment assignments[GS_CLIENTS];
    for (int i = 0; i < m->member_count; i++)
        assignments[i] = (struct group_assignment){m->members[i].id,
            {(const uint8_t *)&m->members[i].partitions, (int32_t)sizeof m->members[i].partitions}};
    struct group_sync sync = {
        .ref = *ref, .assignments = assignments, .assignment_count = m->member_count};

    group_sync(&gs->groups, gs->sim->now_ms, &sync, &connection->sync);
    if (connection->sync.member) {
        copy(connection->sync_id, m->id);
        gs_heard(gs, m->id);
    }
}

static void
do_commit(struct gs *gs, const struct gs_event *event, const struct group_member_ref *ref)
{
    const struct gs_client *c = &gs->clients[event->client];
    struct gs_message result = {
        .kind = GS_COMMIT, .error = group_check_commit(&gs->groups, gs->sim->now_ms, ref)};
    if (result.error) {
        send_response(gs, event->client, event->revision, &result);
        return;
    }

    gs_heard(gs, event->message.id);
    struct gs_save *save = queue_save(gs, c->group);
    save->partitions = event->message.partitions;
    memcpy(save->offsets, event->message.offsets, sizeof save->offsets);
    save->client = event->client;
    save->connection = event->connection;
    save->revision = event->revision;
}

static void
do_simple(struct gs *gs, const struct gs_event *event, const struct group_member_ref *ref)
{
    const struct gs_client *c = &gs->clients[event->client];
    struct gs_message result = {.kind = event->message.kind};
    if (result.kind == GS_HEARTBEAT)
        result.error = group_heartbeat(&gs->groups, gs->sim->now_ms, ref);
    else if (result.kind == GS_LEAVE)
        result.error = group_leave(&gs->groups, gs->sim->now_ms, ref);
    else
        memcpy(result.offsets, gs->committed[c->group], sizeof result.offsets);

    if (result.kind == GS_HEARTBEAT &&
        (result.error == BUS_ERR_NONE || result.error == BUS_ERR_REBALANCE_IN_PROGRESS))
        gs_heard(gs, event->message.id);
    send_response(gs, event->client, event->revision, &result);
}

static void
arrive(struct gs *gs, const struct gs_event *event)
{
    static const char *const names[] = {"join", "sync", "beat", "commit", "fetch", "leave"};
    struct gs_connection *connection = connection_of(gs, event->connection);
    const struct gs_client *c = &gs->clients[event->client];
    const struct gs_message *m = &event->message;
    if (!connection || !gs->up)
        return;

    sim_trace(gs->sim, "client %d of %s, %s %s: %s, generation %" PRId32, event->client,
        gs_group_name(c->group), c->instance[0] ? c->instance : "dynamic", m->id, names[m->kind],
        m->generation);

    struct group_member_ref ref = {
        gs_group_name(c->group), m->id, c->instance[0] ? c->instance : NULL, m->generation};
    connection->revision = event->revision;
    copy(gs->event_id, m->id);

    if (m->kind == GS_JOIN)
        do_join(gs, event->client, connection, m);
    else if (m->kind == GS_SYNC)
        do_sync(gs, connection, &ref, m);
    else if (m->kind == GS_COMMIT)
        do_commit(gs, event, &ref);
    else
        do_simple(gs, event, &ref);

    gs_monitor_all(gs);
}

/* ---- faults ---------------------------------------------------------------------------------- */

static void
inject_client_fault(struct gs *gs, int client)
{
    struct gs_client *c = &gs->clients[client];
    if (!c->alive) {
        gs_client_start(gs, client);
        return;
    }

    switch (sim_pick(gs->sim, 5)) {
    case 0:
        gs_client_kill(gs, client);
        return;
    case 1:
        c->stopped_ms = gs->sim->now_ms + sim_between(gs->sim, 0, 2 * c->session_ms);
        sim_trace(gs->sim, "client %d is paused until %" PRId64, client, c->stopped_ms);
        return;
    case 2: /* graceful shutdown: the next request is LeaveGroup */
        c->phase = c->phase == GS_RUNNING ? GS_LEAVING : c->phase;
        return;
    case 3:
        c->subscription++;
        if (c->phase == GS_RUNNING)
            c->phase = GS_JOINING;
        return;
    default:
        gs_reconnect(gs, client);
        gs_after(gs, 100, GS_WAKE, client)->revision = ++c->revision;
        return;
    }
}

static void
inject_fault(struct gs *gs)
{
    struct sim *sim = gs->sim;
    if (!gs->faulty)
        return;
    gs_after(gs, sim_between(sim, 1, 6000), GS_FAULT, -1);

    if (gs->up && sim_chance(sim, 5)) {
        crash(gs);
        gs_after(gs, sim_between(sim, 1, 5000), GS_BOOT, -1);
    } else if (gs->up && gs->stalled_ms <= sim->now_ms && sim_chance(sim, 5)) {
        gs->stalled_ms = sim->now_ms + sim_between(sim, 1, 40000);
        gs->late_ms += gs->stalled_ms - sim->now_ms + GROUP_GRACE_MS + GROUP_STALL_MS;
        sim_trace(sim, "the coordinator stalls until %" PRId64, gs->stalled_ms);
    } else {
        inject_client_fault(gs, (int)sim_pick(sim, GS_CLIENTS));
    }
}

/* ---- the event loop -------------------------------------------------------------------------- */

static void
dispatch_event(struct gs *gs, const struct gs_event *event)
{
    struct gs_client *c = event->client >= 0 ? &gs->clients[event->client] : NULL;
    gs->event_id[0] = '\0';
    switch (event->kind) {
    case GS_REQUEST:
        arrive(gs, event);
        return;
    case GS_RESPONSE:
        if (c->alive && event->revision == c->revision)
            gs_client_receive(gs, event->client, &event->message);
        return;
    case GS_TIMEOUT:
        if (!c->alive || event->revision != c->revision)
            return;
        gs_reconnect(gs, event->client);
        gs_client_act(gs, event->client);
        return;
    case GS_WAKE:
        if (c->alive && event->revision == c->revision)
            gs_client_act(gs, event->client);
        return;
    case GS_HANGUP:
        disconnect(gs, event->connection);
        break;
    case GS_SAVED:
        end_save(gs);
        break;
    case GS_BOOT:
        boot(gs);
        break;
    case GS_FAULT:
        inject_fault(gs);
        return;
    }
    gs_monitor_all(gs);
}

/** Returns the time until which an event is delayed because its recipient is paused. */
static int64_t
held_until_ms(const struct gs *gs, const struct gs_event *event)
{
    bool daemon = event->kind == GS_REQUEST || event->kind == GS_HANGUP || event->kind == GS_SAVED;
    if (event->kind == GS_FAULT || event->kind == GS_BOOT)
        return 0;
    return daemon ? gs->stalled_ms : gs->clients[event->client].stopped_ms;
}

/**
 * Runs the next event or coordinator timer, whichever is first. Returns false if that is after
 * `end_ms`.
 */
static bool
advance(struct gs *gs, int64_t end_ms)
{
    struct sim *sim = gs->sim;
    int first = first_event(gs);
    struct gs_event event = {.at_ms = INT64_MAX}; /* if all clients are dead, only timers remain */
    if (first >= 0)
        event = gs->events[first];

    int64_t tick_ms = gs->up ? groups_deadline_ms(&gs->groups) : INT64_MAX;
    if (tick_ms < gs->stalled_ms)
        tick_ms = gs->stalled_ms;

    if ((tick_ms < event.at_ms ? tick_ms : event.at_ms) > end_ms)
        return false;

    sim->step++;
    if (tick_ms <= event.at_ms) {
        sim->now_ms = tick_ms > sim->now_ms ? tick_ms : sim->now_ms;
        gs->event_id[0] = '\0';
        gs->in_tick = true;
        groups_tick(&gs->groups, sim->now_ms);
        gs_monitor_all(gs);
        gs->in_tick = false;
        return true;
    }

    sim->now_ms = event.at_ms;
    if (held_until_ms(gs, &event) > sim->now_ms) {
        gs->events[first].at_ms = held_until_ms(gs, &event);
        gs->events[first].held = true;
        return true;
    }

    gs->events[first] = gs->events[--gs->event_count];
    dispatch_event(gs, &event);
    return true;
}

static void
stop_faults(struct gs *gs)
{
    sim_trace(gs->sim, "all faults end");
    gs->faulty = false;
    gs->stalled_ms = gs->sim->now_ms;
    if (!gs->up)
        gs_after(gs, 0, GS_BOOT, -1);

    for (int i = 0; i < GS_CLIENTS; i++)
        gs->clients[i].stopped_ms = gs->sim->now_ms;
    for (int i = 0; i < gs->event_count; i++)
        if (gs->events[i].held)
            gs->events[i].at_ms = gs->sim->now_ms;
}

/** Configures the clients. Some share an instance id, like a static member started twice. */
static void
populate(struct gs *gs)
{
    struct sim *sim = gs->sim;
    for (int i = 0; i < GS_CLIENTS; i++) {
        struct gs_client *c = &gs->clients[i];
        c->group = i % GS_GROUPS;
        c->version = (int)sim_pick(sim, 10);
        c->session_ms = (int32_t)sim_between(sim, 6000, 30000);
        c->rebalance_ms = (int32_t)sim_between(sim, 1000, 60000);
        if (sim_chance(sim, 40))
            snprintf(c->instance, sizeof c->instance, "i%d-%d", c->group,
                (int)sim_pick(sim, GS_CLIENTS / 2));
        if (sim_chance(sim, 50))
            gs_client_start(gs, i);
    }
}

static void
run(struct sim *sim)
{
    struct gs *gs = calloc(1, sizeof *gs);
    struct gs_event *events = calloc(GS_EVENTS, sizeof *events);
    if (!gs || !events) {
        sim_must(sim, false, "out of memory");
    } else {
        gs->sim = sim;
        gs->events = events;
        gs->faulty = true;
        start_coordinator(gs);
        populate(gs);

        gs_after(gs, 1000, GS_FAULT, -1);
        while (!sim->failed && sim->step < sim->steps && advance(gs, INT64_MAX))
            ;

        stop_faults(gs);
        int64_t end_ms = sim->now_ms + RECOVERY_MS;
        while (!sim->failed && advance(gs, end_ms))
            ;
        gs_monitor_recovered(gs);

        while (!sim->failed && advance(gs, end_ms + CALM_MS))
            gs_monitor_recovered(gs);
        crash(gs);
    }
    free(events);
    free(gs);
}

const struct sim_model sim_groups = {
    .name = "groups",
    .invariant =
        "partitions have one owner, nothing regresses, sessions expire on time, groups stabilize",
    .steps = 4000,
    .seeds = 200,
    .run = run,
};
