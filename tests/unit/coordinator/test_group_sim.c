/* SPDX-License-Identifier: Apache-2.0
 * Runs a group through seeded random histories. Clients join, sync, die, return and send wrong
 * generations; saves are delayed or fail; time passes. The invariants are checked after each step.
 */
#include "unit/fixture/group.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    SEEDS = 60,
    STEPS = 1500,
    SLOTS = 4096, /* number of generations tracked */
};

struct sim {
    struct group_fixture fx;
    uint64_t random;
    int sent_joins[GROUP_FX_CLIENTS], sent_syncs[GROUP_FX_CLIENTS];
    int lost_joins[GROUP_FX_CLIENTS], lost_syncs[GROUP_FX_CLIENTS]; /* cancelled */
    char leaders[SLOTS][GROUP_FX_TEXT];                             /* generation -> its leader */
    bool replaced[SLOTS]; /* … unless a static leader was replaced */
    char owners[SLOTS][GROUP_FX_CLIENTS][GROUP_FX_TEXT]; /* generation, slot -> member */
    int32_t top;                                         /* the highest generation seen */
};

static uint32_t
pick(struct sim *s, uint32_t below)
{
    s->random ^= s->random << 13;
    s->random ^= s->random >> 7;
    s->random ^= s->random << 17;
    return (uint32_t)(s->random >> 20) % below;
}

/* ---- invariants ------------------------------------------------------------------------------ */

static void
check_member(const struct group *group, const struct group_member *m)
{
    CU_ASSERT(m->group == group);
    CU_ASSERT(!m->join || (m->join->member == m && !m->join->is_sync));
    CU_ASSERT(!m->sync || (m->sync->member == m && m->sync->is_sync));
    if (group->state != GROUP_PREPARING)
        CU_ASSERT(!m->join || (m->save != 0 && group->state == GROUP_STABLE));
    if (group->state != GROUP_COMPLETING)
        CU_ASSERT(!m->sync);

    for (const struct group_member *other = m->next; other; other = other->next) {
        CU_ASSERT_STRING_NOT_EQUAL(other->id, m->id);
        if (m->instance_id && other->instance_id)
            CU_ASSERT_STRING_NOT_EQUAL(other->instance_id, m->instance_id);
    }
}

static int64_t
text_bytes(const char *text)
{
    return text ? (int64_t)strlen(text) + 1 : 0;
}

/** Returns the memory that uthash has allocated for a table. */
static int64_t
table_bytes(const UT_hash_table *table)
{
    return (int64_t)(sizeof *table + table->num_buckets * sizeof *table->buckets);
}

static void
check_group(const struct sim *s, const struct group *group)
{
    int32_t members = 0, joined = 0;
    int64_t bytes = (int64_t)sizeof *group + text_bytes(group->id) +
                    text_bytes(group->protocol_type) + text_bytes(group->protocol);
    bool leads = false;

    bytes += group->released_memory.amount;
    for (const struct group_member *m = group->first; m; m = m->next) {
        check_member(group, m);
        members++;
        joined += m->join != NULL;
        leads = leads || m == group->leader;
        bytes += m->memory.amount + m->assignment_memory.amount;
    }
    for (const struct group_pending_id *p = group->pending; p; p = p->next)
        bytes += (int64_t)(sizeof *p + strlen(p->id) + 1);
    if (group->by_id)
        bytes += table_bytes(group->by_id->id_hh.tbl);
    if (group->by_instance)
        bytes += table_bytes(group->by_instance->instance_hh.tbl);

    CU_ASSERT_EQUAL(members, group->member_count);
    CU_ASSERT_EQUAL(joined, group->joined_count);
    CU_ASSERT_EQUAL(bytes, s->fx.groups.memory.total);
    CU_ASSERT_EQUAL(leads, members > 0);
    CU_ASSERT(group->state != GROUP_EMPTY || members == 0);
    CU_ASSERT(group->state == GROUP_EMPTY || group->state == GROUP_PREPARING || members > 0);
    CU_ASSERT(group->state == GROUP_EMPTY || group->protocol_type != NULL);
    CU_ASSERT(group->generation >= s->top);
}

/** Every request has exactly one response, was cancelled, or is still parked. */
static void
check_responses(const struct sim *s, int client)
{
    const struct group_fx_client *c = &s->fx.clients[client];
    CU_ASSERT_EQUAL(
        s->sent_joins[client], c->joins + s->lost_joins[client] + (c->join.member != NULL));
    CU_ASSERT_EQUAL(
        s->sent_syncs[client], c->syncs + s->lost_syncs[client] + (c->sync.member != NULL));
}

