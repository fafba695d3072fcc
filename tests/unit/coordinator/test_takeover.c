/* SPDX-License-Identifier: Apache-2.0
 * Measures how long it takes to reassign the partitions of a dead member. libbus members with
 * default settings run against busd's group state machine on a shared simulated clock.
 */
#include "client/settings.h"
#include "group/member.h"
#include "unit/fixture/group.h"

#include <string.h>

enum {
    MEMBERS = 3,
    VICTIM = 0, /* the leader, so that a new one is needed */
    LATE_STEP_MS = 100,
    TIMEOUT_MS = 100000,
    PROMISED_MS = 1000, /* allowed beyond the session timeout */
};

static struct group_fixture fx;
static struct member members[MEMBERS];
static int joins[MEMBERS], syncs[MEMBERS]; /* responses handled so far */

static void
handle_response(int client)
{
    const struct group_fx_client *c = &fx.clients[client];
    struct member *member = &members[client];
    if (member->in_flight == MEMBER_SEND_JOIN && c->joins > joins[client]) {
        bool leads = c->error == BUS_ERR_NONE && strcmp(c->leader, c->id) == 0;
        member_on_join_response(member, fx.now_ms, (int16_t)c->error, c->id, c->generation, leads);
    }
    if (member->in_flight == MEMBER_SEND_SYNC && c->syncs > syncs[client])
        member_on_sync_response(member, fx.now_ms, (int16_t)c->error);
    joins[client] = c->joins;
    syncs[client] = c->syncs;
}

/* The application polls continuously. */
static void
run_pending_action(struct member *member)
{
    member_on_poll(member, fx.now_ms, fx.now_ms);
    CU_ASSERT_NOT_EQUAL(member->pending_action, MEMBER_ACTION_LOST);
    if (member->pending_action == MEMBER_ACTION_REVOKE)
        member_on_revoked(member, fx.now_ms);
    if (member->pending_action == MEMBER_ACTION_ASSIGN)
        member_on_assigned(member, fx.now_ms, false);
}

static void
send_request(int client)
{
    struct member *member = &members[client];
    int64_t until_ms;
    switch (member_next(member, fx.now_ms, &until_ms)) {
    case MEMBER_SEND_JOIN:
        group_fx_join(&fx, client, "range");
        break;
    case MEMBER_SEND_METADATA:
        member_on_metadata(member, fx.now_ms, true);
        break;
    case MEMBER_SEND_SYNC:
        group_fx_sync(&fx, client, "");
        break;
    case MEMBER_SEND_HEARTBEAT:
        member_on_heartbeat_response(member, fx.now_ms, (int16_t)group_fx_heartbeat(&fx, client));
        break;
    default:
        break;
    }
}

static void
run_member(int client)
{
    handle_response(client);
    run_pending_action(&members[client]);
    send_request(client);
}

/* Advances busd, and the members starting at `first`, by one millisecond. */
static void
advance(int first)
{
    group_fx_advance(&fx, 1);
    for (int i = first; i < MEMBERS; i++)
        run_member(i);
}

static bool
are_assigned(int first, int32_t generation)
{
    for (int i = first; i < MEMBERS; i++)
        if (members[i].state != MEMBER_STABLE || members[i].pending_action != MEMBER_ACTION_NONE ||
            members[i].generation < generation)
            return false;
    return true;
}

static void
start(const struct settings *settings)
{
    struct member_config config = {.session_ms = settings->session_timeout_ms,
        .heartbeat_ms = settings->heartbeat_interval_ms,
        .poll_ms = settings->max_poll_interval_ms,
        .retry_ms = 100,
        .topic_check_ms = settings->metadata_max_age_ms};
    group_fx_init(&fx);
    for (int i = 0; i < MEMBERS; i++) {
        fx.clients[i].session_timeout_ms = (int32_t)settings->session_timeout_ms;
        fx.clients[i].rebalance_timeout_ms = (int32_t)settings->max_poll_interval_ms;
        joins[i] = syncs[i] = 0;
        member_init(&members[i], &config);
        member_subscribe(&members[i], fx.now_ms);
    }
    for (int i = 0; i < TIMEOUT_MS && !are_assigned(0, 1); i++)
        advance(0);
}

/*
 * Returns the time from a death just after a heartbeat until the reassignment. The heartbeats of
 * the other members are offset by `late_ms`.
 */
static int64_t
takeover_ms(const struct settings *settings, int64_t late_ms)
{
    start(settings);
    int32_t generation = members[VICTIM].generation;
    CU_ASSERT_TRUE(members[VICTIM].is_leader);
    for (int64_t i = 0; i < late_ms; i++)
        advance(VICTIM + 1);
    do
        advance(VICTIM);
    while (members[VICTIM].session_start_ms != fx.now_ms);
    int64_t died_ms = fx.now_ms;
    while (!are_assigned(VICTIM + 1, generation + 1) && fx.now_ms < died_ms + TIMEOUT_MS)
        advance(VICTIM + 1);
    CU_ASSERT_EQUAL(group_fx_group(&fx)->member_count, MEMBERS - 1);
    group_fx_fini(&fx);
    return fx.now_ms - died_ms;
}

static void
test_death(void)
{
    struct settings settings;
    settings_from_config(NULL, &settings);
    for (int64_t late_ms = 0; late_ms < settings.heartbeat_interval_ms; late_ms += LATE_STEP_MS) {
        int64_t took_ms = takeover_ms(&settings, late_ms);
        CU_ASSERT(took_ms >= settings.session_timeout_ms);
        CU_ASSERT(took_ms <= settings.session_timeout_ms + PROMISED_MS);
    }
}

static const struct unit_case cases[] = {
    {"a dead member's partitions are reassigned within a second of its session timeout",
        test_death},
    {NULL, NULL},
};

void
register_takeover(void)
{
    unit_register("takeover", cases);
}
