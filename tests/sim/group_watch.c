/* SPDX-License-Identifier: Apache-2.0
 * The invariants of the "groups" model. They are derived from the coordinator's requests and
 * responses, independently of its implementation.
 */
#include "sim/group_sim.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int
id_number(const char *id)
{
    return id[0] == 'm' ? (int)(strtol(id + 1, NULL, 10) % GS_IDS) : 0;
}

void
gs_heard(struct gs *gs, const char *id)
{
    gs->heard_ms[id_number(id)] = gs->sim->now_ms;
}

/* ---- session expiry -------------------------------------------------------------------------- */

static const struct group_member *
find(const struct group *group, const char *id)
{
    const struct group_member *m = group ? group->first : NULL;
    while (m && strcmp(m->id, id) != 0)
        m = m->next;
    return m;
}

static bool
was_replaced(const struct group *group, const struct gs_seen *seen)
{
    const struct group_member *m = group && seen->instance[0] ? group->first : NULL;
    while (m && (!m->instance_id || strcmp(m->instance_id, seen->instance) != 0))
        m = m->next;
    return m != NULL;
}

/** Returns true if a heartbeat or commit of the member is waiting for a stalled coordinator. */
static bool
has_unread_heartbeat(const struct gs *gs, const struct gs_monitor *monitor, const char *id)
{
    for (int i = 0; i < gs->event_count; i++) {
        const struct gs_event *event = &gs->events[i];
        const struct gs_message *m = &event->message;
        bool counts = m->kind == GS_HEARTBEAT || m->kind == GS_COMMIT;
        if (event->kind == GS_REQUEST && event->held && counts && strcmp(m->id, id) == 0 &&
            m->generation == monitor->generation &&
            gs->connections[event->connection % GS_CONNECTIONS].number == event->connection)
            return true;
    }
    return false;
}

/** Returns true if there was a valid reason to remove a member. */
static bool
removal_is_justified(const struct gs *gs, const struct gs_monitor *monitor,
    const struct group *group, const struct gs_seen *seen)
{
    int64_t now_ms = gs->sim->now_ms;
    int number = id_number(seen->id);

    if (!gs->in_tick && strcmp(gs->event_id, seen->id) == 0)
        return true;
    if (was_replaced(group, seen))
        return true;

    /* An expired session is a reason, unless the coordinator has itself stalled and has yet to read
     * the member's heartbeat. */
    if (!seen->parked && now_ms - gs->heard_ms[number] >= seen->session_ms)
        return now_ms - gs->heard_ms[number] < seen->session_ms + GROUP_STALL_MS ||
               !has_unread_heartbeat(gs, monitor, seen->id);
    if (now_ms - gs->added_ms[number] >= GROUP_NEW_MEMBER_TIMEOUT_MS)
        return true;

    /* Otherwise the member must have missed the time for its JoinGroup or its SyncGroup. */
    bool over = now_ms - monitor->since_ms >= monitor->timeout_ms;
    if (monitor->state == GROUP_PREPARING && !seen->parked && !seen->instance[0])
        return over;
    return monitor->state != GROUP_PREPARING && !seen->synced && now_ms >= monitor->sync_ms;
}

static void
check_removed_members(struct gs *gs, int number, const struct group *group)
{
    const struct gs_monitor *monitor = &gs->monitors[number];
    for (int i = 0; i < monitor->member_count; i++) {
        const struct gs_seen *seen = &monitor->members[i];
        sim_must(gs->sim, find(group, seen->id) || removal_is_justified(gs, monitor, group, seen),
            "member %s of group %s was removed %" PRId64
            " ms after its last contact, with a session of %" PRId32
            " ms; the group was %s for %" PRId64 " ms of %" PRId64 ", and the member was %s",
            seen->id, gs_group_name(number), gs->sim->now_ms - gs->heard_ms[id_number(seen->id)],
            seen->session_ms, group_state_name(monitor->state), gs->sim->now_ms - monitor->since_ms,
            monitor->timeout_ms, seen->parked ? "waiting" : "not waiting");
    }
}

/** Checks that no member remains after its session has expired. */
static void
check_kept_members(struct gs *gs, const struct group *group)
{
    for (const struct group_member *m = group->first; m; m = m->next) {
        int64_t silent_ms = gs->sim->now_ms - gs->heard_ms[id_number(m->id)];
        sim_must(gs->sim, m->join || m->sync || silent_ms <= m->session_timeout_ms + gs->late_ms,
            "member %s was silent for %" PRId64 " ms but was not removed; its session is %" PRId32
            " ms",
            m->id, silent_ms, m->session_timeout_ms);
    }
}

/* ---- tracking a group ------------------------------------------------------------------------ */

static void
record_state(struct gs *gs, struct gs_monitor *monitor, const struct group *group)
{
    int64_t timeout_ms = 0;
    if (monitor->state == group->state && monitor->generation == group->generation)
        return;

    for (const struct group_member *m = group->first; m; m = m->next)
        if (m->rebalance_timeout_ms > timeout_ms)
            timeout_ms = m->rebalance_timeout_ms;
    if (monitor->state == GROUP_EMPTY)
        timeout_ms = gs->groups.config.initial_delay_ms;

    /* A static member enters a new generation even without joining; treat that as contact. */
    for (const struct group_member *m = group->first; m; m = m->next)
        if (group->state == GROUP_COMPLETING)
            gs_heard(gs, m->id);

    monitor->state = group->state;
    monitor->since_ms = gs->sim->now_ms;
    monitor->timeout_ms = timeout_ms;
    if (group->state == GROUP_COMPLETING)
        monitor->sync_ms = gs->sim->now_ms + timeout_ms;
}