static void
check_owner(struct sim *s, const struct group_fx_client *c)
{
    int slot = c->assignment[0] == 's' ? (int)strtol(c->assignment + 1, NULL, 10) : -1;
    if (slot < 0 || c->generation >= SLOTS)
        return;

    char *owner = s->owners[c->generation][slot];
    /* A static member keeps its assignment under a new id. */
    if (owner[0] == '\0' || c->instance_id)
        memcpy(owner, c->id, GROUP_FX_TEXT);
    CU_ASSERT_STRING_EQUAL(owner, c->id);
}

static void
check_leader(struct sim *s, const struct group_fx_client *c)
{
    if (c->generation >= SLOTS || c->members[0] == '\0')
        return;

    char *leader = s->leaders[c->generation];
    if (leader[0] == '\0' || c->skips_assignment)
        memcpy(leader, c->id, GROUP_FX_TEXT);
    CU_ASSERT_STRING_EQUAL(leader, c->id);
    CU_ASSERT_STRING_EQUAL(c->leader, c->id);
}

static void
check_all(struct sim *s)
{
    const struct group *group = group_fx_group(&s->fx);
    for (int i = 0; i < GROUP_FX_CLIENTS; i++)
        check_responses(s, i);

    if (group) {
        check_group(s, group);
        s->top = group->generation;
    } else {
        s->top = 0;
        CU_ASSERT_EQUAL(s->fx.groups.memory.total, 0);
        memset(s->leaders, 0, sizeof s->leaders);
        memset(s->owners, 0, sizeof s->owners);
    }

    CU_ASSERT(groups_deadline_ms(&s->fx.groups) > s->fx.now_ms);
}

/* ---- actions --------------------------------------------------------------------------------- */

static void
disconnect(struct sim *s, int client)
{
    struct group_fx_client *c = &s->fx.clients[client];
    s->lost_joins[client] += c->join.member != NULL;
    s->lost_syncs[client] += c->sync.member != NULL;
    group_cancel(&s->fx.groups, s->fx.now_ms, &c->join);
    group_cancel(&s->fx.groups, s->fx.now_ms, &c->sync);
    group_drop_pending_ids(&s->fx.groups, s->fx.now_ms, &c->pending_ids);
}

static void
do_join(struct sim *s, int client)
{
    static const char *const protocols[] = {"range", "range,sticky", "sticky,range", "sticky"};
    static const char *const metadata[] = {"m", "m", "n"};
    struct group_fx_client *c = &s->fx.clients[client];
    if (c->join.member || c->sync.member)
        return;

    c->metadata = metadata[pick(s, 3)];
    s->sent_joins[client]++;
    group_fx_join(&s->fx, client, protocols[pick(s, 4)]);
    if (c->error == BUS_ERR_UNKNOWN_MEMBER_ID || c->error == BUS_ERR_FENCED_INSTANCE_ID)
        c->id[0] = '\0';
}

static void
do_sync(struct sim *s, int client)
{
    struct group_fx_client *c = &s->fx.clients[client];
    char assignments[256] = "";
    if (c->join.member || c->sync.member)
        return;

    /* Assign the slot with its own number to each member that the client knows of. */
    for (int i = 0; i < GROUP_FX_CLIENTS; i++) {
        char own[GROUP_FX_TEXT + 2];
        snprintf(own, sizeof own, "%s=", s->fx.clients[i].id);
        size_t n = strlen(assignments);
        if (s->fx.clients[i].id[0] && strstr(c->members, own))
            snprintf(assignments + n, sizeof assignments - n, "%s%d=s%d", n ? " " : "", i, i);
    }

    s->sent_syncs[client]++;
    c->assignment[0] = '\0';
    group_fx_sync(&s->fx, client, assignments);
}

static void
do_leave(struct sim *s, int client)
{
    struct group_member_ref ref = group_fx_member_ref(&s->fx, client);
    if (pick(s, 4) == 0 && ref.instance_id)
        ref.member_id = "";
    group_leave(&s->fx.groups, s->fx.now_ms, &ref);
}

static void
do_storage(struct sim *s)
{
    static const int results[] = {0, 0, 0, GROUP_SAVED, -BUS_ERR_DISK_FULL};
    if (s->fx.save_count > GROUP_FX_SAVES / 2 || (s->fx.save_count > 0 && pick(s, 2)))
        group_fx_saved(&s->fx, pick(s, 5) ? 0 : -BUS_ERR_DISK_FULL);
    else
        s->fx.save_result = results[pick(s, 5)];
}

