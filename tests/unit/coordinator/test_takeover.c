/* SPDX-License-Identifier: Apache-2.0
 * Members of libbus with their default settings in a group of busd, and one clock for all: how
 * long it takes until others have the partitions of a member that died.
 */
#include "client/settings.h"
#include "group/member.h"
#include "unit/fixture/group.h"

#include <string.h>

enum {
    MEMBERS = 3,
    VICTIM = 0, /* leads, so another one has to */
    LATE_STEP_MS = 100,
    PATIENCE_MS = 100000,
    PROMISED_MS = 1000, /* beyond the session */
};

static struct gw w;
static struct member members[MEMBERS];
static int joins[MEMBERS], syncs[MEMBERS]; /* answers that were taken */

static void
take_answer(int who)
{
    const struct gw_client *c = &w.clients[who];
    struct member *member = &members[who];
    if (member->asked == MEMBER_ASK_JOIN && c->joins > joins[who]) {
        bool leads = c->error == BUS_ERR_NONE && strcmp(c->leader, c->id) == 0;
        member_joined(member, w.now_ms, (int16_t)c->error, c->id, c->generation, leads);
    }
    if (member->asked == MEMBER_ASK_SYNC && c->syncs > syncs[who])
        member_synced(member, w.now_ms, (int16_t)c->error);
    joins[who] = c->joins;
    syncs[who] = c->syncs;
}

/* The application polls all the time. */
static void
do_duty(struct member *member)
{
    member_polled(member, w.now_ms, w.now_ms);
    CU_ASSERT_NOT_EQUAL(member->duty, MEMBER_DUTY_LOSE);
    if (member->duty == MEMBER_DUTY_REVOKE)
        member_revoked(member, w.now_ms);
    if (member->duty == MEMBER_DUTY_TAKE)
        member_taken(member, w.now_ms, false);
}

static void
ask(int who)
{
    struct member *member = &members[who];
    int64_t until_ms;
    switch (member_next(member, w.now_ms, &until_ms)) {
    case MEMBER_ASK_JOIN:
        gw_join(&w, who, "range");
        break;
    case MEMBER_ASK_METADATA:
        member_informed(member, w.now_ms, true);
        break;
    case MEMBER_ASK_SYNC:
        gw_sync(&w, who, "");
        break;
    case MEMBER_ASK_HEARTBEAT:
        member_beaten(member, w.now_ms, (int16_t)gw_beat(&w, who));
        break;
    default:
        break;
    }
}

static void
live(int who)
{
    take_answer(who);
    do_duty(&members[who]);
    ask(who);
}

/* A millisecond for busd and the members from `first` on. */
static void
pass(int first)
{
    gw_pass(&w, 1);
    for (int i = first; i < MEMBERS; i++)
        live(i);
}

static bool
have_shares(int first, int32_t generation)
{
    for (int i = first; i < MEMBERS; i++)
        if (members[i].state != MEMBER_STABLE || members[i].duty != MEMBER_DUTY_NONE ||
            members[i].generation < generation)
            return false;
    return true;
}

static void
start(const struct settings *settings)
{
    struct member_rules rules = {.session_ms = settings->session_timeout_ms,
        .heartbeat_ms = settings->heartbeat_interval_ms,
        .poll_ms = settings->max_poll_interval_ms,
        .retry_ms = 100,
        .look_ms = settings->metadata_max_age_ms};
    gw_init(&w);
    for (int i = 0; i < MEMBERS; i++) {
        w.clients[i].session_timeout_ms = (int32_t)settings->session_timeout_ms;
        w.clients[i].rebalance_timeout_ms = (int32_t)settings->max_poll_interval_ms;
        joins[i] = syncs[i] = 0;
        member_init(&members[i], &rules);
        member_subscribe(&members[i], w.now_ms);
    }
    for (int i = 0; i < PATIENCE_MS && !have_shares(0, 1); i++)
        pass(0);
}

/* From a death right behind a heartbeat, the others' being `late_ms` away from it, to the end. */
static int64_t
takeover_ms(const struct settings *settings, int64_t late_ms)
{
    start(settings);
    int32_t generation = members[VICTIM].generation;
    CU_ASSERT_TRUE(members[VICTIM].leads);
    for (int64_t i = 0; i < late_ms; i++)
        pass(VICTIM + 1);
    do
        pass(VICTIM);
    while (members[VICTIM].heard_ms != w.now_ms);
    int64_t died_ms = w.now_ms;
    while (!have_shares(VICTIM + 1, generation + 1) && w.now_ms < died_ms + PATIENCE_MS)
        pass(VICTIM + 1);
    CU_ASSERT_EQUAL(gw_group(&w)->member_count, MEMBERS - 1);
    gw_fini(&w);
    return w.now_ms - died_ms;
}

static void
test_death(void)
{
    struct settings settings;
    settings_of(NULL, &settings);
    for (int64_t late_ms = 0; late_ms < settings.heartbeat_interval_ms; late_ms += LATE_STEP_MS) {
        int64_t took_ms = takeover_ms(&settings, late_ms);
        CU_ASSERT(took_ms >= settings.session_timeout_ms);
        CU_ASSERT(took_ms <= settings.session_timeout_ms + PROMISED_MS);
    }
}

static const struct unit_case cases[] = {
    {"a dead member's partitions are others' a second after its session", test_death},
    {NULL, NULL},
};

void
register_takeover(void)
{
    unit_register("takeover", cases);
}