static void
record_members(struct gs_monitor *monitor, const struct group *group)
{
    monitor->member_count = 0;
    for (const struct group_member *m = group ? group->first : NULL; m; m = m->next) {
        struct gs_seen *seen = &monitor->members[monitor->member_count++];
        snprintf(seen->id, GS_TEXT, "%s", m->id);
        snprintf(seen->instance, GS_TEXT, "%s", m->instance_id ? m->instance_id : "");
        seen->session_ms = m->session_timeout_ms;
        seen->parked = m->join || m->sync;
        seen->synced = !m->is_unsynced;
    }
}

static void
monitor_group(struct gs *gs, int number)
{
    struct gs_monitor *monitor = &gs->monitors[number];
    const struct group *group = groups_find(&gs->groups, gs_group_name(number));
    check_removed_members(gs, number, group);
    if (!group) {
        sim_must(gs->sim, monitor->generation == 0,
            "group %s of generation %" PRId32 " disappeared", gs_group_name(number),
            monitor->generation);
        monitor->state = GROUP_EMPTY;
        monitor->member_count = 0;
        return;
    }

    sim_must(gs->sim, group->generation >= monitor->generation,
        "group %s regressed from generation %" PRId32 " to %" PRId32, group->id,
        monitor->generation, group->generation);

    record_state(gs, monitor, group);
    check_kept_members(gs, group);
    record_members(monitor, group);
    monitor->generation = group->generation;
}

void
gs_monitor_all(struct gs *gs)
{
    for (int i = 0; i < GS_GROUPS && gs->up; i++)
        monitor_group(gs, i);
    sim_must(gs->sim, !gs->up || groups_deadline_ms(&gs->groups) > gs->sim->now_ms || !gs->in_tick,
        "an expired timer remains after a tick");
}

void
gs_monitor_restart(struct gs *gs)
{
    for (int i = 0; i < GS_GROUPS; i++) {
        struct gs_monitor *monitor = &gs->monitors[i];
        const struct group *group = groups_find(&gs->groups, gs_group_name(i));
        sim_must(gs->sim, (group ? group->generation : 0) >= monitor->synced,
            "group %s was restored in generation %" PRId32 ", but assignments of %" PRId32
            " had been sent",
            gs_group_name(i), group ? group->generation : 0, monitor->synced);

        monitor->generation = group ? group->generation : 0;
        monitor->state = group ? group->state : GROUP_EMPTY;
        monitor->since_ms = gs->sim->now_ms;
        record_members(monitor, group);
    }
}

/* ---- assignments, commits ------------------------------------------------------------------- */

void
gs_monitor_synced(struct gs *gs, int number, const char *owner, uint32_t partitions)
{
    struct gs_monitor *monitor = &gs->monitors[number];
    const struct group *group = groups_find(&gs->groups, gs_group_name(number));
    int32_t generation = group->generation;
    sim_must(gs->sim, group->state == GROUP_STABLE,
        "an assignment was sent by a group that is not stable");
    sim_must(gs->sim, generation >= monitor->synced,
        "group %s sends assignments of generation %" PRId32 " after those of %" PRId32, group->id,
        generation, monitor->synced);
    monitor->synced = generation > monitor->synced ? generation : monitor->synced;

    for (int i = 0; i < GS_PARTITIONS && generation < GS_GENERATIONS; i++) {
        char *current_owner = monitor->owners[generation][i];
        if (!(partitions >> i & 1))
            continue;
        sim_must(gs->sim, current_owner[0] == '\0' || strcmp(current_owner, owner) == 0,
            "partition %d of generation %" PRId32 " of group %s belongs to %s and to %s", i,
            generation, group->id, current_owner, owner);
        snprintf(current_owner, GS_TEXT, "%s", owner);
    }
}

void
gs_monitor_commit(struct gs *gs, const struct gs_save *save)
{
    for (int i = 0; i < GS_PARTITIONS; i++)
        sim_must(gs->sim,
            !(save->partitions >> i & 1) || save->offsets[i] >= gs->committed[save->group][i],
            "client %d moves the offset of partition %d of group %s back from %" PRId64
            " to %" PRId64,
            save->client, i, gs_group_name(save->group), gs->committed[save->group][i],
            save->offsets[i]);
}

void
gs_monitor_image(struct gs *gs, const struct gs_save *save)
{
    sim_must(gs->sim, save->image.generation >= gs->images[save->group].generation,
        "the saved state of group %s regressed to generation %" PRId32, gs_group_name(save->group),
        save->image.generation);
}

/* ---- recovery -------------------------------------------------------------------------------- */

void
gs_monitor_recovered(struct gs *gs)
{
    int living[GS_GROUPS] = {0};
    for (int i = 0; i < GS_CLIENTS; i++) {
        const struct gs_client *c = &gs->clients[i];
        const struct group *group = groups_find(&gs->groups, gs_group_name(c->group));
        if (!c->alive)
            continue;
        living[c->group]++;
        sim_must(gs->sim,
            c->phase == GS_RUNNING && group && group->state == GROUP_STABLE &&
                group->generation == c->generation && find(group, c->id),
            "client %d, member %s, in phase %d of generation %" PRId32 " is not in its group", i,
            c->id, (int)c->phase, c->generation);
    }

    for (int i = 0; i < GS_GROUPS; i++) {
        const struct group *group = groups_find(&gs->groups, gs_group_name(i));
        sim_must(gs->sim, (group ? group->member_count : 0) == living[i],
            "group %s has %d members, but %d clients are alive", gs_group_name(i),
            group ? group->member_count : 0, living[i]);
    }
}