static void
step(struct sim *s)
{
    int client = (int)pick(s, GROUP_FX_CLIENTS);
    struct group_fx_client *c = &s->fx.clients[client];
    switch (pick(s, 16)) {
    case 0:
    case 1:
    case 2:
    case 3:
    case 4:
        do_join(s, client);
        return;
    case 5:
    case 6:
    case 7:
    case 8:
        do_sync(s, client);
        return;
    case 9:
        disconnect(s, client);
        return;
    case 10: /* the process restarts */
        disconnect(s, client);
        c->id[0] = '\0';
        return;
    case 11:
        do_leave(s, client);
        return;
    case 12:
        c->generation += (int32_t)pick(s, 3) - 1;
        return;
    case 13:
        do_storage(s);
        return;
    case 14:
        group_fx_heartbeat(&s->fx, client);
        return;
    default:
        group_fx_advance(&s->fx, pick(s, 4) ? pick(s, 3000) : pick(s, 70000));
        return;
    }
}

/** Checks the responses that the last step produced. */
static void
check_new_responses(struct sim *s, const int *joins, const int *syncs)
{
    for (int i = 0; i < GROUP_FX_CLIENTS; i++) {
        struct group_fx_client *c = &s->fx.clients[i];
        if (c->joins > joins[i] && c->error == BUS_ERR_NONE)
            check_leader(s, c);
        if (c->syncs > syncs[i] && c->error == BUS_ERR_NONE && c->joins == joins[i])
            check_owner(s, c);
    }
}

static void
run_seed(uint64_t seed)
{
    static struct sim sim;
    struct sim *s = &sim;
    memset(s, 0, sizeof *s);
    s->random = seed * UINT64_C(0x9e3779b97f4a7c15) + 1;
    group_fx_init(&s->fx);

    static const char *const instances[] = {"i0", "i1", "i1", "i2"};
    for (int i = 0; i < GROUP_FX_CLIENTS; i++) {
        struct group_fx_client *c = &s->fx.clients[i];
        c->version = (int)pick(s, 10);
        c->instance_id = i < 4 ? instances[i] : NULL;
        c->session_timeout_ms = 6000 + (int32_t)pick(s, 30000);
        c->rebalance_timeout_ms = (int32_t)pick(s, 60000);
    }
    s->fx.groups.config.size_max = 3 + pick(s, 10);
    s->fx.groups.config.initial_delay_ms = pick(s, 2) ? 0 : 3000;

    for (int i = 0; i < STEPS; i++) {
        int joins[GROUP_FX_CLIENTS], syncs[GROUP_FX_CLIENTS];
        for (int j = 0; j < GROUP_FX_CLIENTS; j++) {
            joins[j] = s->fx.clients[j].joins;
            syncs[j] = s->fx.clients[j].syncs;
        }
        unsigned failures = CU_get_number_of_failures();

        step(s);
        check_new_responses(s, joins, syncs);
        check_all(s);
        if (CU_get_number_of_failures() != failures) {
            fprintf(stderr, "seed %" PRIu64 ", step %d\n", seed, i);
            break;
        }
    }
    group_fx_fini(&s->fx);
}

static void
test_histories(void)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++)
        run_seed(seed);
}

/* ---- many groups ---------------------------------------------------------------------------- */

static struct group_fixture many;
static struct group_pending_id *pending_ids[1000];

static void
test_many_groups(void)
{
    group_fx_init(&many);
    many.groups.config.groups_max = 1000;
    struct group_protocol range = {"range", {NULL, 0}};
    struct sim rng = {.random = 7};

    for (int i = 0; i < 1000; i++) {
        char name[GROUP_FX_TEXT];
        snprintf(name, sizeof name, "group-%d", i);
        struct group_join join = {.group_id = name,
            .member_id = "",
            .new_id = "fresh",
            .pending_ids = &pending_ids[i],
            .client_id = "",
            .client_host = "",
            .protocol_type = "consumer",
            .protocols = &range,
            .protocol_count = 1,
            .session_timeout_ms = 6000 + (int32_t)pick(&rng, 50000),
            .needs_known_id = true};
        group_join(&many.groups, many.now_ms, &join, &many.clients[0].join);
    }

    CU_ASSERT_EQUAL(many.groups.count, 1000);
    size_t seen = 0;
    for (struct group *g = groups_next(&many.groups, NULL); g; g = groups_next(&many.groups, g))
        seen++;
    CU_ASSERT_EQUAL(seen, 1000);

    int64_t last_ms = 0;
    while (many.groups.count > 0) {
        int64_t next_ms = groups_deadline_ms(&many.groups);
        CU_ASSERT_FATAL(next_ms > last_ms && next_ms < many.now_ms + 60000);
        groups_tick(&many.groups, next_ms);
        last_ms = next_ms;
    }
    CU_ASSERT_EQUAL(groups_deadline_ms(&many.groups), INT64_MAX);
    group_fx_fini(&many);
}

static const struct unit_case cases[] = {
    {"the invariants hold in random histories", test_histories},
    {"the timers of many groups fire in order", test_many_groups},
    {NULL, NULL},
};

void
register_group_sim(void)
{
    unit_register("group_sim", cases);
}
